//! Incremental backups: sends the new entries of the log to the data nodes, every ten seconds.
//!
//! So the loss of all coordinators loses only the last seconds, and the cost of backups depends on
//! the changes, not on the size of the store. The entries are stored in chunks called *backup
//! segments*. `domain::backup` shows how these are chained to the full backups of
//! [`crate::backups::node_backups`].
//!
//! Routine entries, such as lease renewals and the records of these backups themselves, do not
//! trigger a backup. They are sent with the next real change, or after the interval
//! `Settings::node_backups`. The Raft log is not purged before its entries are on the data nodes.
//! If a leader lacks some entries, for example after receiving a snapshot, it writes a full backup
//! instead.

use std::sync::Arc;
use std::time::Duration;

use api::MetaError;
use bootstrap::backup_key::BackupSegmentId;
use consensus::LogHold;
use domain::backup::{LogContent, LogSegment, LoggedEntry};
use domain::change::{Change, NewBody, WrittenUnits};
use domain::{ClassId, codec};
use meta::{Batch, Command, Tables, backups, query};

use super::backup_body::{SMALL_BACKUP_BYTES, Upload, copies, to_meta_failure};
use super::dependencies::RestoreSecrets;
use super::lists;
use crate::core::Core;

/// Interval between two backups of the log. Including the time to write one, this keeps the
/// possible loss below 30 s.
pub(crate) const LOG_BACKUP_INTERVAL: Duration = Duration::from_secs(10);

/// Sends the log to the nodes until it is dropped, if the settings ask for backups there.
pub(crate) async fn run(core: Arc<Core>) {
    if core.settings.node_backups_every.is_zero() {
        return;
    }
    let hold = core.group.hold_log();
    let mut begun = core.clock.monotonic();
    loop {
        let took = core.clock.monotonic().saturating_sub(begun);
        tokio::time::sleep(LOG_BACKUP_INTERVAL.saturating_sub(took)).await;
        begun = core.clock.monotonic();
        let error = back_up_new_entries(&core, &hold, false).await.err();
        if let Some(error) = &error {
            tracing::warn!(%error, "the log could not be backed up to the disks, will retry");
        }
        *core.backups.log_error.lock() = error.map(|error| error.to_string());
    }
}

/// Returns the entry with which the next backup segment begins. `None` if the log has no entry that
/// would continue a backup.
pub(super) fn next_entry(core: &Core, tables: &dyn Tables) -> Result<Option<u64>, MetaError> {
    let generation = query::cluster(tables)?.map_or(0, |row| row.generation);
    let last_backed_up_index = backups::log::head(tables)?
        .newest_segments
        .first()
        .map_or(0, |segment| segment.last);
    // Try to continue from the oldest full backup first. If the newer full backup is damaged, a
    // restore can then use the older one and the log instead.
    let listed = backups::list(tables)?.into_iter().rev();
    let listed = listed.filter(|backup| backup.info.generation == generation);
    let ends = listed.map(|backup| backup.info.index);
    let mut start_indexes = ends
        .chain(*core.backups.last_begun_index.lock())
        .map(|end| end.max(last_backed_up_index) + 1);
    Ok(start_indexes.find(|first| *first >= core.group.first_entry()))
}

/// Immediately backs up the log entries that the data nodes lack.
pub(crate) async fn flush(core: &Core) -> Result<(), MetaError> {
    back_up_new_entries(core, &core.group.hold_log(), true).await
}

async fn back_up_new_entries(core: &Core, hold: &LogHold, is_flush: bool) -> Result<(), MetaError> {
    let _guard = core.backups.log_backup_lock.lock().await;
    let tables = core.read().await?;
    let cluster = query::cluster(&tables)?.filter(|row| row.outdated.is_none());
    let restorable = backups::newest_restorable(&tables)?;
    // A small store needs no backups of the log if its full backups are set to be at least as
    // frequent.
    let is_needless = core.settings.node_backups_every <= LOG_BACKUP_INTERVAL
        && restorable
            .as_ref()
            .is_some_and(|backup| backup.bytes <= SMALL_BACKUP_BYTES);
    let first = next_entry(core, &tables)?.filter(|_| is_flush || !is_needless);
    let (Some(cluster), Some(first)) = (cluster, first) else {
        hold.keep_from(tables.index());
        return Ok(());
    };
    hold.keep_from(first);
    let (last, copies) = (tables.index(), copies(&tables)?);
    drop(tables);

    let age_ms = |written_ms| core.clock.wall_ms().checked_sub(written_ms);
    let idle_ms = core.settings.node_backups_every.as_millis() as u64;
    let recent_backup =
        restorable.filter(|backup| age_ms(backup.written_ms).is_some_and(|age| age < idle_ms));
    let is_due = match recent_backup {
        Some(recent_backup) => {
            let first_unsaved_index = first.max(recent_backup.index + 1);
            find_entry_with_command(core, first_unsaved_index, last, |command| {
                !command.is_routine()
            })
            .await?
            .is_some()
        }
        None => true,
    };
    if is_due && first <= last {
        let copies = copies.ok_or_else(|| to_meta_failure("too few disks accept chunks"))?;
        let mut upload = Upload::begin(core, copies).await?;
        let cluster_and_generation = (cluster.cluster_id, cluster.generation);
        let written = write(core, &mut upload, cluster_and_generation, first..=last).await;
        hold.keep_from(upload.end(written).await? + 1);
    }
    publish(core).await
}

/// Returns the first entry that has a command of the wanted kind. Reads from `first` to at least
/// `last`.
pub(crate) async fn find_entry_with_command(
    core: &Core,
    mut first: u64,
    last: u64,
    is_wanted: fn(&Command) -> bool,
) -> Result<Option<u64>, MetaError> {
    while first <= last {
        for entry in entries(core, first).await? {
            first = entry.index + 1;
            if !entry.commands.is_empty() {
                let batch = Batch::decode(&entry.commands).map_err(to_meta_failure)?;
                if batch.commands.iter().any(is_wanted) {
                    return Ok(Some(entry.index));
                }
            }
        }
    }
    Ok(None)
}

/// Returns at least one applied entry, from `first` on.
pub(crate) async fn entries(core: &Core, first: u64) -> Result<Vec<LoggedEntry>, MetaError> {
    let entries = core
        .group
        .applied_entries(first)
        .await
        .map_err(to_meta_failure)?;
    if entries.is_empty() {
        return Err(to_meta_failure(format!("entry {first} is not applied")));
    }
    Ok(entries)
}

/// Writes backup segments with at least the `wanted` entries. Returns the index of the last written
/// entry.
async fn write(
    core: &Core,
    upload: &mut Upload<'_>,
    (cluster_id, generation): (u128, u64),
    wanted: std::ops::RangeInclusive<u64>,
) -> Result<u64, MetaError> {
    let mut first = *wanted.start();
    while wanted.contains(&first) {
        let mut earlier = backups::log::head(&core.read().await?)?.newest_segments;
        if earlier
            .first()
            .is_some_and(|newest| newest.last + 1 != first)
        {
            earlier.clear();
        }
        let written_ms = core.clock.wall_ms();
        let entries = entries(core, first).await?;
        let last = first + entries.len() as u64 - 1;
        let content = codec::encode(&LogContent {
            earlier_segments: earlier,
            entries,
        });
        let segment_id = BackupSegmentId::of_log(cluster_id, generation, last);
        // Read the key after the entries. Backups are encrypted only once the operator has
        // confirmed a copy of the cluster secret, and an entry that was committed after that
        // confirmation could otherwise be stored unencrypted.
        let key = RestoreSecrets::read(core, &core.read().await?)?.key;
        let encrypted = key.is_some();
        let written = upload
            .store(content.into(), key.zip(Some(segment_id)))
            .await?;
        let segment = LogSegment {
            generation,
            first,
            last,
            written_ms,
            encrypted,
            chunk: written.chunk,
        };
        let body = NewBody::Whole {
            class: ClassId::default(),
            units: WrittenUnits::Chunks(vec![written]),
        };
        upload
            .commit_body_change(Change::PutBackupLog { segment, body })
            .await?;
        first = last + 1;
    }
    Ok(first - 1)
}

/// Updates the lists on the nodes to name the newest backup segment of the log, unless they already
/// do.
async fn publish(core: &Core) -> Result<(), MetaError> {
    let tables = core.read().await?;
    let (head, full) = (
        backups::log::head(&tables)?,
        backups::newest_confirmed(&tables)?,
    );
    drop(tables);
    let is_usable = full.is_some_and(|full| head.continues(&full.info));
    let newest = head
        .newest_segments
        .first()
        .filter(|segment| is_usable && head.confirmed_segment != Some(**segment));
    let Some(&LogSegment { last, .. }) = newest else {
        return Ok(());
    };
    lists::publish(core).await?;
    let confirm = Command::ConfirmBackupLog { last };
    core.propose_in_term(confirm).await.map(drop)
}
