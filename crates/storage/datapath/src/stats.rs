//! Response times and faults of a node, as this process has measured them.
//!
//! The median of recent puts limits how long a write waits for the node. The 95th percentile of
//! recent reads is the time after which another node is asked as well. Large and small reads are
//! separate, because a chunk of 4 MiB takes much longer than one of 4 KiB. A node that did not
//! respond in time is *slow*. It is asked last, and only used for writes if no other node can take
//! them, until it responds to a probe.
//!
//! The same measurements are added up for the metrics and the status.

use std::time::Duration;

use api::metadata::Seen;
use platform::latency::{Access, IoCounters};
use platform::sync::Mutex;
use tokio::time::Instant;

/// Number of response times that are remembered. It is enough for a 95th percentile, and small
/// enough that a period of slow responses is soon forgotten.
const WINDOW: usize = 64;

/// A read above this length counts as large: its duration depends on its length rather than on the
/// node's latency.
pub(crate) const LARGE_READ_BYTES: usize = 64 << 10;

/// How long a node is treated as full after it has refused a put for lack of space. The value is a
/// guess.
const FULL_FOR: Duration = Duration::from_secs(5);

/// A request without a response is counted if it was awaited for this long. Otherwise the slowest
/// requests, which time out or lose against a hedge, would be missing from the totals. A refused
/// connection fails sooner, and says nothing about latency.
const COUNT_ABANDONED_FROM: Duration = Duration::from_millis(20);

/// Recent measurements of one node.
#[derive(Debug, Default)]
pub(crate) struct NodeStats(Mutex<Past>);

#[derive(Debug, Default)]
struct Past {
    puts: Window,
    small_gets: Window,
    large_gets: Window,
    slow: bool,
    full_at: Option<Instant>,
    responded: Option<Instant>,
    /// Number of unfinished reads.
    asked: usize,
    /// Time since which nothing has arrived from the node, if it still has to respond to a read.
    silent_since: Option<Instant>,
    /// Number of reply fragments that had arrived at `silent_since`.
    pieces: u64,
    counters: IoCounters,
    /// The end of the last request in `counters`.
    counted_at: Option<Instant>,
}

impl Past {
    fn count(&mut self, access: Access, bytes: usize, took: Duration, now: Instant) {
        let gap = self.counted_at.replace(now).map_or(took, |last| now - last);
        self.counters.record(access, bytes, took, gap);
    }

    fn count_abandoned(&mut self, access: Access, bytes: usize, begun: Instant) {
        let now = Instant::now();
        if now - begun >= COUNT_ABANDONED_FROM {
            self.count(access, bytes, now - begun, now);
        }
    }

    fn gets(&mut self, bytes: usize) -> &mut Window {
        if bytes > LARGE_READ_BYTES {
            &mut self.large_gets
        } else {
            &mut self.small_gets
        }
    }
}

#[derive(Debug, Default)]
struct Window {
    recent: Vec<Duration>,
    next: usize,
    /// The same durations, kept sorted because every get asks for a quantile.
    sorted: Vec<Duration>,
}

impl Window {
    fn add(&mut self, took: Duration) {
        if self.recent.len() < WINDOW {
            self.recent.push(took)
        } else {
            let old = std::mem::replace(&mut self.recent[self.next], took);
            self.sorted
                .remove(self.sorted.partition_point(|time| *time < old));
        }
        self.sorted
            .insert(self.sorted.partition_point(|time| *time < took), took);
        self.next = (self.next + 1) % WINDOW;
    }

    fn quantile(&self, of_100: usize) -> Option<Duration> {
        let times = &self.sorted;
        let at = (times.len() * of_100 / 100).min(times.len().checked_sub(1)?);
        Some(times[at])
    }
}

impl NodeStats {
    /// Returns statistics whose counters continue from `counters`.
    pub fn continuing(counters: IoCounters) -> Self {
        Self(Mutex::new(Past {
            counters,
            ..Past::default()
        }))
    }

    /// Returns the totals of all requests to the node.
    pub fn counters(&self) -> IoCounters {
        self.0.lock().counters
    }

    /// Records that the node has refused a put because its disk is full.
    pub fn note_full(&self) {
        self.0.lock().full_at = Some(Instant::now());
    }

    /// Returns whether the node has recently refused a put because its disk is full.
    pub fn is_full(&self) -> bool {
        self.0
            .lock()
            .full_at
            .is_some_and(|at| at.elapsed() < FULL_FOR)
    }

    /// Records a successful put of `bytes`.
    pub fn put_succeeded(&self, bytes: usize, begun: Instant) {
        let now = Instant::now();
        let took = now - begun;
        let mut past = self.0.lock();
        past.puts.add(took);
        past.responded = Some(now);
        past.count(Access::Write, bytes, took, now);
    }

    /// Records a put of `bytes` that got no response.
    pub fn put_abandoned(&self, bytes: usize, begun: Instant) {
        self.0.lock().count_abandoned(Access::Write, bytes, begun);
    }

    /// Records the start of a read of `bytes`. `pieces` is the number of reply fragments received
    /// so far. If the result is dropped, the read counts as abandoned.
    pub fn begin_get(&self, bytes: usize, pieces: u64) -> Asked<'_> {
        let begun = Instant::now();
        let mut past = self.0.lock();
        past.asked += 1;
        if past.silent_since.is_none() {
            past.silent_since = Some(begun);
            past.pieces = pieces;
        }
        Asked {
            stats: self,
            bytes,
            begun,
            outcome: ReadOutcome::Abandoned,
        }
    }

    /// Returns the number of unfinished reads.
    pub fn queue(&self) -> usize {
        self.0.lock().asked
    }

    /// Returns `true`, and restarts the silence timer, if more reply fragments have arrived since
    /// the last call or the node's last response. `pieces` is the number received so far.
    pub fn has_moved(&self, pieces: u64) -> bool {
        let mut past = self.0.lock();
        let moved = past.pieces != pieces;
        if moved {
            past.pieces = pieces;
            past.silent_since = Some(Instant::now());
        }
        moved
    }

    /// Returns the moment at which the node will have been silent for `time`.
    pub fn silent_at(&self, time: Duration) -> Instant {
        self.0.lock().silent_since.unwrap_or_else(Instant::now) + time
    }

    /// Returns the median duration of puts.
    pub fn put_median(&self) -> Option<Duration> {
        self.0.lock().puts.quantile(50)
    }

    /// Returns the 95th percentile of reads of about `bytes`.
    pub fn get_p95(&self, bytes: usize) -> Option<Duration> {
        self.0.lock().gets(bytes).quantile(95)
    }

    /// Returns `true` if the node did not respond in time and has not responded to a probe since.
    pub fn is_slow(&self) -> bool {
        self.0.lock().slow
    }

    /// Returns whether the node is silent, or has responded within `lately`. Returns `None` if the
    /// node was not used recently.
    pub fn seen(&self, lately: Duration) -> Option<Seen> {
        let past = self.0.lock();
        match (past.slow, past.responded) {
            (true, _) => Some(Seen::Silent),
            (false, Some(responded)) if responded.elapsed() <= lately => Some(Seen::Answers),
            (false, _) => None,
        }
    }

    /// Marks the node as slow. Returns `true` if it was not slow before, in which case the caller
    /// must start probing it.
    pub fn mark_slow(&self) -> bool {
        !std::mem::replace(&mut self.0.lock().slow, true)
    }

    /// Records that the node has responded to a probe, so that it no longer counts as slow.
    pub fn mark_well(&self) {
        self.0.lock().slow = false;
    }
}

/// An unfinished read. Dropping it records its outcome.
pub(crate) struct Asked<'a> {
    stats: &'a NodeStats,
    bytes: usize,
    begun: Instant,
    outcome: ReadOutcome,
}

/// How a read has ended.
#[derive(Clone, Copy)]
pub(crate) enum ReadOutcome {
    Succeeded,
    /// The node has responded with an error, or with wrong bytes.
    Failed,
    /// The node has not responded, or the reader no longer needs the response.
    Abandoned,
}

impl Asked<'_> {
    /// Ends the read.
    pub fn end(mut self, outcome: ReadOutcome) {
        self.outcome = outcome;
    }
}

impl Drop for Asked<'_> {
    fn drop(&mut self) {
        let mut past = self.stats.0.lock();
        if let ReadOutcome::Abandoned = self.outcome {
            past.count_abandoned(Access::Read, self.bytes, self.begun);
        } else {
            let now = Instant::now();
            past.responded = Some(now);
            past.silent_since = Some(now);
            if let ReadOutcome::Succeeded = self.outcome {
                let took = now - self.begun;
                past.gets(self.bytes).add(took);
                past.count(Access::Read, self.bytes, took, now);
            }
        }

        past.asked -= 1;
        if past.asked == 0 {
            past.silent_since = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    async fn read(stats: &NodeStats, took: Duration, outcome: ReadOutcome) {
        let asked = stats.begin_get(1, 0);
        tokio::time::advance(took).await;
        asked.end(outcome);
    }

    #[tokio::test(start_paused = true)]
    async fn counters_include_long_requests_without_a_response() {
        let stats = NodeStats::default();
        let ms = Duration::from_millis;
        read(&stats, ms(3), ReadOutcome::Succeeded).await;
        read(&stats, ms(500), ReadOutcome::Abandoned).await;
        read(&stats, ms(1), ReadOutcome::Abandoned).await;
        read(&stats, ms(70), ReadOutcome::Failed).await;
        let reads = stats.counters().reads;
        assert_eq!((reads.requests, reads.time), (2, ms(503)));
        assert_eq!(stats.get_p95(1), Some(ms(3)), "hedges ignore them");

        let begun = Instant::now();
        tokio::time::advance(ms(2000)).await;
        stats.put_abandoned(100, begun);
        stats.put_succeeded(100, begun);
        let writes = stats.counters().writes;
        assert_eq!(
            (writes.bytes, writes.time, writes.busy_time),
            (200, ms(4000), ms(2000))
        );
    }

    #[tokio::test(start_paused = true)]
    async fn quantiles_cover_recent_requests() {
        let stats = NodeStats::default();
        assert_eq!(stats.put_median(), None);
        for ms in std::iter::repeat_n(9000, 1000).chain(0..64) {
            read(&stats, Duration::from_millis(ms), ReadOutcome::Succeeded).await;
        }
        assert_eq!(
            stats.get_p95(1),
            Some(Duration::from_millis(60)),
            "the nine seconds are forgotten"
        );
        assert_eq!(
            stats.get_p95(LARGE_READ_BYTES + 1),
            None,
            "large reads are remembered apart"
        );
    }

    #[tokio::test(start_paused = true)]
    async fn unused_node_has_no_recent_statistics() {
        let (stats, lately) = (NodeStats::default(), Duration::from_secs(3));
        assert_eq!(stats.seen(lately), None);
        stats.put_succeeded(1, Instant::now());
        assert_eq!(stats.seen(lately), Some(Seen::Answers));
        // waits: the clock is paused.
        tokio::time::sleep(lately * 2).await;
        assert_eq!(stats.seen(lately), None);
        stats.begin_get(1, 0).end(ReadOutcome::Succeeded);
        assert_eq!(stats.seen(lately), Some(Seen::Answers));
        stats.mark_slow();
        assert_eq!(stats.seen(lately), Some(Seen::Silent));
    }

    #[tokio::test(start_paused = true)]
    async fn silence_is_counted_from_the_last_sign_of_life() {
        let (stats, time) = (NodeStats::default(), Duration::from_millis(50));
        // waits: the clock is paused.
        let wait = || tokio::time::sleep(Duration::from_millis(40));
        let first = Instant::now();
        let asked = stats.begin_get(1, 0);
        wait().await;
        let other = stats.begin_get(1, 0);
        assert_eq!(
            stats.silent_at(time),
            first + time,
            "it has not responded to the first get either"
        );
        drop(asked);
        assert_eq!(
            stats.silent_at(time),
            first + time,
            "given up is not a response"
        );
        stats.begin_get(1, 0).end(ReadOutcome::Failed);
        assert_eq!(stats.silent_at(time), Instant::now() + time);

        let responded = Instant::now();
        wait().await;
        assert!(!stats.has_moved(0));
        assert_eq!(stats.silent_at(time), responded + time);
        assert!(stats.has_moved(1), "a piece of a reply has arrived");
        assert_eq!(stats.silent_at(time), Instant::now() + time);
        drop(other);
        wait().await;
        assert_eq!(
            stats.silent_at(time),
            Instant::now() + time,
            "it has no pending request"
        );
    }

    #[test]
    fn slow_is_news_once() {
        let stats = NodeStats::default();
        assert!(stats.mark_slow() && !stats.mark_slow());
        stats.mark_well();
        assert!(!stats.is_slow() && stats.mark_slow());
    }
}
