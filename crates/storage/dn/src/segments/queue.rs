//! Group commit: puts and deletes that arrive during a sync are written as one batch, and share the
//! next sync.

use std::collections::VecDeque;
use std::io;

use platform::sync::Mutex;

use super::format::Change;
use crate::error::DiskError;

/// Maximum number of changes in a batch. Further ones wait for the next one.
pub(super) const MAX_CHANGES: usize = 1024;

/// Receives the result of a change.
pub type Done = Box<dyn FnOnce(Result<(), DiskError>) + Send>;

/// Changes that no batch contains yet.
#[derive(Default)]
pub(super) struct Queue(Mutex<QueueState>);

#[derive(Default)]
struct QueueState {
    waiting: VecDeque<(Change, Done)>,
    /// Whether a disk job has been started to write the waiting changes.
    has_job: bool,
    /// Whether the last batch had several changes.
    was_shared: bool,
}

impl Queue {
    /// Adds a change for the next batch.
    pub fn add(&self, change: Change, done: Done) {
        self.0.lock().waiting.push_back((change, done));
    }

    /// Returns whether no change waits.
    pub fn is_empty(&self) -> bool {
        self.0.lock().waiting.is_empty()
    }

    /// Returns whether the caller must start a job to write the waiting changes. After `true`, the
    /// job counts as started.
    pub fn needs_job(&self) -> bool {
        !std::mem::replace(&mut self.0.lock().has_job, true)
    }

    /// Returns whether the job has nothing left to write. After `true`, the job counts as ended and
    /// must not write again.
    pub fn end_job(&self) -> bool {
        let mut state = self.0.lock();
        state.has_job = !state.waiting.is_empty();
        !state.has_job
    }

    /// Yields to other threads if the last batch had several changes, so that more changes can join
    /// the next batch. That costs nothing on an idle core, and saves syncs on a busy one.
    pub fn yield_to_writers(&self) {
        let was_shared = self.0.lock().was_shared;
        if was_shared {
            std::thread::yield_now();
        }
    }

    /// Takes waiting changes until a batch is full.
    pub fn next_batch(&self, max_bytes: usize) -> (Vec<Change>, Vec<Done>) {
        let (mut changes, mut callers, mut bytes) = (Vec::new(), Vec::new(), 0);
        let mut state = self.0.lock();
        while changes.len() < MAX_CHANGES
            && bytes < max_bytes
            && let Some((change, done)) = state.waiting.pop_front()
        {
            bytes += change.1.as_ref().map_or(0, |(data, _)| data.len());
            changes.push(change);
            callers.push(done);
        }
        state.was_shared = changes.len() > 1;
        (changes, callers)
    }
}

/// Clones the result of a batch for one of its callers. `io::Error` does not implement `Clone`.
pub(super) fn copy_of(result: &Result<(), DiskError>) -> Result<(), DiskError> {
    let copy = |error: &io::Error| io::Error::new(error.kind(), error.to_string());
    match result {
        Ok(()) => Ok(()),
        Err(DiskError::Io(error)) => Err(DiskError::Io(copy(error))),
        Err(DiskError::Sync(error)) => Err(DiskError::Sync(copy(error))),
    }
}
