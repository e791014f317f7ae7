//! The requests of a lazy import, which [moves](domain::moving) a bucket in from another store, the
//! *source*.
//!
//! The store reads the source with an access key of the operator. Whoever can create a version that
//! names an object there can read that object, and whoever can record a copy lets the store delete
//! its original. So only the administrator may do either, and no policy can allow it to others.

use api::headers::Named;
use api::moving::HEADER_READER;
use axum::http::{HeaderMap, StatusCode};
use axum::response::Response;
use iam::ADMIN;
use iam::access::Caller;
use iam::access::acl::Permission;
use s3_wire::attributes::moving::{NewMove, RemoteContent};
use s3_wire::error::{Code, Result, S3Error};
use serde::de::DeserializeOwned;

use super::objects::stored_response;
use crate::service::attributes::attributes;
use crate::service::context::RequestContext;
use crate::service::{empty, encryption, json, source_marks};
use crate::store::Store;

/// Maximum size of a document, in bytes. A full batch of versions with the longest keys fits, even
/// if JSON must escape each byte, and so does the longest list of parts.
const MAX_DOCUMENT: usize = 5 << 20;

/// Refuses a request that this store has sent to its source. After the applications have switched,
/// the source's former address can lead here, where the same key finds the same versions. The store
/// would then take its own copies for the originals, and delete them.
pub(in crate::service) fn refuse_own_request(store: &Store, headers: &HeaderMap) -> Result<()> {
    let Some(reader) = headers.named(HEADER_READER) else {
        return Ok(());
    };
    let own = store.known_cluster_id().ok_or(Code::ServiceUnavailable)?;
    let reader = reader.to_str().unwrap_or_default();
    if u128::from_str_radix(reader, 16) != Ok(own) {
        return Ok(());
    }
    // The header tells the cause to the sender of a HEAD, whose response has no body.
    Err(S3Error::from(Code::KvfsOwnSource).with(HEADER_READER, reader))
}

/// Begins the move of a bucket.
pub(in crate::service) async fn begin(call: &RequestContext<'_>) -> Result<Response> {
    require_administrator(call)?;
    call.any_bucket().await?;
    let NewMove { source } = read_json(call).await?;
    call.store().begin_move(call.bucket_name()?, source).await?;
    Ok(empty(StatusCode::OK))
}

/// Creates a version whose bytes stay in the source. Its headers are those of a put.
pub(in crate::service) async fn put(call: &RequestContext<'_>) -> Result<Response> {
    require_administrator(call)?;
    let bucket = call.bucket("s3:PutObject", Some(Permission::Write)).await?;
    let attributes = attributes(call, &bucket)?;
    if attributes.source.is_none() {
        let message = format!("{} is missing.", source_marks::HEADER);
        return Err(S3Error::new(Code::InvalidArgument, message));
    }
    let name = call.object_name()?;
    let when = call.precondition().await?;
    let content: RemoteContent = read_json(call).await?;
    if let Some(problem) = content.problem() {
        return Err(S3Error::new(Code::InvalidArgument, problem));
    }

    let store = call.store();
    let stored = store.put_remote(&name, &attributes, content, when).await?;
    let mut response = stored_response(&bucket, &name, &stored, &attributes.tags);
    encryption::describe(&mut response, attributes.encryption.as_ref());
    Ok(response)
}

/// Says what this store has of some versions of the source.
pub(in crate::service) async fn verdicts(call: &RequestContext<'_>) -> Result<Response> {
    // Every import must learn whether its bucket has moved in, also one that lists no versions.
    let bucket = call.any_bucket().await?;
    let read = Some((&bucket.acl, Permission::Read));
    if !call.is_authorized(&bucket, "s3:ListBucketVersions", read, call.target()?) {
        call.require(&bucket, "s3:ListBucket", read)?;
    }
    // The documents of anonymous clients count against no budget.
    if call.signer.is_none() {
        return Err(Code::AccessDenied.into());
    }

    let versions = read_json(call).await?;
    let mut verdicts = call.store().verdicts(call.bucket_name()?, versions).await?;
    if !is_administrator(call) {
        verdicts.url = None;
    }
    json(&verdicts)
}

/// Records versions of the source whose copies exist.
pub(in crate::service) async fn adopt(call: &RequestContext<'_>) -> Result<Response> {
    require_administrator(call)?;
    call.any_bucket().await?;
    let adoptions = read_json(call).await?;
    let bucket = call.bucket_name()?;
    call.store().adopt_originals(bucket, adoptions).await?;
    Ok(empty(StatusCode::OK))
}

fn require_administrator(call: &RequestContext<'_>) -> Result<()> {
    if is_administrator(call) {
        return Ok(());
    }
    let message = "Only the administrator can move a bucket in from another store. Use a key of \
                   the account admin itself, such as that in the client file of a server.";
    Err(S3Error::new(Code::AccessDenied, message))
}

/// Returns whether the request has a permanent key of the administrator that no policy limits.
fn is_administrator(call: &RequestContext<'_>) -> bool {
    matches!(&call.caller, Caller::Account(account) if account == ADMIN)
}

async fn read_json<T: DeserializeOwned>(call: &RequestContext<'_>) -> Result<T> {
    serde_json::from_slice(call.document(MAX_DOCUMENT).await?).map_err(|error| {
        // The error can quote the document.
        let cause: String = error.to_string().chars().take(200).collect();
        let message = format!("The JSON document is invalid: {cause}.");
        S3Error::new(Code::InvalidArgument, message)
    })
}
