//! The parts of a server, and the order in which they start and stop.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use api::background::essential;
use api::keys::access_key_id;
use api::rpc::Remote;
use api::{Admin, Metadata};
use bootstrap::metrics::Metrics;
use bootstrap::paced::Slowest;
use bootstrap::server::{Server, ServerOptions, max_connections};
use bootstrap::tls::{ClientTls, ServerTls};
use bootstrap::{BackupKey, peer_layer, system};
use cli::ClientFile;
use cli::client_file::secret_text;
use client::TlsConnector;
use consensus::{ClusterKey, Identity};
use coord::http::{AdminAuth, health_router};
use domain::sigv4::AccessKey;
use edge::{Auth, UrlKeys};
use futures_util::future::join_all;
use objects::Objects;
use parking_lot::Mutex;
use servers::greeting::{self, Answers, Greeter};
use servers::start::{self, Start};
use servers::{AddressBook, ByName, Profile, names};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;

use super::disks::Disks;
use super::keys::{self, Keys};
use super::layout::{Disk, Layout};
use super::leader::ToLeader;
use super::membership::Membership;
use super::ports::{self, Waiting};
use super::seed;
use super::settings::Settings;
use crate::coordinator_mode::{self, CoordinatorMode};
use crate::data_dir::DataDir;
use crate::deferred_router::DeferredRouter;
use crate::gateway::{Gateway, Parts};
use crate::path_router::PathRouter;
use crate::settings::{Member, MetricsAccess};
use crate::tls::{Tls, TlsFiles};
use crate::wiring::{
    Platform, first_key, public_options, sealer, start_coordinator, write_ready_file,
};
use crate::{measure, s3_front};

/// Pause before a step of the start is repeated.
const RETRY: Duration = Duration::from_millis(50);

/// A step that takes longer is logged, and a disk that takes longer is not waited for.
const PATIENCE: Duration = Duration::from_secs(2);

/// A server that listens.
pub struct Running {
    settings: Settings,
    platform: Platform,
    keys: Keys,
    membership: Arc<Membership>,
    disks: Arc<Disks>,
    metrics: Metrics,
    answers: watch::Receiver<Answers>,
    waiting: Waiting,
    routers: Routers,
    /// The S3 port, and where commands on this machine reach it without TLS.
    addresses: (String, String),
    mode: OnceLock<CoordinatorMode>,
    objects: Arc<OnceLock<Objects>>,
    loops: Mutex<JoinSet<()>>,
    /// The S3 port closes first, because its requests need the cluster port.
    listeners: [(CancellationToken, TaskTracker); 2],
    begun: Instant,
}

/// The routers that are set during the start.
struct Routers {
    gateway: DeferredRouter,
    ready: DeferredRouter,
    coordinator: DeferredRouter,
}

impl Running {
    /// Prepares the directories, and begins to listen and to greet.
    pub async fn listen(settings: Settings) -> Result<Self> {
        let (begun, real) = (Instant::now(), Platform::real());
        let home = DataDir(settings.data_dir.clone());
        let layout = Layout::find(&home, &settings)?;
        anyhow::ensure!(
            !home.ports_file().exists(),
            "{} was made by `kvfs up --processes`; move its buckets with `kvfs import`",
            home.0.display()
        );
        let tls = Tls::open(&TlsFiles {
            server: settings.tls.clone(),
            ..TlsFiles::default()
        })?;
        let public = Server::bind(&settings.addr)
            .await
            .context("KVFS_ADDR")?
            .with_tls(tls.server);
        let cluster = Server::bind(&settings.cluster_addr)
            .await
            .context("KVFS_CLUSTER_ADDR")?;
        home.create()?;
        let keys = Keys::prepare(&home, &settings)?;
        layout.save_with_labels(&home)?;
        let (listener_files, client_files) = keys.tls_files(&home, &layout.name)?;
        let listener_tls = Arc::new(ServerTls::open(listener_files)?);
        let cluster = cluster.with_tls(settings.has_cluster_tls.then_some(listener_tls));

        let own = names::of_server(&layout.name);
        coordinator_mode::grow(&real, (&home.meta(), &settings.log), &own).await?;
        let identity = Identity::read(&*real.disk, &home.meta())?;
        let profile = Profile {
            name: layout.name.clone(),
            run: real.entropy.u64(),
            member: identity.as_ref().map(|it| it.node),
            cluster: identity.map(|it| id_of(it.key)).or(layout.cluster.clone()),
            has_cluster: layout.disks.iter().any(|it| it.is_registered),
        };
        let book = Arc::new(AddressBook::new(
            profile,
            ports::local(cluster.address()),
            layout.servers.clone(),
        ));
        let client_tls = ClientTls::open(client_files)?;
        let tls = TlsConnector::new(move || client_tls.current());
        let connector = Arc::new(ByName {
            book: book.clone(),
            tls: settings.has_cluster_tls.then_some(tls),
        });
        let platform = Platform {
            to_nodes: connector.clone(),
            to_coords: connector,
            ..real
        };
        let greeter = Greeter {
            book: book.clone(),
            http: platform.http_to_coords(Some(&keys.cluster)),
            join: settings.join.clone(),
            port: cluster.address().port(),
            advertised: settings.advertise.clone(),
        };

        let join = match &settings.advertise {
            Some(address) => address.clone(),
            None if cluster.address().ip().is_unspecified() => {
                format!("{}:{}", system::host_name(), greeter.port)
            }
            None => cluster.address().to_string(),
        };
        let leader = ToLeader::new(book.clone(), platform.clone(), &keys, join);
        let disks = Arc::new(Disks::new(
            &platform,
            (&home, &layout),
            &keys.cluster,
            &settings.nodes,
        ));
        let membership = Membership {
            home,
            layout: Mutex::new(layout),
            book,
            leader,
            domain: settings.domain.clone(),
            voters: settings.voters,
        };
        // A certificate is rarely valid for 127.0.0.1, so commands get a port of their own.
        let plain = match settings.tls {
            Some(_) => Some(Server::bind("127.0.0.1:0").await?),
            None => None,
        };
        let ((sender, answers), waiting) = (watch::channel(Answers::new()), Waiting::default());
        let server = Self {
            addresses: (
                ports::local(public.address()),
                ports::local(plain.as_ref().unwrap_or(&public).address()),
            ),
            routers: Routers {
                gateway: waiting.router(),
                ready: waiting.router(),
                coordinator: waiting.router(),
            },
            membership: Arc::new(membership),
            metrics: Metrics::new(),
            mode: OnceLock::new(),
            objects: Arc::default(),
            loops: Mutex::default(),
            listeners: Default::default(),
            settings,
            platform,
            keys,
            disks,
            answers,
            waiting,
            begun,
        };
        server.serve([public].into_iter().chain(plain), cluster, &greeter);
        server.spawn(
            "greetings",
            server.membership.clone().greet(greeter, sender),
        );
        Ok(server)
    }

    fn serve(&self, public: impl Iterator<Item = Server>, cluster: Server, greeter: &Greeter) {
        let [(stop_public, public_tasks), (stop_cluster, cluster_tasks)] = &self.listeners;
        let (s3, objects) = (&self.settings.s3, self.objects.clone());
        let slowest =
            Slowest::new(move || objects.get().map_or(api::pace::SLOWEST, Objects::slowest));
        let options = ServerOptions {
            max_connections: max_connections(8),
            ..public_options(slowest, s3)
        };
        let router = ports::public(
            &self.routers.gateway,
            &self.routers.ready,
            s3.front.domain.as_deref(),
        );
        for listener in public {
            public_tasks.spawn(listener.run(router.clone(), options.clone(), stop_public.clone()));
        }

        let greetings = peer_layer::guard(
            greeter.router(),
            Some(self.keys.cluster.clone()),
            self.platform.clock.clone(),
        );
        let rest =
            PathRouter::new(self.routers.coordinator.router()).with(greeting::PATH, greetings);
        let router = ports::cluster(self.disks.clone(), rest.router());
        let options = ServerOptions {
            drain: PATIENCE,
            ..ServerOptions::default()
        };
        cluster_tasks.spawn(cluster.run(router, options, stop_cluster.clone()));
    }

    fn spawn(&self, name: &'static str, work: impl Future<Output = ()> + Send + 'static) {
        self.loops.lock().spawn(essential(name, work));
    }

    /// Starts all other parts. Returns the reason when the metadata fails.
    pub async fn run(&self) -> Result<String> {
        let (start, founders) = self.find_cluster().await;
        self.waiting.clear();
        // A new disk in a cluster takes no chunk before it has its failure domain.
        let disks = self.membership.layout.lock().disks.clone().into_iter();
        let (early, late) = disks.partition(|it| it.is_registered || start == Start::Create);
        self.open_disks(early).await;
        let own = names::of_server(&self.membership.book.own().name);
        let peers = Vec::from_iter((start == Start::Create).then(|| own.clone()));
        let member = Member {
            own,
            peers,
            timers: self.settings.timers,
        };
        let (meta, secret) = (self.membership.home.meta(), Some(&self.keys.cluster));
        let mode = CoordinatorMode::open(
            &self.platform,
            (&meta, &self.settings.log),
            Some(&member),
            secret,
        )
        .await?;
        let mode = self.mode.get_or_init(|| mode);
        let cluster = match start {
            Start::Join(cluster) => cluster,
            _ => id_of(mode.group().await?.key()),
        };
        self.membership
            .book
            .change_own(|it| it.cluster = Some(cluster.clone()));
        self.membership
            .change_layout(|it| it.cluster = Some(cluster))?;
        tokio::select! {
            failed = self.coordinate(mode) => failed,
            Err(error) = self.become_ready(late, founders) => Err(error),
        }
    }

    /// Returns how this server gets its cluster, and the servers that a new one begins with.
    async fn find_cluster(&self) -> (Start, BTreeSet<String>) {
        let (mut answers, join) = (self.answers.clone(), &self.settings.join);
        loop {
            answers.changed().await.ok();
            let (own, answers) = (
                self.membership.book.own(),
                answers.borrow_and_update().clone(),
            );
            match start::decide(&own, join, &answers) {
                Start::Wait(reason) => self.waiting.set(reason),
                // This may be the new machine for a first server, whose cluster still greets it.
                Start::Create
                    if self.settings.cluster_secret.is_some()
                        && self.begun.elapsed() < 2 * PATIENCE => {}
                start if own.has_cluster => return (start, BTreeSet::new()),
                start => return (start, start::founders(&own, join, &answers)),
            }
        }
    }

    /// Runs the coordinator, once it belongs to the group. Returns why its metadata have failed.
    async fn coordinate(&self, mode: &CoordinatorMode) -> Result<String> {
        let (platform, keys, membership) = (&self.platform, &self.keys, &self.membership);
        let name = membership.book.own().name;
        let of_member =
            DeferredRouter::new(move || format!("{name} is new, or has lost its metadata"));
        let secret = Some(keys.cluster.clone());
        let front = PathRouter::new(of_member.router())
            .with("/v1/coord/healthz", health_router(mode.health()));
        self.routers
            .coordinator
            .set(front.with_raft(mode, secret.clone(), platform).router());

        let group = mode.group().await?;
        membership
            .book
            .change_own(|it| it.member = Some(group.node()));
        let loops = coord::Settings {
            url_key: Some(first_key(&keys.url, &*platform.clock)),
            sealer: sealer(
                platform,
                &membership.home.meta(),
                secret.as_ref(),
                keys.old.as_ref(),
            )?,
            backup_key: Some(BackupKey::derive(&keys.cluster)),
            ..self.settings.coord.clone()
        };
        let coordinator = start_coordinator(platform, group, self.disks.clone(), loops).await?;
        measure::all_of_coordinator(
            &self.metrics,
            &coordinator,
            &self.settings.coord,
            platform.clock.clone(),
        );
        let own = keys::for_coordinators(&keys.cluster, &id_of(coordinator.group().key()));
        let auth = AdminAuth::Token(keys::text(&own).into());
        of_member
            .set(PathRouter::coordinator(coordinator.clone(), auth, Some(own), platform).router());
        membership.leader.set_own(coordinator);
        self.spawn("votes", membership.clone().move_votes(self.answers.clone()));
        Ok(mode.failed().await)
    }

    async fn become_ready(&self, late: Vec<Disk>, founders: BTreeSet<String>) -> Result<()> {
        let (platform, settings, membership) = (&self.platform, &self.settings, &self.membership);
        let layout = membership.layout.lock().clone();
        self.repeat("registering the disks", || membership.register())
            .await;
        self.open_disks(late).await;

        let meta: Arc<dyn Metadata> = Arc::new(Remote(membership.leader.clone()));
        let objects = self.objects.get_or_init(|| {
            Objects::start(meta.clone(), self.disks.clone(), settings.objects.clone())
        });
        self.spawn(
            "failure domains",
            membership.clone().label_disks(objects.views()),
        );
        let disks = self.disks.clone();
        measure::nodes(&self.metrics, move || disks.nodes());
        let auth = Auth::UrlKey(UrlKeys::follow(meta.clone(), objects.views()));
        let parts = Parts {
            platform,
            objects,
            meta: meta.clone(),
            auth,
            settings: &settings.s3,
            writes_go_to: None,
            is_secret_with_data: settings.data_dir.join("secrets/cluster").exists(),
            metrics: &self.metrics,
        };
        let gateway = Gateway::new(parts, "the server starts");
        let access = MetricsAccess {
            token: settings
                .metrics
                .token
                .clone()
                .or(Some(self.keys.admin.clone())),
            ..settings.metrics.clone()
        };
        let admin = membership.leader.admin_router();
        self.routers
            .gateway
            .set(gateway.router(Some(&self.keys.admin), &access, |it| it.with_admin(admin)));

        let key = self
            .repeat("registering the keys", || self.keys_and_client_file(&*meta))
            .await;
        self.repeat("waiting for the other servers of --join", || {
            self.has_formed(objects, &founders)
        })
        .await;
        if !founders.is_empty() || !layout.disks.iter().any(|it| it.is_registered) {
            tokio::time::timeout(2 * PATIENCE, objects.until_ready(true))
                .await
                .ok();
        }
        // With too few disks for writes, reads still work.
        gateway.serve();
        let is_ready = || async {
            objects
                .not_ready()
                .map_or(Ok(()), |it| Err(anyhow::anyhow!(it)))
        };
        self.repeat("waiting to serve", is_ready).await;
        if !settings.buckets.is_empty() {
            let key = key.context(
                "KVFS_BUCKETS needs an access key: set KVFS_ROOT_USER and KVFS_ROOT_PASSWORD",
            )?;
            self.repeat("KVFS_BUCKETS", || {
                seed::buckets(platform, gateway.s3.clone(), key.clone(), &settings.buckets)
            })
            .await;
        }
        self.routers.ready.set(gateway.native.clone());
        write_ready_file(
            settings.ready_file.as_deref(),
            &format!("{}\n", self.addresses.0),
        )?;
        self.say_ready(&layout);
        Ok(())
    }

    /// Opens disks. Those that take long are opened in the background.
    async fn open_disks(&self, disks: Vec<Disk>) {
        let name = self.membership.book.own().name;
        let open =
            |disk: &Disk| tokio::spawn(self.disks.clone().open(names::of_disk(&name, disk.slot)));
        let tasks: Vec<_> = disks.iter().map(open).collect();
        tokio::time::timeout(PATIENCE, join_all(tasks)).await.ok();
    }

    /// Repeats a step of the start until it succeeds.
    async fn repeat<T, F: Future<Output = Result<T>>>(
        &self,
        name: &str,
        step: impl Fn() -> F,
    ) -> T {
        let begun = Instant::now();
        loop {
            match step().await {
                Ok(done) => return done,
                Err(_) if begun.elapsed() < PATIENCE => tokio::time::sleep(RETRY).await,
                Err(error) => {
                    self.waiting.set(format!("{name}: {error:#}"));
                    tokio::time::sleep(10 * RETRY).await;
                }
            }
        }
    }

    /// Fails until all `founders` have a disk in the cluster, and as many votes as they can get.
    async fn has_formed(&self, objects: &Objects, founders: &BTreeSet<String>) -> Result<()> {
        let view = objects.view();
        let is_there = |name: &&String| {
            view.nodes
                .iter()
                .any(|it| names::server(&it.addr) == Some(name) && it.incarnation.is_some())
        };
        if let Some(name) = founders.iter().find(|it| !is_there(it)) {
            anyhow::bail!("{name} has no disk yet");
        }
        if founders.len().min(self.settings.voters) >= 3 {
            let members = self.membership.leader.admin().coordinators().await?;
            anyhow::ensure!(
                members.iter().filter(|it| it.voter).count() >= 3,
                "they do not vote yet"
            );
        }
        Ok(())
    }

    /// Registers the access keys, and writes the file for commands. Returns a key of `admin`.
    async fn keys_and_client_file(&self, meta: &dyn Metadata) -> Result<Option<AccessKey>> {
        let (membership, front) = (&self.membership, &self.settings.s3.front);
        let first = s3_front::add_first_key(
            &membership.leader.admin(),
            &membership.home,
            &self.keys.access,
        )
        .await?;
        seed::root_key(membership, &self.settings).await?;
        let url_key = meta.url_keys().await?.into_iter().find(|key| key.primary);
        let url_key = url_key.context(
            "the keys are sealed with another cluster secret; set KVFS_OLD_CLUSTER_SECRET",
        )?;
        let file = ClientFile {
            endpoint: self.addresses.1.clone(),
            admin: None,
            secret: secret_text(&url_key.secret),
            kid: url_key.kid,
            admin_token: Some(keys::text(&self.keys.admin)),
            access_secret: first.clone(),
            region: front.region.clone(),
        };
        file.write(&membership.home.client_file())?;
        let root = self
            .settings
            .root
            .as_ref()
            .map(|it| (it.id.clone(), it.secret.clone()));
        let key = root.or(first.map(|secret| (access_key_id(&secret), secret)));
        Ok(key.map(|(id, secret)| AccessKey {
            id,
            secret: secret.into(),
            region: front.own_region().into(),
        }))
    }

    fn say_ready(&self, layout: &Layout) {
        let scheme = if self.settings.tls.is_some() {
            "https"
        } else {
            "http"
        };
        let (url, took) = (
            format!("{scheme}://{}", self.addresses.0),
            self.begun.elapsed().as_millis(),
        );
        println!(
            "kvfs is ready on {url} after {took} ms, as the server {}",
            layout.name
        );
        match &self.settings.root {
            Some(key) => println!("S3:       the access key is {}", key.id),
            None => println!("S3:       `kvfs keys env` prints an access key"),
        }
        if self.settings.s3.has_console {
            println!("console:  {url}/ui/");
        }
        if self
            .objects
            .get()
            .is_some_and(|it| it.view().nodes.len() == 1)
        {
            println!("data:     unprotected: one disk. Add a disk or a server for more copies");
        }
    }

    /// Stops everything. Returns whether the disk of the metadata must be checked.
    pub async fn close(&self) -> bool {
        let close = async |(stop, tasks): &(CancellationToken, TaskTracker)| {
            stop.cancel();
            tasks.close();
            tasks.wait().await;
        };
        close(&self.listeners[0]).await;
        self.loops.lock().abort_all();
        if let Some(objects) = self.objects.get() {
            tokio::time::timeout(PATIENCE, objects.close()).await.ok();
        }
        if let Some(group) = self.mode.get().and_then(CoordinatorMode::present) {
            group.hand_over().await;
        }
        close(&self.listeners[1]).await;
        if let Some(mode) = self.mode.get() {
            mode.close().await;
        }
        join_all(self.disks.nodes().iter().map(dn::Node::close)).await;
        self.mode.get().is_some_and(CoordinatorMode::is_poisoned)
    }
}

fn id_of(key: ClusterKey) -> String {
    format!("{:032x}", key.cluster)
}
