//! Marks: log entries after which all members take a snapshot, to compare their tables.
//!
//! An entry is a mark if the ticks of the cluster have passed a multiple of the interval since the
//! entry before it. All members see the same entries, so they choose the same marks without a
//! message or a command. This works at any level of the metadata.

use std::sync::OnceLock;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::layers::Snapshot;

/// Chooses marks, and keeps the snapshot of the last one until it is taken.
#[derive(Default)]
pub(crate) struct Marks {
    /// Without it, there are no marks.
    every_ms: OnceLock<u64>,
    /// The number of the interval that the last entry is in.
    interval: Mutex<Option<u64>>,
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

    /// Returns whether the next entry, which has these ticks, is a mark.
    pub(super) fn is_mark(&self, ticks_ms: u64) -> bool {
        let Some(every_ms) = self.every_ms.get() else {
            return false;
        };
        let interval = ticks_ms / every_ms;
        let before = self.interval.lock().replace(interval);
        before.is_some_and(|before| before < interval)
    }

    pub(super) fn offer(&self, snapshot: Snapshot) {
        *self.snapshot.lock() = Some(snapshot);
        self.offered.notify_one();
    }

    pub(super) fn forget(&self) {
        *self.snapshot.lock() = None;
    }
}
