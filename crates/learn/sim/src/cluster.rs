//! A cluster of production components, on simulated machines that can lose power at any time.
//!
//! Each process is started by [`server::start`], like a real one. The disk, network, clock and
//! entropy are simulated. Everything runs on the caller's runtime, which must have one thread and
//! paused time (see [`on_one_thread`]). Then time advances only when all tasks wait.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use api::rpc::Remote;
use api::{Metadata, NodeDirectory};
use bootstrap::Secret;
use client::Connector;
use coord::Coordinator;
use domain::ChunkId;
use futures_util::future::{BoxFuture, try_join_all};
use objects::Objects;
use platform::poison::Marker;
use platform::sync::Mutex;
use platform::{Clock, Disk, Entropy};
use server::{Config, DirectCalls, Exit, Handle, Platform};
use simio::clock::SimClock;
use simio::entropy::SeededEntropy;
use simio::sim_disk::SimDisk;

use crate::agreement::{self, Agreement, Expected};
use crate::brokers::SimBrokers;
use crate::configs;
pub use crate::configs::{META, NODE_RESERVE_BYTES, home};
use crate::coordinator_links::RaftLinks;
use crate::directory::Directory;
use crate::injected_bug::InjectedBug;
use crate::network::Network;
use crate::node_links::Links;
use crate::options::Options;
use crate::power::{Power, Process};
use crate::process_id::ProcessId;
use crate::random::Random;
use crate::streams::{Ports, Streams};

/// Start time of the simulation.
pub const BEGIN_MS: u64 = 1_750_000_000_000;

/// Timeout for starting a process. It is long because a start that includes a recovery may wait for
/// ten minutes.
const UP_WITHIN: Duration = Duration::from_secs(900);

/// Why a process did not start.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BootError {
    /// The machine lost power while the process was starting. Start the process again.
    #[error("the process lost power during its start")]
    Cut,
    /// The process failed to start without a power failure, which is an error.
    #[error("{0}")]
    Broken(String),
}

/// A cluster. Methods take `&self`, so that faults can occur while requests run. Clones refer to
/// the same cluster.
#[derive(Clone)]
pub struct Cluster(Arc<Parts>);

struct Parts {
    options: Options,
    power: Arc<Power>,
    network: Arc<Network>,
    directory: Arc<Directory>,
    clock: Arc<dyn Clock>,
    /// The same clock, with the methods that skew it.
    settable_clock: Arc<SimClock>,
    /// The clocks of the machines that do not use the shared clock.
    own_clocks: Mutex<BTreeMap<ProcessId, Arc<dyn Clock>>>,
    entropy: Arc<SeededEntropy>,
    agreement: Agreement,
    brokers: Arc<SimBrokers>,
    ports: Arc<Ports>,
    /// The settings for the next start of each machine.
    configs: Mutex<BTreeMap<ProcessId, Config>>,
    /// How each machine's last process ended, unless it was killed. The next start removes the
    /// entry.
    exits: Mutex<BTreeMap<ProcessId, Result<Exit, String>>>,
}

impl Cluster {
    /// Creates a cluster whose machines are off and whose disks are empty.
    ///
    /// # Panics
    /// If called outside of a tokio runtime.
    pub fn new(options: Options) -> Self {
        let settable_clock = Arc::new(SimClock::new(BEGIN_MS));
        let clock: Arc<dyn Clock> = settable_clock.clone();
        let seeded_entropy = Arc::new(SeededEntropy::new(options.seed));
        let entropy: Arc<dyn Entropy> = seeded_entropy.clone();
        let secret = Secret::generate(&*entropy);
        let mut random = Random::new(options.seed);
        consensus::seed_elections(random.number());
        let recorder = &options.recorder;
        let ports = Arc::new(Ports::default());
        let configs = options
            .machines()
            .map(|who| (who, configs::config(who, &options, &secret, &entropy)))
            .collect();
        let power = Power::new(
            options.machines(),
            options.seed,
            options.disk_time,
            recorder.clone(),
        );
        let network = Network::new(random.number(), options.message_time, recorder.clone());
        Self(Arc::new(Parts {
            power,
            network,
            directory: Directory::new(&options, ports.clone(), clock.clone(), &secret),
            options,
            clock,
            settable_clock,
            own_clocks: Mutex::default(),
            entropy: seeded_entropy,
            agreement: Agreement::default(),
            brokers: Arc::default(),
            ports,
            configs: Mutex::new(configs),
            exits: Mutex::default(),
        }))
    }

    /// Creates a cluster and starts all processes.
    pub async fn start(options: Options) -> Result<Self, BootError> {
        let cluster = Self::new(options);
        cluster.restart().await?;
        Ok(cluster)
    }

    /// Returns the message brokers that the gateways reach.
    pub fn brokers(&self) -> &SimBrokers {
        &self.0.brokers
    }

    /// Returns the settings.
    pub fn options(&self) -> &Options {
        &self.0.options
    }

    /// Returns the machines and their disks.
    pub fn power(&self) -> &Arc<Power> {
        &self.0.power
    }

    /// Returns the network.
    pub fn network(&self) -> &Arc<Network> {
        &self.0.network
    }

    /// Returns what the members of the Raft group have applied so far, and which have withdrawn.
    pub fn agreement(&self) -> &Agreement {
        self.0.inspect_all();
        &self.0.agreement
    }

    /// Lets all machines generate other ids from now on than the seed of the cluster would give.
    pub fn reseed_entropy(&self, seed: u64) {
        self.0.entropy.reseed(seed);
    }

    /// Returns connections for a client outside of the cluster. No fault of the network hits them.
    pub fn connector(&self) -> Arc<dyn Connector> {
        self.0.ports.clone()
    }

    /// Lets the machines reach a host outside of the cluster, such as another store. `host` returns
    /// the connector for a machine. No fault of the network hits these connections.
    pub fn add_host(
        &self,
        address: &str,
        host: impl Fn(ProcessId) -> Arc<dyn Connector> + Send + Sync + 'static,
    ) {
        let mut hosts = self.0.ports.hosts.lock();
        hosts.insert(address.into(), Arc::new(host));
    }

    /// Returns the number of reads about moves that gateways have sent by direct calls.
    pub fn reads_about_moves(&self) -> usize {
        self.0.directory.reads_about_moves.load(Ordering::Relaxed)
    }

    /// Changes the settings for the next start of a machine.
    pub fn configure(&self, who: ProcessId, change: impl FnOnce(&mut Config)) {
        self.0.configs.lock().entry(who).and_modify(change);
    }

    /// Returns the process of a machine, if it runs.
    pub fn handle(&self, who: ProcessId) -> Option<Handle> {
        self.0.directory.handle(who)
    }

    /// Returns how the last process of a machine ended, or `None` if it still runs or was killed.
    pub fn exit(&self, who: ProcessId) -> Option<Result<Exit, String>> {
        self.0.exits.lock().get(&who).cloned()
    }

    /// Returns the object service of the first gateway, if it runs.
    pub fn objects(&self) -> Option<Objects> {
        self.gateway(0)
    }

    /// Returns the object service of a gateway, if it runs.
    pub fn gateway(&self, nth: usize) -> Option<Objects> {
        self.handle(self.options().gateway_process(nth))?.objects()
    }

    /// Returns the first coordinator, if it runs.
    pub fn coordinator(&self) -> Option<Coordinator> {
        self.coordinator_at(0)
    }

    /// Returns a coordinator, if it runs and is a member of the Raft group.
    pub fn coordinator_at(&self, nth: usize) -> Option<Coordinator> {
        self.handle(self.options().coordinator_process(nth))?
            .coordinator()
    }

    /// Returns the number of the coordinator that leads a majority, if there is one.
    pub fn leader(&self) -> Option<usize> {
        (0..self.0.options.coordinators).find(|nth| {
            self.coordinator_at(*nth)
                .is_some_and(|coordinator| coordinator.group().leads_a_majority())
        })
    }

    /// Returns the clock of all machines.
    pub fn clock(&self) -> &Arc<dyn Clock> {
        &self.0.clock
    }

    /// Sets the wall clock of all machines ahead of the right time, or behind it.
    pub fn set_skew_ms(&self, skew_ms: i64) {
        self.0.settable_clock.set_skew_ms(skew_ms);
    }

    /// Gives one machine a clock that shows `wall_ms` now, from its next start on.
    pub fn set_clock(&self, who: ProcessId, wall_ms: u64) {
        self.0
            .own_clocks
            .lock()
            .insert(who, Arc::new(SimClock::new(wall_ms)));
    }

    /// Returns the metadata service, as gateway `nth` reaches it.
    ///
    /// # Panics
    /// If it does not run.
    pub fn metadata(&self, nth: usize) -> Arc<dyn Metadata> {
        let handle = self.handle(self.options().gateway_process(nth));
        handle
            .and_then(|handle| handle.metadata())
            .expect("the gateway runs")
    }

    /// Returns node `nth`, if it runs.
    pub fn node(&self, nth: usize) -> Option<dn::Node> {
        self.handle(ProcessId::Node(nth))?.nodes().pop()
    }

    /// Returns the disk of node `nth`.
    pub fn node_disk(&self, nth: usize) -> &SimDisk {
        self.0.power.disk(ProcessId::Node(nth))
    }

    /// Returns direct access to the files of node `nth`.
    ///
    /// # Panics
    /// If the node never ran.
    pub fn node_directory(&self, nth: usize) -> Box<dyn NodeDirectory> {
        let disk = Arc::new(self.node_disk(nth).clone());
        dn::directory::open(disk, &home(nth)).expect("the node has a directory")
    }

    /// Injects a bug, or removes it.
    pub fn plant(&self, plant: Option<InjectedBug>) {
        self.0.directory.plant(plant);
        if let Some(InjectedBug::CoordinatorForgetsSyncs | InjectedBug::NodesForgetSyncs) = plant {
            self.agreement().expect(Expected::SplitBrain);
        }
        let is_off = plant == Some(InjectedBug::NoFallback);
        self.0
            .options
            .objects
            .is_fallback_off
            .store(is_off, Ordering::Relaxed);
        for nth in 0..self.0.options.coordinators {
            let disk = self.0.power.disk(ProcessId::Coordinator(nth));
            disk.lie_about_sync(plant == Some(InjectedBug::CoordinatorForgetsSyncs));
        }
        let nodes = (0..self.0.options.nodes).map(ProcessId::Node);
        for who in nodes.chain((0..self.0.options.servers).map(ProcessId::Server)) {
            self.0
                .power
                .disk(who)
                .lie_about_sync(plant == Some(InjectedBug::NodesForgetSyncs));
        }
    }

    /// Cuts the power of all machines.
    pub fn power_cut(&self) {
        self.cut(&self.0.power.all());
    }

    /// Cuts the power of some machines.
    pub fn cut(&self, machines: &[ProcessId]) {
        self.0.power.cut(machines);
        self.reap();
    }

    /// Ends a process like `kill -9`.
    pub fn kill(&self, who: ProcessId) {
        self.0.power.kill(who);
        self.reap();
    }

    /// Returns the machines without a running process.
    pub fn down(&self) -> Vec<ProcessId> {
        self.0
            .power
            .all()
            .into_iter()
            .filter(|who| self.0.power.process(*who).is_over())
            .collect()
    }

    /// Starts all processes that do not run: nodes first, the gateway last. Returns when the
    /// gateway accepts writes.
    pub async fn restart(&self) -> Result<(), BootError> {
        self.reap();
        self.boot_all(&self.down()).await
    }

    /// Starts the processes of these machines: nodes first, gateways last.
    pub async fn boot_all(&self, machines: &[ProcessId]) -> Result<(), BootError> {
        let those = |wanted: fn(&ProcessId) -> bool| {
            let machines = machines.iter().copied();
            machines.filter(wanted)
        };
        for who in those(|who| matches!(who, ProcessId::Node(_))) {
            self.boot(who).await?;
        }
        // Start the coordinators concurrently, because none of them gets ready until the Raft group
        // has formed.
        let coordinators =
            those(|who| matches!(who, ProcessId::Coordinator(_) | ProcessId::Server(_)));
        try_join_all(coordinators.map(|who| self.boot(who))).await?;
        for who in those(|who| matches!(who, ProcessId::Gateway(_))) {
            self.boot(who).await?;
        }
        Ok(())
    }

    /// Starts the process of a machine, which must not run, and waits until it is ready.
    pub fn boot(&self, who: ProcessId) -> BoxFuture<'_, Result<(), BootError>> {
        Box::pin(async move {
            self.spawn(who)?;
            let ready = tokio::time::timeout(UP_WITHIN, self.until_ready(who)).await;
            ready.map_err(|_| {
                BootError::Broken(format!("{who} is not ready after {UP_WITHIN:?}"))
            })??;
            self.record_start(who);
            Ok(())
        })
    }

    /// Starts the process of a machine, without waiting for it.
    pub fn spawn(&self, who: ProcessId) -> Result<(), BootError> {
        self.reap();
        let config = self.0.configs.lock()[&who].clone();
        if config.coordinator.is_some() {
            self.prepare_disk(who, &config)
                .map_err(|error| BootError::Broken(format!("{who}: {error}")))?;
        }

        let (process, disk) = self.0.power.boot(who);
        let (handle, running) = server::start(config, self.platform(who, &process, disk));
        self.0.directory.enter(who, handle, process.clone());
        self.0.exits.lock().remove(&who);
        self.inspect_regularly(who, process.clone());

        let parts = Arc::downgrade(&self.0);
        process.spawn(async move {
            let exit = running.await.map_err(|error| format!("{error:#}"));
            if let Some(parts) = parts.upgrade() {
                Self(parts).supervise(who, exit);
            }
        });
        Ok(())
    }

    /// Stops a process like SIGTERM. Returns how it has ended.
    pub async fn stop(&self, who: ProcessId) -> Option<Result<Exit, String>> {
        self.0.inspect(who);
        self.handle(who)?.stop();
        self.0.power.process(who).ended().await;
        self.exit(who)
    }

    /// Stops all processes, the gateways first.
    pub async fn shut_down(&self) -> Result<(), BootError> {
        for who in self.0.power.all() {
            match self.stop(who).await {
                None | Some(Ok(Exit::Stopped)) => {}
                Some(exit) => return Err(BootError::Broken(format!("{who} ended with {exit:?}"))),
            }
        }
        Ok(())
    }

    /// Inspects the member of a machine until its process ends. The task waits only for a timer,
    /// because a channel would use up random numbers of the runtime, and so change the simulation.
    fn inspect_regularly(&self, who: ProcessId, process: Arc<Process>) {
        self.0.agreement.remove(who);
        let parts = Arc::downgrade(&self.0);
        tokio::spawn(async move {
            while !process.is_over() {
                if let Some(parts) = parts.upgrade() {
                    parts.inspect(who);
                }
                tokio::time::sleep(agreement::INSPECT_EVERY).await;
            }
        });
    }

    async fn until_ready(&self, who: ProcessId) -> Result<(), BootError> {
        // Loop, because a server can restart itself instead of exiting.
        while let Some(handle) = self.handle(who) {
            let process = self.0.power.process(who);
            tokio::select! {
                biased;
                () = process.ended() => self.reap(),
                _ = handle.until_ready() => return Ok(()),
            }
        }
        Err(match self.exit(who) {
            Some(Err(why)) => BootError::Broken(format!("{who} did not start: {why}")),
            _ => BootError::Cut,
        })
    }

    fn platform(&self, who: ProcessId, process: &Arc<Process>, disk: Arc<dyn Disk>) -> Platform {
        let parts = &*self.0;
        let streams = Arc::new(Streams {
            from: who,
            process: process.clone(),
            network: parts.network.clone(),
            ports: parts.ports.clone(),
        });
        let links = Links::new(who, parts.network.clone(), parts.directory.clone());
        let direct = DirectCalls {
            nodes: Arc::new(links.clone()),
            metadata: Arc::new(Remote(links.clone())),
            raft: Arc::new(RaftLinks {
                links,
                process: process.clone(),
            }),
        };

        let file_systems = parts.power.file_systems(who, process);
        let power = parts.power.clone();
        let process = process.clone();
        Platform {
            disk,
            disk_at: Arc::new(move |place| power.access(who, &process, place)),
            clock: parts
                .own_clocks
                .lock()
                .get(&who)
                .unwrap_or(&parts.clock)
                .clone(),
            entropy: parts.entropy.clone(),
            host_name: who.to_string(),
            file_systems,
            swap: admin_api::endpoints::responses::DiskSwap::Live,
            listeners: streams.clone(),
            tls: None,
            to_nodes: streams.clone(),
            to_sites: Some(streams.clone()),
            to_coords: streams,
            publisher: Some(parts.brokers.clone()),
            direct: (!parts.options.streams).then_some(direct),
        }
    }

    /// Handles the end of a process as the `kvfs` command does: restarts the process if it asks for
    /// that, and otherwise records its exit.
    fn supervise(&self, who: ProcessId, mut exit: Result<Exit, String>) {
        // Ignore the exit of a process that has already lost its power. Its errors are only a
        // consequence of that.
        if self.0.power.process(who).is_over() {
            return;
        }

        self.kill(who);
        if exit == Ok(Exit::Restart) {
            let Err(error) = self.spawn(who) else { return };
            exit = Err(error.to_string());
        }
        self.0.exits.lock().insert(who, exit);
    }

    /// Forgets the processes that have ended.
    fn reap(&self) {
        for who in self.down() {
            self.0.inspect(who);
            self.0.agreement.remove(who);
            self.0.directory.remove(who);
        }
    }

    /// Records that a process runs, and which chunks a node has.
    fn record_start(&self, who: ProcessId) {
        let recorder = &self.0.options.recorder;
        if !recorder.is_on() {
            return;
        }
        recorder.started_process(who);
        if let ProcessId::Node(nth) = who {
            recorder.found(who, &self.chunks_on(nth));
        }
    }

    /// Returns the chunks that are on a node's disk.
    pub fn chunks_on(&self, nth: usize) -> BTreeSet<ChunkId> {
        let disk = Arc::new(self.node_disk(nth).clone());
        let Ok(directory) = dn::directory::open(disk, &home(nth)) else {
            return BTreeSet::new(); // It never ran.
        };
        let buckets = (0..=u8::MAX).map(|bucket| directory.ids(bucket));
        buckets.flat_map(Result::unwrap_or_default).collect()
    }

    /// Does what an operator does before starting a process: mounts the disks of a server. After a
    /// failed sync, reboots the machine and removes the marker files that record the failure.
    ///
    /// Also reboots if the coordinator was killed after a failed sync, but before it could write
    /// the marker. A real operator would learn of that failure from the kernel's log.
    fn prepare_disk(&self, who: ProcessId, config: &Config) -> std::io::Result<()> {
        let disk = self.0.power.disk(who);
        if disk.sync_failed() {
            self.cut(&[who]);
        }
        if disk.is_down() {
            disk.restart();
        }
        for file in disk.files() {
            if let Some(dir) = file.parent().filter(|dir| Marker::of(dir).path() == file) {
                disk.remove(&file)?;
                disk.sync_dir(dir)?;
            }
        }
        // A test that exchanges disks mounts them by itself, and may leave a directory missing.
        let is_exchanged = |path: &Path| {
            let point = self.0.power.mounts(who).point_above(path);
            point.is_some_and(|point| disk.exists(&point))
        };
        let disks = config.disks.iter();
        let mut missing = disks.filter(|path| !disk.exists(path) && !is_exchanged(path));
        missing.try_for_each(|path| {
            disk.mount(path, None);
            platform::disk::make_dir(disk, path)
        })
    }
}

impl Parts {
    fn inspect(&self, who: ProcessId) {
        if let Some(group) = self.directory.handle(who).and_then(|handle| handle.group()) {
            self.agreement.inspect(who, &group);
        }
    }

    fn inspect_all(&self) {
        for who in self.power.all() {
            self.inspect(who);
        }
    }
}

impl Drop for Parts {
    /// Checks the members for the last time. Then breaks the reference cycle between the
    /// components, their connections and the registry of running processes.
    fn drop(&mut self) {
        if !std::thread::panicking() {
            self.inspect_all();
            self.agreement.conclude();
        }
        for who in self.power.all() {
            self.power.process(who).end();
            self.power.mounts(who).mend();
            self.directory.remove(who);
        }
        self.ports.hosts.lock().clear();
    }
}

/// Runs `story` on one thread with paused time. All of its tasks have ended when this returns.
///
/// # Panics
/// If a cluster of the story fails the checks of [`agreement`].
pub fn on_one_thread<T>(story: impl Future<Output = T>) -> T {
    // An earlier story on this thread may have panicked before its violations were taken.
    agreement::take_violations();
    let output = paused_runtime().block_on(story);
    let violations = agreement::take_violations();
    assert!(violations.is_empty(), "{}", violations.join("\n"));
    output
}

/// Returns the runtime of [`on_one_thread`].
pub fn paused_runtime() -> tokio::runtime::Runtime {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    // Without a seed, `select!` and `watch` choose at random, so a run could not be repeated.
    // `rng_seed` needs the flag `tokio_unstable`, which `.cargo/config.toml` sets.
    #[cfg(tokio_unstable)]
    builder.rng_seed(tokio::runtime::RngSeed::from_bytes(b"kvfs"));
    let runtime = builder.enable_time().start_paused(true).build();
    // Building a runtime without I/O cannot fail.
    runtime.expect("a runtime with only a timer")
}
