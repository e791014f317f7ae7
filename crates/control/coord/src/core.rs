//! The state that requests and loops of the coordinator share, and how they read and change the
//! metadata.

pub(crate) mod ages;
pub(crate) mod audits;
mod backup_state;
pub(crate) mod gateway_reports;
pub(crate) mod probes;
pub(crate) mod tail_gate;

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use api::admin::RepairReport;
use api::meta_admin::DamagedObject;
use api::repair::CheckReport;
use api::repair::GcReport;
use api::sync::{Mutex, watch};
use api::{AdminError, ChunkStore, Clock, Entropy, MetaError};
use bootstrap::BackupKey;
use consensus::{Group, MemberStatus, ProposeError, Snapshot};
use datapath::Connect;
use domain::NodeId;
use domain::layout::Layout;
use domain::record::ClusterRow;
use domain::redundancy::count_disks;
use domain::registry::{Loss, LossCause, NodeRow};
use domain::standing::Standing;
use domain::urlkey::UrlKey;
use domain::view::{ClusterView, Health, NodeView};
use meta::{Command, Reply, StorageError, Tables, query};
use tokio::sync::Notify;

pub(crate) use self::backup_state::{BACKUPS_AT_A_TIME, Backups, Rehearsal};
use crate::core::ages::Ages;
use crate::core::audits::Audits;
use crate::core::gateway_reports::GatewayReports;
use crate::core::probes::Probe;
use crate::seal::Sealer;

/// Settings of a coordinator.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Addresses of nodes to register at the start.
    pub nodes: Vec<String>,
    /// The first URL key, if the registry has none yet.
    pub url_key: Option<UrlKey>,
    /// Seals secrets before they go into the tables.
    pub sealer: Sealer,
    /// A lease that is not renewed for this long is removed.
    pub lease_timeout: Duration,
    /// Default number of replicas of a chunk.
    pub copies: u8,
    /// Whether the store works with fewer nodes than `copies`. Then it can also shrink to one.
    pub begins_small: bool,
    /// Interval between two probes of a node.
    pub probe_every: Duration,
    /// Interval between two witnesses for a node's directory.
    pub witness_every: Duration,
    /// The same while nothing changes, if it is longer.
    pub idle_witness_every: Duration,
    /// Time without a response after which the replicas of a node are created again elsewhere.
    pub repair_after: Duration,
    /// Time without a change of the nodes after which replicas move to the nodes that placement
    /// wants.
    pub rebalance_after: Duration,
    /// Time in which all files are verified once. 0 switches scrubbing off.
    pub scrub_period: Duration,
    /// Bytes that repair reads and writes on each disk in a second at most. 0 switches it off.
    pub repair_rate: u64,
    /// Files that repairs create on each disk at the same time, at least 1. Each needs up to
    /// 32 MiB of memory on the node that gets it, and usually less than 12.
    pub repair_concurrency: usize,
    /// The same for moves. Nothing is missing, so clients have priority.
    pub rebalance_concurrency: usize,
    /// Interval between two passes of garbage collection.
    pub gc_every: Duration,
    /// Time for which garbage is kept for backups. Ignored while a node is short of room.
    pub gc_delay: Duration,
    /// Interval between two inventory audits of a node.
    pub sweep_every: Duration,
    /// Time for which a file must have been without a record before it is deleted.
    pub sweep_delay: Duration,
    /// With fewer free bytes, changes that add rows are refused.
    pub reserve_bytes: u64,
    /// Scheduled backups of the metadata, if any.
    pub backups: Option<BackupSchedule>,
    /// Shortest interval between two full backups of the metadata to the data nodes. 0 switches all
    /// backups to them off.
    pub node_backups: Duration,
    /// Whether the only voter writes tails (ADR 174). `None` for the roles that never do.
    pub tails: Option<bool>,
    /// Encrypts the backups on the data nodes. `None` without a cluster secret.
    pub backup_key: Option<BackupKey>,
    /// Whether the metrics show the name, the usage and the quota of each bucket.
    pub has_bucket_metrics: bool,
    /// Up to this many chunks and stripes, a status reads their records, in a few milliseconds.
    pub status_units: u64,
}

impl Settings {
    /// Returns the number of nodes that must remain when one is drained or removed.
    pub(crate) fn fewest_nodes(&self) -> u8 {
        if self.begins_small { 1 } else { self.copies }
    }
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            nodes: Vec::new(),
            url_key: None,
            sealer: Sealer::default(),
            lease_timeout: Duration::from_secs(60),
            copies: 1,
            begins_small: false,
            probe_every: Duration::from_secs(1),
            witness_every: Duration::from_secs(10),
            idle_witness_every: Duration::ZERO,
            repair_after: Duration::from_secs(15 * 60),
            rebalance_after: Duration::from_secs(30),
            scrub_period: Duration::from_secs(14 * 24 * 3600),
            repair_rate: 128 << 20,
            repair_concurrency: 8,
            rebalance_concurrency: 2,
            gc_every: Duration::from_secs(5),
            gc_delay: Duration::from_secs(3600),
            sweep_every: Duration::from_secs(600),
            sweep_delay: Duration::from_secs(3600),
            reserve_bytes: 128 << 20,
            backups: None,
            node_backups: Duration::ZERO,
            tails: None,
            backup_key: None,
            has_bucket_metrics: false,
            status_units: 4096,
        }
    }
}

/// Where and when backups are written.
#[derive(Clone, Debug)]
pub struct BackupSchedule {
    /// The directory. It is created if necessary.
    pub dir: PathBuf,
    /// Interval between two backups.
    pub every: Duration,
    /// Number of backups that are kept, at least 1.
    pub keep: u32,
}

/// The coordinator that leads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Leader {
    /// This coordinator.
    Local,
    /// The coordinator at this address.
    Remote(String),
    /// No leader is known.
    Unknown,
}

/// State that requests and loops share.
pub(crate) struct Core {
    pub group: Group,
    pub connect: Arc<dyn Connect>,
    pub clock: Arc<dyn Clock>,
    pub entropy: Arc<dyn Entropy>,
    pub settings: Settings,
    pub view: watch::Sender<Arc<ClusterView>>,
    /// The term in which this coordinator leads. `None` if it does not lead, or has just been
    /// elected.
    pub leader_term: watch::Sender<Option<u64>>,
    /// Monotonic time at which that term began.
    pub leads_since: Mutex<Duration>,
    /// Whether the tables are known to have a cluster.
    pub is_initialized: AtomicBool,
    /// The reason why this leader does not create a cluster, if so.
    pub refusal: Mutex<Option<String>>,
    /// Nodes of the settings that were not registered since this process started.
    pub unregistered: Mutex<Vec<String>>,
    /// The times at which the log has reached an index.
    pub ages: Mutex<Ages>,
    pub probes: Mutex<BTreeMap<NodeId, Probe>>,
    /// Held while a node gets the number in its stamp.
    pub renumbering: tokio::sync::Mutex<()>,
    pub gc: Mutex<GcReport>,
    pub repair: Mutex<Repair>,
    /// Notified when there may be new work in the queue of repairs.
    pub work: Notify,
    /// The last complete check that an operator has asked for.
    pub check: Mutex<CheckReport>,
    /// The objects that cannot be read. `None` until they were searched for.
    pub damaged: Mutex<Option<Damaged>>,
    /// The lease of the gateway that applies lifecycle rules.
    pub lifecycle_turn: Mutex<Option<domain::LogPosition>>,
    /// Whether an operator has asked for another check while one was running.
    pub check_again: AtomicBool,
    /// See `health::margin`.
    pub queue_margin: Mutex<Option<QueueMargin>>,
    /// The inventory audits.
    pub audits: Mutex<Audits>,
    /// Notified when a node should be audited at once.
    pub audit_now: Notify,
    /// Notified when a fork has begun or was cancelled.
    pub fork_now: Notify,
    /// The nodes as plans see them, as of the last time that somebody needed them.
    pub known_layout: Mutex<Arc<Layout>>,
    pub backups: Backups,
    pub tails: tail_gate::TailGate,
    /// Whether the disk is nearly full. Then changes that add rows are refused.
    pub full: AtomicBool,
    /// Whether a server has a backup with changes that a rollback has lost.
    pub has_lost_changes: AtomicBool,
    /// Monotonic time of the last proposal that a rollback must not undo unnoticed.
    pub changed_at: Mutex<Duration>,
    /// The log index of the last change by a user that this coordinator has proposed.
    pub last_user_change: AtomicU64,
    /// Reports of gateways about data nodes.
    pub gateway_reports: GatewayReports,
}

impl Core {
    /// Returns the tables as of now. The read is linearizable.
    ///
    /// Fails until the cluster is initialized: empty tables would say that no object exists.
    pub async fn read(&self) -> Result<Snapshot, MetaError> {
        let tables = self.read_any().await?;
        if !self.is_initialized.load(Ordering::Relaxed) {
            if query::cluster(&tables)?.is_none_or(|row| row.cluster_id == 0) {
                let reason = self.refusal.lock().clone();
                let reason = reason.unwrap_or_else(|| "the cluster is not initialized yet".into());
                return Err(MetaError::Unavailable { reason });
            }
            self.is_initialized.store(true, Ordering::Relaxed);
        }
        Ok(tables)
    }

    /// Does the same as [`Self::read`], also before the cluster is initialized.
    pub async fn read_any(&self) -> Result<Snapshot, MetaError> {
        self.group
            .read()
            .await
            .map_err(|error| MetaError::Unavailable {
                reason: error.to_string(),
            })
    }

    /// Returns the nodes as plans see them.
    pub fn layout(&self, tables: &dyn Tables) -> Result<Arc<Layout>, StorageError> {
        self.layout_at(tables, query::cluster(tables)?.map_or(0, |row| row.epoch))
    }

    /// Does the same for a caller that knows the epoch of the tables.
    pub fn layout_at(&self, tables: &dyn Tables, epoch: u64) -> Result<Arc<Layout>, StorageError> {
        let mut known = self.known_layout.lock().clone();
        if known.epoch != epoch {
            known = Arc::new(query::layout(tables)?);
            *self.known_layout.lock() = known.clone();
        }
        Ok(known)
    }

    /// Returns the last log entry that is older than the delay of garbage.
    pub fn old_entry(&self) -> Option<u64> {
        let (now, applied) = (self.clock.monotonic(), self.group.applied().get());
        self.ages
            .lock()
            .older_than(now, applied, self.settings.gc_delay)
    }

    /// Proposes one command, for this term or a later one.
    pub async fn propose(&self, command: Command) -> Result<(u64, Reply), MetaError> {
        self.one(None, command).await
    }

    /// Proposes one command that is refused in a later term.
    pub async fn propose_in_term(&self, command: Command) -> Result<(u64, Reply), MetaError> {
        self.one(Some(self.term()?), command).await
    }

    /// Proposes commands together that are refused in a later term.
    pub async fn propose_all_in_term(
        &self,
        commands: Vec<Command>,
    ) -> Result<Vec<Reply>, MetaError> {
        let proposed = self.all(Some(self.term()?), commands).await?;
        Ok(proposed.replies)
    }

    async fn all(
        &self,
        expected_term: Option<u64>,
        commands: Vec<Command>,
    ) -> Result<consensus::Proposed, MetaError> {
        // Routine changes record files on the nodes, too.
        if commands
            .iter()
            .any(|command| !command.is_routine() || matches!(command, Command::Change { .. }))
        {
            *self.changed_at.lock() = self.clock.monotonic();
        }
        // Heartbeats, leases and repairs promise nothing to users, and must not wait for a disk.
        let is_promise = commands.iter().any(Command::is_user_change) && self.has_begun_term();
        let is_put = commands
            .iter()
            .filter_map(Command::change)
            .any(|change| change.body().is_some());
        let proposed = self.group.propose_in(expected_term, commands).await;
        let proposed = proposed.map_err(|error| self.to_meta_error(error))?;
        if is_promise && !matches!(proposed.replies[..], [Reply::Refused(_)]) {
            self.last_user_change
                .fetch_max(proposed.index, Ordering::Relaxed);
            self.tails.pass_change(proposed.index, is_put).await?;
        }
        Ok(proposed)
    }

    /// Returns `false` on a follower, and during the changes with which a leader prepares its term.
    pub fn has_begun_term(&self) -> bool {
        self.leader_term.get().is_some()
    }

    /// Returns whether one coordinator commits alone.
    pub fn is_sole_voter(&self) -> bool {
        self.group
            .members()
            .iter()
            .filter(|member| member.voter)
            .count()
            == 1
    }

    async fn one(
        &self,
        expected_term: Option<u64>,
        command: Command,
    ) -> Result<(u64, Reply), MetaError> {
        let mut proposed = self.all(expected_term, vec![command]).await?;
        let reply = proposed.replies.pop().ok_or_else(|| MetaError::Failed {
            reason: "a command had no reply".into(),
        });
        Ok((proposed.index, reply?))
    }

    /// Returns the term in which this coordinator leads, or an error that names the leader.
    pub fn term(&self) -> Result<u64, MetaError> {
        self.leader_term.get().ok_or_else(|| MetaError::NotLeader {
            leader: self.other_leader(),
        })
    }

    /// Returns whether half of the nodes are lost or do not respond. Then the network has probably
    /// failed.
    pub fn too_many_nodes_are_away(&self, nodes: &[(NodeId, NodeRow)]) -> bool {
        let probes = self.probes.lock();
        let is_away = |(id, row): &&(NodeId, NodeRow)| {
            let health = probes.get(id).and_then(|probe| probe.health);
            row.lost.is_some() || health == Some(Health::Down)
        };
        // An address at which no directory was ever accepted says nothing about the network.
        let is_real =
            |(_, row): &&(NodeId, NodeRow)| row.incarnation.is_some() || row.lost.is_some();
        let real = nodes.iter().filter(is_real);
        let away = real.clone().filter(is_away).count();
        away > 0 && 2 * away >= real.count()
    }

    /// Returns which coordinator leads, as far as this one knows.
    pub fn leader(&self) -> Leader {
        if self.leader_term.get().is_some() {
            return Leader::Local;
        }
        self.other_leader().map_or(Leader::Unknown, Leader::Remote)
    }

    /// Returns the address of the leader if another coordinator leads.
    fn other_leader(&self) -> Option<String> {
        let leadership = self.group.leadership();
        leadership
            .leader
            .filter(|_| !leadership.mine)
            .map(|(_, address)| address)
    }

    /// Converts the error of a proposal.
    pub fn to_meta_error(&self, error: ProposeError) -> MetaError {
        let reason = error.to_string();
        match error {
            ProposeError::Unavailable(_) if self.group.is_alone() => {
                MetaError::Unavailable { reason }
            }
            ProposeError::OldVoter(_) => MetaError::Unavailable { reason },
            ProposeError::Unavailable(_) => MetaError::NotLeader {
                leader: self.other_leader(),
            },
            ProposeError::OutcomeUnknown(_) => MetaError::OutcomeUnknown { reason },
            ProposeError::TooLarge { .. }
            | ProposeError::TooMany { .. }
            | ProposeError::Failed(_) => MetaError::Failed { reason },
        }
    }

    /// Publishes the view of the cluster if it has changed.
    pub async fn refresh_view(&self) -> Result<(), MetaError> {
        let tables = self.read().await?;
        let Some(cluster) = query::cluster(&tables)? else {
            return Ok(());
        };
        let rows = query::nodes(&tables)?;
        let policies = query::policies(&tables)?;
        let probes = self.probes.lock().clone();
        let health = |id: &NodeId| {
            probes
                .get(id)
                .and_then(|probe| probe.health)
                .unwrap_or(Health::Suspect)
        };

        let given_up = given_up(&rows);
        let view = |(id, mut row): (NodeId, NodeRow)| {
            if given_up.contains(&id) {
                row.boot = 0;
            }
            NodeView::of(id, row, health(&id), cluster.generation)
        };
        let nodes: Vec<_> = rows.into_iter().map(view).collect();
        let setting = query::store_redundancy(&tables)?;
        let scheme = setting.and_then(|setting| setting.scheme(&count_disks(&nodes)));
        self.view.send_if_modified(|known| {
            let mut next = ClusterView {
                revision: known.revision,
                epoch: cluster.epoch,
                cluster_id: cluster.cluster_id,
                generation: cluster.generation,
                nodes,
                classes: cluster.classes,
                keys_revision: cluster.keys_revision,
                policies,
                outdated: cluster.outdated,
            }
            .with_store_scheme(scheme);
            let changed = next != **known;
            next.revision += u64::from(changed);
            *known = Arc::new(next);
            changed
        });

        Ok(())
    }

    /// Returns the store of a registered node that has a directory.
    pub(crate) fn store(&self, id: NodeId) -> Option<std::sync::Arc<dyn ChunkStore>> {
        let view = self.view.get();
        let node = view.node(id).filter(|node| node.incarnation.is_some())?;
        Some(self.connect.connect(node))
    }

    /// Does the same as [`Self::store`] for requests that should not delay those of clients.
    pub(crate) fn background_store(&self, id: NodeId) -> Option<std::sync::Arc<dyn ChunkStore>> {
        let view = self.view.get();
        let node = view.node(id).filter(|node| node.incarnation.is_some())?;
        Some(self.connect.connect_in_background(node))
    }

    /// Returns by how much background work can be multiplied, so that each disk gets as much as in
    /// a cluster of up to four.
    pub fn width(&self) -> usize {
        self.view.get().nodes.len().div_ceil(4).max(1)
    }

    /// Returns whether a node that is up has less than twice its reserve left. Then garbage is kept
    /// only until the next backup.
    pub fn is_short_of_room(&self) -> bool {
        self.any_node(api::NodeStatus::is_short_of_room)
    }

    /// Returns whether a node that is up has such a status.
    pub fn any_node(&self, holds: fn(&api::NodeStatus) -> bool) -> bool {
        let probes = self.probes.lock();
        let up = probes
            .values()
            .filter(|probe| probe.health == Some(Health::Up));
        let mut statuses = up.filter_map(|probe| probe.status.as_ref());
        statuses.any(holds)
    }

    /// Returns whether a member would accept puts as the leader, as far as that is known.
    pub fn has_room(&self, member: &MemberStatus) -> bool {
        if member.leader {
            !self.full.load(Ordering::Relaxed)
        } else {
            member
                .free_bytes
                .is_none_or(|free| free >= self.settings.reserve_bytes)
        }
    }

    /// Returns the other voters that respond to this leader, and could serve in its place.
    pub fn successors(&self) -> Vec<MemberStatus> {
        let mut members = self.group.members();
        members.retain(|member| {
            let responds = member
                .silent_for
                .is_some_and(|silent| silent < probes::PROBE_TIMEOUT);
            let has_room = member.free_bytes.is_some() && self.has_room(member);
            member.voter && !member.leader && responds && has_room && member.rolled_back.is_none()
        });
        members
    }

    /// Proposes a command about the registry. A refusal becomes an error for the operator.
    pub async fn decide(&self, command: Command) -> Result<Reply, AdminError> {
        let is_promise = self.has_begun_term();
        let (index, reply) = self.propose(command).await?;
        if is_promise && !matches!(reply, Reply::Refused(_)) {
            self.tails.pass(index).await?;
        }
        match reply {
            Reply::Refused(reason) => Err(AdminError::Conflict(reason)),
            Reply::NoSuch(reason) => Err(AdminError::NotFound(reason)),
            reply => Ok(reply),
        }
    }

    /// Returns the row of the cluster and all registered nodes.
    pub async fn registered(&self) -> Result<(ClusterRow, Vec<(NodeId, NodeRow)>), AdminError> {
        let tables = self.read().await?;
        let cluster = query::cluster(&tables)?;
        let cluster = cluster
            .ok_or_else(|| AdminError::Unavailable("the cluster is not initialized yet".into()))?;
        Ok((cluster, query::nodes(&tables)?))
    }
}

/// Returns the lost nodes, if an operator must have given them up. The heartbeat never gives up
/// half of the nodes.
fn given_up(nodes: &[(NodeId, NodeRow)]) -> BTreeSet<NodeId> {
    let is_decided = |loss: Loss| matches!(loss.cause, LossCause::Silent | LossCause::Replaced);
    let lost = nodes
        .iter()
        .filter(|(_, row)| row.lost.is_some_and(is_decided));
    let lost: BTreeSet<_> = lost.map(|(id, _)| *id).collect();
    if 2 * lost.len() >= nodes.len() {
        lost
    } else {
        BTreeSet::new()
    }
}

/// The smallest margin in the queue of repairs, without the nodes that were away.
#[derive(Clone)]
pub(crate) struct QueueMargin {
    pub away: BTreeSet<NodeId>,
    pub epoch: u64,
    pub margins: BTreeSet<Standing>,
}

/// The state of the repair.
#[derive(Default)]
pub(crate) struct Repair {
    pub report: RepairReport,
    /// Nodes that refused a file, and the monotonic time at which they did.
    pub refused: BTreeMap<NodeId, Duration>,
    /// Nodes that could not fetch a file from others, and the monotonic time at which they tried.
    pub relayed: BTreeMap<NodeId, Duration>,
    /// The nodes that should have got a file and could not, the last time that a unit had to wait.
    pub awaited: BTreeSet<NodeId>,
    /// Bytes that were copied, with the monotonic time.
    recent: VecDeque<(Duration, u64)>,
    /// Monotonic time at which chunks may move. `None` before the reconciler has seen the nodes.
    pub moves_from: Option<Duration>,
}

/// Time over which the speed of repairs is averaged.
const SPEED_OVER: Duration = Duration::from_secs(30);

impl Repair {
    /// Counts new replicas.
    pub fn copied(&mut self, now: Duration, replicas: u64, bytes: u64) {
        self.report.add(replicas, bytes);
        self.recent.push_back((now, bytes));
        self.speed(now);
    }

    /// Returns the bytes that were copied in a second.
    pub fn speed(&mut self, now: Duration) -> u64 {
        let is_old = |(then, _): &(Duration, u64)| now.saturating_sub(*then) > SPEED_OVER;
        while self.recent.front().is_some_and(is_old) {
            self.recent.pop_front();
        }
        let Some((first, _)) = self.recent.front() else {
            return 0;
        };
        let bytes: u64 = self.recent.iter().map(|(_, bytes)| bytes).sum();
        let seconds = now.saturating_sub(*first).as_secs().max(1);
        bytes / seconds
    }
}

/// Objects that cannot be read.
#[derive(Clone, Debug, Default)]
pub(crate) struct Damaged {
    /// Number of chunks and stripes that could not be read when the search began.
    pub units: u64,
    /// Their number.
    pub count: u64,
    /// The first of them, by bucket and key.
    pub names: Vec<DamagedObject>,
}
