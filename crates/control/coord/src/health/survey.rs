//! Collects the facts from which `domain::failure_forecast` predicts the effect of losing servers
//! or disks. A *unit* is a chunk or stripe, and its *margin* is the number of failures that make it
//! unreadable.

use std::collections::BTreeSet;

use admin_api::status::{ClusterStatus, NodeInfo};
use api::MetaError;
use consensus::Snapshot;
use domain::failure_forecast::{Disk, Placement, Store, Voter};
use domain::record::ShardRow;
use domain::repair::Rank;
use domain::view::{ClusterView, Health, NodeView};
use domain::{NodeId, capacity};
use meta::{Table, Tables, query};

use super::{facts, incomplete, leader};
use crate::core::Core;
use crate::repair::{inventory_check, sample};

/// Records that are read at once.
const PAGE: usize = 1024;

/// Number of records that are sampled for an estimate. Most stripes have the same length, so a few
/// are enough.
const SAMPLE: usize = 256;

/// Maximum number of different *placements* (the sets of disks that have a unit's files) in a
/// survey. They need about 20 MiB.
const MAX_PLACEMENTS: usize = 1 << 15;

/// Maximum number of log entries that a voter may lack and still count as up to date. It gets them
/// in a fraction of a second.
const MAX_LAG: u64 = 2000;

/// The leader's facts about the store.
pub struct Survey {
    /// The state of the data, the nodes and the log, without warnings and without a verdict.
    pub status: ClusterStatus,
    /// The disks and the voters. Servers are still identified by their addresses, and the write
    /// quorum is not filled in yet.
    pub store: Store,
    /// The number of disks that the widest stripe needs, and at least 1.
    pub fewest_disks: usize,
    /// An estimate of the bytes of objects in those stripes.
    pub widest_bytes: u64,
    /// The number of complete units that survive the loss of a disk but not of a failure domain,
    /// and that have yet to be moved.
    pub poorly_spread: u64,
    /// The disks that accept chunks, with their free space. Empty until all were probed.
    pub free_space: Vec<capacity::Disk>,
    /// The disks that have been down for longer than the delay after which their data is rebuilt.
    pub overdue: BTreeSet<NodeId>,
}

/// Decides whether a survey reads all records for an exact result, or estimates from the margins.
#[derive(Clone, Copy, Debug, Default)]
pub struct Depth {
    /// The caller asks about the loss of this many failure domains. If the smallest margin is
    /// larger, no records need to be read.
    pub domains: usize,
    /// With more chunks and stripes than this, the survey relies on the margins instead of reading
    /// the records.
    pub max_units: u64,
}

/// Collects a survey that contains `status`. The status must have been computed from the same
/// tables.
pub(crate) async fn take(
    core: &Core,
    tables: &Snapshot,
    status: ClusterStatus,
    depth: Depth,
) -> Result<Survey, MetaError> {
    // Note the responding nodes before computing the margins, and count a node as up only if it
    // still responds afterwards. Otherwise a node that fails or returns in between could count as
    // up, with margins that do not match that state.
    let present: BTreeSet<_> = inventory_check::present(core)
        .into_iter()
        .map(|(id, _)| id)
        .collect();
    let facts = facts(core, tables, &query::nodes(tables)?)?;
    let view = core.view.get();
    let counted = view.nodes.iter().filter(|node| {
        node.incarnation.is_some() && !facts.unreachable_nodes.contains_key(&node.id)
    });
    let disks: Vec<_> = counted
        .map(|node| {
            let probe = core
                .probes
                .lock()
                .get(&node.id)
                .cloned()
                .unwrap_or_default();
            Disk {
                responds: present.contains(&node.id) && probe.misses == 0,
                has_space: probe.status.is_some_and(|status| !status.is_full()),
                ..Disk::of(node)
            }
        })
        .collect();

    let mut margins = facts.margins_of_all();
    incomplete::refine(&mut margins, tables, &*core.layout(tables)?, &disks)?;
    let health_of_chunks = margins.recorded.iter().chain(&margins.reachable);
    let margin = health_of_chunks
        .map(|chunk_health| usize::from(chunk_health.margin))
        .min();
    let failed = depth.domains
        + facts.unreachable_nodes.len()
        + disks.iter().filter(|disk| !disk.responds).count();
    let units = tables.count(Table::Chunks)? + tables.count(Table::Stripes)?;
    let is_exact = margin.is_some_and(|margin| margin <= failed) && units <= depth.max_units;
    let placements = if is_exact {
        placements(core, tables).await?
    } else {
        None
    };

    let last = core.group.status().last_log;
    let voters = core
        .group
        .members()
        .into_iter()
        .filter(|member| member.voter)
        .map(|member| {
            let is_close = member
                .matched
                .is_some_and(|matched| matched + MAX_LAG >= last);
            let works = is_close && leader::absence(core, &member).is_none();
            Voter {
                has_space: core.has_space(&member),
                server: member.address,
                works,
            }
        });

    let fewest_disks = usize::from(facts.totals.widths.keys().copied().max().unwrap_or(1));
    let poorly_spread = facts.totals.units.iter().filter(|(chunk_health, _)| {
        chunk_health.rank == Some(Rank::Misplaced)
            && chunk_health.margin == 1
            && chunk_health.disk_margin() > 1
    });
    Ok(Survey {
        free_space: free_space(&status, &view).unwrap_or_default(),
        overdue: overdue(core, &status),
        status,
        store: Store {
            disks,
            voters: voters.collect(),
            write_quorum: 0,
            write_domains: 0,
            margins,
            placements,
        },
        fewest_disks,
        widest_bytes: if fewest_disks > 1 {
            striped_bytes(tables, fewest_disks)?
        } else {
            0
        },
        poorly_spread: poorly_spread
            .map(|(_, count)| count.chunks + count.stripes)
            .sum(),
    })
}

fn overdue(core: &Core, status: &ClusterStatus) -> BTreeSet<NodeId> {
    let now = core.clock.monotonic();
    let probes = core.probes.lock();
    let is_overdue = |node: &&NodeInfo| {
        let silent_since = probes.get(&node.id).and_then(|probe| probe.silent_since());
        let is_late = silent_since
            .is_some_and(|since| now.saturating_sub(since) >= core.settings.repair_after);
        node.lost || (node.health == Health::Down && is_late)
    };
    status
        .nodes
        .iter()
        .filter(is_overdue)
        .map(|node| node.id)
        .collect()
}

fn free_space(status: &ClusterStatus, view: &ClusterView) -> Option<Vec<capacity::Disk>> {
    let counts = |node: &&NodeInfo| view.node(node.id).is_some_and(NodeView::counts_for_quorum);
    let disks = status.nodes.iter().filter(counts).map(|node| {
        let is_known = node.writable_bytes.is_some() || node.health == Health::Down || node.lost;
        is_known.then(|| node.capacity())
    });
    disks.collect()
}

/// Estimates the bytes of objects in stripes with this number of shards.
fn striped_bytes(tables: &Snapshot, shards: usize) -> Result<u64, MetaError> {
    let sample = sample::take(tables, SAMPLE)?.into_iter();
    let stripes = sample
        .filter(|(_, row, _)| row.count > 0 && row.scheme.is_some() && row.copies() == shards);
    Ok(stripes
        .map(|(_, row, factor)| (row.data_bytes() as f64 * factor) as u64)
        .sum())
}

/// Returns where all units are, unless there are too many different placements.
async fn placements(
    core: &Core,
    tables: &Snapshot,
) -> Result<Option<BTreeSet<Placement>>, MetaError> {
    let layout = core.layout(tables)?;
    let disks = |file: &ShardRow| {
        file.replicas
            .iter()
            .filter(|replica| layout.counts(replica))
            .map(|replica| replica.node)
            .collect()
    };
    let mut found = BTreeSet::new();
    let mut after = None;
    while found.len() <= MAX_PLACEMENTS {
        let page = query::unit_page(tables, after.as_deref(), PAGE)?;
        for (_, row) in page.rows.iter().filter(|(_, row)| row.count > 0) {
            let mut files: Vec<_> = row.files.iter().map(disks).collect();
            files.sort();
            found.insert(Placement {
                files,
                needed: row.data(),
            });
        }

        after = page.next;
        if after.is_none() {
            return Ok(Some(found));
        }
        tokio::task::yield_now().await;
    }
    Ok(None)
}
