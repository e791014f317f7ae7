//! Plans what repairs and moves would do, for the current nodes or for others, and changes nothing.

use std::collections::BTreeMap;

use api::AdminError;
use api::repair::{MAX_STEPS, NodePlan, PlannedStep, RepairPlan, WhatIf};
use domain::layout::{Layout, LayoutNode};
use domain::record::UnitRow;
use domain::repair;
use domain::stripe::ClassUnit;
use domain::{ClassId, Incarnation, NodeId};
use meta::query;

use crate::core::Core;
use crate::nodes::check_address;

/// Records that are read at once.
const PAGE: usize = 1024;

/// Returns what would be done after these changes of the nodes. Reads all records.
pub(crate) async fn plan(core: &Core, what_if: &WhatIf) -> Result<RepairPlan, AdminError> {
    let (cluster, nodes) = core.registered().await?;
    let mut layout = Layout::new(cluster.epoch, &nodes);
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

    let mut plan = Planner {
        layout,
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
    addresses: BTreeMap<NodeId, String>,
    plan: RepairPlan,
    nodes: BTreeMap<NodeId, NodePlan>,
}

impl Planner {
    /// Adds the copies of a unit, and the releases that follow once they exist.
    fn add(&mut self, (class, unit): ClassUnit, mut row: UnitRow) {
        let first = repair::plan(class, &unit, &row, &self.layout);
        if !first.copy.is_empty() {
            self.plan.units += 1;
        }
        let bytes = u64::from(row.file_bytes);
        for &(index, node) in &first.copy {
            self.plan.copies += 1;
            self.plan.copy_bytes += bytes;
            let to = self.nodes.entry(node).or_default();
            to.copies += 1;
            to.copy_bytes += bytes;
            self.step("copy", &unit.to_string(), index, node, bytes);
            self.layout.add_replica(&mut row, index, node);
        }
        for (index, node) in repair::plan(class, &unit, &row, &self.layout).release {
            self.plan.releases += 1;
            self.nodes.entry(node).or_default().releases += 1;
            self.step("release", &unit.to_string(), index, node, bytes);
            let replicas = &mut row.files[usize::from(index)].replicas;
            replicas.retain(|replica| replica.node != node);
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
