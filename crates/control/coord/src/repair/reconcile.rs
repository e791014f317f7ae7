//! The reconciler: brings *units* (chunks and stripes) to the nodes where they should be.
//!
//! The metadata keeps a queue of all chunks and stripes that need work, most urgent first (see
//! `domain::repair`). The cause does not matter: a write that too few nodes confirmed, a damaged
//! file, or a lost, new or drained node. The reconciler takes units from the queue, creates the
//! files that are missing on the desired nodes ([`crate::repair::copy`]), and only then reclaims
//! the files that are not needed ([`crate::deletion::reclaim`]). So a chunk always has all its
//! replicas while it moves.
//!
//! The limits on files and bytes apply to each disk. A batch takes units until most disks have
//! reached their limit, so twice as many disks do twice as much in the same time. Each batch runs
//! under a *lease*, which keeps its new files from being deleted before they are recorded.
//!
//! While clients are busy, the batches keep to the budget of background work
//! ([`api::pass::Budget`]), unless a unit has no redundancy left.
//!
//! All state is in the queue. A new leader continues, and an interruption leaves at most an
//! additional copy or a file without a record.
//!
//! If a node that should get a file is down or refuses it, for example because it is full,
//! `domain::repair::step` looks for another one. A unit that cannot be repaired now is tried again
//! later and does not hold up the others.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use api::MetaError;
use domain::NodeId;
use domain::layout::Layout;
use domain::record::{ClusterRow, Paused, RepairCause};
use domain::repair::Rank;
use domain::repair::step::{Step, next_step};
use domain::stripe::ClassUnit;
use domain::view::{Health, NodeView};
use health::DiskBlocker;
use meta::query::{self, QueuedRepair};
use meta::totals;
use platform::rate_limit::RateLimiter;
use platform::retry::Backoff;
use tokio::task::{JoinError, JoinSet};

use crate::core::Core;
use crate::deletion::reclaim::reclaim;
use crate::repair::copy::{Done, Task, copy};

/// Entries of the queue that are read at once.
const PAGE: usize = 256;

/// Maximum number of files and bytes that are read or written on one disk under one lease. Repairs
/// that are not urgent are also limited to half a second at the repair rate, so that urgent repairs
/// never wait long for them.
const DISK_FILES: u64 = 256;
const DISK_BYTES: u64 = 64 << 20;
/// Maximum number of units under one lease, on all disks. Their records need about 10 MiB.
const BATCH_UNITS: usize = 16_384;
/// Maximum number of currently unreadable units in one batch. Each attempt can last until a
/// timeout, and must not hold up the other units.
const BATCH_UNREADABLE: usize = 16;

/// Number of units that are reclaimed together. They share one *barrier*, the wait for all requests
/// that may still use their files. The number is multiplied by [`Core::width`].
const RECLAIM_UNITS: usize = 1024;

/// Maximum number of reclaim batches that wait for their barriers at the same time.
const RECLAIMS: usize = 4;

/// Longest pause after a pass that found nothing to do.
const LOOK_EVERY: Duration = Duration::from_secs(2);

/// First and longest delay before a unit is tried again.
const RETRY: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(60));

/// Maximum number of units whose delay is remembered, about 8 MiB. If there are more, all are tried
/// again.
const MAX_POSTPONED: usize = 1 << 16;

/// How long a repair waits after a write. A write returns at its quorum, and slower nodes may still
/// confirm their copies, which makes the repair unnecessary. The first value applies to urgent
/// units, and the second to all others.
pub(crate) const LATE_RESPONSES: (Duration, Duration) =
    (Duration::from_secs(1), Duration::from_secs(5));

/// Time for which a node that refused a file gets no other one.
const AVOID_FOR: Duration = Duration::from_secs(60);

/// Works on the queue until it is dropped.
pub(crate) async fn run(core: Arc<Core>) {
    if core.settings.repair_rate == 0 {
        tracing::warn!("repairs are switched off by the settings, so lost copies are not rebuilt");
        return;
    }
    let mut reconciler = Reconciler::new(&core);
    loop {
        let step = core.budget.step_unless(|| is_data_exposed(&core)).await;
        let found = match reconciler.pass(None).await {
            Ok(found) => found,
            Err(error) => {
                tracing::warn!(%error, "repair was interrupted, will continue");
                0
            }
        };
        drop(step);
        if found == 0 {
            let pause = reconciler.pause();
            tokio::time::timeout(pause, core.work.notified()).await.ok();
        }
    }
}

/// Returns whether any unit in the queue has no redundancy left.
fn is_data_exposed(core: &Core) -> bool {
    let tables = core.group.stale_read().ok();
    let totals = tables.and_then(|tables| totals::totals(&tables).ok());
    let silent = silent_disks(core);
    totals.is_none_or(|totals| {
        let mut health_of_chunks = totals.units.keys();
        health_of_chunks.any(|chunk_health| chunk_health.has_lost_all_redundancy(silent))
    })
}

/// Returns the number of disks that are down, but whose files the records still count.
pub(super) fn silent_disks(core: &Core) -> usize {
    let is_silent = |node: &&NodeView| node.incarnation.is_some() && node.health == Health::Down;
    core.view.get().nodes.iter().filter(is_silent).count()
}

/// The kinds of work that are allowed right now.
struct Limits {
    /// Whether an operator has asked for this pass. Then nothing waits for late responses.
    is_ordered: bool,
    /// Whether repairs may run that are not urgent, because the unit would survive the loss of
    /// another file.
    repairs: bool,
    /// Whether urgent repairs may run, of units that the next failure could destroy.
    urgent_repairs: bool,
    /// Whether files may be moved to rebalance the disks.
    moves: bool,
}

/// A unit that could not be completed.
struct Postponed {
    until: Duration,
    delay: Duration,
}

/// The units of a reclaim batch, and those of them whose remaining files are good.
type Reclaimed = (Vec<ClassUnit>, Result<Vec<ClassUnit>, MetaError>);

/// The in-memory state of the reconciler. Losing it is harmless, because the queue is in the
/// tables.
pub(crate) struct Reconciler {
    core: Arc<Core>,
    postponed: BTreeMap<ClassUnit, Postponed>,
    /// The nodes that have responded before the last pass, each with its boot counter, which grows
    /// with each start.
    present: BTreeSet<(NodeId, u64)>,
    reclaims: JoinSet<Reclaimed>,
    /// Units whose surplus files are being reclaimed.
    reclaiming: BTreeSet<ClassUnit>,
    /// The epoch, which grows whenever a node is added, removed or changed, and the time since
    /// which it has been unchanged.
    layout: (u64, Duration),
    /// The last unreadable unit that was tried. The next pass continues after it.
    last_unreadable: Option<ClassUnit>,
    /// Limits the rate of repairs that are not urgent, by the bytes that they copy on the busiest
    /// disk. While they are over the limit, only urgent repairs run.
    limiter: RateLimiter,
    /// Number of units for which files were created or reclaimed.
    done: u64,
}

impl Reconciler {
    pub fn new(core: &Arc<Core>) -> Self {
        Self {
            core: core.clone(),
            postponed: BTreeMap::new(),
            present: present_nodes(core),
            reclaims: JoinSet::new(),
            reclaiming: BTreeSet::new(),
            layout: (0, core.clock.monotonic()),
            last_unreadable: None,
            limiter: RateLimiter::default(),
            done: 0,
        }
    }

    /// Returns the number of units for which files were created or reclaimed.
    pub fn units_done(&self) -> u64 {
        self.done
    }

    /// Returns the time until the rate limit lets repairs continue that are not urgent.
    fn paced_for(&self) -> Duration {
        let until = self.limiter.free_at(self.core.repair_rate());
        until.saturating_sub(self.core.clock.monotonic())
    }

    /// Returns the longest pause after a pass that found nothing to do.
    fn pause(&self) -> Duration {
        let paced = Some(self.paced_for()).filter(|paced| !paced.is_zero());
        paced.map_or(LOOK_EVERY, |paced| paced.min(LOOK_EVERY))
    }

    /// Goes through the queue until there is enough to do, and does it. Returns the number of units
    /// on which it has worked.
    ///
    /// With a `limit`, it works on at most that many units, also if repairs are paused, and waits
    /// until they are done.
    pub async fn pass(&mut self, limit: Option<usize>) -> Result<usize, MetaError> {
        self.collect_reclaims();
        self.note_returns();
        let core = self.core.clone();
        if limit.is_some() {
            tokio::time::sleep(self.paced_for()).await;
        }
        let (tasks, surplus, layout) = self.find_work(limit).await?;
        let found = tasks.len() + surplus.len();
        if !tasks.is_empty() {
            let begun = core.clock.monotonic();
            let mut urgent = BTreeSet::new();
            for task in &tasks {
                if is_urgent(task.row.chunk_health.rank) {
                    urgent.insert(task.at);
                }
            }
            let mut load: BTreeMap<NodeId, u64> = BTreeMap::new();
            for done in copy(&core, &layout, tasks).await? {
                for (disk, bytes) in done.load.iter().filter(|_| !urgent.contains(&done.at)) {
                    *load.entry(*disk).or_default() += bytes;
                }
                self.note(done);
            }
            if let Some(bytes @ 1..) = load.into_values().max() {
                self.limiter.reserve(begun, bytes, core.repair_rate());
            }
        }

        if !surplus.is_empty() {
            self.reclaiming.extend(&surplus);
            self.reclaims.spawn(async move {
                let reclaimed = reclaim(&core, surplus.clone()).await;
                (surplus, reclaimed)
            });
        }
        while limit.is_some() && !self.reclaims.is_empty() {
            let done = self.reclaims.join_next().await;
            self.end_reclaim(done);
        }
        Ok(found)
    }

    /// Returns files to create, and units with files that are not needed.
    ///
    /// A reclaim batch waits some seconds for running requests, however small it is. So while one
    /// batch waits, another begins only if it would be full, or if there is nothing to copy.
    async fn find_work(
        &mut self,
        limit: Option<usize>,
    ) -> Result<(Vec<Task>, Vec<ClassUnit>, Arc<Layout>), MetaError> {
        let (tasks, mut surplus, layout) = self.search(limit).await?;
        let can_wait = !tasks.is_empty() && !self.reclaims.is_empty();
        if can_wait && surplus.len() < self.reclaim_units() && limit.is_none() {
            surplus.clear();
        }
        Ok((tasks, surplus, layout))
    }

    /// Goes through the queue until there is enough to do.
    async fn search(
        &mut self,
        limit: Option<usize>,
    ) -> Result<(Vec<Task>, Vec<ClassUnit>, Arc<Layout>), MetaError> {
        let core = self.core.clone();
        let now = core.clock.monotonic();
        let (mut tasks, mut surplus) = (Vec::new(), Vec::new());
        // `load` has the files and bytes that are planned for each disk. `skipped` counts the units
        // that wait because one of their disks is fully loaded.
        let (mut load, mut skipped) = (BTreeMap::<NodeId, (u64, u64)>::new(), 0);
        let (view, reclaim_units) = (core.view.get(), self.reclaim_units());
        let (mut after, mut unreadable) = (None, 0);
        let last_unreadable = self.last_unreadable.take();
        let paced_bytes = (core.repair_rate() / 2).min(DISK_BYTES);
        loop {
            let tables = core.read().await?;
            let seen = tables.index();
            let layout = core.layout(&tables)?;
            let cluster = query::cluster(&tables)?.filter(|row| row.outdated.is_none());
            let Some(cluster) = cluster else {
                return Ok((Vec::new(), Vec::new(), layout));
            };
            // Until `kvfs backup fill` has copied the data back after a restore, each repair would
            // fail for lack of a source.
            if limit.is_none() && meta::offsite::row(&tables)?.needs_data_restore {
                return Ok((Vec::new(), Vec::new(), layout));
            }
            if layout.epoch != self.layout.0 {
                // Postponed repairs may be possible now.
                self.postponed.clear();
                self.layout = (layout.epoch, now);
                core.repair.lock().moves_from = Some(now + core.settings.rebalance_after);
            }
            let limits = self.limits(&cluster, limit.is_some(), now);
            // Units of the rank `Waiting` lack a node for a missing copy, and are usually skipped.
            // But a drain can leave fewer nodes than copies, so that all units have this rank.
            // Their files on the draining node must still be reclaimed.
            let is_shrinking = layout.members() < layout.nodes().len();
            let page = query::repair_page(&tables, after.as_deref(), PAGE)?;
            for entry in page.rows {
                let most_bytes = if is_urgent(Some(entry.rank)) {
                    DISK_BYTES
                } else {
                    paced_bytes
                };
                let is_full = limit.is_some_and(|limit| tasks.len() + surplus.len() >= limit)
                    || tasks.len() >= BATCH_UNITS
                    || skipped > tasks.len()
                    || surplus.len() >= reclaim_units;
                let is_over = entry.rank == Rank::Waiting && !is_shrinking
                    || entry.rank >= Rank::Misplaced && !limits.moves;
                if is_full || is_over {
                    return Ok((tasks, surplus, layout));
                }
                let is_unreadable = entry.rank == Rank::Unreadable;
                let was_tried = last_unreadable.is_some_and(|last| entry.at <= last);
                if !self.is_due(&entry, &limits, now)
                    || is_unreadable && (was_tried || unreadable >= BATCH_UNREADABLE)
                {
                    continue;
                }
                let Some(row) = query::unit(&tables, entry.at)? else {
                    continue;
                };
                let can_take = |node, is_necessary| core.blocker(node, is_necessary).is_none();
                match next_step(entry.at, &row, &layout, can_take) {
                    Step::Copy(targets) => {
                        let at = entry.at;
                        let task = Task {
                            at,
                            row,
                            seen,
                            targets,
                        };
                        let disks = task.disks(&view, &layout);
                        let has_enough = |disk: &NodeId| {
                            load.get(disk).is_some_and(|(files, bytes)| {
                                *files >= DISK_FILES || *bytes >= most_bytes
                            })
                        };
                        if disks.iter().any(has_enough) {
                            skipped += 1;
                            continue;
                        }
                        for disk in disks {
                            let (files, bytes) = load.entry(disk).or_default();
                            *files += 1;
                            *bytes += u64::from(task.row.file_bytes);
                        }
                        if is_unreadable {
                            unreadable += 1;
                            self.last_unreadable = Some(at);
                        }
                        tasks.push(task);
                    }
                    Step::Reclaim if limits.moves && self.reclaims.len() < RECLAIMS => {
                        surplus.push(entry.at);
                    }
                    Step::Reclaim => {}
                    Step::Wait(awaited) => self.wait(entry.at, awaited),
                }
            }
            after = page.next;
            if after.is_none() {
                return Ok((tasks, surplus, layout));
            }
        }
    }

    fn reclaim_units(&self) -> usize {
        (RECLAIM_UNITS * self.core.width()).min(BATCH_UNITS)
    }

    fn limits(&self, cluster: &ClusterRow, is_ordered: bool, now: Duration) -> Limits {
        let paused = cluster.repair.paused;
        let is_paced = !self.paced_for().is_zero();
        // Move chunks only after a quiet period, because several changes of the nodes usually
        // follow each other, and a restarted node is back soon.
        let is_quiet = now.saturating_sub(self.layout.1) >= self.core.settings.rebalance_after;
        Limits {
            is_ordered,
            urgent_repairs: is_ordered || paused != Paused::All,
            repairs: !is_paced && (is_ordered || paused == Paused::Nothing),
            moves: !is_paced
                && cluster.hold_deletes.is_none()
                && (is_ordered || paused == Paused::Nothing && is_quiet),
        }
    }

    fn is_due(&self, entry: &QueuedRepair, limits: &Limits, now: Duration) -> bool {
        if self.reclaiming.contains(&entry.at) {
            return false;
        }
        let postponed = self.postponed.get(&entry.at);
        if postponed.is_some_and(|postponed| now < postponed.until) {
            return false;
        }
        let is_urgent = is_urgent(Some(entry.rank));
        let is_allowed = match entry.rank {
            Rank::Misplaced => limits.moves,
            _ if is_urgent => limits.urgent_repairs,
            _ => limits.repairs,
        };
        let late = if is_urgent {
            LATE_RESPONSES.0
        } else {
            LATE_RESPONSES.1
        };
        let since = entry.entry.since_ms;
        let age = self.core.clock.wall_ms().checked_sub(since);
        // If the clock was set back, the age is unknown, so do not wait for late responses.
        let is_old = age.is_none_or(|age| age >= late.as_millis() as u64);
        let is_expected = entry.entry.cause == RepairCause::ShortWrite && !is_old;
        is_allowed && (limits.is_ordered || !is_expected)
    }

    fn note(&mut self, done: Done) {
        let (_, unit) = done.at;
        match done.files {
            Ok(files) if files > 0 => {
                self.done += 1;
                self.postponed.remove(&done.at);
                let mut repair = self.core.repair.lock();
                if repair.failed_unit == Some(unit) {
                    repair.failed_unit = None;
                    repair.report.last_error = None;
                }
            }
            Ok(_) => self.postpone(done.at),
            Err(problem) => {
                tracing::warn!(%unit, problem,
                    "a chunk or stripe could not be repaired, will retry");
                self.postpone(done.at);
                let mut repair = self.core.repair.lock();
                repair.failed_unit = Some(unit);
                repair.report.last_error = Some(format!("{unit}: {problem}"));
            }
        }
    }

    /// Ends all delays if a node has returned, because any unit may have waited for it.
    fn note_returns(&mut self) {
        let present = present_nodes(&self.core);
        for (node, _) in present.difference(&self.present) {
            self.core.repair.lock().refused.remove(node);
            self.postponed.clear();
        }
        self.present = present;
    }

    /// Postpones a unit, and lets the status name the nodes that it waits for.
    fn wait(&mut self, at: ClassUnit, awaited: BTreeSet<NodeId>) {
        if !awaited.is_empty() {
            self.core.repair.lock().awaited = awaited;
        }
        self.postpone(at);
    }

    /// Lets a unit wait twice as long as the last time.
    fn postpone(&mut self, at: ClassUnit) {
        let last = self.postponed.get(&at).map(|postponed| postponed.delay);
        let delay = last.map_or(RETRY.0, |last| Backoff::new(last, RETRY.1).grow());
        let until = self.core.clock.monotonic() + delay;
        if self.postponed.len() >= MAX_POSTPONED {
            self.postponed.clear();
        }
        self.postponed.insert(at, Postponed { until, delay });
    }

    fn collect_reclaims(&mut self) {
        while let Some(done) = self.reclaims.try_join_next() {
            self.end_reclaim(Some(done));
        }
    }

    fn end_reclaim(&mut self, done: Option<Result<Reclaimed, JoinError>>) {
        let Some(Ok((units, reclaimed))) = done else {
            // If the task has panicked, its units stay in `reclaiming`, so only the next leader
            // retries them.
            return;
        };
        let mut good = reclaimed.unwrap_or_else(|error| {
            tracing::warn!(%error, "failed to delete surplus copies, will retry");
            Vec::new()
        });
        good.sort_unstable();
        for at in units {
            self.reclaiming.remove(&at);
            if good.binary_search(&at).is_ok() {
                self.done += 1;
                self.postponed.remove(&at);
            } else {
                self.postpone(at);
            }
        }
    }
}

/// Returns the nodes whose last probe was good, with their boot counters, which reveal a restart
/// between two probes.
fn present_nodes(core: &Core) -> BTreeSet<(NodeId, u64)> {
    let probes = core.probes.lock();
    let good = probes.iter().filter(|(_, probe)| probe.misses == 0);
    good.filter_map(|(node, probe)| Some((*node, probe.status.as_ref()?.identity.as_ref()?.boot)))
        .collect()
}

/// Returns how long after a write its missing copies are still expected to arrive without a repair.
/// This is at most the time since a node last returned, because earlier writes have missed that
/// node.
pub(crate) fn arriving_for(core: &Core) -> Duration {
    let returned = core
        .probes
        .lock()
        .values()
        .filter_map(|probe| probe.returned)
        .max();
    let since = returned.map_or(Duration::MAX, |at| {
        core.clock.monotonic().saturating_sub(at)
    });
    since.min(LATE_RESPONSES.1)
}

/// Returns whether the next failure can destroy a unit of this rank, or it cannot be read already.
fn is_urgent(rank: Option<Rank>) -> bool {
    rank.is_some_and(|rank| rank <= Rank::Critical)
}

impl Core {
    /// Returns the bytes that repair may read and write on each disk in a second.
    pub fn repair_rate(&self) -> u64 {
        let tables = self.group.stale_read().ok();
        let cluster = tables.and_then(|tables| query::cluster(&tables).ok()?);
        let set = cluster.and_then(|row| row.repair.rate);
        set.unwrap_or(self.settings.repair_rate)
    }

    /// Returns why a node cannot take files now, or `None` if it can. Repairs and drains set
    /// `is_necessary`, and may use a node that is short of space. Rebalancing leaves that space to
    /// clients.
    pub fn blocker(&self, node: NodeId, is_necessary: bool) -> Option<DiskBlocker> {
        let probes = self.probes.lock();
        let up = probes
            .get(&node)
            .filter(|probe| probe.health == Some(Health::Up));
        let Some(status) = up.and_then(|probe| probe.status.as_ref()) else {
            return Some(DiskBlocker::Down);
        };
        if status.is_full() || !is_necessary && status.is_short_of_space() {
            return Some(DiskBlocker::Full);
        }
        drop(probes);

        let now = self.clock.monotonic();
        let refused = &mut self.repair.lock().refused;
        refused.retain(|_, since| now.saturating_sub(*since) < AVOID_FOR);
        refused.contains_key(&node).then_some(DiskBlocker::Refused)
    }
}
