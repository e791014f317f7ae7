//! Measures the speed of a fetch with two samples, so that every leader can estimate the remaining
//! time from one row. Times are *ticks*, the milliseconds of the cluster's monotonic clock.

use serde::{Deserialize, Serialize};

/// The interval between two samples. The value is a guess: long enough to even out large parts, and
/// short enough to follow a change from small to large objects.
const SAMPLE_EVERY_MS: u64 = 300_000;

/// The bytes that were fetched so far, and their number at two earlier times.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pace {
    bytes: u64,
    older: Sample,
    newer: Sample,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
struct Sample {
    ticks_ms: u64,
    bytes: u64,
}

impl Pace {
    /// Begins to measure.
    pub fn new(ticks_ms: u64) -> Self {
        let first = Sample { ticks_ms, bytes: 0 };
        Self {
            bytes: 0,
            older: first,
            newer: first,
        }
    }

    /// Counts bytes that have just been stored.
    pub fn add(&mut self, bytes: u64, ticks_ms: u64) {
        self.bytes = self.bytes.saturating_add(bytes);
        if ticks_ms.saturating_sub(self.newer.ticks_ms) >= SAMPLE_EVERY_MS {
            self.older = self.newer;
            self.newer = Sample {
                ticks_ms,
                bytes: self.bytes,
            };
        }
    }

    /// Returns the speed since the older sample. It falls towards 0 while nothing is fetched.
    pub fn bytes_per_second(&self, ticks_ms: u64) -> u64 {
        let elapsed_ms = ticks_ms.saturating_sub(self.older.ticks_ms).max(1000);
        let bytes = self.bytes.saturating_sub(self.older.bytes);
        bytes.saturating_mul(1000) / elapsed_ms
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_speed_forgets_what_is_older_than_ten_minutes() {
        let mut pace = Pace::new(0);
        for second in 1..=600 {
            pace.add(100, second * 1000);
        }
        assert_eq!(pace.bytes_per_second(600_000), 100);

        for second in 601..=1200 {
            pace.add(7, second * 1000);
        }
        assert_eq!(pace.bytes_per_second(1_200_000), 7);
        assert_eq!(
            pace.bytes_per_second(86_400_000),
            0,
            "the fetch has stalled"
        );
    }
}
