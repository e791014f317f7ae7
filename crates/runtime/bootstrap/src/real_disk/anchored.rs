//! A disk that resolves paths below an open directory, with `openat` and its relatives.
//!
//! After `umount -l`, a path leads to the bare mount point or to the next disk, while the open
//! directory still belongs to the old one. Checking the path before each call would leave a moment
//! in which a write can go astray.

use std::ffi::OsStr;
use std::fs::{File, OpenOptions};
use std::io::{self, ErrorKind};
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

use platform::disk::{Disk, DiskDir, DiskFile, Names, Space};
use platform::workers::assert_may_block;
use rustix::fs::{self, AtFlags, Dir, FileType, Mode, OFlags};
use rustix::io::Errno;

use super::{LOCK_FILE, Pools, RealDir, RealDisk, RealFile, lock_file, may_be_hidden, space_of};
use crate::os;

/// The modes of new files and directories before the umask, as in the standard library.
const FILE_MODE: Mode = Mode::from_bits_truncate(0o666);
const DIRECTORY_MODE: Mode = Mode::from_bits_truncate(0o777);

/// The files below one open directory.
pub(crate) struct AnchoredDisk {
    /// The path at which the directory was opened.
    root: PathBuf,
    directory: File,
    /// These end with this opening, because a disk can return under another device name.
    pools: Pools,
}

impl AnchoredDisk {
    pub fn new(root: &Path, directory: File) -> Self {
        Self {
            root: root.into(),
            directory,
            pools: Pools::default(),
        }
    }

    /// Returns a path relative to the directory. Fails for a path outside it.
    fn below<'a>(&self, path: &'a Path) -> io::Result<&'a Path> {
        match path.strip_prefix(&self.root) {
            Ok(below) if below.as_os_str().is_empty() => Ok(Path::new(".")),
            Ok(below) => Ok(below),
            Err(_) => {
                let text = format!("{} is not in {}", path.display(), self.root.display());
                Err(io::Error::new(ErrorKind::InvalidInput, text))
            }
        }
    }

    fn open_with(&self, path: &Path, flags: OFlags) -> io::Result<File> {
        assert_may_block();
        let flags = flags | OFlags::CLOEXEC;
        let below = self.below(path)?;
        // FUSE and network file systems can be interrupted by a signal.
        let open = || fs::openat(&self.directory, below, flags, FILE_MODE);
        Ok(rustix::io::retry_on_intr(open)?.into())
    }

    fn stat(&self, path: &Path) -> io::Result<fs::Stat> {
        assert_may_block();
        let below = self.below(path)?;
        Ok(fs::statat(&self.directory, below, AtFlags::empty())?)
    }
}

impl Disk for AnchoredDisk {
    /// Falls back to reading only, as [`RealDisk`] does.
    fn open(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        use ErrorKind::{PermissionDenied, ReadOnlyFilesystem};
        match self.open_with(path, OFlags::RDWR) {
            Ok(file) => Ok(Box::new(RealFile::new(file))),
            Err(error) if matches!(error.kind(), PermissionDenied | ReadOnlyFilesystem) => {
                Ok(Box::new(RealFile {
                    refusal: Some(error.kind()),
                    ..RealFile::new(self.open_with(path, OFlags::RDONLY)?)
                }))
            }
            Err(error) => Err(error),
        }
    }

    fn open_read_only(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        let file = self.open_with(path, OFlags::RDONLY)?;
        Ok(Box::new(RealFile::new(file)))
    }

    fn is_local(&self, path: &Path) -> bool {
        RealDisk.is_local(path)
    }

    fn open_cached(&self, path: &Path) -> Option<Box<dyn DiskFile>> {
        let file = os::open_cached(&self.directory, self.below(path).ok()?)?;
        Some(Box::new(RealFile::new(file)))
    }

    fn open_for_blocks(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        let file = self.open_with(path, OFlags::RDWR)?;
        let blocks = os::open_directly(&file, OpenOptions::new().write(true)).ok();
        Ok(Box::new(RealFile {
            blocks,
            ..RealFile::new(file)
        }))
    }

    fn create(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        let file = self.open_with(path, OFlags::RDWR | OFlags::CREATE | OFlags::EXCL)?;
        Ok(Box::new(RealFile::new(file)))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        assert_may_block();
        let directory = &self.directory;
        fs::renameat(directory, self.below(from)?, directory, self.below(to)?)?;
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        assert_may_block();
        fs::unlinkat(&self.directory, self.below(path)?, AtFlags::empty())?;
        Ok(())
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        if self.stat(path).is_ok_and(|found| is_directory(&found)) {
            return Ok(());
        }
        let mut created = PathBuf::new();
        for name in self.below(path)? {
            created.push(name);
            match fs::mkdirat(&self.directory, &created, DIRECTORY_MODE) {
                Ok(()) | Err(Errno::EXIST) => {}
                Err(error) => return Err(error.into()),
            }
        }
        if is_directory(&self.stat(path)?) {
            Ok(())
        } else {
            Err(ErrorKind::AlreadyExists.into())
        }
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        self.names(path)?.collect()
    }

    fn names(&self, path: &Path) -> io::Result<Names> {
        let mut entries = Dir::new(self.open_with(path, OFlags::RDONLY | OFlags::DIRECTORY)?)?;
        Ok(Box::new(std::iter::from_fn(move || {
            next_name(&mut entries).transpose()
        })))
    }

    fn len(&self, path: &Path) -> io::Result<u64> {
        u64::try_from(self.stat(path)?.st_size).map_err(io::Error::other)
    }

    fn open_dir(&self, path: &Path) -> io::Result<Box<dyn DiskDir>> {
        if !path.starts_with(&self.root) {
            // A new directory is only durable once those above it are synced. That changes no file,
            // so it is harmless on any disk.
            return RealDisk.open_dir(path);
        }
        Ok(Box::new(RealDir(self.open_with(path, OFlags::RDONLY)?)))
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        let found = match self.open_with(path, OFlags::RDONLY) {
            Ok(file) => fs::fstatvfs(&file)?,
            // The leader's probes ask for the space, and must work with too many open files too.
            Err(error) if platform::disk::is_shortage(&error) => fs::fstatvfs(&self.directory)?,
            Err(error) => return Err(error),
        };
        Ok(space_of(path, &found, &self.pools))
    }

    fn make_private(&self, path: &Path) {
        // Ignore a failure, because some mounts have fixed modes.
        if let Ok(file) = self.open_with(path, OFlags::RDONLY) {
            fs::fchmod(&file, Mode::RUSR | Mode::WUSR).ok();
        }
    }

    fn drop_cache(&self, path: &Path) -> io::Result<()> {
        os::drop_cache(&self.open_with(path, OFlags::RDONLY)?)
    }

    /// Takes the same locks for a directory as [`RealDisk`].
    fn lock(&self, path: &Path) -> io::Result<Box<dyn Send + Sync>> {
        let mut locks = vec![lock_file(self.open_with(path, OFlags::RDONLY)?, path)?];
        if os::is_shared(path) {
            let path = path.join(LOCK_FILE);
            match self.open_with(&path, OFlags::WRONLY | OFlags::CREATE) {
                Err(error) if error.kind() == ErrorKind::ReadOnlyFilesystem => {}
                opened => locks.push(lock_file(opened?, &path)?),
            }
        }
        Ok(Box::new(locks))
    }

    fn spawn(&self, job: Box<dyn FnOnce() + Send>) {
        RealDisk.spawn(job);
    }
}

fn is_directory(found: &fs::Stat) -> bool {
    FileType::from_raw_mode(found.st_mode) == FileType::Directory
}

/// Returns the next name that [`Disk::list`] shows. `.` and `..` count as hidden directories.
fn next_name(entries: &mut Dir) -> io::Result<Option<String>> {
    while let Some(entry) = entries.read().transpose()? {
        let raw = OsStr::from_bytes(entry.file_name().to_bytes());
        let name = raw.to_string_lossy().into_owned();
        let is_hidden = matches!(name.as_str(), "." | "..")
            || may_be_hidden(&name)
                && fs::statat(entries.fd()?, raw, AtFlags::empty())
                    .is_ok_and(|found| is_directory(&found));
        if !is_hidden && name != LOCK_FILE {
            return Ok(Some(name));
        }
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn anchor(root: &Path) -> io::Result<AnchoredDisk> {
        std::fs::create_dir(root)?;
        Ok(AnchoredDisk::new(root, File::open(root)?))
    }

    #[test]
    fn changes_follow_the_directory_and_not_its_path() -> io::Result<()> {
        let home = tempfile::tempdir()?;
        let root = home.path().join("disk");
        let moved = home.path().join("moved");
        let disk = anchor(&root)?;
        std::fs::rename(&root, &moved)?;
        std::fs::create_dir(&root)?;

        platform::disk::make_dir(&disk, &root.join("a/b"))?;
        platform::disk::replace(&disk, &root.join("a/b/file"), b"late")?;
        disk.create(&root.join("a/b/other"))?;
        disk.remove(&root.join("a/b/other"))?;

        assert_eq!(disk.list(&root.join("a/b"))?, ["file"]);
        assert_eq!(disk.len(&root.join("a/b/file"))?, 4);
        assert_eq!(std::fs::read(moved.join("a/b/file"))?, b"late");
        assert!(RealDisk.list(&root)?.is_empty());
        assert!(disk.create(&home.path().join("outside")).is_err());
        Ok(())
    }

    #[test]
    fn names_and_locks_agree_with_the_plain_disk() -> io::Result<()> {
        let home = tempfile::tempdir()?;
        let root = home.path().join("disk");
        let disk = anchor(&root)?;
        disk.create_dir_all(&root.join(".snapshot"))?;
        disk.create(&root.join(".file"))?;
        disk.create(&root.join(LOCK_FILE))?;
        assert_eq!(disk.list(&root)?, [".file"]);
        assert_eq!(RealDisk.list(&root)?, [".file"]);
        assert!(disk.create_dir_all(&root.join(".file")).is_err());
        assert_eq!(disk.space(&root)?.device, RealDisk.space(&root)?.device);

        let guard = disk.lock(&root)?;
        assert!(RealDisk.lock(&root).is_err());
        drop(guard);
        RealDisk.lock(&root).map(drop)
    }
}
