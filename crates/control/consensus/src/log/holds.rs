//! Keeps entries of the log that are still needed, however old they are: by a member that is
//! being sent a snapshot, a backup of the log, or a copy of the tables.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use api::sync::Mutex;

/// Keeps the entries from an index on, until it is dropped or the log reaches its size limit.
#[derive(Debug)]
pub struct LogHold(Arc<AtomicU64>);

impl LogHold {
    /// Keeps the entries from `index` on, in place of those so far.
    pub fn keep_from(&self, index: u64) {
        self.0.store(index, Ordering::Relaxed);
    }
}

/// All holds on a log.
#[derive(Default)]
pub(crate) struct Holds(Mutex<Vec<Weak<AtomicU64>>>);

impl Holds {
    /// Returns a hold on all entries.
    pub(crate) fn hold(&self) -> LogHold {
        let first = Arc::default();
        let mut holds = self.0.lock();
        holds.retain(|hold| hold.strong_count() > 0);
        holds.push(Arc::downgrade(&first));
        LogHold(first)
    }

    /// Returns the first entry that is held, if any is.
    pub(crate) fn first(&self) -> Option<u64> {
        let holds = self.0.lock();
        let holds = holds.iter().filter_map(Weak::upgrade);
        holds.map(|first| first.load(Ordering::Relaxed)).min()
    }
}
