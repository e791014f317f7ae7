//! The state of a group: its position in the log, and the free space on its disk.

use api::disk::{self, Space};
use api::pass::Share;
use futures_util::future::BoxFuture;

use crate::error::ConsensusError;
use crate::group::Group;
use crate::passes::Passes;

/// The state of a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Status {
    /// The current leader's term.
    pub term: u64,
    /// Index of the last entry in the log.
    pub last_log: u64,
    /// Index of the last entry that was applied.
    pub applied: u64,
    /// Index of the last entry that the tables hold durably.
    pub checkpointed: u64,
    /// Index of the last entry that was purged from the log; 0 if none was.
    pub purged: u64,
    /// Size of the log's files in bytes.
    pub file_bytes: u64,
}

impl Group {
    /// Returns the state of the group.
    pub fn status(&self) -> Status {
        let bounds = self.inner.log.bounds();
        let term = self.inner.log.vote().map_or(0, |vote| vote.term);
        Status {
            term,
            last_log: bounds.last.map_or(0, |last| last.index),
            applied: self.inner.store.applied().index(),
            checkpointed: self.inner.store.checkpointed().index(),
            purged: bounds.purged.map_or(0, |purged| purged.index),
            file_bytes: self.inner.log.file_bytes(),
        }
    }

    /// Reads all rows of this member. If they are damaged, the group stops.
    pub fn verify_tables(&self) -> BoxFuture<'_, Result<(), ConsensusError>> {
        Box::pin(async move {
            let verified = self.inner.comparison.verify(Share::percent(50)).await;
            verified.map_err(ConsensusError::storage("verifying the tables"))
        })
    }

    /// Returns the long passes of this member.
    pub fn passes(&self) -> &Passes {
        &self.inner.comparison.passes
    }

    /// Returns the time between the comparisons of two ranges of rows.
    pub fn compare_step_ms(&self) -> u64 {
        self.inner.store.marks.step_ms()
    }

    /// Returns the directory of the log and the tables.
    pub fn dir(&self) -> &std::path::Path {
        &self.inner.settings.dir
    }

    /// Returns the length of all files of the log, with the space that is prepared for new entries.
    pub fn log_bytes(&self) -> u64 {
        let disk = &self.inner.disk;
        let dir = self.inner.settings.dir.join(crate::log::DIRECTORY);
        // A purge can remove a file meanwhile.
        let names = disk.list(&dir).unwrap_or_default();
        names
            .iter()
            .filter_map(|name| disk.len(&dir.join(name)).ok())
            .sum()
    }

    /// Returns the length of the file of the tables; 0 if it cannot be found.
    pub fn table_bytes(&self) -> u64 {
        let path = self.inner.settings.dir.join(crate::tables::FILE);
        self.inner.disk.len(&path).unwrap_or(0)
    }

    /// Returns the space on the file system of the group's directory.
    pub fn disk_space(&self) -> BoxFuture<'_, Result<Space, ConsensusError>> {
        Box::pin(async move {
            let (disk, dir) = (self.inner.disk.clone(), self.inner.settings.dir.clone());
            let space = disk::run(&*self.inner.disk, move || disk.space(&dir)).await;
            space.map_err(ConsensusError::storage("measuring free space"))
        })
    }

    /// Removes the ballast if too little space is free, and creates it again later. Should be
    /// called every few seconds.
    ///
    /// Returns the free space. While it is below
    /// [`Settings::reserve_bytes`](crate::Settings::reserve_bytes), the caller should refuse
    /// commands that add rows. If the disk fills up completely, storage fails:
    /// [`ProposeError::Failed`](crate::ProposeError::Failed).
    pub fn ballast_tick(&self) -> BoxFuture<'_, Result<Space, ConsensusError>> {
        Box::pin(async move {
            let (disk, ballast) = (self.inner.disk.clone(), self.inner.ballast.clone());
            let space = disk::run(&*self.inner.disk, move || ballast.tick(disk.as_ref())).await;
            space.map_err(ConsensusError::storage("maintaining the ballast"))
        })
    }
}
