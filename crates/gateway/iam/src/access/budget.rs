//! Limits the work that the policies of one request can cause.
//!
//! Each pattern in a policy is compared with each object key of a request, so the cost is their
//! product, and a tenant controls both factors. Therefore each comparison is counted in steps of
//! about a nanosecond, and a request that runs out of steps is refused. Steps, unlike time, give
//! the same result on every machine.

use std::sync::atomic::{AtomicI64, Ordering::Relaxed};

/// The initial budget of a request, in steps. If a user has the maximum number of ordinary
/// policies, one permission check needs a quarter of it.
const OF_REQUEST: i64 = 32 << 20;

/// The steps that each permission check adds to the budget. They are enough to compare about 500
/// ordinary resource patterns.
const OF_DECISION: i64 = 20_000;

/// The steps that a request has left.
#[derive(Debug)]
pub struct Budget(AtomicI64);

impl Default for Budget {
    fn default() -> Self {
        Self(AtomicI64::new(OF_REQUEST))
    }
}

impl Budget {
    /// Returns whether the budget has run out. A spent budget stays spent.
    pub fn is_spent(&self) -> bool {
        self.0.load(Relaxed) < 0
    }

    /// Deducts `steps` before the work is done. Returns whether enough steps were left.
    pub(super) fn spend(&self, steps: usize) -> bool {
        // Only one task uses a budget at a time, so no atomic read-modify-write is needed.
        let steps = i64::try_from(steps).unwrap_or(i64::MAX);
        let left = self.0.load(Relaxed).saturating_sub(steps);
        self.0.store(left, Relaxed);
        left >= 0
    }

    pub(super) fn begin_decision(&self) {
        if !self.is_spent() {
            self.0.store(self.0.load(Relaxed) + OF_DECISION, Relaxed);
        }
    }
}
