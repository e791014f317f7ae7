//! A cluster of production components, on simulated machines that can lose power at any time.
//!
//! The real components are the chunk store of `dn::Node`, `consensus::Group` with redb tables,
//! `coord::Coordinator` with all its loops, `objects::Objects` with its lease, and optionally the
//! HTTP between them. The disk, network, clock and entropy are simulated. Everything runs on the
//! caller's runtime, which must have one thread and paused time (see [`on_one_thread`]). Then time
//! advances only when all tasks wait.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use api::poison::Marker;
use api::rpc::Remote;
use api::{Clock, Disk, Entropy, Metadata, NodeDirectory};
use bootstrap::Secret;
use client::{Http, framed_metadata};
use consensus::{ConsensusError, Formation, FormationConfig, Group, Transport};
use coord::Coordinator;
use coord::HttpTransport;
use coord::seal::Sealer;
use datapath::Connect;
use domain::ChunkId;
use futures_util::future::BoxFuture;
use futures_util::future::try_join_all;
use objects::Objects;
use testkit::clock::SimClock;
use testkit::entropy::SeededEntropy;
use testkit::sim_disk::SimDisk;

use crate::coordinator_lines::RaftLines;
use crate::directory::Directory;
use crate::injected_bug::InjectedBug;
use crate::network::{Lines, Network};
use crate::options::Options;
use crate::power::{Power, Process};
use crate::process_id::ProcessId;
use crate::random::Random;
use crate::streams::{RemoteNodes, Streams};

/// Start time of the simulation.
pub const BEGIN_MS: u64 = 1_750_000_000_000;

/// Bytes that nodes keep free, so that a stamp can be written when the disk is full for chunks.
pub const NODE_RESERVE_BYTES: u64 = 16 << 10;

/// Timeout for starting a process. Recovery alone may wait for ten minutes.
const UP_WITHIN: Duration = Duration::from_secs(900);

/// Small segments, because the disks are in memory.
const SMALL_SEGMENTS: dn::SegmentSizes = dn::SegmentSizes {
    first: 16 << 10,
    largest: 256 << 10,
};

/// Why a process did not start.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BootError {
    /// It lost power during the start. Start it again.
    #[error("the process lost power during its start")]
    Cut,
    /// It failed to start without a power failure, which is an error.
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
    /// The same clock, to set it wrong.
    settable_clock: Arc<SimClock>,
    entropy: Arc<dyn Entropy>,
    secret: Secret,
}

impl Cluster {
    /// Creates a cluster whose machines are off and whose disks are empty.
    ///
    /// # Panics
    /// If called outside of a tokio runtime.
    pub fn new(options: Options) -> Self {
        let settable_clock = Arc::new(SimClock::new(BEGIN_MS));
        let clock: Arc<dyn Clock> = settable_clock.clone();
        let entropy: Arc<dyn Entropy> = Arc::new(SeededEntropy::new(options.seed));
        let secret = Secret::draw(&*entropy);
        let mut random = Random::new(options.seed);
        consensus::seed_elections(random.number());
        let recorder = &options.recorder;
        let machines = (0..options.gateways)
            .map(ProcessId::Gateway)
            .chain((0..options.coordinators).map(ProcessId::Coordinator))
            .chain((0..options.nodes).map(ProcessId::Node));
        let power = Power::new(machines, options.seed, options.disk_time, recorder.clone());
        let network = Network::new(random.number(), options.message_time, recorder.clone());
        Self(Arc::new(Parts {
            power,
            network,
            directory: Directory::new(&options, clock.clone(), &secret),
            options,
            clock,
            settable_clock,
            entropy,
            secret,
        }))
    }

    /// Creates a cluster and starts all processes.
    pub async fn start(options: Options) -> Result<Self, BootError> {
        let cluster = Self::new(options);
        cluster.restart().await?;
        Ok(cluster)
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

    /// Returns the object service of the first gateway, if it runs.
    pub fn objects(&self) -> Option<Objects> {
        self.gateway(0)
    }

    /// Returns the object service of a gateway, if it runs.
    pub fn gateway(&self, nth: usize) -> Option<Objects> {
        self.0.directory.gateway(nth)
    }

    /// Returns the first coordinator, if it runs.
    pub fn coordinator(&self) -> Option<Coordinator> {
        self.coordinator_at(0)
    }

    /// Returns a coordinator, if it runs and is a member of its group.
    pub fn coordinator_at(&self, nth: usize) -> Option<Coordinator> {
        self.0.directory.coordinator_itself(nth)
    }

    /// Returns the number of the coordinator that leads a majority, if there is one.
    pub fn leader(&self) -> Option<usize> {
        (0..self.0.options.coordinators).find(|nth| {
            self.coordinator_at(*nth)
                .is_some_and(|it| it.group().leads_a_majority())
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

    /// Returns the metadata as gateway `nth` reaches them.
    pub fn metadata(&self, nth: usize) -> Arc<dyn Metadata> {
        let who = ProcessId::Gateway(nth);
        if self.0.options.streams {
            let names = (0..self.0.options.coordinators).map(Directory::name_of_coordinator);
            Arc::new(framed_metadata(self.http(who), names.collect()))
        } else {
            Arc::new(Remote(self.lines(who)))
        }
    }

    /// Returns node `nth`, if it runs.
    pub fn node(&self, nth: usize) -> Option<dn::Node> {
        self.0.directory.node_itself(nth)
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
        for nth in 0..self.0.options.coordinators {
            let disk = self.0.power.disk(ProcessId::Coordinator(nth));
            disk.lie_about_sync(plant == Some(InjectedBug::CoordinatorForgetsSyncs));
        }
        for nth in 0..self.0.options.nodes {
            self.node_disk(nth)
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
        // Coordinators need each other to form a group.
        let coordinators = those(|who| matches!(who, ProcessId::Coordinator(_)));
        try_join_all(coordinators.map(|who| self.boot(who))).await?;
        for who in those(|who| matches!(who, ProcessId::Gateway(_))) {
            self.boot(who).await?;
        }
        Ok(())
    }

    /// Starts the process of a machine, which must not run.
    pub fn boot(&self, who: ProcessId) -> BoxFuture<'_, Result<(), BootError>> {
        Box::pin(async move {
            self.reap();
            if let ProcessId::Coordinator(_) = who {
                self.repair_disk(who)?;
            }
            let (process, disk) = self.0.power.boot(who);
            let started = async {
                match who {
                    ProcessId::Node(nth) => self.boot_node(nth, disk, &process).await,
                    ProcessId::Coordinator(nth) => self.boot_coordinator(nth, disk, &process).await,
                    ProcessId::Gateway(nth) => self.boot_gateway(nth).await,
                }
            };

            let outcome = tokio::time::timeout(UP_WITHIN, started).await;
            if process.is_over() {
                self.reap();
                return Err(BootError::Cut);
            }

            if outcome.is_ok() {
                self.record_start(who);
            }
            let outcome = outcome.unwrap_or_else(|_| Err(format!("not ready after {UP_WITHIN:?}")));
            outcome.map_err(|why| BootError::Broken(format!("{who:?} did not start: {why}")))
        })
    }

    /// Shuts all processes down cleanly: releases the lease and saves the tables.
    pub fn shut_down(&self) -> BoxFuture<'_, Result<(), BootError>> {
        Box::pin(async move {
            for nth in 0..self.0.options.gateways {
                if let Some(objects) = self.0.directory.remove_gateway(nth) {
                    objects.close().await;
                }
            }
            for nth in 0..self.0.options.coordinators {
                if let Some(coordinator) = self.0.directory.remove_coordinator(nth) {
                    let saved = coordinator.group().shutdown().await;
                    saved.map_err(|error| {
                        BootError::Broken(format!("the coordinator failed to stop: {error}"))
                    })?;
                }
            }
            for who in self.0.power.all() {
                self.kill(who);
            }
            Ok(())
        })
    }

    async fn boot_node(
        &self,
        nth: usize,
        disk: Arc<dyn api::Disk>,
        process: &Arc<Process>,
    ) -> Result<(), String> {
        let parts = &*self.0;
        let options = dn::Options {
            reserve_bytes: Some(NODE_RESERVE_BYTES),
            segments: parts.options.segments.then_some(SMALL_SEGMENTS),
            ..dn::Options::default()
        };

        let node = dn::Node::open(
            disk,
            parts.clock.clone(),
            parts.entropy.clone(),
            home(nth),
            options,
        )
        .await;
        let node = node.map_err(|error| error.to_string())?;
        let node = node.with_peers(self.nodes_for(ProcessId::Node(nth)));
        let router = dn::http::router(
            node.clone(),
            Some(parts.secret.clone()),
            parts.clock.clone(),
        );
        parts
            .directory
            .enter_node(nth, node, process.clone(), router);
        Ok(())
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

    /// Opens the metadata of a coordinator: alone, or as a member of a group.
    async fn open_group(
        &self,
        nth: usize,
        disk: Arc<dyn api::Disk>,
        settings: consensus::Settings,
        process: &Arc<Process>,
    ) -> Result<Group, ConsensusError> {
        let parts = &*self.0;
        if parts.options.coordinators == 1 {
            return Group::open(settings, disk, parts.clock.clone()).await;
        }

        let names = (0..parts.options.coordinators).map(Directory::name_of_coordinator);
        let who = ProcessId::Coordinator(nth);
        let transport: Arc<dyn Transport> = if parts.options.streams {
            Arc::new(HttpTransport::new(self.http(who)))
        } else {
            Arc::new(RaftLines {
                lines: self.lines(who),
                process: process.clone(),
            })
        };
        let formation = Formation::start(FormationConfig {
            settings,
            own: Directory::name_of_coordinator(nth),
            peers: names.collect(),
            transport,
            disk,
            clock: parts.clock.clone(),
            entropy: parts.entropy.clone(),
        })
        .await?;
        let directory = &parts.directory;
        directory.enter_formation(nth, formation.clone(), process.clone());
        formation.joined().await
    }

    async fn boot_coordinator(
        &self,
        nth: usize,
        disk: Arc<dyn api::Disk>,
        process: &Arc<Process>,
    ) -> Result<(), String> {
        let parts = &*self.0;
        let settings = consensus::Settings {
            log_keep_entries: parts.options.log_keep_entries,
            log_file_bytes: parts.options.log_file_bytes,
            table_cache_bytes: 8 << 20,
            ..consensus::Settings::simulated(META)
        };

        let group = self.open_group(nth, disk, settings, process).await;
        let group = group.map_err(|error| error.to_string())?;

        let who = ProcessId::Coordinator(nth);
        let lines = self.nodes_for(who);
        let mut settings = parts.options.coord.clone();
        settings.sealer = Sealer::new([parts.secret.expose()]);
        if settings.nodes.is_empty() {
            settings.nodes = (0..parts.options.nodes).map(Directory::name).collect();
        }

        let started = Coordinator::start(
            group.clone(),
            lines,
            parts.clock.clone(),
            parts.entropy.clone(),
            settings,
        )
        .await;
        let coordinator = match started {
            Ok(coordinator) => coordinator,
            Err(error) => {
                tokio::spawn(async move { drop(group.shutdown().await) });
                return Err(error.to_string());
            }
        };

        self.supervise(who, group.clone(), process.clone());
        let meta = Arc::new(coordinator.clone());
        let router = coord::http::rpc_router(meta);
        // A client waits for a slow commit only while the coordinator says that it leads.
        let health = coord::http::health_router(Arc::new(move || coord::http::Health {
            leads: group.leads_a_majority(),
            ..Default::default()
        }));
        let router = health.merge(parts.directory.guard(router));
        parts
            .directory
            .enter_coordinator(nth, coordinator, process.clone(), router);
        Ok(())
    }

    /// Does what an operator does after a failed sync of the coordinator's disk: reboots the
    /// machine and removes the marker.
    ///
    /// Also reboots if the coordinator was killed before it could write the marker. An operator
    /// would see the error in the kernel's log.
    fn repair_disk(&self, who: ProcessId) -> Result<(), BootError> {
        let disk = self.0.power.disk(who);
        if disk.sync_failed() {
            self.cut(&[who]);
        }
        if disk.is_down() {
            disk.restart();
        }
        let marker = Marker::of(Path::new(META));
        let removed = match marker.read(disk) {
            Some(_) => disk
                .remove(marker.path())
                .and_then(|()| disk.sync_dir(Path::new(META))),
            None => Ok(()),
        };

        removed.map_err(|error| BootError::Broken(format!("failed to remove the marker: {error}")))
    }

    /// Ends a coordinator's process when its storage fails, as in production.
    fn supervise(&self, who: ProcessId, group: Group, process: Arc<Process>) {
        let power = self.0.power.clone();
        tokio::spawn(async move {
            tokio::select! {
                biased;
                () = process.ended() => {}
                _ = group.failed() => if !process.is_over() { power.kill(who) },
            }
        });
    }

    async fn boot_gateway(&self, nth: usize) -> Result<(), String> {
        let lines = self.nodes_for(ProcessId::Gateway(nth));
        let settings = self.0.options.objects.clone();
        let objects = Objects::start(self.metadata(nth), lines, settings);
        self.0.directory.enter_gateway(nth, objects.clone());
        objects.until_ready(false).await;
        Ok(())
    }

    fn nodes_for(&self, who: ProcessId) -> Arc<dyn Connect> {
        if self.0.options.streams {
            Arc::new(RemoteNodes(self.http(who)))
        } else {
            Arc::new(self.lines(who))
        }
    }

    /// Returns a client for the present process of a machine.
    fn http(&self, who: ProcessId) -> Http {
        let parts = &*self.0;
        let streams = Streams {
            from: who,
            process: parts.power.process(who),
            network: parts.network.clone(),
            directory: Arc::downgrade(&parts.directory),
        };
        Http::new(
            Arc::new(streams),
            parts.clock.clone(),
            Some(parts.secret.share()),
        )
    }

    fn lines(&self, who: ProcessId) -> Lines {
        Lines::new(who, self.0.network.clone(), self.0.directory.clone())
    }

    /// Shuts down the components of processes that have ended.
    fn reap(&self) {
        let directory = &self.0.directory;
        for who in self.down() {
            match who {
                ProcessId::Gateway(nth) => drop(directory.remove_gateway(nth)),
                ProcessId::Node(nth) => directory.remove_node(nth),
                ProcessId::Coordinator(nth) => {
                    if let Some(formation) = directory.remove_formation(nth) {
                        tokio::spawn(async move { drop(formation.shutdown().await) });
                    }
                    if let Some(coordinator) = directory.remove_coordinator(nth) {
                        let group = coordinator.group().clone();
                        // This ends the loops. The group ends as well, because its disk rejects all
                        // access.
                        drop(coordinator);
                        tokio::spawn(async move { drop(group.shutdown().await) });
                    }
                }
            }
        }
    }
}

impl Drop for Parts {
    /// Breaks the cycle of references between components, connections and directory.
    fn drop(&mut self) {
        for nth in 0..self.options.gateways {
            self.directory.remove_gateway(nth);
        }
        for nth in 0..self.options.coordinators {
            self.directory.remove_coordinator(nth);
            self.directory.remove_formation(nth);
        }
        (0..self.options.nodes).for_each(|nth| self.directory.remove_node(nth));
    }
}

/// Directory of the coordinator.
pub const META: &str = "/meta";

/// Returns the directory of node `nth`.
pub fn home(nth: usize) -> PathBuf {
    Path::new("/data").join(format!("dn{}", nth + 1))
}

/// Runs `story` on one thread with paused time. All of its tasks have ended when this returns.
pub fn on_one_thread<T>(story: impl Future<Output = T>) -> T {
    let mut builder = tokio::runtime::Builder::new_current_thread();
    // Without a seed, `select!` and `watch` choose at random. `.cargo/config.toml` sets this flag.
    #[cfg(tokio_unstable)]
    builder.rng_seed(tokio::runtime::RngSeed::from_bytes(b"kvfs"));
    let runtime = builder.enable_time().start_paused(true).build();
    // Building a runtime without I/O cannot fail.
    runtime
        .expect("a runtime with only a timer")
        .block_on(story)
}
