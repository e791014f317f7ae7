//! The receiving side of [pairing](crate::replicas::pairing).
//!
//! Another store, or *site*, replicates with the access key of one user here. A *pairing* records
//! that this user may write to a bucket, because that bucket is the counterpart of the sender's
//! bucket, the *source*.

use std::sync::Arc;

use axum::http::StatusCode;
use axum::response::Response;
use iam::access::acl::Acl;
use iam::access::arn::account_number;
use iam::access::lock::BucketLock;
use iam::access::{AccessRequest, Budget, Caller, Case, Scope, authorize};
use iam::pairings::Pairing;
use iam::{Directory, Identities, change};
use s3_wire::address::problem_with_name;
use s3_wire::error::{Code, Result, S3Error};

use super::checks::REPLICATE_ACTION;
use super::{check_accepts_replicas, representative_key};
use crate::model::{Bucket, VersionId, Versioning};
use crate::replicas::pairing::{
    COPY_OF_PARAMETER, NewCopy, PAIRED_CONDITION_KEY, PAIRED_HEADER, PairingReply, PairingRequest,
    SiteLinks,
};
use crate::service::context::{RequestContext, Resource};
use crate::service::{empty, json, set};

/// Maximum size of a [`PairingRequest`], in bytes. A well-formed request has less than 300.
const MAX_REQUEST_BYTES: usize = 1024;

/// Maximum length of the id of a source, in bytes. A well-formed id has at most 49.
const MAX_SOURCE_ID_BYTES: usize = 128;

/// The length of a secret: 32 bytes in hexadecimal.
const SECRET_CHARS: usize = 64;

/// A resource for the objects of any bucket. A permission that covers it is not specific to one
/// bucket.
const ANY_OBJECT: &str = "*/*";

/// Returns the bucket into which a request replicates, unless its pairing forbids that. The
/// permissions must still be checked.
pub(super) async fn receiving_bucket(call: &RequestContext<'_>) -> Result<Arc<Bucket>> {
    let source = call.parameter(COPY_OF_PARAMETER);
    let bucket = match call.any_bucket().await {
        Err(error) if error.code == Code::NoSuchBucket && source.is_some() => {
            return Err(Code::BucketNotPaired.into());
        }
        found => found?,
    };
    let name = call.bucket_name()?;
    // A request without a source needs no pairing. But if its user has one, that pairing must be
    // for the current bucket, and not for a deleted bucket of the same name.
    let pairing_allows = |pairing: &Option<Pairing>| match pairing {
        Some(pairing) => {
            pairing.created_ms == bucket.created_ms
                && (source.is_none() || source == pairing.source.as_deref())
        }
        None => source.is_none(),
    };
    let mut pairing = call.store().directory().pairing(&call.caller, name);
    if !pairing_allows(&pairing) {
        // Another gateway may have paired the bucket a moment ago.
        let directory = call.store().fresh_directory().await?;
        pairing = directory.pairing(&call.caller, name);
    }
    if !pairing_allows(&pairing) {
        return Err(Code::BucketNotPaired.into());
    }
    call.set_paired(pairing.is_some_and(|pairing| !pairing.is_by_name));
    Ok(bucket)
}

/// Returns whether a client of this site has written one of the first versions below the sender's
/// prefix. Returns `false` unless the request has the parameter `sample`.
pub(super) async fn has_own_objects(call: &RequestContext<'_>) -> Result<bool> {
    if call.parameter("sample").is_none() {
        return Ok(false);
    }
    let prefix = call.parameter("prefix").unwrap_or_default();
    let sample = call.store().sample(call.bucket_name()?, prefix).await?;
    Ok(sample.has_own)
}

/// Returns whether the caller may not delete the versions below the sender's prefix.
pub(super) fn refuses_deletes(call: &RequestContext<'_>, bucket: &Bucket) -> Result<bool> {
    let key = representative_key(call)?;
    // The resource names a version, so `s3:DeleteObject` is checked as `s3:DeleteObjectVersion`.
    let version = Resource {
        key: Some(&key),
        version: Some(VersionId::Null),
        ..call.target()?
    };
    Ok(!call.is_authorized(bucket, "s3:DeleteObject", None, version))
}

/// Pairs a bucket on the request of another site, or of this site's operator.
pub(in crate::service) async fn pair(call: &RequestContext<'_>) -> Result<Response> {
    if let Some(user) = call.parameter("user") {
        return pair_by_name(call, user).await;
    }
    let applicant = PairingRequester::of(call).await?;
    let mut bucket = existing_bucket(call).await?;
    if bucket.is_none() {
        if let Some(reply) = applicant.create_copy().await? {
            return json(&reply);
        }
        bucket = existing_bucket(call).await?;
    }
    let bucket = bucket.ok_or(Code::OperationAborted)?;
    json(&applicant.pair_with(&bucket).await?)
}

/// A site that asks for a pairing.
struct PairingRequester<'a> {
    call: &'a RequestContext<'a>,
    source: &'a str,
    request: PairingRequest,
    /// Whether a policy of the site's user names the bucket. The bucket's own policy does not
    /// count, because the owner of any bucket could then attract another site's objects.
    is_named_in_policy: bool,
}

impl<'a> PairingRequester<'a> {
    /// Reads the request, if the caller may replicate into a paired bucket of this name.
    async fn of(call: &'a RequestContext<'a>) -> Result<Self> {
        let name = call.bucket_name()?;
        let objects = format!("{name}/{}", representative_key(call)?);
        let may_replicate =
            |objects: &str| call.own_permission(REPLICATE_ACTION, objects).is_allowed();
        call.set_paired(false);
        let is_named_in_policy = may_replicate(&objects) && !may_replicate(ANY_OBJECT);
        call.set_paired(true);
        if call.caller.account().is_none() || !may_replicate(&objects) {
            let message = format!(
                "The access key may not replicate the bucket {name}. At the target, run `kvfs user \
                 add {} --replicate-site`, or name the bucket with --replicate.",
                user_of(call)
            );
            return Err(S3Error::new(Code::AccessDenied, message));
        }

        let source = call.parameter(COPY_OF_PARAMETER).unwrap_or_default();
        let is_valid = |byte: u8| byte.is_ascii_alphanumeric() || byte == b'-';
        if !(1..=MAX_SOURCE_ID_BYTES).contains(&source.len()) || !source.bytes().all(is_valid) {
            return Err(invalid("the id of its source is invalid"));
        }
        let request = serde_json::from_slice(call.document(MAX_REQUEST_BYTES).await?)
            .map_err(|error| invalid(&error.to_string()))?;
        Ok(Self {
            call,
            source,
            request,
            is_named_in_policy,
        })
    }

    /// Creates the missing bucket and returns `None`, or returns the reply that says why the bucket
    /// was not created.
    async fn create_copy(&self) -> Result<Option<PairingReply>> {
        let call = self.call;
        let name = call.bucket_name()?;
        let directory = call.store().fresh_directory().await?;
        let earlier_pairing = directory.pairing(&call.caller, name);
        if earlier_pairing.is_some_and(|pairing| self.is_source_of(&pairing)) {
            return self.suspended().map(Some);
        }
        if !call
            .own_permission("s3:CreateBucket", name.as_str())
            .is_allowed()
        {
            let message = format!(
                "The bucket {name} does not exist. Create it with versioning at the target, or run \
                 `kvfs user add {} --replicate-site` there.",
                user_of(call)
            );
            return Err(S3Error::new(Code::NoSuchBucket, message));
        }
        if let Some(problem) = problem_with_name(name.as_str()) {
            let message = format!("The name {name} is invalid: {problem}.");
            return Err(S3Error::new(Code::InvalidBucketName, message));
        }
        // If this store was rolled back to a backup, the rollback has removed the buckets that were
        // created after the backup. A sender must not create them again until the operator has
        // chosen to catch up with the other sites.
        check_accepts_replicas(&call.store().inbound(name).await?)?;
        let requested_copy = self.request.create.as_ref();
        let Some(NewCopy {
            secret,
            has_lock,
            public_access,
        }) = requested_copy.filter(|_| !self.request.is_dry_run)
        else {
            let objects = format!("{name}/{}", representative_key(call)?);
            let may_delete = call.own_permission("s3:DeleteObjectVersion", &objects);
            return Ok(Some(PairingReply::Missing {
                refuses_deletes: !may_delete.is_allowed(),
            }));
        };
        if secret.len() != SECRET_CHARS {
            return Err(invalid("its secret has the wrong length"));
        }

        // The secret is stored with the bucket. So if the gateway fails before it has recorded the
        // pairing, the next request can prove that the bucket is its copy.
        let copy = Bucket {
            acl: Acl::private(call.caller.account().unwrap_or_default()),
            public_access: *public_access,
            owns_objects: true,
            versioning: Versioning::Enabled,
            lock: has_lock.then(BucketLock::default),
            sites: SiteLinks {
                inherited: Some(secret.clone()),
                ..SiteLinks::default()
            },
            ..Bucket::default()
        };
        if call.store().create_bucket(name, copy).await?.is_none() {
            call.audit.changed.get_or_init(|| "CreateBucket".into());
        }
        Ok(None)
    }

    /// Records the pairing with an existing bucket, if the sender proves that the two are copies or
    /// the operator has named the bucket.
    async fn pair_with(&self, bucket: &Bucket) -> Result<PairingReply> {
        let call = self.call;
        let name = call.bucket_name()?;
        let directory = call.store().fresh_directory().await?;
        let pairing = match self.decide(&directory, bucket)? {
            Ok(pairing) => pairing,
            Err(refusal) => return Ok(refusal),
        };

        call.set_paired(!pairing.is_by_name);
        let key = representative_key(call)?;
        let objects = Resource {
            key: Some(&key),
            ..call.target()?
        };
        if !call.is_authorized(bucket, REPLICATE_ACTION, None, objects) {
            // The usual advice is to name the bucket in the user's policies. That cannot open a
            // fork or override a Deny, so give other advice in these cases.
            if bucket.is_fork || call.is_denied(bucket, REPLICATE_ACTION, objects) {
                let reason = format!(
                    "the target's bucket is a fork, or a policy denies replication into it. Let \
                     its bucket policy allow s3:ReplicateObject and s3:ReplicateDelete for the \
                     user {}",
                    user_of(call)
                );
                return Ok(PairingReply::Conflict { reason });
            }
            return self.conflict("does not allow replication with this access key");
        }
        if self.request.is_dry_run {
            let prefix = call.parameter("prefix").unwrap_or_default();
            let has_own_objects = call.store().sample(name, prefix).await?.has_own;
            return Ok(PairingReply::Paired {
                has_own_objects,
                refuses_deletes: refuses_deletes(call, bucket)?,
            });
        }

        if directory.pairing(&call.caller, name).as_ref() != Some(&pairing) {
            change(call.store(), |directory| {
                // Decide again, because the operator or another source may have paired the bucket
                // meanwhile.
                if self.decide(directory, bucket)?.as_ref() != Ok(&pairing) {
                    return Err(Code::OperationAborted.into());
                }
                let rows = directory.pairing_rows(&call.caller, name, Some(&pairing));
                Ok((rows, ()))
            })
            .await?;
        }
        Ok(PairingReply::Paired {
            has_own_objects: false,
            refuses_deletes: false,
        })
    }

    /// Returns the pairing that the bucket has or may get, or else the reply that refuses it.
    fn decide(
        &self,
        directory: &Directory,
        bucket: &Bucket,
    ) -> Result<std::result::Result<Pairing, PairingReply>> {
        let call = self.call;
        let new_pairing = |is_by_name| Pairing {
            created_ms: bucket.created_ms,
            source: Some(self.source.into()),
            is_by_name,
        };
        let key_id = call.signer.as_ref().map_or("", |signer| signer.id.as_str());
        let is_proven = bucket.sites.accepts(&self.request.proofs, key_id);
        let stored_pairing = directory.pairing(&call.caller, call.bucket_name()?);
        let is_current = |pairing: &Pairing| pairing.created_ms == bucket.created_ms;

        Ok(match stored_pairing {
            Some(stored_pairing)
                if is_current(&stored_pairing) && self.is_source_of(&stored_pairing) =>
            {
                Ok(stored_pairing)
            }
            Some(stored_pairing)
                if is_current(&stored_pairing) && stored_pairing.source.is_none() =>
            {
                Ok(new_pairing(true))
            }
            _ if is_proven => Ok(new_pairing(false)),
            None if self.is_named_in_policy => Ok(new_pairing(true)),
            Some(stored_pairing) if self.is_source_of(&stored_pairing) => Err(self.suspended()?),
            Some(stored_pairing) if is_current(&stored_pairing) => {
                Err(self.conflict("belongs to an earlier bucket of that name")?)
            }
            _ => Err(self.conflict("only has the same name")?),
        })
    }

    fn is_source_of(&self, pairing: &Pairing) -> bool {
        pairing.source.as_deref() == Some(self.source)
    }

    fn conflict(&self, why: &str) -> Result<PairingReply> {
        let reason = format!(
            "the target's bucket is not paired, because it {why}. To merge the two buckets, run \
             `kvfs user add {} --replicate {}` at the target",
            user_of(self.call),
            self.call.bucket_name()?
        );
        Ok(PairingReply::Conflict { reason })
    }

    fn suspended(&self) -> Result<PairingReply> {
        let reason = format!(
            "the bucket is not paired any more, because it was deleted at the target. To copy it \
             again, run `kvfs user add {} --replicate {}` at the target",
            user_of(self.call),
            self.call.bucket_name()?
        );
        Ok(PairingReply::BucketDeleted { reason })
    }
}

/// Executes the operator's request to let the site that signs as `user` pair with this bucket. If
/// the bucket was deleted, the old pairing is removed, so that the site can create the bucket
/// again.
async fn pair_by_name(call: &RequestContext<'_>, user: &str) -> Result<Response> {
    let account = call.caller.account().ok_or(Code::AccessDenied)?;
    let name = call.bucket_name()?;
    let directory = call.store().fresh_directory().await?;
    let found_user = directory.user(account, user);

    // Require the permission to change the user's policies. Whoever has it could give the user this
    // bucket anyway.
    let number = account_number(account);
    let arn = found_user.as_ref().map_or_else(
        || format!("arn:aws:iam::{number}:user/{user}"),
        |user| user.arn_in(&number),
    );
    let condition_values = |key: &str, _| call.origin.value(call.s3_service, key, call.headers);
    if !has_permission(&call.caller, "iam:PutUserPolicy", &arn, &condition_values) {
        return Err(Code::AccessDenied.into());
    }
    let user = found_user.ok_or(Code::NoSuchEntity)?;

    // A user whose policies only name single buckets gets no pairing yet. A pairing holds for one
    // bucket only, so it would lock the user out if the bucket were deleted and created again. Such
    // a user is paired only when a sender first uses it with a target for this whole site.
    let values_if_paired =
        |key: &str, _| (key == PAIRED_CONDITION_KEY).then(|| vec!["true".to_string()]);
    let any_object_arn = format!("arn:aws:s3:::{ANY_OBJECT}");
    let mut response = empty(StatusCode::NO_CONTENT);
    if directory.pairing(&user, name).is_some()
        || has_permission(&user, REPLICATE_ACTION, &any_object_arn, &values_if_paired)
    {
        let pairing = existing_bucket(call).await?.map(|bucket| Pairing {
            created_ms: bucket.created_ms,
            source: None,
            is_by_name: true,
        });
        let is_changed = change(call.store(), |directory| {
            if directory.pairing(&user, name) == pairing {
                return Ok((Vec::new(), false));
            }
            Ok((directory.pairing_rows(&user, name, pairing.as_ref()), true))
        });
        if is_changed.await? {
            set(&mut response, PAIRED_HEADER, "true");
        }
    }
    Ok(response)
}

/// Returns whether the caller's own policies allow an action.
fn has_permission(
    caller: &Caller,
    action: &str,
    resource: &str,
    values: iam::access::Values<'_>,
) -> bool {
    let access = AccessRequest {
        caller,
        action,
        resource,
        grant: None,
        case: Case::Exact,
        values,
        budget: &Budget::default(),
    };
    authorize(Scope::Account, &access).is_allowed()
}

async fn existing_bucket(call: &RequestContext<'_>) -> Result<Option<Arc<Bucket>>> {
    call.store().bucket_if_any(call.bucket_name()?).await
}

/// Returns the name of the caller's user, for a command in a message.
fn user_of<'a>(call: &'a RequestContext<'_>) -> &'a str {
    let member = call.caller.member();
    member.map_or("NAME", |member| member.name.as_str())
}

fn invalid(why: &str) -> S3Error {
    let message = format!("The request for a pairing cannot be read: {why}.");
    S3Error::new(Code::InvalidRequest, message)
}
