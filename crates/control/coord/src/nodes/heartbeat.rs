//! The heartbeat: checks each second whether each node responds, and with the right directory.
//!
//! A node keeps its chunks in a *directory*, whose *disk header* says which node it belongs to. The
//! header also has a *regression counter*, which the leader advances there and in the metadata. A
//! mismatch shows that one of the two was set back to an older copy.
//!
//! After two missed probes a node is suspect. After five seconds without a response it is down,
//! unless a gateway reaches it: perhaps only the cable between the node and this coordinator is
//! broken. After 15 minutes (a setting) it is lost, and repair creates its replicas again
//! elsewhere. That timer restarts whenever a starting node reports progress. A node whose disk has
//! failed counts as not responding, even if gateways reach it. A server announces its stop, and its
//! nodes are then down at once. If a different directory responds, the node is down at once, and
//! the status says why: see [`crate::nodes::identity`].

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use api::chunk_store::NodeIdentity;
use api::{ChunkError, ChunkStore, MetaError, NodeStatus};
use domain::NodeId;
use domain::hold::{Evidence, HoldCause};
use domain::member::Address;
use domain::record::ClusterRow;
use domain::registry::{LossCause, NodeRow, Recognition};
use domain::view::{Health, NodeView};
use futures_util::future::join_all;
use meta::{Command, query};

use crate::core::Core;
use crate::core::probes::PROBE_TIMEOUT;
use crate::nodes::identity::{self, Known, ProbeError};
use crate::nodes::{domains, former_only_voters, moves};

/// Probes all nodes until it is dropped.
pub(crate) async fn run(core: Arc<Core>) {
    loop {
        tokio::time::sleep(core.settings.probe_every).await;
        if let Err(error) = round(&core).await {
            tracing::warn!(%error, "failed to check the health of the disks, will retry");
        }
        measure_free_space(&core).await;
        if core.full.load(Ordering::Relaxed)
            && let Some(next) = core
                .successors()
                .into_iter()
                .max_by_key(|member| member.matched)
        {
            tracing::warn!(
                to = next.address,
                "handing over the leadership, because the disk of the data directory is full; \
                 free up space there"
            );
            core.group.hand_over_to(next.node).await;
        }
    }
}

/// Probes all nodes once, and publishes what has changed.
pub(crate) async fn round(core: &Arc<Core>) -> Result<(), MetaError> {
    let tables = core.read().await?;
    let Some(cluster) = query::cluster(&tables)? else {
        return Ok(());
    };
    let nodes = query::nodes(&tables)?;
    drop(tables);
    let former_only_voters = former_only_voters::servers(core);
    let probed = join_all(
        nodes
            .iter()
            .map(|(id, row)| send_request(core, Known::new(&cluster, *id, row))),
    )
    .await;

    // A node's regression counter may show that this metadata is not the newest. Nothing that is
    // derived from outdated metadata may then be written.
    let ahead = Vec::from_iter(probed.iter().filter_map(Probed::ahead_of_metadata));
    if cluster.outdated.is_none() {
        explain_counters(core, &ahead).await?;
        for server in &former_only_voters {
            give_up_absent_disks(core, server, &probed).await?;
        }
    }
    let settled = ahead.is_empty() && cluster.outdated.is_none();
    if settled && follow_moves(core, &probed).await {
        // Some addresses have changed, so the responses came from other nodes than those that were
        // asked. Discard them.
        return core.refresh_view().await;
    }
    join_all(
        probed
            .into_iter()
            .map(|probed| judge(core, probed, settled)),
    )
    .await;

    if settled {
        lose_silent(core, &cluster, &nodes).await;
        domains::label(core).await?;
    }

    // Forget the probes of removed nodes. Keep those of nodes with newer ids, which were added
    // during this round and may have been probed by a concurrent round.
    let gone =
        |id: &NodeId| id.0 < cluster.next_node && !nodes.iter().any(|(known, _)| known == id);
    core.probes.lock().retain(|id, _| !gone(id));
    core.refresh_view().await
}

/// Marks the nodes with these disk headers as down, and publishes the new view.
pub(crate) async fn mark_stopped(
    core: &Core,
    disk_headers: Vec<NodeIdentity>,
) -> Result<(), MetaError> {
    core.term()?;
    let view = core.view.get();
    let now = core.clock.monotonic();
    for disk_header in disk_headers {
        // Compare the generation and the directory too. A store that was recovered from a copy of
        // this one has the same node ids, and the stop of its servers must not mark our nodes as
        // down.
        let is_current = view.node(disk_header.node).is_some_and(|node| {
            node.generation == disk_header.generation
                && node.incarnation == Some(disk_header.incarnation)
                && node.boot <= disk_header.boot
        });
        if is_current && let Some(probe) = core.probes.lock().get_mut(&disk_header.node) {
            probe.record_stop(disk_header.boot, now);
        }
    }
    core.refresh_view().await
}

/// Records the new addresses of nodes that have moved (see [`moves`]). Returns whether any node has
/// moved.
async fn follow_moves(core: &Core, probed: &[Probed]) -> bool {
    let is_present = |node: &&Probed| {
        node.status
            .as_ref()
            .is_ok_and(|status| moves::is_itself(&node.known, status))
    };
    let absent: Vec<_> = probed.iter().filter(|node| !is_present(node)).collect();
    if absent.is_empty() {
        return false;
    }

    let is_unregistered = |addr: &&String| probed.iter().all(|node| node.known.row.addr != **addr);
    let request = |addr: &String| {
        let store = core.connect.connect(&NodeView::unregistered(addr));
        async move { probe(&*store).await }
    };
    let others: Vec<_> = core.settings.nodes.iter().filter(is_unregistered).collect();
    let statuses = join_all(others.iter().copied().map(request)).await;
    let registered = absent
        .iter()
        .map(|node| (&node.known.row.addr, &node.status));
    let responses: Vec<_> = registered
        .chain(others.into_iter().zip(&statuses))
        .filter_map(|(addr, status)| Some((addr.as_str(), status.as_ref().ok()?)))
        .collect();

    let absent: Vec<_> = absent.iter().map(|node| &node.known).collect();
    let mut has_moved = false;
    for (node, addr) in moves::find(&absent, &responses) {
        let found = Command::FoundNode {
            node,
            addr: addr.clone(),
        };
        match core.decide(found).await {
            Ok(_) => {
                tracing::warn!(%node, addr, "a data node responds at a new address");
                has_moved = true;
            }
            // The next round of probes tries again.
            Err(error) => tracing::debug!(%node, addr, %error, "a new address was not recorded"),
        }
    }
    has_moved
}

/// Records nodes as lost that did not respond for too long, so that their replicas are created
/// again elsewhere.
///
/// If half of the nodes do not respond, the problem is probably the network or this coordinator.
/// Then nothing is recorded.
async fn lose_silent(core: &Core, cluster: &ClusterRow, nodes: &[(NodeId, NodeRow)]) {
    let now = core.clock.monotonic();
    let probes = core.probes.lock().clone();
    let is_silent = |(id, row): &&(NodeId, NodeRow)| {
        let probe = probes
            .get(id)
            .filter(|probe| probe.health == Some(Health::Down));
        let since = probe.and_then(|probe| probe.silent_since());
        row.incarnation.is_some()
            && since.is_some_and(|since| now.saturating_sub(since) >= core.settings.repair_after)
    };
    let silent: Vec<_> = nodes.iter().filter(is_silent).collect();
    if core.too_many_nodes_are_unreachable(nodes) {
        return;
    }
    for (id, row) in silent {
        identity::lose(core, &Known::new(cluster, *id, row), LossCause::Silent).await;
    }
}

/// A node and its response.
struct Probed {
    known: Known,
    store: Arc<dyn ChunkStore>,
    status: Result<NodeStatus, ProbeError>,
    latency: Duration,
}

impl Probed {
    /// Returns the node and its regression counter if this metadata has never issued that counter
    /// value.
    fn ahead_of_metadata(&self) -> Option<(&Known, u64)> {
        match self.known.compare(self.status.as_ref().ok()?) {
            Recognition::AheadOfMetadata(regression_counter) => {
                Some((&self.known, regression_counter))
            }
            _ => None,
        }
    }
}

async fn send_request(core: &Arc<Core>, known: Known) -> Probed {
    let node = NodeView::of(
        known.id,
        known.row.clone(),
        Health::Suspect,
        known.generation,
    );
    let store = core.connect.connect(&node);
    let begun = core.clock.monotonic();
    let status = probe(&*store).await;
    let latency = core.clock.monotonic().saturating_sub(begun);
    Probed {
        known,
        store,
        status,
        latency,
    }
}

async fn probe(store: &dyn ChunkStore) -> Result<NodeStatus, ProbeError> {
    match tokio::time::timeout(PROBE_TIMEOUT, store.status()).await {
        Ok(Err(ChunkError::Disk { reason })) => {
            Err(ProbeError::Disk(format!("its disk has failed: {reason}")))
        }
        Ok(Err(ChunkError::Starting { progress })) => Err(ProbeError::Opening(progress)),
        Ok(status) => status.map_err(|error| ProbeError::Unhealthy(error.to_string())),
        Err(_) => Err(ProbeError::Unhealthy(format!(
            "no response within {} s",
            PROBE_TIMEOUT.as_secs()
        ))),
    }
}

/// Returns whether a node without a disk header responds at `addr`.
pub(crate) async fn is_empty_node(core: &Core, addr: &str) -> bool {
    let store = core.connect.connect(&NodeView::unregistered(addr));
    probe(&*store)
        .await
        .is_ok_and(|status| status.identity.is_none())
}

/// Asks the nodes of the settings before a cluster is created. Returns a message if any of them has
/// chunks of another cluster.
pub(crate) async fn foreign_nodes(core: &Core) -> Option<String> {
    let own = core.group.key().cluster;
    let request = |addr: &String| {
        let store = core.connect.connect(&NodeView::unregistered(addr));
        let addr = addr.clone();
        async move {
            let status = probe(&*store).await.ok()?;
            let cluster_id = status.identity?.cluster_id;
            (cluster_id != own && status.chunks > 0).then_some((addr, cluster_id))
        }
    };
    let found = join_all(core.settings.nodes.iter().map(request)).await;
    let (nodes, clusters): (Vec<_>, Vec<_>) = found.into_iter().flatten().unzip();
    Some(format!(
        "this coordinator has no metadata, and the data nodes {} have the data of cluster {:032x}. \
        Keep their directories. Stop this coordinator, and mount its metadata or run `kvfs meta \
        restore --force` with --from-nodes or a backup file",
        nodes.join(", "),
        clusters.first()?
    ))
}

async fn judge(core: &Arc<Core>, probed: Probed, settled: bool) {
    let Probed {
        known,
        store,
        status,
        latency,
    } = probed;
    if let Ok(status) = &status {
        let cluster = status.identity.map(|identity| identity.cluster_id);
        let other = cluster.filter(|cluster| *cluster != known.cluster_id);
        core.probes
            .lock()
            .entry(known.id)
            .or_default()
            .other_cluster = other;
    }
    let verdict = match status {
        Ok(status) => identity::recognise(core, &known, &store, &status, settled)
            .await
            .map(|()| status),
        failed => failed,
    };
    if let Ok(status) = &verdict {
        domains::send_request(core, known.id, &*store, status).await;
    }
    note(core, &known, verdict, latency);
}

/// Records why the regression counters of these nodes are ahead of their rows.
async fn explain_counters(core: &Arc<Core>, ahead: &[(&Known, u64)]) -> Result<(), MetaError> {
    let since = tokio::time::Instant::now();
    for (known, regression_counter) in ahead {
        if !former_only_voters::has_used(core, known, since).await {
            return mark_outdated(core, known, *regression_counter).await;
        }
    }
    for (known, regression_counter) in ahead {
        former_only_voters::record_regression(core, known, *regression_counter).await?;
    }
    Ok(())
}

/// Records the disks of a former only voter that do not respond as regressed, unless another disk
/// shows that only the data directory of that server was set back.
async fn give_up_absent_disks(core: &Core, server: &str, all: &[Probed]) -> Result<(), MetaError> {
    let is_own = |disk: &&Probed| disk.known.row.server() == Some(server);
    let is_current = |disk: &Probed| {
        let status = disk.status.as_ref();
        status.is_ok_and(|status| disk.known.compare(status) == Recognition::Itself)
    };
    if all.iter().filter(is_own).any(is_current) {
        return Ok(());
    }
    for disk in all.iter().filter(is_own) {
        let has_header = disk
            .status
            .as_ref()
            .is_ok_and(|status| status.identity.is_some());
        if !has_header {
            former_only_voters::record_regression(core, &disk.known, 0).await?;
        }
    }
    Ok(())
}

/// Marks the metadata as outdated, which stops changes and deletes. Called when a node shows a
/// regression counter that the node's row in the metadata does not explain.
///
/// Another leader may have advanced the counter since the row was read, so the row is read again.
/// If it is the same as before the probe, no leader of this metadata has issued that value, and the
/// metadata is outdated.
async fn mark_outdated(
    core: &Arc<Core>,
    known: &Known,
    regression_counter: u64,
) -> Result<(), MetaError> {
    let nodes = query::nodes(&core.read().await?)?;
    let row = nodes
        .iter()
        .find(|(id, _)| *id == known.id)
        .map(|(_, row)| row);
    if row != Some(&known.row) {
        return Ok(());
    }

    let addr = &known.row.addr;
    let cause = HoldCause::OutdatedMetadata {
        address: Address::decode(addr),
        evidence: Evidence::RegressionCounter,
    };
    tracing::error!(node = %known.id, addr, witness = regression_counter,
        "this metadata is not the newest, so the store accepts no changes and deletes nothing; \
         `kvfs status` shows the next step");
    let command = meta::hold_command(&core.read_any().await?, cause)?;
    core.propose(command).await.map(drop)
}

fn note(core: &Core, known: &Known, verdict: Result<NodeStatus, ProbeError>, latency: Duration) {
    let id = known.id;
    let now = core.clock.monotonic();
    let mut probes = core.probes.lock();
    let probe = probes.entry(id).or_default();
    let news = match verdict {
        Ok(status) => return probe.record_response(status, now, core.clock.wall_ms(), latency),
        Err(ProbeError::Unhealthy(problem)) => {
            probe.missed(problem, now, core.gateway_reports.reached(id, now))
        }
        Err(ProbeError::Opening(progress)) => {
            probe.record_opening(progress, now);
            let problem = format!("its disk is being opened ({} %)", progress.percent());
            probe.missed(problem, now, false)
        }
        Err(ProbeError::Disk(problem)) => probe.failed(problem, now),
        Err(ProbeError::WrongIdentity(problem, directory)) => {
            probe.impersonated(problem, directory, now)
        }
    };
    if news {
        let health = probe.health;
        let problem = probe.describe_problem(&known.row.addr);
        tracing::warn!(node = %id, ?health, problem, "data node health changed");
    }
}

/// Refuses changes that add rows while the coordinator's disk is nearly full. Those that remove
/// rows can use the reserved space.
pub(crate) async fn measure_free_space(core: &Core) {
    match core.group.ballast_tick().await {
        Ok(space) => {
            let full = space.free < core.settings.reserve_bytes
                || space.free_inodes < space.reserved_inodes();
            if core.full.swap(full, Ordering::Relaxed) != full {
                let (free_bytes, free_inodes) = (space.free, space.free_inodes);
                tracing::warn!(
                    free_bytes,
                    free_inodes,
                    full,
                    "free space on the coordinator's disk changed"
                );
            }
        }
        Err(error) => {
            tracing::warn!(%error, "failed to read the free space of the coordinator's disk")
        }
    }
}
