//! The state that the requests and loops of the coordinator share, and how they read the metadata.
//!
//! [`proposals`] changes the metadata, [`leadership`] says who may do so, and [`view`] describes
//! the data nodes. The other modules have the settings, and the state of one kind of work each.

pub(crate) mod ages;
mod backup_state;
pub(crate) mod gateway_reports;
pub(crate) mod inventory_checks;
mod leadership;
pub(crate) mod log_replica_gate;
pub(crate) mod probes;
mod proposals;
pub(crate) mod refusals;
mod repair_state;
pub(crate) mod restore_job;
mod settings;
mod view;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use admin_api::AdminError;
use admin_api::repair::{CheckReport, CheckState, GcReport};
use api::MetaError;
use api::pass::Budget;
use consensus::{Group, Snapshot};
use datapath::Connect;
use domain::NodeId;
use domain::layout::Layout;
use domain::member::DiskNames;
use domain::record::ClusterRow;
use domain::registry::NodeRow;
use domain::view::ClusterView;
use meta::{StorageError, Tables, query};
use platform::sync::{Mutex, watch};
use platform::{Clock, Entropy};
use tokio::sync::Notify;

pub(crate) use self::backup_state::{BACKUPS_AT_A_TIME, Backups, RestoreTest};
pub use self::leadership::Leader;
pub(crate) use self::proposals::RemovalTurns;
pub(crate) use self::repair_state::{Damaged, QueueMargin, Repair};
pub use self::settings::{BackupSchedule, Settings};
use crate::core::ages::Ages;
use crate::core::gateway_reports::GatewayReports;
use crate::core::inventory_checks::InventoryChecks;
use crate::core::probes::Probe;

/// For each body and its reference count, the names of the first rows that refer to it. `None`
/// while the search has not ended.
pub(crate) type HolderSearches = BTreeMap<(domain::LogPosition, u32), Option<Vec<String>>>;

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
    /// Whether the tables are known to contain an initialized cluster.
    pub is_initialized: AtomicBool,
    /// The reason why this leader has refused to initialize a new cluster, if it has refused.
    pub refusal: Mutex<Option<String>>,
    /// The addresses of the configured nodes that have not been registered since this process
    /// started.
    pub unregistered: Mutex<Vec<String>>,
    /// Samples of the applied log index over time, from which the age of garbage is derived.
    pub ages: Mutex<Ages>,
    pub probes: Mutex<BTreeMap<NodeId, Probe>>,
    /// Asks the server of this coordinator for the names of the disks. A separate role has none.
    pub disk_name_source: OnceLock<Box<dyn Fn() -> DiskNames + Send + Sync>>,
    /// Held while a node's id is changed to the id that is stored on its disk.
    pub renumbering: tokio::sync::Mutex<()>,
    /// Held from the check of a node's drain or removal until the result is published. Otherwise
    /// two such requests could both pass the check, and leave too few nodes.
    pub node_leaves: tokio::sync::Mutex<()>,
    pub gc: Mutex<GcReport>,
    /// Limits the commands that remove records. See [`Core::propose_removals`].
    pub removals: RemovalTurns,
    pub repair: Mutex<Repair>,
    /// Notified when there may be new work in the queue of repairs.
    pub work: Notify,
    /// The progress of the last check of all files that an operator has asked for.
    pub check: Mutex<CheckReport>,
    /// The objects that cannot be read. `None` until they were searched for.
    pub damaged: Mutex<Option<Damaged>>,
    /// The searches for what refers to contents that the source of a move has lost.
    pub lost_holders: Mutex<HolderSearches>,
    /// Identifies the gateway that applies the lifecycle rules, by the id of its lease.
    pub lifecycle_turn: Mutex<Option<domain::LogPosition>>,
    /// The number of missing or damaged files that checks have found, and no event mentions yet.
    pub bad_files: AtomicU64,
    /// Whether an operator has asked for another check while one was running.
    pub check_again: AtomicBool,
    /// How many failures the chunks in the repair queue can survive, as last computed by
    /// `health::margin`.
    pub queue_margin: Mutex<Option<QueueMargin>>,
    /// The results of the inventory checks, which compare the files of each node with the metadata.
    pub inventory_checks: Mutex<InventoryChecks>,
    /// Notified when a node needs an inventory check at once.
    pub check_inventory_now: Notify,
    /// Notified when a fork (a copy of a bucket that shares its data) has begun or was cancelled.
    pub fork_now: Notify,
    /// A cache of the layout, which is the list of nodes in the form that repair planning uses.
    pub known_layout: Mutex<Arc<Layout>>,
    pub backups: Backups,
    pub log_replicas: log_replica_gate::LogReplicaGate,
    /// Whether the coordinator's disk is nearly full. Then changes that add rows are refused.
    pub full: AtomicBool,
    /// Whether a server has a backup with changes that a regression has lost.
    pub has_lost_changes: AtomicBool,
    /// Monotonic time of the last proposal that a regression of the metadata must not lose
    /// unnoticed. Counters in the metadata and on each disk detect regressions. They advance slowly
    /// in an idle store, and at their full rate after such a proposal.
    pub changed_at: Mutex<Duration>,
    /// The log index of the last change by a user that this coordinator has proposed.
    pub last_user_change: AtomicU64,
    /// Reports of gateways about data nodes.
    pub gateway_reports: GatewayReports,
    /// The time that background work may take while the clients of any gateway are busy.
    pub budget: Budget,
}

impl Core {
    /// Returns the names by which operators know the disks. This takes locks of the server, so do
    /// not hold a lock of the core meanwhile.
    pub fn disk_names(&self) -> DiskNames {
        let source = self.disk_name_source.get();
        source.map(|source| source()).unwrap_or_default()
    }

    /// Counts missing or damaged files for the events, and for a running check of all files.
    pub fn note_bad_files(&self, files: u64) {
        self.bad_files.fetch_add(files, Ordering::Relaxed);
        let mut check = self.check.lock();
        if matches!(check.state, CheckState::Comparing | CheckState::Reading) {
            check.bad_files += files;
        }
    }

    /// Returns the name of a node's disk. `None` for a separate role and for an unknown node.
    pub fn disk_name(&self, node: NodeId) -> Option<String> {
        let disk = self.view.get().node(node)?.disk_id()?;
        Some(self.disk_names().disk(&disk))
    }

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

    /// Returns the layout, which is the list of nodes in the form that repair planning uses.
    pub fn layout(&self, tables: &dyn Tables) -> Result<Arc<Layout>, StorageError> {
        self.layout_at(tables, query::cluster(tables)?.map_or(0, |row| row.epoch))
    }

    /// Like [`Self::layout`], for a caller that already knows the epoch, the number that grows
    /// whenever a node is added, removed or changed.
    pub fn layout_at(&self, tables: &dyn Tables, epoch: u64) -> Result<Arc<Layout>, StorageError> {
        let mut known = self.known_layout.lock().clone();
        if known.epoch != epoch {
            known = Arc::new(query::layout(tables)?);
            *self.known_layout.lock() = known.clone();
        }
        Ok(known)
    }

    /// Returns the last log entry that is older than `gc_delay`, the time for which garbage is
    /// kept.
    pub fn old_entry(&self) -> Option<u64> {
        let (now, applied) = (self.clock.monotonic(), self.group.applied().get());
        self.ages
            .lock()
            .older_than(now, applied, self.settings.gc_delay)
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
