//! Simulated machines with a disk and a process each, which can lose power.
//!
//! A process accesses the disk of its machine through [`Fenced`]. When the process ends (killed or
//! by a power failure), all further access through it fails. So remaining tasks of an old process
//! cannot change the disk of the next one. A kill leaves the disk as it is. A power failure
//! discards what was not synced (see `simio::sim_disk`).
//!
//! [`Power::cut_at_change`] cuts the power of some machines at the n-th change of any of their
//! disks. So a crash can happen between any two steps.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Weak};
use std::time::Duration;

use platform::disk::file_systems::{DirectoryId, FileSystems, MountEntry};
use platform::disk::{Disk, DiskDir, DiskFile, Names, Space};
use platform::sync::{Mutex, watch};
use simio::sim_disk::SimDisk;

use crate::mounts::{Anchor, MountFault, Mounts};
use crate::process_id::ProcessId;
use crate::recorder::Recorder;

/// A process of a machine, from its start to its end.
pub struct Process {
    over: watch::Sender<bool>,
    /// Guards of directory locks. They are released when the process ends, even if some of its
    /// tasks still exist.
    locks: Mutex<Vec<Weak<Lock>>>,
}

type Lock = Mutex<Option<Box<dyn Send + Sync>>>;

impl Process {
    /// Returns a process that runs, or has already ended if `over` is set.
    pub(crate) fn new(over: bool) -> Arc<Self> {
        Arc::new(Self {
            over: watch::Sender::new(over),
            locks: Mutex::default(),
        })
    }

    /// Returns whether the process has ended.
    pub fn is_over(&self) -> bool {
        self.over.get()
    }

    /// Waits until the process has ended.
    pub async fn ended(&self) {
        // This cannot fail, because `self` contains the sender.
        self.over.subscribe().wait_for(|over| *over).await.ok();
    }

    /// Runs a task that ends with this process.
    pub(crate) fn spawn(self: &Arc<Self>, task: impl Future<Output = ()> + Send + 'static) {
        let process = self.clone();
        tokio::spawn(async move {
            tokio::select! {
                biased;
                () = process.ended() => {}
                () = task => {}
            }
        });
    }

    pub(crate) fn end(&self) {
        self.over.send_replace(true);
        for guard in self
            .locks
            .lock()
            .drain(..)
            .filter_map(|guard| guard.upgrade())
        {
            guard.lock().take();
        }
    }
}

struct Machine {
    disk: SimDisk,
    mounts: Mounts,
    process: Mutex<Arc<Process>>,
    /// Time that each job of the disk takes.
    disk_time: Mutex<Duration>,
    seek_time: Mutex<Duration>,
}

/// All machines.
pub struct Power {
    machines: BTreeMap<ProcessId, Machine>,
    fuse: Mutex<Option<Fuse>>,
    recorder: Recorder,
}

struct Fuse {
    left: u64,
    machines: Vec<ProcessId>,
}

impl Power {
    /// Creates these machines, all off. `seed` determines what their disks lose in crashes.
    pub fn new(
        machines: impl IntoIterator<Item = ProcessId>,
        seed: u64,
        disk_time: Duration,
        recorder: Recorder,
    ) -> Arc<Self> {
        let machine = |(nth, who)| {
            let machine = Machine {
                disk: SimDisk::new(seed.wrapping_mul(31).wrapping_add(nth)),
                mounts: Mounts::default(),
                process: Mutex::new(Process::new(true)),
                disk_time: Mutex::new(disk_time),
                seek_time: Mutex::default(),
            };
            (who, machine)
        };
        Arc::new(Self {
            machines: (0..).zip(machines).map(machine).collect(),
            fuse: Mutex::default(),
            recorder,
        })
    }

    /// Returns all machines: gateways, coordinators, then the nodes.
    pub fn all(&self) -> Vec<ProcessId> {
        self.machines.keys().copied().collect()
    }

    /// Returns the disk for direct access, to inject faults and to check its contents.
    pub fn disk(&self, who: ProcessId) -> &SimDisk {
        &self.machines[&who].disk
    }

    /// Returns the faults of the file systems of a machine.
    pub fn mounts(&self, who: ProcessId) -> &Mounts {
        &self.machines[&who].mounts
    }

    /// Sets the time that each further job of a disk takes, however often it syncs.
    pub fn set_disk_time(&self, who: ProcessId, time: Duration) {
        *self.machines[&who].disk_time.lock() = time;
    }

    /// Turns the disks below `/mnt` into hard disks. Each disk runs one job at a time, and is then
    /// busy for the seeks of that job. Each new process begins with a cold cache.
    pub fn set_seek_time(&self, who: ProcessId, time: Duration) {
        *self.machines[&who].seek_time.lock() = time;
    }

    /// Returns the current or last process of a machine.
    pub fn process(&self, who: ProcessId) -> Arc<Process> {
        self.machines[&who].process.lock().clone()
    }

    /// Ends the process of a machine and starts a new one. Returns it with its access to the disk.
    pub fn boot(self: &Arc<Self>, who: ProcessId) -> (Arc<Process>, Arc<dyn Disk>) {
        let machine = &self.machines[&who];
        machine.process.lock().end();
        machine.mounts.close_all();
        if machine.disk.is_down() {
            machine.disk.restart();
        }
        machine.disk.make_cold();
        let process = Process::new(false);
        *machine.process.lock() = process.clone();
        let disk = self.access(who, &process, Path::new("/"));
        (process, disk)
    }

    /// Returns a process's handle to its disk. Jobs submitted through it wait while the file system
    /// at the path `place` hangs.
    pub(crate) fn access(
        self: &Arc<Self>,
        who: ProcessId,
        process: &Arc<Process>,
        place: &Path,
    ) -> Arc<dyn Disk> {
        Arc::new(self.fence(who, process, place))
    }

    /// Returns a process's access to the mounts of its machine.
    pub(crate) fn file_systems(
        self: &Arc<Self>,
        who: ProcessId,
        process: &Arc<Process>,
    ) -> Arc<dyn FileSystems> {
        Arc::new(self.fence(who, process, Path::new("/")))
    }

    fn fence(self: &Arc<Self>, who: ProcessId, process: &Arc<Process>, place: &Path) -> Fenced {
        Fenced {
            disk: self.disk(who).clone(),
            process: process.clone(),
            power: self.clone(),
            who,
            place: place.into(),
            head: Arc::default(),
            anchor: None,
        }
    }

    /// Ends the process without changing the disk, like `kill -9`.
    pub fn kill(&self, who: ProcessId) {
        self.process(who).end();
        self.mounts(who).close_all();
        self.recorder.ended(who, "killed");
    }

    /// Cuts the power of some machines at once.
    pub fn cut(&self, machines: &[ProcessId]) {
        for who in machines {
            self.machines[who].disk.crash();
            self.process(*who).end();
            self.mounts(*who).close_all();
            self.recorder.ended(*who, "no power");
        }
    }

    /// Cuts the power of `machines` at the `n`-th change of any of their disks, counted from 1.
    /// That change is not executed.
    pub fn cut_at_change(&self, machines: &[ProcessId], n: u64) {
        *self.fuse.lock() = Some(Fuse {
            left: n,
            machines: machines.to_vec(),
        });
    }

    /// Cancels the planned power failure.
    pub fn disarm(&self) {
        *self.fuse.lock() = None;
    }

    /// Counts a change of `who`'s disk, and cuts the power if it is the chosen one.
    fn before_change(&self, who: ProcessId) {
        let mut fuse = self.fuse.lock();
        let Some(active) = fuse.as_mut().filter(|fuse| fuse.machines.contains(&who)) else {
            return;
        };
        active.left -= 1;
        if active.left == 0 {
            let machines = std::mem::take(&mut active.machines);
            *fuse = None;
            drop(fuse);
            self.cut(&machines);
        }
    }
}

/// Access of one process to the disk of its machine.
#[derive(Clone)]
struct Fenced {
    disk: SimDisk,
    process: Arc<Process>,
    power: Arc<Power>,
    who: ProcessId,
    /// Jobs submitted through this handle wait while the file system at this path hangs.
    place: Arc<Path>,
    /// The disk head. A job holds this lock during its seeks, so that a simulated hard disk runs
    /// one job at a time.
    head: Arc<tokio::sync::Mutex<()>>,
    /// The open directory in which paths are resolved, if there is one.
    anchor: Option<Arc<Anchor>>,
}

impl Fenced {
    fn mounts(&self) -> &Mounts {
        self.power.mounts(self.who)
    }

    /// Returns the path in the machine's disk to which a caller's path leads.
    fn locate<'a>(&self, path: &'a Path) -> Cow<'a, Path> {
        match &self.anchor {
            Some(anchor) => anchor.locate(path),
            None => Cow::Borrowed(path),
        }
    }

    fn open_fence(&self) -> io::Result<()> {
        if self.process.is_over() {
            Err(io::Error::other("the process has ended"))
        } else {
            Ok(())
        }
    }

    fn change(&self, path: &Path) -> io::Result<&SimDisk> {
        self.open_fence()?;
        self.mounts().change(path)?;
        self.sync(path)
    }

    /// Unlike a change, a sync succeeds on a read-only file system.
    fn sync(&self, path: &Path) -> io::Result<&SimDisk> {
        self.open_fence()?;
        self.power.before_change(self.who);
        self.look(path)
    }

    fn look(&self, path: &Path) -> io::Result<&SimDisk> {
        self.open_fence()?;
        self.mounts().read(path)?;
        Ok(&self.disk)
    }

    fn fenced(&self, path: &Path, file: Box<dyn DiskFile>) -> Box<dyn DiskFile> {
        Box::new(FencedFile {
            file,
            path: path.into(),
            fence: self.clone(),
        })
    }
}

impl FileSystems for Fenced {
    fn resolve(&self, path: &Path) -> PathBuf {
        path.into()
    }

    fn mount_of(&self, resolved: &Path) -> io::Result<MountEntry> {
        self.open_fence()?;
        let point = self.disk.mount_point(resolved);
        Ok(MountEntry {
            id: self.disk.inode(&point)?,
            point,
            is_whole: true,
        })
    }

    fn identify(&self, directory: &Path) -> io::Result<DirectoryId> {
        let disk = self.look(directory)?;
        Ok(DirectoryId {
            inode: disk.inode(directory)?,
            file_system: disk.file_system(directory)?,
        })
    }

    fn entries(&self, directory: &Path, limit: usize) -> io::Result<Vec<String>> {
        self.names(directory)?.take(limit).collect()
    }

    fn required_owner(&self, directory: &Path) -> Option<String> {
        let is_denied = self.mounts().fault(directory) == Some(MountFault::NotOwned);
        is_denied.then(|| "999:999".into())
    }

    fn anchor(&self, directory: &Path) -> io::Result<(Arc<dyn Disk>, DirectoryId)> {
        let id = self.identify(directory)?;
        // The jobs are those of the data node, so they also wait if only its directory is frozen.
        let place = directory.join("kvfs");
        let anchored = Self {
            anchor: Some(self.mounts().anchor(directory)),
            ..self.power.fence(self.who, &self.process, &place)
        };
        Ok((Arc::new(anchored), id))
    }
}

impl Disk for Fenced {
    fn open(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        let at = self.locate(path);
        Ok(self.fenced(path, self.look(&at)?.open(&at)?))
    }

    fn create(&self, path: &Path) -> io::Result<Box<dyn DiskFile>> {
        let at = self.locate(path);
        Ok(self.fenced(path, self.change(&at)?.create(&at)?))
    }

    fn rename(&self, from: &Path, to: &Path) -> io::Result<()> {
        let to = self.locate(to);
        self.change(&to)?.rename(&self.locate(from), &to)?;
        self.power.recorder.renamed(self.who, &to);
        Ok(())
    }

    fn remove(&self, path: &Path) -> io::Result<()> {
        let at = self.locate(path);
        self.change(&at)?.remove(&at)?;
        self.power.recorder.removed(self.who, &at);
        Ok(())
    }

    /// Removes the directories too, as the real disk does. The power can fail at each step.
    fn remove_all(&self, path: &Path) -> io::Result<()> {
        for entry in self.list(path)?.iter().map(|name| path.join(name)) {
            self.remove(&entry).or_else(|_| self.remove_all(&entry))?;
        }
        let at = self.locate(path);
        self.change(&at)?.remove_dir(&at)
    }

    fn create_dir_all(&self, path: &Path) -> io::Result<()> {
        let at = self.locate(path);
        if !self.look(&at)?.exists(&at) {
            self.mounts().change(&at)?;
        }
        self.sync(&at)?.create_dir_all(&at)
    }

    fn list(&self, path: &Path) -> io::Result<Vec<String>> {
        let at = self.locate(path);
        self.look(&at)?.list(&at)
    }

    fn names(&self, path: &Path) -> io::Result<Names> {
        let at = self.locate(path);
        let names = self.look(&at)?.names(&at)?;
        let (fence, path) = (self.clone(), path.to_owned());
        Ok(Box::new(names.map(move |name| {
            fence.look(&fence.locate(&path)).and(name)
        })))
    }

    fn len(&self, path: &Path) -> io::Result<u64> {
        let at = self.locate(path);
        self.look(&at)?.len(&at)
    }

    fn open_dir(&self, path: &Path) -> io::Result<Box<dyn DiskDir>> {
        let at = self.locate(path);
        Ok(Box::new(FencedDir {
            dir: self.look(&at)?.open_dir(&at)?,
            path: path.to_path_buf(),
            fence: self.clone(),
        }))
    }

    fn space(&self, path: &Path) -> io::Result<Space> {
        let at = self.locate(path);
        self.mounts().space(self.look(&at)?, &at)
    }

    fn drop_cache(&self, path: &Path) -> io::Result<()> {
        let at = self.locate(path);
        self.look(&at)?.drop_cache(&at)
    }

    fn lock(&self, path: &Path) -> io::Result<Box<dyn Send + Sync>> {
        let at = self.locate(path);
        let guard = Arc::new(Mutex::new(Some(self.look(&at)?.lock(&at)?)));
        self.process.locks.lock().push(Arc::downgrade(&guard));
        Ok(Box::new(guard))
    }

    fn spawn(&self, job: Box<dyn FnOnce() + Send>) {
        let machine = &self.power.machines[&self.who];
        let time = match machine.mounts.fault(&self.locate(&self.place)) {
            Some(MountFault::Slow(time)) => time,
            _ => *machine.disk_time.lock(),
        };
        let seek_time = *machine.seek_time.lock();
        let fence = self.clone();
        let job = move || fence.mounts().run(&fence.locate(&fence.place), job);
        if !seek_time.is_zero() && self.place.starts_with("/mnt") {
            let (head, disk) = (self.head.clone(), self.disk.clone());
            tokio::spawn(async move {
                let _busy = head.lock().await;
                let before = disk.seeks();
                job();
                tokio::time::sleep(time + seek_time * (disk.seeks() - before) as u32).await;
            });
            return;
        }
        if time.is_zero() {
            return job();
        }
        tokio::spawn(async move {
            tokio::time::sleep(time).await;
            job();
        });
    }
}

struct FencedDir {
    dir: Box<dyn DiskDir>,
    path: PathBuf,
    fence: Fenced,
}

impl DiskDir for FencedDir {
    fn sync(&self) -> io::Result<()> {
        let at = self.fence.locate(&self.path);
        self.fence.sync(&at)?;
        self.fence.mounts().sync(&at)?;
        self.dir.sync()?;
        self.fence.power.recorder.synced(self.fence.who, &at);
        Ok(())
    }
}

struct FencedFile {
    file: Box<dyn DiskFile>,
    path: PathBuf,
    fence: Fenced,
}

impl FencedFile {
    fn place(&self) -> Cow<'_, Path> {
        self.fence.locate(&self.path)
    }
}

impl DiskFile for FencedFile {
    fn read_at(&self, out: &mut [u8], offset: u64) -> io::Result<()> {
        self.fence.look(&self.place())?;
        self.file.read_at(out, offset)?;
        self.fence.mounts().garble(&self.place(), out);
        Ok(())
    }

    fn read_uncached_at(&self, out: &mut [u8], offset: u64) -> io::Result<()> {
        self.fence.look(&self.place())?;
        self.file.read_uncached_at(out, offset)?;
        self.fence.mounts().garble(&self.place(), out);
        Ok(())
    }

    fn write_at(&self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.fence.change(&self.place())?;
        let end = offset + bytes.len() as u64;
        self.fence
            .mounts()
            .grow(&self.place(), self.file.len()?, end)?;
        self.file.write_at(bytes, offset)
    }

    fn set_len(&self, bytes: u64) -> io::Result<()> {
        self.fence.change(&self.place())?;
        self.file.set_len(bytes)
    }

    fn len(&self) -> io::Result<u64> {
        self.fence.look(&self.place())?;
        self.file.len()
    }

    fn sync_data(&self) -> io::Result<()> {
        self.fence.sync(&self.place())?;
        self.fence.mounts().sync(&self.place())?;
        self.file.sync_data()
    }
}
