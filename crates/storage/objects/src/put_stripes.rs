//! Stores an object with erasure coding. An upload has two stripes in memory at a time. An S3
//! upload can have up to four while memory is free.
//!
//! Memory is reserved while the bytes arrive, and a slow S3 upload may get [shorter
//! stripes](crate::growing). The bytes stay in memory until the last shard is durable. While one
//! stripe is encoded and written, the next one is received. A body of at most 64 KiB is stored as M
//! + 1 copies instead, which survive as many lost nodes as a stripe with M parity shards.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use datapath::{KeepAlive, Spread, StripeWrite};
use domain::cdc::Profile;
use domain::chunking::{ChunkMode, MAX_CHUNK_BYTES};
use domain::form::Form;
use domain::policy::Redundancy;
use domain::registry::NodeState;
use domain::stripe::DEFAULT_PAYLOAD_BYTES;
use domain::view::{ClusterView, Health, NodeView};
use domain::{ChunkId, Scheme};
use platform::pages::Gathered;
use platform::sync::watch;
use tokio::time::Instant;

use crate::error::ObjectError;
use crate::fallback::Fallback;
use crate::incoming::Incoming;
use crate::put::{Api, BodyRequest, Replication, Upload};
use crate::service::Objects;

/// Time within which the leader formats the disk of a new node. It covers two of the leader's
/// probes.
const FORMATTED_WITHIN: Duration = Duration::from_secs(2);

/// Time for which a put waits for its last shards before it falls back to copies. This allows one
/// second for a slow node, and another second for its substitute.
const LAST_SHARDS_WITHIN: Duration = Duration::from_secs(2);

/// The sizes of a body's stripes.
#[derive(Clone, Copy)]
struct Shape {
    scheme: Scheme,
    /// Length of each shard of a full stripe, in bytes.
    full_shard: u64,
    /// Number of bytes of the body in a full stripe.
    payload: u64,
}

impl Shape {
    /// Returns the memory for a stripe with its parity, in bytes.
    fn stored_bytes(self) -> u64 {
        self.full_shard * self.scheme.shards() as u64
    }
}

/// Fails if there are fewer nodes than shards. The error is `NotReady` if nodes that are being
/// added will soon make up the difference.
fn check_nodes(nodes: &[NodeView], scheme: Scheme) -> Result<(), ObjectError> {
    let shards = scheme.shards();
    let ready = nodes.iter().filter(|node| node.site().is_some()).count();
    if ready >= shards {
        return Ok(());
    }

    let starting = |node: &&NodeView| {
        let new = node.state == NodeState::In && node.incarnation.is_none();
        new && node.health != Health::Down
    };
    let starting = nodes.iter().filter(starting).count();
    if ready == 0 || ready + starting >= shards {
        return Err(ObjectError::NotReady(format!(
            "EC {scheme} requires {shards} data nodes, {ready} are ready so far"
        )));
    }

    Err(ObjectError::Scheme(format!(
        "EC {scheme} requires {shards} DNs, cluster has {ready}: add data nodes, or ask for fewer \
        shards"
    )))
}

/// Does the same as [`check_nodes`], but waits up to `timeout` for nodes that are being added. The
/// gateway of a new cluster serves as soon as it has a write quorum, and a stripe needs more.
async fn wait_for_nodes(
    mut views: watch::Receiver<Arc<ClusterView>>,
    scheme: Scheme,
    timeout: Duration,
) -> Result<(), ObjectError> {
    let check = |view: &ClusterView| check_nodes(&view.nodes, scheme);
    let decided = views.wait_for(|view| !matches!(check(view), Err(ObjectError::NotReady(_))));
    // After a timeout, the check below says what is missing.
    tokio::time::timeout(timeout, decided).await.ok();
    check(&views.get())
}

impl Objects {
    fn shape(&self, scheme: Scheme, mode: ChunkMode, api: Api) -> Shape {
        let longest_buffer = u64::from(Profile::DEFAULT.max());
        let (full_shard, payload) = match mode {
            ChunkMode::ContentDefined => {
                (scheme.last_shard(longest_buffer, u64::MAX), longest_buffer)
            }
            ChunkMode::Fixed => {
                let set = self.settings().shard_bytes.map(u64::from);
                let full = set.unwrap_or(match api {
                    // Size the shards so that two stripes fit into the 3/16 of the budget that is
                    // meant for fast uploads.
                    Api::S3 | Api::NativeWithStoreScheme => {
                        scheme.long_shard(self.settings().budget_bytes as u64 / 32 * 3)
                    }
                    Api::Native => scheme.full_shard(DEFAULT_PAYLOAD_BYTES),
                });
                (full, full * scheme.data() as u64)
            }
        };

        Shape {
            scheme,
            full_shard,
            payload,
        }
    }

    /// Returns whether the byte budget has room for two stripes of an S3 object.
    pub(crate) fn has_memory_for(&self, scheme: Scheme) -> bool {
        2 * self.shape(scheme, ChunkMode::Fixed, Api::S3).stored_bytes()
            <= self.settings().budget_bytes as u64
    }

    /// Returns the rules by which an upload falls back to full copies if a stripe gets no quorum.
    /// `quorum` is the write quorum of those copies. Fails if the memory budget cannot hold two
    /// stripes, or if there are too few nodes and no fallback is allowed.
    pub(crate) async fn prepare_stripes(
        &self,
        request: &BodyRequest,
        scheme: Scheme,
        quorum: u8,
    ) -> Result<Fallback, ObjectError> {
        let settings = self.settings();
        let falls_back = request.keep == Redundancy::AsConfigured
            && !settings.is_fallback_off.load(Ordering::Relaxed);
        let is_lost = |node: &NodeView| node.incarnation.is_none() && node.boot > 0;
        if !falls_back {
            wait_for_nodes(self.views(), scheme, settings.deadline).await?;
        } else if !self.view().nodes.iter().any(is_lost) {
            // Wait briefly for new nodes, to avoid writing copies that must be converted to stripes
            // later. If the nodes do not appear, the upload falls back to copies, so the error is
            // ignored.
            wait_for_nodes(self.views(), scheme, FORMATTED_WITHIN)
                .await
                .ok();
        }

        let mode = request.chunk_mode.unwrap_or(settings.chunk_mode);

        let needed = 2 * self.shape(scheme, mode, request.api).stored_bytes();
        let budget = self.settings().budget_bytes as u64;
        if needed > budget {
            return Err(ObjectError::Scheme(format!(
                "two stripes of EC {scheme} take {needed} bytes, and the gateway holds {budget} at \
                most: ask for fewer shards, or give it a larger budget (KVFS_MEMORY, \
                KVFS_BODY_BUDGET) or shorter shards (KVFS_CHUNK_SIZE, or EDGE_CHUNK_SIZE)"
            )));
        }

        let spread = if falls_back {
            Spread::Required {
                within: LAST_SHARDS_WITHIN,
            }
        } else {
            Spread::Limited
        };
        Ok(Fallback {
            spread,
            quorum: falls_back.then_some(quorum.min(scheme.small_copies())),
            has_begun: false,
        })
    }
}

impl Upload<'_> {
    /// Receives a body in stripes of `scheme`. With content-defined chunking, each stripe ends at a
    /// boundary.
    pub async fn receive_stripes(
        &mut self,
        scheme: Scheme,
        body: &mut Incoming<'_>,
    ) -> Result<(), ObjectError> {
        let mut shape = self.objects.shape(scheme, self.chunk_mode, self.api);
        if self.envelope.is_some() {
            shape.full_shard = scheme.last_shard(
                self.scaled(shape.full_shard) * scheme.data() as u64,
                MAX_CHUNK_BYTES.into(),
            );
            shape.payload = shape.full_shard * scheme.data() as u64;
        }
        while self.announced != Some(self.received) {
            let expected = self.left().min(shape.payload);
            let stored = move |length: usize| {
                scheme.last_shard(length as u64, shape.full_shard) as usize * scheme.shards()
            };
            let Some((payload, reservation)) =
                self.next_stripe(body, expected as usize, stored).await?
            else {
                break;
            };
            let id = self.known_id(payload.len(), body).await?;
            self.count_received(payload.len())?;
            self.send_stripe(shape, payload, id, reservation)?;
            self.commit_extent_if_due().await?;
        }

        Ok(())
    }

    /// Starts to write a stripe, or copies of a small body.
    fn send_stripe(
        &mut self,
        Shape {
            scheme,
            full_shard,
            payload: longest,
        }: Shape,
        payload: Gathered,
        id: Option<ChunkId>,
        reservation: KeepAlive,
    ) -> Result<(), ObjectError> {
        let length = payload.len() as u64;
        let begins = self.received == length;
        let ends = self.announced == Some(length) || length < longest;
        // Store a small body as copies. A content-defined stripe is shorter than `longest` even if
        // more follows, but only the last one can be this small, so the test holds for those too.
        if begins && ends && matches!(self.form(length), Form::Copies(_)) {
            let nodes = &self.objects.inner.nodes;
            let quorum = match self.fallback.quorum {
                Some(quorum)
                    if quorum < scheme.small_quorum()
                        && !nodes.has_stripe_quorum(scheme, self.class) =>
                {
                    quorum
                }
                // A rewrite that compresses replaces the old chunks with a new one, so all copies
                // of that chunk must be durable.
                _ if self.compresses()
                    && matches!(self.fallback.spread, Spread::Complete { .. }) =>
                {
                    self.replication.quorum.min(scheme.small_copies())
                }
                _ => scheme.small_quorum(),
            };
            self.replication = Replication::in_place_of(scheme, quorum);
            return self.send_chunk(payload.finish(), id, reservation);
        }

        let shard_bytes = scheme.last_shard(length, full_shard) as u32;
        let class = self.class;
        let hold = self.new_watermark()?;
        let nodes = self.objects.nodes_for_writes();
        let late = self.late.sender();
        let fallback = self.fallback;
        self.spawn_write(async move {
            let begun = Instant::now();
            let stripe = nodes.cut_stripe(scheme, payload, shard_bytes).await?;
            let request = StripeWrite {
                stripe,
                class,
                spread: fallback.spread,
                reservation,
                hold,
            };
            let encoded = begun.elapsed();
            let written = fallback.write(&nodes, request, &late).await;
            tracing::trace!(?encoded, written = ?begun.elapsed(), "a stripe's write has ended");
            written
        });

        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use domain::{ClassId, Incarnation, NodeId};
    use futures_util::FutureExt;

    use super::*;

    fn view(formatted: &[bool], health: Health) -> Arc<ClusterView> {
        let node = |formatted: &bool| NodeView {
            id: NodeId(1),
            name: String::new(),
            addr: String::new(),
            incarnation: formatted.then_some(Incarnation(7)),
            boot: 0,
            state: NodeState::In,
            health,
            generation: 1,
            domain: String::new(),
            class: ClassId::default(),
            weight: 1,
        };
        Arc::new(ClusterView {
            nodes: formatted.iter().map(node).collect(),
            ..ClusterView::default()
        })
    }

    #[tokio::test(start_paused = true)]
    async fn put_waits_for_nodes_that_are_being_added() {
        let (sender, views) = watch::channel(view(&[true, true, false], Health::Up));
        let scheme = Scheme::new(2, 1).unwrap();
        let wait = || wait_for_nodes(views.clone(), scheme, Duration::from_secs(10));

        let late = wait().await;
        assert!(matches!(late, Err(ObjectError::NotReady(_))), "{late:?}");

        let mut waiting = std::pin::pin!(wait());
        assert!(waiting.as_mut().now_or_never().is_none());
        sender.send_replace(view(&[true; 3], Health::Up));
        assert!(matches!(waiting.now_or_never(), Some(Ok(()))));
    }

    #[test]
    fn nodes_that_are_being_added_make_a_scheme_possible_soon() {
        let check = |formatted: &[bool], health| {
            check_nodes(&view(formatted, health).nodes, Scheme::new(2, 1).unwrap())
        };

        assert!(check(&[true; 3], Health::Up).is_ok());
        let starting = [true, true, false];
        let soon = check(&starting, Health::Up);
        assert!(matches!(soon, Err(ObjectError::NotReady(_))), "{soon:?}");
        for never in [
            check(&starting, Health::Down),
            check(&[true; 2], Health::Up),
        ] {
            assert!(matches!(never, Err(ObjectError::Scheme(_))), "{never:?}");
        }
    }
}
