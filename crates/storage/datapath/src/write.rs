//! Writes a chunk to all its nodes at once. It succeeds with a quorum and waits a moment for the
//! others.
//!
//! Placement returns the nodes of the chunk. Nodes that are known to be slow or down are only used
//! if there are no others. A node that fails is replaced by the next one in the order, from the
//! same failure domain if possible. A node that does not respond is replaced as well while the
//! quorum is not reached. After W durable answers, the others get three times their usual time, but
//! at most 50 ms, to be part of the same commit. The write does not wait for nodes that usually
//! need longer. Late answers go to the caller's channel and are confirmed together.
//!
//! **The quorum counts failure domains.** Two disks of one machine must not acknowledge a write
//! while another machine is only slow. So the answers must come from W domains, or from all that
//! have a node which is not down, if these are fewer. Only the coordinator's view says what is
//! down. So if a domain fails that a write needs, the write waits some seconds for that verdict.

use std::any::Any;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use api::chunk_store::CHUNK_TIMEOUT;
use api::{ChunkError, Stored, request_id};
use bytes::Bytes;
use domain::change::{LateReplica, ShardAt, WrittenChunk};
use domain::placement::topology::{self, PlacementRequest};
use domain::record::ChunkRef;
use domain::stripe::Unit;
use domain::view::{Health, NodeView};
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

/// Time for which a write that lacks its quorum asks nodes again whose put has timed out. A put can
/// need four syncs, and a slow disk takes two seconds for each.
const SLOW_PUT_WITHIN: Duration = Duration::from_secs(12);

/// Time for which a write waits until a failed domain returns or is down. That takes the
/// coordinator about six seconds.
const DOWN_WITHIN: Duration = Duration::from_secs(10);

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
        while let Some(response) = answers.recv().await {
            if let Some(replica) = replica(response) {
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

/// Tells the puts of a write whether it still waits for them. It does until this is dropped.
#[derive(Default)]
pub(crate) struct WriteInterest(pub Arc<AtomicBool>);

impl Drop for WriteInterest {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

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
#[derive(Clone)]
struct Candidate<'a> {
    node: &'a NodeView,
    peer: Arc<Peer>,
    tier: u8,
    is_last_resort: bool,
}

/// The state of a write.
struct Writing<'a> {
    nodes: &'a Nodes,
    request: &'a Arc<WriteRequest>,
    candidates: Vec<Candidate<'a>>,
    /// All nodes, if any of them has a failure domain.
    labelled: Vec<Candidate<'a>>,
    waiting: WriteInterest,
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
            Candidate {
                node,
                peer,
                tier,
                is_last_resort: last_resort,
            }
        };

        let candidates: Vec<_> = order.into_iter().map(candidate).collect();
        let (sender, answers) = mpsc::channel(candidates.len().max(1));
        let (pending, taken, good, bad) = (vec![], vec![], vec![], vec![]);
        let has_domains = candidates.iter().any(|one| !one.node.domain.is_empty());
        Self {
            nodes,
            request,
            labelled: if has_domains {
                candidates.clone()
            } else {
                Vec::new()
            },
            waiting: WriteInterest::default(),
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
        let next = self.candidates.remove(place);
        self.start(next);
        true
    }

    fn start(&mut self, Candidate { node, peer, .. }: Candidate<'a>) {
        let (id, is_over) = (node.id, self.waiting.0.clone());
        self.pending.push((id, peer.clone()));
        self.taken.push((id, &node.domain));
        let (request, sender, nodes) = (
            self.request.clone(),
            self.sender.clone(),
            self.nodes.clone(),
        );
        tokio::spawn(request_id::carry(async move {
            let chunk = (request.chunk.id, request.chunk.crc);
            let answer = put(&nodes, &peer, chunk, &request.bytes, &is_over).await;
            // If the write has failed, the receiver is gone.
            sender.send((id, answer)).await.ok();
        }));
    }

    /// Returns the failure domains of these nodes.
    fn domains(&self, of: impl Fn(&Candidate<'a>) -> bool) -> BTreeSet<Domain<'a>> {
        let nodes = self.labelled.iter().filter(|one| of(one));
        nodes.map(|one| domain_of(one.node)).collect()
    }

    /// Returns the number of domains that must answer, by the present view.
    fn needed_domains(&self) -> usize {
        if self.labelled.is_empty() {
            return 0;
        }
        let view = self.nodes.view();
        let is_down = |id| view.node(id).is_none_or(|it| it.health == Health::Down);
        let up = self.domains(|one| !one.is_last_resort && !is_down(one.node.id));
        up.len().min(self.request.quorum.into())
    }

    fn answered_domains(&self) -> BTreeSet<Domain<'a>> {
        self.domains(|one| self.good.iter().any(|(id, _)| *id == one.node.id))
    }

    /// Asks nodes of further domains until enough domains were asked. With `again`, also asks nodes
    /// that have failed, unless they are full.
    fn start_missing_domains(&mut self, again: bool) {
        loop {
            let taken = self.domains(|one| self.taken.iter().any(|(id, _)| *id == one.node.id));
            if taken.len() >= self.needed_domains() {
                return;
            }
            let is_new = |one: &Candidate<'_>| !taken.contains(&domain_of(one.node));
            let may_work = |(_, error): &(_, ChunkError)| !matches!(error, ChunkError::Full { .. });
            let failed = |one: &Candidate<'_>| {
                let mut bad = self.bad.iter().filter(|bad| again && may_work(bad));
                bad.any(|(id, _)| *id == one.node.id)
            };
            if let Some(place) = self.candidates.iter().position(is_new) {
                let next = self.candidates.remove(place);
                self.start(next);
            } else if let Some(next) = self.labelled.iter().find(|one| is_new(one) && failed(one)) {
                let next = next.clone();
                self.bad.retain(|(id, _)| *id != next.node.id);
                self.start(next);
            } else {
                return;
            }
        }
    }

    fn note(&mut self, (id, response): ReplicaAck) {
        self.pending.retain(|(node, _)| *node != id);
        match response {
            Ok(incarnation) => self.good.push((id, incarnation)),
            Err(error) => {
                tracing::debug!(node = %id, %error, "put failed");
                self.taken.retain(|(node, _)| *node != id);
                self.bad.push((id, error));
            }
        }
    }

    fn has_copies(&self) -> bool {
        self.good.len() >= usize::from(self.request.quorum)
    }

    async fn until_quorum(&mut self) -> Result<(), WriteError> {
        let begun = Instant::now();
        let mut ask_more_at = begun + ASK_MORE_AFTER;
        while !self.has_copies() || self.answered_domains().len() < self.needed_domains() {
            self.start_missing_domains(false);
            if self.pending.is_empty() {
                let is_full =
                    |(_, error): &(_, ChunkError)| matches!(error, ChunkError::Full { .. });
                let goes_on = if self.has_copies() {
                    begun.elapsed() < DOWN_WITHIN && !self.bad.iter().all(is_full)
                } else {
                    self.start_next()
                };
                if !goes_on {
                    return Err(self.failure());
                }
            }
            match timeout_at(ask_more_at, self.answers.recv()).await {
                Ok(Some(response)) => {
                    let failed = response.1.is_err();
                    self.note(response);
                    if failed && !self.has_copies() {
                        self.start_next();
                    }
                }
                Ok(None) => return Err(self.failure()),
                Err(_) => {
                    for _ in 0..self.pending.len() {
                        self.start_next();
                    }
                    self.start_missing_domains(self.has_copies());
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
                Ok(Some(response)) => self.note(response),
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
            move |(node, response)| {
                Some(LateReplica {
                    shard,
                    node,
                    incarnation: response.ok()?,
                })
            },
        );
    }

    fn failure(&self) -> WriteError {
        if self.has_copies() {
            let (answered, needed) = (self.answered_domains().len(), self.needed_domains());
            return failure(&self.bad, answered, needed as u8);
        }
        failure(&self.bad, self.good.len(), self.request.quorum)
    }
}

/// A failure domain: its label, or the node that has none.
pub(crate) type Domain<'a> = (&'a str, Option<NodeId>);

/// Returns the failure domain of a node.
pub(crate) fn domain_of(node: &NodeView) -> Domain<'_> {
    (&node.domain, node.domain.is_empty().then_some(node.id))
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

/// Puts a chunk on one node and records the duration. `is_over` says whether the write has ended.
pub(crate) async fn put(
    nodes: &Nodes,
    peer: &Arc<Peer>,
    chunk: (ChunkId, Crc32c),
    bytes: &Bytes,
    is_over: &AtomicBool,
) -> Result<Incarnation, ChunkError> {
    let begun = Instant::now();
    let mut put = std::pin::pin!(put_with_retries(peer, chunk, bytes, is_over, begun));
    let response = match timeout_at(begun + SILENT_AFTER, put.as_mut()).await {
        Ok(response) => response,
        Err(_) => {
            nodes.mark_slow_and_probe(peer);
            put.await
        }
    };

    match response {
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
///
/// After a timeout, it is repeated only while its write waits. The node answers the second put when
/// the first one is durable. Other puts end, so that a node that hangs holds no memory for long.
async fn put_with_retries(
    peer: &Peer,
    (id, crc): (ChunkId, Crc32c),
    bytes: &Bytes,
    is_over: &AtomicBool,
    begun: Instant,
) -> Result<Stored, ChunkError> {
    loop {
        let sent = Instant::now();
        match peer.store.put(id, crc, bytes.clone()).await {
            Err(ChunkError::Busy) if begun.elapsed() < BUSY_FOR => {
                tokio::time::sleep(BUSY_RETRY).await
            }
            Err(ChunkError::Unreachable { .. })
                if sent.elapsed() >= CHUNK_TIMEOUT
                    && begun.elapsed() < SLOW_PUT_WITHIN
                    && !is_over.load(Ordering::Relaxed) => {}
            response => return response,
        }
    }
}
