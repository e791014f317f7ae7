//! File operations that the migrations of coordinators, data nodes and backups share.

use std::fs::{self, File};
use std::io::{ErrorKind, Read};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, ensure};
use bootstrap::RealDisk;
use platform::Disk;
use platform::poison::Marker;

/// The name, or the suffix, under which the old files are kept.
pub(super) const KEPT: &str = "format-1";

/// The name, or the suffix, of a [`Scratch`].
pub(super) const SCRATCH: &str = "migrating";

/// A directory for unfinished files. It is removed when this is dropped.
pub(super) struct Scratch(PathBuf);

impl Scratch {
    /// Creates an empty directory, and removes what an interrupted run has left there.
    pub(super) fn create(path: PathBuf) -> Result<Self> {
        remove_directory(&path)?;
        make_directory(&path)?;
        Ok(Self(path))
    }

    pub(super) fn path(&self) -> &Path {
        &self.0
    }

    /// Keeps the directory, because the next run needs it if this one fails.
    pub(super) fn keep(self) {
        std::mem::forget(self);
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        // Ignore a failure: the directory only takes space, and the next run removes it.
        remove_directory(&self.0).ok();
    }
}

/// Fails unless the current user owns `path`. Otherwise the store, which runs as that owner, could
/// not read the converted files.
pub(super) fn check_owner(path: &Path) -> Result<()> {
    let owner = fs::metadata(path)?.uid();
    ensure!(
        owner == rustix::process::geteuid().as_raw(),
        "{} belongs to user {owner}, who could not read the new files: run this command as that \
        user, for example with `sudo -u '#{owner}'`",
        path.display()
    );
    Ok(())
}

/// Fails if `dir` has the marker file that the store writes after a failed disk sync.
pub(super) fn check_not_poisoned(dir: &Path) -> Result<()> {
    let marker = Marker::of(dir);
    ensure!(
        marker.read(&RealDisk).is_none(),
        "its disk has failed: check the disk, and then remove {}",
        marker.path().display()
    );
    Ok(())
}

/// Creates a directory durably, unless it exists.
pub(super) fn make_directory(path: &Path) -> Result<()> {
    platform::disk::make_dir(&RealDisk, path).with_context(|| format!("making {}", path.display()))
}

/// Removes a directory with its contents, if it exists.
pub(super) fn remove_directory(path: &Path) -> Result<()> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed.with_context(|| format!("removing {}", path.display())),
    }
}

/// Copies a file, or a directory of files. The copy is not durable.
pub(super) fn copy(from: &Path, to: &Path) -> Result<()> {
    if from.is_dir() {
        fs::create_dir(to)?;
        for entry in fs::read_dir(from)? {
            let name = entry?.file_name();
            copy(&from.join(&name), &to.join(&name))?;
        }
        return Ok(());
    }
    // `fs::copy` would keep the permissions, and the copy must be writable.
    let copied = || std::io::copy(&mut File::open(from)?, &mut File::create_new(to)?);
    copied().with_context(|| format!("copying {} to {}", from.display(), to.display()))?;
    Ok(())
}

/// Renames a file or directory durably.
pub(super) fn rename(from: &Path, to: &Path) -> Result<()> {
    let renamed = || {
        fs::rename(from, to)?;
        RealDisk.sync_dir(parent(to))?;
        RealDisk.sync_dir(parent(from))
    };
    renamed().with_context(|| format!("renaming {} to {}", from.display(), to.display()))
}

/// Returns whether two files have the same bytes.
pub(super) fn are_equal(first: &Path, second: &Path) -> Result<bool> {
    let (mut first, mut second) = (File::open(first)?, File::open(second)?);
    loop {
        let piece = |file: &mut File| {
            let mut bytes = Vec::new();
            file.take(1 << 20).read_to_end(&mut bytes).map(|_| bytes)
        };
        let bytes = piece(&mut first)?;
        if bytes != piece(&mut second)? {
            return Ok(false);
        }
        if bytes.is_empty() {
            return Ok(true);
        }
    }
}

/// Returns the directory that contains `path`.
pub(super) fn parent(path: &Path) -> &Path {
    let parent = path
        .parent()
        .filter(|parent| !parent.as_os_str().is_empty());
    parent.unwrap_or(Path::new("."))
}
