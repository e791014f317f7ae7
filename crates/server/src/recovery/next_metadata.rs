//! Replaces the metadata of a server between two starts.
//!
//! A running server prepares `meta.next`, and starts again. That start renames `meta` to
//! `meta.before-TIME`, and `meta.next` to `meta`. After a crash, the next start continues, and
//! none of these directories is ever deleted.

use std::io;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use platform::Clock;
use platform::workers::blocking;

use crate::data_dir::DataDir;

/// The name of restored metadata on its way to `meta.next`. A start deletes this directory.
const STAGED: &str = "meta.staged";

/// Makes the directory `restored` the metadata of the next start. With `None`, the server starts
/// with empty metadata, and catches up from the other servers.
pub fn prepare(data_dir: &DataDir, restored: Option<&Path>) -> Result<()> {
    let next = path(data_dir);
    blocking(|| {
        match restored {
            Some(restored) => move_in(data_dir, restored, &next),
            None => data_dir.disk.create_dir_all(&next),
        }
        .and_then(|()| data_dir.disk.sync_dir(&data_dir.path))
    })
    .with_context(|| format!("writing {}", next.display()))
}

/// Moves `restored` from its scratch directory to `next`, in two steps. After a crash, a rename
/// between two directories may leave both names, and emptying the scratch directory would then
/// delete the metadata. So the old name must be gone for good before `next` appears.
fn move_in(data_dir: &DataDir, restored: &Path, next: &Path) -> io::Result<()> {
    let (disk, staged) = (&data_dir.disk, data_dir.path.join(STAGED));
    let scratch = restored.parent().unwrap_or(&data_dir.path);
    disk.rename(restored, &staged)?;
    disk.sync_dir(scratch)
        .and_then(|()| disk.rename(&staged, next))
        .inspect_err(|_| remove_staged(data_dir))
}

/// Deletes what an interrupted [`prepare`] has left. A start must call this only after it has bound
/// its ports, so that a second process cannot delete the directory of a running server.
pub fn remove_staged(data_dir: &DataDir) {
    let staged = data_dir.path.join(STAGED);
    if let Err(error) = data_dir.disk.remove_all(&staged)
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::warn!(path = %staged.display(), %error,
            "cannot delete the rest of an interrupted recovery; the next recovery may fail");
    }
}

/// Moves `meta.next` into place, if it exists.
pub fn install(data_dir: &DataDir, clock: &dyn Clock) -> Result<()> {
    let next = path(data_dir);
    if !data_dir.disk.exists(&next) {
        return Ok(());
    }
    let meta = data_dir.meta();
    let swap_directories = || {
        if data_dir
            .disk
            .list(&meta)
            .is_ok_and(|names| !names.is_empty())
        {
            let _lock = data_dir.disk.lock(&meta)?;
            let time = domain::timestamp::stamp(clock.wall_ms());
            let old_directory = meta.with_extension(format!("before-{time}"));
            data_dir.disk.rename(&meta, &old_directory)?;
            data_dir.disk.sync_dir(&data_dir.path)?;
            tracing::warn!(path = %old_directory.display(),
                "the metadata of this server was replaced, and the former metadata was kept in \
                 another directory");
        }
        data_dir.disk.rename(&next, &meta)?;
        data_dir.disk.sync_dir(&data_dir.path)
    };
    swap_directories().with_context(|| {
        format!(
            "putting {} in the place of {}",
            next.display(),
            meta.display()
        )
    })
}

/// Returns a note for `kvfs status` about each `meta.before-TIME` directory.
pub fn notes(data_dir: &DataDir) -> impl Iterator<Item = String> {
    // A new server has no data directory yet.
    let names = data_dir
        .disk
        .list(&data_dir.path)
        .unwrap_or_default()
        .into_iter();
    names
        .filter(|name| name.starts_with("meta.before-"))
        .map(|name| {
            format!(
                "a recovery or a rollback has replaced its metadata; changes that only this \
                server had are left in {}",
                data_dir.path.join(name).display()
            )
        })
}

fn path(data_dir: &DataDir) -> PathBuf {
    data_dir.meta().with_extension("next")
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use platform::Disk;
    use simio::clock::SimClock;
    use simio::sim_disk::SimDisk;

    use super::*;

    /// Returns a durable data directory with the files `meta/old` and `scratch/meta/new`.
    fn before_a_restore(disk: &SimDisk) -> DataDir {
        for file in ["/data/meta/old", "/data/scratch/meta/new"].map(Path::new) {
            disk.create_dir_all(file.parent().unwrap()).unwrap();
            disk.create(file).unwrap();
            for directory in file.ancestors().skip(1) {
                disk.sync_dir(directory).unwrap();
            }
        }
        DataDir {
            disk: Arc::new(disk.clone()),
            path: "/data".into(),
        }
    }

    #[test]
    fn power_failure_leaves_the_old_or_the_new_metadata() {
        let (clock, scratch) = (SimClock::new(0), Path::new("/data/scratch"));
        for (seed, change) in (0..32).flat_map(|seed| (1..12).map(move |change| (seed, change))) {
            let disk = SimDisk::new(seed);
            let data_dir = before_a_restore(&disk);
            disk.crash_at(change);
            let is_prepared = prepare(&data_dir, Some(&scratch.join("meta"))).is_ok();
            install(&data_dir, &clock).ok();
            disk.crash();

            // A start installs the metadata, and then empties the scratch directory.
            disk.restart();
            install(&data_dir, &clock).unwrap();
            disk.remove_all(scratch).unwrap();
            remove_staged(&data_dir);
            let staged = disk.list(&data_dir.path.join(STAGED));
            assert!(staged.unwrap_or_default().is_empty());

            let files = disk.list(&data_dir.meta()).unwrap();
            let is_replaced = files == ["new"] && notes(&data_dir).count() == 1;
            assert!(
                is_replaced || (files == ["old"] && !is_prepared),
                "seed {seed}, change {change}: {files:?}"
            );
        }
    }
}
