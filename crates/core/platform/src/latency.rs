//! Counters for the reads and writes of a disk or a peer, like those of `/proc/diskstats`.
//!
//! The counters only grow. The difference between two readings gives the average latency and the
//! throughput of the period between them.

use std::time::Duration;

/// The kind of a request for a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[expect(missing_docs)]
pub enum Access {
    Read,
    Write,
}

/// The sums over some requests of one kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    /// Number of requests.
    pub requests: u64,
    /// Bytes that they have transferred, or have tried to.
    pub bytes: u64,
    /// Sum of their durations.
    pub time: Duration,
    /// Like `time`, but requests that overlap count only once. So it does not grow with the length
    /// of a queue. It is a lower bound, because it is computed from the ends of the requests.
    pub busy_time: Duration,
}

/// The counters of one disk or peer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[expect(missing_docs)]
pub struct IoCounters {
    pub reads: Totals,
    pub writes: Totals,
}

impl Totals {
    /// Returns the sums over the requests of both.
    pub fn plus(self, other: Self) -> Self {
        Self {
            requests: self.requests.saturating_add(other.requests),
            bytes: self.bytes.saturating_add(other.bytes),
            time: self.time.saturating_add(other.time),
            busy_time: self.busy_time.saturating_add(other.busy_time),
        }
    }

    /// Returns what was added after the reading `earlier`. If the counters have been reset in the
    /// meantime, that is all of them.
    pub fn since(self, earlier: Self) -> Self {
        let difference = || {
            Some(Self {
                requests: self.requests.checked_sub(earlier.requests)?,
                bytes: self.bytes.checked_sub(earlier.bytes)?,
                time: self.time.checked_sub(earlier.time)?,
                busy_time: self.busy_time.checked_sub(earlier.busy_time)?,
            })
        };
        difference().unwrap_or(self)
    }
}

impl IoCounters {
    /// Counts a request that `took` this long, and has ended `gap` after the end of the previous
    /// request of either kind.
    pub fn record(&mut self, access: Access, bytes: usize, took: Duration, gap: Duration) {
        let totals = match access {
            Access::Read => &mut self.reads,
            Access::Write => &mut self.writes,
        };
        totals.requests += 1;
        totals.bytes += bytes as u64;
        totals.time += took;
        totals.busy_time += took.min(gap);
    }

    /// Returns the totals of one kind of request.
    pub fn of(&self, access: Access) -> Totals {
        match access {
            Access::Read => self.reads,
            Access::Write => self.writes,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MS: Duration = Duration::from_millis(1);

    #[test]
    fn overlapping_requests_are_busy_only_once() {
        let mut counters = IoCounters::default();
        // Three writes begin together after a long pause, and end 10 ms apart.
        counters.record(Access::Write, 100, 10 * MS, 5000 * MS);
        counters.record(Access::Write, 100, 20 * MS, 10 * MS);
        counters.record(Access::Write, 100, 30 * MS, 10 * MS);
        let expected = Totals {
            requests: 3,
            bytes: 300,
            time: 60 * MS,
            busy_time: 30 * MS,
        };
        assert_eq!(counters.writes, expected);
        assert_eq!(counters.reads, Totals::default());
    }

    #[test]
    fn difference_survives_a_reset() {
        let mut counters = IoCounters::default();
        counters.record(Access::Read, 1, MS, MS);
        let one = counters.reads;
        let two = one.plus(one);
        assert_eq!(two.plus(one).since(one), two);
        assert_eq!(one.since(two), one);
    }
}
