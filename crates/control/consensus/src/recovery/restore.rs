//! Restores a backup into the directory of a coordinator, and starts a new *generation*. That
//! number keeps coordinators from before the restore out of the group.
//!
//! ```text
//! tables.new   filled from the backup, verified, and changed for the new generation.
//!              The restore is now staged, and nothing else has changed.
//! restoring    a marker: the directory cannot be opened until the restore is complete
//! old files    moved into `before-restore-TIME`, if there are any
//! log/         a new log that starts after the restore's own log id and contains its vote
//! identity     of the only voter, if others are to join
//! tables.redb  the new tables are renamed; the marker is removed
//! ```
//!
//! # Log indexes never repeat
//!
//! The lost coordinators wrote entries after the backup was made. The indexes of these entries
//! serve as the ids of leases, object versions and their contents, and gateways that kept running
//! may still use them. If the restored metadata used the same indexes again, a gateway's old lease
//! would belong to another gateway. So a restore begins at an index made from the time: 64 for each
//! millisecond since 2020. No cluster writes entries that fast, so each restore begins above all
//! earlier ones, even if the same backup is restored twice. The generation is made from the same
//! number. If the clock is far behind, the index is the next multiple of 2³⁶ instead.
//!
//! The restore counts as a log entry itself, because it changes rows and the membership. That entry
//! has a new term, whose leader is the restored coordinator, now the only voter.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use domain::hold::Hold;
use domain::timestamp;
use meta::TablesMut;
use platform::disk::Disk;

use crate::error::ConsensusError;
use crate::failure::Failure;
use crate::group::opening::{RESTORING, is_unfinished, refuse_unfinished_migration};
use crate::identity::Identity;
use crate::log::{self, durably};
use crate::record::{Applied, EntryId, Members, StoredVote, damaged};
use crate::settings::Settings;
use crate::snapshot::{Installer, SnapshotError, Summary, Writer};
use crate::tables::{self, FILE, NEW_FILE, OLD_FILES_PREFIX};
use crate::wire::ClusterKey;

/// The file with the key that encrypts the secrets in the tables of a coordinator without a cluster
/// secret. A restore leaves it in place, because the restored tables need it too.
pub const KEY_FILE: &str = "cluster.key";

/// The start of 2020, in milliseconds.
const YEAR_2020_MS: u64 = 1_577_836_800_000;

/// Log indexes for each millisecond since 2020. 48 bits last for 139 years.
const INDEXES_PER_MS: u64 = 64;

/// If the index made from the time is not above the backup's index, a restore begins at the next
/// multiple of this number instead.
const INDEX_JUMP: u64 = 1 << 36;

/// The largest log index that fits into a `LogPosition`.
const MAX_INDEX: u64 = u64::MAX >> 16;

/// Id of the only voter. Members of earlier generations had the same id, but their messages are
/// refused.
const SOLE_VOTER_ID: u64 = 1;

/// Number of bytes that are read from the backup at once.
const READ_BYTES: u64 = 1 << 20;

/// Parameters of a restore.
#[derive(Clone, Debug)]
pub struct RestoreParams {
    /// The backup. If the rows come from elsewhere, this path only appears in errors.
    pub backup_path: PathBuf,
    /// Moves existing files to a subdirectory. Without this, only an empty directory is accepted.
    pub force: bool,
    /// Wall clock in milliseconds, for the name of that subdirectory and for the first log index.
    pub now_ms: u64,
    /// Address of the only voter, if others are to join it; `None` for a group of one.
    pub own_address: Option<String>,
}

/// The result of a restore.
#[derive(Clone, Debug)]
pub struct RestoreReport {
    /// The header and the row counts of the backup.
    pub summary: Summary,
    /// What was changed in the tables for the new generation.
    pub new_generation: meta::NewGeneration,
    /// The log index of the restore.
    pub index: u64,
    /// Directory of the old files.
    pub old_files_dir: Option<PathBuf>,
}

/// The reason why a restore failed.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The backup is invalid. The directory is unchanged.
    #[error("{}: {source}", file.display())]
    Backup {
        /// The backup.
        file: PathBuf,
        /// The error.
        source: SnapshotError,
    },
    /// The directory is not empty. It is unchanged.
    #[error(
        "{} already holds metadata: choose another directory, or have it moved aside (--force)",
        dir.display()
    )]
    DirectoryNotEmpty {
        /// The directory.
        dir: PathBuf,
    },
    /// The directory cannot be used, or a write failed. If the marker file `restoring` exists, the
    /// directory cannot be opened until a restore has succeeded.
    #[error(transparent)]
    Directory(#[from] ConsensusError),
}

/// Verified tables of a new generation, beside the files that they will replace. The directory is
/// locked until this is dropped, and opens as before unless [`Self::install`] is called.
pub struct StagedRestore {
    settings: Settings,
    disk: Arc<dyn Disk>,
    params: RestoreParams,
    old_file_names: Vec<String>,
    applied: Applied,
    report: RestoreReport,
    _lock: Box<dyn Send + Sync>,
}

impl StagedRestore {
    /// Describes the new generation.
    pub fn report(&self) -> &RestoreReport {
        &self.report
    }

    /// Replaces the files of the directory with the new generation. Blocks, and must be called
    /// inside a tokio runtime. After an error, the whole restore can be repeated.
    pub fn install(self) -> Result<RestoreReport, RestoreError> {
        let cluster = &self.report.new_generation.cluster;
        let key = ClusterKey {
            cluster: cluster.cluster_id,
            generation: cluster.generation,
        };
        let action = format!("restoring into {}", self.settings.dir.display());
        let old_files_dir = replace_files(
            &self.settings,
            &self.disk,
            &self.params,
            &self.old_file_names,
            (&self.applied, key),
        )
        .map_err(ConsensusError::storage(action))?;
        Ok(RestoreReport {
            old_files_dir,
            ..self.report
        })
    }
}

/// Writes the tables of a new generation into the directory of `settings`, without replacing
/// anything. Blocks.
///
/// The rows come from `rows`, and `progress` then gets their number so far. With `None`, they come
/// from the file in `params`. `edit_tables` can change them, and returns the hold that is placed on
/// deletes. The hold is needed because the data nodes may have chunks that the backup does not
/// know, which would be deleted as orphans.
pub fn stage_restore(
    settings: &Settings,
    disk: &Arc<dyn Disk>,
    params: &RestoreParams,
    rows: Option<Writer>,
    progress: impl Fn(u64),
    edit_tables: impl FnOnce(&Summary, &mut dyn TablesMut) -> io::Result<Hold>,
) -> Result<StagedRestore, RestoreError> {
    let load_backup = |installer: &mut Installer| match rows {
        Some(rows) => installer.copy(rows, progress),
        None => push_file(installer, &**disk, &params.backup_path),
    };
    let dir = &settings.dir;
    let failure = Failure::new(dir, disk.clone());
    failure.check_marker()?;
    let storage_error =
        |action: &str| ConsensusError::storage(format!("{action} {}", dir.display()));
    let lock = create_and_lock(dir, disk.as_ref()).map_err(storage_error("preparing"))?;
    refuse_unfinished_migration(dir, disk.as_ref()).map_err(storage_error("looking into"))?;
    let old_file_names =
        existing_files(dir, disk.as_ref()).map_err(storage_error("looking into"))?;
    let has_unfinished_restore =
        is_unfinished(dir, disk.as_ref()).map_err(storage_error("looking into"))?;
    if !old_file_names.is_empty() && !params.force && !has_unfinished_restore {
        return Err(RestoreError::DirectoryNotEmpty { dir: dir.clone() });
    }
    let backup_error = |source| RestoreError::Backup {
        file: params.backup_path.clone(),
        source,
    };

    let (summary, tables, applied) =
        build_new_tables(dir, disk, failure, params, load_backup, edit_tables)
            .map_err(backup_error)?;
    // Without the hold, the chunks that the backup does not know would be deleted as orphans.
    // Without a later generation and index, old members and leases would count as current.
    platform::invariant!(
        tables.cluster.hold_deletes.is_some()
            && tables.cluster.generation > summary.header.generation
            && applied.index() > summary.header.index(),
        "restored metadata must hold deletes, and have a later generation and log index than its \
         backup"
    )
    .map_err(|violation| storage_error("restoring into")(io::Error::other(violation)))?;

    Ok(StagedRestore {
        settings: settings.clone(),
        disk: disk.clone(),
        params: params.clone(),
        old_file_names,
        report: RestoreReport {
            summary,
            new_generation: tables,
            index: applied.index(),
            old_files_dir: None,
        },
        applied,
        _lock: lock,
    })
}

/// Returns a path for a backup that is about to be restored into `dir`. The path is inside `dir`,
/// because the parent directory may be read-only. A restore does not count this file as existing
/// metadata, and the next start removes it.
pub(super) fn temporary_backup_path(dir: &Path) -> PathBuf {
    dir.join(format!("{NEW_FILE}.backup"))
}

/// Returns the wall clock time of the restore that began `generation`. The generation encodes that
/// time in steps of 1,024 ms, so the result can be up to one step too late.
pub fn restored_at_ms(generation: u64) -> u64 {
    YEAR_2020_MS + (generation.saturating_add(1) << 16) / INDEXES_PER_MS
}

/// Creates and locks the directory.
fn create_and_lock(dir: &Path, disk: &dyn Disk) -> io::Result<Box<dyn Send + Sync>> {
    platform::disk::make_dir(disk, dir)?;
    disk.lock(dir)
}

/// Returns the files in the directory that a restore replaces.
fn existing_files(dir: &Path, disk: &dyn Disk) -> io::Result<Vec<String>> {
    let is_ignored = |name: &String| {
        [RESTORING, KEY_FILE, "lost+found"].contains(&name.as_str())
            || name.starts_with(NEW_FILE)
            || name.starts_with(OLD_FILES_PREFIX)
    };
    Ok(disk
        .list(dir)?
        .into_iter()
        .filter(|name| !is_ignored(name))
        .collect())
}

fn push_file(installer: &mut Installer, disk: &dyn Disk, path: &Path) -> Result<(), SnapshotError> {
    let file = disk.open(path)?;
    let (length, mut offset, mut block) = (file.len()?, 0, Vec::new());
    while offset < length {
        block.resize(READ_BYTES.min(length - offset) as usize, 0);
        file.read_at(&mut block, offset)?;
        installer.push(&block)?;
        offset += block.len() as u64;
    }
    Ok(())
}

/// Creates `tables.new` from the backup that `load_backup` supplies.
fn build_new_tables(
    dir: &Path,
    disk: &Arc<dyn Disk>,
    failure: Failure,
    params: &RestoreParams,
    load_backup: impl FnOnce(&mut Installer) -> Result<(), SnapshotError>,
    edit_tables: impl FnOnce(&Summary, &mut dyn TablesMut) -> io::Result<Hold>,
) -> Result<(Summary, meta::NewGeneration, Applied), SnapshotError> {
    let mut installer = Installer::begin(dir, disk.clone(), failure)?;
    load_backup(&mut installer)?;

    let mut new_generation = None;
    let (installed_tables, summary) = installer.finish_with(|summary, rows| {
        let applied = restore_position(summary, params)?;
        let hold = edit_tables(summary, rows)?;
        meta::add_ancestor(rows, summary.header.generation, summary.header.index())
            .map_err(io::Error::other)?;
        new_generation = Some(begin_generation(rows, &applied, hold)?);
        Ok(applied)
    })?;
    let new_generation =
        new_generation.ok_or_else(|| io::Error::other("the tables were not changed"))?;
    Ok((summary, new_generation, installed_tables.applied))
}

fn begin_generation(
    rows: &mut dyn TablesMut,
    applied: &Applied,
    hold: Hold,
) -> io::Result<meta::NewGeneration> {
    meta::restore(rows, applied.index(), hold).map_err(|error| damaged(error.to_string()))
}

/// Returns the log position of the restored tables: a new entry by the only voter.
fn restore_position(summary: &Summary, params: &RestoreParams) -> io::Result<Applied> {
    let index_from_clock = params.now_ms.saturating_sub(YEAR_2020_MS) * INDEXES_PER_MS;
    let backup_index = summary.header.index();
    let index = if index_from_clock > backup_index {
        index_from_clock
    } else {
        (backup_index / INDEX_JUMP + 1) * INDEX_JUMP
    };

    if index > MAX_INDEX - INDEX_JUMP {
        return Err(damaged(
            "this cluster was restored too often: its log indexes are used up".into(),
        ));
    }

    let entry_id = EntryId {
        term: summary.header.term() + 1,
        index,
    };

    Ok(Applied {
        last: Some(entry_id),
        members_at: Some(entry_id),
        members: Members::alone(
            SOLE_VOTER_ID,
            params.own_address.as_deref().unwrap_or_default(),
        ),
        voters_at: None,
    })
}

/// Replaces the old files with the new ones.
fn replace_files(
    settings: &Settings,
    disk: &Arc<dyn Disk>,
    params: &RestoreParams,
    old_file_names: &[String],
    (applied, key): (&Applied, ClusterKey),
) -> io::Result<Option<PathBuf>> {
    let (dir, file_system) = (&settings.dir, disk.as_ref());
    if !is_unfinished(dir, file_system)? {
        file_system.create(&dir.join(RESTORING))?.sync_data()?;
    }
    file_system.sync_dir(dir)?;
    let old_files_dir = match old_file_names {
        [] => None,
        old_file_names => Some(move_aside(dir, file_system, params.now_ms, old_file_names)?),
    };

    begin_log(settings, disk, applied)?;
    if params.own_address.is_some() {
        Identity {
            key,
            node: SOLE_VOTER_ID,
            initial_members: Vec::new(),
        }
        .write(file_system, dir)?;
    }

    tables::rename(file_system, &dir.join(NEW_FILE), &dir.join(FILE))?;
    file_system.sync_dir(dir)?;
    file_system.remove(&dir.join(RESTORING))?;
    file_system.sync_dir(dir)?;
    Ok(old_files_dir)
}

fn move_aside(
    dir: &Path,
    disk: &dyn Disk,
    now_ms: u64,
    old_file_names: &[String],
) -> io::Result<PathBuf> {
    let existing_names = disk.list(dir)?;
    let stamp = timestamp::stamp(now_ms);
    let candidate_names = (0_u32..).map(|n| {
        if n == 0 {
            format!("{OLD_FILES_PREFIX}{stamp}")
        } else {
            format!("{OLD_FILES_PREFIX}{stamp}-{n}")
        }
    });

    let name = candidate_names
        .into_iter()
        .find(|name| !existing_names.contains(name))
        .unwrap_or_default();
    let old_files_dir = dir.join(name);
    disk.create_dir_all(&old_files_dir)?;
    // Otherwise a crash could keep the renames, and lose the directory that has the files.
    disk.sync_dir(dir)?;
    for name in old_file_names {
        disk.rename(&dir.join(name), &old_files_dir.join(name))?;
    }
    disk.sync_dir(&old_files_dir)?;
    disk.sync_dir(dir)?;
    Ok(old_files_dir)
}

/// Creates an empty log that continues after `applied`.
fn begin_log(settings: &Settings, disk: &Arc<dyn Disk>, applied: &Applied) -> io::Result<()> {
    let Some(entry_id) = applied.last else {
        return Ok(());
    };
    let log = log::open(settings, disk)?;
    let result = durably(|done| {
        log.save_vote(
            StoredVote {
                term: entry_id.term,
                granted: true,
                node: SOLE_VOTER_ID,
            },
            done,
        )
    })
    .and_then(|()| durably(|done| log.purge(entry_id, done)));
    log.close();
    result
}
