//! Response times and faults of a node, as this process has measured them.
//!
//! The median of recent puts limits how long a write waits for the node. The 95th percentile of
//! recent reads is the time after which another node is asked as well. Large and small reads are
//! separate, because a chunk of 4 MiB takes much longer than one of 4 KiB. A node that did not
//! respond in time is *slow*. It is asked last, and only used for writes if no other node can take
//! them, until it responds to a probe.

use std::time::Duration;

use api::metadata::Seen;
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
}

impl Past {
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

    /// Records the duration of a put.
    pub fn put_took(&self, took: Duration) {
        let mut past = self.0.lock();
        past.puts.add(took);
        past.responded = Some(Instant::now());
    }

    /// Records the start of a read. `pieces` is the number of reply fragments received so far. The
    /// read ends when the result is dropped.
    pub fn begin_get(&self, pieces: u64) -> Asked<'_> {
        let mut past = self.0.lock();
        past.asked += 1;
        if past.silent_since.is_none() {
            past.silent_since = Some(Instant::now());
            past.pieces = pieces;
        }
        Asked(self)
    }

    /// Returns the number of unfinished reads.
    pub fn queue(&self) -> usize {
        self.0.lock().asked
    }

    /// Records the duration of a read of `bytes`.
    pub fn get_took(&self, bytes: usize, took: Duration) {
        self.0.lock().gets(bytes).add(took);
        self.get_responded();
    }

    /// Records that a read got a response, perhaps with an error.
    pub fn get_responded(&self) {
        let mut past = self.0.lock();
        let now = Some(Instant::now());
        past.responded = now;
        past.silent_since = now;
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

/// An unfinished read.
pub(crate) struct Asked<'a>(&'a NodeStats);

impl Drop for Asked<'_> {
    fn drop(&mut self) {
        let mut past = self.0.0.lock();
        past.asked -= 1;
        if past.asked == 0 {
            past.silent_since = None;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quantiles_cover_recent_requests() {
        let stats = NodeStats::default();
        assert_eq!(stats.put_median(), None);
        (0..1000).for_each(|_| stats.get_took(1, Duration::from_secs(9)));
        (0..64).for_each(|ms| stats.get_took(1, Duration::from_millis(ms)));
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
        stats.put_took(Duration::from_millis(1));
        assert_eq!(stats.seen(lately), Some(Seen::Answers));
        // waits: the clock is paused.
        tokio::time::sleep(lately * 2).await;
        assert_eq!(stats.seen(lately), None);
        stats.get_took(1, Duration::from_millis(1));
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
        let asked = stats.begin_get(0);
        wait().await;
        let other = stats.begin_get(0);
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
        stats.get_responded();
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
