//! The attributes of a new object, and the permissions that they need.

use iam::Identities;
use iam::access::Ownership;
use iam::access::acl::{Acl, Permission};
use iam::access::lock::{ObjectLock, Retention};
use s3_wire::error::{Code, Result, S3Error};

use super::context::RequestContext;
use super::headers::{sorted, stored};
use super::{encryption, source_marks};
use crate::model::{Attributes, Bucket};

/// Maximum length of an `amz-sdk-invocation-id` that is stored with an object, in bytes. The id,
/// normally a UUID, lets the gateway recognize a retry of the same put.
const MAX_REQUEST_ID: usize = 64;

/// Returns the attributes of a new object.
pub(super) fn attributes(call: &RequestContext<'_>, bucket: &Bucket) -> Result<Attributes> {
    let tags = call.new_tags()?;
    let write = Some((&bucket.acl, Permission::Write));
    if !tags.is_empty() && !call.is_authorized(bucket, "s3:PutObjectTagging", write, call.target()?)
    {
        return Err(Code::AccessDenied.into());
    }
    let request = call.header("amz-sdk-invocation-id");
    let source = source_marks::sent(call, bucket)?;
    Ok(Attributes {
        headers: stored(call.headers)?,
        tags: sorted(tags),
        acl: new_acl(call, bucket)?,
        lock: new_lock(call, bucket, source.is_some())?,
        source,
        original_ms: source_marks::original_ms(call, bucket)?,
        request: request
            .filter(|id| id.len() <= MAX_REQUEST_ID)
            .map(str::to_string),
        decided_at: bucket.changed_at,
        encryption: encryption::of_new(call, bucket)?,
        is_from_form: false,
        replica: None,
    })
}

/// Returns the object lock that the client wants for a new version. An imported version gets
/// exactly the retention of its source, even if that has ended. If its source has no retention, the
/// version does not get the bucket's default.
fn new_lock(call: &RequestContext<'_>, bucket: &Bucket, is_imported: bool) -> Result<ObjectLock> {
    let has_default = bucket.lock.is_some_and(|lock| lock.default.is_some());
    let mode = call.header("x-amz-object-lock-mode");
    let until = call.header("x-amz-object-lock-retain-until-date");
    let hold = call.header("x-amz-object-lock-legal-hold");
    let lock = ObjectLock {
        retention: match (mode, until) {
            (None, None) => (is_imported && has_default).then_some(Retention::NONE),
            (Some(mode), Some(until)) if is_imported => Some(Retention::in_headers(mode, until)?),
            (Some(mode), Some(until)) => Some(
                Retention::in_headers(mode, until)?.must_last(call.s3_service.clock.wall_ms())?,
            ),
            _ => {
                let message = "Send both x-amz-object-lock-mode and \
                               x-amz-object-lock-retain-until-date, or neither.";
                return Err(S3Error::new(Code::InvalidArgument, message));
            }
        },
        legal_hold: match hold {
            None => None,
            Some("ON") => Some(true),
            Some("OFF") => Some(false),
            Some(other) => {
                let message =
                    format!("x-amz-object-lock-legal-hold is {other}; expected ON or OFF.");
                return Err(S3Error::new(Code::InvalidArgument, message));
            }
        },
    };
    if bucket.lock.is_none() && lock != ObjectLock::default() {
        return Err(S3Error::new(
            Code::InvalidRequest,
            "The bucket has no object lock.",
        ));
    }
    if lock.retention == Some(Retention::NONE) {
        // An imported version without retention escapes the bucket's default. The first permission
        // check could not see that in the headers, so check again, because a policy may demand a
        // minimum retention.
        call.set_new_lock(lock);
        if call.is_denied(bucket, "s3:PutObject", call.target()?) {
            return Err(Code::AccessDenied.into());
        }
    }
    for (is_needed, action) in [
        (lock.retention.is_some(), "s3:PutObjectRetention"),
        (lock.legal_hold.is_some(), "s3:PutObjectLegalHold"),
    ] {
        if is_needed && !call.is_authorized(bucket, action, None, call.target()?) {
            return Err(Code::AccessDenied.into());
        }
    }
    Ok(lock)
}

/// Returns the ACL of a new object.
fn new_acl(call: &RequestContext<'_>, bucket: &Bucket) -> Result<Acl> {
    let owner = &bucket.acl.owner;
    let is_user = |name: &str| call.store().is_user(name);
    let writer = match call.caller.account() {
        None => owner,
        _ if owns_new_objects(bucket) => owner,
        Some(name) => name,
    };
    let acl = Acl::in_headers(call.headers, writer, owner, &is_user)?;
    let acl = acl.filter(|_| !call.s3_service.settings.ignores_acl_headers);
    refuse_public(bucket, acl.as_ref())?;
    // The permission to upload does not include the permission to publish.
    let needs_permission = acl
        .as_ref()
        .is_some_and(|acl| acl.gives_to_others(&[writer, owner]));
    let write = Some((&bucket.acl, Permission::Write));
    if needs_permission && !call.is_authorized(bucket, "s3:PutObjectAcl", write, call.target()?) {
        return Err(Code::AccessDenied.into());
    }
    let gives_all = call.header("x-amz-acl") == Some("bucket-owner-full-control");
    match bucket.ownership {
        Some(Ownership::BucketOwnerEnforced) if acl.is_some() && !gives_all => {
            Err(Code::AccessControlListNotSupported.into())
        }
        Some(Ownership::BucketOwnerEnforced) => Ok(Acl::private(owner)),
        Some(Ownership::BucketOwnerPreferred) if gives_all => Ok(Acl::private(owner)),
        _ => Ok(acl.unwrap_or_else(|| Acl::private(writer))),
    }
}

/// Returns whether the bucket's owner also owns the objects that other accounts write, although
/// ACLs are enabled. That holds for the buckets that `kvfs` commands or the console have created or
/// shared. Otherwise, the bucket's owner could not read such an object, and its writer could still
/// read it after losing access to the bucket.
fn owns_new_objects(bucket: &Bucket) -> bool {
    let is_shared = || {
        bucket
            .policy
            .as_ref()
            .is_some_and(|policy| policy.is_managed())
    };
    bucket.ownership.is_none() && (bucket.owns_objects || is_shared())
}

/// Refuses a public ACL, if the bucket forbids it.
pub(super) fn refuse_public(bucket: &Bucket, acl: Option<&Acl>) -> Result<()> {
    let is_blocked = bucket.public_access.is_some_and(|block| block.block_acls);
    if is_blocked && acl.is_some_and(Acl::is_public) {
        return Err(S3Error::new(
            Code::AccessDenied,
            "The bucket forbids public ACLs.",
        ));
    }
    Ok(())
}
