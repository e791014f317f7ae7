//! Converts the directory of a coordinator.
//!
//! ```text
//! migrating/old   a copy of the log, the tables and the identity; the originals are only read
//! migrating/new   the converted and verified files     after a crash, the next run starts again
//! restoring       a marker: no version opens the directory
//! format-1/       gets the old files, one by one       after a crash, the next run continues
//! the new files are moved into place; then the marker and `migrating` are removed
//! ```
//!
//! Until the marker file exists, the old release can still run and write. Files that an earlier run
//! has prepared may therefore be out of date, so the next run does not use them.

use std::fs;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Result, ensure};
use bootstrap::RealDisk;
use consensus::migration::{self, CONVERTED_FILES, Converted, MIGRATING, RESTORING, Step};
use platform::Disk;

use super::files::{self, KEPT, SCRATCH, Scratch};
use super::{Outcome, Prepared};

/// The directory of the converted files, in the scratch directory.
const NEW: &str = "new";

/// A locked directory.
pub(super) struct Coordinator {
    dir: PathBuf,
    state: State,
    _lock: Box<dyn Send + Sync>,
}

enum State {
    /// The directory already has the current format.
    Current,
    /// The new files are ready.
    Ready(Scratch, Converted),
    /// An earlier run has written the marker file, and was interrupted while it moved the files.
    Interrupted,
}

/// Returns whether `dir` is the directory of a coordinator.
pub(super) fn is_in(dir: &Path) -> bool {
    dir.join(CONVERTED_FILES[0]).exists() || dir.join(RESTORING).exists()
}

/// Locks `dir`, and prepares its new files.
pub(super) fn prepare(dir: &Path, progress: &mut dyn FnMut(Step)) -> Result<Coordinator> {
    let lock = RealDisk.lock(dir)?;
    files::check_not_poisoned(dir)?;
    let marker = dir.join(RESTORING);
    let state = if marker.exists() {
        ensure!(
            fs::read(&marker)? == MIGRATING,
            "a restore into it was not finished: run `kvfs meta restore` again"
        );
        State::Interrupted
    } else {
        convert(dir, progress)?
    };
    Ok(Coordinator {
        dir: dir.into(),
        state,
        _lock: lock,
    })
}

fn convert(dir: &Path, progress: &mut dyn FnMut(Step)) -> Result<State> {
    ensure!(
        !fs::canonicalize(dir)?.ends_with(KEPT),
        "these are the files that a conversion has kept: move them back first"
    );
    files::check_owner(&dir.join(CONVERTED_FILES[0]))?;
    let scratch = Scratch::create(dir.join(SCRATCH))?;
    let (old, new) = (scratch.path().join("old"), scratch.path().join(NEW));
    files::make_directory(&old)?;
    files::make_directory(&new)?;
    for name in CONVERTED_FILES {
        if dir.join(name).exists() {
            files::copy(&dir.join(name), &old.join(name))?;
        }
    }

    let disk: Arc<dyn Disk> = Arc::new(RealDisk);
    let Some(converted) = migration::convert_directory(&old, &new, &disk, progress)? else {
        return Ok(State::Current);
    };
    for name in CONVERTED_FILES {
        ensure!(
            !dir.join(name).is_symlink(),
            "{name} is a symbolic link, and the new one would not be on its disk: move its target \
            here, and link it again afterwards"
        );
        let kept = dir.join(KEPT).join(name);
        ensure!(
            !kept.exists(),
            "{} is left from an earlier conversion. If you returned to the old version without \
             these files, move them back; otherwise move the directory away",
            kept.display()
        );
    }
    Ok(State::Ready(scratch, converted))
}

impl Prepared for Coordinator {
    fn commit(self: Box<Self>) -> Result<Outcome> {
        let (dir, marker) = (&self.dir, self.dir.join(RESTORING));
        let contents = match self.state {
            State::Current => return Ok(Outcome::default()),
            State::Interrupted => None,
            State::Ready(scratch, converted) => {
                scratch.keep();
                platform::disk::replace(&RealDisk, &marker, MIGRATING)?;
                Some(converted)
            }
        };

        let (new, kept) = (dir.join(SCRATCH).join(NEW), dir.join(KEPT));
        ensure!(
            new.is_dir(),
            "{} was removed: move the files of {} back, and remove {}",
            new.display(),
            kept.display(),
            marker.display()
        );
        files::make_directory(&kept)?;
        for name in CONVERTED_FILES {
            if !new.join(name).exists() {
                continue;
            }
            if dir.join(name).exists() {
                files::rename(&dir.join(name), &kept.join(name))?;
            }
            files::rename(&new.join(name), &dir.join(name))?;
        }

        // Sync all three directories, because an interrupted run may have renamed a file without
        // syncing them. All renames must be durable before the marker is removed.
        for changed in [&kept, &new, dir] {
            RealDisk.sync_dir(changed)?;
        }
        fs::remove_file(&marker)?;
        RealDisk.sync_dir(dir)?;
        files::remove_directory(&dir.join(SCRATCH))?;
        Ok(Outcome {
            converted: true,
            kept: Some(kept),
            contents,
        })
    }
}
