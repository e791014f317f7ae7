//! Converts a backup of the metadata. `FILE` is replaced in one rename, after `FILE.format-1` has
//! become a durable copy of it.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Result, ensure};
use bootstrap::{RealDisk, os};
use consensus::migration::{self, Converted, Step};
use platform::Disk;

use super::files::{self, KEPT, SCRATCH, Scratch};
use super::{Outcome, Prepared};
use crate::recovery::offline;

/// The copy of the backup, in the scratch directory.
const ORIGINAL_FILE: &str = "old";

/// The converted backup, in the scratch directory.
const CONVERTED_FILE: &str = "new";

/// A locked backup.
pub(super) struct Backup {
    file: PathBuf,
    scratch: Scratch,
    /// `None` if the backup already has the current format.
    converted: Option<Converted>,
    _lock: File,
}

/// Locks `file`, and prepares the converted backup.
pub(super) fn prepare(file: &Path, progress: &mut dyn FnMut(Step)) -> Result<Backup> {
    let lock = File::open(file)?;
    ensure!(lock.try_lock().is_ok(), "another process is converting it");
    let scratch = Scratch::create(file.with_added_extension(SCRATCH))?;
    let (old, new) = (
        scratch.path().join(ORIGINAL_FILE),
        scratch.path().join(CONVERTED_FILE),
    );
    files::copy(file, &old)?;

    let disk: Arc<dyn Disk> = Arc::new(RealDisk);
    let converted = migration::convert_backup(&old, &new, scratch.path(), &disk, progress)?;
    if converted.is_some() {
        files::check_owner(file)?;
        let kept = file.with_added_extension(KEPT);
        ensure!(
            !kept.exists() || files::are_equal(&kept, file)?,
            "{} is another backup: move it away",
            kept.display()
        );
        disk.drop_cache(&new)?;
        offline::read(&new)?;
    } else {
        offline::read(file)?;
    }
    Ok(Backup {
        file: file.into(),
        scratch,
        converted,
        _lock: lock,
    })
}

impl Prepared for Backup {
    fn commit(self: Box<Self>) -> Result<Outcome> {
        if self.converted.is_none() {
            return Ok(Outcome::default());
        }

        let kept = self.file.with_added_extension(KEPT);
        for (name, to) in [(ORIGINAL_FILE, &kept), (CONVERTED_FILE, &self.file)] {
            let from = self.scratch.path().join(name);
            os::sync_all(&File::open(&from)?)?;
            files::rename(&from, to)?;
        }
        Ok(Outcome {
            converted: true,
            kept: Some(kept),
            contents: self.converted,
        })
    }
}
