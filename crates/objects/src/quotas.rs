//! Refuses a write that exceeds a quota before its body is received.
//!
//! The commit decides, so this only saves the transfer, and chunks that would become garbage. The
//! gateway asks a coordinator before a long body, and before each body for a bucket that has
//! refused the last one. Other puts need no additional round trip.

use std::collections::BTreeSet;
use std::time::Duration;

use api::reads::{Read, ReadResponse};
use domain::BucketName;
use domain::usage::Destination;
use futures_util::future::BoxFuture;
use parking_lot::Mutex;

use crate::error::ObjectError;
use crate::service::Objects;

/// A longer body takes far more time than one read of the metadata.
const LONG_BODY_BYTES: u64 = 1 << 20;

/// The longest wait for the coordinator. During an election, the body is received meanwhile.
const ASK_WITHIN: Duration = Duration::from_secs(1);

/// The most full buckets that a gateway remembers. Their names need 64 KiB.
const MAX_FULL: usize = 1024;

/// The buckets whose quota has refused the last write that this gateway knows of.
#[derive(Default)]
pub(crate) struct FullBuckets(Mutex<BTreeSet<BucketName>>);

impl FullBuckets {
    pub fn add(&self, bucket: &BucketName) {
        let mut buckets = self.0.lock();
        if buckets.len() >= MAX_FULL {
            // Those in use come back with their next refusal.
            buckets.clear();
        }
        buckets.insert(bucket.clone());
    }
}

impl Objects {
    /// Fails if a body with the announced `length` would exceed the quota of its bucket now.
    pub fn check_quota(
        &self,
        to: Destination,
        length: Option<u64>,
    ) -> BoxFuture<'_, Result<(), ObjectError>> {
        Box::pin(async move {
            let (full, length) = (&self.inner.full_buckets, length.unwrap_or(0));
            if length <= LONG_BODY_BYTES && !full.0.lock().contains(&to.name().bucket) {
                return Ok(());
            }

            let bucket = to.name().bucket.clone();
            let read = Read::Admission(to, length);
            match tokio::time::timeout(ASK_WITHIN, self.inner.meta.read(&read)).await {
                Ok(Ok(ReadResponse::Admission(Err(refusal)))) => {
                    full.add(&bucket);
                    return Err(refusal.into());
                }
                Ok(Ok(_)) => drop(full.0.lock().remove(&bucket)),
                // The commit checks the quota in any case.
                Ok(Err(_)) | Err(_) => {}
            }
            Ok(())
        })
    }
}
