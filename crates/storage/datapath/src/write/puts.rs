//! The puts of one write, which sends a chunk to several nodes and needs W durable copies. Tracks
//! which nodes are asked, and what they have responded.
//!
//! Nodes that are known to be slow or down are only used if there are no others. A replacement is
//! from the same failure domain if possible. After W durable responses, the write waits for each
//! remaining node three times its usual latency, but at most 50 ms, so that the metadata can record
//! that copy in the same commit. The write does not wait for nodes that usually need longer. Later
//! responses go to the caller's channel, and the caller records them in batches.
//!
//! **The quorum counts failure domains.** If two disks of one machine could acknowledge a write
//! while another machine is only slow, the loss of that one machine would lose the write. So the
//! responses must come from the requested number of domains. If fewer domains have a node that is
//! not down, the responses must come from all of those. Only the coordinator decides which nodes
//! are down. So if a needed domain fails, the write waits some seconds until the coordinator marks
//! its nodes as down.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use api::ChunkError;
use domain::change::{LateReplica, ShardAt};
use domain::placement::topology;
use domain::stripe::Unit;
use domain::view::{Health, NodeView};
use domain::{Incarnation, NodeId};
use platform::request_id;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};

use super::{Domain, LateAck, WriteError, WriteRequest, domain_of, failure, send_late};
use crate::extra_puts::{ExtraPuts, WRITE_LIMIT};
use crate::nodes::{Nodes, Peer, is_down};
use crate::put::{WriteInterest, put};

/// Maximum time that a successful write waits for more responses.
const MAX_EXTRA_WAIT: Duration = Duration::from_millis(50);

/// If a put takes this long without a quorum, further nodes are asked.
const ASK_MORE_AFTER: Duration = Duration::from_millis(500);

/// Maximum time that a write waits for a failed domain to return or to be marked as down. The
/// coordinator needs about six seconds to mark it.
const DOWN_WITHIN: Duration = Duration::from_secs(10);

type ReplicaAck = (NodeId, Result<Incarnation, ChunkError>);

/// The next thing that happens to a write.
pub(super) enum Event {
    /// A node has the chunk on its disk.
    Durable,
    /// A put has ended with an error.
    Failed,
    /// [`ASK_MORE_AFTER`] has passed once more. The pending puts go on.
    Silence,
}

/// A node that was not asked yet.
#[derive(Clone, Copy)]
struct Candidate<'a> {
    node: &'a NodeView,
    /// Whether the node is down, or was found to be slow.
    is_avoided: bool,
}

/// The state of a write.
pub(super) struct Puts<'a> {
    nodes: &'a Nodes,
    request: &'a Arc<WriteRequest>,
    candidates: Vec<Candidate<'a>>,
    /// All nodes, or an empty list if no node is labelled with a failure domain.
    labelled: Vec<Candidate<'a>>,
    waiting: WriteInterest,
    sender: mpsc::Sender<ReplicaAck>,
    responses: mpsc::Receiver<ReplicaAck>,
    pending: Vec<(NodeId, Arc<Peer>)>,
    /// The nodes that have the chunk or a pending put.
    taken: Vec<&'a NodeView>,
    extra: ExtraPuts,
    good: Vec<(NodeId, Incarnation)>,
    bad: Vec<(NodeId, ChunkError)>,
    begun: Instant,
    ask_more_at: Instant,
}

impl<'a> Puts<'a> {
    pub fn new(nodes: &'a Nodes, request: &'a Arc<WriteRequest>, order: Vec<&'a NodeView>) -> Self {
        let candidate = |node: &'a NodeView| Candidate {
            node,
            is_avoided: node.health == Health::Down,
        };

        let candidates: Vec<_> = order.into_iter().map(candidate).collect();
        let (sender, responses) = mpsc::channel(candidates.len().max(1));
        let (pending, taken, good, bad) = (vec![], vec![], vec![], vec![]);
        let begun = Instant::now();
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
            responses,
            pending,
            taken,
            extra: ExtraPuts::new(nodes.extra_puts.clone(), WRITE_LIMIT),
            good,
            bad,
            begun,
            ask_more_at: begun + ASK_MORE_AFTER,
        }
    }

    /// Sends the chunk to the next candidate. Returns `false` if there is none, or if the write has
    /// used up its time or its extra puts.
    pub fn start_next(&mut self) -> bool {
        let place = if self.extra.is_expired() {
            None
        } else if self.taken.len() < self.request.copies.into() {
            self.best(|_| true)
        } else {
            self.take_extra()
        };
        let Some(place) = place else {
            return false;
        };
        let next = self.candidates.remove(place);
        self.start(next);
        true
    }

    /// Returns the best of the candidates that are `wanted`.
    fn best(&mut self, wanted: impl Fn(&NodeView) -> bool) -> Option<usize> {
        let taken = Vec::from_iter(self.taken.iter().map(|node| node.domain.as_str()));
        loop {
            let ranks = self.candidates.iter().map(|one| {
                let tier = 2 * u8::from(!wanted(one.node)) + u8::from(one.is_avoided);
                (tier, one.node.domain.as_str())
            });
            let place = topology::next(ranks, &taken)?;

            // Check only the chosen node for slowness, because each check takes a lock. If it is
            // slow, choose again.
            let best = &mut self.candidates[place];
            if best.is_avoided || !self.nodes.peer(best.node).stats.is_slow() {
                return wanted(best.node).then_some(place);
            }
            best.is_avoided = true;
        }
    }

    /// Returns a node for an extra put while earlier puts are silent. Returns `None` if no node can
    /// help, or if the limit of extra puts is reached.
    fn take_extra(&mut self) -> Option<usize> {
        let view = self.nodes.view();
        let is_up = |node: &NodeView| !is_down(&view, node.id);
        let confirmed = self.confirmed_domains();
        let missing_domains = self.needed_domains().saturating_sub(confirmed.len());
        let missing_copies = usize::from(self.request.quorum).saturating_sub(self.good.len());

        let place = if missing_domains >= missing_copies {
            self.best(|node| !confirmed.contains(&domain_of(node)) && is_up(node))
        } else {
            // If no disk of a domain has responded, its next one will probably be silent, too.
            let silent = &self.taken_domains() - &confirmed;
            self.best(|node| !silent.contains(&domain_of(node)) && is_up(node))
                .or_else(|| self.best(is_up))
        };

        let down = self.pending.iter().filter(|(id, _)| is_down(&view, *id));
        let down = down.count().min(self.request.copies.into());
        place.filter(|_| self.extra.take(down))
    }

    fn start(&mut self, Candidate { node, .. }: Candidate<'a>) {
        let peer = self.nodes.peer(node);
        let (id, is_over) = (node.id, self.waiting.0.clone());
        debug_assert!(
            self.taken.iter().all(|other| other.id != id),
            "{id} has the chunk already, or a pending put"
        );
        self.pending.push((id, peer.clone()));
        self.taken.push(node);
        let (request, sender, nodes) = (
            self.request.clone(),
            self.sender.clone(),
            self.nodes.clone(),
        );
        tokio::spawn(request_id::carry(async move {
            let chunk = (request.chunk.id, request.chunk.crc);
            let response = put(&nodes, &peer, chunk, &request.bytes, &is_over).await;
            // If the write has failed, the receiver is gone.
            sender.send((id, response)).await.ok();
        }));
    }

    /// Returns the number of failure domains that must respond, given which nodes the coordinator
    /// reports as down.
    fn needed_domains(&self) -> usize {
        let view = self.nodes.view();
        let mut up = BTreeSet::new();
        for one in &self.labelled {
            if up.len() == usize::from(self.request.domains) {
                break;
            }
            if !up.contains(&domain_of(one.node)) && !is_down(&view, one.node.id) {
                up.insert(domain_of(one.node));
            }
        }
        up.len()
    }

    fn taken_domains(&self) -> BTreeSet<Domain<'a>> {
        self.taken.iter().copied().map(domain_of).collect()
    }

    fn confirmed_domains(&self) -> BTreeSet<Domain<'a>> {
        let is_good = |node: &&NodeView| self.good.iter().any(|(id, _)| *id == node.id);
        self.taken
            .iter()
            .copied()
            .filter(is_good)
            .map(domain_of)
            .collect()
    }

    /// Asks nodes of further domains until enough domains were asked. With `again`, also asks nodes
    /// that have failed, unless they are full.
    fn start_missing_domains(&mut self, again: bool) {
        while !self.labelled.is_empty() && !self.extra.is_expired() {
            let taken = self.taken_domains();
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
                let next = *next;
                self.bad.retain(|(id, _)| *id != next.node.id);
                self.start(next);
            } else {
                return;
            }
        }
    }

    fn note(&mut self, (id, response): ReplicaAck) {
        debug_assert!(
            self.good.iter().all(|(other, _)| *other != id),
            "{id} must count only once for the quorum"
        );
        self.pending.retain(|(node, _)| *node != id);
        match response {
            Ok(incarnation) => self.good.push((id, incarnation)),
            Err(error) => {
                tracing::debug!(node = %id, %error, "put failed");
                if let Some(place) = self.taken.iter().position(|node| node.id == id) {
                    let node = self.taken.remove(place);
                    self.share_failure(node, &error);
                }
                self.bad.push((id, error));
            }
        }
    }

    /// If `failed` belongs to an unreachable server, counts the other disks of that server as
    /// failed too.
    fn share_failure(&mut self, failed: &NodeView, error: &ChunkError) {
        let shares =
            |node: &NodeView| node.domain == failed.domain && self.nodes.peer(node).shares(error);
        if shares(failed) {
            let others = self.candidates.extract_if(.., |one| shares(one.node));
            self.bad
                .extend(others.map(|one| (one.node.id, error.clone())));
        }
    }

    fn has_copies(&self) -> bool {
        self.good.len() >= usize::from(self.request.quorum)
    }

    /// Returns the number of puts that have not responded.
    pub fn pending(&self) -> usize {
        self.pending.len()
    }

    /// Waits for the next response, or until more nodes should be asked.
    pub async fn next_event(&mut self) -> Event {
        self.start_missing_domains(false);
        // The channel stays open, because `self` has a sender.
        let Ok(Some(response)) = timeout_at(self.ask_more_at, self.responses.recv()).await else {
            self.ask_more_at = Instant::now() + ASK_MORE_AFTER;
            return Event::Silence;
        };
        let event = match response.1 {
            Ok(_) => Event::Durable,
            Err(_) => Event::Failed,
        };
        self.note(response);
        event
    }

    /// Continues a write that already has W copies, until its copies are in enough failure domains.
    pub async fn until_enough_domains(&mut self) -> Result<(), WriteError> {
        let is_full = |(_, error): &(_, ChunkError)| matches!(error, ChunkError::Full { .. });
        while self.confirmed_domains().len() < self.needed_domains() {
            self.start_missing_domains(false);
            let may_change = self.begun.elapsed() < DOWN_WITHIN && !self.bad.iter().all(is_full);
            if self.pending.is_empty() && !may_change {
                return Err(self.failure());
            }
            if let Event::Silence = self.next_event().await {
                for _ in 0..self.pending.len() {
                    self.start_next();
                }
                self.start_missing_domains(true);
            }
        }
        Ok(())
    }

    /// Waits a moment for unfinished puts, and returns all durable copies.
    pub async fn wait_for_the_rest(&mut self) -> Vec<(NodeId, Incarnation)> {
        debug_assert!(self.has_copies(), "an acknowledged write needs W copies");
        let begun = Instant::now();
        while !self.pending.is_empty() {
            let extra_wait = self
                .pending
                .iter()
                .map(|(_, peer)| extra_wait_for(peer))
                .max()
                .unwrap_or_default();
            match timeout_at(begun + extra_wait, self.responses.recv()).await {
                Ok(Some(response)) => self.note(response),
                Ok(None) | Err(_) => break,
            }
        }
        self.good.clone()
    }

    pub fn leave_the_rest(self, late: mpsc::Sender<LateAck>) {
        // Drop this sender, so that the channel closes when the last running put has ended.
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
            self.responses,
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

    /// Returns the error for the client, with the errors of the nodes.
    pub fn failure(&self) -> WriteError {
        if self.has_copies() {
            let (acknowledged, needed) = (self.confirmed_domains().len(), self.needed_domains());
            return failure(&self.bad, acknowledged, needed as u8);
        }
        failure(&self.bad, self.good.len(), self.request.quorum)
    }
}

/// Returns how long a successful write waits for this node.
fn extra_wait_for(peer: &Peer) -> Duration {
    match peer.stats.put_median() {
        _ if peer.stats.is_slow() => Duration::ZERO,
        // This node would probably not respond within the limit, so do not wait for it.
        Some(median) if median > MAX_EXTRA_WAIT => Duration::ZERO,
        Some(median) => (median * 3).min(MAX_EXTRA_WAIT),
        None => MAX_EXTRA_WAIT,
    }
}
