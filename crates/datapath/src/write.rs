//! Writes a chunk to all its nodes at once. It succeeds with a quorum and waits a moment for the
//! others.
//!
//! Placement returns the nodes of the chunk. Nodes that are known to be slow or down are only used
//! if there are no others. A node that fails is replaced by the next one in the order, from the
//! same failure domain if possible. A node that does not respond is replaced as well while the
//! quorum is not reached. After W durable answers, the others get three times their usual time, but
//! at most 50 ms, to be part of the same commit. The write does not wait for nodes that usually
//! need longer. Late answers go to the caller's channel and are confirmed together.

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use api::{ChunkError, Stored, request_id};
use bytes::Bytes;
use domain::change::{LateReplica, ShardAt, WrittenChunk};
use domain::placement::topology::{self, PlacementRequest};
use domain::record::ChunkRef;
use domain::stripe::Unit;
use domain::view::NodeView;
use domain::{ChunkId, ClassId, Crc32c, Incarnation, NodeId};
use futures_util::future::BoxFuture;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};

use crate::nodes::{Nodes, Peer, doubt};

/// An object that is kept until a put has ended: reserved memory, or the floor of a lease.
pub type KeepAlive = Arc<dyn Any + Send + Sync>;

/// The longest time that a successful write waits for more answers.
const MAX_EXTRA_WAIT: Duration = Duration::from_millis(50);

/// If a put takes this long without a quorum, one more node is asked for each unanswered put.
const ASK_MORE_AFTER: Duration = Duration::from_millis(500);

/// A node that needs this long for a put is slow.
const SILENT_AFTER: Duration = Duration::from_secs(1);

/// A chunk to write.
pub struct WriteRequest {
    /// Id, length and checksum.
    pub chunk: ChunkRef,
    /// Storage class, which decides the preferred nodes.
    pub class: ClassId,
    /// Its bytes.
    pub bytes: Bytes,
    /// Number of copies: N.
    pub copies: u8,
    /// Number of durable copies before the write succeeds: W.
    pub quorum: u8,
    /// Kept until the last put of this chunk has ended. It reserves the memory of the bytes.
    pub room: KeepAlive,
    /// Kept until each late answer is confirmed. `objects` also takes the lease of the put from it.
    pub hold: KeepAlive,
}

/// An answer that arrived after the chunk or stripe was reported as written.
pub struct LateAck {
    /// The new replica.
    pub replica: LateReplica,
    /// Kept until the answer is confirmed.
    pub hold: KeepAlive,
}

/// Sends late answers to the metadata's channel, for a write that is reported already. `shard_of`
/// tells what a node has stored. If the channel is full, answers are lost: the replicas exist, but
/// the metadata does not name them, and the chunk or stripe stays degraded.
pub(crate) fn send_late<A: Send + 'static>(
    mut answers: mpsc::Receiver<A>,
    late: mpsc::Sender<LateAck>,
    hold: KeepAlive,
    replica: impl Fn(A) -> Option<LateReplica> + Send + 'static,
) {
    tokio::spawn(async move {
        while let Some(answer) = answers.recv().await {
            if let Some(replica) = replica(answer) {
                let hold = hold.clone();
                late.try_send(LateAck { replica, hold }).ok();
            }
        }
    });
}

/// The reason why a write failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum WriteError {
    /// Fewer than W copies are durable.
    #[error("quorum not reached: {answered}/{quorum} success; {reasons}")]
    QuorumShort {
        /// Number of durable copies.
        answered: usize,
        /// Required number.
        quorum: u8,
        /// The errors of the other nodes.
        reasons: String,
    },
    /// Too few nodes have free space.
    #[error("the cluster is full: {reasons}")]
    Full {
        /// The errors of the nodes.
        reasons: String,
    },
    /// Parity could not be computed. This is a bug, or the scheme is not supported.
    #[error("the stripe could not be encoded: {reason}")]
    Encode {
        /// The error.
        reason: String,
    },
    /// Too few nodes accept more bytes at present.
    #[error("the cluster is busy: {reasons}")]
    Busy {
        /// The errors of the nodes.
        reasons: String,
    },
}

/// Time for which a busy node is asked again, and the pause between two attempts.
const BUSY_FOR: Duration = Duration::from_secs(5);
const BUSY_RETRY: Duration = Duration::from_millis(10);

type ReplicaAck = (NodeId, Result<Incarnation, ChunkError>);

impl Nodes {
    /// Writes a chunk. Sends one message to each of N nodes and waits for the W fastest.
    pub fn write<'a>(
        &'a self,
        request: WriteRequest,
        late: &'a mpsc::Sender<LateAck>,
    ) -> BoxFuture<'a, Result<WrittenChunk, WriteError>> {
        Box::pin(async move {
            let request = Arc::new(request);
            let view = self.view();
            let placement = PlacementRequest {
                class: request.class,
                copies: request.copies.into(),
            };

            let mut writing =
                Writing::new(self, &request, view.place(&request.chunk.id, placement));
            for _ in 0..request.copies {
                writing.start_next();
            }
            let outcome = writing.until_quorum().await;
            let answers = match outcome {
                Ok(()) => writing.wait_for_the_rest().await,
                Err(error) => return Err(error),
            };

            writing.leave_the_rest(late.clone());
            Ok(WrittenChunk {
                chunk: request.chunk,
                answers,
                quorum: request.quorum,
                copies: request.copies,
            })
        })
    }
}

/// A node that was not asked yet.
struct Candidate<'a> {
    node: &'a NodeView,
    peer: Arc<Peer>,
    tier: u8,
}

/// The state of a write.
struct Writing<'a> {
    nodes: &'a Nodes,
    request: &'a Arc<WriteRequest>,
    candidates: Vec<Candidate<'a>>,
    sender: mpsc::Sender<ReplicaAck>,
    answers: mpsc::Receiver<ReplicaAck>,
    pending: Vec<(NodeId, Arc<Peer>)>,
    /// Failure domains of the nodes that have the chunk or were asked.
    taken: Vec<(NodeId, &'a str)>,
    good: Vec<(NodeId, Incarnation)>,
    bad: Vec<(NodeId, ChunkError)>,
}

impl<'a> Writing<'a> {
    fn new(
        nodes: &'a Nodes,
        request: &'a Arc<WriteRequest>,
        order: Vec<(&'a NodeView, bool)>,
    ) -> Self {
        // A node of another class that responds is better than a node of the right class that does
        // not.
        let candidate = |(node, last_resort)| {
            let peer = nodes.peer(node);
            let tier = 2 * u8::from(doubt(&peer, node) >= 2) + u8::from(last_resort);
            Candidate { node, peer, tier }
        };

        let candidates: Vec<_> = order.into_iter().map(candidate).collect();
        let (sender, answers) = mpsc::channel(candidates.len().max(1));
        let (pending, taken, good, bad) = (vec![], vec![], vec![], vec![]);
        Self {
            nodes,
            request,
            candidates,
            sender,
            answers,
            pending,
            taken,
            good,
            bad,
        }
    }

    /// Sends the chunk to the next candidate. Returns `false` if there is none.
    fn start_next(&mut self) -> bool {
        let taken: Vec<_> = self.taken.iter().map(|(_, domain)| *domain).collect();
        let candidates = self
            .candidates
            .iter()
            .map(|one| (one.tier, one.node.domain.as_str()));
        let Some(place) = topology::next(candidates, &taken) else {
            return false;
        };
        let Candidate { node, peer, .. } = self.candidates.remove(place);
        let id = node.id;
        self.pending.push((id, peer.clone()));
        self.taken.push((id, &node.domain));
        let (request, sender, nodes) = (
            self.request.clone(),
            self.sender.clone(),
            self.nodes.clone(),
        );
        tokio::spawn(request_id::carry(async move {
            let chunk = (request.chunk.id, request.chunk.crc);
            let answer = put(&nodes, &peer, chunk, &request.bytes).await;
            // If the write has failed, the receiver is gone.
            sender.send((id, answer)).await.ok();
        }));
        true
    }

    fn note(&mut self, (id, answer): ReplicaAck) {
        self.pending.retain(|(node, _)| *node != id);
        match answer {
            Ok(incarnation) => self.good.push((id, incarnation)),
            Err(error) => {
                tracing::debug!(node = %id, %error, "put failed");
                self.taken.retain(|(node, _)| *node != id);
                self.bad.push((id, error));
            }
        }
    }

    fn written(&self) -> bool {
        self.good.len() >= usize::from(self.request.quorum)
    }

    async fn until_quorum(&mut self) -> Result<(), WriteError> {
        let mut ask_more_at = Instant::now() + ASK_MORE_AFTER;
        while !self.written() {
            if self.pending.is_empty() && !self.start_next() {
                return Err(self.failure());
            }
            match timeout_at(ask_more_at, self.answers.recv()).await {
                Ok(Some(answer)) => {
                    let failed = answer.1.is_err();
                    self.note(answer);
                    if failed {
                        self.start_next();
                    }
                }
                Ok(None) => return Err(self.failure()),
                Err(_) => {
                    for _ in 0..self.pending.len() {
                        self.start_next();
                    }
                    ask_more_at = Instant::now() + ASK_MORE_AFTER;
                }
            }
        }

        Ok(())
    }

    /// Waits a moment for unfinished puts, and returns all durable copies.
    async fn wait_for_the_rest(&mut self) -> Vec<(NodeId, Incarnation)> {
        let begun = Instant::now();
        while !self.pending.is_empty() {
            let extra_wait = self
                .pending
                .iter()
                .map(|(_, peer)| extra_wait_for(peer))
                .max()
                .unwrap_or_default();
            match timeout_at(begun + extra_wait, self.answers.recv()).await {
                Ok(Some(answer)) => self.note(answer),
                Ok(None) | Err(_) => break,
            }
        }
        self.good.clone()
    }

    fn leave_the_rest(self, late: mpsc::Sender<LateAck>) {
        // Only the puts that are still running keep the channel open.
        drop(self.sender);
        if self.pending.is_empty() {
            return;
        }
        let request = self.request.clone();
        let shard = ShardAt {
            class: request.class,
            unit: Unit::Chunk(request.chunk.id),
            index: 0,
        };
        send_late(
            self.answers,
            late,
            request.hold.clone(),
            move |(node, answer)| {
                Some(LateReplica {
                    shard,
                    node,
                    incarnation: answer.ok()?,
                })
            },
        );
    }

    fn failure(&self) -> WriteError {
        failure(&self.bad, self.good.len(), self.request.quorum)
    }
}

/// Returns how long a successful write waits for this node.
fn extra_wait_for(peer: &Peer) -> Duration {
    match peer.stats.put_median() {
        _ if peer.stats.is_slow() => Duration::ZERO,
        // It would not answer in time.
        Some(median) if median > MAX_EXTRA_WAIT => Duration::ZERO,
        Some(median) => (median * 3).min(MAX_EXTRA_WAIT),
        None => MAX_EXTRA_WAIT,
    }
}

/// Returns the error of a write: `answered` of `quorum` required copies are durable, and `bad`
/// contains the errors.
pub(crate) fn failure(bad: &[(NodeId, ChunkError)], answered: usize, quorum: u8) -> WriteError {
    let reasons = if bad.is_empty() {
        "no node of the cluster takes chunks".to_string()
    } else {
        bad.iter()
            .map(|(id, error)| format!("{id}: {error}"))
            .collect::<Vec<_>>()
            .join("; ")
    };

    let any = |test: fn(&ChunkError) -> bool| bad.iter().any(|(_, error)| test(error));
    if any(|error| matches!(error, ChunkError::Full { .. })) {
        WriteError::Full { reasons }
    } else if any(|error| matches!(error, ChunkError::Busy)) {
        WriteError::Busy { reasons }
    } else {
        WriteError::QuorumShort {
            answered,
            quorum,
            reasons,
        }
    }
}

/// Puts a chunk on one node and records the duration.
pub(crate) async fn put(
    nodes: &Nodes,
    peer: &Arc<Peer>,
    chunk: (ChunkId, Crc32c),
    bytes: &Bytes,
) -> Result<Incarnation, ChunkError> {
    let begun = Instant::now();
    let mut put = std::pin::pin!(put_with_retries(peer, chunk, bytes, begun));
    let answer = match timeout_at(begun + SILENT_AFTER, put.as_mut()).await {
        Ok(answer) => answer,
        Err(_) => {
            nodes.mark_slow_and_probe(peer);
            put.await
        }
    };

    match answer {
        Ok(stored) => {
            peer.stats.put_took(begun.elapsed());
            Ok(stored.incarnation)
        }
        Err(error) => {
            if matches!(error, ChunkError::Unreachable { .. }) {
                nodes.mark_slow_and_probe(peer);
            }
            Err(error)
        }
    }
}

/// Puts a chunk. Repeats it for a while if the node is busy, so that short bursts cause no errors.
async fn put_with_retries(
    peer: &Peer,
    (id, crc): (ChunkId, Crc32c),
    bytes: &Bytes,
    begun: Instant,
) -> Result<Stored, ChunkError> {
    loop {
        match peer.store.put(id, crc, bytes.clone()).await {
            Err(ChunkError::Busy) if begun.elapsed() < BUSY_FOR => {
                tokio::time::sleep(BUSY_RETRY).await
            }
            answer => return answer,
        }
    }
}
