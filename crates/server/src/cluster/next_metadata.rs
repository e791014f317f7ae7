//! Replaces the metadata of a server between two starts.
//!
//! A running server prepares `meta.next`, and starts again. That start renames `meta` to
//! `meta.before-TIME`, and `meta.next` to `meta`. After a crash, the next start continues, and
//! nothing is ever deleted.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use api::Clock;
use api::workers::blocking;

use crate::data_dir::DataDir;

/// Makes the directory `restored` the metadata of the next start. With `None`, the server starts
/// with empty metadata, and catches up from the other servers.
pub fn prepare(data_dir: &DataDir, restored: Option<&Path>) -> Result<()> {
    let next = path(data_dir);
    blocking(|| {
        match restored {
            Some(restored) => data_dir.disk.rename(restored, &next),
            None => data_dir.disk.create_dir_all(&next),
        }
        .and_then(|()| data_dir.disk.sync_dir(&data_dir.path))
    })
    .with_context(|| format!("writing {}", next.display()))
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
