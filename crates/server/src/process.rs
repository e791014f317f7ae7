//! The parts that a process of any role can have: how each of them starts, and the order in which
//! they stop.

pub mod coordinator_mode;
pub mod data_nodes;
pub mod environment;
pub mod gateway;
pub mod handle;
pub mod measure;
pub mod ports;
pub mod routing;
mod tasks;
pub mod warnings;

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::{Context, Result};
use api::{Metadata, routes};
use axum::Router;
use bootstrap::access_log::{self, Verbosity};
use bootstrap::admin_router::AdminAuth;
use bootstrap::client_file::FIRST_KID;
use bootstrap::date::DateHeader;
use bootstrap::metrics::Metrics;
use bootstrap::paced::Slowest;
use bootstrap::respond::Respond;
use bootstrap::seal::Sealer;
use bootstrap::server::{Server, ServerOptions, allowed_connections, max_connections};
use bootstrap::{BackupKey, Secret, peer_layer};
use consensus::Group;
use coord::Coordinator;
use coord::http::{admin_router, health_router, rpc_router};
use domain::urlkey::UrlKey;
use futures_util::future::{OptionFuture, join, join_all};
use objects::Objects;
use platform::poison::{EXIT_POISONED, EXIT_TRY_AGAIN};
use tokio::sync::SetOnce;
use tokio_util::sync::CancellationToken;

use crate::config::{Config, CoordinatorConfig, Member, MetricsAccess, Peers};
use crate::process::coordinator_mode::CoordinatorMode;
use crate::process::data_nodes::{Disks, Location};
use crate::process::environment::Platform;
use crate::process::ports::UnreadyReason;
use crate::process::routing::metrics_route;
use crate::process::routing::paths::PathRouter;
use crate::process::tasks::Tasks;

/// Expected maximum duration of one step of a start or a shutdown. A start logs the steps that take
/// longer, and a shutdown stops waiting for them.
pub const STEP_TIMEOUT: Duration = Duration::from_secs(2);

/// Why a process has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Exit {
    /// It was told to stop.
    Stopped,
    /// It must be started again at once, either with recovered metadata, or to switch between the
    /// plain and the key-stretched cluster secret.
    Restart,
    /// Its metadata has failed, and a restart may help.
    Failed,
    /// A sync has failed. An operator must check the disk before a restart.
    Poisoned,
}

impl Exit {
    /// Returns the exit code for a supervisor.
    pub fn code(self) -> u8 {
        match self {
            Self::Stopped => 0,
            Self::Restart | Self::Failed => EXIT_TRY_AGAIN,
            Self::Poisoned => EXIT_POISONED,
        }
    }
}

/// The results of a start, for the operator.
#[derive(Clone, Debug, Default)]
pub struct Ready {
    /// The name of a server. Empty for the other roles.
    pub name: String,
    /// Advice about the cluster secret.
    pub secret_advice: Option<&'static str>,
}

/// A listener of a process.
pub enum Port {
    /// The listener for clients. With fixed peers, the peers use it too.
    Main(MetricsAccess),
    /// For the visitors of websites.
    Websites,
    /// For other servers.
    Cluster,
}

/// The secrets of a coordinator.
pub struct CoordinatorKeys<'a> {
    pub sealer: Sealer,
    /// The cluster secret, from which the encryption key of backups is derived.
    pub cluster: Option<&'a Secret>,
    pub first_url_key: Option<&'a Secret>,
}

/// The parts of a process. The start sets them one after the other, and the stop closes the parts
/// that have been set.
#[derive(Default)]
pub struct Process {
    pub config: Config,
    pub metrics: Metrics,
    pub loops: Tasks,
    pub mode: OnceLock<CoordinatorMode>,
    pub coordinator: OnceLock<Coordinator>,
    pub metadata: OnceLock<Arc<dyn Metadata>>,
    pub objects: OnceLock<Objects>,
    pub admin: OnceLock<client::HttpAdmin>,
    pub address: SetOnce<String>,
    pub ready: SetOnce<Ready>,
    /// What a starting server is waiting for, as its health checks report it.
    pub waiting: UnreadyReason,
    pub stop: CancellationToken,
    /// Cancelled when a server must start again.
    pub restart: CancellationToken,
    disks: OnceLock<Arc<Disks>>,
    main_port: Listeners,
    cluster_port: Listeners,
    is_closed: AtomicBool,
}

impl Process {
    pub fn new(config: Config) -> Arc<Self> {
        let process = Arc::new(Self {
            config,
            ..Self::default()
        });
        if process.config.objects.is_some() {
            let weak = Arc::downgrade(&process);
            measure::start(&process.metrics, move || {
                let process = weak
                    .upgrade()
                    .filter(|process| process.ready.initialized())?;
                process.objects.get().cloned()
            });
        }
        process
    }

    /// Serves `router` with request ids, the access log, metrics and traces.
    pub fn listen(
        self: &Arc<Self>,
        platform: &Platform,
        port: Port,
        server: Server,
        router: impl Respond,
    ) {
        let verbosity = match (&port, &self.config.peers) {
            (Port::Cluster, _) => Verbosity::ForClients,
            (Port::Main(_), Peers::Gossip(_)) => Verbosity::NoHealthChecks,
            (Port::Main(_), Peers::Fixed(_)) | (Port::Websites, _) => Verbosity::All,
        };
        let router = access_log::log(
            router,
            self.metrics.clone(),
            platform.clock.clone(),
            platform.entropy.clone(),
            verbosity,
        );

        match port {
            Port::Main(access) => {
                let domain = self
                    .config
                    .gateway
                    .as_ref()
                    .and_then(|gateway| gateway.s3_service.domain.as_deref());
                let router = metrics_route::serve(&self.metrics, router, &access, domain);
                self.main_port
                    .run(server, router, self.main_limits(platform));
            }
            Port::Websites => self
                .main_port
                .run(server, router, self.main_limits(platform)),
            Port::Cluster => {
                let limits = ServerOptions {
                    drain: STEP_TIMEOUT,
                    ..ServerOptions::default()
                };
                self.cluster_port.run(server, router, limits);
            }
        }
    }

    /// Sets the disks, without opening them.
    pub fn add_disks(
        &self,
        platform: &Platform,
        locations: Vec<Location>,
        secret: Option<&Secret>,
    ) -> Arc<Disks> {
        let has_nodes = !locations.is_empty();
        let disks = Disks::new(&self.config, platform, locations, secret);
        if has_nodes {
            let measured = disks.clone();
            measure::nodes(&self.metrics, move || measured.nodes());
            measure::latency::disks(&self.metrics, disks.clone());
        }
        self.disks.get_or_init(|| disks).clone()
    }

    /// Opens the Raft log and the metadata tables, and locks them against other processes.
    pub async fn open_metadata(
        &self,
        platform: &Platform,
        member: Option<&Member>,
        secret: Option<&Secret>,
    ) -> Result<&CoordinatorMode> {
        let settings = &self.coordinator_config()?.group;
        let mode = CoordinatorMode::open(platform, settings, member, secret).await?;
        Ok(self.mode.get_or_init(|| mode))
    }

    /// Starts the loops of the coordinator.
    pub async fn start_coordinator(
        &self,
        platform: &Platform,
        group: Group,
        disks: Arc<Disks>,
        keys: CoordinatorKeys<'_>,
    ) -> Result<&Coordinator> {
        let url_key = keys.first_url_key.map(|secret| UrlKey {
            kid: FIRST_KID.into(),
            secret: secret.expose().to_vec(),
            primary: true,
            created_ms: platform.clock.wall_ms(),
        });
        let loops = &self.coordinator_config()?.loops;
        let objects = self.config.objects.as_ref();
        let settings = coord::Settings {
            url_key,
            sealer: keys.sealer,
            begins_small: objects.is_some_and(|objects| objects.begins_small),
            write_quorum: objects.map_or(1, |objects| objects.write_quorum),
            background_memory: self.config.nodes.background_memory.clone(),
            backup_key: keys.cluster.map(BackupKey::derive),
            ..loops.clone()
        };

        let started = Coordinator::start(
            group,
            disks,
            platform.clock.clone(),
            platform.entropy.clone(),
            settings,
        );
        let coordinator = started.await.context("starting the coordinator")?;
        measure::all_of_coordinator(&self.metrics, &coordinator, loops, platform.clock.clone());
        Ok(self.coordinator.get_or_init(|| coordinator))
    }

    /// Starts the object service, which then gets its lease (its permission to commit metadata
    /// changes) in the background.
    pub fn start_objects(
        &self,
        metadata: Arc<dyn Metadata>,
        disks: Arc<Disks>,
        unwrapped: Option<objects::encryption::MasterKeys>,
    ) -> Result<&Objects> {
        let mut settings = self
            .config
            .objects
            .clone()
            .context("this process has no object service")?;
        if let Some(coordinator) = &self.config.coordinator {
            settings.minimum_level = coordinator.group.required_level();
        }
        if let Some(unwrapped) = unwrapped {
            settings
                .keys
                .as_mut()
                .context("it cannot encrypt")?
                .master_keys = unwrapped;
        }
        let objects = Objects::start(
            self.metadata.get_or_init(|| metadata).clone(),
            disks,
            settings,
        );
        measure::gateway(&self.metrics, &objects);
        measure::latency::peers(&self.metrics, objects.clone());
        Ok(self.objects.get_or_init(|| objects))
    }

    /// Waits until the metadata storage of this process fails. Never returns if the process stores
    /// no metadata.
    pub async fn until_failed(&self) -> Exit {
        let Some(mode) = self.mode.get() else {
            return std::future::pending().await;
        };
        let reason = mode.failed().await;
        tracing::error!(
            reason,
            "the metadata failed, so this process is stopping; check the disk of the data \
             directory"
        );
        Exit::Failed
    }

    /// Stops each part before the parts that it depends on. `flush` backs up the last changes, and
    /// `announce` tells the leader that the disks are down.
    pub async fn close(
        &self,
        end: Result<Exit>,
        flush: Option<impl Future<Output = Result<()>>>,
        announce: Option<impl Future<Output = ()>>,
    ) -> Result<Exit> {
        // Cancel `stop` even if the process ends because of a failure. Cancelling starts the
        // watchdog's deadline, after which the watchdog kills a process whose shutdown hangs.
        self.stop.cancel();

        // With fixed peers, the other coordinators reach this one through the main port. So hand
        // over the leadership before closing that port.
        if matches!(self.config.peers, Peers::Fixed(_)) {
            self.hand_over().await;
        }

        // If a separate coordinator has failed, abort its connections, so that the gateways turn to
        // another coordinator at once.
        if self.config.gateway.is_none() && matches!(end, Ok(Exit::Failed)) {
            self.main_port.tasks.abort();
        }

        // Close the main port first, because its running requests still need all other parts.
        self.main_port.close().await;
        self.loops.abort();

        if let Some(objects) = self.objects.get() {
            // Back up the last metadata changes now: this process acknowledges no more writes, but
            // its Raft vote and its disks are still available.
            if let Some(flush) = flush
                && let Err(error) = flush.await
            {
                tracing::warn!(%error,
                    "the last changes were not backed up to the disks, so keep the data \
                     directory: a recovery from the disks alone may lack them");
            }
            // Return the gateway's lease. Otherwise garbage collection would wait until the lease
            // expires.
            tokio::time::timeout(STEP_TIMEOUT, objects.close())
                .await
                .ok();
        }

        if matches!(self.config.peers, Peers::Gossip(_)) {
            self.hand_over().await;
        }
        join(self.cluster_port.close(), OptionFuture::from(announce)).await;

        // Close the Raft group before the data nodes, because the coordinator writes to the nodes
        // as long as its group runs.
        if let Some(mode) = self.mode.get() {
            mode.close().await;
        }
        join_all(self.nodes().iter().map(dn::Node::close)).await;
        self.is_closed.store(true, Ordering::Relaxed);

        // Choose the exit code last, because the final syncs can fail too.
        self.exit(end)
    }

    pub fn coordinator_config(&self) -> Result<&CoordinatorConfig> {
        self.config
            .coordinator
            .as_ref()
            .context("this process has no coordinator")
    }

    pub fn group(&self) -> Option<Group> {
        self.mode.get()?.current()
    }

    pub fn nodes(&self) -> Vec<dn::Node> {
        self.disks
            .get()
            .map(|disks| disks.nodes())
            .unwrap_or_default()
    }

    async fn hand_over(&self) {
        if let Some(group) = self.group() {
            group.hand_over().await;
        }
    }

    fn exit(&self, end: Result<Exit>) -> Result<Exit> {
        if self.mode.get().is_some_and(CoordinatorMode::is_poisoned) {
            return Ok(Exit::Poisoned);
        }

        match (end?, self.disks.get().and_then(|disks| disks.poison())) {
            // Restart even if a sync has failed on a data disk, so that one bad disk cannot abort a
            // recovery. A marker file keeps that disk read-only.
            (end @ Exit::Restart, _) | (end, None) => Ok(end),
            (_, Some(reason)) => {
                tracing::error!(
                    reason,
                    "a sync of a data node failed, so its last writes may not be on the disk; \
                     check that disk before you restart"
                );
                Ok(Exit::Poisoned)
            }
        }
    }

    fn main_limits(self: &Arc<Self>, platform: &Platform) -> ServerOptions {
        let Some(gateway) = &self.config.gateway else {
            return ServerOptions::default();
        };

        // While requests wait for memory, raise the minimum transfer rate, so that slow clients
        // cannot keep holding that memory.
        let process = self.clone();
        let slowest = Slowest::new(move || {
            process
                .objects
                .get()
                .map_or(platform::pace::SLOWEST, Objects::slowest)
        });
        // Estimate the file descriptors that one client needs. Unless the data nodes are in this
        // process, a request may connect to each node with a copy, to one more node that replaces a
        // slow one, and to the coordinator.
        let files_per_client = if self.config.is_self_contained() {
            2
        } else {
            8
        };

        ServerOptions {
            slowest,
            max_connections: gateway
                .max_connections
                .map_or_else(|| max_connections(files_per_client), allowed_connections),
            idle_timeout: gateway.idle_timeout,
            send_timeout: gateway.send_timeout,
            proxies: gateway.proxies.clone(),
            is_public: true,
            date: DateHeader(platform.clock.clone()),
            ..ServerOptions::default()
        }
    }
}

/// Adds the paths that a coordinator serves before it has joined its group.
pub fn with_group_routes(
    routes: PathRouter,
    platform: &Platform,
    mode: &CoordinatorMode,
    secret: Option<&Secret>,
) -> PathRouter {
    let routes = routes.with("/v1/coord/healthz", health_router(mode.health()));
    match mode.raft() {
        None => routes,
        Some(raft) => routes.with(
            routes::COORD_RAFT,
            peer_layer::guard(raft, secret.cloned(), platform.clock.clone()),
        ),
    }
}

/// Returns the paths of a running coordinator: the metadata for gateways, and the administration.
pub fn coordinator_routes(
    platform: &Platform,
    coordinator: &Coordinator,
    auth: AdminAuth,
    secret: Option<&Secret>,
) -> Router {
    let metadata = rpc_router(Arc::new(coordinator.clone()));
    let metadata = peer_layer::guard(metadata, secret.cloned(), platform.clock.clone());
    let admin = admin_router(coordinator.clone(), auth);
    PathRouter::new(metadata).with_admin(admin).router()
}

/// Ends the tasks of a process that was not closed, as the system would after `kill -9`.
pub struct KillOnDrop(pub Arc<Process>);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        let process = &self.0;
        process.loops.abort();
        process.main_port.tasks.abort();
        process.cluster_port.tasks.abort();

        if !process.is_closed.load(Ordering::Relaxed)
            && let Some(mode) = process.mode.get().cloned()
            && let Ok(runtime) = tokio::runtime::Handle::try_current()
        {
            runtime.spawn(async move { mode.close().await });
        }
    }
}

#[derive(Default)]
struct Listeners {
    tasks: Tasks,
    shutdown: CancellationToken,
}

impl Listeners {
    fn run(&self, server: Server, router: impl Respond, limits: ServerOptions) {
        self.tasks.spawn(
            "listener",
            server.run(router, limits, self.shutdown.clone()),
        );
    }

    /// Accepts no more connections, and waits for the running requests.
    async fn close(&self) {
        self.shutdown.cancel();
        self.tasks.join().await;
    }
}
