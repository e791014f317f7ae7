//! Limits the work that the policies of one request can cause.
//!
//! Each pattern is compared with each key of a request, so the cost is their product. A tenant
//! chooses both. So each comparison is counted in steps of about a nanosecond, and a request that
//! runs out of steps is refused. Steps, unlike time, give the same result on every machine.

use std::sync::atomic::{AtomicI64, Ordering::Relaxed};

/// The steps of a request. One decision with the most ordinary policies that a user can have needs
/// a quarter of them.
const OF_REQUEST: i64 = 32 << 20;

/// The further steps for each decision, enough for about 500 ordinary resources.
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
    /// Returns whether the steps were not enough. That never changes back.
    pub fn is_spent(&self) -> bool {
        self.0.load(Relaxed) < 0
    }

    /// Takes steps before they are made. Returns whether there were enough.
    pub(super) fn spend(&self, steps: usize) -> bool {
        // Only one task uses it at a time, so it needs no locked instruction.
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
