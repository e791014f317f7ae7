//! A disk whose owner can close all of its files at once, so that it can be unmounted.
//!
//! Many parts of a process have handles of a disk: connections, caches and background tasks. Asking
//! each of them to let go would miss some. So they get only weak references, and this wrapper owns
//! the files. After [`RevocableDisk::revoke`], every new call fails.
//!
//! A call that is already running keeps its file until it returns. It also keeps the locks of the
//! disk, so that nobody can open the same directory again while an old write is still on its way.
//! For that reason, a lock lasts as long as the disk, and not only as long as its guard.
//!
//! Each call costs a few atomic operations, and each open file two more allocations.
//!
//! Source: Redell, "Naming and Protection in Extendible Operating Systems", 1974 (revocable
//! capabilities).

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};

use super::{Disk, DiskDir, DiskFile, Names, Space, is_beyond_reach};
use crate::sync::Mutex;

/// A disk that can be revoked.
pub struct RevocableDisk {
    owner: Arc<Owner>,
    session: Weak<Session>,
    /// Runs the jobs after the revocation.
    threads: Arc<dyn Disk>,
}

/// The error of all calls after the revocation.
#[derive(Debug, thiserror::Error)]
#[error("the server has let go of the disk")]
struct Revoked;

/// The state that a disk shares with its files.
struct Owner {
    is_revoked: AtomicBool,
    has_failed_sync: AtomicBool,
    /// `None` after the revocation.
    owned: Mutex<Option<Owned>>,
}

/// The only lasting references to the wrapped disk and its open files.
struct Owned {
    _session: Arc<Session>,
    files: BTreeMap<u64, Arc<dyn Send + Sync>>,
    next_key: u64,
}

/// The wrapped disk and its locks. Each running call and each open file keeps them.
struct Session {
    disk: Arc<dyn Disk>,
    locks: Mutex<Vec<Box<dyn Send + Sync>>>,
}

/// An open file or directory of the wrapped disk.
struct Open<T> {
    inner: T,
    _session: Arc<Session>,
}

/// A user's reference to an open file or directory. Dropping it closes the file.
struct Handle<T> {
    open: Weak<Open<T>>,
    key: u64,
    owner: Arc<Owner>,
}

impl RevocableDisk {
    /// Wraps `disk`. `threads` is only used to run jobs, and must hold no file open.
    pub fn new(disk: Arc<dyn Disk>, threads: Arc<dyn Disk>) -> Self {
        let session = Arc::new(Session {
            disk,
            locks: Mutex::default(),
        });
        Self {
            session: Arc::downgrade(&session),
            owner: Arc::new(Owner {
                is_revoked: AtomicBool::new(false),
                has_failed_sync: AtomicBool::new(false),
                owned: Mutex::new(Some(Owned {
                    _session: session,
                    files: BTreeMap::new(),
                    next_key: 0,
                })),
            }),
            threads,
        }
    }

    /// Makes all further calls fail, and closes the files. Does not wait for the disk.
    pub fn revoke(&self) {
        self.owner.is_revoked.store(true, Ordering::SeqCst);
        let owned = self.owner.owned.lock().take();
        // Close the files in a job, because closing can hang too.
        self.threads.spawn(Box::new(move || drop(owned)));
    }

    /// Returns whether the disk was revoked, and all calls have ended since.
    pub fn is_closed(&self) -> bool {
        self.session.strong_count() == 0
    }

    /// Returns whether a sync of the wrapped disk has failed since the last call of this function.
    /// That includes a sync that ends after the revocation, when its caller can no longer record
    /// the failure on the disk.
    pub fn take_failed_sync(&self) -> bool {
        self.owner.has_failed_sync.swap(false, Ordering::SeqCst)
    }

    fn session(&self) -> io::Result<Arc<Session>> {
        self.owner.upgrade(&self.session)
    }

    /// Opens a file or a directory, and takes ownership of it.
    fn adopt<T: Send + Sync + 'static>(
        &self,
        open: impl FnOnce(&dyn Disk) -> io::Result<T>,
    ) -> io::Result<Handle<T>> {
        let session = self.session()?;
        let open = Arc::new(Open {
            inner: open(&*session.disk)?,
            _session: session,
        });

        let mut guard = self.owner.owned.lock();
        let owned = guard.as_mut().ok_or_else(revoked)?;
        let key = owned.next_key;
        owned.next_key += 1;
        owned.files.insert(key, open.clone());
        Ok(Handle {
            open: Arc::downgrade(&open),
            key,
            owner: self.owner.clone(),
        })
    }
}

/// Returns whether a call has failed only because its disk was revoked.
pub fn is_revoked(error: &io::Error) -> bool {
    error.get_ref().is_some_and(|inner| inner.is::<Revoked>())
}

fn revoked() -> io::Error {
    io::Error::other(Revoked)
}

impl Owner {
    fn upgrade<T>(&self, weak: &Weak<T>) -> io::Result<Arc<T>> {
        if self.is_revoked.load(Ordering::SeqCst) {
            return Err(revoked());
        }
        weak.upgrade().ok_or_else(revoked)
    }

    fn note_sync(&self, synced: io::Result<()>) -> io::Result<()> {
        if synced.as_ref().is_err_and(|error| !is_beyond_reach(error)) {
            self.has_failed_sync.store(true, Ordering::SeqCst);
        }
        synced
    }
}

impl Disk for RevocableDisk {
    fn open(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        Ok(Box::new(self.adopt(|disk| disk.open(path))?))
    }

    fn open_read_only(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        Ok(Box::new(self.adopt(|disk| disk.open_read_only(path))?))
    }

    fn is_local(&self, path: &Path) -> bool {
        self.session()
            .is_ok_and(|session| session.disk.is_local(path))
    }

    fn open_cached(&self, path: &Path) -> Option<Box<dyn DiskFile>> {
        let uncached = || io::Error::from(io::ErrorKind::WouldBlock);
        let file = self.adopt(|disk| disk.open_cached(path).ok_or_else(uncached));
        Some(Box::new(file.ok()?))
    }

    fn open_for_blocks(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        Ok(Box::new(self.adopt(|disk| disk.open_for_blocks(path))?))
    }

    fn create(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        Ok(Box::new(self.adopt(|disk| disk.create(path))?))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        self.session()?.disk.rename(from, to)
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        self.session()?.disk.remove(path)
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        self.session()?.disk.create_dir_all(path)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        self.session()?.disk.list(path)
    }

    fn names(&self, path: &Path) -> io::Result<Names> {
        let names = self.adopt(|disk| disk.names(path).map(Mutex::new))?;
        Ok(Box::new(std::iter::from_fn(move || match names.get() {
            Ok(open) => open.inner.lock().next(),
            // An interrupted listing must not look complete.
            Err(error) => Some(Err(error)),
        })))
    }

    fn len(&self, path: &Path) -> io::Result<u64> {
        self.session()?.disk.len(path)
    }

    fn open_dir(&self, path: &Path) -> io::Result<Box<dyn DiskDir>> {
        Ok(Box::new(self.adopt(|disk| disk.open_dir(path))?))
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        self.session()?.disk.space(path)
    }

    fn file_system(&self, path: &Path) -> io::Result<u64> {
        self.session()?.disk.file_system(path)
    }

    fn make_private(&self, path: &Path) {
        if let Ok(session) = self.session() {
            session.disk.make_private(path);
        }
    }

    fn drop_cache(&self, path: &Path) -> io::Result<()> {
        self.session()?.disk.drop_cache(path)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Send + Sync>> {
        let session = self.session()?;
        let guard = session.disk.lock(path)?;
        session.locks.lock().push(guard);
        Ok(Box::new(()))
    }

    fn spawn(&self, job: Box<dyn FnOnce() + Send>) {
        match self.session() {
            Ok(session) => session.disk.spawn(job),
            Err(_) => self.threads.spawn(job),
        }
    }
}

impl<T> Handle<T> {
    fn get(&self) -> io::Result<Arc<Open<T>>> {
        self.owner.upgrade(&self.open)
    }
}

impl<T> Drop for Handle<T> {
    fn drop(&mut self) {
        let mut guard = self.owner.owned.lock();
        let open = guard
            .as_mut()
            .and_then(|owned| owned.files.remove(&self.key));
        // Close the file outside the lock, because closing can hang.
        drop(guard);
        drop(open);
    }
}

impl DiskFile for Handle<Box<dyn DiskFile>> {
    fn read_at(&self, out: &mut [u8], offset: u64) -> io::Result<()> {
        self.get()?.inner.read_at(out, offset)
    }

    fn read_cached_at(&self, out: &mut [u8], offset: u64) -> bool {
        self.get()
            .is_ok_and(|open| open.inner.read_cached_at(out, offset))
    }

    fn read_uncached_at(&self, out: &mut [u8], offset: u64) -> io::Result<()> {
        self.get()?.inner.read_uncached_at(out, offset)
    }

    fn read_nothing_ahead(&self) {
        if let Ok(open) = self.get() {
            open.inner.read_nothing_ahead();
        }
    }

    fn note(&self) -> Option<Vec<u8>> {
        self.get().ok()?.inner.note()
    }

    fn set_note(&self, note: &[u8]) {
        if let Ok(open) = self.get() {
            open.inner.set_note(note);
        }
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.get()?.inner.write_at(bytes, offset)
    }

    fn allocate(&self, offset: u64, bytes: usize) -> io::Result<()> {
        self.get()?.inner.allocate(offset, bytes)
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.get()?.inner.set_len(bytes)
    }

    fn len(&self) -> io::Result<u64> {
        self.get()?.inner.len()
    }

    fn sync_data(&self) -> io::Result<()> {
        // Keep the file until the result is recorded, so that a closed disk has no unknown result.
        let open = self.get()?;
        self.owner.note_sync(open.inner.sync_data())
    }
}

impl DiskDir for Handle<Box<dyn DiskDir>> {
    fn sync(&self) -> io::Result<()> {
        let open = self.get()?;
        self.owner.note_sync(open.inner.sync())
    }
}
