//! The multipart uploads that an outage has interrupted, with their finished parts.
//!
//! A mirror or a replication rule, both of which copy a bucket continuously, tries a failed key
//! again, and then sends only the missing parts. These records are in memory, so a new process
//! begins again with the first part.

use std::collections::BTreeMap;

use http::HeaderMap;
use platform::sync::Mutex;

use crate::parts::{Begun, Written};

/// Maximum number of uploads that are kept. The record of one takes up to about 2 MiB.
const MAX_UPLOADS: usize = 32;

/// The parts that the store has acknowledged, by their index.
pub(crate) type FinishedParts = BTreeMap<usize, Written>;

/// What an upload is meant to store. Only a copy with an equal plan may continue it.
#[derive(PartialEq, Eq)]
pub(crate) struct UploadPlan {
    /// The ETag of the original.
    pub etag: String,
    /// The lengths of the parts.
    pub sizes: Vec<u64>,
    /// The headers of the request that begins the upload.
    pub headers: HeaderMap,
}

/// The interrupted uploads of a bucket, by object key. None is kept until `enable` is called.
#[derive(Default)]
pub(crate) struct Interrupted {
    limit: usize,
    uploads: Mutex<BTreeMap<String, Kept>>,
}

struct Kept {
    plan: UploadPlan,
    begun: Begun,
    finished: FinishedParts,
}

impl Interrupted {
    /// Keeps interrupted uploads from now on. Only a process that retries failed keys has a use for
    /// them.
    pub fn enable(&mut self) {
        self.limit = MAX_UPLOADS;
    }

    /// Returns the lengths of the parts, if an upload of the original with this ETag is kept.
    pub fn sizes(&self, key: &str, etag: &str) -> Option<Vec<u64>> {
        let uploads = self.uploads.lock();
        let kept = uploads.get(key).filter(|kept| kept.plan.etag == etag)?;
        Some(kept.plan.sizes.clone())
    }

    /// Takes the upload of a key, if it has this plan.
    pub fn take(&self, key: &str, plan: &UploadPlan) -> Option<(Begun, FinishedParts)> {
        let mut uploads = self.uploads.lock();
        uploads.get(key).filter(|kept| kept.plan == *plan)?;
        uploads.remove(key).map(|kept| (kept.begun, kept.finished))
    }

    /// Keeps an upload in place of the key's earlier one. If too many uploads are kept already,
    /// aborts it instead.
    pub async fn keep(&self, key: &str, plan: UploadPlan, begun: Begun, finished: FinishedParts) {
        let kept = Kept {
            plan,
            begun,
            finished,
        };
        let surplus = {
            let mut uploads = self.uploads.lock();
            if uploads.len() < self.limit || uploads.contains_key(key) {
                uploads.insert(key.into(), kept)
            } else {
                Some(kept)
            }
        };
        if let Some(surplus) = surplus {
            surplus.begun.abort().await;
        }
    }

    /// Aborts the upload of a key, if one is kept.
    pub async fn abort(&self, key: &str) {
        let kept = self.uploads.lock().remove(key);
        if let Some(kept) = kept {
            kept.begun.abort().await;
        }
    }
}

impl Drop for Interrupted {
    /// Aborts the uploads of a rule that was changed or removed.
    fn drop(&mut self) {
        let uploads = std::mem::take(&mut *self.uploads.lock());
        // Without a runtime, the process is ending. The uploads then stay until a lifecycle rule
        // removes them.
        if let Ok(runtime) = tokio::runtime::Handle::try_current() {
            for kept in uploads.into_values() {
                runtime.spawn(kept.begun.abort());
            }
        }
    }
}
