//! A second set of tables, which follows the log: a smaller copy, or a backup with its log.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use api::disk::Disk;
use redb::Database;

use super::{Ready, Snapshot, apply_to, checksums};
use crate::failure::Failure;
use crate::record::{Applied, LogEntry};

/// Memory for their pages.
const CACHE_BYTES: usize = 16 << 20;

/// Complete tables under a temporary name. All methods block.
pub(crate) struct Spare {
    database: Database,
    path: PathBuf,
    applied: Applied,
}

impl Spare {
    pub(crate) fn open(ready: Ready, disk: &Arc<dyn Disk>, failure: &Failure) -> io::Result<Self> {
        let (database, _) = super::open(&ready.path, CACHE_BYTES, disk.as_ref(), failure)?;
        Ok(Self {
            database,
            path: ready.path,
            applied: ready.applied,
        })
    }

    /// Returns the index of the last entry that they contain.
    pub(crate) fn index(&self) -> u64 {
        self.applied.index()
    }

    /// Applies the next entries. After an error, the tables must not be used.
    pub(crate) fn apply(&mut self, entries: &[LogEntry]) -> io::Result<()> {
        apply_to(&self.database, entries, &mut self.applied)
    }

    /// Returns the rows, which can be read until this is dropped.
    pub(crate) fn rows(&self) -> io::Result<Snapshot> {
        super::read_rows(&self.database)
    }

    /// Closes the file, and makes it durable.
    pub(crate) fn close(self, disk: &dyn Disk) -> io::Result<Ready> {
        drop(self.database);
        super::make_durable(&self.path, disk)?;
        Ok(Ready {
            path: self.path,
            applied: self.applied,
        })
    }
}

/// Removes the tables at `path`, if there are any.
pub(crate) fn remove(disk: &dyn Disk, path: &Path) {
    // The next start removes what is left.
    api::workers::blocking(|| {
        let _ = disk.remove(path);
        let _ = disk.remove(&checksums::path(path));
    });
}
