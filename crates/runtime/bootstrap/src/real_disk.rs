//! Implements `Disk` with the file system of this machine.
//!
//! | Guarantee | System call |
//! |---|---|
//! | content and length are durable | `fdatasync` |
//! | names in a directory are durable | `fsync` of the directory |
//! | cached data is dropped | `posix_fadvise(DONTNEED)` |
//! | a read bypasses the cache | `O_DIRECT` |
//! | free space for this user | `statvfs`, `f_bavail` (without the space reserved for root) |
//! | only one process uses a directory | `flock` on the directory, which ends with the process |
//!
//! Chunk files, the shared files of small chunks and the metadata log are written with `O_DIRECT`.
//! Each of their writes is synced at once, so the page cache would only add a copy. The price is
//! that a new chunk is not cached, and its first reader waits for the disk.
//!
//! These are the calls on Linux. On macOS, all I/O is buffered, and no cached data is dropped (see
//! [`os`]). Syncs use `F_FULLFSYNC` there if the file system has it, which flushes the drive too.

pub(crate) mod anchored;

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, MetadataExt, PermissionsExt};
use std::path::{Path, PathBuf};

use platform::disk::{Disk, DiskDir, DiskFile, Space};
use platform::sync::Mutex;
use platform::workers::assert_may_block;
use rustix::fs::{CWD, FlockOperation, StatVfs, StatVfsMountFlags};
use rustix::io::Errno;

use crate::os;

/// The file that is locked on network file systems. On NFS, a lock on a directory only excludes
/// processes of the same machine, whereas a lock on a file reaches the server. [`Disk::list`] omits
/// this file, so that it is never moved or mistaken for data.
const LOCK_FILE: &str = ".kvfs-lock";

/// The file system of this machine.
#[derive(Clone, Copy, Debug, Default)]
pub struct RealDisk;

impl Disk for RealDisk {
    /// Opens a file for reading and writing, or only for reading if the system does not allow more.
    /// After an error, the kernel may remount a disk read-only, and its data must stay readable.
    fn open(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        use io::ErrorKind::{PermissionDenied, ReadOnlyFilesystem};
        assert_may_block();
        match OpenOptions::new().read(true).write(true).open(path) {
            Ok(file) => Ok(Box::new(RealFile::new(file))),
            Err(error) if matches!(error.kind(), PermissionDenied | ReadOnlyFilesystem) => {
                Ok(Box::new(RealFile {
                    refusal: Some(error.kind()),
                    ..RealFile::new(File::open(path)?)
                }))
            }
            Err(error) => Err(error),
        }
    }

    fn open_read_only(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        assert_may_block();
        Ok(Box::new(RealFile::new(File::open(path)?)))
    }

    fn is_local(&self, path: &Path) -> bool {
        assert_may_block();
        os::is_local(path)
    }

    fn open_cached(&self, path: &Path) -> Option<Box<dyn DiskFile>> {
        Some(Box::new(RealFile::new(os::open_cached(CWD, path)?)))
    }

    fn open_for_blocks(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        assert_may_block();
        let file = OpenOptions::new().read(true).write(true).open(path)?;
        let blocks = os::open_directly(&file, OpenOptions::new().write(true)).ok();
        Ok(Box::new(RealFile {
            file,
            blocks,
            refusal: None,
        }))
    }

    fn create(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        assert_may_block();
        let file = OpenOptions::new()
            .read(true)
            .write(true)
            .create_new(true)
            .open(path)?;
        Ok(Box::new(RealFile::new(file)))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        assert_may_block();
        fs::rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        assert_may_block();
        fs::remove_file(path)
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        assert_may_block();
        fs::create_dir_all(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        self.names(path)?.collect()
    }

    fn names(&self, path: &Path) -> io::Result<platform::disk::Names> {
        assert_may_block();
        let visible = |entry: fs::DirEntry| {
            let name = entry.file_name().to_string_lossy().into_owned();
            let is_hidden = may_be_hidden(&name) && entry.path().is_dir();
            (!is_hidden && name != LOCK_FILE).then_some(name)
        };
        let entries = fs::read_dir(path)?;
        Ok(Box::new(
            entries.filter_map(move |entry| entry.map(visible).transpose()),
        ))
    }

    fn len(&self, path: &Path) -> io::Result<u64> {
        assert_may_block();
        Ok(fs::metadata(path)?.len())
    }

    fn open_dir(&self, path: &Path) -> io::Result<Box<dyn DiskDir>> {
        assert_may_block();
        Ok(Box::new(RealDir(File::open(path)?)))
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        // A disk that can leave and return while the process runs is anchored, and has its own.
        static POOLS: Pools = Mutex::new(BTreeMap::new());
        assert_may_block();
        Ok(space_of(path, &rustix::fs::statvfs(path)?, &POOLS))
    }

    fn file_system(&self, path: &Path) -> io::Result<u64> {
        assert_may_block();
        Ok(fs::metadata(path)?.dev())
    }

    fn remove_all(&self, path: &Path) -> io::Result<()> {
        assert_may_block();
        fs::remove_dir_all(path)
    }

    fn make_private(&self, path: &Path) {
        assert_may_block();
        // Ignore a failure, because some mounts have fixed modes. A server warns about those
        // elsewhere.
        fs::set_permissions(path, fs::Permissions::from_mode(0o600)).ok();
    }

    fn inherit_owner(&self, path: &Path) {
        assert_may_block();
        if let Some(Ok(parent)) = path.parent().map(fs::metadata) {
            // Ignore a failure, because only root may change a file's owner, and some mounts have
            // fixed owners.
            std::os::unix::fs::lchown(path, Some(parent.uid()), Some(parent.gid())).ok();
        }
    }

    fn drop_cache(&self, path: &Path) -> io::Result<()> {
        assert_may_block();
        os::drop_cache(&File::open(path)?)
    }

    /// Locks a directory, or a file in it, which is created if it does not exist.
    fn lock(&self, path: &Path) -> io::Result<Box<dyn Send + Sync>> {
        assert_may_block();
        let is_shared = os::is_shared(path);
        Ok(Box::new(lock_all(path, is_shared)?))
    }

    fn spawn(&self, job: Box<dyn FnOnce() + Send>) {
        crate::disk_threads::spawn(job);
    }
}

/// Returns whether a directory with this name is hidden. File servers add such directories, for
/// example `.snapshot`, `@eaDir` and `#recycle`.
fn may_be_hidden(name: &str) -> bool {
    name.starts_with(['.', '@', '#'])
}

/// The results of [`os::pool`] by directory and file system. A put on a nearly full disk asks for
/// the space, and must not search the system's devices each time.
type Pools = Mutex<BTreeMap<(PathBuf, u64), u64>>;

fn space_of(path: &Path, found: &StatVfs, pools: &Pools) -> Space {
    let key = (path.to_owned(), found.f_fsid);
    let known = pools.lock().get(&key).copied();
    let device = known.unwrap_or_else(|| {
        let pool = os::pool(path, found.f_fsid);
        *pools.lock().entry(key).or_insert(pool)
    });
    Space {
        free: found.f_bavail * found.f_frsize,
        total: found.f_blocks * found.f_frsize,
        // File systems that create inodes as needed, such as btrfs, report 0 of 0.
        free_inodes: if found.f_files == 0 {
            u64::MAX
        } else {
            found.f_favail
        },
        total_inodes: found.f_files,
        device,
    }
}

struct RealDir(File);

impl DiskDir for RealDir {
    fn sync(&self) -> io::Result<()> {
        assert_may_block();
        let is_read_only = || {
            let found = rustix::fs::fstatvfs(&self.0);
            found.is_ok_and(|found| found.f_flag.contains(StatVfsMountFlags::RDONLY))
        };
        match os::sync_all(&self.0) {
            // File systems that can never be written, such as squashfs, have no sync.
            Err(error) if error.kind() == io::ErrorKind::InvalidInput && is_read_only() => Ok(()),
            synced => synced,
        }
    }
}

struct RealFile {
    file: File,
    /// A second handle with `O_DIRECT`, if all writes of whole blocks should bypass the page cache.
    blocks: Option<File>,
    /// The reason why the file could only be opened for reading, if so.
    refusal: Option<io::ErrorKind>,
}

/// The extended attribute in which `set_note` stores a file's auxiliary data. The name is short so
/// that the attribute of a 4 MiB chunk still fits into an ext4 inode, and needs no block of its
/// own.
const NOTE: &str = "user.kvfs";

/// Direct reads and writes need this alignment in memory and in the file. Some disks accept less.
const BLOCK: usize = 4096;

impl RealFile {
    fn new(file: File) -> Self {
        Self {
            file,
            blocks: None,
            refusal: None,
        }
    }

    /// Fills `out` directly from the disk, by reading the whole blocks around it.
    fn read_directly(&self, out: &mut [u8], offset: u64) -> io::Result<()> {
        let file = os::open_directly(&self.file, OpenOptions::new().read(true))?;
        let start = (offset % BLOCK as u64) as usize;
        if (start | out.len() | out.as_ptr().addr()).is_multiple_of(BLOCK) {
            return file.read_exact_at(out, offset);
        }
        let end = start + out.len();

        let blocks = platform::pages::aligned(end.next_multiple_of(BLOCK), |blocks| {
            // The file may end within the last block.
            if file.read_at(blocks, offset - start as u64)? < end {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
            Ok(())
        })?;
        out.copy_from_slice(&blocks[start..end]);
        Ok(())
    }

    /// Writes as many whole blocks of `bytes` as possible with `O_DIRECT`, and returns the number
    /// of bytes written. Errors are not reported: the caller writes the rest through the page
    /// cache, where a real error occurs again.
    fn write_directly(&self, bytes: &[u8], offset: u64) -> usize {
        let Some(file) = self
            .blocks
            .as_ref()
            .filter(|_| offset.is_multiple_of(BLOCK as u64))
        else {
            return 0;
        };
        let blocks = &bytes[..bytes.len() - bytes.len() % BLOCK];
        if blocks.as_ptr().addr().is_multiple_of(BLOCK) {
            return write_blocks(file, blocks, offset);
        }
        let copy = platform::pages::aligned(blocks.len(), |out| {
            out.copy_from_slice(blocks);
            Ok(())
        });
        copy.map_or(0, |copy| write_blocks(file, &copy, offset))
    }
}

/// Writes whole blocks. Returns the number of bytes until the first error.
fn write_blocks(file: &File, bytes: &[u8], offset: u64) -> usize {
    let mut written = 0;
    while written < bytes.len() {
        match file.write_at(&bytes[written..], offset + written as u64) {
            Ok(more) if more > 0 && more.is_multiple_of(BLOCK) => written += more,
            _ => break,
        }
    }
    written
}

impl DiskFile for RealFile {
    fn read_at(&self, out: &mut [u8], offset: u64) -> io::Result<()> {
        assert_may_block();
        self.file.read_exact_at(out, offset)
    }

    fn read_cached_at(&self, out: &mut [u8], offset: u64) -> bool {
        os::read_cached_at(&self.file, out, offset)
    }

    fn read_uncached_at(&self, out: &mut [u8], offset: u64) -> io::Result<()> {
        assert_may_block();
        match self.read_directly(out, offset) {
            // Do not fall back after `EIO`, because the page cache could hide the error of the
            // device.
            Err(error) if Errno::from_io_error(&error) == Some(Errno::IO) => Err(error),
            // Fall back to a buffered read, because some file systems refuse direct reads. Any
            // other error will recur there.
            Err(_) => {
                os::drop_cache(&self.file)?;
                self.read_at(out, offset)
            }
            done => done,
        }
    }

    fn read_nothing_ahead(&self) {
        os::read_nothing_ahead(&self.file);
    }

    fn note(&self) -> Option<Vec<u8>> {
        assert_may_block();
        let mut note = [0; platform::disk::MAX_NOTE_BYTES];
        let length = rustix::fs::fgetxattr(&self.file, NOTE, &mut note[..]).ok()?;
        Some(note[..length].to_vec())
    }

    fn set_note(&self, note: &[u8]) {
        assert_may_block();
        let _ = rustix::fs::fsetxattr(&self.file, NOTE, note, rustix::fs::XattrFlags::empty());
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        assert_may_block();
        self.refusal.map_or(Ok(()), Err)?;
        let written = self.write_directly(bytes, offset);
        self.file
            .write_all_at(&bytes[written..], offset + written as u64)
    }

    fn allocate(&self, offset: u64, bytes: usize) -> io::Result<()> {
        assert_may_block();
        // Fall back to writing zeros, because not all file systems support `fallocate`. Any other
        // error will recur in that write.
        os::allocate(&self.file, offset, bytes as u64)
            .or_else(|_| self.write_at(&vec![0; bytes], offset))
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        assert_may_block();
        self.refusal.map_or(Ok(()), Err)?;
        self.file.set_len(bytes)
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.file.metadata()?.len())
    }

    fn sync_data(&self) -> io::Result<()> {
        assert_may_block();
        os::sync_data(&self.file)
    }
}

/// Locks `path`. If it is a directory that other machines can mount, also locks [`LOCK_FILE`] in
/// it. The directory's lock is still needed there, because older releases take only that lock.
fn lock_all(path: &Path, is_shared: bool) -> io::Result<Vec<File>> {
    let mut locks = vec![lock_one(path)?];
    if is_shared && path.is_dir() {
        match lock_one(&path.join(LOCK_FILE)) {
            // Do without the file's lock on a read-only file system, such as a snapshot that `kvfs
            // fsck` reads. No process can write there.
            Err(error) if error.kind() == io::ErrorKind::ReadOnlyFilesystem => {}
            locked => locks.push(locked?),
        }
    }
    Ok(locks)
}

fn lock_one(path: &Path) -> io::Result<File> {
    let file = if path.is_dir() {
        File::open(path)?
    } else {
        OpenOptions::new()
            .write(true)
            .create(true)
            .truncate(false)
            .open(path)?
    };
    lock_file(file, path)
}

/// Locks a file or a directory that was opened at `path`.
fn lock_file(file: File, path: &Path) -> io::Result<File> {
    match rustix::fs::flock(&file, FlockOperation::NonBlockingLockExclusive) {
        Ok(()) => Ok(file),
        Err(Errno::WOULDBLOCK) => {
            let message = format!(
                "{} is in use by another process; stop that process first",
                path.display()
            );
            Err(io::Error::new(io::ErrorKind::ResourceBusy, message))
        }
        Err(error) => Err(error.into()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn real_disk_replaces_and_lists_files() -> io::Result<()> {
        let home = tempfile::tempdir()?;
        let path = home.path().join("stamp");
        platform::disk::replace(&RealDisk, &path, b"old")?;
        platform::disk::replace(&RealDisk, &path, b"newer")?;
        RealDisk.drop_cache(&path)?;
        assert_eq!(platform::disk::read(&RealDisk, &path)?, b"newer");
        assert_eq!(RealDisk.list(home.path())?, ["stamp"]);
        assert_eq!(RealDisk.len(&path)?, 5);
        let space = RealDisk.space(home.path())?;
        assert!(space.free > 0 && space.free <= space.total);
        assert!(space.free_inodes > 0);
        Ok(())
    }

    #[test]
    fn blocks_are_complete_with_and_without_alignment() -> io::Result<()> {
        let home = tempfile::tempdir()?;
        let path = home.path().join("file");
        fs::write(&path, vec![1; 5 * BLOCK])?;
        let file = RealDisk.open_for_blocks(&path)?;
        let bytes: Vec<u8> = (0..3 * BLOCK + 1).map(|at| (at % 251) as u8).collect();
        file.write_at(&bytes[1..], BLOCK as u64)?;
        file.write_at(&bytes[..10], 7)?;
        file.sync_data()?;
        let found = fs::read(&path)?;
        assert!(found[BLOCK..4 * BLOCK] == bytes[1..] && found[7..17] == bytes[..10]);
        assert!(
            found[17..BLOCK]
                .iter()
                .chain(&found[4 * BLOCK..])
                .all(|byte| *byte == 1)
        );
        Ok(())
    }

    #[test]
    fn cached_reads_are_complete_or_refused() -> io::Result<()> {
        let home = tempfile::tempdir()?;
        let path = home.path().join("file");
        RealDisk.create(&path)?.write_at(b"0123456789", 0)?;
        assert!(RealDisk.open_cached(&home.path().join("nothing")).is_none());
        let Some(file) = RealDisk.open_cached(&path) else {
            return Ok(()); // This kernel does not support it.
        };
        assert_eq!(file.len()?, 10);
        let mut out = [0; 4];
        // Some file systems, such as tmpfs on old kernels, refuse all cache-only reads.
        assert!(!file.read_cached_at(&mut out, 3) || out == *b"3456");
        assert!(
            !file.read_cached_at(&mut out, 8),
            "there are only two bytes"
        );
        Ok(())
    }

    #[test]
    fn allocated_bytes_take_space() -> io::Result<()> {
        let home = tempfile::tempdir()?;
        let path = home.path().join("file");
        RealDisk.create(&path)?.allocate(0, 1 << 20)?;
        let found = fs::metadata(&path)?;
        assert!(found.len() == 1 << 20 && found.blocks() * 512 >= found.len());
        Ok(())
    }

    #[test]
    fn uncached_reads_need_no_alignment() -> io::Result<()> {
        let home = tempfile::tempdir()?;
        let bytes: Vec<u8> = (0..3 * BLOCK + 9).map(|at| (at % 251) as u8).collect();
        let file = RealDisk.create(&home.path().join("file"))?;
        file.write_at(&bytes, 0)?;

        for range in [0..0, 0..BLOCK, 5..17, BLOCK - 1..BLOCK + 1, 7..bytes.len()] {
            let mut out = vec![0; range.len()];
            file.read_uncached_at(&mut out, range.start as u64)?;
            assert!(out == bytes[range.clone()], "{range:?}");
        }
        let past_the_end = file.read_uncached_at(&mut [0; 10], 3 * BLOCK as u64);
        assert!(past_the_end.is_err());
        Ok(())
    }

    #[test]
    fn shared_directory_excludes_other_machines_and_older_versions() -> io::Result<()> {
        let home = tempfile::tempdir()?;
        // Another machine sees only the lock of the file, and an older release only the lock of the
        // directory.
        for seen in [home.path().join(LOCK_FILE), home.path().to_path_buf()] {
            let theirs = lock_one(&seen)?;
            assert!(lock_all(home.path(), true).is_err());
            drop(theirs);

            let _ours = lock_all(home.path(), true)?;
            assert!(lock_one(&seen).is_err());
        }
        assert!(RealDisk.list(home.path())?.is_empty());
        Ok(())
    }

    #[test]
    fn lock_is_held_until_the_guard_is_dropped() -> io::Result<()> {
        let home = tempfile::tempdir()?;
        for path in [home.path().to_path_buf(), home.path().join("lock")] {
            let guard = RealDisk.lock(&path)?;
            assert_eq!(
                RealDisk.lock(&path).map(drop).map_err(|error| error.kind()),
                Err(io::ErrorKind::ResourceBusy)
            );
            drop(guard);
            RealDisk.lock(&path)?;
        }
        Ok(())
    }
}
