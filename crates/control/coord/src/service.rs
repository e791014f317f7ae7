//! The public handle of a coordinator, which starts and stops its loops.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use admin_api::repair::GcReport;
use api::MetaError;
use api::log_replica::{LogReplicaReport, LogReplicaState};
use consensus::Group;
use datapath::Connect;
use domain::member::DiskNames;
use domain::passes::RestoreTestNews;
use domain::registry::NodeRow;
use domain::view::ClusterView;
use futures_util::future::BoxFuture;
use health::facts::ServerFacts;
use meta::query;
use platform::background::essential;
use platform::sync::{Mutex, watch};
use platform::{Clock, Entropy};
use tokio::sync::Notify;
use tokio::task::JoinSet;

use crate::backups::{node_backups, restore_test, scheduled_backups};
use crate::core::gateway_reports::GatewayReports;
use crate::core::{Backups, Core, Leader, Settings};
use crate::deletion::gc;
use crate::health::survey::Survey;
use crate::repair::inventory_check;
use crate::{leader, levels};

/// A running coordinator. Cheap to clone. Its loops end when the last clone is dropped.
#[derive(Clone)]
pub struct Coordinator {
    pub(crate) core: Arc<Core>,
    pub(crate) servers: Arc<OnceLock<Box<dyn Servers>>>,
    _loops: Arc<JoinSet<()>>,
}

/// Adds what only the servers of a cluster know to the status of a coordinator.
pub trait Servers: Send + Sync {
    /// Returns the names by which operators know the disks.
    fn disk_names(&self) -> DiskNames;

    /// Returns the facts about the servers, which partly follow from the leader's `survey` of the
    /// disks. Returns `None` if this server is stopping.
    fn facts(&self, survey: &mut Survey) -> Option<ServerFacts>;
}

impl Coordinator {
    /// Starts a coordinator over a group. Whenever it leads, it initializes the cluster if that is
    /// new, registers the nodes of the settings, and runs its loops. In a group of one, this
    /// returns when the loops have started.
    pub fn start(
        group: Group,
        connect: Arc<dyn Connect>,
        clock: Arc<dyn Clock>,
        entropy: Arc<dyn Entropy>,
        settings: Settings,
    ) -> BoxFuture<'static, Result<Self, MetaError>> {
        Box::pin(async move {
            let first = ClusterView {
                revision: entropy.u64() >> 20,
                ..ClusterView::default()
            };

            let core = Arc::new(Core {
                group,
                connect,
                clock,
                entropy,
                unregistered: Mutex::new(settings.nodes.clone()),
                settings,
                leads_since: Mutex::default(),
                is_initialized: AtomicBool::new(false),
                refusal: Mutex::default(),
                ages: Mutex::default(),
                view: watch::Sender::new(Arc::new(first)),
                leader_term: watch::Sender::new(None),
                probes: Mutex::default(),
                disk_name_source: OnceLock::new(),
                renumbering: tokio::sync::Mutex::default(),
                node_leaves: tokio::sync::Mutex::default(),
                gc: Mutex::default(),
                removals: Default::default(),
                repair: Mutex::default(),
                work: Notify::new(),
                check: Mutex::default(),
                bad_files: Default::default(),
                check_again: AtomicBool::new(false),
                damaged: Mutex::default(),
                lost_holders: Mutex::default(),
                lifecycle_turn: Mutex::default(),
                queue_margin: Mutex::default(),
                inventory_checks: Mutex::default(),
                check_inventory_now: Notify::new(),
                fork_now: Notify::new(),
                known_layout: Mutex::default(),
                backups: Backups::default(),
                log_replicas: Default::default(),
                full: AtomicBool::new(false),
                has_lost_changes: AtomicBool::new(false),
                changed_at: Mutex::default(),
                last_user_change: Default::default(),

                gateway_reports: GatewayReports::default(),
                budget: api::pass::Budget::default(),
            });

            if core.group.is_alone() {
                leader::begin_alone(&core).await?;
            }
            let mut loops = JoinSet::new();
            loops.spawn(essential("following", leader::follow(core.clone())));
            loops.spawn(essential(
                "minimum level",
                levels::replace_stuck_leader(core.clone()),
            ));
            loops.spawn(essential("leadership", leader::run(core.clone())));
            loops.spawn(essential(
                "scheduled backups",
                scheduled_backups::run(core.clone()),
            ));
            loops.spawn(essential(
                "restore tests",
                restore_test::run_requested_tests(core.clone()),
            ));
            Ok(Self {
                core,
                servers: Arc::default(),
                _loops: Arc::new(loops),
            })
        })
    }

    /// Returns the consensus group.
    pub fn group(&self) -> &Group {
        &self.core.group
    }

    /// Returns which coordinator leads, as far as this one knows.
    pub fn leader(&self) -> Leader {
        self.core.leader()
    }

    /// Returns why this coordinator does not create a cluster, if so: its nodes belong to another
    /// one.
    pub fn refusal(&self) -> Option<String> {
        self.core.refusal.lock().clone()
    }

    /// Returns why the metadata accepts no changes, if the data nodes have seen newer metadata.
    /// Followers know this from their tables.
    pub fn outdated(&self) -> Option<String> {
        let tables = self.core.group.stale_read().ok()?;
        Some(query::cluster(&tables).ok()??.outdated?.to_string())
    }

    /// Returns the registered nodes.
    pub async fn nodes(&self) -> Result<Vec<NodeRow>, MetaError> {
        let nodes = query::nodes(&self.core.read().await?)?;
        Ok(nodes.into_iter().map(|(_, row)| row).collect())
    }

    /// Writes all changes to the backups on the data nodes now. Only the leader can.
    pub fn flush_backups(&self) -> BoxFuture<'_, Result<(), MetaError>> {
        Box::pin(node_backups::flush(&self.core))
    }

    /// Waits while this coordinator is the only voter and could keep a replica of its log on a data
    /// disk, but has none.
    pub fn until_log_replica_exists(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let is_degraded = |report: &LogReplicaReport| report.state == LogReplicaState::Degraded;
            let mut reports = self.core.log_replicas.report.subscribe();
            // This cannot fail, because `core` owns the sender.
            reports
                .wait_for(|report| !report.as_ref().is_some_and(is_degraded))
                .await
                .ok();
        })
    }

    /// Marks the disks of a server that stops as down. Only the leader can.
    pub fn mark_stopped(
        &self,
        disks: Vec<api::chunk_store::NodeIdentity>,
    ) -> BoxFuture<'_, Result<(), MetaError>> {
        Box::pin(crate::nodes::heartbeat::mark_stopped(&self.core, disks))
    }

    /// Returns why these data nodes of one server still lack copies that they should have, or
    /// `None` if they have them. Only the leader knows.
    pub fn backlog<'a>(
        &'a self,
        nodes: &'a [domain::NodeId],
    ) -> BoxFuture<'a, Result<Option<String>, MetaError>> {
        Box::pin(crate::health::backlog::of(&self.core, nodes))
    }

    /// Sets the function with which a server completes the leader's result of `kvfs status`. Only
    /// the first call has an effect.
    pub fn describe_with(&self, servers: Box<dyn Servers>) {
        self.servers.get_or_init(|| servers);
        let servers = self.servers.clone();
        let names = move || {
            servers
                .get()
                .map(|servers| servers.disk_names())
                .unwrap_or_default()
        };
        self.core.disk_name_source.get_or_init(|| Box::new(names));
    }

    /// Returns the other voters that could serve in the place of this leader.
    pub fn successors(&self) -> Vec<consensus::MemberStatus> {
        self.core.successors()
    }

    /// Records whether any server has a backup with changes that the Raft group has lost. While one
    /// has, the leader suspends all deletes, because the chunks of those changes have no records.
    pub fn set_lost_changes(&self, exist: bool) {
        self.core.has_lost_changes.store(exist, Ordering::Relaxed);
    }

    /// Returns what the other servers should know about this coordinator's restore test.
    pub fn restore_test(&self) -> Option<RestoreTestNews> {
        self.core.backups.restore_job.news()
    }

    /// Records the restore tests of the other servers that respond.
    pub fn set_other_restore_tests(&self, tests: Vec<RestoreTestNews>) {
        *self.core.backups.restore_job.of_others.lock() = tests;
    }

    /// Collects garbage now, and returns what was done.
    pub fn delete_garbage(&self) -> BoxFuture<'_, GcReport> {
        Box::pin(async move {
            let work = async {
                gc::all(&self.core).await?;
                inventory_check::all(&self.core).await
            };
            let outcome = self.core.unless_cut_off(work).await;
            gc::note(&self.core, outcome);
            self.core.gc.lock().clone()
        })
    }
}
