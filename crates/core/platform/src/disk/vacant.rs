//! A directory for a data node that is only created when the node is formatted.
//!
//! The leader accepts a new disk by formatting its data node, so that node must run before the disk
//! is accepted. But the path may lead to the wrong disk, or to a bare mount point. A node on this
//! wrapper therefore writes nothing and keeps no file open: creating and locking its directory are
//! put off until the first change inside that directory. That change *claims* the disk.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use super::{Disk, DiskDir, DiskFile, Names, Space};

/// Returns the disk for all calls from the first change on. Fails if the path no longer leads to
/// the empty disk that was found there.
pub type Claim = Box<dyn Fn() -> io::Result<Arc<dyn Disk>> + Send + Sync>;

/// A disk on which a directory seems to exist and to be locked.
pub struct VacantDirectory {
    by_path: Arc<dyn Disk>,
    directory: PathBuf,
    existing: PathBuf,
    claim: Claim,
    claimed: OnceLock<Claimed>,
}

struct Claimed {
    disk: Arc<dyn Disk>,
    _lock: Box<dyn Send + Sync>,
}

impl VacantDirectory {
    /// Wraps `by_path`, which is only read. `existing` is a directory above `directory` that
    /// exists, and is on the same file system.
    pub fn new(by_path: Arc<dyn Disk>, directory: &Path, existing: &Path, claim: Claim) -> Self {
        Self {
            by_path,
            directory: directory.into(),
            existing: existing.into(),
            claim,
            claimed: OnceLock::new(),
        }
    }

    /// Returns whether the directory has been created and locked.
    pub fn is_claimed(&self) -> bool {
        self.claimed.get().is_some()
    }

    fn for_reading(&self) -> &dyn Disk {
        match self.claimed.get() {
            Some(claimed) => &*claimed.disk,
            None => &*self.by_path,
        }
    }

    fn for_changing(&self) -> io::Result<&dyn Disk> {
        if !self.is_claimed() {
            let disk = (self.claim)()?;
            disk.create_dir_all(&self.directory)?;
            // Of two concurrent claims, only one gets the lock.
            let _lock = disk.lock(&self.directory)?;
            self.claimed.get_or_init(|| Claimed { disk, _lock });
        }
        Ok(self.for_reading())
    }

    /// Returns an existing path on the file system of `path`.
    fn on_file_system<'a>(&'a self, path: &'a Path) -> &'a Path {
        if self.is_claimed() {
            path
        } else {
            &self.existing
        }
    }
}

impl Disk for VacantDirectory {
    fn open(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        if self.is_claimed() {
            self.for_reading().open(path)
        } else {
            self.by_path.open_read_only(path)
        }
    }

    fn open_read_only(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        self.for_reading().open_read_only(path)
    }

    fn is_local(&self, path: &Path) -> bool {
        self.for_reading().is_local(self.on_file_system(path))
    }

    fn open_cached(&self, path: &Path) -> Option<Box<dyn DiskFile>> {
        self.for_reading().open_cached(path)
    }

    fn open_for_blocks(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        self.for_changing()?.open_for_blocks(path)
    }

    fn create(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        self.for_changing()?.create(path)
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.for_changing()?.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.for_changing()?.remove(path)
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        if path == self.directory && !self.is_claimed() {
            return Ok(());
        }
        self.for_changing()?.create_dir_all(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        self.for_reading().list(path)
    }

    fn names(&self, path: &Path) -> io::Result<Names> {
        self.for_reading().names(path)
    }

    fn len(&self, path: &Path) -> io::Result<u64> {
        self.for_reading().len(path)
    }

    fn open_dir(&self, path: &Path) -> io::Result<Box<dyn DiskDir>> {
        self.for_reading().open_dir(path)
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        self.for_reading().space(self.on_file_system(path))
    }

    fn file_system(&self, path: &Path) -> io::Result<u64> {
        self.for_reading().file_system(self.on_file_system(path))
    }

    fn make_private(&self, path: &Path) {
        if let Some(claimed) = self.claimed.get() {
            claimed.disk.make_private(path);
        }
    }

    fn drop_cache(&self, path: &Path) -> io::Result<()> {
        self.for_reading().drop_cache(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Send + Sync>> {
        if path == self.directory {
            return Ok(Box::new(()));
        }
        self.for_changing()?.lock(path)
    }

    fn spawn(&self, job: Box<dyn FnOnce() + Send>) {
        self.for_reading().spawn(job);
    }
}
