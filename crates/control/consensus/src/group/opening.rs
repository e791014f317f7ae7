//! Opens the directory of a group and configures openraft.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use domain::Crc32c;
use openraft::errors::{InitializeError, RaftError};
use openraft::{Config, ReadPolicy, SnapshotPolicy};
use platform::disk::{self, Disk};

use crate::error::{ConsensusError, FileError};
use crate::failure::Failure;
use crate::group::Group;
use crate::log::{self, Log};
use crate::migration::old_log;
use crate::raft::machine::Raft;
use crate::record::damaged;
use crate::settings::Settings;
pub use crate::tables::RESTORING;
use crate::tables::{self, FILE, Store};
use crate::types::Node;

/// The contents of [`RESTORING`] during a migration. A restore leaves the file empty.
pub const MIGRATING: &[u8] = b"kvfs migrate\n";

/// Time in which a start must apply the entries of the log. The entries of one checkpoint interval
/// need far less.
const RECOVERY: Duration = Duration::from_secs(600);

pub(crate) type Files = (Box<dyn Send + Sync>, Arc<Log>, Arc<Store>);

impl Group {
    /// Returns the index, the term and the checksum of the applied entries from index `from` on, so
    /// that the simulator can compare the members. Leaves out what the log no longer has.
    pub fn applied_checksums(&self, from: u64) -> Vec<(u64, u64, Crc32c)> {
        let Some(last) = self.inner.store.applied().last else {
            return Vec::new();
        };
        let entries = self.inner.log.read(from, last.index + 1, usize::MAX);
        let entries = entries.unwrap_or_default();
        // While a snapshot is installed, the log can still have entries that were never applied.
        if entries.last().is_none_or(|entry| entry.at != last) {
            return Vec::new();
        }
        let entries = entries.iter();
        entries
            .map(|entry| (entry.at.index, entry.at.term, Crc32c::of(&entry.body)))
            .collect()
    }
}

/// Fails if there is an unfinished restore in `dir`.
pub(crate) fn ensure_no_unfinished_restore(dir: &Path, disk: &dyn Disk) -> io::Result<()> {
    refuse_unfinished_migration(dir, disk)?;
    if !is_unfinished(dir, disk)? {
        Ok(())
    } else {
        Err(FileError::UnfinishedRestore.into())
    }
}

/// Fails if the files in `dir` are partly converted.
pub(crate) fn refuse_unfinished_migration(dir: &Path, disk: &dyn Disk) -> io::Result<()> {
    if is_unfinished(dir, disk)? && disk::read(disk, &dir.join(RESTORING))? == MIGRATING {
        return Err(FileError::UnfinishedMigration { dir: dir.into() }.into());
    }
    Ok(())
}

/// Fails if the tables in `dir` have format 1, which must be migrated first. Opening the log would
/// convert its files, and the version that wrote the tables could then no longer use the directory.
fn refuse_first_format(dir: &Path, disk: &dyn Disk, failure: &Failure) -> io::Result<()> {
    if old_log::is_in(&dir.join(log::DIRECTORY), disk) && disk.len(&dir.join(FILE)).is_ok() {
        let database = tables::inspect(&dir.join(FILE), 1 << 20, disk, failure)?;
        tables::read_applied(&database)?;
    }
    Ok(())
}

/// Returns whether there is an unfinished restore in `dir`.
pub(crate) fn is_unfinished(dir: &Path, disk: &dyn Disk) -> io::Result<bool> {
    Ok(disk.list(dir)?.iter().any(|name| name == RESTORING))
}

/// Locks the directory, then opens the log and the tables.
pub(crate) async fn open_files(
    settings: &Settings,
    disk: &Arc<dyn Disk>,
    failure: &Failure,
) -> io::Result<Files> {
    let (settings, files, failure) = (settings.clone(), disk.clone(), failure.clone());
    disk::run(&**disk, move || open(&settings, &files, &failure)).await
}

/// Like [`open_files`], but blocks.
pub(crate) fn open(
    settings: &Settings,
    files: &Arc<dyn Disk>,
    failure: &Failure,
) -> io::Result<Files> {
    files.create_dir_all(&settings.dir)?;
    if let Some(parent) = settings
        .dir
        .parent()
        .filter(|parent| !parent.as_os_str().is_empty())
    {
        files.sync_dir(parent)?;
    }

    let lock = files.lock(&settings.dir)?;
    ensure_no_unfinished_restore(&settings.dir, files.as_ref())?;
    refuse_first_format(&settings.dir, files.as_ref(), failure)?;
    let log = log::open(settings, files).map_err(|error| as_damaged_log(error, &settings.dir))?;
    let (change_log, cache) = (settings.change_log.as_deref(), settings.table_cache_bytes);
    let store = Store::open(
        &settings.dir,
        change_log,
        cache,
        files.as_ref(),
        failure.clone(),
    )?;
    if store.was_verified() {
        tracing::info!("verified all of the tables, because their checksums were not up to date");
    }

    whole(log.as_ref(), &store)?;
    Ok((lock, log, Arc::new(store)))
}

/// Marks invalid contents as damage to the log, from which an operator can recover.
fn as_damaged_log(error: io::Error, dir: &Path) -> io::Error {
    if error.kind() != io::ErrorKind::InvalidData {
        return error;
    }
    FileError::DamagedLog {
        dir: dir.into(),
        reason: error.to_string(),
    }
    .into()
}

/// Fails if the directory belongs to a group with other voters. Started alone, this member could
/// never elect a leader.
pub(crate) fn refuse_member(tables: &Store, me: u64) -> io::Result<()> {
    let members = tables.applied().members.list().into_iter();
    let others = members.filter(|(id, _, votes)| *votes && *id != me);
    let others: Vec<_> = others.map(|(_, address, _)| address).collect();
    if others.is_empty() {
        return Ok(());
    }
    Err(io::Error::other(format!(
        "it belongs to a group with {}: start it with COORD_SELF_URL and COORD_PEERS as before \
        (EDGE_SELF_URL and EDGE_PEERS in a gateway)",
        others.join(", ")
    )))
}

/// Fails if the tables and the log do not match.
///
/// If the tables end before the log begins, entries are missing. If the tables contain later
/// entries than the log, the log was lost or replaced.
///
/// Such a member must not start. It has forgotten its votes and entries, so it could vote twice in
/// a term, or write different commands under log ids that it has already used.
fn whole(log: &Log, tables: &Store) -> io::Result<()> {
    let (applied, voted) = (
        tables.applied().last.map_or(0, |last| last.term),
        log.vote().map_or(0, |vote| vote.term),
    );
    let (reached, purged) = (
        tables.applied().index(),
        log.bounds().purged.map_or(0, |purged| purged.index),
    );
    if reached < purged {
        return Err(damaged(format!(
            "the tables end at entry {reached}, and the log begins after entry {purged}: the \
            tables' file was lost or is an old \
             one. Put it back, or restore a backup"
        )));
    }

    if applied <= voted {
        return Ok(());
    }
    Err(damaged(format!(
        "the tables hold an entry of term {applied}, and the log knows no vote after term {voted}: \
        its files were lost or \
         replaced. Put them back, or restore a backup"
    )))
}

/// Returns the settings of openraft. `elects` is `false` if this member must not stand for
/// election. Openraft's automatic snapshots and purges are switched off, because this crate starts
/// them itself.
pub(crate) fn config(settings: &Settings, elects: bool) -> Result<Config, ConsensusError> {
    let config = Config {
        cluster_name: "kvfs".into(),
        heartbeat_interval: settings.timers.heartbeat.as_millis() as u64,
        election_timeout_min: settings.timers.election_min.as_millis() as u64,
        election_timeout_max: settings.timers.election_max.as_millis() as u64,
        enable_elect: elects,
        enable_pre_vote: Some(true),
        // With this option, openraft would begin an election at the start, even on a member that
        // must not lead.
        enable_leader_restore: Some(false),
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        install_snapshot_timeout: 10 * 60 * 1000,
        ..Config::default()
    };

    config
        .validate()
        .map_err(ConsensusError::raft("checking the settings"))
}

/// Becomes the leader of a group of one, which is initialized first if it is new. Waits until all
/// entries of the log are applied.
///
/// It is unknown whether the last entries of the log were committed before the restart. The first
/// entry of the new term commits them.
pub(crate) async fn lead(raft: &Raft, me: u64) -> Result<(), ConsensusError> {
    if !raft
        .is_initialized()
        .await
        .map_err(ConsensusError::raft("looking for a membership"))?
    {
        initialize(raft, &[(me, String::new())]).await?;
    }

    raft.trigger()
        .elect(false)
        .await
        .map_err(ConsensusError::raft("standing for election"))?;
    let led = raft
        .wait(Some(RECOVERY))
        .current_leader(me, "this process leads")
        .await;
    led.map_err(ConsensusError::raft("waiting for leadership"))?;
    raft.wait_for_recovery(Some(RECOVERY))
        .await
        .map_err(ConsensusError::raft("applying the log"))?;
    raft.ensure_linearizable(ReadPolicy::ReadIndex)
        .await
        .map_err(ConsensusError::raft("confirming leadership"))?;
    Ok(())
}

/// Gives a new group its first members.
pub(crate) async fn initialize(
    raft: &Raft,
    members: &[(u64, String)],
) -> Result<(), ConsensusError> {
    let members: BTreeMap<_, _> = members
        .iter()
        .map(|(id, address)| (*id, Node::new(address)))
        .collect();
    match raft.initialize(members).await {
        // `NotAllowed` means that the group is already initialized, which happens when an
        // interrupted initialization is repeated.
        Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
        Err(error) => Err(ConsensusError::raft("initializing the group")(error)),
    }
}
