//! A clock that follows tokio's clock, which tests can pause. Its wall time can be wrong on
//! purpose.

use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use platform::Clock;
use tokio::time::Instant;

/// The monotonic time is the time since the creation of this value. The wall time is the monotonic
/// time plus a base and a skew.
#[derive(Debug)]
pub struct SimClock {
    begun: Instant,
    base_ms: u64,
    skew_ms: AtomicI64,
}

impl SimClock {
    /// Creates a clock whose wall time is now `base_ms`.
    pub fn new(base_ms: u64) -> Self {
        Self {
            begun: Instant::now(),
            base_ms,
            skew_ms: AtomicI64::new(0),
        }
    }

    /// Sets the wall clock ahead by `skew_ms`, or back if it is negative. The monotonic time does
    /// not change.
    pub fn set_skew_ms(&self, skew_ms: i64) {
        self.skew_ms.store(skew_ms, Ordering::Relaxed);
    }
}

impl Clock for SimClock {
    fn wall_ms(&self) -> u64 {
        let right = self.base_ms + self.begun.elapsed().as_millis() as u64;
        right.saturating_add_signed(self.skew_ms.load(Ordering::Relaxed))
    }

    fn monotonic(&self) -> Duration {
        self.begun.elapsed()
    }
}
