//! Backups of the metadata on the data nodes, so that the store survives the loss of all
//! coordinators.
//!
//! A full backup is due when the log since the last full backup ([`crate::backups::log_backups`])
//! has reached half of that backup's size, but at most every five minutes. The leader writes it in
//! three steps:
//!
//! 1. The backup is cut into segments, which are stored like the content (the *body*) of an object
//!    ([`crate::backups::backup_body`]). So replication, placement over failure domains, repair and
//!    scrubbing apply to them as to the chunks of objects.
//! 2. Every node gets a list of the two newest backups with the ids of their chunks
//!    (`domain::backup`). `kvfs meta restore --from-nodes` needs nothing else.
//! 3. A command records step 2. It also drops the oldest backup, whose chunks become garbage.
//!
//! Example: the leader writes backup C. The nodes list A and B until step 2, and B and C after it.
//! Only then can A be deleted. A new leader repeats step 2 if it was not recorded.
//!
//! **Guarantee:** the chunks of the newest backup on the nodes exist, and so do the chunks of all
//! objects in that backup. To ensure the latter, a chunk that becomes garbage is kept until a later
//! backup is complete ([`limit_garbage`]). Backups may use the reserved space of a full disk. If
//! they fail even so, the garbage is deleted anyway, to free space. The old copies of an object
//! that was rewritten with another redundancy are still kept, because the backup needs them for an
//! object that nobody has deleted.
//!
//! **Cost:** up to four backups, with three or more copies each: two that are listed, one that is
//! garbage, and one that is being written. The log since the older listed backup takes about as
//! much space as one more backup. A full backup reads all metadata, so the next full backup waits
//! for at least ten times the duration of the last.
//!
//! **More nodes:** a backup of a store with one disk has one copy. When more copies become
//! possible, new backups replace both listed ones at once. Otherwise the loss of that disk would
//! still destroy the backups, long after all objects have three copies.
//!
//! **New secrets:** a change of the [secrets](crate::backups::dependencies) also replaces both
//! listed backups.
//!
//! **Damage:** a restore cannot get past a lost segment. So when all copies of a segment are gone,
//! new backups replace both listed backups.
//!
//! **Limits:** the changes since the last backup of the log are protected only by log replicas
//! (`crate::log_replicas`). If a segment does not get its write quorum, there is no new
//! backup, and garbage accumulates until a node is full.
//!
//! **After a restore**, which starts a new *generation* of the metadata, the nodes may list backups
//! with later changes than the restored one. They stay in the lists while deletes are on hold, so
//! that the operator can still choose them.

use std::sync::Arc;
use std::time::Duration;

use admin_api::AdminError;
use admin_api::recovery::meta_admin::{NodeBackup, NodeBackups};
use api::MetaError;
use bootstrap::durations;
use domain::backup::{BackupInfo, BackupRow, KEPT_BACKUPS};
use domain::{ClassId, LogPosition, timestamp};
use meta::{Command, Reply, Tables, backups, query};
use platform::retry::Backoff;

use crate::backups::backup_body::{self, PROGRAM_VERSION, SMALL_BACKUP_BYTES, copies};
use crate::backups::dependencies::RestoreSecrets;
use crate::backups::{lists, log_backups};
use crate::core::Core;

/// Full backups may run for at most `1 / PAUSE_FACTOR` of the time.
const PAUSE_FACTOR: u32 = 10;

/// Pause while too few nodes accept chunks, as in the first second of a new cluster.
const NOT_READY_PAUSE: Duration = Duration::from_secs(1);

/// Interval in which a waiting leader looks for new nodes. It only reads its own tables.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The pause after failures doubles up to this limit, or up to ten times the duration of an
/// attempt.
const MAX_RETRY_PAUSE: Duration = Duration::from_secs(10);

/// Writes backups until it is dropped, if the settings ask for them.
pub(crate) async fn run(core: Arc<Core>) {
    if core.settings.node_backups_every.is_zero() {
        return;
    }
    *core.backups.last_begun_index.lock() = None;
    let mut backoff = Backoff::new(NOT_READY_PAUSE, MAX_RETRY_PAUSE);
    loop {
        let begun = core.clock.monotonic();
        let pause = match back_up_if_due(&core).await {
            Ok(pause) => {
                backoff.reset();
                // Wait until the next backup is due. End the wait early if new nodes allow more
                // copies, or if the secrets change.
                let pause = pause.min(log_backups::LOG_BACKUP_INTERVAL);
                tokio::time::timeout(pause, until_outdated(&core))
                    .await
                    .ok();
                continue;
            }
            Err(error) => {
                tracing::warn!(%error, "the metadata could not be backed up to the disks, \
                will retry");
                *core.backups.full_backup_error.lock() = Some(error.to_string());
                let took = core.clock.monotonic().saturating_sub(begun);
                backoff.set_limit(MAX_RETRY_PAUSE.max(took * PAUSE_FACTOR));
                backoff.grow()
            }
        };
        tokio::time::sleep(pause).await;
    }
}

/// Brings the backups on the nodes up to date, so that a restore would lose nothing.
pub(crate) async fn flush(core: &Core) -> Result<(), MetaError> {
    core.term()?;
    if core.settings.node_backups_every.is_zero() {
        return Ok(());
    }
    // Back up the log first, because a full backup can take longer than a shutdown allows.
    log_backups::flush(core).await?;
    let tables = core.read().await?;
    let digest = RestoreSecrets::read(core, &tables)?.digest;
    let generation = query::cluster(&tables)?.map_or(0, |cluster| cluster.generation);
    let is_current = backups::newest_confirmed(&tables)?.is_some_and(|backup| {
        backup.info.generation == generation && backup.info.keys_digest() == Some(&digest)
    });
    let log_continues_backup = log_backups::next_entry(core, &tables)?.is_some();
    drop(tables);
    if !is_current || !log_continues_backup {
        back_up_if_due(core).await?;
    }
    log_backups::flush(core).await
}

/// Completes or writes a backup if one is due. Returns the time until the next step.
async fn back_up_if_due(core: &Core) -> Result<Duration, MetaError> {
    let _guard = core.backups.full_backup_lock.lock().await;
    let tables = core.read().await?;
    let cluster = query::cluster(&tables)?.filter(|cluster| cluster.outdated.is_none());
    let Some(cluster) = cluster else {
        return Ok(NOT_READY_PAUSE);
    };
    let newest = backups::list(&tables)?.into_iter().next();
    let copies = copies(&tables)?;
    let has_old_keys = RestoreSecrets::read(core, &tables)?.have_changed(&tables)?;
    let every = match &newest {
        Some(newest) if !could_have_more_copies(&tables)? => interval(core, &tables, &newest.info)?,
        _ => Duration::ZERO,
    };
    drop(tables);

    // An earlier leader may have failed after writing this backup, and before adding it to the
    // lists on the nodes.
    if let Some(unconfirmed) = newest
        .as_ref()
        .filter(|backup| backup.listing_node_count == 0)
    {
        publish(core, unconfirmed.body).await?;
        return Ok(Duration::ZERO);
    }

    let last =
        newest.filter(|backup| backup.info.generation == cluster.generation && !has_old_keys);
    let wait = until_due(
        last.as_ref().map(|backup| &backup.info),
        core.clock.wall_ms(),
        every,
    );
    match copies {
        _ if !wait.is_zero() => {
            // The newest backup is recent enough, so an earlier failure no longer matters.
            *core.backups.full_backup_error.lock() = None;
            Ok(wait)
        }
        None => Ok(NOT_READY_PAUSE),
        Some(copies) => {
            let body = backup_body::write(core, copies).await?;
            publish(core, body).await?;
            Ok(Duration::ZERO)
        }
    }
}

/// Returns the time after a full backup at which the next one is due.
fn interval(core: &Core, tables: &dyn Tables, last: &BackupInfo) -> Result<Duration, MetaError> {
    let log_continues_backup = log_backups::next_entry(core, tables)?.is_some_and(|next| {
        next <= last.index + 1
            || backups::log::head(tables).is_ok_and(|head| {
                head.continues(last)
                    && head
                        .newest_segments
                        .first()
                        .is_some_and(|segment| segment.last + 1 == next)
            })
    });
    let has_long_log = backups::log::bytes_after(tables, last)? >= last.bytes / 2;
    let first_trusted_index = core.backups.restore_test.lock().first_trusted_index;
    let is_distrusted = backups::list(tables)?
        .iter()
        .any(|backup| backup.info.index < first_trusted_index);
    Ok(if !log_continues_backup || is_distrusted {
        Duration::ZERO
    } else if core.backups.is_damaged(tables)? {
        log_backups::LOG_BACKUP_INTERVAL.min(core.settings.node_backups_every)
    } else if has_long_log || last.bytes <= SMALL_BACKUP_BYTES {
        core.settings.node_backups_every
    } else {
        Duration::MAX
    })
}

/// Returns whether a listed backup or its log has fewer copies than a new one would get.
fn could_have_more_copies(tables: &dyn Tables) -> Result<bool, MetaError> {
    lacks_copies(tables, usize::MAX)
}

/// Like [`could_have_more_copies`], but treats `enough` copies as sufficient.
pub(crate) fn lacks_copies(tables: &dyn Tables, enough: usize) -> Result<bool, MetaError> {
    let possible_copies = copies(tables)?.map_or(0, usize::from).min(enough);
    let listed = backups::list(tables)?;
    let oldest = listed.last().map_or(u64::MAX, |backup| backup.info.index);
    // Check the newest log backups too. They may have been written with fewer copies than the full
    // backups, while nodes were lost that have since been replaced.
    let log = backups::log::head(tables)?.newest_segments.into_iter();
    let mut segments: Vec<_> = log
        .filter(|segment| segment.last > oldest)
        .map(|segment| segment.chunk)
        .collect();
    for backup in listed {
        // Checking the first segment is enough, because all segments of a full backup have the same
        // number of copies.
        segments.extend(backups::chunks(tables, backup.body, 0..1)?);
    }
    for segment in segments {
        let row = query::chunk(tables, ClassId::default(), &segment.id)?;
        if row.is_some_and(|row| usize::from(row.copies) < possible_copies) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Waits until [`could_have_more_copies`] holds, or the secrets have changed.
async fn until_outdated(core: &Core) {
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        // Ignore errors here, because the next call of `back_up_if_due` reports them.
        let Ok(tables) = core.group.stale_read() else {
            continue;
        };
        let has_old_keys = RestoreSecrets::read(core, &tables)
            .and_then(|dependencies| dependencies.have_changed(&tables));
        if has_old_keys.unwrap_or(false) || could_have_more_copies(&tables).unwrap_or(false) {
            return;
        }
    }
}

/// Returns the time until the next backup. `last` is the newest one of this generation.
fn until_due(last: Option<&BackupInfo>, now_ms: u64, every: Duration) -> Duration {
    // After an upgrade, write a backup at once, to preserve the metadata as the older release has
    // left it.
    let Some(last) = last.filter(|last| last.version() == PROGRAM_VERSION) else {
        return Duration::ZERO;
    };
    let interval = every.max(Duration::from_millis(last.took_ms) * PAUSE_FACTOR);
    // If the last backup is dated in the future, the clock was set back, so write a new backup now.
    // Waiting for the clock to catch up would stop backups, and also the deletes that wait for
    // them.
    let Some(age_ms) = now_ms.checked_sub(last.written_ms) else {
        return Duration::ZERO;
    };
    interval.saturating_sub(Duration::from_millis(age_ms))
}

/// Stores the list of backups on the nodes. Then records in the metadata that the nodes list the
/// backup `body`.
async fn publish(core: &Core, body: LogPosition) -> Result<(), MetaError> {
    // If the tables cannot be read, the next step reports the error.
    let listed = core.group.stale_read().ok();
    let listed = listed.and_then(|tables| backups::list(&tables).ok());
    let backup_positions = listed.into_iter().flatten();
    let backup_positions =
        Vec::from_iter(backup_positions.map(|backup| (backup.info.generation, backup.info.index)));
    platform::invariant!(
        keeps_newest(&backup_positions),
        "the newest metadata backup must not be dropped"
    )
    .map_err(|violation| MetaError::Failed {
        reason: violation.to_string(),
    })?;

    let nodes = lists::publish(core).await?;
    let confirm = Command::ConfirmBackup { body, nodes };
    match core.propose_in_term(confirm).await?.1 {
        Reply::Done => {}
        other => {
            return Err(MetaError::Failed {
                reason: format!("unexpected response to a backup: {other:?}"),
            });
        }
    }
    tracing::info!(nodes, "the metadata is backed up to the disks");
    *core.backups.full_backup_error.lock() = None;
    Ok(())
}

/// Returns whether the newest backup survives a confirmation, which drops backups by their position
/// in the list. `backup_positions` has the generation and the last log index of each listed backup.
fn keeps_newest(backup_positions: &[(u64, u64)]) -> bool {
    backup_positions.iter().take(KEPT_BACKUPS).max() == backup_positions.iter().max()
}

/// Returns the last log index whose garbage can be deleted, at most `limit`. Chunks that became
/// garbage after the newest backup are kept, because a restore would need them.
pub(crate) fn limit_garbage(core: &Core, limit: u64) -> u64 {
    if core.settings.node_backups_every.is_zero() {
        return limit;
    }
    let newest = core.group.stale_read().ok();
    let newest = newest.and_then(|tables| backups::newest_restorable(&tables).ok()?);
    // Without a complete backup, delete nothing, because the first backup may refer to any chunk.
    newest.map_or(0, |state| limit.min(state.index))
}

/// Returns the backups on the nodes, as far as this coordinator knows. `None` if there are none and
/// the settings ask for none.
pub(crate) fn history(core: &Core) -> Result<Option<NodeBackups>, AdminError> {
    let every = core.settings.node_backups_every;
    // Read the local tables, so that a coordinator that is cut off from the majority can respond
    // too.
    let tables = core.group.stale_read();
    let tables = tables.map_err(|error| AdminError::Unavailable(error.to_string()))?;
    let list = backups::list(&tables).map_err(MetaError::from)?;
    if every.is_zero() && list.is_empty() {
        return Ok(None);
    }
    let restorable = backups::newest_restorable(&tables).map_err(MetaError::from)?;
    let show = |backup: BackupRow| NodeBackup {
        time: timestamp::rfc3339(backup.info.written_ms),
        index: backup.info.index,
        size_bytes: backup.info.bytes,
        nodes: backup.listing_node_count,
        encrypted: backup.info.encrypted,
        program: backup.info.version().into(),
    };
    Ok(Some(NodeBackups {
        interval: (!every.is_zero()).then(|| durations::show(every)),
        last_err: core.backups.error_on_nodes(),
        log_bytes: backups::log::head(&tables).map_err(MetaError::from)?.bytes,
        log_time: restorable.map(|state| timestamp::rfc3339(state.written_ms)),
        history: list.into_iter().map(show).collect(),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn confirmation_must_keep_the_newest_backup() {
        assert!(keeps_newest(&[]));
        assert!(keeps_newest(&[(1, 30), (1, 20), (1, 10)]));
        assert!(keeps_newest(&[(1, 30), (1, 30), (1, 30)]));
        assert!(!keeps_newest(&[(1, 20), (1, 10), (1, 30)]));
        assert!(!keeps_newest(&[(1, 30), (1, 20), (2, 10)]));
    }

    #[test]
    fn backups_take_a_tenth_of_the_time() {
        let second = Duration::from_secs(1);
        let last = |program: &str, written_s: u64, took_s: u64| BackupInfo {
            generation: 1,
            index: 1,
            written_ms: written_s * 1000,
            took_ms: took_s * 1000,
            program: program.into(),
            bytes: 1,
            encrypted: true,
        };
        #[rustfmt::skip]
        let table = [
            // case                        last                          now   wait
            ("there is none",              None,                         1000, 0),
            ("just written",               Some(last(PROGRAM_VERSION, 1000, 1)), 1001, 299),
            ("due",                        Some(last(PROGRAM_VERSION, 1000, 1)), 1300, 0),
            ("it took a minute",           Some(last(PROGRAM_VERSION, 1000, 60)), 1300, 300),
            ("by another version",         Some(last("0.0.1", 1000, 1)), 1001, 0),
            ("the clock was set back",     Some(last(PROGRAM_VERSION, 1000, 1)), 10,   0),
        ];
        for (case, last, now_s, wait_s) in table {
            let wait = until_due(last.as_ref(), now_s * 1000, 300 * second);
            assert_eq!(wait, wait_s * second, "{case}");
        }
    }
}
