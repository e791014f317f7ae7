//! The interface to a file system, with exact guarantees about power failures.
//!
//! Written bytes are safe only after [`DiskFile::sync_data`]. Names are safe only after
//! [`Disk::sync_dir`] of their directory. After a simulated crash, the simulated disk loses
//! everything else.

pub mod durable;
pub mod file_systems;
pub mod prefill;
pub mod revocable;
pub mod vacant;

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures_channel::oneshot;

use self::durable::DiskError;

/// The time that a hard disk in standby may need for its first response. Large disks take about 12
/// seconds. A request that no other disk can serve must wait at least this long.
pub const SPIN_UP: Duration = Duration::from_secs(15);

/// A file system. Paths are absolute, or relative to the working directory.
pub trait Disk: Send + Sync + 'static {
    /// Opens an existing file for reading and writing.
    fn open(&self, path: &Path) -> io::Result<Box<dyn DiskFile>>;
    /// Opens an existing file only for reading. Some FUSE mounts support nothing else.
    fn open_read_only(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        self.open(path)
    }
    /// Returns whether `path` is on a local file system, where opening and closing a cached file
    /// cannot hang. FUSE and network file systems contact a server even then.
    fn is_local(&self, _path: &Path) -> bool {
        true
    }
    /// Opens an existing file for reading, if this needs no access to the disk. It can still block
    /// unless the file system [is local](Self::is_local).
    fn open_cached(&self, _path: &Path) -> Option<Box<dyn DiskFile>> {
        None
    }
    /// Opens an existing file for writing whole blocks of 4 KiB. Implementations should bypass the
    /// page cache, which makes the sync after each write faster.
    fn open_for_blocks(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        self.open(path)
    }
    /// Creates a file that must not exist yet, for reading and writing.
    fn create(&self, path: &Path) -> io::Result<Box<dyn DiskFile>>;
    /// Renames `from` to `to`, replacing an existing file. Readers see the old or the new file.
    /// Durable after `sync_dir`.
    fn rename(&self, from: &Path, to: &Path) -> io::Result<()>;
    /// Removes a file's name. Durable after `sync_dir`.
    fn remove(&self, path: &Path) -> io::Result<()>;
    /// Creates a directory and its parents. Succeeds if it exists. Durable after `sync_dir` of each
    /// parent.
    fn create_dir_all(&self, path: &Path) -> io::Result<()>;
    /// Returns the names in a directory, in any order, without hidden directories.
    fn list(&self, path: &Path) -> io::Result<Vec<String>>;
    /// Returns the same as [`Self::list`], but reads the names only when they are needed. A name
    /// that is added or removed meanwhile may be left out.
    fn names(&self, path: &Path) -> io::Result<Names> {
        Ok(Box::new(self.list(path)?.into_iter().map(Ok)))
    }
    /// Returns the length of a file in bytes.
    fn len(&self, path: &Path) -> io::Result<u64>;
    /// Opens a directory, so that its names can be made durable. Call this before the rename or
    /// removal that must become durable. A failure to open then happens while nothing has changed,
    /// and is not mistaken for a failed sync.
    fn open_dir(&self, path: &Path) -> io::Result<Box<dyn DiskDir>>;
    /// Opens a directory and makes its names durable. The error may come from either step.
    fn sync_dir(&self, path: &Path) -> io::Result<()> {
        self.open_dir(path)?.sync()
    }
    /// Returns the free and the total space of the file system that contains `path`.
    fn space(&self, path: &Path) -> io::Result<Space>;
    /// Returns a number that is equal for two paths on the same file system.
    fn file_system(&self, path: &Path) -> io::Result<u64> {
        self.len(path)?;
        Ok(self.space(path)?.device)
    }

    /// Returns whether a file or directory can be found.
    fn exists(&self, path: &Path) -> bool {
        self.len(path).is_ok()
    }

    /// Removes a directory and everything in it.
    ///
    /// This default leaves the empty directories behind, which is enough for tests. The disk of a
    /// server must override it, because a recovery refuses a directory that has subdirectories.
    fn remove_all(&self, path: &Path) -> io::Result<()> {
        for entry in self.list(path)?.iter().map(|name| path.join(name)) {
            self.remove(&entry).or_else(|_| self.remove_all(&entry))?;
        }
        Ok(())
    }

    /// Makes a file inaccessible to other users, if the file system supports that.
    fn make_private(&self, _path: &Path) {}

    /// Gives a file or directory the owner of its parent directory, if this process may do that.
    fn inherit_owner(&self, _path: &Path) {}

    /// Drops the cached pages of `path`, so that the next read uses the disk.
    fn drop_cache(&self, path: &Path) -> io::Result<()>;
    /// Locks a directory for this process until the guard is dropped.
    fn lock(&self, path: &Path) -> io::Result<Box<dyn Send + Sync>>;
    /// Runs a job that uses the functions above.
    ///
    /// The real disk has threads for such jobs, so that no other thread blocks. The simulated disk
    /// runs the job at once.
    fn spawn(&self, job: Box<dyn FnOnce() + Send>);
}

/// The names in a directory. Taking the next one may wait for the disk.
pub type Names = Box<dyn Iterator<Item = io::Result<String>> + Send>;

/// Maximum size of a file's *note*, which is stored in an extended attribute.
pub const MAX_NOTE_BYTES: usize = 256;

/// An open file.
pub trait DiskFile: Send + Sync {
    /// Fills `out` from `offset`. Fails if the file ends before.
    fn read_at(&self, out: &mut [u8], offset: u64) -> io::Result<()>;
    /// Fills `out` from `offset`, if this needs no access to the disk. Otherwise returns `false`.
    fn read_cached_at(&self, _out: &mut [u8], _offset: u64) -> bool {
        false
    }
    /// Fills `out` from `offset` with what the disk has, even if the page cache has a copy.
    fn read_uncached_at(&self, out: &mut [u8], offset: u64) -> io::Result<()>;
    /// Hints that the file is read in isolated ranges, so that the kernel should not read ahead.
    fn read_nothing_ahead(&self) {}
    /// Returns what [`Self::set_note`] has stored, if it is still there.
    fn note(&self) -> Option<Vec<u8>> {
        None
    }
    /// Stores up to [`MAX_NOTE_BYTES`] in an extended attribute of the file. The note can be lost
    /// at any time: not all file systems have extended attributes, and not all programs copy them.
    fn set_note(&self, _note: &[u8]) {}

    /// Writes all of `bytes` at `offset`, growing the file as needed.
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()>;
    /// Allocates the space for `bytes` zeros at `offset`, which is the end of the file.
    fn allocate(&self, offset: u64, bytes: usize) -> io::Result<()> {
        self.write_at(&vec![0; bytes], offset)
    }
    /// Changes the length of the file. New bytes are 0.
    fn set_len(&self, bytes: u64) -> io::Result<()>;
    /// Returns the length of the file.
    fn len(&self) -> io::Result<u64>;
    /// Returns `true` if the file is empty.
    fn is_empty(&self) -> io::Result<bool> {
        self.len().map(|bytes| bytes == 0)
    }
    /// Makes contents and length durable. After an error the state of the file is unknown. The sync
    /// must not be retried, because it could succeed although the kernel has dropped the data.
    fn sync_data(&self) -> io::Result<()>;
}

/// An open directory.
pub trait DiskDir: Send + Sync {
    /// Makes all creations, renames and removals before this call durable. After an error it must
    /// not be retried, because a later success would not prove that they are durable.
    fn sync(&self) -> io::Result<()>;
}

/// Space on a file system. Each file needs bytes and an inode.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Space {
    /// Bytes that this process can still use.
    pub free: u64,
    /// All bytes.
    pub total: u64,
    /// Files that can still be created; `u64::MAX` if the file system has no limit.
    pub free_inodes: u64,
    /// All inodes; 0 if the file system has no limit.
    pub total_inodes: u64,
    /// Identifies the [pool](domain::capacity::pool) of free space that the file system uses,
    /// including the machine.
    pub device: u64,
}

impl Space {
    /// Returns the number of inodes that must stay free for logs, temporary files and the like. It
    /// is 2 % of all inodes, but at most 1,000.
    pub fn reserved_inodes(&self) -> u64 {
        (self.total_inodes / 50).min(1000)
    }
}

/// Runs `job` with [`Disk::spawn`] and returns its result.
///
/// If the future is dropped, the job still runs to its end.
pub async fn run<T: Send + 'static>(
    disk: &dyn Disk,
    job: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    let (sender, result) = oneshot::channel();
    disk.spawn(Box::new(move || drop(sender.send(job()))));
    result.await.unwrap_or_else(|_| {
        Err(io::Error::other(
            "a job on the disk did not end: it panicked, or the process is shutting down",
        ))
    })
}

/// Replaces the contents of `path`. After a crash the file has the old or the new contents.
pub fn replace(disk: &dyn Disk, path: &Path, bytes: &[u8]) -> io::Result<()> {
    let temporary = PathBuf::from(format!("{}.new", path.display()));
    if let Err(error) = disk.remove(&temporary)
        && error.kind() != io::ErrorKind::NotFound
    {
        return Err(error);
    }
    durable::write(disk, &temporary, path, bytes)
        .map_err(|(DiskError::Io(error) | DiskError::Sync(error))| error)
}

/// Creates the directory `path` and its parents, and makes their names durable.
pub fn make_dir(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    disk.create_dir_all(path)?;
    disk.sync_dir(path)?;
    for above in ancestors(path) {
        match disk.sync_dir(above) {
            Err(error) if is_beyond_reach(&error) => return Ok(()),
            synced => synced?,
        }
    }

    Ok(())
}

/// Returns the directories that contain `path`, from its parent upwards.
pub fn ancestors(path: &Path) -> impl Iterator<Item = &Path> {
    path.ancestors().skip(1).map(|above| {
        let is_relative = above.as_os_str().is_empty();
        if is_relative { Path::new(".") } else { above }
    })
}

/// Returns whether this error from syncing an ancestor directory can be ignored, because this
/// process cannot have created a name there. Either the process may not open the directory, or the
/// directory lies above a mount point on a file system without syncs.
pub fn is_beyond_reach(error: &io::Error) -> bool {
    use io::ErrorKind::{InvalidInput, PermissionDenied};
    matches!(error.kind(), PermissionDenied | InvalidInput)
}

/// Returns whether an error only means a lack of resources, and not a faulty device: the disk is
/// full, or too many files are open.
pub fn is_shortage(error: &io::Error) -> bool {
    /// `ENFILE` and `EMFILE`, which have no kind in the standard library.
    const TOO_MANY_FILES: [Option<i32>; 2] = [Some(23), Some(24)];
    is_full(error) || TOO_MANY_FILES.contains(&error.raw_os_error())
}

/// Returns whether an error means that there is no space.
pub fn is_full(error: &io::Error) -> bool {
    use io::ErrorKind::{QuotaExceeded, StorageFull};
    matches!(error.kind(), StorageFull | QuotaExceeded)
}

/// Returns the contents of the file at `path`.
pub fn read(disk: &dyn Disk, path: &Path) -> io::Result<Vec<u8>> {
    let file = disk.open(path)?;
    let mut bytes = vec![0; usize::try_from(file.len()?).map_err(io::Error::other)?];
    file.read_at(&mut bytes, 0)?;
    Ok(bytes)
}
