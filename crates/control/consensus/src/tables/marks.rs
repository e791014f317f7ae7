//! Marks: log entries after which all members take a snapshot, to compare their tables.
//!
//! Each entry contains the leader's monotonic time, called *ticks*. An entry is a mark if its ticks
//! and those of the previous entry lie in different intervals. All members see the same entries, so
//! they choose the same marks without a message or a command.
//!
//! Such a mark begins a *cycle*, in which the members compare all rows, one range at each mark.
//! During a cycle, the tables store a cursor to the next range, and marks follow at a shorter
//! interval.

use std::sync::OnceLock;
use std::time::Duration;

use meta::Tables;
use platform::sync::Mutex;
use tokio::sync::Notify;

use super::layers::Snapshot;

/// Number of marks per interval during a cycle, which gives one every 30 s by default. The leader
/// needs 10 s to collect the hashes of a mark and to announce the result.
const STEPS: u64 = 120;

/// Chooses marks, and keeps the snapshot of the last mark until the hashing task fetches it.
#[derive(Default)]
pub(crate) struct Marks {
    /// The interval between cycles in milliseconds. There are no marks until it is set.
    every_ms: OnceLock<u64>,
    /// The ticks of the last entry.
    last_ms: Mutex<Option<u64>>,
    snapshot: Mutex<Option<Snapshot>>,
    offered: Notify,
}

impl Marks {
    /// Begins to choose marks in this interval.
    pub(crate) fn begin(&self, every: Duration) {
        self.every_ms
            .get_or_init(|| (every.as_millis() as u64).max(1));
    }

    /// Waits for the snapshot of the next mark.
    pub(crate) async fn next(&self) -> Snapshot {
        loop {
            if let Some(snapshot) = self.snapshot.lock().take() {
                return snapshot;
            }
            self.offered.notified().await;
        }
    }

    /// Returns the time between two marks of a cycle.
    pub(crate) fn step_ms(&self) -> u64 {
        self.every_ms
            .get()
            .map_or(1, |every_ms| every_ms.div_ceil(STEPS))
    }

    /// Returns whether the next entry, which has these ticks and results in `rows`, is a mark.
    pub(super) fn is_mark(&self, ticks_ms: u64, rows: &dyn Tables) -> bool {
        let Some(every_ms) = self.every_ms.get() else {
            return false;
        };
        let before = self.last_ms.lock().replace(ticks_ms);
        let has_passed = |ms: u64| before.is_some_and(|before| before / ms < ticks_ms / ms);
        // An unreadable cursor counts as a running cycle, so that the hashing task reads it and
        // reports the error.
        let is_in_cycle = || !matches!(meta::passes::hash_cursor(rows), Ok(None));
        has_passed(*every_ms) || (has_passed(self.step_ms()) && is_in_cycle())
    }

    pub(super) fn offer(&self, snapshot: Snapshot) {
        *self.snapshot.lock() = Some(snapshot);
        self.offered.notify_one();
    }

    pub(super) fn forget(&self) {
        *self.snapshot.lock() = None;
    }
}
