//! The view of the cluster: everything that a gateway needs to place and find chunks. Gateways
//! watch it for changes.
//!
//! A data node's *directory* is its storage on one disk. The directory gets a random id, its
//! *incarnation*, when it is formatted, and its *boot counter* grows each time it is opened.

use serde::{Deserialize, Serialize};

use crate::member::{DiskId, server_of};
use crate::placement::topology::{self, PlacementRequest, Site};
use crate::policy::{Redundancy, StoragePolicy};
use crate::registry::{Directory, NodeRow, NodeState};
use crate::{BucketName, ChunkId, ClassId, Incarnation, NodeId, Scheme, StripeId};

/// The health of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub enum Health {
    /// The node responds, and its directory is the one that the metadata has recorded for it.
    Up,
    /// The node has missed two probes.
    Suspect,
    /// The node has not responded for five seconds, or responds with another directory than the
    /// recorded one.
    Down,
}

/// A node, for gateways.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeView {
    /// Its number.
    pub id: NodeId,
    /// The permanent name by which placement hashes the node.
    pub name: String,
    /// Its address.
    pub addr: String,
    /// The incarnation of the node's directory. `None` until the directory has been formatted and
    /// recorded, and after it is lost.
    pub incarnation: Option<Incarnation>,
    /// The smallest boot counter that this directory can have. A lower one means an old copy of it.
    /// 0 before the directory was used, and after an operator has declared it lost.
    pub boot: u64,
    /// `In` if it accepts new chunks.
    pub state: NodeState,
    /// Its health.
    pub health: Health,
    /// Generation of the metadata, which grows with every restore. Requests to the node contain it.
    pub generation: u64,
    /// Failure domain. Empty if the node is its own domain.
    pub domain: String,
    /// Storage class.
    pub class: ClassId,
    /// Share of the load, relative to the other nodes.
    pub weight: u32,
}

impl NodeView {
    /// Creates the view of node `id` from its row.
    pub fn of(id: NodeId, row: NodeRow, health: Health, generation: u64) -> Self {
        let NodeRow {
            name,
            addr,
            incarnation,
            boot,
            state,
            domain,
            class,
            weight,
            ..
        } = row;
        Self {
            id,
            name,
            addr,
            incarnation,
            boot,
            state,
            health,
            generation,
            domain,
            class,
            weight,
        }
    }

    /// Creates the view of a node of which only the address is known.
    pub fn unregistered(addr: &str) -> Self {
        Self {
            id: NodeId(0),
            name: addr.into(),
            addr: addr.into(),
            incarnation: None,
            boot: 0,
            state: NodeState::In,
            health: Health::Suspect,
            generation: 0,
            domain: String::new(),
            class: ClassId::default(),
            weight: 1,
        }
    }

    /// Returns the disk of this node. `None` for a separate role.
    pub fn disk_id(&self) -> Option<DiskId> {
        DiskId::from_address(&self.addr)
    }

    /// Returns the name of this node's server. `None` for a separate role.
    pub fn server(&self) -> Option<&str> {
        server_of(&self.addr)
    }

    /// Returns whether this node counts when a small store derives its write quorum from its number
    /// of nodes. A failure must not lower the quorum, so a node only stops counting when an
    /// operator drains it or declares it lost.
    pub fn counts_for_quorum(&self) -> bool {
        self.state == NodeState::In && (self.incarnation.is_some() || self.boot > 0)
    }

    /// The directory that requests to the node are meant for.
    pub fn directory(&self) -> Option<Directory> {
        let boot = self.boot;
        self.incarnation
            .map(|incarnation| Directory { incarnation, boot })
    }

    /// Returns the node for placement. `None` if it accepts no new chunks.
    pub fn site(&self) -> Option<Site<'_>> {
        let Self {
            name,
            domain,
            class,
            weight,
            ..
        } = self;
        let is_formatted = self.incarnation.is_some();
        self.state.accepts_data(is_formatted).then_some(Site {
            name,
            domain,
            class: *class,
            weight: *weight,
        })
    }
}

/// The view of the cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterView {
    /// Grows with every change of the view. A gateway's long poll waits for a higher value.
    pub revision: u64,
    /// Grows with every change of the data nodes that can affect placement.
    pub epoch: u64,
    /// Id of the cluster.
    pub cluster_id: u128,
    /// Generation of the metadata, which grows with every restore.
    pub generation: u64,
    /// All registered nodes, by id.
    pub nodes: Vec<NodeView>,
    /// Names of the storage classes, by [`ClassId`]. The first one is the default class, without a
    /// name.
    pub classes: Vec<String>,
    /// Grows with every change of data that gateways cache, such as URL keys, credentials and the
    /// configuration. Gateways then request that data again.
    pub keys_revision: u64,
    /// The storage policies of the buckets that have one, by name. [`Self::store_scheme`] is stored
    /// here too, under the empty name, because the encoding of a view is fixed.
    pub policies: Vec<(BucketName, StoragePolicy)>,
    /// The reason why the metadata accepts no changes, if a data node has seen newer metadata.
    pub outdated: Option<String>,
}

impl ClusterView {
    /// Returns the nodes that may store `chunk`, best first, as [`topology::place`] does.
    pub fn place(&self, chunk: &ChunkId, request: PlacementRequest) -> Vec<&NodeView> {
        self.place_key(&chunk.to_hex(), request)
    }

    /// Does the same as [`Self::place`] for the shards of a stripe. Each of the first nodes gets
    /// one.
    pub fn place_stripe(&self, stripe: &StripeId, request: PlacementRequest) -> Vec<&NodeView> {
        self.place_key(&stripe.to_hex(), request)
    }

    fn place_key(&self, key: &str, request: PlacementRequest) -> Vec<&NodeView> {
        let (takers, sites): (Vec<_>, Vec<_>) = self
            .nodes
            .iter()
            .filter_map(|node| node.site().map(|site| (node, site)))
            .unzip();
        topology::place(key, request, &sites)
            .into_iter()
            .map(|site| takers[site])
            .collect()
    }

    /// Does the same as [`Self::place`] for the default class.
    pub fn order(&self, chunk: &ChunkId) -> Vec<&NodeView> {
        self.place(chunk, PlacementRequest::default())
    }

    /// Returns the id of the storage class with this name.
    pub fn class(&self, name: &str) -> Option<ClassId> {
        let place = self.classes.iter().position(|class| class == name)?;
        u8::try_from(place).ok().map(ClassId)
    }

    /// Returns the policy of a bucket. It is empty if the bucket has none.
    pub fn policy(&self, bucket: &BucketName) -> StoragePolicy {
        let found = self
            .policies
            .binary_search_by(|(name, _)| name.as_str().cmp(bucket.as_str()));
        found.map_or_else(|_| StoragePolicy::default(), |place| self.policies[place].1)
    }

    /// Returns the erasure code that the store has [chosen](crate::redundancy). `None` means
    /// copies.
    pub fn store_scheme(&self) -> Option<Scheme> {
        match self.policy(&BucketName::STORE).keep {
            Redundancy::Stripes(scheme) => Some(scheme),
            Redundancy::AsConfigured | Redundancy::Copies(_) => None,
        }
    }

    /// Adds the scheme of the store to a view that has none.
    pub fn with_store_scheme(mut self, scheme: Option<Scheme>) -> Self {
        if let Some(scheme) = scheme {
            let policy = StoragePolicy {
                keep: Redundancy::Stripes(scheme),
                ..StoragePolicy::default()
            };
            self.policies.insert(0, (BucketName::STORE, policy));
        }
        self
    }

    /// Returns the node with this number.
    pub fn node(&self, id: NodeId) -> Option<&NodeView> {
        self.nodes.iter().find(|node| node.id == id)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_formatted_active_nodes_get_chunks() {
        let node = |id: u32, state, formatted: bool| NodeView {
            id: NodeId(id),
            name: format!("dn{id}:8080"),
            addr: String::new(),
            incarnation: formatted.then_some(Incarnation(7)),
            boot: 0,
            state,
            health: Health::Down,
            generation: 1,
            domain: String::new(),
            class: ClassId::default(),
            weight: 1,
        };

        let view = ClusterView {
            nodes: vec![
                node(1, NodeState::In, true),
                node(2, NodeState::Draining, true),
                node(3, NodeState::In, false),
                node(4, NodeState::In, true),
            ],
            ..Default::default()
        };

        let order: Vec<_> = view
            .order(&ChunkId::of(b"hello"))
            .iter()
            .map(|node| node.id.0)
            .collect();
        assert_eq!(order, [4, 1]);
    }
}
