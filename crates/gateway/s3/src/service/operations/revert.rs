//! `POST /BUCKET?revert` gives keys the state that they had before a change.
//!
//! The bucket's *history* lists its changes, and keeps the objects that they have replaced. A
//! client names changes in that history, and never stored content directly. For each key, it needs
//! the permissions to read the old object and to write it with all its attributes. Conditions of
//! policies see the encryption, tags, ACL and storage class of that object, as if a put had named
//! them. The headers of the request have no effect on the object, so they must not satisfy a
//! condition.

use std::collections::btree_map::{BTreeMap, Entry};

use axum::http::{HeaderMap, HeaderName};
use axum::response::Response;
use bootstrap::audit::NamedKey;
use domain::encryption::{Encryption, Parent};
use domain::feed::{MAX_CHANGES, Reversal};
use iam::access::acl::Permission;
use s3_wire::changes::{Cost, RevertError, RevertRequest, RevertResponse, Undone};
use s3_wire::error::{Code, Result, S3Error};

use super::changes::{READ, cursor, invalid};
use super::deletes::{check_deletion, marker};
use crate::model::{Attributes, Bucket, Replaced};
use crate::service::attributes::refuse_public;
use crate::service::context::{Described, RequestContext, Resource};
use crate::service::json;
use crate::store::KeyToRestore;

/// Maximum size of a request, in bytes.
const MAX_DOCUMENT: usize = 256 << 10;

/// The only request headers that policy conditions may see. They describe the request itself, and
/// not the restored object.
const OF_REQUEST: [&str; 3] = ["referer", "user-agent", "x-amz-content-sha256"];

pub(in crate::service) async fn revert(call: &RequestContext<'_>) -> Result<Response> {
    let bucket = call.bucket(READ, None).await?;
    let request = serde_json::from_slice::<RevertRequest>(call.document(MAX_DOCUMENT).await?);
    let request = request.map_err(|error| invalid(format!("The document is invalid: {error}.")))?;
    if request.changes.len() > MAX_CHANGES {
        return Err(invalid(format!(
            "A request has at most {MAX_CHANGES} keys."
        )));
    }
    let hold = request.hold.as_deref().map(cursor).transpose()?;
    let (mut named, keys) = authorize(call, &bucket, &request.changes).await?;
    note_keys(call, &named, request.dry_run);

    // A hold keeps the history from dropping the changes that a restore still needs. Only a caller
    // that may restore at least one key can set a hold, or see the free space.
    let mut headroom = None;
    if !keys.is_empty() {
        let restore = call.store().restore(call.bucket_name()?, bucket.changed_at);
        let work = async {
            if request.dry_run {
                let (costs, headroom) = restore.check(&keys).await?;
                return Ok((costs, Some(headroom)));
            }
            let done = restore.revert(&keys, marker(call, &bucket)?).await?;
            Ok((
                done.into_iter()
                    .map(|result| result.map(|()| Cost::default()))
                    .collect(),
                None,
            ))
        };
        // A hold is shared by all restores to the same point in the history. So only the owner's
        // restore of the whole bucket may end it, and not the restore of a single folder.
        let is_whole = call.parameter("prefix").is_none_or(str::is_empty)
            && call.caller.member().is_none()
            && call.caller.account() == Some(&bucket.acl.owner);
        let results;
        (results, headroom) = restore
            .holding(hold, request.is_last && is_whole, work)
            .await?;
        for (key, result) in named
            .iter_mut()
            .filter(|entry| entry.result.is_ok())
            .zip(results)
        {
            key.result = result;
        }
        note_keys(call, &named, request.dry_run);
    }

    let shown = |error: S3Error| RevertError {
        code: error.code.name().into(),
        message: error.message.into(),
    };
    let checked = named.iter().filter(|_| request.dry_run);
    json(&RevertResponse {
        headroom,
        costs: checked
            .map(|entry| entry.result.as_ref().copied().unwrap_or_default())
            .collect(),
        errors: named
            .into_iter()
            .map(|entry| entry.result.err().map(shown))
            .collect(),
    })
}

/// One change that the request wants to undo, with its object key and its result.
struct Named {
    /// The key, or `None` if the history no longer has the named change.
    key: Option<String>,
    result: Result<Cost>,
}

/// Returns all entries of a request, and the keys that the caller may restore.
async fn authorize(
    call: &RequestContext<'_>,
    bucket: &Bucket,
    changes: &[Undone],
) -> Result<(Vec<Named>, Vec<KeyToRestore>)> {
    let places = changes
        .iter()
        .map(|change| Ok((cursor(&change.first)?, cursor(&change.last)?)));
    let places: Vec<_> = places.collect::<Result<_>>()?;
    let firsts = places.iter().map(|place| place.0).collect();
    let replaced = call.store().replaced(call.bucket_name()?, firsts).await?;

    // A plaintext object is restored with the default encryption, so policies must see that
    // encryption.
    let default = bucket
        .encryption
        .as_ref()
        .map(|setting| setting.encryption());
    let envelope = match call.store().new_envelope(default.as_ref()).await {
        Err(error) if error.code == Code::ServiceUnavailable => return Err(error),
        envelope => envelope,
    };

    // Check that the KMS keys of the old objects are usable. An unreadable object must not replace
    // a readable one.
    let mut usable = BTreeMap::new();
    for name in replaced.iter().flatten().filter_map(named_key) {
        if let Entry::Vacant(entry) = usable.entry(name.to_string()) {
            match call
                .store()
                .new_envelope(Some(&Encryption::Named(name.into())))
                .await
            {
                Err(error) if error.code == Code::ServiceUnavailable => return Err(error),
                found => entry.insert(found.map(drop)),
            };
        }
    }

    let mut named = Vec::new();
    let mut keys = Vec::new();
    for ((first, last), old) in places.into_iter().zip(replaced) {
        let key = old.as_ref().map(|old| old.key.to_string());
        let allow = || {
            let mut old = old.ok_or(Code::ChangesGone)?;
            let is_plain = old.body.is_some() && old.envelope.is_none();
            if is_plain {
                old.envelope = envelope.clone()?;
            }
            check(call, bucket, &old)?;
            named_key(&old)
                .and_then(|name| usable.get(name))
                .cloned()
                .transpose()?;
            keys.push(KeyToRestore {
                reversal: Reversal {
                    key: old.key,
                    first,
                    last,
                },
                body: old.body,
                encryption: default.clone().filter(|_| is_plain),
            });
            Ok(Cost::default())
        };
        named.push(Named {
            key,
            result: allow(),
        });
    }
    Ok((named, keys))
}

fn named_key(old: &Replaced) -> Option<&str> {
    match &old.envelope.as_ref()?.parent {
        Parent::Named { name, .. } => Some(name),
        Parent::Client { .. } => None,
    }
}

/// Names the keys in the audit log. A dry run changes no key, so only its failing keys are named.
fn note_keys(call: &RequestContext<'_>, named: &[Named], is_dry_run: bool) {
    let logged = named
        .iter()
        .filter(|entry| !is_dry_run || entry.result.is_err());
    let logged = logged.filter_map(|entry| {
        Some(NamedKey {
            key: entry.key.clone()?,
            version: None,
            error: entry.result.as_ref().err().map(|error| error.code.name()),
        })
    });
    *call.audit.keys.lock() = logged.collect();
}

/// Returns the error if the caller may not give a key this state.
fn check(call: &RequestContext<'_>, bucket: &Bucket, old: &Replaced) -> Result<()> {
    let target = Resource {
        bucket: call.bucket_name()?,
        key: Some(&old.key),
        version: None,
        tags: &[],
    };
    let Some(attributes) = &old.attributes else {
        check_deletion(call, bucket, target)?;
        let forgotten = S3Error::new(Code::ChangesGone, "The history has forgotten this object.");
        return if old.existed { Err(forgotten) } else { Ok(()) };
    };

    check_read(call, bucket, attributes, target)?;
    refuse_public(bucket, Some(&attributes.acl))?;
    let mut missing = "s3:PutObject";
    let mut headers = HeaderMap::new();
    for name in OF_REQUEST {
        headers.extend(
            call.headers
                .get(name)
                .map(|value| (HeaderName::from_static(name), value.clone())),
        );
    }
    let object = Described {
        key: &old.key,
        attributes,
        envelope: old.envelope.as_ref(),
    };
    let is_allowed = call.any_put_of(bucket, &headers, object, |put| {
        let found = missing_permission(&put, bucket, attributes, target);
        missing = found.unwrap_or(missing);
        found.is_none()
    })?;
    if is_allowed {
        return Ok(());
    }
    call.check_budget()?;
    let message = format!("The policies do not allow {missing} of this object.");
    Err(S3Error::new(Code::AccessDenied, message))
}

/// Fails unless the caller may read an old object.
///
/// A later tag or ACL may have hidden the object from the caller, and a restore would undo that. So
/// the object's old tags only count for the bucket's owner, and its old ACL only for the object's
/// owner.
fn check_read(
    call: &RequestContext<'_>,
    bucket: &Bucket,
    Attributes { acl, tags, .. }: &Attributes,
    target: Resource<'_>,
) -> Result<()> {
    let account = call.caller.account();
    let is_owner = account == Some(&bucket.acl.owner) && call.caller.member().is_none();
    let own = (account == Some(&acl.owner)).then_some((acl, Permission::Read));
    for action in ["s3:GetObject", "s3:GetObjectVersion"] {
        let is_authorized = |grant| {
            if is_owner {
                call.is_authorized(bucket, action, grant, Resource { tags, ..target })
            } else {
                call.is_authorized_with_any_tags(bucket, action, grant, target)
            }
        };
        // Also try without the object's ACL, so that the bucket's owner can restore objects that
        // other accounts own.
        if !is_authorized(own) && !is_authorized(None) {
            let message = format!(
                "The policies do not allow {action} of this object. A permission that depends on \
                 its tags or ACL is enough only for the owner."
            );
            return Err(S3Error::new(Code::AccessDenied, message));
        }
    }
    Ok(())
}

/// Returns a permission that the caller lacks to write an old object with this put.
fn missing_permission(
    put: &RequestContext<'_>,
    bucket: &Bucket,
    Attributes {
        acl, lock, tags, ..
    }: &Attributes,
    target: Resource<'_>,
) -> Option<&'static str> {
    let (write, now_ms) = (
        Some((&bucket.acl, Permission::Write)),
        put.s3_service.clock.wall_ms(),
    );
    let is_shared = acl.gives_to_others(&[&acl.owner, &bucket.acl.owner]);
    let is_retained = lock
        .retention
        .is_some_and(|retention| retention.until_ms > now_ms);
    let permissions = [
        (true, "s3:PutObject", write),
        (!tags.is_empty(), "s3:PutObjectTagging", write),
        (is_shared, "s3:PutObjectAcl", write),
        (is_retained, "s3:PutObjectRetention", None),
        (lock.legal_hold == Some(true), "s3:PutObjectLegalHold", None),
    ];
    let mut needed = permissions.into_iter().filter(|permission| permission.0);
    let missing =
        needed.find(|(_, action, grant)| !put.is_authorized(bucket, action, *grant, target));
    missing.map(|permission| permission.1)
}
