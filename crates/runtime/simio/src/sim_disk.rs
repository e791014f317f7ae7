//! An in-memory disk that loses unsynced data in a crash.
//!
//! It keeps two states: the one that programs see, and the durable one. A write changes only the
//! first. [`DiskFile::sync_data`] makes the content of a file durable, and [`Disk::sync_dir`] the
//! names in a directory. At a [`crash`](SimDisk::crash), the seed decides what happens to unsynced
//! changes. Each write is lost, kept, or partly applied in units of 512 bytes. Each change of a
//! name is lost or kept, in order within its directory. So after a crash, a rename between two
//! directories may result in both names or none. Real file systems lose less, so code that works
//! here does not depend on their details.
//!
//! Example: create `a`, write, rename it to `b`, crash. Afterwards, there may be `a`, `b`, both or
//! neither, and each may be empty, complete or have holes. With `sync_data` before the rename, each
//! existing file is complete. With `sync_dir` after it, `b` exists.
//!
//! The visible state also acts as the page cache, and hides faults of the device as on Linux. A bit
//! that flips only on the device ([`SimDisk::rot`]) becomes visible once the cache is dropped, and
//! a [`Device::Dead`] disk still lists its files, reports its free space and serves cached bytes.
//!
//! Other faults: the n-th sync fails (and its data never becomes durable, although reads return
//! it), the disk is full or read-only, a sector cannot be read, the disk crashes before the n-th
//! change, or syncs have no effect.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use platform::disk::{Disk, DiskDir, DiskFile, Names, Space};
use platform::sync::{Mutex, MutexGuard};

use crate::entropy::split_mix;
use state::{Change, Contents, Dir, DiskState, Entry, Renaming, Synced, broken, dead, names, off};

mod device;
mod seeks;
mod state;
mod usage;

/// A simulated disk. Clones access the same disk.
#[derive(Clone)]
pub struct SimDisk(Arc<Mutex<DiskState>>);

/// The state of the device below the file system.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Device {
    /// The device works.
    #[default]
    Healthy,
    /// All changes fail with `EROFS`.
    ReadOnly,
    /// Everything that needs the device fails with `EIO`.
    Dead,
}

/// Numbers of operations.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counters {
    /// Operations that change data or make it durable.
    pub changes: u64,
    /// Syncs of files and directories.
    pub syncs: u64,
    /// Writes.
    pub writes: u64,
}

impl SimDisk {
    /// Creates an empty disk of 1 TiB. `seed` determines what is lost in crashes.
    pub fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(DiskState::new(seed))))
    }

    /// Replaces the disk by an empty one.
    pub fn wipe(&self) {
        let mut state = self.0.lock();
        *state = DiskState::new(state.random);
    }

    /// Simulates a power failure. The seed determines which unsynced changes are lost. All
    /// operations fail until [`restart`](Self::restart).
    pub fn crash(&self) {
        self.0.lock().crash();
    }

    /// Turns the power on again. Old handles and locks stay invalid.
    pub fn restart(&self) {
        let mut state = self.0.lock();
        state.down = false;
        state.crash_at = None;
    }

    /// Crashes instead of executing the `n`-th change, counted from 1.
    pub fn crash_at(&self, n: u64) {
        let mut state = self.0.lock();
        state.crash_at = Some(state.counters.changes + n);
    }

    /// Lets the `n`-th sync fail, counted from 1. Its data will not become durable by later syncs
    /// either.
    pub fn fail_sync(&self, n: u64) {
        let mut state = self.0.lock();
        state.fail_sync_at = Some(state.counters.syncs + n);
    }

    /// Returns whether a sync has failed since the last restart. If so, reads may return data that
    /// is not on the disk.
    pub fn sync_failed(&self) -> bool {
        self.0.lock().sync_failed
    }

    /// Sets whether syncs have no effect, although they report success. A crash test must fail with
    /// this setting, which proves that it can detect lost data.
    pub fn lie_about_sync(&self, lies: bool) {
        self.0.lock().lies = lies;
    }

    /// Simulates a hanging disk: holds back all jobs of `Disk::spawn` until
    /// [`respond`](Self::respond).
    pub fn hang(&self) {
        self.0.lock().held.get_or_insert_default();
    }

    /// Returns how many jobs are held back.
    pub fn held_jobs(&self) -> usize {
        self.0.lock().held.as_ref().map_or(0, Vec::len)
    }

    /// Runs only the oldest job that is held back, as a slow disk does.
    pub fn run_held_job(&self) {
        let job = match &mut self.0.lock().held {
            Some(held) if !held.is_empty() => held.remove(0),
            _ => return,
        };
        job();
    }

    /// Runs all jobs that were held back, and all later ones.
    pub fn respond(&self) {
        let held = self.0.lock().held.take();
        held.into_iter().flatten().for_each(|job| job());
    }

    /// Returns a copy of the disk in its current state, like a backup of the machine.
    pub fn image(&self) -> Self {
        let state = self.0.lock();
        Self(Arc::new(Mutex::new(state.image(state.random))))
    }

    /// Replaces all files by those of an [`image`](Self::image). No process may have one open.
    pub fn restore(&self, image: &Self) {
        let mut state = self.0.lock();
        *state = DiskState {
            device: state.device,
            ..image.0.lock().image(state.random)
        };
    }

    /// Makes a directory appear as a separate file system of this size. It still shares all faults
    /// with the rest of the disk.
    pub fn mount(&self, path: &Path, size: Option<u64>) {
        self.0.lock().mounts.insert(path.into(), size);
    }

    /// Undoes [`mount`](Self::mount). The files stay.
    pub fn unmount(&self, path: &Path) {
        self.0.lock().mounts.remove(path);
    }

    /// Makes the directory `to` a file system of its own in place of `from`, with the same size.
    pub fn move_mount(&self, from: &Path, to: &Path) {
        let mut state = self.0.lock();
        let size = state.mounts.remove(from).flatten();
        state.mounts.insert(to.into(), size);
    }

    /// Returns the mount point of the file system that contains `path`.
    pub fn mount_point(&self, path: &Path) -> PathBuf {
        let state = self.0.lock();
        let innermost = state.mounts.keys().rfind(|point| path.starts_with(point));
        innermost.cloned().unwrap_or_else(|| "/".into())
    }

    /// Returns a number that belongs to one directory, even if that is renamed.
    pub fn inode(&self, directory: &Path) -> io::Result<u64> {
        Ok(self.up()?.find_dir(directory)? as u64)
    }

    /// Starts to record a copy of the disk before each change, so that a test can crash at every
    /// point.
    pub fn record_states(&self) {
        self.0.lock().recorded = Some(Vec::new());
    }

    /// Returns the states that were recorded since the last call, each as a disk of its own.
    pub fn take_states(&self) -> Vec<Self> {
        let recorded = self.0.lock().recorded.as_mut().map(std::mem::take);
        let states = recorded.into_iter().flatten();
        states
            .map(|state| Self(Arc::new(Mutex::new(state))))
            .collect()
    }

    /// Removes an empty directory.
    pub fn remove_dir(&self, path: &Path) -> io::Result<()> {
        let mut state = self.change()?;
        if !state.dirs[state.find_dir(path)?].seen.is_empty() {
            return Err(ErrorKind::DirectoryNotEmpty.into());
        }
        let (parent, name) = state.place(path)?;
        state.change_dir(parent, Renaming::Unset(name));
        Ok(())
    }

    /// Sets the capacity of the disk in bytes.
    pub fn set_capacity(&self, bytes: u64) {
        self.0.lock().capacity = bytes;
    }

    /// Sets the maximum number of files, without directories.
    pub fn set_inodes(&self, files: u64) {
        self.0.lock().inodes = files;
    }

    /// Returns the numbers of operations.
    pub fn counters(&self) -> Counters {
        self.0.lock().counters
    }

    /// Returns whether the power is off.
    pub fn is_down(&self) -> bool {
        self.0.lock().down
    }

    fn up(&self) -> io::Result<MutexGuard<'_, DiskState>> {
        let state = self.0.lock();
        if state.down { Err(off()) } else { Ok(state) }
    }

    /// Returns the state for a change. Counts the change, and crashes if that was planned.
    fn change(&self) -> io::Result<MutexGuard<'_, DiskState>> {
        let mut state = self.up()?;
        match state.condition {
            Device::Healthy => {}
            Device::ReadOnly => return Err(ErrorKind::ReadOnlyFilesystem.into()),
            Device::Dead => return Err(dead()),
        }
        if state.recorded.is_some() {
            let seed = split_mix(&mut state.random);
            let image = state.image(seed);
            state.recorded.get_or_insert_default().push(image);
        }
        state.counters.changes += 1;
        if state.crash_at == Some(state.counters.changes) {
            state.crash();
            return Err(off());
        }
        Ok(state)
    }
}

impl Disk for SimDisk {
    fn open(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        let mut state = self.up()?;
        match state.find(path)? {
            Entry::File(file) => {
                state.read_inode(file);
                Ok(Box::new(SimFile {
                    disk: self.clone(),
                    file,
                    life: state.life,
                }))
            }
            Entry::Dir(_) => Err(ErrorKind::IsADirectory.into()),
        }
    }

    /// The simulated disk is in memory, so every file counts as cached.
    fn open_cached(&self, path: &Path) -> Option<Box<dyn DiskFile>> {
        self.open(path).ok()
    }

    fn create(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        let mut state = self.change()?;
        let (dir, name) = state.place(path)?;
        if state.dirs[dir].seen.contains_key(&name) {
            return Err(ErrorKind::AlreadyExists.into());
        }
        if state.usage.files() >= state.inodes {
            return Err(ErrorKind::StorageFull.into());
        }
        state.files.push(Contents::default());
        let file = state.files.len() - 1;
        state.change_dir(dir, Renaming::Set(name, Entry::File(file)));
        Ok(Box::new(SimFile {
            disk: self.clone(),
            file,
            life: state.life,
        }))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let mut state = self.change()?;
        let entry = state.find(from)?;
        let ((from_dir, from_name), (to_dir, to_name)) = (state.place(from)?, state.place(to)?);
        if from_dir == to_dir {
            state.change_dir(to_dir, Renaming::Move(from_name, to_name, entry));
        } else {
            state.change_dir(to_dir, Renaming::Set(to_name, entry));
            state.change_dir(from_dir, Renaming::Unset(from_name));
        }
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let mut state = self.change()?;
        match state.find(path)? {
            Entry::Dir(_) => Err(ErrorKind::IsADirectory.into()),
            Entry::File(_) => {
                let (dir, name) = state.place(path)?;
                state.change_dir(dir, Renaming::Unset(name));
                Ok(())
            }
        }
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        match self.up()?.find(path) {
            Ok(Entry::Dir(_)) => return Ok(()),
            Ok(Entry::File(_)) => return Err(ErrorKind::NotADirectory.into()),
            Err(_) => {}
        }

        let mut state = self.change()?;
        let mut at = 0;
        for name in names(path)? {
            at = match state.dirs[at].seen.get(&name) {
                Some(Entry::Dir(dir)) => *dir,
                Some(Entry::File(_)) => return Err(ErrorKind::NotADirectory.into()),
                None => {
                    state.dirs.push(Dir::default());
                    let made = state.dirs.len() - 1;
                    state.change_dir(at, Renaming::Set(name, Entry::Dir(made)));
                    made
                }
            };
        }

        Ok(())
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        self.names(path)?.collect()
    }

    fn names(&self, path: &Path) -> io::Result<Names> {
        let mut state = self.up()?;
        let dir = state.find_dir(path)?;
        state.read_name(dir, 0);
        let names: Vec<_> = state.dirs[dir].seen.keys().cloned().collect();
        let disk = self.clone();
        Ok(Box::new(names.into_iter().enumerate().map(
            move |(nth, name)| {
                disk.up()?.read_name(dir, nth);
                Ok(name)
            },
        )))
    }

    fn len(&self, path: &Path) -> io::Result<u64> {
        let mut state = self.up()?;
        match state.find(path)? {
            Entry::File(file) => {
                state.read_inode(file);
                Ok(state.files[file].seen.len() as u64)
            }
            Entry::Dir(_) => Ok(0),
        }
    }

    fn open_dir(&self, path: &Path) -> io::Result<Box<dyn DiskDir>> {
        let state = self.up()?;
        Ok(Box::new(SimDir {
            disk: self.clone(),
            dir: state.find_dir(path)?,
            life: state.life,
        }))
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        let state = self.up()?;
        let mount = state
            .mounts
            .iter()
            .rfind(|(point, _)| path.starts_with(point));
        let total = mount.and_then(|(_, size)| *size).unwrap_or(state.capacity);
        let name = mount
            .iter()
            .flat_map(|(point, _)| point.as_os_str().as_encoded_bytes());
        Ok(Space {
            free: total.saturating_sub(state.usage.bytes()),
            total,
            free_inodes: state.inodes.saturating_sub(state.usage.files()),
            total_inodes: state.inodes,
            device: name.fold(state.device, |hash, byte| {
                hash.wrapping_mul(257).wrapping_add((*byte).into())
            }),
        })
    }

    /// Replaces the cached content of a file by what is durable, unless the file has unsynced
    /// writes. This reveals data that a failed sync has lost.
    fn drop_cache(&self, path: &Path) -> io::Result<()> {
        let mut state = self.up()?;
        if let Entry::File(file) = state.find(path)? {
            state.change_file(file, |contents| {
                if contents.pending.is_empty() {
                    contents.seen = contents.durable.clone();
                    contents.is_evicted = true;
                }
            });
        }
        Ok(())
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Send + Sync>> {
        let mut state = self.up()?;
        if state.locks.insert(path.to_owned()) {
            Ok(Box::new(Locked {
                disk: self.clone(),
                path: path.to_owned(),
                life: state.life,
            }))
        } else {
            Err(io::Error::new(
                ErrorKind::ResourceBusy,
                format!("{} is locked", path.display()),
            ))
        }
    }

    fn spawn(&self, job: Box<dyn FnOnce() + Send>) {
        if let Some(held) = &mut self.0.lock().held {
            held.push(job);
            return;
        }
        job();
    }
}

struct Locked {
    disk: SimDisk,
    path: PathBuf,
    life: u64,
}

impl Drop for Locked {
    fn drop(&mut self) {
        let mut state = self.disk.0.lock();
        if state.life == self.life {
            state.locks.remove(&self.path);
        }
    }
}

struct SimDir {
    disk: SimDisk,
    dir: usize,
    life: u64,
}

impl DiskDir for SimDir {
    fn sync(&self) -> io::Result<()> {
        if self.disk.up()?.condition == Device::ReadOnly {
            return Ok(());
        }
        let mut state = self.disk.change()?;
        if state.life != self.life {
            return Err(off());
        }
        let synced = state.sync();
        let dir = &mut state.dirs[self.dir];
        match synced {
            Synced::Lie => {}
            Synced::Fail => {
                dir.pending.clear();
                return Err(broken());
            }
            Synced::Done => {
                for renaming in std::mem::take(&mut dir.pending) {
                    renaming.apply(&mut dir.durable);
                }
            }
        }

        Ok(())
    }
}

struct SimFile {
    disk: SimDisk,
    file: usize,
    life: u64,
}

impl SimFile {
    fn alive<'a>(&self, state: MutexGuard<'a, DiskState>) -> io::Result<MutexGuard<'a, DiskState>> {
        if state.life == self.life {
            Ok(state)
        } else {
            Err(off())
        }
    }
}

/// Fails if the `length` bytes at `offset` include the bad sector of the file.
fn check_readable(contents: &Contents, offset: u64, length: usize) -> io::Result<()> {
    let range = offset..offset + length as u64;
    if contents.bad_sector.is_some_and(|bad| range.contains(&bad)) {
        return Err(io::Error::other("unreadable sector"));
    }
    Ok(())
}

/// Fills `out` with the bytes of `contents` from `offset`.
fn copy_range(contents: &[u8], out: &mut [u8], offset: u64) -> io::Result<()> {
    let from = offset as usize;
    let found = contents.get(from..from + out.len());
    out.copy_from_slice(found.ok_or(ErrorKind::UnexpectedEof)?);
    Ok(())
}

impl DiskFile for SimFile {
    fn read_at(&self, out: &mut [u8], offset: u64) -> io::Result<()> {
        let mut state = self.alive(self.disk.up()?)?;
        if state.condition == Device::Dead && state.files[self.file].is_evicted {
            return Err(dead());
        }
        state.seeks += u64::from(state.files[self.file].is_evicted);
        let contents = &mut state.files[self.file];
        check_readable(contents, offset, out.len())?;
        contents.is_evicted = false;
        copy_range(&contents.seen, out, offset)
    }

    fn read_uncached_at(&self, out: &mut [u8], offset: u64) -> io::Result<()> {
        let mut state = self.alive(self.disk.up()?)?;
        state.seeks += 1;
        if state.condition == Device::Dead {
            return Err(dead());
        }
        let contents = &state.files[self.file];
        check_readable(contents, offset, out.len())?;
        // Like a direct read on Linux, this sees writes that are not synced yet.
        if contents.pending.is_empty() {
            copy_range(&contents.durable, out, offset)
        } else {
            copy_range(&contents.seen, out, offset)
        }
    }

    /// The simulated disk is in memory, so all data counts as cached.
    fn read_cached_at(&self, out: &mut [u8], offset: u64) -> bool {
        self.read_at(out, offset).is_ok()
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        let mut state = self.alive(self.disk.change()?)?;
        state.counters.writes += 1;
        let end = offset as usize + bytes.len();
        let growth = end.saturating_sub(state.files[self.file].seen.len()) as u64;
        if growth > 0 && state.usage.bytes() + growth > state.capacity {
            return Err(ErrorKind::StorageFull.into());
        }
        let change = Change::Write(offset as usize, bytes.to_vec());
        state.change_file(self.file, |contents| contents.apply(change));
        Ok(())
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        let mut state = self.alive(self.disk.change()?)?;
        let change = Change::SetLen(bytes as usize);
        state.change_file(self.file, |contents| contents.apply(change));
        Ok(())
    }

    fn len(&self) -> io::Result<u64> {
        Ok(self.alive(self.disk.up()?)?.files[self.file].seen.len() as u64)
    }

    fn sync_data(&self) -> io::Result<()> {
        let state = self.alive(self.disk.up()?)?;
        if state.condition == Device::ReadOnly && state.files[self.file].pending.is_empty() {
            return Ok(());
        }
        drop(state);
        let mut state = self.alive(self.disk.change()?)?;
        let synced = state.sync();
        let contents = &mut state.files[self.file];
        match synced {
            Synced::Lie => {}
            Synced::Fail => {
                contents.pending.clear();
                return Err(broken());
            }
            Synced::Done => {
                for change in std::mem::take(&mut contents.pending) {
                    change.apply(&mut contents.durable);
                }
            }
        }

        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn path(text: &str) -> PathBuf {
        PathBuf::from(text)
    }

    /// Creates, writes and renames a file with each of 64 seeds, and returns the possible results
    /// after a crash. The arguments select the syncs.
    fn outcomes(sync_file: bool, sync_names: bool) -> BTreeSet<&'static str> {
        let outcome = |seed| {
            let disk = SimDisk::new(seed);
            let file = disk.create(&path("/new")).unwrap();
            file.write_at(&[7; 1000], 0).unwrap();
            if sync_file {
                file.sync_data().unwrap();
            }
            disk.rename(&path("/new"), &path("/name")).unwrap();
            if sync_names {
                disk.sync_dir(&path("/")).unwrap();
            }
            disk.crash();
            assert!(disk.list(&path("/")).is_err() && disk.is_down());
            disk.restart();
            assert!(file.len().is_err(), "handles must be invalid after a crash");
            match platform::disk::read(&disk, &path("/name")) {
                Err(_) => "none",
                Ok(bytes) if bytes == [7; 1000] => "whole",
                Ok(_) => "torn",
            }
        };

        (0..64).map(outcome).collect()
    }

    #[test]
    fn syncs_make_content_and_names_durable() {
        assert_eq!(outcomes(false, false), ["none", "torn", "whole"].into());
        assert_eq!(outcomes(true, false), ["none", "whole"].into());
        assert_eq!(outcomes(false, true), ["torn", "whole"].into());
        assert_eq!(outcomes(true, true), ["whole"].into());
    }

    #[test]
    fn failed_sync_is_not_repaired_by_the_next() {
        let disk = SimDisk::new(1);
        let file = disk.create(&path("/f")).unwrap();
        disk.sync_dir(&path("/")).unwrap();
        file.write_at(b"bytes", 0).unwrap();
        disk.fail_sync(1);
        assert!(file.sync_data().is_err());
        file.sync_data().unwrap();
        assert_eq!(platform::disk::read(&disk, &path("/f")).unwrap(), b"bytes");
        disk.drop_cache(&path("/f")).unwrap();
        assert_eq!(platform::disk::read(&disk, &path("/f")).unwrap(), b"");
    }

    #[test]
    fn disk_has_locks_capacity_and_counters() {
        let disk = SimDisk::new(1);
        let guard = disk.lock(&path("/d")).unwrap();
        assert!(disk.lock(&path("/d")).is_err());
        disk.crash_at(2);
        let file = disk.create(&path("/f")).unwrap();
        assert!(file.write_at(b"x", 0).is_err() && disk.is_down());
        disk.restart();
        let _second = disk.lock(&path("/d")).unwrap();
        drop(guard);
        assert!(
            disk.lock(&path("/d")).is_err(),
            "a guard from before the crash must not release the lock"
        );
        disk.set_capacity(3);
        let file = disk.create(&path("/g")).unwrap();
        assert_eq!(
            file.write_at(b"four", 0).unwrap_err().kind(),
            ErrorKind::StorageFull
        );
        file.write_at(b"abc", 0).unwrap();
        let space = disk.space(&path("/")).unwrap();
        assert_eq!((space.free, space.total), (0, 3));
        disk.set_inodes(1);
        assert_eq!(disk.space(&path("/")).unwrap().free_inodes, 0);
        assert!(
            disk.create(&path("/h")).is_err(),
            "there must be no free inode"
        );
        assert!(disk.corrupt(&path("/g"), 0) && !disk.corrupt(&path("/g"), 3));
        assert_eq!(
            disk.counters(),
            Counters {
                changes: 6,
                syncs: 0,
                writes: 2
            }
        );
    }
}
