//! The commands of operators about data nodes. After each of them the nodes are probed, so that the
//! response shows the result.
//!
//! A data node stores its chunks in a *directory* on one disk. Formatting gives that directory a
//! *disk header*, a file that says which node and store the directory belongs to.

use std::sync::Arc;
use std::time::Duration;

use admin_api::endpoints::requests::{
    Detail, NodeClass, NodeDomain, NodeDrain, NodeLoss, NodeMove, Nothing, WhichNode,
};
use admin_api::endpoints::responses::{
    Added, ListedNode, Lost, NodeAdded, NodeList, NodeRemoved, Removed,
};
use admin_api::status::NodeInfo;
use admin_api::{AdminError, endpoints};
use api::NodeStatus;
use api::chunk_store::NodeIdentity;
use domain::NodeId;
use domain::record::ClusterRow;
use domain::registry::{NodeLabels, NodeRow, Recognition};
use domain::view::{Health, NodeView};
use futures_util::future::BoxFuture;
use health::{Deployment, DiskProblem};
use meta::{Command, Reply, StorageError, Tables, query};

use super::routing::{Outcome, Routes, required};
use crate::core::Core;
use crate::core::probes::PROBE_TIMEOUT;
use crate::events;
use crate::nodes::check_address;
use crate::nodes::identity::{self, Known};
use crate::nodes::{domains, heartbeat};
use crate::service::Coordinator;

/// Time to wait until a new directory is formatted. It gets 256 subdirectories, each of which is
/// synced, and that takes up to some seconds on a busy hard disk.
const FORMATTED_WITHIN: Duration = Duration::from_secs(5);

/// Interval between two probes while a node's disk header is being written.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// Adds the routes about nodes, in our format and in that of the older Go implementation.
pub(super) fn add_to(routes: Routes) -> Routes {
    routes
        .serve(&endpoints::NODES, list)
        .serve(&endpoints::ADD_NODE, add)
        .serve(&endpoints::REMOVE_NODE, remove)
        .serve(&endpoints::SET_CLASS, set_class)
        .serve(&endpoints::LABEL_NODE, label)
        .serve(&endpoints::REPLACE_NODE, replace)
        .serve(&endpoints::MOVE_NODE, relocate)
        .serve(&endpoints::DRAIN_NODE, drain)
        .serve(&endpoints::LOSE_NODE, lose)
        .serve(&endpoints::GO_NODES, go_list)
        .serve(&endpoints::GO_ADD_NODE, go_add)
        .serve(&endpoints::GO_REMOVE_NODE, go_remove)
        .serve(&endpoints::GO_SET_CLASS, set_class)
        .serve(&endpoints::GO_SET_DOMAIN, set_domain)
}

async fn list(coordinator: Coordinator, _: Nothing, _: Nothing) -> Outcome<NodeList> {
    let nodes = coordinator.status().await?.nodes;
    let dns = nodes.iter().map(|node| node.addr.clone()).collect();
    Ok(NodeList { dns, nodes })
}

async fn add(coordinator: Coordinator, _: Nothing, which: WhichNode) -> Outcome<NodeAdded> {
    Ok(NodeAdded {
        node: coordinator.add_node(required("addr", &which.addr)?).await?,
        action: "add".into(),
        dns: list(coordinator, Nothing {}, Nothing {}).await?.dns,
    })
}

async fn remove(coordinator: Coordinator, which: WhichNode, _: Nothing) -> Outcome<NodeRemoved> {
    coordinator
        .remove_node(required("addr", &which.addr)?)
        .await?;
    Ok(NodeRemoved {
        action: "remove".into(),
        addr: which.addr,
        dns: list(coordinator, Nothing {}, Nothing {}).await?.dns,
    })
}

async fn set_class(coordinator: Coordinator, asked: NodeClass, _: Nothing) -> Outcome<NodeClass> {
    let labels = NodeLabels {
        class: Some(asked.class.clone()),
        ..NodeLabels::default()
    };
    coordinator
        .label_node(required("addr", &asked.addr)?, &labels)
        .await?;
    Ok(asked)
}

async fn set_domain(
    coordinator: Coordinator,
    asked: NodeDomain,
    _: Nothing,
) -> Outcome<NodeDomain> {
    let labels = NodeLabels {
        domain: Some(asked.domain.clone()),
        ..NodeLabels::default()
    };
    coordinator
        .label_node(required("addr", &asked.addr)?, &labels)
        .await?;
    Ok(asked)
}

async fn label(
    coordinator: Coordinator,
    which: WhichNode,
    labels: NodeLabels,
) -> Outcome<NodeInfo> {
    coordinator
        .label_node(required("addr", &which.addr)?, &labels)
        .await
}

async fn replace(coordinator: Coordinator, _: Nothing, which: WhichNode) -> Outcome<NodeInfo> {
    coordinator
        .replace_node(required("addr", &which.addr)?)
        .await
}

async fn relocate(coordinator: Coordinator, _: Nothing, asked: NodeMove) -> Outcome<NodeInfo> {
    let to = required(
        "the parameter `to` must have the new address of the node",
        &asked.to,
    )?;
    coordinator
        .move_node(required("addr", &asked.addr)?, to)
        .await
}

async fn drain(coordinator: Coordinator, _: Nothing, asked: NodeDrain) -> Outcome<NodeInfo> {
    coordinator.drain_node(&asked.addr, asked.drain).await
}

async fn lose(coordinator: Coordinator, _: Nothing, asked: NodeLoss) -> Outcome<Lost> {
    coordinator
        .lose_node(required("addr", &asked.addr)?, asked.force)
        .await?;
    Ok(Lost { lost: asked.addr })
}

async fn go_list(coordinator: Coordinator, form: Detail, _: Nothing) -> Outcome<Vec<ListedNode>> {
    let mut nodes = coordinator.status().await?.nodes;
    nodes.sort_by(|a, b| a.addr.cmp(&b.addr));
    let listed = |NodeInfo { addr, domain, .. }| {
        if form.detailed == "1" {
            ListedNode::Detailed(NodeDomain { addr, domain })
        } else {
            ListedNode::Address(addr)
        }
    };
    Ok(nodes.into_iter().map(listed).collect())
}

async fn go_add(coordinator: Coordinator, which: WhichNode, _: Nothing) -> Outcome<Added> {
    coordinator.add_node(required("addr", &which.addr)?).await?;
    Ok(Added { added: which.addr })
}

async fn go_remove(coordinator: Coordinator, which: WhichNode, _: Nothing) -> Outcome<Removed> {
    match coordinator
        .remove_node(required("addr", &which.addr)?)
        .await
    {
        Ok(()) | Err(AdminError::NotFound(_)) => Ok(Removed {
            removed: which.addr,
        }),
        Err(error) => Err(error),
    }
}

impl Coordinator {
    /// Registers a data node by its address. Succeeds if it is registered already.
    pub async fn add_node(&self, addr: &str) -> Result<NodeInfo, AdminError> {
        check_address(addr)?;
        let addr = addr.to_string();
        self.core.change_node(Command::AddNode { addr }).await
    }

    /// Removes a node that no record refers to. Fails if too few nodes would remain.
    pub async fn remove_node(&self, addr: &str) -> Result<(), AdminError> {
        let (_, nodes) = self.core.registered().await?;
        find(&nodes, addr)?;
        let _turn = self.core.must_keep_write_quorum(addr).await?;
        events::keep_name(&self.core, addr).await?;
        let command = Command::RemoveNode {
            addr: addr.to_string(),
            copies: self.core.settings.fewest_nodes(),
        };
        self.core.decide(command).await?;
        Ok(self.core.refresh_view().await?)
    }

    /// Changes a node's storage class, failure domain or weight.
    pub async fn label_node(
        &self,
        addr: &str,
        labels: &NodeLabels,
    ) -> Result<NodeInfo, AdminError> {
        if *labels == NodeLabels::default() {
            return Err(AdminError::Invalid(
                "nothing to change: name a class, a domain or a weight".into(),
            ));
        }
        if let Some(problem) = labels.problem() {
            return Err(AdminError::Invalid(problem));
        }
        let (_, nodes) = self.core.registered().await?;
        if let Some(own) = domains::configured(&self.core, find(&nodes, addr)?.0)
            && labels.domain.as_ref().is_some_and(|domain| *domain != own)
        {
            return Err(AdminError::Conflict(format!(
                "{addr} runs with DN_DOMAIN={own}; change that setting, and restart the node"
            )));
        }
        let command = Command::LabelNode {
            addr: addr.to_string(),
            labels: labels.clone(),
        };
        self.core.change_node(command).await
    }

    /// Begins or cancels a drain, which moves all data away from a node.
    pub async fn drain_node(&self, addr: &str, drain: bool) -> Result<NodeInfo, AdminError> {
        let _turn = if drain {
            let turn = self.core.must_keep_write_quorum(addr).await?;
            events::keep_name(&self.core, addr).await?;
            Some(turn)
        } else {
            None
        };
        let command = Command::DrainNode {
            addr: addr.to_string(),
            drain,
            copies: self.core.settings.fewest_nodes(),
        };
        self.core.change_node(command).await
    }

    /// Changes the address of a node. Its name stays, and so do its chunks.
    pub async fn move_node(&self, addr: &str, to: &str) -> Result<NodeInfo, AdminError> {
        check_address(to)?;
        let command = Command::MoveNode {
            addr: addr.to_string(),
            to: to.to_string(),
        };
        self.core.change_node(command).await
    }

    /// Accepts the new directory of a node. All chunks that the node held before count as missing.
    pub async fn replace_node(&self, addr: &str) -> Result<NodeInfo, AdminError> {
        let core = &self.core;
        let (cluster, nodes) = core.registered().await?;
        let (node, row) = find(&nodes, addr)?;
        let known = Known::new(&cluster, *node, row);
        let view = NodeView::of(*node, row.clone(), Health::Suspect, cluster.generation);
        let name = core.disk_names().name_of(addr);
        let store = core.connect.connect(&view);
        let status = tokio::time::timeout(PROBE_TIMEOUT, store.status()).await;
        let status = status.map_err(|_| {
            AdminError::Unavailable(format!("{name} does not respond; start it first"))
        })?;
        let status = status.map_err(|error| AdminError::Unavailable(format!("{name}: {error}")))?;
        if known.compare(&status) == Recognition::Itself {
            return Err(AdminError::Conflict(format!(
                "{name} still has the directory that is registered for node {node}, so there is \
                 nothing to replace"
            )));
        }

        // Refuse a directory that belongs to another registered node. After a restore, its node id
        // alone does not prove that, because the id may since have been given to a different
        // directory. The incarnation must then match too.
        let others = |found: &NodeIdentity| {
            let is_its_own = |other: &NodeRow| {
                let known = other.lost.map(|loss| loss.was).or(other.incarnation);
                !row.regression_counter.adopt || known == Some(found.incarnation)
            };
            nodes
                .iter()
                .any(|(id, other)| *id == found.node && is_its_own(other))
        };
        let incarnation = identity::take_in(&known, &*store, &status, others)
            .await
            .map_err(|why| AdminError::Conflict(format!("{name}: {why}")))?;
        let (node, command) = (
            *node,
            Command::ReplaceNode {
                node: *node,
                incarnation,
            },
        );
        core.decide(command).await?;
        tracing::warn!(%node, addr, %incarnation, "accepted the new directory of a data node");
        core.look_again(node).await
    }
}

impl Core {
    /// Returns a node as operators see it.
    pub fn info(
        &self,
        tables: &dyn Tables,
        cluster: &ClusterRow,
        id: NodeId,
        row: &NodeRow,
        deployment: &Deployment,
    ) -> Result<NodeInfo, StorageError> {
        let probe = self.probes.lock().get(&id).cloned().unwrap_or_default();
        let lost = row.lost.map(|loss| loss.cause);
        let problem =
            DiskProblem::describe_both(lost, probe.problem.as_ref(), &row.addr, deployment);
        let files = query::files_on(tables, id)?;
        // A lost node has no new disk yet, and its old disk may still have all these files.
        let earlier = query::files_on_earlier_disks(tables, id, row.incarnation)?;
        let is_refilling = row.incarnation.is_some() && earlier.bytes > 0;
        Ok(NodeInfo {
            id,
            name: row.name.clone(),
            addr: row.addr.clone(),
            disk: None,
            state: row.state,
            health: probe.health.unwrap_or(Health::Suspect),
            class: cluster
                .classes
                .get(usize::from(row.class.0))
                .cloned()
                .unwrap_or_default(),
            domain: row.domain.clone(),
            weight: row.weight,
            incarnation: row.incarnation.map(|incarnation| incarnation.to_string()),
            lost: lost.is_some(),
            lost_incarnation: row.lost.map(|loss| loss.was.to_string()),
            directory: probe.directory,
            problem: problem.or(probe.status.as_ref().and_then(few_inodes)),
            chunks: probe.status.as_ref().map(|status| status.chunks),
            free_bytes: probe.status.as_ref().map(|status| status.free_bytes),
            total_bytes: probe.status.as_ref().map(|status| status.total_bytes),
            free_inodes: probe.status.as_ref().map(|status| status.free_inodes),
            writable_bytes: probe.status.as_ref().map(NodeStatus::writable_bytes),
            pool: probe.status.as_ref().map(|status| status.device),
            copies: files.files,
            copy_bytes: files.bytes,
            missing_bytes: is_refilling.then_some(earlier.bytes),
            has_only_garbage: false,
        })
    }

    /// Fails if puts work now, and would fail once the node at `addr` takes no more chunks.
    ///
    /// The state machine cannot check this, because only the leader knows which nodes are down. If
    /// none is down, the change is always allowed, because a store that becomes smaller than its
    /// write quorum lowers the quorum.
    ///
    /// The caller holds the returned guard until its change is committed. Otherwise two requests at
    /// the same time could each count on the node that the other one takes away.
    async fn must_keep_write_quorum(
        &self,
        addr: &str,
    ) -> Result<tokio::sync::MutexGuard<'_, ()>, AdminError> {
        let turn = self.node_leaves.lock().await;
        self.refresh_view().await?;
        let names = self.disk_names();
        let view = self.view.get();
        let probes = self.probes.lock();
        let counted = view.nodes.iter().filter(|node| node.counts_for_quorum());
        let (up, down): (Vec<_>, Vec<_>) = counted.partition(|node| {
            let responds = probes.get(&node.id).is_some_and(|probe| probe.misses == 0);
            responds && node.health != Health::Down && node.site().is_some()
        });

        let quorum = usize::from(self.settings.write_quorum);
        if down.is_empty() || up.len() != quorum || up.iter().all(|node| node.addr != addr) {
            return Ok(turn);
        }
        let name = names.name_of(addr);
        let down: Vec<_> = down.iter().map(|node| names.name_of(&node.addr)).collect();
        Err(AdminError::Conflict(format!(
            "without {name}, too few disks would be up for a put, which needs {quorum}. First \
             bring back, replace or remove the disks that are down: {}",
            down.join(", ")
        )))
    }

    /// Proposes a command about one node, and returns the node after a probe.
    fn change_node(
        self: &Arc<Self>,
        command: Command,
    ) -> BoxFuture<'_, Result<NodeInfo, AdminError>> {
        Box::pin(async move {
            match self.decide(command).await? {
                Reply::Node(node) => self.look_again(node).await,
                other => Err(AdminError::Unavailable(format!(
                    "the registry returned {other:?}"
                ))),
            }
        })
    }

    /// Probes all nodes and returns the state of one of them. If that node's disk header is being
    /// written, waits up to [`FORMATTED_WITHIN`].
    async fn look_again(self: &Arc<Self>, node: NodeId) -> Result<NodeInfo, AdminError> {
        let begun = self.clock.monotonic();
        let removed = || AdminError::Conflict(format!("node {node} was removed meanwhile"));
        let (_, nodes) = self.registered().await?;
        let known = nodes.into_iter().find(|(id, _)| *id == node);
        let addr = known.ok_or_else(removed)?.1.addr;

        let mut probed = node;
        loop {
            heartbeat::round(self).await?;
            // Look the node up by address, because a probe can change its id to the id in its disk
            // header.
            let (cluster, nodes) = self.registered().await?;
            let (id, row) = find(&nodes, &addr).map_err(|_| removed())?;
            let is_writing_header = self
                .probes
                .lock()
                .get(id)
                .is_some_and(|probe| probe.is_writing_header);
            let is_renumbered = std::mem::replace(&mut probed, *id) != *id;
            let is_late = self.clock.monotonic().saturating_sub(begun) >= FORMATTED_WITHIN;
            if is_late || !(is_writing_header || is_renumbered) {
                return Ok(self.info(
                    &self.read().await?,
                    &cluster,
                    *id,
                    row,
                    &Deployment::Roles,
                )?);
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }
}

/// Returns a warning if a node's file system is running out of inodes, which its free bytes do not
/// show.
fn few_inodes(status: &NodeStatus) -> Option<String> {
    status.is_short_of_inodes().then(|| {
        format!(
            "its file system has {} free inodes left, and {} are kept in reserve",
            status.free_inodes, status.reserve_inodes
        )
    })
}

/// Returns the node with this address.
fn find<'a>(
    nodes: &'a [(NodeId, NodeRow)],
    addr: &str,
) -> Result<&'a (NodeId, NodeRow), AdminError> {
    let found = nodes.iter().find(|(_, row)| row.addr == addr);
    found.ok_or_else(|| {
        AdminError::NotFound(format!(
            "no data node is registered as {addr}; `kvfs node list` shows the addresses"
        ))
    })
}
