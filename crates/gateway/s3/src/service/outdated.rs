//! Keeps a store whose metadata is outdated from saying that an object does not exist.
//!
//! After a rollback, the store can know that newer metadata exists, without having it. Clients take
//! 404 for proof that an object is gone, and may then delete their own copy. So they get 503
//! instead, and only requests that have already failed pay for the check.
//!
//! Listings and the objects that the store has are served as usual, because an operator needs them
//! to save those objects before a recovery. For the same reason, a bucket still reports the
//! settings that it lacks with 404.

use ::objects::OUTDATED_METADATA;

use super::context::{RequestContext, Resource};
use crate::access::acl::Permission;
use crate::store::Bucket;
use crate::wire::error::{Code, Result, S3Error};
use crate::wire::operation::Operation;

/// Returns whether an error of this operation tells the client that a bucket, an object or an
/// upload does not exist. Listings do not count.
pub(super) fn reports_absence(operation: Operation, code: Code) -> bool {
    use Code::{NoSuchBucket, NoSuchKey, NoSuchUpload, NoSuchVersion};
    use Operation::{ListMultipartUploads, ListObjectVersions, ListObjects, ListObjectsV2};
    let is_listing = matches!(
        operation,
        ListObjects | ListObjectsV2 | ListObjectVersions | ListMultipartUploads
    );
    !is_listing && [NoSuchBucket, NoSuchKey, NoSuchUpload, NoSuchVersion].contains(&code)
}

/// Fails if the metadata is outdated. Call it before a response that relies on the absence of
/// something.
pub(super) fn check(call: &RequestContext<'_>) -> Result<()> {
    if call.store().is_metadata_outdated() {
        return Err(unavailable());
    }
    Ok(())
}

/// Returns the error for a caller who is refused an object, whether or not the object exists.
///
/// A caller who may not list the bucket gets `AccessDenied` for a missing key too, and must not
/// learn which keys exist. So while the metadata is outdated, that caller gets 503 in both cases.
pub(super) fn access_denied(
    call: &RequestContext<'_>,
    bucket: &Bucket,
    target: Resource<'_>,
) -> S3Error {
    let read = Some((&bucket.acl, Permission::Read));
    if call.store().is_metadata_outdated()
        && !call.is_authorized(bucket, "s3:ListBucket", read, target)
    {
        return unavailable();
    }
    Code::AccessDenied.into()
}

fn unavailable() -> S3Error {
    S3Error::new(Code::ServiceUnavailable, OUTDATED_METADATA)
}
