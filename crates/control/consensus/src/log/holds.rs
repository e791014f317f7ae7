//! Keeps old log entries from being purged while they are needed: by a member that is receiving a
//! snapshot, by a backup of the log, or by a copy of the tables.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Weak};

use platform::sync::Mutex;

/// A *hold* keeps the entries from an index on, until it is dropped or the log reaches its size
/// limit.
#[derive(Debug)]
pub struct LogHold(Arc<AtomicU64>);

impl LogHold {
    /// Moves the hold, so that it keeps the entries from `index` on.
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
