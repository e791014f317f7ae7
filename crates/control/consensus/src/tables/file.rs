//! Creates and opens the redb file of the tables. A new file has a temporary name until it is
//! complete. An existing file is synced before it is opened, so that nothing relies on bytes that
//! are only in the page cache.

use std::io::{self, ErrorKind};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;

use platform::disk::Disk;
use platform::sync::Mutex;
use redb::{Builder, Database, DatabaseError, StorageError};

use super::backend::Backend;
use super::checksums::{self, Checksums};
use super::layers::Snapshot;
use super::rows::{Definition, SavedRows};
use super::{RAFT, commit};
use crate::failure::Failure;
use crate::record::{Applied, damaged};

/// Name of the file with the tables.
pub(crate) const FILE: &str = "tables.redb";

/// Name of incomplete tables. The names of other temporary files begin with it.
pub(crate) const NEW_FILE: &str = "tables.new";

/// The marker file of an unfinished restore or migration. No version opens a directory with it.
pub const RESTORING: &str = "restoring";

/// Prefix of the directory into which a restore moves the old files. The time follows.
pub(crate) const OLD_FILES_PREFIX: &str = "before-restore-";

/// Creates the file with all its tables.
pub(super) fn create(
    dir: &Path,
    path: &Path,
    disk: &dyn Disk,
    failure: &Failure,
) -> io::Result<()> {
    let new = dir.join(NEW_FILE);
    seal(empty(&new, 1 << 20, disk, failure)?, &Applied::default())?;
    rename(disk, &new, path)?;
    disk.sync_dir(dir)
}

/// Creates a database with empty tables at `path`. Removes an existing file first.
pub(crate) fn empty(
    path: &Path,
    cache_bytes: usize,
    disk: &dyn Disk,
    failure: &Failure,
) -> io::Result<Database> {
    Ok(Written::create(path, cache_bytes, disk, failure)?.0)
}

/// The checksums of all blocks that were written to a new file.
pub(crate) struct Written(Arc<Mutex<Checksums>>);

impl Written {
    /// Does the same as [`empty`], and also returns the checksums, which follow all later writes.
    pub(crate) fn create(
        path: &Path,
        cache_bytes: usize,
        disk: &dyn Disk,
        failure: &Failure,
    ) -> io::Result<(Database, Self)> {
        remove_if_present(path, disk)?;
        let backend = Backend::new(disk.create(path)?, Checksums::default(), failure.clone());
        let written = Self(backend.checksums.clone());
        let database = build(backend, cache_bytes, false)?;
        create_tables(&database)?;
        Ok((database, written))
    }

    /// Syncs the closed file, and reads it back from the disk in one sequential pass. If all blocks
    /// are as they were written, saves their checksums. Otherwise the next [`open`] finds no
    /// checksums, and has redb verify each page that is in use.
    pub(crate) fn read_back(self, path: &Path, disk: &dyn Disk) -> io::Result<()> {
        make_durable(path, disk)?;
        let file = disk.open(path)?;
        let mut written = std::mem::take(&mut *self.0.lock());
        if written.agree_with(&*file)? {
            written.save_in(disk, &checksums::path(path))?;
            written.save(&*file)
        } else {
            remove_if_present(&checksums::path(path), disk)
        }
    }
}

fn remove_if_present(path: &Path, disk: &dyn Disk) -> io::Result<()> {
    match disk.remove(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}

fn create_tables(database: &Database) -> io::Result<()> {
    let mut transaction = database.begin_write().map_err(io::Error::other)?;
    for table in meta::Table::ALL {
        transaction
            .open_table(Definition::new(table.name()))
            .map_err(io::Error::other)?;
    }

    transaction.open_table(RAFT).map_err(io::Error::other)?;
    transaction.set_quick_repair(true);
    transaction.commit().map_err(io::Error::other)
}

/// Writes the log position, commits everything durably, and closes the file.
pub(crate) fn seal(database: Database, applied: &Applied) -> io::Result<()> {
    commit(database.begin_write().map_err(io::Error::other)?, applied)
}

/// Syncs the file at `path` and drops its cached pages, so that reads return the contents of the
/// disk.
pub(crate) fn make_durable(path: &Path, disk: &dyn Disk) -> io::Result<()> {
    disk.open(path)?.sync_data()?;
    disk.drop_cache(path)
}

/// Renames tables, together with their checksums.
pub(crate) fn rename(disk: &dyn Disk, from: &Path, to: &Path) -> io::Result<()> {
    disk.rename(from, to)?;
    match disk.rename(&checksums::path(from), &checksums::path(to)) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        renamed => renamed,
    }
}

/// Syncs and opens the database at `path`, and keeps its checksums in a file. The returned flag
/// says whether the whole database had to be read and verified. Damage is an error of the kind
/// `InvalidData`.
pub(crate) fn open(
    path: &Path,
    cache_bytes: usize,
    disk: &dyn Disk,
    failure: &Failure,
) -> io::Result<(Database, bool)> {
    make_durable(path, disk)?;
    open_synced(path, cache_bytes, disk, failure)
}

/// Like [`open`], for a file that this process has written and synced. Keeps its cached pages.
pub(super) fn open_synced(
    path: &Path,
    cache_bytes: usize,
    disk: &dyn Disk,
    failure: &Failure,
) -> io::Result<(Database, bool)> {
    let (file, saved) = (disk.open(path)?, checksums::path(path));
    // Redb would take an empty file for a new database.
    if file.len()? == 0 {
        return Err(damaged(format!("{FILE} is empty")));
    }
    if let Some(checksums) = Checksums::load(disk, &saved, &*file) {
        let backend = Backend::new(file, checksums, failure.clone());
        return Ok((build(backend, cache_bytes, false)?, false));
    }

    let backend = Backend::new(file, Checksums::default(), failure.clone());
    let database = build(backend.clone(), cache_bytes, true)?;
    let mut checksums = backend.checksums.lock();
    checksums.save_in(disk, &saved)?;
    checksums.save(&*backend.file)?;
    Ok((database, true))
}

/// Syncs, verifies and opens the database at `path`. Creates no other file.
pub(crate) fn inspect(
    path: &Path,
    cache_bytes: usize,
    disk: &dyn Disk,
    failure: &Failure,
) -> io::Result<Database> {
    make_durable(path, disk)?;
    let backend = Backend::new(disk.open(path)?, Checksums::default(), failure.clone());
    build(backend, cache_bytes, true)
}

/// Returns the log position of the rows in `database`.
pub(crate) fn read_applied(database: &Database) -> io::Result<Applied> {
    Ok(SavedRows::read(database, Arc::default())?.applied)
}

/// Returns the current rows of `database`, which must outlive them.
pub(crate) fn read_rows(database: &Database) -> io::Result<Snapshot> {
    SavedRows::read(database, Arc::default()).map(Snapshot::of)
}

/// Fails if the rows of `database` need a newer version of kvfs.
pub(crate) fn check_level(database: &Database) -> io::Result<()> {
    meta::check_level(&read_rows(database)?).map_err(io::Error::other)
}

/// Opens or creates the database in `backend`. With `verifies`, redb compares all pages in use with
/// its own checksums.
fn build(backend: Backend, cache_bytes: usize, verifies: bool) -> io::Result<Database> {
    let checksums = backend.checksums.clone();
    let mut builder = Builder::new();
    // Give redb only 4/5 of the budget. A page of 4 KiB takes 5 KiB in the allocator, because its
    // reference count pushes it into the next size class.
    builder.set_cache_size(cache_bytes / 5 * 4);
    builder.set_check_integrity_on_open(verifies);
    // Catch panics. Parts of redb's header have no checksum, and redb panics if they are damaged.
    let opened = catch_unwind(AssertUnwindSafe(|| builder.create_with_backend(backend)));
    let is_damage = |kind| matches!(kind, ErrorKind::InvalidData | ErrorKind::UnexpectedEof);
    match opened {
        Ok(Ok(database)) => {
            checksums.lock().complete();
            Ok(database)
        }
        Ok(Err(DatabaseError::Storage(StorageError::Io(error)))) if !is_damage(error.kind()) => {
            Err(error)
        }
        Ok(Err(error @ DatabaseError::Storage(StorageError::PreviousIo))) => {
            Err(io::Error::other(error))
        }
        Ok(Err(error)) => Err(damaged(format!("{FILE} is damaged: {error}"))),
        Err(_) => Err(damaged(format!("{FILE} is damaged: its header is invalid"))),
    }
}
