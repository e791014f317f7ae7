//! Keeps a store whose metadata is outdated from misleading its clients.
//!
//! After a regression, the store can know that newer metadata exists, without having it. Clients
//! take a 404 or a listing for proof that an object is gone, and may then delete their own copy.
//! And each access key may have been revoked in the newer metadata. So such requests get 503.
//!
//! The operator must still be able to save the objects that only this metadata has. So the built-in
//! key can read. Applications use that key too, so it can list only with [`ACCEPT_OUTDATED`].

use admin_api::advice::OUTDATED_METADATA;
use api::headers::ACCEPT_OUTDATED;
use iam::access::Caller;
use iam::access::acl::Permission;
use s3_wire::error::{Code, Result, S3Error};
use s3_wire::operation::Operation;

use super::context::{RequestContext, Resource};
use super::signer::Signer;
use crate::model::Bucket;
use crate::store::Store;

/// Fails unless the request may be served from outdated metadata.
pub(super) async fn admit(call: &RequestContext<'_>) -> Result<()> {
    let may_list = call.signer.is_some() && call.header(ACCEPT_OUTDATED).is_some();
    if is_listing(call.operation) && !may_list {
        return Err(unavailable());
    }
    match &call.signer {
        Some(signer) => admit_signer(call.store(), signer).await,
        None => Ok(()),
    }
}

/// Fails if the metadata is outdated, unless the signer has the built-in key.
pub(super) async fn admit_signer(store: &Store, signer: &Signer) -> Result<()> {
    if !store.is_metadata_outdated() {
        return Ok(());
    }
    let is_account = matches!(signer.caller, Caller::Account(_));
    if is_account && store.command_key_id().await?.as_ref() == Some(&signer.id) {
        return Ok(());
    }
    Err(unavailable())
}

/// Returns whether an error of this operation tells the client that a bucket, an object or an
/// upload does not exist. Listings do not count, because [`admit`] has decided about them.
pub(super) fn reports_absence(operation: Operation, code: Code) -> bool {
    use Code::{NoSuchBucket, NoSuchKey, NoSuchUpload, NoSuchVersion};
    !is_listing(operation) && [NoSuchBucket, NoSuchKey, NoSuchUpload, NoSuchVersion].contains(&code)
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

fn is_listing(operation: Operation) -> bool {
    use Operation::*;
    matches!(
        operation,
        ListBuckets
            | ListObjects
            | ListObjectsV2
            | ListObjectVersions
            | ListMultipartUploads
            | ListParts
            | ListChanges
    )
}

fn unavailable() -> S3Error {
    S3Error::new(Code::ServiceUnavailable, OUTDATED_METADATA)
}
