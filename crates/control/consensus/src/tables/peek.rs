//! Reads the tables of a coordinator that does not run, without changing a byte.
//!
//! Redb writes when it opens and closes a file, and repairs it after a crash. Here, these writes
//! stay in memory.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use meta::placements::Placements;
use meta::{StorageError, Tables};
use platform::disk::{Disk, DiskFile};
use platform::sync::Mutex;
use redb::{Builder, StorageBackend};

use super::{FILE, OLD_FILES_PREFIX, RESTORING, Snapshot, read_rows, step};
use crate::log::{self, salvage};
use crate::record::damaged;

/// Calls `read` with the tables in `dir` as of their last checkpoint. Nothing is verified, so the
/// result may come from damaged tables. Blocks.
pub fn peek<T>(
    dir: &Path,
    disk: &dyn Disk,
    read: impl FnOnce(&dyn Tables) -> Result<T, StorageError>,
) -> io::Result<T> {
    with_rows(&dir.join(FILE), disk, |rows| {
        read(&rows).map_err(io::Error::other)
    })
}

/// Like [`peek`], but also applies the rest of the log in memory, as far as it is readable. After a
/// crash, the newest changes are only there. It also finds the files that an interrupted restore
/// has moved aside.
pub fn peek_newest<T>(
    dir: &Path,
    disk: &Arc<dyn Disk>,
    read: impl FnOnce(&Snapshot) -> Result<T, StorageError>,
) -> io::Result<T> {
    let places = places_of_files(dir, &**disk)?;
    let place = places.iter().find(|place| disk.exists(&place.join(FILE)));
    let path = place.map_or(dir, PathBuf::as_path).join(FILE);
    with_rows(&path, &**disk, |rows| {
        let mut rows = Arc::unwrap_or_clone(rows.0);
        let mut applied = rows.applied.clone();
        // The log of another generation has no entry that follows these tables. Without a log, the
        // tables are the newest state that is left.
        let later_entries = |place: &PathBuf| {
            let log = place.join(log::DIRECTORY);
            let (entries, _) = salvage::entries_after(disk, &log, applied.index()).ok()?;
            (!entries.is_empty()).then_some(entries)
        };
        for entry in &places.iter().find_map(later_entries).unwrap_or_default() {
            step(&mut rows, entry, &mut applied, &mut Placements::default())?;
            rows.applied.clone_from(&applied);
        }
        read(&Snapshot(Arc::new(rows))).map_err(io::Error::other)
    })
}

/// Returns the directories that can have the tables and the log of `dir`, the newest first. An
/// interrupted restore may have moved either of them, or both.
fn places_of_files(dir: &Path, disk: &dyn Disk) -> io::Result<Vec<PathBuf>> {
    let mut names = disk.list(dir)?;
    let is_interrupted = names.iter().any(|name| name == RESTORING);
    names.retain(|name| is_interrupted && name.starts_with(OLD_FILES_PREFIX));
    names.sort_unstable();
    let moved = names.iter().rev().map(|name| dir.join(name));
    Ok([dir.into()].into_iter().chain(moved).collect())
}

fn with_rows<T>(
    path: &Path,
    disk: &dyn Disk,
    read: impl FnOnce(Snapshot) -> io::Result<T>,
) -> io::Result<T> {
    let file = disk.open(path)?;
    let overlay = Overlay {
        len: Mutex::new(file.len()?),
        file,
        writes: Mutex::default(),
    };
    // Redb panics on some kinds of damage.
    let peeked = catch_unwind(AssertUnwindSafe(|| {
        let mut builder = Builder::new();
        builder
            .set_cache_size(1 << 20)
            .set_check_integrity_on_open(false);
        let database = builder
            .create_with_backend(overlay)
            .map_err(io::Error::other)?;
        read(read_rows(&database)?)
    }));
    peeked.unwrap_or_else(|_| Err(damaged(format!("{FILE} is damaged"))))
}

struct Overlay {
    file: Box<dyn DiskFile>,
    len: Mutex<u64>,
    /// The writes that were kept in memory, as offsets and bytes, oldest first. There are few:
    /// headers and the state of the allocator.
    writes: Mutex<Vec<(u64, Vec<u8>)>>,
}

impl std::fmt::Debug for Overlay {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Overlay")
    }
}

impl StorageBackend for Overlay {
    fn len(&self) -> io::Result<u64> {
        Ok(*self.len.lock())
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        let stored = self
            .file
            .len()?
            .saturating_sub(offset)
            .min(out.len() as u64);
        out.fill(0);
        self.file.read_at(&mut out[..stored as usize], offset)?;
        for (at, bytes) in self.writes.lock().iter() {
            let from = offset.max(*at);
            let to = (offset + out.len() as u64).min(at + bytes.len() as u64);
            if from < to {
                let written = &bytes[(from - at) as usize..(to - at) as usize];
                out[(from - offset) as usize..][..written.len()].copy_from_slice(written);
            }
        }
        Ok(())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        *self.len.lock() = len;
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        Ok(())
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.writes.lock().push((offset, data.into()));
        Ok(())
    }
}
