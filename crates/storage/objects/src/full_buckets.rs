//! Remembers the buckets whose last write through this gateway was refused by their quota.

use std::collections::BTreeSet;

use domain::BucketName;
use platform::sync::Mutex;

/// Maximum number of buckets that a gateway remembers. Their names need 64 KiB.
const MAX_FULL: usize = 1024;

#[derive(Default)]
pub(crate) struct FullBuckets(Mutex<BTreeSet<BucketName>>);

impl FullBuckets {
    pub fn add(&self, bucket: &BucketName) {
        let mut buckets = self.0.lock();
        if buckets.len() >= MAX_FULL {
            // Forgetting is harmless: a bucket that is still in use is added again at its next
            // refusal.
            buckets.clear();
        }
        buckets.insert(bucket.clone());
    }

    pub fn contains(&self, bucket: &BucketName) -> bool {
        self.0.lock().contains(bucket)
    }

    pub fn remove(&self, bucket: &BucketName) {
        self.0.lock().remove(bucket);
    }
}
