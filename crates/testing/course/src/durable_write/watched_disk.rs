//! A simulated disk that logs each call for the report of a failed check, and lets one of the calls
//! fail.

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};

use platform::disk::{Disk, DiskDir, DiskFile, Space};
use simio::sim_disk::SimDisk;

use crate::property::note;

/// What happens in place of a call.
#[derive(Clone, Copy)]
pub enum Fault {
    PowerFailure,
    Error,
}

#[derive(Clone)]
pub struct WatchedDisk {
    disk: SimDisk,
    fault: Option<(usize, Fault)>,
    calls: Arc<AtomicUsize>,
    failed_call: Arc<OnceLock<&'static str>>,
}

/// An open file or directory.
struct Open<T: ?Sized> {
    disk: WatchedDisk,
    path: String,
    inner: Box<T>,
}

impl WatchedDisk {
    /// Watches `disk`. `fault` has the number of the call that fails, from 1.
    pub fn new(disk: &SimDisk, fault: Option<(usize, Fault)>) -> Self {
        Self {
            disk: disk.clone(),
            fault,
            calls: Arc::default(),
            failed_call: Arc::default(),
        }
    }

    /// Returns whether the call that failed was a sync, or `None` if no call has failed.
    pub fn failed_call_was_sync(&self) -> Option<bool> {
        self.failed_call.get().map(|name| name.starts_with("sync"))
    }

    fn call(&self, name: &'static str, subject: impl std::fmt::Display) -> io::Result<()> {
        let number = self.calls.fetch_add(1, Ordering::Relaxed) + 1;
        let line = format!("  {number}. {name} {subject}");
        match self.fault.filter(|(at, _)| *at == number) {
            None => {
                note(line);
                return Ok(());
            }
            Some((_, Fault::Error)) => note(format!("{line}: this call fails")),
            Some((_, Fault::PowerFailure)) => {
                note(format!("{line}: the power fails first"));
                self.disk.crash();
            }
        }
        self.failed_call.get_or_init(|| name);
        Err(io::Error::other("an injected fault"))
    }

    fn watch<T: ?Sized>(&self, path: &Path, inner: Box<T>) -> Box<Open<T>> {
        Box::new(Open {
            disk: self.clone(),
            path: path.display().to_string(),
            inner,
        })
    }
}

impl Disk for WatchedDisk {
    fn open(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        self.call("open", path.display())?;
        Ok(self.watch(path, self.disk.open(path)?))
    }

    fn create(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        self.call("create", path.display())?;
        Ok(self.watch(path, self.disk.create(path)?))
    }

    fn open_dir(&self, path: &Path) -> io::Result<Box<dyn DiskDir>> {
        self.call("open_dir", path.display())?;
        Ok(self.watch(path, self.disk.open_dir(path)?))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.call("rename", format!("{} to {}", from.display(), to.display()))?;
        self.disk.rename(from, to)
    }

    /// No fault is injected here, because a correct solution may ignore the errors of a cleanup.
    fn remove(&self, path: &Path) -> io::Result<()> {
        note(format!("     remove {}", path.display()));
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

impl DiskFile for Open<dyn DiskFile> {
    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.disk.call("write_at", &self.path)?;
        self.inner.write_at(bytes, offset)
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.disk.call("set_len", &self.path)?;
        self.inner.set_len(bytes)
    }

    fn sync_data(&self) -> io::Result<()> {
        self.disk.call("sync_data", &self.path)?;
        self.inner.sync_data()
    }

    fn read_at(&self, out: &mut [u8], offset: u64) -> io::Result<()> {
        self.inner.read_at(out, offset)
    }

    fn read_uncached_at(&self, out: &mut [u8], offset: u64) -> io::Result<()> {
        self.inner.read_uncached_at(out, offset)
    }

    fn len(&self) -> io::Result<u64> {
        self.inner.len()
    }
}

impl DiskDir for Open<dyn DiskDir> {
    fn sync(&self) -> io::Result<()> {
        self.disk.call("sync", &self.path)?;
        self.inner.sync()
    }
}
