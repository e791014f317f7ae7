//! Faults of single file systems of a simulated machine. They persist across restarts. A job is a
//! piece of blocking disk work that a process submits.

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use platform::Disk;
use platform::disk::Space;
use platform::sync::Mutex;

/// A fault of the file system at a mount point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MountFault {
    /// All changes fail with `EROFS`.
    ReadOnly,
    /// All changes fail with `EACCES`, as on a new file system that belongs to root.
    NotOwned,
    /// All calls fail with `EIO`.
    Dead,
    /// Writes succeed, but each sync fails with `EIO`.
    FailsSyncs,
    /// No call returns.
    Hanging,
    /// Jobs that are submitted for this path or one below it never return. Jobs for other paths can
    /// still read the files there. So a data node with this fault passes the checks at startup and
    /// hangs afterwards, as on a frozen file system.
    Frozen,
    /// The file system reports this many free bytes, and refuses to grow a file by more.
    Full(u64),
    /// The file system reports this total size, and subtracts its own files from that to get the
    /// free space.
    Small(u64),
    /// Growing a file beyond this number of bytes fails with `EFBIG`.
    LargestFile(u64),
    /// Reads of at least this many bytes return wrong data.
    Misreads(usize),
    /// Each job takes this long, instead of the usual time of the machine's disks.
    Slow(Duration),
}

type Job = Box<dyn FnOnce() + Send>;

/// The faults of one machine.
#[derive(Default)]
pub struct Mounts {
    faults: Mutex<BTreeMap<PathBuf, MountFault>>,
    /// The jobs that wait for a hanging file system.
    held: Mutex<Vec<(PathBuf, Job)>>,
    anchors: Mutex<Vec<Weak<Anchor>>>,
    /// The paths at which a test has mounted or unmounted a disk.
    points: Mutex<BTreeSet<PathBuf>>,
}

/// A directory that a process has open.
pub(crate) struct Anchor {
    /// The path at which it was opened.
    root: PathBuf,
    /// Its path after its disk has been unmounted.
    moved_to: Mutex<Option<PathBuf>>,
}

impl Anchor {
    /// Returns where a path below the directory leads now.
    pub(crate) fn locate<'a>(&self, path: &'a Path) -> Cow<'a, Path> {
        let moved_to = self.moved_to.lock();
        let place = moved_to.as_ref().and_then(|to| moved(path, &self.root, to));
        place.map_or(Cow::Borrowed(path), Cow::Owned)
    }
}

impl Mounts {
    /// Lets the file system at `path` fail.
    pub fn fail(&self, path: &Path, fault: MountFault) {
        self.faults.lock().insert(path.into(), fault);
    }

    /// Ends all faults.
    pub fn mend(&self) {
        self.faults.lock().clear();
        self.run_held();
    }

    /// Ends the fault of the file system at `path`.
    pub fn mend_at(&self, path: &Path) {
        self.faults.lock().remove(path);
        self.run_held();
    }

    /// Records that the running process opens a directory.
    pub(crate) fn anchor(&self, root: &Path) -> Arc<Anchor> {
        let anchor = Arc::new(Anchor {
            root: root.into(),
            moved_to: Mutex::default(),
        });
        let mut anchors = self.anchors.lock();
        anchors.retain(|anchor| anchor.strong_count() > 0);
        anchors.push(Arc::downgrade(&anchor));
        anchor
    }

    /// Records that the process has ended, which closes its directories.
    pub(crate) fn close_all(&self) {
        self.anchors.lock().clear();
    }

    /// Returns whether the file system at `point` has an open directory or a waiting job.
    pub(crate) fn is_busy(&self, point: &Path) -> bool {
        let is_there = |anchor: &Arc<Anchor>| anchor.locate(&anchor.root).starts_with(point);
        let is_open = self.open_anchors().iter().any(is_there);
        let held = self.held.lock();
        is_open || held.iter().any(|(path, _)| path.starts_with(point))
    }

    /// Lets the faults, the waiting jobs and the open directories of a disk follow that disk.
    pub(crate) fn move_disk(&self, from: &Path, to: &Path) {
        let follow = |path: PathBuf| moved(&path, from, to).unwrap_or(path);
        let faults = std::mem::take(&mut *self.faults.lock()).into_iter();
        *self.faults.lock() = faults.map(|(path, fault)| (follow(path), fault)).collect();
        for (path, _) in self.held.lock().iter_mut() {
            *path = follow(std::mem::take(path));
        }
        for anchor in self.open_anchors() {
            let place = follow(anchor.locate(&anchor.root).into_owned());
            *anchor.moved_to.lock() = Some(place).filter(|place| *place != anchor.root);
        }
    }

    /// Records that a test decides what is mounted at `point`.
    pub(crate) fn add_point(&self, point: &Path) {
        self.points.lock().insert(point.into());
    }

    /// Returns the point of [`Self::add_point`] that contains `path`.
    pub(crate) fn point_above(&self, path: &Path) -> Option<PathBuf> {
        let points = self.points.lock();
        points.iter().find(|point| path.starts_with(point)).cloned()
    }

    fn open_anchors(&self) -> Vec<Arc<Anchor>> {
        let anchors = self.anchors.lock();
        anchors.iter().filter_map(Weak::upgrade).collect()
    }

    fn run_held(&self) {
        let held = std::mem::take(&mut *self.held.lock());
        for (path, job) in held {
            self.run(&path, job);
        }
    }

    /// Runs a job that uses `path`, as soon as the file system there does not hang.
    pub(crate) fn run(&self, path: &Path, job: Job) {
        if matches!(
            self.fault(path),
            Some(MountFault::Hanging | MountFault::Frozen)
        ) {
            self.held.lock().push((path.into(), job));
        } else {
            job();
        }
    }

    pub(crate) fn fault(&self, path: &Path) -> Option<MountFault> {
        let faults = self.faults.lock();
        let found = faults.iter().find(|(point, _)| path.starts_with(point));
        found.map(|(_, fault)| *fault)
    }

    /// Returns the space that the file system at `path` reports.
    pub(crate) fn space(&self, disk: &dyn Disk, path: &Path) -> io::Result<Space> {
        let mut space = disk.space(path)?;
        let faults = self.faults.lock();
        match faults.iter().find(|(point, _)| path.starts_with(point)) {
            Some((_, MountFault::Full(free))) => space.free = *free,
            Some((point, MountFault::Small(size))) => {
                space.total = *size;
                space.free = size.saturating_sub(used_bytes(disk, point));
            }
            _ => {}
        }
        Ok(space)
    }

    /// Returns the error that a read of `path` gets, if any.
    ///
    /// # Panics
    /// If the file system hangs. Jobs that are submitted for it are held back and never get here,
    /// so the caller runs outside such a job. In production it would block unrelated work.
    pub(crate) fn read(&self, path: &Path) -> io::Result<()> {
        match self.fault(path) {
            Some(MountFault::Dead) => Err(io::Error::other("Input/output error")),
            Some(MountFault::Hanging) => panic!("the process hangs on {}", path.display()),
            _ => Ok(()),
        }
    }

    /// Corrupts the result of a read, if the file system has that fault.
    pub(crate) fn garble(&self, path: &Path, bytes: &mut [u8]) {
        if matches!(self.fault(path), Some(MountFault::Misreads(from)) if bytes.len() >= from) {
            bytes.iter_mut().for_each(|byte| *byte ^= 1);
        }
    }

    /// Returns the error that a change of `path` gets, if any.
    pub(crate) fn change(&self, path: &Path) -> io::Result<()> {
        match self.fault(path) {
            Some(MountFault::ReadOnly) => Err(ErrorKind::ReadOnlyFilesystem.into()),
            Some(MountFault::NotOwned) => Err(ErrorKind::PermissionDenied.into()),
            _ => self.read(path),
        }
    }

    /// Returns the error that a sync of `path` gets, beyond those of a read.
    pub(crate) fn sync(&self, path: &Path) -> io::Result<()> {
        match self.fault(path) {
            Some(MountFault::FailsSyncs) => Err(io::Error::other("Input/output error")),
            _ => Ok(()),
        }
    }

    /// Returns the error of a write that ends at byte `end` of a file with this `length`.
    pub(crate) fn grow(&self, path: &Path, length: u64, end: u64) -> io::Result<()> {
        match self.fault(path) {
            Some(MountFault::Full(free)) if end > length + free => {
                Err(ErrorKind::StorageFull.into())
            }
            Some(MountFault::LargestFile(limit)) if end > limit => {
                Err(ErrorKind::FileTooLarge.into())
            }
            _ => Ok(()),
        }
    }
}

/// Returns the new form of `path` if it is in the directory that has moved.
fn moved(path: &Path, from: &Path, to: &Path) -> Option<PathBuf> {
    let below = path.strip_prefix(from).ok()?;
    Some(to.iter().chain(below).collect())
}

/// Returns the length of a file, or of all files below a directory.
pub fn used_bytes(disk: &dyn Disk, path: &Path) -> u64 {
    match disk.list(path) {
        Ok(names) => names
            .iter()
            .map(|name| used_bytes(disk, &path.join(name)))
            .sum(),
        Err(_) => disk.len(path).unwrap_or(0),
    }
}
