//! A [`Disk`] that records every failed write and sync, which stops the group.
//!
//! Opening, checkpoints, the log and redb's file all use it, so their code need not handle this.
//! The ballast, a file that only reserves space, uses the disk directly, because a full disk is not
//! a failure there. A failed *sync* always leaves the marker file of [`platform::poison`], which
//! keeps the group from starting again. A failed *write* leaves it unless the disk was full.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use platform::disk::{Disk, DiskDir, DiskFile, Space};

use crate::failure::Failure;
use crate::progress::DiskProgress;
use crate::tables;

/// A disk whose failures are recorded.
pub(crate) struct FailureTrackingDisk {
    disk: Arc<dyn Disk>,
    failure: Failure,
    progress: DiskProgress,
}

impl FailureTrackingDisk {
    /// Wraps `disk`. Finished I/O is counted in `progress`.
    pub(crate) fn over(
        disk: Arc<dyn Disk>,
        failure: Failure,
        progress: DiskProgress,
    ) -> Arc<dyn Disk> {
        Arc::new(Self {
            disk,
            failure,
            progress,
        })
    }

    fn file(
        &self,
        path: &Path,
        file: io::Result<Box<dyn DiskFile>>,
    ) -> io::Result<Box<dyn DiskFile>> {
        Ok(Box::new(TrackedFile {
            file: file?,
            path: path.to_owned(),
            failure: self.failure.clone(),
            progress: self.progress.clone(),
        }))
    }
}

impl Disk for FailureTrackingDisk {
    fn open(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        self.file(path, self.disk.open(path))
    }

    fn open_for_blocks(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        self.file(path, self.disk.open_for_blocks(path))
    }

    fn create(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        self.file(path, self.disk.create(path))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.disk.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.disk.remove(path)
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.disk.create_dir_all(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        self.disk.list(path)
    }

    fn len(&self, path: &Path) -> io::Result<u64> {
        self.disk.len(path)
    }

    fn open_dir(&self, path: &Path) -> io::Result<Box<dyn DiskDir>> {
        let dir = self.disk.open_dir(path)?;
        Ok(Box::new(TrackedDir {
            dir,
            path: path.to_owned(),
            failure: self.failure.clone(),
            progress: self.progress.clone(),
        }))
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        self.disk.space(path)
    }

    fn drop_cache(&self, path: &Path) -> io::Result<()> {
        self.disk.drop_cache(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Send + Sync>> {
        self.disk.lock(path)
    }

    fn spawn(&self, job: Box<dyn FnOnce() + Send>) {
        self.disk.spawn(job);
    }
}

struct TrackedDir {
    dir: Box<dyn DiskDir>,
    path: PathBuf,
    failure: Failure,
    progress: DiskProgress,
}

impl DiskDir for TrackedDir {
    fn sync(&self) -> io::Result<()> {
        let synced = self.dir.sync();
        self.progress.syncs.step();
        self.failure
            .noting_sync(&format!("syncing {}", self.path.display()), synced)
    }
}

struct TrackedFile {
    file: Box<dyn DiskFile>,
    path: PathBuf,
    failure: Failure,
    progress: DiskProgress,
}

impl TrackedFile {
    fn doing(&self, what: &str) -> String {
        format!("{what} {}", self.path.display())
    }
}

impl DiskFile for TrackedFile {
    fn read_at(&self, out: &mut [u8], offset: u64) -> io::Result<()> {
        self.file.read_at(out, offset)
    }

    fn read_cached_at(&self, out: &mut [u8], offset: u64) -> bool {
        self.file.read_cached_at(out, offset)
    }

    fn read_uncached_at(&self, out: &mut [u8], offset: u64) -> io::Result<()> {
        self.file.read_uncached_at(out, offset)
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let written = self.file.write_at(bytes, offset);
        if self.path.ends_with(tables::FILE) {
            self.progress.table_writes.step();
        }
        self.failure.noting_write(&self.doing("writing"), written)
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.failure
            .noting_write(&self.doing("resizing"), self.file.set_len(bytes))
    }

    fn len(&self) -> io::Result<u64> {
        self.file.len()
    }

    fn sync_data(&self) -> io::Result<()> {
        let synced = self.file.sync_data();
        self.progress.syncs.step();
        self.failure.noting_sync(&self.doing("syncing"), synced)
    }
}
