//! Reads a chunk: the first copy that matches the metadata.
//!
//! Nodes that are not known to be slow or down are asked first: those in this process, and then in
//! the order that the metadata gives for the chunk. If the first node takes longer than 95 % of its
//! earlier responses, another node is asked as well (a *hedge*), and the first good copy is used.
//! At most 5 % of all reads are hedged, so that hedges cannot double the load. If a node is silent
//! for 50 ms, another node is asked in any case, and the silent node is marked as slow. To detect
//! such nodes, a response is still awaited after another copy was used.
//!
//! A node is *silent* if it has unfinished reads and nothing at all arrives from it, not even a
//! part of a reply. Under load, a chunk of 4 MiB takes longer than 50 ms, but parts of it keep
//! arriving. The 50 ms count from the moment at which the node fell silent, so a read that starts
//! later waits only for the remainder. A read of more than 64 KiB is hedged after 500 ms or after
//! twice the node's 95th percentile, whichever is longer, because second copies of large chunks
//! would delay all reads under load. Source: Dean & Barroso, "The Tail at Scale", CACM 56(2), 2013.
//!
//! All bytes are compared with the length and CRC-32C in the metadata. For a part of a chunk, the
//! node sends the checksums of the bytes before and after it (see `api::chunk_store::ChunkPart`).

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use api::ChunkError;
use bytes::Bytes;
use domain::change::BadCopy;
use domain::placement::topology::PlacementRequest;
use domain::record::ChunkRef;
use domain::view::{Health, NodeView};
use domain::{ClassId, Crc32c, NodeId};
use futures_util::future::BoxFuture;
use futures_util::stream::{FuturesUnordered, StreamExt};
use tokio::time::{Instant, timeout_at};

use crate::bad_copies::BadCopies;
use crate::nodes::{Nodes, Peer, suspicion};
use crate::stats::{LARGE_READ_BYTES, ReadOutcome};

/// The shortest time before a hedge.
const MIN_HEDGE: Duration = Duration::from_millis(5);

/// A node that does not respond for this long is slow.
pub(crate) const SILENT_AFTER: Duration = Duration::from_millis(50);

/// The shortest time before a hedge of a large read: the time for 4 MiB at 8 MiB/s.
const LARGE_HEDGE: Duration = Duration::from_millis(500);

/// Time limit of a read with all its attempts. It lets a disk of this process spin up, and is
/// shorter than the timeout of the client's request.
pub(crate) const DEADLINE: Duration = platform::disk::SPIN_UP;

/// A part of a chunk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Part {
    /// The whole chunk.
    Whole,
    /// A range of bytes.
    Range(Range<u32>),
}

impl Part {
    /// Returns the number of bytes in this part of `chunk`.
    pub(crate) fn bytes(&self, chunk: &ChunkRef) -> usize {
        match self {
            Part::Whole => chunk.length as usize,
            Part::Range(range) => range.len(),
        }
    }
}

/// The reason why a read failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ReadError {
    /// No node has the chunk. The caller's list of nodes may be outdated.
    #[error("no node holds chunk {chunk} any more")]
    AllMissing {
        /// The chunk.
        chunk: domain::ChunkId,
    },
    /// Fewer than K shards of a stripe could be read.
    #[error("stripe {stripe}: {found} of {needed} shards that are needed could be read: {reasons}")]
    StripeShort {
        /// The stripe.
        stripe: domain::StripeId,
        /// Number of good shards.
        found: usize,
        /// Number of shards that are required: K.
        needed: usize,
        /// `true` if a node lacked a shard, so the caller's list of nodes may be outdated.
        stale: bool,
        /// The errors of the nodes.
        reasons: String,
    },
    /// Too few good copies could be read.
    #[error("chunk {chunk}: {found} of {wanted} good copies could be read: {reasons}")]
    Unreadable {
        /// The chunk.
        chunk: domain::ChunkId,
        /// Number of good copies.
        found: u8,
        /// Number of good copies that the read requires.
        wanted: u8,
        /// The errors of the nodes.
        reasons: String,
    },
}

impl Nodes {
    /// Reads `part` of `chunk` from one of `holders`. Adds damaged and missing copies to `bad`.
    pub fn read<'a>(
        &'a self,
        chunk: &'a ChunkRef,
        holders: &'a [NodeId],
        part: &'a Part,
        bad: &'a mut Vec<BadCopy>,
    ) -> BoxFuture<'a, Result<Bytes, ReadError>> {
        Box::pin(async move {
            self.hedges.count(1);
            let mut reading = Reading::new(self, *chunk, holders, part);
            let outcome = reading.first_good().await;
            reading.bad.report_to(bad, outcome.is_ok());
            listen_on(self, reading.asked, reading.waiting, |(node, ..)| {
                (0, node.id)
            });
            outcome
        })
    }

    /// Tries to read from nodes that placement chooses for the chunk, but that are not among the
    /// recorded `holders`. A write is acknowledged before the metadata has recorded its last copy,
    /// so such a node may have the chunk even if all recorded copies are lost.
    pub async fn read_unrecorded(
        &self,
        chunk: &ChunkRef,
        class: ClassId,
        holders: &[NodeId],
        part: &Part,
    ) -> Option<Bytes> {
        let view = self.view();
        // Estimate how many nodes the write has used. The recorded copies are at least a quorum,
        // which by default is more than half of all copies. So take twice their number, plus one
        // for a node that may have replaced a failed one.
        let copies = 2 * holders.len() + 1;
        let placed = view.place(&chunk.id, PlacementRequest { class, copies });
        let mut others: Vec<_> = placed
            .iter()
            .take(copies)
            .filter(|node| node.health != Health::Down)
            .map(|node| node.id)
            .collect();
        others.retain(|id| !holders.contains(id));
        // The metadata does not expect a copy on these nodes, so their errors are not reported.
        self.read(chunk, &others, part, &mut Vec::new()).await.ok()
    }

    /// Reads `copies` complete copies of `chunk`, verifies each against the chunk's SHA-256, and
    /// returns one of them.
    pub fn read_agreeing<'a>(
        &'a self,
        chunk: &'a ChunkRef,
        holders: &'a [NodeId],
        copies: u8,
        bad: &'a mut Vec<BadCopy>,
    ) -> BoxFuture<'a, Result<Bytes, ReadError>> {
        Box::pin(async move {
            let mut reading = Reading::new(self, *chunk, holders, &Part::Whole);
            let outcome = reading.agreeing(copies).await;
            reading.bad.report_to(bad, outcome.is_ok());
            outcome
        })
    }
}

/// The pending requests of a read. They are polled by the read's own task, because a read normally
/// has one request, and spawning a task would cost more than that request.
pub(crate) type Requests<T> = FuturesUnordered<BoxFuture<'static, T>>;

/// A pending request.
pub(crate) struct PendingRead {
    /// Index of the shard; 0 for a chunk.
    pub shard: u8,
    pub node: NodeId,
    pub peer: Arc<Peer>,
    pub silent_after: Duration,
}

impl PendingRead {
    /// Returns the moment at which the node counts as slow, unless something arrives.
    pub fn silent_at(&self) -> Instant {
        self.peer.stats.silent_at(self.silent_after)
    }
}

/// Removes nodes that did not respond in time from `waiting`, and marks them as slow. Returns
/// `true` if there were any.
pub(crate) fn suspect_silent(nodes: &Nodes, waiting: &mut Vec<PendingRead>) -> bool {
    let now = Instant::now();
    let is_silent =
        |waiting: &mut PendingRead| now >= waiting.silent_at() && !waiting.peer.has_moved();
    let silent: Vec<_> = waiting.extract_if(.., is_silent).collect();
    silent
        .iter()
        .for_each(|waiting| nodes.mark_slow_and_probe(&waiting.peer));
    !silent.is_empty()
}

/// Keeps waiting in the background for responses that are no longer needed, so that silent nodes
/// are marked as slow. Discards the responses.
pub(crate) fn listen_on<T: Send + 'static>(
    nodes: &Nodes,
    mut asked: Requests<T>,
    mut waiting: Vec<PendingRead>,
    asked_of: impl Fn(&T) -> (u8, NodeId) + Send + 'static,
) {
    if waiting.is_empty() {
        return;
    }
    let nodes = nodes.clone();
    tokio::spawn(async move {
        while let Some(silent_at) = waiting.iter().map(PendingRead::silent_at).min() {
            match timeout_at(silent_at, asked.next()).await {
                Ok(Some(response)) => {
                    waiting.retain(|waiting| (waiting.shard, waiting.node) != asked_of(&response))
                }
                Ok(None) => return,
                Err(_) => _ = suspect_silent(&nodes, &mut waiting),
            }
        }
    });
}

/// The state of a read.
struct Reading<'a> {
    nodes: &'a Nodes,
    chunk: ChunkRef,
    part: Part,
    candidates: std::vec::IntoIter<(NodeView, Arc<Peer>)>,
    asked: Requests<(NodeView, Arc<Peer>, Result<Bytes, ChunkError>)>,
    /// Pending requests, except those to nodes that are known to be slow.
    waiting: Vec<PendingRead>,
    /// The time after which the latest request is late enough to be hedged.
    hedge_at: Option<Instant>,
    errors: Vec<(NodeId, ChunkError)>,
    bad: BadCopies,
}

impl<'a> Reading<'a> {
    fn new(nodes: &'a Nodes, chunk: ChunkRef, holders: &[NodeId], part: &Part) -> Self {
        let view = nodes.view();
        let mut known: Vec<_> = holders
            .iter()
            .filter_map(|id| view.node(*id))
            .map(|node| (node.clone(), nodes.peer(node)))
            .collect();
        known.sort_by_key(|(node, peer)| (suspicion(peer, node), !peer.store.is_local()));
        let candidates = known.into_iter();
        Self {
            nodes,
            chunk,
            part: part.clone(),
            candidates,
            asked: Requests::new(),
            waiting: vec![],
            hedge_at: None,
            errors: vec![],
            bad: BadCopies::default(),
        }
    }

    fn ask_next(&mut self) -> bool {
        let Some((node, peer)) = self.candidates.next() else {
            return false;
        };
        self.hedge_at = Some(Instant::now() + hedge_after(&peer, self.part.bytes(&self.chunk)));
        self.waiting.push(PendingRead {
            shard: 0,
            node: node.id,
            peer: peer.clone(),
            silent_after: SILENT_AFTER,
        });

        let (chunk, part) = (self.chunk, self.part.clone());
        self.asked.push(Box::pin(async move {
            let response = read_from_node(&peer, &chunk, &part).await;
            (node, peer, response)
        }));

        true
    }

    async fn first_good(&mut self) -> Result<Bytes, ReadError> {
        let deadline = Instant::now() + DEADLINE;
        loop {
            if self.asked.is_empty() && !self.ask_next() {
                return Err(self.failure(0, 1));
            }
            let silent_at = self.waiting.iter().map(PendingRead::silent_at).min();
            let wake = [self.hedge_at, silent_at]
                .into_iter()
                .flatten()
                .fold(deadline, Instant::min);
            match timeout_at(wake, self.asked.next()).await {
                Ok(Some(response)) => match self.judge(response) {
                    Some(bytes) => return Ok(bytes),
                    None => _ = self.ask_next(),
                },
                Ok(None) => {}
                Err(_) if Instant::now() >= deadline => return Err(self.failure(0, 1)),
                Err(_) => self.handle_timeout(),
            }
        }
    }

    /// Marks nodes that did not respond in time as slow, and asks another node instead. Hedges a
    /// late request, unless the limit of 5 % hedged reads is reached.
    fn handle_timeout(&mut self) {
        let now = Instant::now();
        let silent = suspect_silent(self.nodes, &mut self.waiting);
        let late = self.hedge_at.take_if(|at| now >= *at).is_some();
        if silent || (late && self.nodes.hedges.take()) {
            self.ask_next();
        } else if late {
            // The limit permits no hedge now. Try again later.
            self.hedge_at = Some(now + SILENT_AFTER);
        }
    }

    async fn agreeing(&mut self, copies: u8) -> Result<Bytes, ReadError> {
        let deadline = Instant::now() + DEADLINE;
        let mut good: Vec<Bytes> = Vec::new();
        while self.asked.len() < usize::from(copies) && self.ask_next() {}
        while good.len() < usize::from(copies) {
            match timeout_at(deadline, self.asked.next()).await {
                Ok(Some(response)) => match self.judge(response) {
                    Some(bytes) if self.chunk.id.names(&bytes) => good.push(bytes),
                    _ => _ = self.ask_next(),
                },
                Ok(None) | Err(_) => break,
            }
        }

        let found = good.len() as u8;
        match good.pop() {
            Some(bytes) if found >= copies => Ok(bytes),
            _ => Err(self.failure(found, copies)),
        }
    }

    /// Returns the bytes if they are good. Otherwise records the error.
    fn judge(
        &mut self,
        response: (NodeView, Arc<Peer>, Result<Bytes, ChunkError>),
    ) -> Option<Bytes> {
        let (node, peer, response) = response;
        self.waiting.retain(|waiting| waiting.node != node.id);
        let error = match response {
            Ok(bytes) => return Some(bytes),
            Err(error) => error,
        };

        if matches!(error, ChunkError::Unreachable { .. }) {
            self.nodes.mark_slow_and_probe(&peer);
        }
        self.bad.note(0, &node, &error);
        self.errors.push((node.id, error));
        None
    }

    fn failure(&self, found: u8, wanted: u8) -> ReadError {
        let missing =
            |(_, error): &(NodeId, ChunkError)| matches!(error, ChunkError::Missing { .. });
        if self.asked.is_empty() && self.errors.iter().all(missing) {
            return ReadError::AllMissing {
                chunk: self.chunk.id,
            };
        }

        let mut reasons: Vec<_> = self
            .errors
            .iter()
            .map(|(id, error)| format!("{id}: {error}"))
            .collect();
        if !self.asked.is_empty() {
            reasons.push(format!("{} nodes did not respond", self.asked.len()));
        }
        ReadError::Unreadable {
            chunk: self.chunk.id,
            found,
            wanted,
            reasons: reasons.join("; "),
        }
    }
}

/// Returns the time after which a read of `bytes` is hedged.
pub(crate) fn hedge_after(peer: &Peer, bytes: usize) -> Duration {
    let usual = peer.stats.get_p95(bytes);
    if bytes > LARGE_READ_BYTES {
        usual.map_or(LARGE_HEDGE, |usual| (usual * 2).max(LARGE_HEDGE))
    } else {
        usual.unwrap_or(SILENT_AFTER).clamp(MIN_HEDGE, SILENT_AFTER)
    }
}

/// Reads from one node, verifies the bytes, and records the duration.
pub(crate) async fn read_from_node(
    peer: &Peer,
    chunk: &ChunkRef,
    part: &Part,
) -> Result<Bytes, ChunkError> {
    let pieces = peer.store.pieces_received();
    let asked = peer.stats.begin_get(part.bytes(chunk), pieces);
    let response = fetch_checked(peer, chunk, part).await;
    asked.end(match &response {
        Ok(_) => ReadOutcome::Succeeded,
        Err(ChunkError::Unreachable { .. }) => ReadOutcome::Abandoned,
        Err(_) => ReadOutcome::Failed,
    });
    response
}

async fn fetch_checked(peer: &Peer, chunk: &ChunkRef, part: &Part) -> Result<Bytes, ChunkError> {
    let damaged = || ChunkError::Damaged { id: chunk.id };
    match part {
        Part::Whole => {
            let is_small = chunk.length as usize <= api::frames::MAX_CHUNK_BYTES;
            let bytes = if is_small {
                peer.store.get_small(chunk.id, chunk.crc).await?
            } else {
                peer.store.get(chunk.id, Some(chunk.crc)).await?
            };
            let sound = bytes.len() == chunk.length as usize && Crc32c::of(&bytes) == chunk.crc;
            sound.then_some(bytes).ok_or_else(damaged)
        }
        Part::Range(range) => {
            let part = peer
                .store
                .get_range(chunk.id, chunk.crc, range.clone())
                .await?;
            let rest = chunk.length.saturating_sub(range.end);
            let sound = part.bytes.len() == range.len() && part.chunk_crc(rest) == chunk.crc;
            sound.then_some(part.bytes).ok_or_else(damaged)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::ChunkStore;
    use domain::registry::NodeState;
    use domain::view::{ClusterView, Health};
    use domain::{ChunkId, ClassId, Incarnation};
    use platform::sync::watch;
    use testkit::mem_chunk_store::{Fault, MemChunkStore};

    struct InMemory(Vec<Arc<MemChunkStore>>);

    impl crate::Connect for InMemory {
        fn connect(&self, node: &NodeView) -> Arc<dyn ChunkStore> {
            self.0[node.id.0 as usize].clone()
        }
    }

    /// Regression test: with no hedges left, a silent node cost the whole timeout. The hedge that
    /// was refused after 5 ms also cancelled the second request that is due after 50 ms.
    #[tokio::test(start_paused = true)]
    async fn silent_node_is_replaced_without_a_hedge() {
        let bytes = Bytes::from_static(b"bytes");
        let chunk = ChunkRef {
            id: ChunkId::of(&bytes),
            length: 5,
            crc: Crc32c::of(&bytes),
        };

        let stores: Vec<_> = (0..2)
            .map(|id| Arc::new(MemChunkStore::formatted(NodeId(id), 1)))
            .collect();
        let mut nodes = Vec::new();
        for (id, store) in (0..).zip(&stores) {
            store.put(chunk.id, chunk.crc, bytes.clone()).await.unwrap();
            let (name, addr) = (format!("dn{id}"), String::new());
            let (state, health) = (NodeState::In, Health::Up);
            nodes.push(NodeView {
                id: NodeId(id),
                name,
                addr,
                incarnation: Some(Incarnation(1)),
                boot: 0,
                state,
                health,
                generation: 1,
                domain: String::new(),
                class: ClassId::default(),
                weight: 1,
            });
        }

        let (_sender, view) = watch::channel(Arc::new(ClusterView {
            nodes,
            ..Default::default()
        }));
        let nodes = Nodes::new(view, Arc::new(InMemory(stores.clone())));
        let holders = [NodeId(0), NodeId(1)];
        for _ in 0..64 {
            nodes
                .read(&chunk, &holders, &Part::Whole, &mut vec![])
                .await
                .unwrap();
        }

        while nodes.hedges.take() {}
        stores[usize::from(chunk.id.as_bytes()[31]) % 2].set_fault(Fault::Hang);
        let begun = Instant::now();
        nodes
            .read(&chunk, &holders, &Part::Whole, &mut vec![])
            .await
            .unwrap();
        assert!(
            begun.elapsed() <= Duration::from_millis(60),
            "{:?}",
            begun.elapsed()
        );
    }
}
