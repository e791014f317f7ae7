//! Lets redb use [`platform::disk::DiskFile`], so that the same tables run on the simulated disk.
//! Each block is compared with its checksum before redb sees it.

use std::fmt;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use platform::disk::DiskFile;
use platform::sync::{Mutex, MutexGuard};
use platform::workers::blocking;
use redb::StorageBackend;
use tokio::runtime::{Handle, RuntimeFlavor};

use super::checksums::{BLOCK, Checksums, crc_of};
use crate::failure::Failure;
use crate::record::damaged;

/// The file is synced after this many bytes, even within a transaction. One sync of all pages of a
/// large checkpoint could take seconds. It would delay the syncs of the log on the same disk, and
/// look like a disk that does not respond.
const SYNC_BYTES: usize = 32 << 20;

/// The file of the database. Clones share their state.
#[derive(Clone)]
pub(super) struct Backend {
    pub(super) file: Arc<dyn DiskFile>,
    pub(super) checksums: Arc<Mutex<Checksums>>,
    /// Bytes that were written since the last sync.
    unsynced_bytes: Arc<AtomicUsize>,
    failure: Failure,
}

impl Backend {
    pub(super) fn new(file: Box<dyn DiskFile>, checksums: Checksums, failure: Failure) -> Self {
        Self {
            file: file.into(),
            checksums: Arc::new(Mutex::new(checksums)),
            unsynced_bytes: Arc::default(),
            failure,
        }
    }

    /// Reads from the file. Lookups run on the runtime's worker threads, because most are served
    /// from memory. If the bytes are not in the page cache, the worker first hands its other tasks
    /// to another thread, so that they do not wait for the disk.
    fn read_without_blocking_others(&self, out: &mut [u8], offset: u64) -> io::Result<()> {
        let has_threads = |runtime: Handle| runtime.runtime_flavor() == RuntimeFlavor::MultiThread;
        if !Handle::try_current().is_ok_and(has_threads) {
            return self.file.read_at(out, offset);
        }
        if self.file.read_cached_at(out, offset) {
            return Ok(());
        }
        blocking(|| self.file.read_at(out, offset))
    }

    /// Locks the checksums. A checkpoint holds this lock while it writes them to the disk. So after
    /// 5 ms, the wait continues in a blocking section, where it does not hold up other tasks.
    fn lock_checksums(&self) -> MutexGuard<'_, Checksums> {
        let quickly = self.checksums.try_lock_for(Duration::from_millis(5));
        quickly.unwrap_or_else(|| blocking(|| self.checksums.lock()))
    }

    fn damage(&self, why: String) -> io::Error {
        self.failure.note_damage(&why);
        damaged(why)
    }
}

/// Returns the number and checksum of each block in `bytes`, which are at `offset`. Leaves out the
/// header, which changes in place.
fn blocks(offset: u64, bytes: &[u8]) -> impl Iterator<Item = (usize, u32)> {
    let numbered = (offset as usize / BLOCK..).zip(bytes.chunks(BLOCK));
    let pages = numbered.filter(|(number, _)| *number > 0);
    pages.map(|(number, block)| (number, crc_of(block)))
}

impl fmt::Debug for Backend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Backend")
    }
}

/// After a storage failure, reads still work but all writes fail, including those that redb makes
/// when it is dropped. Write errors are not recorded here, because the disk does that (see
/// `failure_tracking_disk`).
///
/// Writes use `blocking`, because they can happen on a worker thread: any task may drop the last
/// snapshot of a replaced file, and redb then writes while it closes that file.
impl StorageBackend for Backend {
    fn len(&self) -> io::Result<u64> {
        blocking(|| self.file.len())
    }

    fn read(&self, offset: u64, out: &mut [u8]) -> io::Result<()> {
        platform::workers::progress();
        match self.read_without_blocking_others(out, offset) {
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => {
                return Err(self.damage(format!("the tables end before byte {offset}")));
            }
            read => self.failure.noting("reading the tables", read)?,
        }
        for (number, crc) in blocks(offset, out) {
            if !self.lock_checksums().accept(number, crc) {
                let why = format!("block {number} of the tables does not match its checksum");
                return Err(self.damage(why));
            }
        }
        Ok(())
    }

    fn set_len(&self, len: u64) -> io::Result<()> {
        self.failure.check()?;
        blocking(|| self.file.set_len(len))?;
        self.lock_checksums().forget_from(len as usize / BLOCK);
        Ok(())
    }

    fn sync_data(&self) -> io::Result<()> {
        self.failure.check()?;
        self.unsynced_bytes.store(0, Ordering::Relaxed);
        blocking(|| {
            self.checksums.lock().save(&*self.file)?;
            self.file.sync_data()
        })
    }

    fn write(&self, offset: u64, data: &[u8]) -> io::Result<()> {
        self.failure.check()?;
        blocking(|| self.file.write_at(data, offset))?;
        for (number, crc) in blocks(offset, data) {
            self.lock_checksums().set(number, crc);
        }

        let earlier = self.unsynced_bytes.fetch_add(data.len(), Ordering::Relaxed);
        if earlier + data.len() >= SYNC_BYTES {
            self.unsynced_bytes.store(0, Ordering::Relaxed);
            // Record a failure here, because redb ignores the errors of some writes, and a later
            // sync would not report this one again.
            let synced = blocking(|| self.file.sync_data());
            self.failure.noting("syncing the tables", synced)?;
        }
        Ok(())
    }
}
