//! Computes what repairs and moves would do, for the current nodes or after hypothetical changes of
//! them. Changes nothing.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use admin_api::AdminError;
use admin_api::repair::{
    DrainForecast, Leaving, MAX_STEPS, NodePlan, PlannedStep, RepairPlan, WhatIf,
};
use domain::layout::{Layout, LayoutNode};
use domain::record::UnitRow;
use domain::repair;
use domain::repair::forecast::Forecast;
use domain::repair::step::{Step, next_step};
use domain::stripe::ClassUnit;
use domain::view::Health;
use domain::{ClassId, Incarnation, NodeId};
use meta::query;

use crate::core::Core;
use crate::nodes::{check_address, heartbeat};
use crate::repair::sample;

/// Records that are read at once.
const PAGE: usize = 1024;

/// Number of records that a forecast samples from each table. With three copies on 180 disks, that
/// still gives about 270 sampled chunks on each disk.
const SAMPLE: usize = 16_384;

/// Returns what would be done after these changes of the nodes. Reads all records.
pub(crate) async fn plan(core: &Core, what_if: &WhatIf) -> Result<RepairPlan, AdminError> {
    let (cluster, nodes) = core.registered().await?;
    let level = query::level(&core.read().await?)?;
    let mut layout = Layout::new(cluster.epoch, level, &nodes);
    let mut addresses: BTreeMap<NodeId, String> = nodes
        .iter()
        .map(|(id, row)| (*id, row.addr.clone()))
        .collect();
    for addr in &what_if.drain {
        let node = find(&mut layout, &addresses, addr)?;
        node.draining = true;
        node.accepts = false;
    }
    for addr in &what_if.lose {
        let node = find(&mut layout, &addresses, addr)?;
        node.incarnation = None;
        node.accepts = false;
    }
    for (addr, number) in what_if.add.iter().zip(cluster.next_node..) {
        check_address(addr)?;
        addresses.insert(NodeId(number), addr.clone());
        layout.nodes_mut().push(LayoutNode {
            id: NodeId(number),
            name: addr.clone(),
            domain: String::new(),
            class: ClassId::default(),
            weight: 1,
            incarnation: Some(Incarnation(0)),
            draining: false,
            accepts: true,
        });
    }

    let view = core.view.get();
    let down = view.nodes.iter().filter(|node| node.health == Health::Down);
    let mut plan = Planner {
        layout,
        down: down.map(|node| node.id).collect(),
        addresses,
        plan: RepairPlan::default(),
        nodes: BTreeMap::new(),
    };
    let mut after = None;
    loop {
        let tables = core.read().await?;
        let page = query::unit_page(&tables, after.as_deref(), PAGE)?;
        drop(tables);
        for (at, row) in page.rows.into_iter().filter(|(_, row)| row.count > 0) {
            plan.add(at, row);
        }
        after = page.next;
        if after.is_none() {
            return Ok(plan.finish());
        }
        tokio::task::yield_now().await;
    }
}

/// Predicts how a drain of the `leaving` nodes would end. The files of leaving nodes that are down
/// count as lost. Other nodes that are down count with their last known free space, because a drain
/// waits for them.
pub(crate) async fn forecast(
    core: &Arc<Core>,
    leaving: &Leaving,
) -> Result<DrainForecast, AdminError> {
    core.term()?;
    // Probe first, because garbage collection may just have freed space.
    heartbeat::round(core).await?;
    let tables = core.read().await?;
    let mut layout = query::layout(&tables)?;
    let nodes = query::nodes(&tables)?.into_iter();
    let addresses: BTreeMap<_, _> = nodes.map(|(id, row)| (id, row.addr)).collect();
    let sample = sample::take(&tables, SAMPLE)?;
    drop(tables);

    let probes = core.probes.lock().clone();
    for addr in leaving.addrs.split_terminator(',') {
        let node = find(&mut layout, &addresses, addr)?;
        node.draining = true;
        node.accepts = false;
        if probes.get(&node.id).and_then(|probe| probe.health) == Some(Health::Down) {
            node.incarnation = None;
        }
    }
    let mut forecast = Forecast::default();
    let takers = layout.nodes().iter().filter(|node| node.accepts);
    let takers: Vec<_> = takers
        .filter_map(|node| Some((node.id, probes.get(&node.id)?.status.as_ref()?)))
        .collect();
    for (id, status) in &takers {
        let pool = takers
            .iter()
            .filter(|(_, other)| other.device == status.device);
        forecast
            .free_space
            .insert(*id, status.writable_bytes() / pool.count() as u64);
    }
    for (at, row, factor) in sample.into_iter().filter(|(_, row, _)| row.count > 0) {
        forecast.add(at, row, factor, &layout);
        tokio::task::coop::consume_budget().await;
    }
    let full = forecast.full.iter().filter_map(|id| addresses.get(id));
    Ok(DrainForecast {
        lacking_bytes: forecast.lacking_bytes,
        full: full.cloned().collect(),
        weakens: forecast.weakens,
    })
}

fn find<'a>(
    layout: &'a mut Layout,
    addresses: &BTreeMap<NodeId, String>,
    addr: &str,
) -> Result<&'a mut LayoutNode, AdminError> {
    let mut nodes = layout.nodes_mut().iter_mut();
    let found = nodes.find(|node| addresses.get(&node.id).is_some_and(|known| known == addr));
    found.ok_or_else(|| AdminError::NotFound(format!("no data node is registered as {addr}")))
}

struct Planner {
    layout: Layout,
    /// The nodes that cannot take a file, because they do not respond.
    down: BTreeSet<NodeId>,
    addresses: BTreeMap<NodeId, String>,
    plan: RepairPlan,
    nodes: BTreeMap<NodeId, NodePlan>,
}

impl Planner {
    /// Adds to the plan the copies that a chunk or stripe needs, and the files that can be deleted
    /// once these copies exist.
    fn add(&mut self, (class, unit): ClassUnit, mut row: UnitRow) {
        let first = repair::plan(class, &unit, &row, &self.layout);
        // Like the repair itself, use other nodes in place of those that are down, or wait.
        let can_take = |node: NodeId, _: bool| !self.down.contains(&node);
        let copy = if first.copy.iter().all(|(_, node)| can_take(*node, true)) {
            first.copy
        } else if let Step::Copy(copy) = next_step((class, unit), &row, &self.layout, can_take) {
            copy
        } else {
            Vec::new()
        };
        if !copy.is_empty() {
            self.plan.units += 1;
        }
        let bytes = u64::from(row.file_bytes);
        for &(index, node) in &copy {
            self.plan.copies += 1;
            self.plan.copy_bytes += bytes;
            let to = self.nodes.entry(node).or_default();
            to.copies += 1;
            to.copy_bytes += bytes;
            self.step("copy", &unit.to_string(), index, node, bytes);
            self.layout.add_replica(&mut row, index, node);
        }
        for (index, node) in repair::plan(class, &unit, &row, &self.layout).reclaim {
            self.plan.reclaims += 1;
            self.nodes.entry(node).or_default().reclaims += 1;
            self.step("release", &unit.to_string(), index, node, bytes);
            row.remove_replicas(&[(index, node)]);
        }
        if first.margin == 0 {
            self.plan.unreadable += 1;
        } else if repair::plan(class, &unit, &row, &self.layout).missing > 0 {
            self.plan.waiting += 1;
        }
    }

    fn step(&mut self, action: &str, unit: &str, shard: u8, node: NodeId, bytes: u64) {
        if self.plan.steps.len() < MAX_STEPS {
            self.plan.steps.push(PlannedStep {
                action: action.into(),
                unit: unit.into(),
                shard,
                node: self.addresses.get(&node).cloned().unwrap_or_default(),
                bytes,
            });
        }
    }

    fn finish(self) -> RepairPlan {
        let addresses = self.addresses;
        let nodes = self.nodes.into_iter().map(|(id, plan)| NodePlan {
            addr: addresses.get(&id).cloned().unwrap_or_default(),
            ..plan
        });
        RepairPlan {
            nodes: nodes.collect(),
            ..self.plan
        }
    }
}
