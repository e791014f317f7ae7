//! Turns the copies of a [fallback](domain::fallback) into stripes, when the nodes can take them. A
//! gateway falls back to full copies when too few nodes are up to write a stripe.
//!
//! The content of an object (its *body*) is recorded in *extents*, which are parts of its list of
//! chunks. An extent of such copies has a *mark* in the tables. The leader reads the chunks of a
//! marked extent, writes a stripe for each chunk, and replaces the extent with one command. It does
//! that only if all K + M shards were written, so that a conversion never leaves work for a repair.
//! The marks are the only state, so the next leader can continue.
//!
//! A conversion restores no missing copy, so it is not urgent. It pauses whenever rebalancing does,
//! and keeps to the rate limit of repairs. Stripes take less space than copies, so on full disks a
//! conversion may borrow from the *reserve*, the free space that uploads may not use, one extent at
//! a time.

mod spread;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use api::{ChunkStore, MetaError};
use datapath::{Connect, Nodes, Part, Spread, StripeWrite};
use domain::change::{Change, Renewal, WrittenStripe};
use domain::located::{LocatedChunk, LocatedExtent};
use domain::record::{BodyKind, Paused};
use domain::view::{Health, NodeView};
use domain::{ClassId, LogPosition, NodeId, Scheme};
use futures_util::future::join_all;
use meta::conversions::{self, Mark};
use meta::{Command, Tables, query};
use platform::pages::Gathered;
use platform::retry::Backoff;
use platform::sync::watch;
use tokio::sync::mpsc;
use tokio::time::sleep;

use crate::backups::node_backups;
use crate::core::Core;
use crate::lease::{change_and_close, open_lease};

/// Interval between passes over the marks.
const LOOK_EVERY: Duration = Duration::from_secs(2);

/// The pause after failures doubles up to this.
const LONGEST_PAUSE: Duration = Duration::from_secs(30);

/// Marks that are read at once.
const PAGE: usize = 1024;

/// The pause after a page of marks in which nothing could be converted. Without it, a store with
/// too few disks would read its marks in a busy loop.
const IDLE_PAGE: Duration = Duration::from_millis(250);

/// Converts marked extents until it is dropped.
pub(crate) async fn run(core: Arc<Core>) {
    let mut after = None;
    let mut backoff = Backoff::new(LOOK_EVERY, LONGEST_PAUSE);
    loop {
        let pause = match step(&core, &mut after).await {
            Ok(pause) if pause.is_zero() => {
                backoff.reset();
                pause
            }
            Ok(pause) => pause,
            Err(error) => {
                tracing::warn!(%error, "failed to convert copies to stripes, will retry");
                backoff.grow()
            }
        };
        sleep(pause).await;
    }
}

/// Converts the next extents after the mark `after`. Advances `after` even if they fail, so that
/// one failure does not block the others. Returns the time until the next step, which is 0 if any
/// extent was converted.
async fn step(core: &Core, after: &mut Option<Mark>) -> Result<Duration, MetaError> {
    let working = core.budget.step().await;
    drop_copies(core).await?;

    // The state machine checks each conversion, so the tables need not be the newest.
    let tables = core.group.stale_read().map_err(unavailable)?;
    let marks = conversions::marks(&tables, after.take(), PAGE)?;
    if marks.is_empty() {
        return Ok(LOOK_EVERY);
    }
    let Some(rate) = allowed_rate(core, &tables)? else {
        return Ok(LOOK_EVERY);
    };

    let mut jobs = Vec::new();
    for mark in marks {
        *after = Some(mark);
        jobs.extend(Job::plan(core, &tables, mark)?);
        if jobs.len() >= core.settings.rebalance_concurrency || jobs.iter().any(|job| job.borrows) {
            break;
        }
    }
    drop(tables);
    if jobs.is_empty() {
        return Ok(IDLE_PAGE);
    }

    let chunks = jobs.iter().flat_map(|job| &job.chunks);
    let bytes: u64 = chunks.map(|placed| u64::from(placed.chunk.length)).sum();
    let paced = sleep(Duration::from_millis(bytes * 1000 / rate));
    for result in join_all(jobs.iter().map(Job::run)).await {
        result?;
    }
    drop(working);
    paced.await;
    if jobs.iter().any(|job| job.borrows) {
        // Wait for new probes, so that the next job sees how much of the reserve this job has used.
        sleep(2 * core.settings.probe_every).await;
    }
    Ok(Duration::ZERO)
}

/// Drops the old copies of the extents whose conversion is in the metadata backup on the data
/// nodes. Until then, a restore would need those copies.
async fn drop_copies(core: &Core) -> Result<(), MetaError> {
    let oldest = conversions::kept_copies(&core.group.stale_read().map_err(unavailable)?, 1)?;
    let Some(oldest) = oldest.first() else {
        return Ok(());
    };
    let until = node_backups::limit_garbage(core, u64::MAX);
    if oldest.index() <= until {
        core.propose_in_term(Command::DropCopies { until }).await?;
    }
    Ok(())
}

/// Returns the bytes that may be converted in a second. `None` if conversions must wait.
fn allowed_rate(core: &Core, tables: &dyn Tables) -> Result<Option<u64>, MetaError> {
    let Some(cluster) = query::cluster(tables)? else {
        return Ok(None);
    };
    let may_run = core.settings.repair_rate > 0
        && cluster.repair.paused == Paused::Nothing
        && cluster.hold_deletes.is_none()
        && !core.full.load(Ordering::Relaxed);
    let rate = cluster.repair.rate.unwrap_or(core.settings.repair_rate);
    Ok(may_run.then_some(rate.max(1)))
}

/// The conversion of one extent. It keeps only one chunk and its stripe in memory at a time.
struct Job<'a> {
    core: &'a Core,
    nodes: Nodes,
    /// Whether the conversion uses the reserve of a disk.
    borrows: bool,
    mark: Mark,
    scheme: Scheme,
    class: ClassId,
    chunks: Vec<LocatedChunk>,
}

impl<'a> Job<'a> {
    /// Plans the conversion of one extent. Returns `None` if the body is not in use, or if too few
    /// nodes are up and have free space.
    fn plan(core: &'a Core, tables: &dyn Tables, mark: Mark) -> Result<Option<Self>, MetaError> {
        let Some(body) = query::body(tables, mark.body)?.filter(|body| body.uses > 0) else {
            return Ok(None);
        };
        let BodyKind::Stripes(scheme) = body.kind else {
            return Ok(None);
        };
        let view = spread::placement_view(core, tables, scheme)?;
        let with_lenders = |lenders| {
            let connect = core.connect.clone();
            let (_, view) = watch::channel(view.clone());
            Nodes::new(view, Arc::new(InBackground { connect, lenders }))
        };
        let nodes = with_lenders(BTreeSet::new());
        let fits = |takes: &dyn Fn(&NodeView) -> bool| {
            nodes.stripe_places(scheme, body.class, takes) >= scheme.shards()
        };
        if !fits(&|node| node.health == Health::Up) {
            return Ok(None);
        }
        let extent = query::extent(tables, &*core.layout(tables)?, mark.body, mark.extent)?;
        let Some(LocatedExtent::Chunks(chunks)) = extent else {
            return Ok(None);
        };

        let with_space = NodesWithSpace::for_stripes(core, &chunks, scheme);
        let borrows = !fits(&|node| with_space.free.contains(&node.id));
        if borrows && !fits(&|node| with_space.with_reserve.contains(&node.id)) {
            return Ok(None);
        }
        Ok(Some(Self {
            core,
            nodes: if borrows {
                with_lenders(with_space.with_reserve)
            } else {
                nodes
            },
            borrows,
            mark,
            scheme,
            class: body.class,
            chunks,
        }))
    }

    async fn run(&self) -> Result<(), MetaError> {
        // The lease keeps the shards from being deleted until they have records.
        let lease = open_lease(self.core).await?;
        match self.write_stripes(lease).await {
            Ok(stripes) => {
                let Mark { body, extent } = self.mark;
                let convert = Change::Convert {
                    body,
                    extent,
                    stripes,
                };
                change_and_close(self.core, lease, vec![convert]).await
            }
            Err(error) => change_and_close(self.core, lease, Vec::new())
                .await
                .and(Err(error)),
        }
    }

    async fn write_stripes(&self, lease: LogPosition) -> Result<Vec<WrittenStripe>, MetaError> {
        let mut stripes = Vec::new();
        for (number, chunk) in (0..).zip(&self.chunks) {
            if number > 0 {
                // Renew the lease, so that it does not expire on slow disks. Do not raise its low
                // watermark, the log index that holds deletes back, because the shards have no
                // records yet and could otherwise be deleted.
                let renewal = Renewal {
                    number,
                    ..Renewal::default()
                };
                self.core
                    .propose_in_term(Command::RenewLease { lease, renewal })
                    .await?;
            }
            stripes.push(self.write_stripe(chunk).await?);
        }
        Ok(stripes)
    }

    async fn write_stripe(&self, of: &LocatedChunk) -> Result<WrittenStripe, MetaError> {
        let shard_bytes = self.scheme.last_shard(of.chunk.length.into(), u64::MAX);
        let stripe_bytes = shard_bytes as usize * self.scheme.shards();
        let memory = &self.core.settings.background_memory;
        let mut reservation = memory
            .for_transfer(of.chunk.length as usize + stripe_bytes)
            .await;

        // Bad copies are not reported, because the stripe replaces them.
        let read = self
            .nodes
            .read(&of.chunk, &of.nodes, &Part::Whole, &mut Vec::new())
            .await;
        let mut payload = Gathered::new(stripe_bytes);
        payload.push(&read.map_err(unavailable)?);
        reservation.shrink_to(stripe_bytes);
        let stripe = self
            .nodes
            .cut_stripe(self.scheme, payload, shard_bytes as u32);

        let request = StripeWrite {
            stripe: stripe.await.map_err(unavailable)?,
            class: self.class,
            spread: Spread::Limited,
            reservation: Arc::new(()),
            hold: Arc::new(()),
        };
        let (sender, mut late) = mpsc::channel(self.scheme.shards());
        let mut written = self
            .nodes
            .write_stripe(request, &sender)
            .await
            .map_err(unavailable)?;

        // Drop this sender, so that the channel closes when the last unfinished put ends.
        drop(sender);
        while written
            .shards
            .iter()
            .any(|shard| shard.responses.is_empty())
        {
            let response = late
                .recv()
                .await
                .ok_or_else(|| unavailable("a node has not stored its shard"))?
                .replica;
            let shard = &mut written.shards[usize::from(response.shard.index)];
            shard.responses.push((response.node, response.incarnation));
        }
        Ok(written)
    }
}

/// The nodes that can take a shard of each stripe of an extent.
#[derive(Default)]
struct NodesWithSpace {
    free: BTreeSet<NodeId>,
    with_reserve: BTreeSet<NodeId>,
}

impl NodesWithSpace {
    /// Finds the nodes with enough space. A conversion may use a quarter of a disk's reserve, or
    /// half if it will free more on that disk than it takes. The rest of the reserve stays free for
    /// the metadata backup, because the old copies are deleted only after that backup contains the
    /// conversion.
    fn for_stripes(core: &Core, chunks: &[LocatedChunk], scheme: Scheme) -> Self {
        let length = |placed: &LocatedChunk| u64::from(placed.chunk.length);
        let taken = chunks.iter().map(length).sum::<u64>() / scheme.data() as u64;
        let mut with_space = Self::default();
        for (id, probe) in core.probes.lock().iter() {
            let (Some(Health::Up), Some(status)) = (probe.health, &probe.status) else {
                continue;
            };
            let held = chunks.iter().filter(|placed| placed.nodes.contains(id));
            let is_repaid = held.map(length).sum::<u64>() > taken;
            let lent = status.reserve_bytes / if is_repaid { 2 } else { 4 };
            if status.writable_bytes() > 2 * taken {
                with_space.free.insert(*id);
            }
            if status.free_bytes.saturating_sub(taken) > status.reserve_bytes - lent {
                with_space.with_reserve.insert(*id);
            }
        }
        with_space
    }
}

/// A connector whose requests have a lower priority than those of clients. Requests to `lenders`
/// are instead sent like those of backups, which may use the reserve.
struct InBackground {
    connect: Arc<dyn Connect>,
    /// The nodes whose reserves may be used.
    lenders: BTreeSet<NodeId>,
}

impl Connect for InBackground {
    fn connect(&self, node: &NodeView) -> Arc<dyn ChunkStore> {
        if self.lenders.contains(&node.id) {
            self.connect.connect_for_backups(node)
        } else {
            self.connect.connect_in_background(node)
        }
    }
}

fn unavailable(reason: impl ToString) -> MetaError {
    MetaError::Unavailable {
        reason: reason.to_string(),
    }
}
