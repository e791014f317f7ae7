//! Numbered objects with known contents, for tests that store them and read them after a fault.
//! For requests during a fault, see [`crate::s3_load`].

use std::ops::Range;

use anyhow::Result;
use client::{Native, NativeError};
use futures_util::{StreamExt, TryStreamExt, stream};
use harness::RoleCluster;
use harness::content::Content;
use http::StatusCode;

/// The bucket of all these objects.
pub const BUCKET: &str = "objects";

/// Number of concurrent requests.
const AT_ONCE: usize = 8;

/// Returns the key of object `nth`.
pub fn key(nth: u64) -> String {
    format!("{nth:07}")
}

/// Puts a small object `nth`.
pub async fn put(native: &Native, nth: u64) -> Result<()> {
    small(nth).put(native, BUCKET, &key(nth)).await
}

/// Returns whether that object is there. Other bytes are an error.
pub async fn is_there(native: &Native, nth: u64) -> Result<bool> {
    match small(nth).check(native, BUCKET, &key(nth)).await {
        Err(error) if status_of(&error) == Some(StatusCode::NOT_FOUND) => Ok(false),
        found => found.map(|()| true),
    }
}

/// Puts small objects, through the gateways in turn.
pub async fn put_all(cluster: &RoleCluster, which: Range<u64>) -> Result<()> {
    put_each(cluster, which, small).await
}

/// Reads small objects, which must be there.
pub async fn get_all(cluster: &RoleCluster, which: Range<u64>) -> Result<()> {
    get_each(cluster, which, small).await
}

/// Does the same as [`put_all`] with other contents.
pub async fn put_each(
    cluster: &RoleCluster,
    which: Range<u64>,
    content: fn(u64) -> Content,
) -> Result<()> {
    all(which.map(|nth| async move {
        content(nth)
            .put(gateway(cluster, nth), BUCKET, &key(nth))
            .await
    }))
    .await
}

/// Does the same as [`get_all`] with other contents.
pub async fn get_each(
    cluster: &RoleCluster,
    which: Range<u64>,
    content: fn(u64) -> Content,
) -> Result<()> {
    all(which.map(|nth| async move {
        content(nth)
            .check(gateway(cluster, nth), BUCKET, &key(nth))
            .await
    }))
    .await
}

/// Returns the status with which the store has refused a request.
pub fn status_of(error: &anyhow::Error) -> Option<StatusCode> {
    match error.downcast_ref()? {
        NativeError::Refused { status, .. } => Some(*status),
        _ => None,
    }
}

fn small(nth: u64) -> Content {
    // Neighbouring seeds can have equal bytes, and these objects must not share a chunk.
    Content {
        seed: nth << 20,
        size: 32,
    }
}

fn gateway(cluster: &RoleCluster, nth: u64) -> &Native {
    &cluster.natives[nth as usize % cluster.natives.len()]
}

async fn all(requests: impl Iterator<Item: Future<Output = Result<()>>>) -> Result<()> {
    stream::iter(requests)
        .buffer_unordered(AT_ONCE)
        .try_collect()
        .await
}
