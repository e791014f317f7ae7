//! The ballast: a file that reserves space on the disk.
//!
//! On a full disk even a delete needs space for its log entry. So some space is reserved with a
//! file whose blocks are allocated. When too little space is free, the file is removed. Then
//! deletes can be logged, and they free more space. Later the file is created again.

use std::io;
use std::path::{Path, PathBuf};

use platform::disk::{Disk, Space};

/// Number of bytes that are allocated at once.
const STEP: usize = 1 << 20;

/// Path and size of the ballast.
#[derive(Clone, Debug)]
pub(crate) struct Ballast {
    dir: PathBuf,
    bytes: u64,
    reserve: u64,
}

impl Ballast {
    pub(crate) fn new(dir: &Path, bytes: u64, reserve: u64) -> Self {
        Self {
            dir: dir.to_path_buf(),
            bytes,
            reserve,
        }
    }

    /// Creates or removes the ballast, depending on the free space. Returns the free space
    /// afterwards. Blocks.
    pub(crate) fn tick(&self, disk: &dyn Disk) -> io::Result<Space> {
        let space = disk.space(&self.dir)?;
        if self.bytes == 0 {
            return Ok(space);
        }
        let there = disk.list(&self.dir)?.iter().any(|name| name == "ballast");
        let whole = there && disk.len(&self.path())? == self.bytes;
        if there && (!whole || space.free < self.reserve) {
            disk.remove(&self.path())?;
            disk.sync_dir(&self.dir)?;
        }

        // Require twice the ballast's size above the reserve. Otherwise creating the file could
        // cause its removal at the next tick, again and again.
        if !whole && space.free >= self.reserve + 2 * self.bytes {
            self.fill(disk).or_else(|error| self.give_up(disk, error))?;
        }
        disk.space(&self.dir)
    }

    fn fill(&self, disk: &dyn Disk) -> io::Result<()> {
        let file = disk.create(&self.path())?;
        for offset in (0..self.bytes).step_by(STEP) {
            let part = usize::try_from(self.bytes - offset).map_or(STEP, |rest| rest.min(STEP));
            file.allocate(offset, part)?;
        }
        file.sync_data()?;
        disk.sync_dir(&self.dir)
    }

    /// Removes an incomplete ballast after the disk has turned out to be too full for it. This does
    /// not count as a storage failure.
    fn give_up(&self, disk: &dyn Disk, error: io::Error) -> io::Result<()> {
        tracing::warn!(%error,
            "failed to create the reserve file that lets the metadata accept deletes on a full \
             disk; free up space in the data directory");
        disk.remove(&self.path())?;
        disk.sync_dir(&self.dir)
    }

    fn path(&self) -> PathBuf {
        self.dir.join("ballast")
    }
}
