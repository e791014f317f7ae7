//! A local cache for the small reads of `kvfs backup ls` and `get`: restore points, the indexes of
//! small *packs* (the files with the chunks), and short chunks of metadata. Each restore point adds
//! a few of these, and each would cost a request to the backup target.
//!
//! **Guarantee:** the cache cannot change a result. An entry is an encrypted record exactly as the
//! target has it, under the path of its file. Such files have random names and never change. The
//! caller decrypts the entry as if it came from the target, and reads the target if that fails.
//! Which files exist is never cached. So all errors here are ignored, and there are no locks and no
//! syncs.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use platform::Disk;

/// Maximum length of an entry. A longer read takes more time for its bytes than for its request.
pub const MAX_ENTRY_BYTES: u64 = 256 << 10;

/// The unit in which file systems allocate space.
const BLOCK_BYTES: u64 = 4096;

/// A directory with one file for each entry. Several targets and commands can share it.
pub struct Cache {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    bytes: AtomicU64,
    max_bytes: u64,
}

impl Cache {
    /// Opens or creates the cache, and evicts arbitrary entries until an eighth of it is free.
    pub fn open(disk: Arc<dyn Disk>, dir: PathBuf, max_bytes: u64) -> io::Result<Self> {
        disk.create_dir_all(&dir)?;
        let mut bytes = 0;
        for name in disk.names(&dir)? {
            let path = dir.join(name?);
            let size = disk.len(&path).unwrap_or(0).next_multiple_of(BLOCK_BYTES);
            if bytes + size <= max_bytes / 8 * 7 || disk.remove(&path).is_err() {
                bytes += size;
            }
        }
        let bytes = AtomicU64::new(bytes);
        Ok(Self {
            disk,
            dir,
            bytes,
            max_bytes,
        })
    }

    /// Returns what [`Self::put`] has stored, or any other bytes if the cache is damaged.
    pub fn get(&self, path: &str, position: u64) -> Option<Vec<u8>> {
        let file = self
            .disk
            .open_read_only(&self.entry_path(path, position))
            .ok()?;
        let length = file.len().ok().filter(|bytes| *bytes <= MAX_ENTRY_BYTES)?;
        let mut record = vec![0; length as usize];
        file.read_at(&mut record, 0).ok()?;
        Some(record)
    }

    /// Stores a record that has passed its authentication. `position` identifies it in its file: it
    /// is the offset of a chunk, or else the size of the file.
    pub fn put(&self, path: &str, position: u64, record: &[u8]) {
        let length = record.len() as u64;
        let size = length.next_multiple_of(BLOCK_BYTES);
        if length > MAX_ENTRY_BYTES
            || self.bytes.fetch_add(size, Ordering::Relaxed) + size > self.max_bytes
        {
            return;
        }
        let path = self.entry_path(path, position);
        self.disk.remove(&path).ok();
        if let Ok(file) = self.disk.create(&path) {
            file.write_at(record, 0).ok();
        }
    }

    fn entry_path(&self, path: &str, position: u64) -> PathBuf {
        self.dir
            .join(format!("{}-{position}", path.replace('/', "-")))
    }
}

#[cfg(test)]
mod tests {
    use simio::sim_disk::SimDisk;

    use super::*;

    #[test]
    fn full_cache_stays_within_its_limit_and_takes_new_entries_later() {
        let disk = Arc::new(SimDisk::new(0));
        let open = || Cache::open(disk.clone(), "/cache".into(), 16 * BLOCK_BYTES).unwrap();
        let count = |cache: &Cache| (0..20).filter_map(|nth| cache.get("points/a", nth)).count();
        let first = open();
        for nth in 0..20 {
            first.put("points/a", nth, b"record");
        }
        assert_eq!(count(&first), 16);

        let second = open();
        assert_eq!(count(&second), 14);
        second.put("points/a", 19, b"new");
        assert_eq!(second.get("points/a", 19).unwrap(), b"new");
    }
}
