//! Collects the facts from which `domain::outlook` predicts the effect of a loss.

use std::collections::BTreeSet;

use api::MetaError;
use api::admin::ClusterStatus;
use consensus::Snapshot;
use domain::capacity;
use domain::outlook::{Disk, Placement, Store, Voter};
use domain::record::ShardRow;
use domain::view::{Health, NodeView};
use meta::{Table, Tables, query};

use super::{facts, warnings};
use crate::core::Core;
use crate::repair::audit;

/// Records that are read at once.
const PAGE: usize = 1024;

/// Maximum number of different placements in a survey. They need about 20 MiB.
const MAX_PLACEMENTS: usize = 1 << 15;

/// Maximum number of entries that a voter may lack. It gets them in a fraction of a second.
const MAX_LAG: u64 = 2000;

/// The leader's facts about the store.
pub struct Survey {
    /// The status.
    pub status: ClusterStatus,
    /// The disks and the voters, with their addresses in place of servers, and no write quorum.
    pub store: Store,
    /// The number of disks that the widest stripe needs, and at least 1.
    pub fewest_disks: usize,
    /// The disks that accept chunks, with their room. Empty until all were probed.
    pub room: Vec<capacity::Disk>,
}

/// Says when a survey reads all records, to be exact.
#[derive(Clone, Copy, Debug, Default)]
pub struct Depth {
    /// The caller asks about the loss of this many failure domains. A larger margin is enough.
    pub domains: usize,
    /// With more chunks and stripes, the margin must do.
    pub max_units: u64,
}

/// Adds the facts to a status of the same tables.
pub(crate) async fn take(
    core: &Core,
    tables: &Snapshot,
    status: ClusterStatus,
    depth: Depth,
) -> Result<Survey, MetaError> {
    // A node that fails or returns meanwhile must not count as up with the other state's margin.
    let present: BTreeSet<_> = audit::present(core).into_iter().map(|(id, _)| id).collect();
    let facts = facts(core, tables, &query::nodes(tables)?)?;
    let view = core.view.get();
    let counted = view
        .nodes
        .iter()
        .filter(|node| node.incarnation.is_some() && !facts.away.contains_key(&node.id));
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
                has_room: probe.status.is_some_and(|status| !status.is_full()),
                ..Disk::of(node)
            }
        })
        .collect();

    let margin = facts.margin_of_all();
    let failed = depth.domains + disks.iter().filter(|disk| !disk.responds).count();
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
            let works = is_close && warnings::absence(core, &member).is_none();
            Voter {
                has_room: core.has_room(&member),
                server: member.address,
                works,
            }
        });

    Ok(Survey {
        status,
        room: room(core, &view.nodes).unwrap_or_default(),
        store: Store {
            disks,
            voters: voters.collect(),
            write_quorum: 0,
            margin,
            placements,
        },
        fewest_disks: facts
            .totals
            .widths
            .keys()
            .max()
            .map_or(1, |width| usize::from(*width)),
    })
}

fn room(core: &Core, nodes: &[NodeView]) -> Option<Vec<capacity::Disk>> {
    let probes = core.probes.lock();
    let disk = |node: &NodeView| {
        let status = probes.get(&node.id).and_then(|probe| probe.status.as_ref());
        let room_bytes = if node.health == Health::Down || node.site().is_none() {
            None
        } else if status?.is_full() {
            Some(0)
        } else {
            Some(status?.free_bytes - status?.reserve_bytes)
        };
        Some(capacity::Disk {
            domain: node.domain.clone(),
            device: status.map(|status| status.device),
            weight: node.weight,
            room_bytes,
        })
    };
    nodes
        .iter()
        .filter(|node| node.counts_for_quorum())
        .map(disk)
        .collect()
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
