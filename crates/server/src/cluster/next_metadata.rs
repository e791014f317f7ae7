//! Replaces the metadata of a server between two starts.
//!
//! A running server prepares `meta.next`, and starts again. That start renames `meta` to
//! `meta.before-TIME`, and `meta.next` to `meta`. After a crash, the next start continues, and
//! nothing is ever deleted.

use std::path::{Path, PathBuf};

use anyhow::{Context, Result};
use api::Clock;

use crate::data_dir::DataDir;

/// Makes the directory `restored` the next metadata. With `None`, the server gets them from others.
pub fn prepare(home: &DataDir, restored: Option<&Path>) -> Result<()> {
    let next = path(home);
    match restored {
        Some(restored) => home.disk.rename(restored, &next),
        None => home.disk.create_dir_all(&next),
    }
    .and_then(|()| home.disk.sync_dir(&home.path))
    .with_context(|| format!("writing {}", next.display()))
}

/// Puts the next metadata in place, if there are any.
pub fn install(home: &DataDir, clock: &dyn Clock) -> Result<()> {
    let next = path(home);
    if !home.disk.exists(&next) {
        return Ok(());
    }
    let meta = home.meta();
    let exchange = || {
        if home.disk.list(&meta).is_ok_and(|it| !it.is_empty()) {
            let _lock = home.disk.lock(&meta)?;
            let time = domain::timestamp::stamp(clock.wall_ms());
            let kept = meta.with_extension(format!("before-{time}"));
            home.disk.rename(&meta, &kept)?;
            tracing::warn!(path = %kept.display(), "kept the former metadata");
        }
        home.disk.rename(&next, &meta)?;
        home.disk.sync_dir(&home.path)
    };
    exchange().with_context(|| {
        format!(
            "putting {} in the place of {}",
            next.display(),
            meta.display()
        )
    })
}

/// Returns a note for the status about each directory with former metadata.
pub fn notes(home: &DataDir) -> impl Iterator<Item = String> {
    // A new server has no data directory yet.
    let names = home.disk.list(&home.path).unwrap_or_default().into_iter();
    names
        .filter(|it| it.starts_with("meta.before-"))
        .map(|name| {
            format!(
                "a recovery or a rollback has replaced its metadata; changes that only this \
                server had are left in {}",
                home.path.join(name).display()
            )
        })
}

fn path(home: &DataDir) -> PathBuf {
    home.meta().with_extension("next")
}
