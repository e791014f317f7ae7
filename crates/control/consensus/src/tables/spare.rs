//! Temporary tables in which a backup is merged with its log.
//!
//! Entries go to a write buffer. Writing a row with a random key rewrites a whole page, unless the
//! buffer has other rows for the same page. So a large buffer saves most writes, and a log that
//! fits into the buffer needs no writes at all. The tables need not survive a crash.

use std::io;
use std::path::Path;
use std::sync::Arc;

use platform::disk::Disk;
use redb::Database;

use super::layers::Layers;
use super::{Snapshot, checksums, read_rows, write_changes};
use crate::progress::Progress;

/// Minimum size of the page cache of these tables.
pub(crate) const CACHE_BYTES: usize = 16 << 20;

/// Number of rows in one transaction. Each row can replace a page, which cannot be reused before
/// the commit. So this limits the extra file space to about 32 MiB.
pub(super) const TRANSACTION_ROWS: usize = 8192;

/// Complete tables under a temporary name. All methods block. After an error, the tables must not
/// be used.
pub(crate) struct Spare {
    /// Dropped before the database, which it reads.
    pub(super) rows: Layers,
    database: Database,
}

impl Spare {
    pub(crate) fn of(database: Database) -> io::Result<Self> {
        Ok(Self {
            rows: Arc::unwrap_or_clone(read_rows(&database)?.0),
            database,
        })
    }

    /// Returns the rows, which can be read until this is dropped.
    pub(crate) fn rows(&self) -> Snapshot {
        Snapshot(Arc::new(self.rows.clone()))
    }

    /// Returns whether the file has all entries.
    fn is_saved(&self) -> bool {
        self.rows.saved.applied == self.rows.applied
    }

    /// Moves the buffer into the file.
    pub(crate) fn save(&mut self) -> io::Result<()> {
        let buffer = self.rows.active.clone();
        let mut changes = buffer.changes().peekable();
        while !self.is_saved() || changes.peek().is_some() {
            let some = changes.by_ref().take(TRANSACTION_ROWS);
            write_changes(
                &self.database,
                some,
                &self.rows.applied,
                &Progress::default(),
            )?;
            // Replace the old read transaction, because the next write can reuse the replaced pages
            // only if no reader still has them.
            self.rows = Arc::unwrap_or_clone(read_rows(&self.database)?.0);
        }
        Ok(())
    }
}

/// Removes the tables at `path`, if there are any.
pub(crate) fn remove(disk: &dyn Disk, path: &Path) {
    // If the removal fails, the next start removes the files.
    platform::workers::blocking(|| {
        let _ = disk.remove(path);
        let _ = disk.remove(&checksums::path(path));
    });
}
