//! The state of a group: its position in the log, and the free space on its disk.

use std::path::Path;
use std::time::Duration;

use api::pass::Share;
use futures_util::future::BoxFuture;
use platform::disk::{self, Disk, Space};

use crate::error::ConsensusError;
use crate::group::Group;
use crate::passes::Passes;

/// Timeout for measuring the files. A metrics scrape measures them twice, and must finish within
/// the ten seconds that Prometheus waits, even if the disk hangs.
const MEASURE_WITHIN: Duration = Duration::from_secs(2);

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

/// The lengths of a group's files. A file that cannot be found counts as 0.
#[derive(Clone, Copy, Debug, Default)]
pub struct FileSizes {
    /// All files of the log, with the space that is prepared for new entries.
    pub log_bytes: u64,
    /// The file of the tables.
    pub table_bytes: u64,
    /// Whether a job is measuring the files again.
    is_pending: bool,
}

impl FileSizes {
    fn measure(disk: &dyn Disk, dir: &Path) -> Self {
        let log = dir.join(crate::log::DIRECTORY);
        // A purge can remove a file meanwhile.
        let names = disk.list(&log).unwrap_or_default().into_iter();
        Self {
            log_bytes: names
                .filter_map(|name| disk.len(&log.join(name)).ok())
                .sum(),
            table_bytes: disk.len(&dir.join(crate::tables::FILE)).unwrap_or(0),
            is_pending: false,
        }
    }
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

    /// Returns the progress of this member's long-running scans, such as backups and snapshot
    /// transfers.
    pub fn passes(&self) -> &Passes {
        &self.inner.comparison.passes
    }

    /// Returns the interval at which the members compare the next range of their rows, in
    /// milliseconds.
    pub fn compare_step_ms(&self) -> u64 {
        self.inner.store.marks.step_ms()
    }

    /// Returns the directory of the log and the tables.
    pub fn dir(&self) -> &Path {
        &self.inner.settings.dir
    }

    /// Returns the lengths of the files. While the disk hangs, these are the last known ones.
    pub fn file_sizes(&self) -> BoxFuture<'_, FileSizes> {
        Box::pin(async move {
            let known = self.inner.file_sizes.clone();
            let mut sizes = known.subscribe();
            // Concurrent callers share one job. Otherwise, on a hanging disk, each metrics scrape
            // would block another thread.
            if known.send_if_modified(|sizes| !std::mem::replace(&mut sizes.is_pending, true)) {
                let disk = self.inner.disk.clone();
                let dir = self.dir().to_owned();
                self.inner.disk.spawn(Box::new(move || {
                    known.send_replace(FileSizes::measure(&*disk, &dir));
                }));
            }
            let measured = sizes.wait_for(|sizes| !sizes.is_pending);
            tokio::time::timeout(MEASURE_WITHIN, measured).await.ok();
            sizes.get()
        })
    }

    /// Returns the space on the file system of the group's directory.
    pub fn disk_space(&self) -> BoxFuture<'_, Result<Space, ConsensusError>> {
        Box::pin(async move {
            let (disk, dir) = (self.inner.disk.clone(), self.inner.settings.dir.clone());
            let space = disk::run(&*self.inner.disk, move || disk.space(&dir)).await;
            space.map_err(ConsensusError::storage("measuring free space"))
        })
    }

    /// Removes the ballast, a file that reserves space for logging deletes, if too little space is
    /// free, and creates it again later. Should be called every few seconds.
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
