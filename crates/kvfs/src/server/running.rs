//! The parts of a server, and the order in which they start and stop.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use anyhow::{Context, Result};
use bootstrap::metrics::Metrics;
use bootstrap::paced::Slowest;
use bootstrap::server::{Server, ServerOptions, max_connections};
use bootstrap::{BackupKey, peer_layer, system};
use consensus::{ClusterKey, Identity};
use coord::http::{AdminAuth, health_router};
use futures_util::future::join_all;
use objects::Objects;
use parking_lot::Mutex;
use servers::start::{self, Start};
use servers::{greeting, names};
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::disks::Disks;
use super::leader::ToLeader;
use super::links::Links;
use super::ports::{self, Routers, Waiting};
use super::preflight::{self, Checked};
use super::recovery::Recovery;
use super::serving::{STEP_TIMEOUT, Serving};
use super::settings::Settings;
use super::state::State;
use super::{admin, calls, keys, next_metadata, report};
use crate::coordinator_mode::{self, CoordinatorMode};
use crate::data_dir::DataDir;
use crate::deferred_router::DeferredRouter;
use crate::measure;
use crate::path_router::PathRouter;
use crate::settings::Member;
use crate::tls::{Tls, TlsFiles};
use crate::wiring::{Platform, first_key, public_options, start_coordinator};

/// A server that listens.
pub struct Running {
    state: Arc<State>,
    serving: Serving,
    mode: OnceLock<CoordinatorMode>,
    /// The S3 port closes first, because its requests need the cluster port.
    listeners: [(CancellationToken, TaskTracker); 2],
    creates_from: tokio::time::Instant,
}

/// Why a server ends.
pub enum End {
    /// It has got a signal.
    Stopped,
    /// It has other metadata to start with, or must use another form of the secret.
    Restart,
    /// Its metadata have failed, for this reason.
    Failed(String),
}

impl Running {
    /// Checks the start, and begins to listen.
    pub async fn listen(mut settings: Settings) -> Result<Self> {
        let begun = Instant::now();
        let home = DataDir(settings.data_dir.clone());
        next_metadata::install(&home)?;
        settings.notices.extend(next_metadata::notes(&home));
        let tls = Tls::open(&TlsFiles {
            server: settings.tls.clone(),
            ..TlsFiles::default()
        })?;
        // This greets the addresses of --join, so it would wait for a port of its own that is
        // bound.
        let Checked {
            layout,
            marks,
            mut profile,
            keys,
            is_proven,
            creates_from,
        } = preflight::check(&home, &settings).await?;

        let public = Server::bind(&settings.addr)
            .await
            .context("KVFS_ADDR")?
            .with_tls(tls.server);
        let cluster = Server::bind(&settings.cluster_addr)
            .await
            .context("KVFS_CLUSTER_ADDR")?;
        // A certificate is rarely valid for 127.0.0.1, so commands get a port of their own.
        let plain = match settings.tls {
            Some(_) => Some(Server::bind("127.0.0.1:0").await?),
            None => None,
        };

        // The metadata of `kvfs up` and of `kvfs meta restore` belong to no group yet.
        let real = Platform::real();
        coordinator_mode::grow(
            &real,
            (&home.meta(), &settings.log),
            &names::of_server(&layout.name),
        )
        .await?;
        if let Some(identity) = Identity::read(&*real.disk, &home.meta())? {
            profile.member = Some(identity.node);
            profile.cluster = Some(id_of(identity.key));
        }

        let Links {
            platform,
            greeter,
            listener_tls,
        } = Links::new(
            &settings,
            &layout,
            &profile,
            &keys.cluster,
            &ports::local(cluster.address()),
        )?;
        greeter.report.lock().has_proven_secret = is_proven;
        let state = Arc::new(State {
            name: layout.name.clone(),
            disks: Arc::new(Disks::new(
                &platform,
                (&home, &layout),
                &keys.cluster,
                &settings.nodes,
            )),
            leader: ToLeader::new(greeter.book.clone(), platform.clone(), &keys),
            book: greeter.book.clone(),
            join_address: join_address(&settings, cluster.address()),
            command_address: ports::local(plain.as_ref().unwrap_or(&public).address()),
            layout: Mutex::new(layout),
            answers: Default::default(),
            objects: OnceLock::new(),
            warnings: Mutex::new(settings.warnings.clone()),
            restart: CancellationToken::new(),
            settings,
            platform,
            keys,
            home,
            marks,
            greeter,
        });
        report::refresh(&state);
        let waiting = Waiting::default();
        let serving = Serving {
            state: state.clone(),
            metrics: Metrics::new(),
            routers: Routers::new(&waiting),
            address: ports::local(public.address()),
            loops: Mutex::default(),
            waiting,
            begun,
        };
        let server = Self {
            mode: OnceLock::new(),
            listeners: Default::default(),
            state,
            serving,
            creates_from,
        };
        server.serve(
            [public].into_iter().chain(plain),
            cluster.with_tls(listener_tls),
        );
        Ok(server)
    }

    /// Starts all other parts, and runs until the server must end.
    pub async fn run(&self) -> Result<End> {
        tokio::select! {
            // The start subscribes to the greetings before their first round.
            biased;
            failed = self.start() => failed.map(End::Failed),
            ended = report::greet(self.state.clone()) => ended.map(|()| End::Restart),
            () = self.state.restart.cancelled() => Ok(End::Restart),
        }
    }

    /// Stops everything. With `flushes`, the last changes go to the backup on the disks first.
    /// Returns whether the disk of the metadata must be checked.
    pub async fn close(&self, flushes: bool) -> bool {
        let close = async |(stop, tasks): &(CancellationToken, TaskTracker)| {
            stop.cancel();
            tasks.close();
            tasks.wait().await;
        };
        close(&self.listeners[0]).await;
        self.serving.loops.lock().abort_all();
        if let Some(objects) = self.state.objects.get() {
            // This server acknowledges nothing more, and its vote and its disks are still there.
            if flushes && let Err(error) = calls::flush_backups(&self.state).await {
                tracing::warn!(%error, "the last changes were not backed up to the disks");
            }
            tokio::time::timeout(STEP_TIMEOUT, objects.close())
                .await
                .ok();
        }
        if let Some(group) = self.mode.get().and_then(CoordinatorMode::present) {
            group.hand_over().await;
        }
        close(&self.listeners[1]).await;
        if let Some(mode) = self.mode.get() {
            mode.close().await;
        }
        join_all(self.state.disks.nodes().iter().map(dn::Node::close)).await;
        self.mode.get().is_some_and(CoordinatorMode::is_poisoned)
    }

    fn serve(&self, public: impl Iterator<Item = Server>, cluster: Server) {
        let [(stop_public, public_tasks), (stop_cluster, cluster_tasks)] = &self.listeners;
        let state = &self.state;
        let routers = &self.serving.routers;
        let recovery = Arc::new(Recovery::new(state.clone()));

        let s3 = &state.settings.s3;
        let shared = state.clone();
        let slowest = Slowest::new(move || {
            shared
                .objects
                .get()
                .map_or(api::pace::SLOWEST, Objects::slowest)
        });
        let options = ServerOptions {
            max_connections: max_connections(8),
            ..public_options(slowest, s3)
        };
        let router = routers.public(
            admin::recovery_router(&recovery),
            s3.front.domain.as_deref(),
        );
        for listener in public {
            public_tasks.spawn(listener.run(router.clone(), options.clone(), stop_public.clone()));
        }

        let guard = |router| {
            peer_layer::guard(
                router,
                Some(state.keys.cluster.clone()),
                state.platform.clock.clone(),
            )
        };
        let rest = PathRouter::new(routers.coordinator.router())
            .with(greeting::PATH, guard(state.greeter.router()))
            .with(calls::PATH, guard(admin::calls_router(&recovery)));
        let router = ports::cluster(state.disks.clone(), rest.router());
        let options = ServerOptions {
            drain: STEP_TIMEOUT,
            ..ServerOptions::default()
        };
        cluster_tasks.spawn(cluster.run(router, options, stop_cluster.clone()));
    }

    /// Returns the reason when the metadata fail.
    async fn start(&self) -> Result<String> {
        let state = &self.state;
        let (start, founders) = self.find_cluster().await?;
        self.serving.waiting.clear();
        state.settle()?;
        state.greeter.report.lock().has_started = true;
        // A new disk in a cluster takes no chunk before it has its failure domain.
        self.serving
            .open_disks(|it| it.is_registered || start == Start::Create)
            .await;

        let own = names::of_server(&state.name);
        let peers = Vec::from_iter((start == Start::Create).then(|| own.clone()));
        let member = Member {
            own,
            peers,
            timers: state.settings.timers,
        };
        let mode = CoordinatorMode::open(
            &state.platform,
            (&state.home.meta(), &state.settings.log),
            Some(&member),
            Some(&state.keys.cluster),
        )
        .await?;
        let mode = self.mode.get_or_init(|| mode);
        // The metadata are locked now, so this is not the file of another process.
        state.write_client_file(|_| {})?;
        let cluster = match start {
            Start::Join(cluster) => cluster,
            _ => id_of(mode.group().await?.key()),
        };
        state
            .book
            .change_own(|it| it.cluster = Some(cluster.clone()));
        state.change_layout(|it| it.cluster = Some(cluster))?;
        tokio::select! {
            failed = self.coordinate(mode) => failed,
            Err(error) = self.serving.become_ready(founders) => Err(error),
        }
    }

    /// Returns how this server gets its cluster, and the servers that a new one begins with.
    async fn find_cluster(&self) -> Result<(Start, BTreeSet<String>)> {
        let state = &self.state;
        let join = &state.settings.join;
        let mut rounds = state.answers.subscribe();
        let mut offers_disks = false;
        loop {
            rounds.changed().await?;
            let answers = rounds.borrow_and_update().clone();
            let own = state.book.own();
            let is_clone = state.greeter.report.lock().is_clone;
            match start::decide(&own, join, &answers) {
                // The other one may only be restarting, so this lasts until an operator acts.
                _ if is_clone => self.serving.waiting.set(format!(
                    "another server has the name {}, and has had it first. Set KVFS_NAME on an \
                    empty machine, or start this one again when the other is gone for good",
                    own.name
                )),
                Start::Wait(reason) => self.serving.waiting.set(reason),
                Start::Recover(reason) => {
                    if !std::mem::replace(&mut offers_disks, true) {
                        state.home.create()?;
                        state.write_client_file(|_| {})?;
                        self.serving
                            .open_disks(|disk| {
                                state.marks.iter().any(|it| it.disk.slot == disk.slot)
                            })
                            .await;
                    }
                    self.serving.waiting.set(reason);
                }
                Start::Create if tokio::time::Instant::now() < self.creates_from => {}
                start if own.has_cluster => return Ok((start, BTreeSet::new())),
                start => return Ok((start, start::founders(&own, join, &answers))),
            }
        }
    }

    /// Runs the coordinator, once it belongs to the group. Returns why its metadata have failed.
    async fn coordinate(&self, mode: &CoordinatorMode) -> Result<String> {
        let state = &self.state;
        let State {
            platform,
            keys,
            settings,
            ..
        } = &**state;
        let name = state.name.clone();
        let of_member =
            DeferredRouter::new(move || format!("{name} is new, or has lost its metadata"));
        let front = PathRouter::new(of_member.router())
            .with("/v1/coord/healthz", health_router(mode.health()));
        let front = front.with_raft(mode, Some(keys.cluster.clone()), platform);
        self.serving.routers.coordinator.set(front.router());

        let group = mode.group().await?;
        state.book.change_own(|it| it.member = Some(group.node()));
        let loops = coord::Settings {
            url_key: Some(first_key(&keys.url, &*platform.clock)),
            sealer: keys.sealer(),
            backup_key: Some(BackupKey::derive(&keys.cluster)),
            ..settings.coord.clone()
        };
        let coordinator = start_coordinator(platform, group, state.disks.clone(), loops).await?;
        measure::all_of_coordinator(
            &self.serving.metrics,
            &coordinator,
            &settings.coord,
            platform.clock.clone(),
        );
        let own = keys::for_coordinators(&keys.cluster, &id_of(coordinator.group().key()));
        let auth = AdminAuth::Token(keys::text(&own).into());
        of_member
            .set(PathRouter::coordinator(coordinator.clone(), auth, Some(own), platform).router());
        state.leader.set_own(coordinator);
        report::refresh(state);
        self.serving
            .spawn("votes", state.clone().move_votes(state.answers.subscribe()));
        Ok(mode.failed().await)
    }
}

/// Returns the address for the `--join` of other servers.
fn join_address(settings: &Settings, bound: SocketAddr) -> String {
    match &settings.advertise {
        Some(address) => address.clone(),
        None if bound.ip().is_unspecified() => format!("{}:{}", system::host_name(), bound.port()),
        None => bound.to_string(),
    }
}

fn id_of(key: ClusterKey) -> String {
    format!("{:032x}", key.cluster)
}
