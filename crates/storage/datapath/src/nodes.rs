//! The data nodes, with a connection to each and measurements of its response times.
//!
//! The list of nodes comes from the *view*, the coordinator's latest description of the cluster. A
//! *store* is the interface through which this process reads and writes the chunks of one node.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::metadata::{MAX_SEEN, REPORT_EVERY, Seen};
use api::{ChunkError, ChunkStore};
use domain::NodeId;
use domain::registry::Directory;
use domain::view::{ClusterView, Health, NodeView};
use platform::latency::IoCounters;
use platform::sync::{Mutex, watch};
use tokio::sync::Semaphore;

use crate::extra_puts::GATEWAY_LIMIT;
use crate::hedges::Hedges;
use crate::stats::NodeStats;
use crate::stripe::Codecs;

/// Creates connections to nodes: a client for an address, or the node itself if it is in this
/// process. The implementations for real nodes are in `server::process::data_nodes`.
pub trait Connect: Send + Sync + 'static {
    /// Returns a store for `node`. Gateways call this again when the node has a new address, has
    /// restarted or was reformatted, or when the metadata was restored. Coordinators call it for
    /// each use. Must not block.
    fn connect(&self, node: &NodeView) -> Arc<dyn ChunkStore>;

    /// Returns a store for requests that should not delay those of clients, such as repairs.
    fn connect_in_background(&self, node: &NodeView) -> Arc<dyn ChunkStore> {
        self.connect(node)
    }

    /// Returns a store for metadata backups. Its puts may use the space that a disk keeps in
    /// reserve, so that backups continue when the disk is full.
    fn connect_for_backups(&self, node: &NodeView) -> Arc<dyn ChunkStore> {
        self.connect(node)
    }
}

/// Interval between probes of a slow node.
const PROBE_EVERY: Duration = Duration::from_millis(500);

/// All nodes. Clones share their state.
#[derive(Clone)]
pub struct Nodes {
    view: watch::Receiver<Arc<ClusterView>>,
    known: Arc<Mutex<BTreeMap<NodeId, Arc<Peer>>>>,
    connect: Arc<dyn Connect>,
    pub(crate) hedges: Arc<Hedges>,
    pub(crate) extra_puts: Arc<Semaphore>,
    pub(crate) codecs: Codecs,
}

/// A node with its connection and measurements.
pub(crate) struct Peer {
    pub addr: String,
    /// The generation of the metadata (which each restore raises) and the identity of the disk that
    /// `store` sends with each request. If either changes, a new store is needed.
    named: (u64, Option<Directory>),
    pub store: Arc<dyn ChunkStore>,
    pub stats: NodeStats,
}

impl Peer {
    /// Returns whether `error`, which came from another disk, also applies to this disk because its
    /// server is unreachable.
    pub fn shares(&self, error: &ChunkError) -> bool {
        matches!(error, ChunkError::Unreachable { .. }) && self.store.is_cut_off()
    }

    /// Returns `true` if any bytes have arrived from the node since the last call of this function,
    /// or since the node's last response.
    pub fn has_moved(&self) -> bool {
        self.stats.has_moved(self.store.pieces_received())
    }
}

impl Nodes {
    /// Returns the nodes of `view`. Connects to them with `connect`.
    pub fn new(view: watch::Receiver<Arc<ClusterView>>, connect: Arc<dyn Connect>) -> Self {
        Self {
            view,
            known: Arc::default(),
            connect,
            hedges: Arc::default(),
            extra_puts: Arc::new(Semaphore::new(GATEWAY_LIMIT)),
            codecs: Codecs::default(),
        }
    }

    /// Returns the current view.
    pub fn view(&self) -> Arc<ClusterView> {
        self.view.get()
    }

    /// Returns the store of a node, if it is in the view.
    pub fn store(&self, id: NodeId) -> Option<Arc<dyn ChunkStore>> {
        let view = self.view();
        view.node(id).map(|node| self.peer(node).store.clone())
    }

    /// Returns this process's own observation of each node whose health is in question: the node
    /// does not respond to this process, or the view does not list it as up.
    pub fn doubtful(&self) -> Vec<(NodeId, Seen)> {
        let (view, known) = (self.view(), self.known.lock());
        let look = |node: &NodeView| {
            let seen = known.get(&node.id)?.stats.seen(REPORT_EVERY * 2)?;
            (node.health != Health::Up || seen == Seen::Silent).then_some((node.id, seen))
        };
        view.nodes.iter().filter_map(look).take(MAX_SEEN).collect()
    }

    /// Returns the number of slow nodes.
    pub fn slow_nodes(&self) -> usize {
        self.known
            .lock()
            .values()
            .filter(|peer| peer.stats.is_slow())
            .count()
    }

    /// Returns the totals of this process's requests to each node of another process, with the
    /// node's address.
    pub fn remote_counters(&self) -> Vec<(String, IoCounters)> {
        let known = self.known.lock();
        let remote = known.values().filter(|peer| !peer.store.is_local());
        remote
            .map(|peer| (peer.addr.clone(), peer.stats.counters()))
            .collect()
    }

    pub(crate) fn peer(&self, node: &NodeView) -> Arc<Peer> {
        let named = (node.generation, node.directory());
        let mut known = self.known.lock();
        match known.get(&node.id).filter(|peer| !peer.store.is_retired()) {
            Some(peer) if (&peer.addr, peer.named) == (&node.addr, named) => peer.clone(),
            _ => {
                // The counters continue, so that a restart of the node does not reset them.
                let former = known.get(&node.id).filter(|peer| peer.addr == node.addr);
                let counters = former.map(|peer| peer.stats.counters());
                let peer = Arc::new(Peer {
                    addr: node.addr.clone(),
                    named,
                    store: self.connect.connect(node),
                    stats: NodeStats::continuing(counters.unwrap_or_default()),
                });
                known.insert(node.id, peer.clone());
                peer
            }
        }
    }

    /// Marks a node as slow, and probes it until it responds.
    pub(crate) fn mark_slow_and_probe(&self, peer: &Arc<Peer>) {
        if !peer.stats.mark_slow() {
            return;
        }
        tracing::warn!(node = %peer.addr,
            "a data node does not respond, so requests go to other nodes first until it does");
        let peer = Arc::downgrade(peer);
        tokio::spawn(async move {
            loop {
                tokio::time::sleep(PROBE_EVERY).await;
                let Some(peer) = peer.upgrade() else { return };
                if matches!(
                    tokio::time::timeout(PROBE_EVERY, peer.store.status()).await,
                    Ok(Ok(_))
                ) {
                    peer.stats.mark_well();
                    tracing::info!(node = %peer.addr, "node responds again");
                    return;
                }
            }
        });
    }
}

/// Returns whether a node is down, or no longer in the view.
pub(crate) fn is_down(view: &ClusterView, id: NodeId) -> bool {
    view.node(id).is_none_or(|node| node.health == Health::Down)
}

/// Returns a penalty for choosing a node, where 0 is best. The measurements of this process weigh
/// more than the node's health in the view.
pub(crate) fn suspicion(peer: &Peer, node: &NodeView) -> u8 {
    let view = match node.health {
        Health::Up => 0,
        Health::Suspect => 1,
        Health::Down => 2,
    };
    u8::from(peer.stats.is_slow()) * 4 + view
}
