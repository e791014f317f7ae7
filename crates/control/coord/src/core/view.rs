//! Publishes the view of the data nodes, and tells the leader's loops about the state of these
//! nodes.
//!
//! The view combines the list of registered nodes, which is in the tables, with the results of the
//! probes, which only the leader has. Gateways watch it to place and find chunks.

use std::collections::BTreeSet;
use std::sync::Arc;

use api::{ChunkStore, MetaError};
use domain::NodeId;
use domain::redundancy::count_disks;
use domain::registry::{Loss, LossCause, NodeRow};
use domain::view::{ClusterView, Health, NodeView};
use meta::query;

use super::Core;

impl Core {
    /// Publishes the view of the cluster if it has changed.
    pub async fn refresh_view(&self) -> Result<(), MetaError> {
        let tables = self.read().await?;
        let Some(cluster) = query::cluster(&tables)? else {
            return Ok(());
        };
        let rows = query::nodes(&tables)?;
        let policies = query::policies(&tables)?;
        let probes = self.probes.lock().clone();
        let health = |id: &NodeId| {
            probes
                .get(id)
                .and_then(|probe| probe.health)
                .unwrap_or(Health::Suspect)
        };

        let given_up = given_up(&rows);
        let view = |(id, mut row): (NodeId, NodeRow)| {
            if given_up.contains(&id) {
                row.boot = 0;
            }
            NodeView::of(id, row, health(&id), cluster.generation)
        };
        let nodes: Vec<_> = rows.into_iter().map(view).collect();
        let setting = query::store_redundancy(&tables)?;
        let scheme = setting.and_then(|setting| setting.scheme(&count_disks(&nodes)));
        self.view.send_if_modified(|known| {
            let mut next = ClusterView {
                revision: known.revision,
                epoch: cluster.epoch,
                cluster_id: cluster.cluster_id,
                generation: cluster.generation,
                nodes,
                classes: cluster.classes,
                keys_revision: cluster.keys_revision,
                policies,
                outdated: cluster.outdated.map(|hold| hold.to_string()),
            }
            .with_store_scheme(scheme);
            let changed = next != **known;
            next.revision += u64::from(changed);
            *known = Arc::new(next);
            changed
        });

        Ok(())
    }

    /// Returns a client for a registered node. `None` if the node has no accepted disk.
    pub fn store(&self, id: NodeId) -> Option<Arc<dyn ChunkStore>> {
        let view = self.view.get();
        let node = view.node(id).filter(|node| node.incarnation.is_some())?;
        Some(self.connect.connect(node))
    }

    /// Does the same as [`Self::store`] for requests that should not delay those of clients.
    pub fn background_store(&self, id: NodeId) -> Option<Arc<dyn ChunkStore>> {
        let view = self.view.get();
        let node = view.node(id).filter(|node| node.incarnation.is_some())?;
        Some(self.connect.connect_in_background(node))
    }

    /// Returns the factor by which background work scales with the cluster: 1 for every four disks,
    /// rounded up.
    pub fn width(&self) -> usize {
        self.view.get().nodes.len().div_ceil(4).max(1)
    }

    /// Returns whether any node that is up has less free space than twice its reserve, the space
    /// that uploads may not use. Garbage is then kept only until the next metadata backup, instead
    /// of for the usual delay.
    pub fn is_short_of_space(&self) -> bool {
        self.any_node(api::NodeStatus::is_short_of_space)
    }

    /// Returns whether `holds` is true for the status of any node that is up.
    pub fn any_node(&self, holds: fn(&api::NodeStatus) -> bool) -> bool {
        let probes = self.probes.lock();
        let up = probes
            .values()
            .filter(|probe| probe.health == Some(Health::Up));
        let mut statuses = up.filter_map(|probe| probe.status.as_ref());
        statuses.any(holds)
    }

    /// Returns whether at least half of the nodes are lost or do not respond. A network failure is
    /// then more likely than so many failed disks.
    pub fn too_many_nodes_are_unreachable(&self, nodes: &[(NodeId, NodeRow)]) -> bool {
        let probes = self.probes.lock();
        let is_unreachable = |(id, row): &&(NodeId, NodeRow)| {
            let health = probes.get(id).and_then(|probe| probe.health);
            row.lost.is_some() || health == Some(Health::Down)
        };
        // Ignore a node that has never had a formatted disk, because its silence says nothing about
        // the network.
        let is_real =
            |(_, row): &&(NodeId, NodeRow)| row.incarnation.is_some() || row.lost.is_some();
        let real = nodes.iter().filter(is_real);
        let unreachable_nodes = real.clone().filter(is_unreachable).count();
        unreachable_nodes > 0 && 2 * unreachable_nodes >= real.count()
    }
}

/// Returns the lost nodes if they are at least half of all nodes, and otherwise none. The heartbeat
/// never declares that many nodes lost, so an operator must have done it.
fn given_up(nodes: &[(NodeId, NodeRow)]) -> BTreeSet<NodeId> {
    let is_decided = |loss: Loss| matches!(loss.cause, LossCause::Silent | LossCause::Replaced);
    let lost = nodes
        .iter()
        .filter(|(_, row)| row.lost.is_some_and(is_decided));
    let lost: BTreeSet<_> = lost.map(|(id, _)| *id).collect();
    if 2 * lost.len() >= nodes.len() {
        lost
    } else {
        BTreeSet::new()
    }
}
