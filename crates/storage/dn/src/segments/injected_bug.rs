//! Mistakes that a developer could make in segments. Tests inject each one, and must find it.

/// A mistake.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum InjectedBug {
    /// A batch is acknowledged before it is synced.
    BatchIsNotSynced,
    /// The name of a new segment is not synced.
    NameIsNotSynced,
    /// The removal of a segment is not synced.
    RemovalIsNotSynced,
    /// A start does not sync what the last process wrote.
    StartDoesNotSync,
    /// A start reads bytes from the page cache whose sync has failed.
    StartReadsTheCache,
    /// A chunk is accepted although it was only partly written.
    TornChunkCounts,
    /// Chunk data that looks like a batch is mistaken for one.
    SaltIsIgnored,
    /// Compaction forgets deletes.
    DeletesAreForgotten,
    /// Overwritten records are not counted.
    OldRecordsAreNotCounted,
    /// The numbers of batches begin again after a start.
    NumbersBeginAgain,
    /// A node continues to write after a failed sync.
    FailedSyncIsForgotten,
    /// A start does not compare the summary with the segments.
    SummaryIsTrusted,
}

#[cfg(test)]
thread_local! {
    /// The bug of the test on this thread.
    pub(super) static INJECTED: std::cell::Cell<Option<InjectedBug>> = Default::default();
}

impl InjectedBug {
    /// Returns whether a test has injected this bug.
    #[cfg(test)]
    pub fn is_on(self) -> bool {
        INJECTED.get() == Some(self)
    }

    /// Returns `false` outside of tests, so that the compiler removes the code of each bug.
    #[cfg(not(test))]
    pub const fn is_on(self) -> bool {
        false
    }
}
