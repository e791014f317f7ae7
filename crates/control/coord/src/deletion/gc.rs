//! Garbage collection: gives back the space of removed objects.
//!
//! An object that is removed or overwritten leaves its *body*, the list of its chunks or stripes,
//! in the trash. Once no read needs the body, the reference counts of these chunks and stripes are
//! decremented. A chunk or stripe without references is garbage. After a delay and a last check of
//! its count ([`crate::deletion::references`]), its files are deleted
//! ([`crate::deletion::reclaim`]).
//!
//! Before the delete, the leader commits a *barrier*, which is an empty command, and waits until
//! the gateways have finished all requests that began before it. Each gateway reports the log index
//! of its oldest request as the *low watermark* of its lease. The wait takes as long as the slowest
//! request. So up to [`BATCHES`] batches wait at the same time, and the collector keeps up with any
//! rate of overwrites that the store accepts. It yields to busy clients ([`api::pass::Budget`]),
//! unless a disk is short of space.

use std::collections::VecDeque;
use std::sync::Arc;

use api::MetaError;
use meta::query::{self, TrashedBody};
use meta::{Command, Reply, Table, Tables, keys};
use tokio::task::JoinSet;

use crate::backups::{log_backups, node_backups};
use crate::core::Core;
use crate::deletion::delete_protocol::pass_barrier;
use crate::deletion::reclaim::reclaim;
use crate::deletion::references::References;
use crate::deletion::rewritten::UnsavedRewrites;

/// Maximum number of chunks and stripes in one batch. They share one barrier.
const BATCH_UNITS: usize = 4096;

/// Maximum number of batches that wait for their barriers or delete files.
const BATCHES: usize = 16;

/// Maximum number of bodies in the trash whose references are removed in one step. After that, the
/// collector starts batches of deletes again.
const PASS_BODIES: usize = 4096;

/// Maximum number of references that one log entry removes. Requests wait while it is applied.
const ENTRY_REFERENCES: usize = 1024;

/// Number of log entries that empty the trash in one step of the budget. Each step may have to wait
/// for seconds while clients are busy, so a single entry would be too little progress.
const STEP_ENTRIES: usize = 4;

/// The largest log index: a `LogPosition` has 48 bits for it.
const END_OF_LOG: u64 = u64::MAX >> 16;

/// A run of `kvfs backup` *pins* a log index, so that chunks which become garbage later are kept.
/// The pin expires this long after the run's last progress.
const PIN_WITHOUT_PROGRESS_MS: u64 = 3_600_000;

/// Maximum total lifetime of a pin while a disk is short of space, so that a backup run cannot keep
/// the space from being freed. Most backup runs end sooner.
const PIN_WHEN_SHORT_MS: u64 = 60_000;

/// Collects garbage until it is dropped.
pub(crate) async fn run(core: Arc<Core>) {
    let mut collector = Collector::default();
    let mut rewrites = UnsavedRewrites::default();
    loop {
        let more = match deletable_before(&core, &mut rewrites).await {
            Ok(until) => collector.step(&core, until).await,
            Err(error) => Err(error),
        };
        if !matches!(more, Ok(true)) {
            tokio::time::sleep(core.settings.gc_every).await;
        }
        note(&core, more.map(drop));
    }
}

/// Returns the log index before which garbage may be deleted now.
async fn deletable_before(core: &Core, rewrites: &mut UnsavedRewrites) -> Result<u64, MetaError> {
    // Garbage is usually kept until the metadata backup no longer refers to it. But if a disk is
    // full and that backup fails, do not wait for it. The backup may need the space that only
    // deletes can free.
    if core.any_node(api::NodeStatus::is_full) && core.backups.error_on_nodes().is_some() {
        return rewrites.limit(core).await;
    }
    let old = if core.is_short_of_space() {
        Some(END_OF_LOG - 1)
    } else {
        core.old_entry()
    };
    let until = old.map_or(0, |old| node_backups::limit_garbage(core, old) + 1);
    Ok(until.min(oldest_pin(core)?))
}

/// Returns the log index from which garbage must be kept for running backups to other sites.
fn oldest_pin(core: &Core) -> Result<u64, MetaError> {
    // If the tables cannot be read, keep all garbage. The next read reports the error.
    let Ok(tables) = core.group.stale_read() else {
        return Ok(0);
    };
    let ticks = query::cluster(&tables)?.map_or(0, |row| row.ticks_ms);
    let sites = meta::offsite::row(&tables)?.backups;
    let pins = sites.values().filter_map(|site| site.pin).filter(|pin| {
        if core.is_short_of_space() {
            ticks < pin.begun_ticks + PIN_WHEN_SHORT_MS
        } else {
            ticks < pin.renewed_ticks + PIN_WITHOUT_PROGRESS_MS
        }
    });
    Ok(pins.map(|pin| pin.index).min().unwrap_or(END_OF_LOG))
}

/// Collects all garbage of any age, and returns when it is deleted.
pub(crate) async fn all(core: &Arc<Core>) -> Result<(), MetaError> {
    // The references of the bodies that are in the trash now can be removed once all low watermarks
    // have passed a new barrier. Do this twice, because the first pass can put more bodies into the
    // trash: the parts of multipart objects, and the unfinished uploads of a lease that has ended.
    for _ in 0..2 {
        pass_barrier(core).await?;
        while empty_trash(core).await? {}
        if core.read().await?.count(Table::Trash)? == 0 {
            break;
        }
    }
    let mut until = END_OF_LOG;
    if !core.settings.node_backups_every.is_zero() {
        // Back up the log first. If an object was rewritten with another redundancy, a restore
        // needs its old copies until the backup contains that rewrite.
        while empty_trash(core).await? {}
        until = core.read().await?.index() + 1;
        if let Err(error) = log_backups::flush(core).await {
            tracing::warn!(%error,
                "deleting garbage although the log could not be backed up, so the newest metadata \
                 backup may refer to deleted chunks; see `kvfs status`");
        }
        until = until.min(UnsavedRewrites::default().limit(core).await?);
    }

    let mut collector = Collector::default();
    while collector.step(core, until).await? {
        collector.finish().await?;
    }
    collector.finish().await
}

/// Counts a pass, and keeps its error for the status.
pub(crate) fn note(core: &Core, outcome: Result<(), MetaError>) {
    if let Err(error) = &outcome {
        tracing::warn!(%error, "garbage collection failed, will retry");
    }
    let mut gc = core.gc.lock();
    gc.passes += 1;
    gc.note = outcome.err().map(|error| error.to_string());
}

/// Batches of garbage that are being deleted.
#[derive(Default)]
struct Collector {
    batches: JoinSet<Result<(), MetaError>>,
    /// The key of the last garbage row that was put into a batch.
    after: Option<Vec<u8>>,
    references: References,
}

impl Collector {
    /// Empties the trash, and starts batches for garbage from before log index `until`. Returns
    /// whether there is more to do at once.
    async fn step(&mut self, core: &Arc<Core>, until: u64) -> Result<bool, MetaError> {
        while let Some(done) = self.batches.try_join_next() {
            ended(done)?;
        }
        if self.batches.is_empty() {
            self.after = None;
        }
        let is_trash_left = empty_trash(core).await?;
        if query::cluster(&core.read().await?)?.is_none_or(|row| row.hold_deletes.is_some()) {
            return Ok(false);
        }

        let mut may_check = true;
        while self.batches.len() < BATCHES {
            let (tables, checked) = (core.read().await?, self.references.checked(until));
            let page = query::garbage_page(&tables, checked, self.after.as_deref(), BATCH_UNITS)?;
            drop(tables);
            let Some(last) = page.rows.last() else {
                if std::mem::take(&mut may_check) && self.references.check(core, until).await? {
                    continue;
                }
                return Ok(is_trash_left || self.references.has_left_some);
            };
            self.after = Some(keys::garbage(last.since, last.class, &last.unit));
            let units = page.rows.iter().map(|row| (row.class, row.unit)).collect();
            let core = core.clone();
            self.batches
                .spawn(async move { reclaim(&core, units).await.map(drop) });
        }
        // The maximum number of batches is running, so wait for one to end.
        match self.batches.join_next().await {
            Some(done) => ended(done).map(|()| true),
            None => Ok(true),
        }
    }

    /// Waits for all batches.
    async fn finish(&mut self) -> Result<(), MetaError> {
        while let Some(done) = self.batches.join_next().await {
            ended(done)?;
        }
        Ok(())
    }
}

fn ended(done: Result<Result<(), MetaError>, tokio::task::JoinError>) -> Result<(), MetaError> {
    done.unwrap_or_else(|error| {
        let reason = error.to_string();
        Err(MetaError::Failed { reason })
    })
}

/// Removes the chunk references of the bodies in the trash that no read needs. Returns whether more
/// such bodies remain.
async fn empty_trash(core: &Core) -> Result<bool, MetaError> {
    let mut bodies: VecDeque<_> = query::trash(&core.read().await?, PASS_BODIES)?.into();
    let is_full = bodies.len() == PASS_BODIES;
    let mut skipped = 0;
    while !bodies.is_empty() {
        let _step = core.budget.step_unless(|| core.is_short_of_space()).await;
        for _ in 0..STEP_ENTRIES {
            skipped += release_extents(core, &mut bodies).await?;
        }
    }
    // If all bodies were skipped, another pass would only find the same ones.
    Ok(is_full && skipped < PASS_BODIES)
}

/// Removes the last extents of as many of the first `bodies` as fit into one log entry. Bodies with
/// further extents move to the end of the queue. Returns the number of bodies that were skipped
/// because they are still in use.
async fn release_extents(
    core: &Core,
    bodies: &mut VecDeque<TrashedBody>,
) -> Result<usize, MetaError> {
    if bodies.is_empty() {
        return Ok(0);
    }
    // The extents of a body differ in length, so count the references again for each entry.
    let tables = core.read().await?;
    let count = query::trash_within(&tables, &*bodies, ENTRY_REFERENCES)?;
    let mut few = Vec::with_capacity(count);
    for trashed in bodies.drain(..count) {
        // The command trusts the trash, so compare it with the body's own count of uses.
        let id = trashed.body;
        let uses = query::body(&tables, id)?.map_or(0, |body| body.uses);
        if platform::invariant!(uses == 0, "body {id} in the trash must not be in use").is_ok() {
            few.push(trashed);
        }
    }
    drop(tables);
    let skipped = count - few.len();
    if few.is_empty() {
        return Ok(skipped);
    }

    let command = |trashed: &TrashedBody| Command::EmptyTrash {
        since: trashed.since,
        body: trashed.body,
    };
    let commands = few.iter().map(command).collect();
    let replies = core.propose_removals(commands).await?;
    for (body, reply) in few.into_iter().zip(replies) {
        match reply {
            Reply::More => bodies.push_back(body),
            // A read of this body has begun. A later pass tries again.
            Reply::Refused(_) => {}
            _ => core.gc.lock().bodies += 1,
        }
    }
    Ok(skipped)
}
