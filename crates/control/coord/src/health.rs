//! The health report, which says whether the data is safe.
//!
//! The report is computed from the tables, the probes and the inventory checks (comparisons of each
//! node's files with the metadata), and never from what a repair says that it has done. It says
//! `safe` only if all of these hold:
//!
//! | Condition | Source |
//! |---|---|
//! | no chunk or stripe lacks a replica or shard | the numbers that the state machine keeps |
//! | the repair queue reflects the current list of nodes | the placement scan |
//! | every node with files responds | a complete round of probes |
//! | every node was compared with the records since its last start | the inventory checks |
//! | the metadata is the newest, and no reference count is wrong | regression counters; the hold |
//! | no registered node belongs to another cluster | the probes |
//! | no bytes are only in a store from which a bucket moves in | the counters of the moves |
//!
//! Regression counters reveal metadata that is older than the disks, and a wrong reference count
//! puts all deletes on *hold*.
//!
//! A put is acknowledged before its last copy is durable. For a few seconds, such a chunk counts as
//! `arriving` and not as `reduced`, provided that all nodes have been up since the put.
//!
//! A file on the wrong node is not a problem, because all replicas exist. The report cannot know
//! about damage that has happened since a file was last read. So it also shows which share of all
//! bytes the scrub has verified recently.
//!
//! **How many disks may fail** follows from the [`margin`] of each chunk and stripe, which is the
//! number of failures that make it unreadable. Nodes on one device fail together, whatever failure
//! domains they were given.

pub(crate) mod backlog;
pub(crate) mod feeds;
mod history_space;
mod incomplete;
pub(crate) mod leader;
pub(crate) mod margin;
pub(crate) mod moves;
pub(crate) mod offsite;
mod passes;
pub(crate) mod sites;
pub(crate) mod survey;
mod unqueued;

use std::collections::BTreeMap;
use std::time::Duration;

use admin_api::repair::{CheckReport, DataReport};
use api::MetaError;
use domain::capacity::device_of;
use domain::margins::Margins;
use domain::member::Address;
use domain::moving::MoveRow;
use domain::record::{ClusterRow, HoldingRow, Paused, RepairCause, ScanRow, TotalsRow, UnitCount};
use domain::registry::NodeRow;
use domain::repair::Rank;
use domain::{BucketName, NodeId};
use health::Deployment;
use health::facts::DataFacts;
use meta::{Tables, query, totals};

use self::unqueued::Unqueued;
use crate::core::Core;
use crate::repair::{damaged_objects, inventory_check, reconcile};

/// Maximum number of entries of the repair queue that a report reads to find arriving copies. A
/// longer queue is not caused by recent puts.
const MAX_ARRIVING: u64 = 1 << 16;

/// Everything that the report is computed from.
struct Facts {
    totals: TotalsRow,
    placement: ScanRow,
    /// Whether `kvfs backup fill` has yet to copy the object data back after a restore.
    needs_data_restore: bool,
    /// Files on nodes that do not respond.
    unreachable: u64,
    /// The files on absent disks whose chunks and stripes are not in the repair queue.
    unqueued: Unqueued,
    /// The bytes on lost and replaced disks that have not been rebuilt. 0 after the placement scan.
    lost_bytes: u64,
    /// Nodes with files that do not respond, and their failure domains.
    unreachable_nodes: BTreeMap<NodeId, String>,
    /// How many further failures the chunks and stripes would survive (see [`margin::collect`]).
    margins: Margins,
    /// Whether so many nodes are not responding that lost copies are not created again.
    too_many_unreachable: bool,
    /// Nodes that have had no inventory check since their last start, each with the percentage of
    /// its files that it has listed so far.
    unchecked: Vec<(Address, Option<u8>)>,
    /// The errors of the nodes whose last inventory check has failed.
    inventory_check_problems: Vec<(Address, String)>,
    /// Nodes whose disk belongs to another cluster.
    foreign: Vec<Address>,
    inventory_check_age: Option<Duration>,
    /// Time until the replicas of the next silent node are created again.
    created_again_in: Option<Duration>,
}

/// Returns the report. `check` must have been read before `tables`. Otherwise the report could show
/// a finished check together with tables that lack its findings.
pub(crate) fn report(
    core: &Core,
    tables: &dyn Tables,
    cluster: &ClusterRow,
    nodes: &[(NodeId, NodeRow)],
    check: CheckReport,
    deployment: &Deployment,
) -> Result<DataReport, MetaError> {
    let facts = facts(core, tables, nodes)?;
    let sum = |rank: Option<Rank>| {
        let units = facts.totals.units.iter();
        let units = units.filter(|(chunk_health, _)| chunk_health.rank == rank);
        units.fold(UnitCount::default(), |sum, (_, count)| UnitCount {
            chunks: sum.chunks + count.chunks,
            stripes: sum.stripes + count.stripes,
            copy_bytes: sum.copy_bytes + count.copy_bytes,
        })
    };
    let number = |rank| {
        let count = sum(Some(rank));
        count.chunks + count.stripes
    };
    let all = facts.totals.units.values();
    let (chunks, stripes, copy_bytes) = all.fold((0, 0, 0), |(chunks, stripes, bytes), status| {
        (
            chunks + status.chunks,
            stripes + status.stripes,
            bytes + status.copy_bytes,
        )
    });
    // The queue is incomplete during the placement scan. If it shows that a rebuild is possible,
    // all that was lost has to be copied.
    let copy_bytes = if copy_bytes > 0 {
        facts.lost_bytes.max(copy_bytes)
    } else {
        0
    };

    let unconverted = meta::conversions::unconverted(tables)?;
    let mut report = DataReport {
        chunks,
        stripes,
        unreadable: number(Rank::Unreadable),
        critical: number(Rank::Critical),
        reduced: number(Rank::Reduced),
        waiting: number(Rank::Waiting),
        unplanned: facts.unqueued.replaced,
        misplaced: number(Rank::Misplaced),
        unconverted: unconverted.bodies,
        unconverted_bytes: unconverted.bytes,
        copy_bytes,
        inventory_age_seconds: facts.inventory_check_age.map(|age| age.as_secs()),
        verified_percent: verified_percent(core, tables, facts.totals.stored_bytes)?,
        paused: cluster.repair.paused,
        rate: match core.settings.repair_rate {
            0 => 0,
            rate => cluster.repair.rate.unwrap_or(rate),
        },
        check,
        passes: passes::running(core, tables)?,
        ..DataReport::default()
    };
    if facts.unreachable_nodes.is_empty() && report.unreadable + report.critical == 0 {
        report.arriving = arriving(core, tables, report.reduced)?;
        report.reduced -= report.arriving;
    }
    // A store with exactly two disks is not waiting for a third disk: each chunk already has a copy
    // on both.
    let are_in_use = nodes.iter().all(|(_, row)| row.site().is_some());
    if core.settings.begins_small && nodes.len() == 2 && are_in_use {
        report.waiting = 0;
    }
    report.coordinators_may_fail = Some(leader::coordinators_may_fail(core));
    {
        let now = core.clock.monotonic();
        let mut repair = core.repair.lock();
        if report.misplaced > 0 && report.paused == Paused::Nothing && report.rate > 0 {
            let wait = repair.moves_from.and_then(|from| from.checked_sub(now));
            report.moves_begin_seconds = wait.map(|wait| wait.as_secs()).filter(|wait| *wait > 0);
        }
        report.bytes_per_second = repair.speed(now);
        // Give no estimate if a copy waits for an unreachable node, which may take any time, or if
        // chunks are unreadable and so cannot be copied at all.
        let waits = repair
            .awaited
            .iter()
            .any(|node| facts.unreachable_nodes.contains_key(node));
        report.seconds_left = copy_bytes
            .checked_div(report.bytes_per_second)
            .filter(|_| !waits && report.unreadable == 0);
    }
    name_unreadable(core, tables, &mut report)?;

    let is_automatic =
        !facts.too_many_unreachable && report.paused != Paused::All && report.rate > 0;
    let again = facts.created_again_in.filter(|_| is_automatic);
    report.created_again_seconds = again.map(|left| left.as_secs());

    let is_planned = facts.placement.is_complete(cluster.epoch);
    let of_data = data_facts(&facts, cluster, &meta::moving::all(tables)?);
    health::record_data(&mut report, &of_data, deployment);
    report.disks_may_fail = is_planned
        .then(|| disks_may_fail(core, &facts, nodes))
        .flatten();
    Ok(report)
}

/// Adds the unreadable objects that the last search has found, and the buckets that another site
/// can repair.
fn name_unreadable(
    core: &Core,
    tables: &dyn Tables,
    report: &mut DataReport,
) -> Result<(), MetaError> {
    let searched = report.unreadable.min(damaged_objects::MAX_UNITS as u64);
    if searched == 0 {
        return Ok(());
    }
    let mut buckets = None;
    let damaged = core.damaged.lock();
    // Ignore an outdated search, which began with a different number of unreadable chunks.
    if let Some(damaged) = damaged.as_ref().filter(|damaged| damaged.units == searched) {
        report.unreadable_objects = Some(damaged.count);
        let names = damaged.names.iter().map(|object| object.name.clone());
        report.unreadable_names = names.collect();
        buckets = Some(damaged.buckets.clone());
    }
    drop(damaged);
    report.healable_buckets = damaged_objects::healable(tables, buckets)?;
    Ok(())
}

/// Returns how many of the first `reduced` entries of the repair queue only wait for a slow node to
/// confirm a recent put.
fn arriving(core: &Core, tables: &dyn Tables, reduced: u64) -> Result<u64, MetaError> {
    if reduced == 0 || reduced > MAX_ARRIVING {
        return Ok(0);
    }
    let now_ms = core.clock.wall_ms();
    let max_age = reconcile::arriving_for(core);
    let is_young = |since_ms| {
        let age = now_ms.checked_sub(since_ms).map(Duration::from_millis);
        age.is_some_and(|age| age < max_age)
    };
    let queued = query::repair_page(tables, None, reduced as usize)?.rows;
    let young = queued.iter().filter(|queued| {
        queued.rank == Rank::Reduced
            && queued.entry.cause == RepairCause::ShortWrite
            && is_young(queued.entry.since_ms)
    });
    Ok(young.count() as u64)
}

fn facts(
    core: &Core,
    tables: &dyn Tables,
    nodes: &[(NodeId, NodeRow)],
) -> Result<Facts, MetaError> {
    let placement = query::placement_scan(tables)?;
    let epoch = query::cluster(tables)?.map_or(0, |row| row.epoch);
    let present: BTreeMap<_, _> = inventory_check::present(core).into_iter().collect();
    let now = core.clock.monotonic();
    let probes = core.probes.lock().clone();
    let mut facts = Facts {
        totals: totals::totals(tables)?,
        unreachable: 0,
        unqueued: Unqueued::default(),
        lost_bytes: 0,
        unreachable_nodes: BTreeMap::new(),
        margins: Margins::default(),
        too_many_unreachable: core.too_many_nodes_are_unreachable(nodes),
        unchecked: Vec::new(),
        inventory_check_problems: Vec::new(),
        foreign: Vec::new(),
        inventory_check_age: Some(Duration::ZERO),
        created_again_in: None,
        needs_data_restore: meta::offsite::row(tables)?.needs_data_restore,
        placement,
    };
    for (id, row) in nodes {
        if probes
            .get(id)
            .is_some_and(|probe| probe.other_cluster.is_some())
        {
            facts.foreign.push(Address::decode(&row.addr));
        }
        // Count the files of a lost node as unreachable only until the placement scan has ended.
        // From then on, its chunks are in the repair queue, and would be counted twice.
        let is_counted = row.incarnation.is_some() || !facts.placement.is_complete(epoch);
        let HoldingRow { files, bytes, .. } = query::files_on(tables, *id)?;
        let Some(start) = present.get(id) else {
            if is_counted && files > 0 {
                facts.unreachable += files;
                if row.incarnation.is_some() {
                    facts.unqueued.silent += files;
                } else {
                    facts.unqueued.lost += files;
                    facts.lost_bytes += bytes;
                }
                facts.unreachable_nodes.insert(*id, domain_of(row).into());
                let last = probes.get(id).and_then(|probe| probe.silent_since());
                let silent = last.map(|last| now.saturating_sub(last));
                let left = silent.map(|silent| core.settings.repair_after.saturating_sub(silent));
                facts.created_again_in = facts.created_again_in.into_iter().chain(left).min();
            }
            continue;
        };
        if !facts.placement.is_complete(epoch) {
            let earlier = query::files_on_earlier_disks(tables, *id, row.incarnation)?;
            facts.unqueued.replaced += earlier.files;
            facts.lost_bytes += earlier.bytes;
        }
        let listing = probes
            .get(id)
            .and_then(|probe| probe.progress(api::pass::PassKind::Listing));
        let inventory_checks = core.inventory_checks.lock();
        let attempt = inventory_checks
            .attempts
            .get(id)
            .filter(|_| listing.is_none());
        if let Some(problem) = attempt.and_then(|attempt| attempt.problem.as_ref()) {
            let failure = (Address::decode(&row.addr), problem.clone());
            facts.inventory_check_problems.push(failure);
        }
        match inventory_checks
            .nodes
            .get(id)
            .filter(|inventory_check| inventory_check.of == *start)
        {
            Some(inventory_check) => {
                let age = now.saturating_sub(inventory_check.begun);
                facts.inventory_check_age = facts.inventory_check_age.map(|oldest| oldest.max(age));
            }
            None => {
                let listed = listing.map(|progress| progress.percent());
                facts.unchecked.push((Address::decode(&row.addr), listed));
                facts.inventory_check_age = None;
            }
        }
    }

    facts.unqueued = facts.unqueued.without_queue_of(&facts.totals);
    let unreachable_nodes = facts.unreachable_nodes.values().cloned().collect();
    facts.margins = margin::collect(core, tables, &facts.totals, unreachable_nodes)?;
    Ok(facts)
}

impl Facts {
    /// Returns the margins, including those of the chunks and stripes that are already unreadable.
    fn margins_of_all(&self) -> Margins {
        let mut margins = self.margins.clone();
        let all = self.totals.units.keys();
        margins
            .recorded
            .extend(all.filter(|chunk_health| chunk_health.rank == Some(Rank::Unreadable)));
        margins
    }
}

/// Returns whether it is known that one more node may fail without loss.
pub(crate) fn has_copies_to_spare(core: &Core, tables: &dyn Tables) -> Result<bool, MetaError> {
    let facts = facts(core, tables, &query::nodes(tables)?)?;
    let epoch = query::cluster(tables)?.map_or(0, |row| row.epoch);

    Ok(facts.placement.is_complete(epoch)
        && facts.margins.without(&[]).is_none_or(|margin| margin > 1))
}

/// Returns the number of files on nodes that do not respond, without those that the counts of the
/// repair queue already include.
pub(crate) fn unreachable(
    core: &Core,
    tables: &dyn Tables,
    nodes: &[(NodeId, NodeRow)],
) -> Result<u64, MetaError> {
    let unqueued = facts(core, tables, nodes)?.unqueued;
    Ok(unqueued.silent + unqueued.lost)
}

/// Returns the facts that decide, with the counts of chunks, whether the data is `safe`.
fn data_facts(facts: &Facts, cluster: &ClusterRow, moves: &[(BucketName, MoveRow)]) -> DataFacts {
    let mut health_of_chunks = facts.totals.units.keys();
    DataFacts {
        may_be_unreadable: facts.margins.without(&[]) == Some(0),
        depends_on_one_disk: health_of_chunks.any(|chunk_health| chunk_health.disk_margin() == 1),
        unreachable_files: facts.unreachable,
        is_half_unreachable: facts.too_many_unreachable,
        is_outdated: cluster.outdated.is_some(),
        is_planned: facts.placement.is_complete(cluster.epoch),
        unchecked: facts.unchecked.clone(),
        failed_checks: facts.inventory_check_problems.clone(),
        hold: cluster.hold(),
        needs_data_restore: facts.needs_data_restore,
        foreign: facts.foreign.clone(),
        remote: moves.iter().map(|(_, row)| row.remote).sum(),
        lost_at_sources: moves.iter().map(|(_, row)| row.lost).sum(),
    }
}

/// Returns how many disks may fail at the same time without loss. `None` if there is no data.
fn disks_may_fail(core: &Core, facts: &Facts, nodes: &[(NodeId, NodeRow)]) -> Option<u32> {
    let probes = core.probes.lock();
    let mut devices = BTreeMap::<_, Vec<_>>::new();
    for (id, row) in nodes {
        if row.incarnation.is_some() && !facts.unreachable_nodes.contains_key(id) {
            let status = probes.get(id).and_then(|probe| probe.status.as_ref());
            let device = status.map(|status| device_of(status.device)).ok_or(id);
            devices.entry(device).or_default().push(domain_of(row));
        }
    }
    drop(probes);

    let devices: Vec<_> = devices.into_values().collect();
    Some(facts.margins_of_all().devices_may_fail(&devices)? as u32)
}

/// Returns the failure domain of a node. A node without a configured domain is a domain by itself.
fn domain_of(row: &NodeRow) -> &str {
    if row.domain.is_empty() {
        &row.addr
    } else {
        &row.domain
    }
}

fn verified_percent(core: &Core, tables: &dyn Tables, stored_bytes: u64) -> Result<u8, MetaError> {
    let scrub = query::scrub(tables)?;
    let period = core.settings.scrub_period.as_millis() as u64;
    let now = core.clock.wall_ms();
    let is_recent = |done: u64| now.saturating_sub(done) <= period.saturating_mul(2);
    let last = scrub.done_ms.filter(|done| is_recent(*done));
    let bytes = last.map_or(0, |_| scrub.last_bytes()).max(scrub.bytes);
    let percent = bytes.saturating_mul(100).checked_div(stored_bytes);
    Ok(percent.unwrap_or(100).min(100) as u8)
}
