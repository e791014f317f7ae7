//! Makes one backup from a full backup and the entries of the log that follow it.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use domain::backup::LoggedEntry;
use platform::disk::Disk;

use crate::failure::Failure;
use crate::record::{EntryId, Kind, LogEntry};
use crate::snapshot::Installer;
use crate::tables::key_filter::KeyFilter;
use crate::tables::replayed::ReplayedTables;
use crate::tables::spare;
use crate::tables::{NEW_FILE, Snapshot};

/// Maximum size of the filter over the keys of the backup. It is enough for 10 million stripes.
const MAX_FILTER_BYTES: usize = 128 << 20;

/// Temporary tables for a merge. They are removed when this is dropped. All methods block.
pub struct BackupMerge {
    stage: Option<Stage>,
    path: PathBuf,
    buffer_bytes: usize,
    disk: Arc<dyn Disk>,
}

enum Stage {
    LoadingBackup(Box<Installer>, KeyFilter),
    ReplayingLog(Box<ReplayedTables>),
}

impl BackupMerge {
    /// Begins a merge in `dir`, which needs enough free space for the tables. Changed rows stay in
    /// memory until they take `buffer_bytes`.
    pub fn begin(dir: &Path, disk: Arc<dyn Disk>, buffer_bytes: usize) -> io::Result<Self> {
        let path = dir.join(format!("{NEW_FILE}.merge"));
        let failure_state = Failure::new(dir, disk.clone());
        // Applying the log entries looks up random rows, so the cache should hold the inner pages
        // of the B-trees.
        let cache_bytes = spare::CACHE_BYTES.max(buffer_bytes / 8);
        let installer =
            Installer::begin_at(path.clone(), cache_bytes, disk.clone(), failure_state)?;
        let filter = KeyFilter::new(MAX_FILTER_BYTES.min(buffer_bytes / 16));
        Ok(Self {
            stage: Some(Stage::LoadingBackup(Box::new(installer), filter)),
            path,
            buffer_bytes,
            disk,
        })
    }

    /// Takes the next bytes of the full backup.
    pub fn push(&mut self, bytes: &[u8]) -> io::Result<()> {
        match &mut self.stage {
            Some(Stage::LoadingBackup(installer, filter)) => {
                let pushed = installer.push_observed(bytes, |block| {
                    for (key, _) in block.rows() {
                        filter.add(block.table, key);
                    }
                });
                Ok(pushed?)
            }
            _ => Err(io::Error::other("the full backup has ended")),
        }
    }

    /// Applies the next log entries. The full backup must be complete by now. Entries that the
    /// tables already contain are skipped.
    pub fn apply(&mut self, entries: Vec<LoggedEntry>) -> io::Result<()> {
        let tables = self.loaded_tables()?;
        let applied_index = tables.index();
        let new = entries
            .into_iter()
            .filter(|entry| entry.index > applied_index);
        // Entries without commands, including membership changes, become blank entries. A restore
        // replaces the membership anyway.
        let new = new.map(
            |LoggedEntry {
                 term,
                 index,
                 commands,
             }| LogEntry {
                at: EntryId { term, index },
                kind: if commands.is_empty() {
                    Kind::Blank
                } else {
                    Kind::Commands
                },
                body: commands.into(),
            },
        );
        tables.apply(&new.collect::<Vec<_>>())
    }

    /// Returns the rows, which can be read until this is dropped.
    pub fn rows(&mut self) -> io::Result<Snapshot> {
        let tables = self.loaded_tables()?;
        // After a long replay, the first call takes seconds.
        platform::workers::blocking(|| tables.rows())
    }

    fn loaded_tables(&mut self) -> io::Result<&mut ReplayedTables> {
        let is_loading = |stage: &mut Stage| matches!(stage, Stage::LoadingBackup(..));
        if let Some(Stage::LoadingBackup(installer, filter)) = self.stage.take_if(is_loading) {
            let spare_tables = installer.into_spare()?;
            let tables = ReplayedTables::new(spare_tables, filter, self.buffer_bytes);
            self.stage = Some(Stage::ReplayingLog(Box::new(tables)));
        }
        match &mut self.stage {
            Some(Stage::ReplayingLog(tables)) => Ok(tables),
            _ => Err(io::Error::other("the full backup is incomplete")),
        }
    }
}

impl Drop for BackupMerge {
    fn drop(&mut self) {
        // Drop the tables in a blocking section, because freeing a large write buffer takes a
        // second.
        platform::workers::blocking(|| self.stage = None);
        spare::remove(self.disk.as_ref(), &self.path);
    }
}
