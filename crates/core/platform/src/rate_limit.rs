//! Limits work to a number of bytes per second.
//!
//! Each batch of bytes occupies the limiter for its length divided by the rate, and the next batch
//! starts when that time is over. At 10 MiB/s, three batches of 5 MiB start after 0, 0.5 and 1 s.
//! Idle time earns no credit, so a pause is never followed by a burst.
//!
//! The limiter only computes times, on any monotonic clock. Its caller decides whether to wait or
//! to skip the work. The rate is an argument, because an operator can change it at any time.

use std::time::Duration;

/// The last batch, and the time at which its turn began.
#[derive(Clone, Copy, Debug, Default)]
pub struct RateLimiter {
    start: Duration,
    bytes: u64,
}

impl RateLimiter {
    /// Returns the time at which the next batch may start, at `rate` bytes per second.
    pub fn free_at(&self, rate: u64) -> Duration {
        self.start + Duration::from_secs_f64(self.bytes as f64 / rate.max(1) as f64)
    }

    /// Adds a batch that is ready at `now`, and returns the time at which it may start.
    pub fn reserve(&mut self, now: Duration, bytes: u64, rate: u64) -> Duration {
        self.start = self.free_at(rate).max(now);
        self.bytes = bytes;
        self.start
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_take_turns() {
        #[rustfmt::skip]
        let steps = [
            // case                          now  bytes  rate  start
            ("the first starts at once",       5,    20,   10,     5),
            ("the second waits for it",        5,    40,   10,     7),
            ("a new rate applies at once",     5,    10,   40,     8),
            ("a pause ends the wait",         60,    10,   10,    60),
            ("the pause has earned nothing",  60,    10,   10,    61),
        ];
        let mut limiter = RateLimiter::default();
        for (case, now, bytes, rate, start) in steps {
            let found = limiter.reserve(Duration::from_secs(now), bytes, rate);
            assert_eq!(found, Duration::from_secs(start), "{case}");
        }
    }
}
