//! Reads the metadata of a single surviving member for a new group, after the majority was lost
//! for good.
//!
//! A group that has lost its majority accepts no commands. This is necessary, because the lost
//! members may have acknowledged entries that the survivors lack. If the lost members will never
//! return, an operator can decide to continue without them. **Acknowledged changes that did not
//! reach this survivor are lost.** Usually these are none, or those of the last fraction of a
//! second.
//!
//! All entries in the survivor's log are used, even if they were not committed. The resulting
//! tables are restored like a backup ([`crate::stage_restore`]). This starts a new
//! *generation*, a number in every message between members, so that a lost member that returns
//! cannot take part. Deletes are put on hold, because the data nodes may have chunks whose records
//! were lost, and those chunks would be deleted as orphans.
//!
//! If the log is damaged, the entries that can be read are used ([`crate::log::salvage`]).
//!
//! The same procedure helps a single coordinator that is not in a group, if the data nodes have
//! seen newer metadata than it has (see `domain::registry`) and that newer metadata is lost. The
//! new generation then accepts the data nodes as they are.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use platform::disk::Disk;

use crate::error::ConsensusError;
use crate::failure::Failure;
use crate::group::opening::{ensure_no_unfinished_restore, open};
use crate::identity::Identity;
use crate::log::{self, Log, salvage};
use crate::migration::old_log;
use crate::record::damaged;
use crate::recovery::restore::{RestoreError, temporary_backup_path};
use crate::settings::Settings;
use crate::snapshot::Writer;
use crate::tables::{FILE, Store};

/// Log payload that is applied in one transaction.
const REPLAY_BYTES: usize = 8 << 20;

/// Writes everything that the member in the directory of `settings` has into a backup file, and
/// returns the path of that file. The caller restores the file, and then removes it.
/// `own_address` is the member's address, or `None` for a coordinator without a group.
///
/// Blocks, and must be called inside a tokio runtime. Can be repeated after an error.
pub fn save_survivor(
    settings: &Settings,
    disk: &Arc<dyn Disk>,
    own_address: Option<&str>,
    now_ms: u64,
) -> Result<PathBuf, RestoreError> {
    let dir = &settings.dir;
    let failure = Failure::new(dir, disk.clone());
    failure.check_marker()?;
    let backup_path = temporary_backup_path(dir);
    // Skip writing the temporary backup if an earlier call was interrupted while restoring it. That
    // backup is then complete, and the survivor's files may already have been moved away.
    if ensure_no_unfinished_restore(dir, disk.as_ref()).is_ok() {
        let write_result =
            back_up_survivor(settings, disk, &failure, &backup_path, now_ms, own_address);
        failure.check_poisoned()?;
        let action = format!("reading the survivor in {}", dir.display());
        write_result.map_err(ConsensusError::storage(action))?;
    }
    Ok(backup_path)
}

/// Applies all entries of the survivor's log, and writes the tables as a backup to the file
/// `backup_path`.
fn back_up_survivor(
    settings: &Settings,
    disk: &Arc<dyn Disk>,
    failure: &Failure,
    backup_path: &Path,
    now_ms: u64,
    own_address: Option<&str>,
) -> io::Result<()> {
    let is_member = Identity::read(disk.as_ref(), &settings.dir)?.is_some();
    let has_tables = disk.list(&settings.dir)?.iter().any(|name| name == FILE);
    let problem = match (is_member, own_address) {
        (true, None) => {
            Some("it is a member of a group: specify with --self-url how others reach it")
        }
        (false, Some(_)) => Some("it is not a member of a group: omit --self-url"),
        (false, None) if !has_tables => {
            Some("it contains no metadata, so there is nothing to recover")
        }
        _ => None,
    };

    if let Some(problem) = problem {
        return Err(damaged(problem.into()));
    }
    let (lock, log, store) = match open(settings, disk, failure) {
        Err(error) if error.kind() == io::ErrorKind::InvalidData && failure.get().is_none() => {
            let store = open_with_damaged_log(settings, disk, failure)?.ok_or(error)?;
            return write_backup(&store, disk.as_ref(), backup_path, now_ms);
        }
        opened => opened?,
    };
    let write_result = apply_remaining_entries(log.as_ref(), &store)
        .and_then(|()| write_backup(&store, disk.as_ref(), backup_path, now_ms));
    log.close();
    store.close();
    drop(lock);
    write_result
}

/// Opens the tables beside a damaged log, and applies the entries that can still be read. Returns
/// `None` if the directory cannot be opened for another reason than its log.
fn open_with_damaged_log(
    settings: &Settings,
    disk: &Arc<dyn Disk>,
    failure: &Failure,
) -> io::Result<Option<Store>> {
    let (dir, cache_bytes) = (&settings.dir, settings.table_cache_bytes);
    let _lock = disk.lock(dir)?;
    let log_dir = dir.join(log::DIRECTORY);
    if disk.len(&dir.join(FILE)).is_err() || old_log::is_in(&log_dir, disk.as_ref()) {
        return Ok(None);
    }
    if let Ok(intact_log) = log::open(settings, disk) {
        intact_log.close();
        return Ok(None);
    }

    let store = Store::open(dir, None, cache_bytes, disk.as_ref(), failure.clone())?;
    let (entries, highest_index) = salvage::entries_after(disk, &log_dir, store.applied().index())?;
    store.apply(&entries)?;
    let last = store.applied().index();
    if highest_index > last {
        let lost_entries = highest_index - last;
        tracing::warn!(
            "the log is damaged after entry {last}: at least {lost_entries} entries are lost"
        );
    }
    store.checkpoint()?;
    Ok(Some(store))
}

/// Applies the entries that the tables lack.
fn apply_remaining_entries(log: &Log, store: &Store) -> io::Result<()> {
    let last = log.bounds().last.map_or(0, |last| last.index);
    while store.applied().index() < last {
        let next = store.applied().index() + 1;
        let entries = log.read(next, last + 1, REPLAY_BYTES)?;
        if entries.is_empty() {
            return Err(damaged(format!(
                "entry {next} is missing from the log, which ends at {last}"
            )));
        }
        store.apply(&entries)?;
    }
    store.checkpoint().map(drop)
}

fn write_backup(store: &Store, disk: &dyn Disk, path: &Path, now_ms: u64) -> io::Result<()> {
    if let Err(error) = disk.remove(path)
        && error.kind() != io::ErrorKind::NotFound
    {
        return Err(error);
    }
    Writer::new(store.snapshot()?, now_ms)?.save(disk, path)?;
    // The name must be durable before the restore begins, because a repeated restore needs it.
    disk.sync_dir(path.parent().unwrap_or(path))
}
