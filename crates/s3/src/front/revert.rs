//! `POST /BUCKET?revert` gives keys the state that they had before a change.
//!
//! A client names changes, never bodies. For each key, it needs the rights to read the old object
//! and to write it with all its attributes.

use api::changes::{RevertError, RevertRequest, RevertResponse};
use axum::response::Response;
use bootstrap::audit::NamedKey;
use domain::feed::{MAX_CHANGES, Reversal};

use super::attributes::refuse_public;
use super::call::{Call, Target};
use super::changes::{READ, cursor, invalid};
use super::deletes::{check_deletion, marker};
use super::json;
use crate::access::acl::Permission;
use crate::store::{Bucket, Replaced};
use crate::wire::error::{Code, Result, S3Error};

/// The longest request, in bytes.
const MAX_DOCUMENT: usize = 256 << 10;

pub(super) async fn revert(call: &Call<'_>) -> Result<Response> {
    let bucket = call.bucket(READ, None).await?;
    let request = serde_json::from_slice::<RevertRequest>(call.document(MAX_DOCUMENT).await?);
    let request = request.map_err(|error| invalid(format!("The document is invalid: {error}.")))?;
    if request.changes.len() > MAX_CHANGES {
        return Err(invalid(format!(
            "A request has at most {MAX_CHANGES} keys."
        )));
    }
    let places = request
        .changes
        .iter()
        .map(|it| Ok((cursor(&it.first)?, cursor(&it.last)?)));
    let places: Vec<_> = places.collect::<Result<_>>()?;

    let (feeds, name) = (call.store().feeds()?, call.bucket_name()?);
    let replaced = feeds
        .replaced(name, places.iter().map(|it| it.0).collect())
        .await?;
    let (mut keys, mut results) = (Vec::new(), Vec::new());
    for ((first, last), replaced) in places.into_iter().zip(replaced) {
        let allowed = replaced.ok_or_else(|| Code::ChangesGone.into());
        let allowed = allowed.and_then(|it| check(call, &bucket, &it).map(|()| it.key));
        results.push(allowed.map(|key| keys.push(Reversal { key, first, last })));
    }

    let named = keys.iter().map(|it| NamedKey {
        key: it.key.to_string(),
        version: None,
        error: None,
    });
    *call.seen.keys.lock() = named.collect();
    if !keys.is_empty() {
        let done = feeds
            .revert(name, keys, marker(call, &bucket)?, bucket.changed_at)
            .await?;
        let (allowed, mut logged) = (
            results.iter_mut().filter(|it| it.is_ok()),
            call.seen.keys.lock(),
        );
        for ((result, named), done) in allowed.zip(logged.iter_mut()).zip(done) {
            named.error = done.as_ref().err().map(|error| error.code.name());
            *result = done;
        }
    }

    let shown = |error: S3Error| RevertError {
        code: error.code.name().into(),
        message: error.message.into(),
    };
    let errors = results.into_iter().map(|it| it.err().map(shown)).collect();
    json(&RevertResponse { errors })
}

/// Returns the error if the caller may not give a key this state.
fn check(call: &Call<'_>, bucket: &Bucket, old: &Replaced) -> Result<()> {
    let target = Target {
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

    let (acl, lock, tags) = (&attributes.acl, &attributes.lock, &attributes.tags[..]);
    let (read, write) = (
        Some((acl, Permission::Read)),
        Some((&bucket.acl, Permission::Write)),
    );
    let (stored, now_ms) = (Target { tags, ..target }, call.front.clock.wall_ms());
    let is_shared = acl.gives_to_others(&[&acl.owner, &bucket.acl.owner]);
    let is_retained = lock.retention.is_some_and(|it| it.until_ms > now_ms);
    for (is_needed, action, grant, target) in [
        (true, "s3:GetObject", read, stored),
        (true, "s3:GetObjectVersion", read, stored),
        (true, "s3:PutObject", write, target),
        (!tags.is_empty(), "s3:PutObjectTagging", write, target),
        (is_shared, "s3:PutObjectAcl", write, target),
        (is_retained, "s3:PutObjectRetention", None, target),
        (
            lock.legal_hold == Some(true),
            "s3:PutObjectLegalHold",
            None,
            target,
        ),
    ] {
        // The owner of the bucket can also bring back what other accounts have written.
        let may = |grant| call.may(bucket, action, grant, target);
        if is_needed && !may(grant) && !may(None) {
            return Err(S3Error::new(
                Code::AccessDenied,
                format!("The policies do not allow {action} of this key without further headers."),
            ));
        }
    }
    refuse_public(bucket, Some(acl))
}
