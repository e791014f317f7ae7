//! A *candidate* is metadata that could be restored. It is built in temporary tables, so that it
//! can be inspected before anything is changed.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use bootstrap::sizes::human;
use bytes::Bytes;
use consensus::snapshot::{Stream, Writer};
use consensus::{BackupMerge, Group, Snapshot};
use domain::backup::LoggedEntry;
use platform::workers::blocking;
use platform::{Clock, Disk, Entropy, disk};

use crate::source::file_blocks::FileBlocks;
use crate::source::log_replicas::ReplicaEntries;

/// Shows progress, or slows the work down.
#[async_trait]
pub trait Progress: Send + Sync {
    /// Is called after each segment (chunk) of a backup was read, with its length.
    async fn advance(&self, bytes: u64);

    /// Is called with the current step, and how much is done. A `total` of 0 means that the total
    /// is unknown. In a step that reads backup segments, [`Self::advance`] adds to `done`.
    fn set_progress(&self, _step: &'static str, _done: u64, _total: u64) {}

    /// Says what the current step is doing or waiting for.
    fn set_detail(&self, _detail: &str) {}
}

/// Shows nothing.
#[async_trait]
impl Progress for () {
    async fn advance(&self, _bytes: u64) {}
}

/// The metadata that a source supplies for a new generation.
pub enum Candidate {
    /// Metadata that was read into temporary tables.
    Tables {
        /// Those tables.
        tables: CandidateTables,
        /// The time of the backup that they were read from, in Unix milliseconds.
        written_ms: u64,
    },
    /// An unencrypted backup file.
    File(PathBuf),
}

/// The machine on which a recovery runs. The simulator supplies its own.
#[derive(Clone)]
#[expect(missing_docs)]
pub struct Environment {
    pub disk: Arc<dyn Disk>,
    pub clock: Arc<dyn Clock>,
    pub entropy: Arc<dyn Entropy>,
}

/// The directory and the resources for building a candidate.
pub struct Workspace<'a> {
    /// The file system.
    pub disk: Arc<dyn Disk>,
    /// A directory with enough free space for the tables. It holds one candidate at a time.
    pub dir: &'a Path,
    /// Receives the progress after each backup segment.
    pub progress: &'a dyn Progress,
    /// Memory for the rows that the log changes. With more, fewer pages are written.
    pub buffer_bytes: usize,
}

impl Workspace<'_> {
    /// The default for `buffer_bytes` while the server also does other work. It is the size of the
    /// write buffer of a server with 256 MiB of memory.
    pub const DEFAULT_BUFFER_BYTES: usize = 16 << 20;

    /// Fails if a backup of this length cannot fit, so that it does not fill the disk first.
    pub(crate) fn check_space(&self, bytes: u64) -> io::Result<()> {
        // If the directory cannot be used, the first write says why.
        match blocking(|| self.disk.space(self.dir)) {
            Ok(space) if space.free < bytes => Err(io::Error::new(
                io::ErrorKind::StorageFull,
                format!(
                    "{} has {} free, and a restore needs about {}",
                    self.dir.display(),
                    human(space.free),
                    human(bytes.saturating_mul(3))
                ),
            )),
            _ => Ok(()),
        }
    }
}

/// Temporary tables. They are removed when this is dropped.
pub struct CandidateTables {
    merge: BackupMerge,
    disk: Arc<dyn Disk>,
}

impl CandidateTables {
    /// Builds a candidate from a member whose group has lost its majority. Copies the member's
    /// tables and applies the rest of its log, because the lost leader may have acknowledged
    /// entries that this member never saw committed. `log_replica` has committed entries from the
    /// data disks. They take over where the member's log ends or first differs from them.
    pub(crate) async fn of_survivor(
        group: &Group,
        log_replica: &mut ReplicaEntries,
        workspace: &Workspace<'_>,
    ) -> io::Result<Self> {
        workspace
            .progress
            .set_progress("copying the metadata", 0, 0);
        let _hold = group.hold_log();
        let mut stream = Stream::new(group.local_backup(0)?, workspace.disk.clone());
        let mut candidate = Self::begin(workspace).await?;
        while let Some(block) = stream.next_block().await? {
            workspace.progress.advance(block.len() as u64).await;
            candidate = candidate.push(block).await?;
        }

        let mut next = stream.header().index() + 1;
        loop {
            let entries = group.entries(next..=group.status().last_log).await?;
            let entries = entries
                .into_iter()
                .take_while(|survivor_entry| !log_replica.conflicts_with(survivor_entry));
            let entries = Vec::from_iter(entries);
            if entries.is_empty() {
                return candidate.apply(log_replica.take_after(next - 1).0).await;
            }
            next += entries.len() as u64;
            candidate = candidate.apply(entries).await?;
        }
    }

    /// Builds a candidate from an unencrypted backup file.
    pub async fn of_file(path: &Path, workspace: &Workspace<'_>) -> io::Result<Self> {
        let length = blocking(|| workspace.disk.len(path))?;
        workspace.check_space(length)?;
        workspace
            .progress
            .set_progress("reading the metadata", 0, length);
        let mut candidate = Self::begin(workspace).await?;
        let mut blocks = FileBlocks::new(workspace.disk.clone(), path);
        while let Some(block) = blocks.next().await? {
            let bytes = block.len() as u64;
            candidate = candidate.push(block).await?;
            workspace.progress.advance(bytes).await;
        }
        candidate.apply(Vec::new()).await
    }

    /// Returns its rows, which can be read until this is dropped.
    pub fn tables(&mut self) -> io::Result<Snapshot> {
        self.merge.rows()
    }

    /// Returns the term of its last log entry.
    pub(crate) fn term(&mut self) -> io::Result<u64> {
        Ok(self.backup(0)?.header().term())
    }

    /// Returns the tables as a backup with the time `written_ms`, which can be read until this is
    /// dropped.
    pub fn backup(&mut self, written_ms: u64) -> io::Result<Writer> {
        Writer::new(self.tables()?, written_ms)
    }

    pub(crate) async fn begin(workspace: &Workspace<'_>) -> io::Result<Self> {
        let dir = workspace.dir.to_path_buf();
        let disk = workspace.disk.clone();
        let buffer_bytes = workspace.buffer_bytes;
        let begin = move || {
            Ok(Self {
                merge: BackupMerge::begin(&dir, disk.clone(), buffer_bytes)?,
                disk,
            })
        };
        disk::run(&*workspace.disk, begin).await
    }

    /// Takes the next bytes of a full backup.
    pub(crate) async fn push(self, bytes: Bytes) -> io::Result<Self> {
        self.with_merge(move |merge| merge.push(&bytes)).await
    }

    /// Applies entries. The first call verifies that the full backup is complete.
    pub(crate) async fn apply(self, entries: Vec<LoggedEntry>) -> io::Result<Self> {
        self.with_merge(|merge| merge.apply(entries)).await
    }

    async fn with_merge(
        mut self,
        change: impl FnOnce(&mut BackupMerge) -> io::Result<()> + Send + 'static,
    ) -> io::Result<Self> {
        let disk = self.disk.clone();
        disk::run(&*disk, move || change(&mut self.merge).map(|()| self)).await
    }
}
