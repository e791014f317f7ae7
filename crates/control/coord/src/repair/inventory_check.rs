//! Inventory checks: compare the files on each node with the records.
//!
//! A file can disappear without an error, and an interrupted upload leaves files that nobody needs.
//! An inventory check finds both, without reading the files or all records. The files of a node are
//! divided into 256 *parts*, by the first byte of their ids. For each part, the metadata keeps the
//! number, the size and a checksum of the files that should be there (see [`api::inventory`]). The
//! node computes the same values from the names and lengths on its disk. If they differ, the leader
//! compares the files of this part one by one:
//!
//! - A recorded file that is absent, or has another length, is reported and repaired.
//! - A file without a record (an *orphan*) is verified and used if a chunk or stripe lacks it. It
//!   may be the last copy.
//! - Any other orphan is deleted once it has been an orphan for `Settings::sweep_delay`, or at once
//!   if a node is short of space. The steps of [`crate::deletion::delete_protocol`] protect uploads
//!   in progress. The leader reads the file's *token*, which changes with each put, and waits at a
//!   *barrier* for all running uploads. Then it deletes the file only if the token is unchanged.
//!
//! Each node is checked when it has listed its files, and then in the interval
//! `Settings::sweep_every`, or a longer interval if it has millions of files.
//!
//! The order of the steps matters. A file is recorded only after it was written, and deleted only
//! after its record was removed. So the check reads the records first, and asks the node
//! afterwards. If a recorded file is absent then, it is really missing, unless its record has
//! changed in between.

mod part;
mod schedule;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use api::inventory::{self, Inventories};
use api::pass::PassKind;
use api::{ChunkStore, MetaError};
use async_trait::async_trait;
use domain::change::{BadCopy, Change, LateReplica, ShardAt};
use domain::record::{ClusterRow, HoldingRow, RepairCause};
use domain::stripe::ClassUnit;
use domain::view::Health;
use domain::{ChunkId, Incarnation, NodeId, Token};
use futures_util::future::join_all;
use meta::objects::MAX_CONFIRM;
use meta::query::{self, FileUse};
use tokio::task::JoinSet;

use self::part::Part;
use crate::core::Core;
use crate::core::inventory_checks::{Attempt, Cursor, NodeInventoryCheck, NodeStart, Orphans};
use crate::deletion::delete_protocol::{delete, pass_barrier};
use crate::deletion::reclaim::with_good_replicas;
use crate::lease::{change_and_close, change_under_lease, open_lease};

/// Pause after an error, and between two searches for nodes whose check is due.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Number of files that are verified under one lease, which protects them from deletes for a
/// minute. That many files have at most 256 MiB, which even a slow disk reads in that time.
const VERIFIED: usize = 64;

/// The differences that an inventory check has found.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Differences {
    /// Recorded files that are absent or have another length.
    pub missing: u64,
    /// Files without a record, except those of this coordinator's own metadata backups.
    pub orphans: u64,
}

/// Maximum number of comparisons of one part of a directory in an inventory check.
const LOOKS: usize = 10;

/// Number of orphans whose recorded copies are verified before the orphans are deleted together. A
/// small number leaves a disk little time to damage a copy after its verification.
const DELETED: usize = 256;

/// Maximum number of deletions that wait for their barriers at the same time. It is multiplied by
/// [`Core::width`].
const DELETIONS: usize = 4;

/// Runs the inventory checks of all nodes until the future is dropped.
pub(crate) async fn run(core: Arc<Core>) {
    // Deletes wait for the slowest request, so they run in their own tasks and do not delay the
    // checks.
    let mut deletions = JoinSet::new();
    loop {
        let due = schedule::due(&core);
        if due.is_empty() {
            tokio::time::timeout(LOOK_EVERY, core.check_inventory_now.notified())
                .await
                .ok();
            continue;
        }
        let attempts = due
            .into_iter()
            .map(|(node, start, cursor)| attempt(&core, node, start, cursor));
        let results = join_all(attempts).await;
        while deletions.try_join_next().is_some() {}
        let mut has_failed = false;
        for done in results {
            match done {
                // If too many deletions are running, drop these orphans. The next check finds them
                // again.
                Ok((_, doomed)) if deletions.len() < DELETIONS * core.width() => {
                    let core = core.clone();
                    deletions.spawn(async move {
                        if let Err(error) = delete_orphans(&core, doomed).await {
                            tracing::warn!(%error,
                                "failed to delete orphans (files that the metadata does not \
                                 know), will retry");
                        }
                    });
                }
                Ok(_) => {}
                Err(error) => {
                    tracing::warn!(%error,
                        "the inventory check, which compares a disk with the metadata, was \
                         interrupted, will retry");
                    has_failed = true;
                }
            }
        }
        if has_failed {
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }
}

/// Checks the inventory of all nodes that respond, and deletes their orphans. If one node cannot be
/// checked, the others are still checked before this fails.
pub(crate) async fn all(core: &Arc<Core>) -> Result<(), MetaError> {
    let mut outcome = Ok(());
    for (node, start) in present(core) {
        let done = match attempt(core, node, start, None).await {
            Ok((_, doomed)) => delete_orphans(core, doomed).await,
            Err(error) => Err(error),
        };
        outcome = outcome.and(done);
    }
    outcome
}

/// Compares all files of a node with the records, and notes the attempt. Also returns the files
/// that can be deleted. Waits while the node lists its files.
pub(crate) async fn attempt(
    core: &Core,
    node: NodeId,
    start: NodeStart,
    cursor: Option<Cursor>,
) -> Result<(Differences, Doomed), MetaError> {
    let progress = |kind| core.probes.lock().get(&node)?.progress(kind);
    while progress(PassKind::Listing).is_some() {
        core.term()?;
        tokio::time::sleep(LOOK_EVERY).await;
    }

    let begun = core.clock.monotonic();
    let lacks_lengths = progress(PassKind::Lengths).is_some();
    let mut cursor = cursor.unwrap_or(Cursor {
        inventory_check: NodeInventoryCheck {
            of: start,
            begun,
            lacks_lengths,
        },
        part: 0,
    });
    let checked = check_node(core, node, &mut cursor).await;
    let attempt = Attempt {
        begun,
        problem: checked.as_ref().err().map(ToString::to_string),
        cursor: (checked.is_err() && cursor.part > 0).then_some(cursor),
    };
    core.inventory_checks.lock().attempts.insert(node, attempt);
    checked
}

/// Returns the nodes that respond, each with a value that changes when the node restarts or gets
/// another disk.
pub(crate) fn present(core: &Core) -> Vec<(NodeId, NodeStart)> {
    let view = core.view.get();
    let probes = core.probes.lock();
    let start = |node: &domain::view::NodeView| {
        let probe = probes.get(&node.id)?;
        let identity = probe.status.as_ref()?.identity?;
        let is_itself = node.incarnation == Some(identity.incarnation);
        (probe.health == Some(Health::Up) && is_itself).then_some((
            node.id,
            NodeStart {
                incarnation: identity.incarnation,
                boot: identity.boot,
            },
        ))
    };
    view.nodes.iter().filter_map(start).collect()
}

/// Files without a record that can be deleted.
pub(crate) struct Doomed {
    /// The log index of the metadata just before the tokens of these files were read.
    seen: u64,
    files: Orphans,
}

async fn check_node(
    core: &Core,
    node: NodeId,
    cursor: &mut Cursor,
) -> Result<(Differences, Doomed), MetaError> {
    let store = core.background_store(node);
    let store = store.ok_or_else(|| unavailable(format!("node {node} has no directory")))?;
    let seen = core.read().await?.index();
    let view = core.view.get();
    let address = view
        .nodes
        .iter()
        .find(|other| other.id == node)
        .map_or("", |node| &node.addr);
    let mut sides = Sides {
        core,
        node,
        cursor,
        pass: core
            .group
            .passes()
            .begin(PassKind::InventoryCheck, address, 256),
        store: &*store,
        found: Differences::default(),
        files: Orphans::new(),
    };
    inventory::compare(&mut sides).await?;
    let Sides { found, files, .. } = sides;

    core.inventory_checks
        .lock()
        .nodes
        .insert(node, cursor.inventory_check);
    Ok((found, Doomed { seen, files }))
}

/// A node and its records, and the results of their comparison so far.
struct Sides<'a> {
    core: &'a Core,
    node: NodeId,
    cursor: &'a mut Cursor,
    pass: Arc<consensus::passes::RunningPass>,
    store: &'a dyn ChunkStore,
    found: Differences,
    /// Files that can be deleted.
    files: Orphans,
}

#[async_trait]
impl Inventories for Sides<'_> {
    async fn sums_on_disk(&mut self, first: u8) -> Result<Vec<HoldingRow>, MetaError> {
        let sums = self.store.tally(first).await.map_err(unavailable)?;
        if sums.is_empty() {
            return Err(unavailable(format!(
                "node {} sent no checksums of its inventory",
                self.node
            )));
        }
        Ok(sums)
    }

    async fn recorded_sums(
        &mut self,
        first: u8,
        count: usize,
    ) -> Result<Vec<HoldingRow>, MetaError> {
        let tables = self.core.read().await?;
        let parts = (first..=u8::MAX).take(count);
        let incarnation = self.cursor.inventory_check.of.incarnation;
        let sums = parts.map(|part| query::holding(&tables, self.node, incarnation, part));
        Ok(sums.collect::<Result<_, _>>()?)
    }

    async fn compare_files(&mut self, part: u8) -> Result<(), MetaError> {
        self.pass.advance(1);
        if part < self.cursor.part {
            return Ok(());
        }
        self.cursor.part = part;
        let directory = (self.node, self.cursor.inventory_check.of.incarnation);
        let (found, due) = settle(self.core, directory, self.store, part).await?;
        self.found.missing += found.missing;
        self.found.orphans += found.orphans;
        self.files.extend(due);
        Ok(())
    }

    fn note_equal(&mut self, part: u8) {
        self.pass.advance(1);
        forget_orphans(self.core, self.node, part);
    }
}

/// Compares the files of one part of a directory repeatedly, until all missing files are recorded
/// as missing. Returns what was found, and the files that can be deleted.
///
/// The state machine ignores a report if the record has changed since it was read. So only another
/// comparison shows whether everything was recorded.
async fn settle(
    core: &Core,
    (node, incarnation): (NodeId, Incarnation),
    store: &dyn ChunkStore,
    part: u8,
) -> Result<(Differences, Orphans), MetaError> {
    let mut missing = 0;
    for _ in 0..LOOKS {
        let (found, due) = compare(core, (node, incarnation), store, part).await?;
        missing = found.missing.max(missing);
        if found.missing == 0 {
            return Ok((Differences { missing, ..found }, due));
        }
    }
    let reason = format!("the records of part {part} of node {node} keep changing");
    Err(MetaError::Unavailable { reason })
}

/// Compares the files of one part of a directory. Returns what was found, and the files that can be
/// deleted.
async fn compare(
    core: &Core,
    (node, incarnation): (NodeId, Incarnation),
    store: &dyn ChunkStore,
    first: u8,
) -> Result<(Differences, Orphans), MetaError> {
    let Part {
        seen,
        held,
        recorded,
    } = part::read(core, (node, incarnation), store, first).await?;
    let tables = core.read().await?;
    let layout = core.layout(&tables)?;

    let mut bad = BTreeMap::<ClassUnit, Vec<BadCopy>>::new();
    for (id, files) in &recorded {
        for file in files {
            let cause = match held.get(id).map(|held| held.length) {
                None => RepairCause::Absent,
                Some(Some(length)) if length != u64::from(file.bytes) => RepairCause::Damaged,
                Some(_) => continue,
            };
            bad.entry(file.at).or_default().push(BadCopy {
                shard: file.index,
                node,
                incarnation: file.incarnation,
                cause,
            });
        }
    }
    let is_on_hold = query::cluster(&tables)?.is_none_or(|row| row.hold_deletes.is_some());
    let awaits_data_restore = meta::offsite::row(&tables)?.needs_data_restore;
    let (mut useful, mut orphans) = (Vec::new(), Orphans::new());
    for (id, held) in held {
        if recorded.contains_key(&id) {
            continue;
        }
        match query::use_of(&tables, &layout, node, &id)? {
            FileUse::Recorded => {}
            FileUse::Useful(shards) => useful.push((id, shards)),
            // While deletes are on hold, as after a restore, record surplus copies too. Restored
            // records can name nodes that no longer exist, so any copy may be the last.
            FileUse::Surplus
                if is_on_hold
                    && let shards = shards_in_use(&tables, &id)?
                    && !shards.is_empty() =>
            {
                useful.push((id, shards))
            }
            FileUse::Surplus => {
                orphans.insert((node, id), held.token);
            }
        }
    }
    drop(tables);

    let found = Differences {
        missing: bad.values().map(|copies| copies.len() as u64).sum(),
        orphans: count_unexplained(core, &orphans),
    };
    if found.missing > 0 {
        core.note_bad_files(found.missing);
        tracing::warn!(%node, files = found.missing, "files are missing on a node, and will be \
        repaired");
    }
    let reports = bad
        .into_iter()
        .map(|((class, unit), copies)| Change::Report {
            class,
            unit,
            seen,
            copies,
        });
    change_under_lease(core, reports.collect()).await?;
    for few in useful.chunks(VERIFIED) {
        claim(core, node, store, few).await?;
    }
    if found.missing > 0 || !useful.is_empty() {
        core.work.notify_one();
    }

    if is_on_hold {
        // Forget when the orphans were first seen, so that their waiting time before deletion
        // begins only after the hold on deletes has ended.
        forget_orphans(core, node, first);
        return Ok((found, Orphans::new()));
    }
    // While `kvfs backup fill` copies data back after a restore, delete orphans at once, because
    // that data needs their space. This is safe: the command keeps deletes on hold until it has
    // finished. So the operator must have ended the hold early, and has thereby accepted the loss
    // of the chunks that are newer than the backup.
    let delay = if awaits_data_restore {
        Duration::ZERO
    } else {
        sweep_delay(core)
    };
    let now = core.clock.monotonic();
    let mut inventory_checks = core.inventory_checks.lock();
    let due = inventory_checks
        .first_seen
        .due((node, first), orphans, now, delay);
    Ok((found, due))
}

/// Returns the number of orphans that do not come from this coordinator's own metadata backups.
fn count_unexplained(core: &Core, orphans: &Orphans) -> u64 {
    let own = core.backups.own_segments.lock();
    orphans.keys().filter(|(_, id)| !own.contains(id)).count() as u64
}

/// Returns how long a file must have been an orphan before it is deleted.
fn sweep_delay(core: &Core) -> Duration {
    // Shortly after a recovery, keep the full delay even if space is short. Orphans can belong to
    // objects that the recovery has missed, and a lost server may still return with their metadata.
    // The delay counts from the end of the hold on deletes. A new leader does not know that time,
    // so it counts from its election.
    let usual = core.settings.sweep_delay;
    let hold_ended = core.inventory_checks.lock().hold_ended;
    let since = hold_ended.max(*core.leads_since.lock());
    let is_recent = core.view.get().generation > 1 && core.clock.monotonic() < since + usual;
    if core.is_short_of_space() && !is_recent {
        Duration::ZERO
    } else {
        usual
    }
}

/// Returns the chunks and stripe shards that are stored under this id, and that an object or a
/// backup needs.
fn shards_in_use(tables: &dyn meta::Tables, id: &ChunkId) -> Result<Vec<ShardAt>, MetaError> {
    let mut shards = Vec::new();
    for ((class, unit), row) in query::records_with(tables, id)? {
        let files = (0..=u8::MAX).zip(&row.files);
        let equal = files.filter(|(_, file)| row.count > 0 && file.id == *id);
        shards.extend(equal.map(|(index, _)| ShardAt { class, unit, index }));
    }
    Ok(shards)
}

fn forget_orphans(core: &Core, node: NodeId, first: u8) {
    let now = core.clock.monotonic();
    let none = Orphans::new();
    let mut inventory_checks = core.inventory_checks.lock();
    inventory_checks
        .first_seen
        .due((node, first), none, now, Duration::ZERO);
}

/// Records those of these files that are intact.
///
/// Each file is verified, touched and then recorded. The touch gives the file a new token, so the
/// node refuses a delete that was planned with the old token. The lease makes later deletes wait
/// until the file is recorded.
async fn claim(
    core: &Core,
    node: NodeId,
    store: &dyn ChunkStore,
    files: &[(ChunkId, Vec<ShardAt>)],
) -> Result<(), MetaError> {
    let lease = open_lease(core).await?;
    let mut late = Vec::new();
    for (id, shards) in files {
        let touched = match store.verify(*id, true).await {
            Ok(()) => store.touch(*id).await,
            Err(error) => Err(error),
        };
        match touched {
            Ok(stored) => late.extend(shards.iter().map(|shard| LateReplica {
                shard: *shard,
                node,
                incarnation: stored.incarnation,
            })),
            // Leave the bad file in place. The next put of this chunk replaces it.
            Err(error) => tracing::info!(%node, chunk = %id, %error, "a file cannot be used"),
        }
    }
    let late = late.chunks(MAX_CONFIRM).map(<[_]>::to_vec);
    let changes = late.map(|late| Change::Confirm { late });
    change_and_close(core, lease, changes.collect()).await
}

/// Deletes files that have no record, and that nothing relies on.
///
/// A file stays in two cases:
///
/// - Another copy of its chunk is damaged or cannot be read. Then this may be the last good one.
/// - The recorded replicas of its chunk have changed since the tokens were read. This file may then
///   have been recorded for a while, and a request that looked the chunk up at that time may still
///   read it.
async fn delete_orphans(core: &Core, doomed: Doomed) -> Result<(), MetaError> {
    let Doomed { seen, files } = doomed;
    let all: Vec<_> = files.into_iter().collect();
    if all.is_empty() {
        return Ok(());
    }
    // The barrier can take seconds, in which a disk can fail. So the other copies are read after
    // it.
    pass_barrier(core).await?;
    for files in all.chunks(DELETED) {
        let files = without_last_copies(core, files).await?;
        delete_files(core, seen, files).await?;
    }
    Ok(())
}

type OrphanFile = ((NodeId, ChunkId), Token);

/// Reads the recorded copies of these files. Returns the files whose other copies are all good, or
/// which need none.
async fn without_last_copies(
    core: &Core,
    files: &[OrphanFile],
) -> Result<Vec<OrphanFile>, MetaError> {
    let tables = core.read().await?;
    let (seen, layout) = (tables.index(), core.layout(&tables)?);
    let (mut units, mut users) = (BTreeMap::new(), BTreeMap::<ChunkId, Vec<ClassUnit>>::new());
    for ((_, id), _) in files {
        let records = query::records_with(&tables, id)?;
        let used = records.into_iter().filter(|(_, row)| row.count > 0);
        let used: Vec<_> = used.collect();
        users.insert(*id, used.iter().map(|(at, _)| *at).collect());
        units.extend(used);
    }
    drop(tables);

    let good = with_good_replicas(core, &layout, seen, units.into_iter().collect()).await?;
    let good: BTreeSet<_> = good.into_iter().collect();
    let is_spare = |((_, id), _): &&OrphanFile| users[id].iter().all(|at| good.contains(at));
    Ok(files.iter().filter(is_spare).copied().collect())
}

/// Deletes files that have no record, unless their chunks or the nodes have changed since log index
/// `seen`.
async fn delete_files(core: &Core, seen: u64, files: Vec<OrphanFile>) -> Result<(), MetaError> {
    let tables = core.read().await?;
    // Give up if the nodes have changed. The copies that stay may then differ from the copies that
    // were verified.
    let is_allowed = |row: ClusterRow| row.hold_deletes.is_none() && row.laid_out_at <= seen;
    if !query::cluster(&tables)?.is_some_and(is_allowed) {
        return Ok(());
    }
    let layout = core.layout(&tables)?;
    let mut doomed = Vec::new();
    for ((node, id), token) in files {
        let records = query::records_with(&tables, &id)?;
        let mut changes = records.iter().map(|(_, row)| row.replicas_changed_at);
        let is_unchanged = changes.all(|changed| changed.index() <= seen);
        if is_unchanged && query::use_of(&tables, &layout, node, &id)? == FileUse::Surplus {
            doomed.push((node, id, token));
        }
    }
    drop(tables);
    delete(core, doomed).await;
    Ok(())
}

fn unavailable(reason: impl ToString) -> MetaError {
    let reason = reason.to_string();
    MetaError::Unavailable { reason }
}
