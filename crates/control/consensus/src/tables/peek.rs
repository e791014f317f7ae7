//! Reads the tables of a coordinator that does not run, without changing a byte.
//!
//! Redb writes when it opens and closes a file, and repairs it after a crash. Here, these writes
//! stay in memory.

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;

use meta::placements::Placements;
use meta::{StorageError, Tables};
use platform::disk::{Disk, DiskFile};
use platform::sync::Mutex;
use redb::{Builder, StorageBackend};

use super::{FILE, NEW_FILE, OLD_FILES_PREFIX, RESTORING, Snapshot, read_rows, step};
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
/// crash, the newest changes are only there. If a restore was interrupted while it replaced the
/// files, this reads the tables of that restore, because the former ones may have been moved away.
pub fn peek_newest<T>(
    dir: &Path,
    disk: &Arc<dyn Disk>,
    read: impl FnOnce(&Snapshot) -> Result<T, StorageError>,
) -> io::Result<T> {
    let names = disk.list(dir)?;
    let has = |wanted: &str| names.iter().any(|name| name == wanted);
    let has_moved_files = names.iter().any(|name| name.starts_with(OLD_FILES_PREFIX));
    if has(RESTORING) && has(NEW_FILE) && has_moved_files {
        return with_rows(&dir.join(NEW_FILE), &**disk, |rows| {
            read(&rows).map_err(io::Error::other)
        });
    }

    with_rows(&dir.join(FILE), &**disk, |rows| {
        let mut rows = Arc::unwrap_or_clone(rows.0);
        let mut applied = rows.applied.clone();
        // Without a log, the tables are the newest state that is left.
        let (entries, _) = salvage::entries_after(disk, &dir.join(log::DIRECTORY), applied.index())
            .unwrap_or_default();
        for entry in &entries {
            step(&mut rows, entry, &mut applied, &mut Placements::default())?;
            rows.applied.clone_from(&applied);
        }
        read(&Snapshot(Arc::new(rows))).map_err(io::Error::other)
    })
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
