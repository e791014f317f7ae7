//! Writes a stripe: each shard to a different node. It succeeds when all shards are durable, or
//! when enough are and no other node can help.
//!
//! A stripe has K data shards and M parity shards. Shard *i* goes to the *i*-th node in the
//! stripe's placement order. If that node fails or needs more than a second, the shard goes to the
//! next unused node in the failure domain with the fewest shards. If no such node responds, K +
//! ⌈M/2⌉ durable shards are enough. With 4+2, this tolerates one hanging node, and the stripe is
//! recorded as degraded. Later stripes do not wait for a node that is known to hang.
//!
//! **K shards must survive the loss of any one failure domain**, provided that enough nodes are
//! working to achieve this. In that case, no domain gets more than M shards, and the write waits
//! for slow nodes.
//!
//! If too few nodes are working, [`Spread`] decides whether the write fails, or accepts a stripe
//! that the loss of one domain would destroy.
//!
//! While its puts get no response, a write may send up to max(M, 2) [extra puts](crate::extra_puts)
//! to other nodes.
//!
//! Each node is asked at most once for a stripe, so that all shards are on different nodes. A *late
//! response* is one that arrives after the write has succeeded. It goes to the caller's channel, so
//! that the metadata can still record the shard.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::ChunkError;
use domain::change::{LateReplica, ShardAt, WrittenShard, WrittenStripe};
use domain::placement::topology::{self, PlacementRequest};
use domain::stripe::Unit;
use domain::view::{Health, NodeView};
use domain::{ClassId, Incarnation, NodeId, Scheme};
use futures_util::future::BoxFuture;
use platform::pages::Gathered;
use platform::request_id;
use tokio::sync::mpsc;
use tokio::time::{Instant, timeout_at};

use crate::extra_puts::{ExtraPuts, WRITE_LIMIT};
use crate::nodes::{Nodes, Peer, is_down, suspicion};
use crate::put::{WriteInterest, put};
use crate::stripe::{self, Stripe};
use crate::stripe_places::{domain_limit, domain_sizes};
use crate::write::{KeepAlive, LateAck, WriteError, failure, send_late};

/// If a shard is not durable after this time, it is also sent to another node.
const ASK_MORE_AFTER: Duration = Duration::from_secs(1);

/// A stripe to write.
pub struct StripeWrite {
    /// The stripe.
    pub stripe: Stripe,
    /// The storage class, which is reported with each late response.
    pub class: ClassId,
    /// How the shards must be spread over failure domains while some nodes are unavailable.
    pub spread: Spread,
    /// The memory reservation for the stripe's bytes, which is held until its last put has ended.
    pub reservation: KeepAlive,
    /// Keeps garbage collection from deleting the shards until the metadata has recorded each late
    /// response.
    pub hold: KeepAlive,
}

/// How a write treats failure domains while nodes are missing. These rules have no effect if
/// placement puts more than M shards into one domain even while all nodes are up.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Spread {
    /// Any node may take a shard.
    #[default]
    IfPossible,
    /// No domain gets more than M shards.
    Limited,
    /// Like `Limited`, and K durable shards must survive the loss of any one domain. With 4+2 in
    /// three domains, that requires all six shards. The write also fails if a shard is missing and
    /// so many disks are full that a repair could not store it later.
    Required {
        /// Maximum time to wait for these conditions, once K + ⌈M/2⌉ shards are durable.
        within: Duration,
    },
    /// All shards are durable, with at most M in a domain.
    Complete {
        /// Maximum time to wait for the remaining shards, as for `Required`.
        within: Duration,
    },
}

type ShardAck = (u8, NodeId, Result<Incarnation, ChunkError>);

impl Nodes {
    /// Creates a stripe from `payload`, which has 1 to K × `shard_bytes` bytes. Its buffer should
    /// have room for K + M shards. Computes SHA-256 and CRC-32C of all shards, and the parity.
    pub fn cut_stripe(
        &self,
        scheme: Scheme,
        payload: Gathered,
        shard_bytes: u32,
    ) -> BoxFuture<'_, Result<Stripe, WriteError>> {
        Box::pin(async move {
            let encode = |error: erasure::Error| WriteError::Encode {
                reason: error.to_string(),
            };
            let codec = self.codecs.get(scheme).map_err(encode)?;
            let cut = stripe::cut(codec, scheme, payload, shard_bytes);
            cut.await.map_err(encode)
        })
    }

    /// Writes a stripe. Sends one message to each of K + M nodes and waits for the slowest node. If
    /// a node hangs unexpectedly, the wait for it ends after one second.
    pub fn write_stripe<'a>(
        &'a self,
        request: StripeWrite,
        late: &'a mpsc::Sender<LateAck>,
    ) -> BoxFuture<'a, Result<WrittenStripe, WriteError>> {
        Box::pin(async move {
            let request = Arc::new(request);
            let mut writing = Writing::new(self, &request);
            for index in 0..writing.places.len() {
                if let Some(spare) = writing.next_spare(index, |_| true) {
                    writing.start(index, spare);
                }
            }
            writing.until_written().await?;
            let written = writing.written();
            writing.leave_the_rest(late.clone());
            Ok(written)
        })
    }
}

/// The state of a write.
struct Writing<'a> {
    nodes: &'a Nodes,
    request: &'a Arc<StripeWrite>,
    /// Nodes that were not asked yet, best first.
    spare: Vec<Spare>,
    places: Vec<ShardNodes>,
    /// The nodes that have a shard or a pending put, each with its failure domain.
    taken: Vec<(NodeId, String)>,
    sender: mpsc::Sender<ShardAck>,
    responses: mpsc::Receiver<ShardAck>,
    bad: Vec<(NodeId, ChunkError)>,
    /// All nodes, or an empty list if no node is labelled with a failure domain.
    labelled: Vec<NodeId>,
    /// Maximum number of shards in one failure domain. This limit holds no matter which nodes fail.
    domain_limit: Option<usize>,
    waiting: WriteInterest,
    extra: ExtraPuts,
}

/// A node that was not asked yet.
struct Spare {
    id: NodeId,
    domain: String,
    peer: Arc<Peer>,
    /// Lower is better: nodes that respond come first.
    tier: u8,
}

/// The nodes of one shard: those that have it, and those that were asked.
#[derive(Default)]
struct ShardNodes {
    good: Vec<(NodeId, Incarnation)>,
    pending: Vec<(NodeId, Arc<Peer>, Instant)>,
}

impl ShardNodes {
    /// Returns `true` if each pending put of this shard is overdue or went to a node that is known
    /// to be slow.
    fn is_late(&self, now: Instant) -> bool {
        self.pending
            .iter()
            .all(|(_, peer, since)| peer.stats.is_slow() || now >= *since + ASK_MORE_AFTER)
    }

    /// Returns `true` if all nodes that were asked had enough time to respond.
    fn is_overdue(&self, now: Instant) -> bool {
        self.pending
            .iter()
            .all(|(.., since)| now >= *since + ASK_MORE_AFTER)
    }
}

impl<'a> Writing<'a> {
    fn new(nodes: &'a Nodes, request: &'a Arc<StripeWrite>) -> Self {
        let view = nodes.view();
        let placement = PlacementRequest {
            class: request.class,
            copies: request.stripe.scheme.shards(),
        };

        let spare = |node: &NodeView| {
            let peer = nodes.peer(node);
            let tier = u8::from(suspicion(&peer, node) >= 2);
            Spare {
                id: node.id,
                domain: node.domain.clone(),
                peer,
                tier,
            }
        };

        let order = view.place_stripe(&request.stripe.stripe.id, placement);
        let domain_limit = domain_limit(&order, request.stripe.scheme)
            .filter(|_| request.spread != Spread::IfPossible);
        let has_domains = order.iter().any(|node| !node.domain.is_empty());
        let labelled = order
            .iter()
            .filter(|_| has_domains)
            .map(|node| node.id)
            .collect();
        let spare: Vec<_> = order.into_iter().map(spare).collect();
        let (sender, responses) = mpsc::channel(spare.len().max(1));
        let places = request
            .stripe
            .shards
            .iter()
            .map(|_| ShardNodes::default())
            .collect();
        Self {
            nodes,
            request,
            spare,
            places,
            taken: vec![],
            sender,
            responses,
            bad: vec![],
            labelled,
            domain_limit,
            waiting: WriteInterest::default(),
            extra: ExtraPuts::new(
                nodes.extra_puts.clone(),
                request.stripe.scheme.parity().max(WRITE_LIMIT),
            ),
        }
    }

    /// Returns whether all shards can be placed with at most M in each domain.
    fn can_spread(&self) -> bool {
        let (view, scheme) = (self.nodes.view(), self.request.stripe.scheme);
        let has_failed = |id: &NodeId| self.bad.iter().any(|(bad, _)| bad == id);
        let usable = self.labelled.iter().filter(|id| !has_failed(id));
        let usable = usable.filter_map(|id| view.node(*id));
        let sizes = domain_sizes(usable.filter(|node| node.health != Health::Down));
        let places = sizes.map(|nodes| scheme.parity().min(nodes));
        places.sum::<usize>() >= scheme.shards()
    }

    /// Returns whether K durable shards remain if any one domain fails.
    fn is_spread(&self) -> bool {
        let outside = |domain: &String| {
            let is_inside = |id| {
                self.taken
                    .iter()
                    .any(|entry| entry.0 == id && entry.1 == *domain)
            };
            let survives =
                |place: &&ShardNodes| place.good.iter().any(|holder| !is_inside(holder.0));
            self.places.iter().filter(survives).count()
        };
        let mut labels = self.taken.iter().filter(|(_, domain)| !domain.is_empty());
        labels.all(|(_, domain)| outside(domain) >= self.request.stripe.scheme.data())
    }

    /// Returns whether the write may succeed without the shards that are not durable.
    fn has_enough(&self) -> bool {
        let scheme = self.request.stripe.scheme;
        if self.durable() < scheme.min_ack()
            || matches!(self.request.spread, Spread::Complete { .. })
        {
            return false;
        }

        let is_required = matches!(self.request.spread, Spread::Required { .. });
        let must_spread = self.can_spread() || is_required && self.domain_limit.is_some();
        (!must_spread || self.is_spread()) && !(is_required && self.lacks_space())
    }

    /// Returns whether so many nodes have refused a shard for lack of space that the others cannot
    /// store the whole stripe.
    fn lacks_space(&self) -> bool {
        let scheme = self.request.stripe.scheme;
        let has_space = |node: &NodeView| {
            let mut errors = self.bad.iter().filter(|(id, _)| *id == node.id);
            !errors.any(|(_, error)| matches!(error, ChunkError::Full { .. }))
        };
        !self.bad.is_empty()
            && self
                .nodes
                .stripe_places(scheme, self.request.class, has_space)
                < scheme.shards()
    }

    /// Returns the best spare node for shard `index` among those that the predicate `worth`
    /// accepts. The spare replaces the shard's pending puts, so those do not count towards the
    /// limit of shards in their failure domain.
    fn next_spare(&self, index: usize, worth: impl Fn(&Spare) -> bool) -> Option<usize> {
        let silent = |id: &NodeId| {
            self.places[index]
                .pending
                .iter()
                .any(|(node, ..)| node == id)
        };

        let taken = self.taken.iter().filter(|(id, _)| !silent(id));
        let taken: Vec<_> = taken.map(|(_, domain)| domain.as_str()).collect();
        let most = self
            .can_spread()
            .then(|| self.request.stripe.scheme.parity())
            .or(self.domain_limit);
        let has_space = |spare: &Spare| {
            let same = taken
                .iter()
                .filter(|domain| !domain.is_empty() && **domain == spare.domain);
            most.is_none_or(|most| same.count() < most)
        };
        let worth: Vec<_> = (0..self.spare.len())
            .filter(|spare| worth(&self.spare[*spare]) && has_space(&self.spare[*spare]))
            .collect();
        let ranks = worth
            .iter()
            .map(|spare| (self.spare[*spare].tier, self.spare[*spare].domain.as_str()));
        topology::next(ranks, &taken).map(|nth| worth[nth])
    }

    /// Sends a shard whose puts have failed or are late to a spare node that the predicate `worth`
    /// accepts.
    fn replace(&mut self, index: usize, worth: impl Fn(&Spare) -> bool) {
        let spare = if self.extra.is_expired() {
            None
        } else if self.places[index].pending.is_empty() {
            self.next_spare(index, worth)
        } else {
            let view = self.nodes.view();
            let silent = self.silent_domains();
            let can_help = |spare: &Spare| {
                !silent.contains(&spare.domain.as_str()) && !is_down(&view, spare.id)
            };
            let waits_in_vain =
                |place: &&ShardNodes| place.pending.iter().any(|(id, ..)| is_down(&view, *id));
            let down = self.places.iter().filter(waits_in_vain).count();
            let spare = self.next_spare(index, |spare| worth(spare) && can_help(spare));
            spare.filter(|_| self.extra.take(down))
        };
        if let Some(spare) = spare {
            self.start(index, spare);
        }
    }

    /// Returns the failure domains in which several nodes were asked and none has succeeded. Nodes
    /// that are down are ignored, because they say nothing about the rest of their domain.
    fn silent_domains(&self) -> Vec<&str> {
        let view = self.nodes.view();
        let good = self.places.iter().flat_map(|place| &place.good);
        let good = Vec::from_iter(good.map(|(id, _)| *id));
        let mut asked = BTreeMap::<&str, Vec<NodeId>>::new();
        for (id, domain) in &self.taken {
            if !domain.is_empty() && !is_down(&view, *id) {
                asked.entry(domain).or_default().push(*id);
            }
        }
        asked.retain(|_, nodes| nodes.len() > 1 && !nodes.iter().any(|id| good.contains(id)));
        asked.into_keys().collect()
    }

    /// Sends shard `index` to a node that was not asked yet.
    fn start(&mut self, index: usize, spare: usize) {
        let Spare {
            id, domain, peer, ..
        } = self.spare.remove(spare);
        self.places[index]
            .pending
            .push((id, peer.clone(), Instant::now()));
        self.taken.push((id, domain));
        let (request, sender, nodes) = (
            self.request.clone(),
            self.sender.clone(),
            self.nodes.clone(),
        );
        let is_over = self.waiting.0.clone();
        tokio::spawn(request_id::carry(async move {
            let shard = &request.stripe.shards[index];
            let response = put(&nodes, &peer, (shard.id, shard.crc), &shard.bytes, &is_over).await;
            // If the write has failed, the receiver is gone.
            sender.send((index as u8, id, response)).await.ok();
        }));
    }

    fn note(&mut self, (index, id, response): ShardAck) {
        let place = &mut self.places[usize::from(index)];
        let ended = place
            .pending
            .extract_if(.., |(node, ..)| *node == id)
            .next();
        match response {
            Ok(incarnation) => place.good.push((id, incarnation)),
            Err(error) => {
                tracing::debug!(node = %id, shard = index, %error, "put failed");
                let taken = self.taken.extract_if(.., |(node, _)| *node == id).next();
                // The other disks of a server that cannot be reached would fail in the same way.
                if let (Some((_, peer, _)), Some((_, domain))) = (ended, taken)
                    && peer.shares(&error)
                {
                    let shares =
                        |spare: &mut Spare| spare.domain == domain && spare.peer.shares(&error);
                    let others = self.spare.extract_if(.., shares);
                    self.bad
                        .extend(others.map(|spare| (spare.id, error.clone())));
                }
                self.bad.push((id, error));
            }
        }
    }

    fn durable(&self) -> usize {
        self.places
            .iter()
            .filter(|place| !place.good.is_empty())
            .count()
    }

    /// Returns the shards that no node has yet.
    fn open(&self) -> Vec<usize> {
        (0..self.places.len())
            .filter(|index| self.places[*index].good.is_empty())
            .collect()
    }

    async fn until_written(&mut self) -> Result<(), WriteError> {
        let mut deadline = None;
        loop {
            // Process the responses that have already arrived, so that their shards are not
            // needlessly sent to another node below.
            while let Ok(response) = self.responses.try_recv() {
                self.note(response);
            }
            let (open, now) = (self.open(), Instant::now());
            let enough = self.has_enough();
            if let Spread::Required { within } | Spread::Complete { within } = self.request.spread
                && self.durable() >= self.request.stripe.scheme.min_ack()
            {
                deadline.get_or_insert(now + within);
            }
            for &index in open
                .iter()
                .filter(|index| self.places[**index].is_late(now))
                .collect::<Vec<_>>()
            {
                // Replace a slow node by another slow node only if the first is overdue and the
                // quorum is still missing. If all nodes seem slow, this process may be the cause,
                // and more puts would only add load.
                let any = !enough && self.places[index].is_overdue(now);
                self.replace(index, |spare| any || !spare.peer.stats.is_slow());
            }
            let waiting = open.iter().any(|index| !self.places[*index].is_late(now));
            if open.is_empty() || (enough && !waiting) {
                return Ok(());
            }
            let is_over = !enough && deadline.is_some_and(|at| at <= now);
            if is_over
                || open
                    .iter()
                    .all(|index| self.places[*index].pending.is_empty())
            {
                return Err(self.failure());
            }
            let pending = open.iter().flat_map(|index| &self.places[*index].pending);
            let wake = pending
                .map(|(_, _, since)| *since + ASK_MORE_AFTER)
                .chain(deadline)
                .filter(|at| *at > now)
                .min();
            // Wake up even without a deadline, because the coordinator may meanwhile report a node
            // as down.
            let wake = wake.unwrap_or(now + ASK_MORE_AFTER);
            if let Ok(Some(response)) = timeout_at(wake, self.responses.recv()).await {
                self.note(response);
            }
        }
    }

    fn written(&self) -> WrittenStripe {
        let Stripe {
            stripe,
            shard_bytes,
            shards,
            ..
        } = &self.request.stripe;
        let shards = shards.iter().zip(&self.places);
        let shards = shards.map(|(shard, place)| WrittenShard {
            id: shard.id,
            crc: shard.crc,
            responses: place.good.clone(),
        });

        WrittenStripe {
            stripe: *stripe,
            shard_bytes: *shard_bytes,
            shards: shards.collect(),
        }
    }

    fn leave_the_rest(self, late: mpsc::Sender<LateAck>) {
        // Drop this sender, so that the channel closes when the last running put has ended.
        drop(self.sender);
        if self.places.iter().all(|place| place.pending.is_empty()) {
            return;
        }
        let request = self.request.clone();
        let (class, unit) = (request.class, Unit::Stripe(request.stripe.stripe.id));
        send_late(
            self.responses,
            late,
            request.hold.clone(),
            move |(index, node, response)| {
                Some(LateReplica {
                    shard: ShardAt { class, unit, index },
                    node,
                    incarnation: response.ok()?,
                })
            },
        );
    }

    fn failure(&self) -> WriteError {
        let needed = self.request.stripe.scheme.min_ack().max(self.durable() + 1);
        failure(&self.bad, self.durable(), needed as u8)
    }
}
