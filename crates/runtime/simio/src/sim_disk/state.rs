//! The visible and the durable state of a simulated disk, and the effect of a crash.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::path::{Component, Path, PathBuf};

use super::usage::Usage;
use super::{Counters, Device};
use crate::entropy::split_mix;

/// Size of the units that a crash keeps or loses.
const SECTOR_BYTES: usize = 512;

pub(super) struct DiskState {
    pub(super) dirs: Vec<Dir>,
    pub(super) files: Vec<Contents>,
    pub(super) usage: Usage,
    pub(super) locks: BTreeSet<PathBuf>,
    /// Number of crashes. Handles from before the last crash are invalid.
    pub(super) life: u64,
    pub(super) down: bool,
    pub(super) condition: Device,
    pub(super) capacity: u64,
    pub(super) inodes: u64,
    /// The mount points, and the sizes that they report in place of the capacity.
    pub(super) mounts: BTreeMap<PathBuf, Option<u64>>,
    pub(super) random: u64,
    /// Identifies the disk.
    pub(super) device: u64,
    pub(super) counters: Counters,
    pub(super) seeks: u64,
    pub(super) crash_at: Option<u64>,
    pub(super) fail_sync_at: Option<u64>,
    pub(super) sync_failed: bool,
    pub(super) lies: bool,
    /// Jobs that are held back while the disk hangs. `None` if it responds.
    pub(super) held: Option<Vec<Job>>,
    /// The state before each change. `None` if these are not recorded.
    pub(super) recorded: Option<Vec<DiskState>>,
}

/// A job for [`platform::disk::Disk::spawn`].
pub(super) type Job = Box<dyn FnOnce() + Send>;

#[derive(Clone, Copy, PartialEq)]
pub(super) enum Entry {
    Dir(usize),
    File(usize),
}

#[derive(Clone, Default)]
pub(super) struct Dir {
    pub(super) seen: BTreeMap<String, Entry>,
    pub(super) durable: BTreeMap<String, Entry>,
    pub(super) pending: Vec<Renaming>,
    /// The position of the first name that is not in the cache.
    pub(super) cold_from: Option<usize>,
}

#[derive(Clone)]
pub(super) enum Renaming {
    Set(String, Entry),
    Unset(String),
    Move(String, String, Entry),
}

#[derive(Clone, Default)]
pub(super) struct Contents {
    pub(super) seen: Vec<u8>,
    pub(super) durable: Vec<u8>,
    pub(super) pending: Vec<Change>,
    /// Reads that include the byte at this position fail.
    pub(super) bad_sector: Option<u64>,
    /// Whether the content has been dropped from the page cache, so that the next read needs the
    /// device.
    pub(super) is_evicted: bool,
    pub(super) is_inode_cold: bool,
}

#[derive(Clone)]
pub(super) enum Change {
    Write(usize, Vec<u8>),
    SetLen(usize),
}

/// Result of a sync.
pub(super) enum Synced {
    Done,
    Fail,
    Lie,
}

impl DiskState {
    pub(super) fn new(seed: u64) -> Self {
        Self {
            dirs: vec![Dir::default()],
            files: Vec::new(),
            usage: Usage::default(),
            locks: BTreeSet::new(),
            life: 0,
            down: false,
            condition: Device::Healthy,
            capacity: 1 << 40,
            inodes: 1 << 32,
            mounts: BTreeMap::new(),
            random: seed,
            device: seed,
            counters: Counters::default(),
            seeks: 0,
            crash_at: None,
            fail_sync_at: None,
            sync_failed: false,
            lies: false,
            held: None,
            recorded: None,
        }
    }

    /// Returns a copy of the disk. `seed` determines which unsynced changes the copy loses in a
    /// crash.
    pub(super) fn image(&self, seed: u64) -> Self {
        let named: BTreeSet<usize> = self.dirs.iter().flat_map(Dir::files).collect();
        let copy = |(file, contents): (usize, &Contents)| {
            if named.contains(&file) {
                contents.clone()
            } else {
                Contents::default()
            }
        };
        Self {
            dirs: self.dirs.clone(),
            mounts: self.mounts.clone(),
            files: self.files.iter().enumerate().map(copy).collect(),
            usage: self.usage.clone(),
            ..Self::new(seed)
        }
    }

    pub(super) fn sync(&mut self) -> Synced {
        self.counters.syncs += 1;
        match (self.fail_sync_at == Some(self.counters.syncs), self.lies) {
            (true, _) => {
                self.sync_failed = true;
                Synced::Fail
            }
            (false, true) => Synced::Lie,
            (false, false) => Synced::Done,
        }
    }

    pub(super) fn crash(&mut self) {
        (self.down, self.life) = (true, self.life + 1);
        self.sync_failed = false;
        self.locks.clear();
        self.make_cold();
        let mut random = self.random;
        self.dirs.iter_mut().for_each(|dir| dir.crash(&mut random));
        self.files
            .iter_mut()
            .for_each(|file| file.crash(&mut random));
        self.random = random;
        self.usage = self.count_usage();
    }

    pub(super) fn find(&self, path: &Path) -> io::Result<Entry> {
        let mut at = Entry::Dir(0);
        for name in names(path)? {
            let Entry::Dir(dir) = at else {
                return Err(ErrorKind::NotADirectory.into());
            };
            at = *self.dirs[dir].seen.get(&name).ok_or(ErrorKind::NotFound)?;
        }
        Ok(at)
    }

    pub(super) fn find_dir(&self, path: &Path) -> io::Result<usize> {
        match self.find(path)? {
            Entry::Dir(dir) => Ok(dir),
            Entry::File(_) => Err(ErrorKind::NotADirectory.into()),
        }
    }

    /// Returns the directory that contains `path`, and its last name.
    pub(super) fn place(&self, path: &Path) -> io::Result<(usize, String)> {
        let name = names(path)?.pop().ok_or(ErrorKind::InvalidInput)?;
        Ok((self.find_dir(path.parent().unwrap_or(Path::new("")))?, name))
    }

    /// Changes the visible names of a directory. The change is not yet durable.
    pub(super) fn change_dir(&mut self, dir: usize, renaming: Renaming) {
        let dir = &mut self.dirs[dir];
        if let Renaming::Set(_, Entry::File(file)) | Renaming::Move(_, _, Entry::File(file)) =
            renaming
        {
            self.usage.link(file, self.files[file].seen.len());
        }
        for entry in renaming.apply(&mut dir.seen).into_iter().flatten() {
            if let Entry::File(file) = entry {
                self.usage.unlink(file, self.files[file].seen.len());
            }
        }
        dir.pending.push(renaming);
    }

    /// Applies `change` to a file, and updates the used space if the file's visible length has
    /// changed.
    pub(super) fn change_file(&mut self, file: usize, change: impl FnOnce(&mut Contents)) {
        let contents = &mut self.files[file];
        let before = contents.seen.len();
        change(contents);
        self.usage.resize(file, before, contents.seen.len());
    }

    /// Counts the files and bytes in all directories.
    pub(super) fn count_usage(&self) -> Usage {
        let mut usage = Usage::default();
        for entry in self.dirs.iter().flat_map(|dir| dir.seen.values()) {
            if let Entry::File(file) = *entry {
                usage.link(file, self.files[file].seen.len());
            }
        }
        usage
    }
}

impl Dir {
    /// Returns the files that have a name here, or may have one after a crash.
    fn files(&self) -> impl Iterator<Item = usize> {
        let set = self.pending.iter().filter_map(|renaming| match renaming {
            Renaming::Set(_, entry) | Renaming::Move(_, _, entry) => Some(entry),
            Renaming::Unset(_) => None,
        });
        let entries = self.seen.values().chain(self.durable.values()).chain(set);
        entries.filter_map(|entry| match entry {
            Entry::File(file) => Some(*file),
            Entry::Dir(_) => None,
        })
    }

    pub(super) fn crash(&mut self, random: &mut u64) {
        for renaming in std::mem::take(&mut self.pending) {
            if split_mix(random) & 1 == 0 {
                renaming.apply(&mut self.durable);
            }
        }
        self.seen = self.durable.clone();
    }
}

impl Renaming {
    /// Changes `names`, and returns the entries that were removed or replaced.
    pub(super) fn apply(&self, names: &mut BTreeMap<String, Entry>) -> [Option<Entry>; 2] {
        match self {
            Self::Set(name, entry) => [None, names.insert(name.clone(), *entry)],
            Self::Unset(name) => [names.remove(name), None],
            Self::Move(from, to, entry) => [names.remove(from), names.insert(to.clone(), *entry)],
        }
    }
}

impl Contents {
    pub(super) fn apply(&mut self, change: Change) {
        if let Change::Write(offset, bytes) = &change {
            let written = *offset as u64..(offset + bytes.len()) as u64;
            self.bad_sector.take_if(|bad| written.contains(bad));
        }
        change.apply(&mut self.seen);
        self.pending.push(change);
    }

    pub(super) fn crash(&mut self, random: &mut u64) {
        for change in std::mem::take(&mut self.pending) {
            match split_mix(random) % 3 {
                0 => {}
                1 => change.apply(&mut self.durable),
                _ => change.tear(&mut self.durable, random),
            }
        }
        self.is_evicted = true;
        self.seen = self.durable.clone();
    }
}

impl Change {
    pub(super) fn apply(&self, bytes: &mut Vec<u8>) {
        match self {
            Self::SetLen(length) => bytes.resize(*length, 0),
            Self::Write(offset, written) => {
                bytes.resize(bytes.len().max(offset + written.len()), 0);
                bytes[*offset..offset + written.len()].copy_from_slice(written);
            }
        }
    }

    /// Applies only some sectors of a write.
    pub(super) fn tear(self, bytes: &mut Vec<u8>, random: &mut u64) {
        let Self::Write(offset, written) = self else {
            return;
        };
        let mut at = 0;
        while at < written.len() {
            let next = ((offset + at) / SECTOR_BYTES + 1) * SECTOR_BYTES - offset;
            let end = next.min(written.len());
            if split_mix(random) & 1 == 0 {
                Self::Write(offset + at, written[at..end].to_vec()).apply(bytes);
            }
            at = end;
        }
    }
}

/// Returns the names in `path`. Relative paths start at the root too.
pub(super) fn names(path: &Path) -> io::Result<Vec<String>> {
    let normal = path
        .components()
        .filter(|part| !matches!(part, Component::RootDir | Component::CurDir));
    let name = |part: Component<'_>| match part {
        Component::Normal(name) => Ok(name.to_string_lossy().into_owned()),
        _ => Err(ErrorKind::InvalidInput.into()),
    };
    normal.map(name).collect()
}

pub(super) fn off() -> io::Error {
    io::Error::other("the simulated machine is off")
}

pub(super) fn broken() -> io::Error {
    io::Error::other("the simulated disk failed a sync")
}

/// Returns `EIO`.
pub(super) fn dead() -> io::Error {
    io::Error::from_raw_os_error(5)
}
