//! The test cluster: a coordinator, three data nodes in directories, and ways to inject faults.
//!
//! The disks are simulated, and the tests run on a paused clock.

use std::cell::Cell;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use admin_api::status::{ClusterStatus, NodeInfo};
use api::metadata::{Changed, MetaError};
use api::{ChunkError, ChunkStore, Metadata};
use bytes::Bytes;
use consensus::Group;
use coord::seal::Sealer;
use coord::{Coordinator, Settings};
use datapath::Connect;
use domain::change::{
    Change, NewBody, Outcome, Precondition, PutObject, Session, WrittenChunk, WrittenUnits,
};
use domain::level::holder;
use domain::record::{ChunkRef, ObjectName};
use domain::view::NodeView;
use domain::{BucketName, ChunkId, ClassId, Crc32c, LogPosition, NodeId, ObjectKey};
use platform::sync::Mutex;
use platform::{Clock, Disk};
use testkit::clock::SimClock;
use testkit::entropy::SeededEntropy;
use testkit::mem_chunk_store::{Fault, MemChunkStore};
use testkit::sim_disk::SimDisk;

/// Interval for polling a condition. It is half of the time between two probes.
pub const LOOK_EVERY: Duration = Duration::from_millis(50);

/// The node that runs at each address.
#[derive(Default)]
pub struct Machines(Mutex<BTreeMap<String, dn::Node>>);

impl Connect for Machines {
    fn connect(&self, node: &NodeView) -> Arc<dyn ChunkStore> {
        match self.0.lock().get(&node.addr) {
            Some(running) => Arc::new(running.for_caller(Some(node.generation), node.directory())),
            None => {
                let nobody = MemChunkStore::new(1);
                nobody.set_fault(Fault::Fail(ChunkError::Unreachable {
                    reason: "connection refused".into(),
                }));
                Arc::new(nobody)
            }
        }
    }
}

/// The cluster.
pub struct Cluster {
    pub coordinator: Coordinator,
    pub machines: Arc<Machines>,
    home: Home,
    disk: SimDisk,
}

/// The disk with the directories of all nodes, and the clock of all processes.
struct Home {
    files: SimDisk,
    clock: Arc<dyn Clock>,
}

/// The address of the nth data node.
pub fn addr(nth: u32) -> String {
    format!("dn{nth}:8080")
}

impl Cluster {
    /// Starts three registered nodes, and a coordinator that probes them often.
    pub async fn start() -> Self {
        Self::start_with(|settings| settings).await
    }

    /// Like [`Self::start`], with changed settings.
    pub async fn start_with(change: impl FnOnce(Settings) -> Settings) -> Self {
        let home = Home {
            files: SimDisk::new(0),
            clock: Arc::new(SimClock::new(1_750_000_000_000)),
        };
        let disk = SimDisk::new(1);
        let machines = Arc::new(Machines::default());
        for nth in 1..=3 {
            run_node(&machines, &home, &addr(nth), &nth.to_string(), 0).await;
        }
        let coordinator = start_coordinator(&disk, &machines, &home, change(settings())).await;
        let cluster = Self {
            coordinator,
            machines,
            home,
            disk,
        };

        // The coordinator may start before it has formatted the directories of all nodes.
        let are_formatted = |status: &ClusterStatus| {
            let mut nodes = status.nodes.iter();
            nodes.all(|node| node.incarnation.is_some())
        };
        cluster
            .until_status("all nodes are stamped", are_formatted)
            .await;
        cluster
    }

    /// Stops the coordinator and starts it on what it saved.
    pub async fn restart_coordinator(self, change: impl FnOnce(Settings) -> Settings) -> Self {
        let Self {
            coordinator,
            machines,
            home,
            disk,
        } = self;
        coordinator.group().shutdown().await.expect("saves");
        drop(coordinator);
        let coordinator = start_coordinator(&disk, &machines, &home, change(settings())).await;
        Self {
            coordinator,
            machines,
            home,
            disk,
        }
    }

    /// Takes an image of the coordinator's disk while it runs.
    pub fn image(&self) -> SimDisk {
        self.disk.image()
    }

    /// Starts a coordinator on an image, over the same data nodes.
    pub async fn start_image(&self, image: &SimDisk) -> Coordinator {
        start_coordinator(image, &self.machines, &self.home, settings()).await
    }

    /// Runs a node over directory `name` at `addr`.
    pub async fn run(&self, addr: &str, name: &str) {
        run_node(&self.machines, &self.home, addr, name, 0).await;
    }

    /// Like [`Self::run`], as if the node's disk was full.
    pub async fn run_full(&self, addr: &str, name: &str) {
        run_node(&self.machines, &self.home, addr, name, u64::MAX).await;
    }

    /// Ends the node at `addr`.
    pub fn stop(&self, addr: &str) {
        self.machines.0.lock().remove(addr);
    }

    /// Waits until no process uses directory `name`: a probe may hold the last handle of a node
    /// that was stopped.
    pub async fn until_unused(&self, name: &str) {
        let directory = self.directory(name);
        until("the directory is unlocked", || {
            self.files().lock(&directory).is_ok()
        })
        .await;
    }

    /// Where directory `name` is.
    pub fn directory(&self, name: &str) -> PathBuf {
        Path::new("/").join(name)
    }

    /// Returns the disk with the directories of the nodes.
    pub fn files(&self) -> &dyn Disk {
        &self.home.files
    }

    /// Returns the same disk, for injecting faults.
    pub fn disk_of_nodes(&self) -> &SimDisk {
        &self.home.files
    }

    /// Copies directory `from` to `to`, which must not be there.
    pub fn copy(&self, from: &str, to: &str) {
        self.copy_from(self, from, to);
    }

    /// Does the same with a directory of another cluster.
    pub fn copy_from(&self, other: &Self, from: &str, to: &str) {
        copy_tree(
            other.files(),
            &other.directory(from),
            self.files(),
            &self.directory(to),
        );
    }

    /// Formats the empty directory behind `addr` by hand.
    pub async fn format(&self, addr: &str, cluster_id: u128, node: NodeId) {
        let running = self.machines.0.lock()[addr].clone();
        running.format(cluster_id, 1, node).await.expect("formats");
    }

    /// Returns the number of chunks on the node at `addr`.
    pub fn chunks(&self, addr: &str) -> usize {
        self.machines.0.lock()[addr].pulse().0
    }

    /// Waits until the metadata has recorded a new regression counter for the node at `addr`, and
    /// the node's current number of starts. The leader keeps advancing that counter, so that older
    /// copies of the node's directory can be detected.
    pub async fn until_counter_advances(&self, addr: &str) {
        let running = self.machines.0.lock()[addr].clone();
        // Wait for two values, because the second is only issued after the first was recorded.
        for _ in 0..2 {
            let before = running.identity().expect("stamped").regression_counter;
            let after = || {
                running
                    .identity()
                    .is_some_and(|identity| identity.regression_counter > before)
            };
            self.until("a witness is handed out", addr, |_| after())
                .await;
        }
    }

    /// The node at `addr`, as operators see it.
    pub async fn node(&self, addr: &str) -> NodeInfo {
        let status = self.coordinator.status().await.expect("status");
        status
            .nodes
            .into_iter()
            .find(|node| node.addr == addr)
            .expect("registered")
    }

    /// Waits until `holds` is true for the status, and returns it. `what` names the condition.
    pub async fn until_status(
        &self,
        what: &str,
        holds: impl Fn(&ClusterStatus) -> bool,
    ) -> ClusterStatus {
        let deadline = tokio::time::Instant::now() + Duration::from_secs(30);
        loop {
            let status = self.coordinator.status().await.expect("status");
            if holds(&status) {
                return status;
            }
            assert!(
                tokio::time::Instant::now() < deadline,
                "timed out: {what}; {status:?}"
            );
            // waits: between two looks at the condition above, which has a deadline.
            tokio::time::sleep(LOOK_EVERY).await;
        }
    }

    /// Waits until `holds` is true for the node at `addr`, and returns it.
    pub async fn until(
        &self,
        what: &str,
        addr: &str,
        holds: impl Fn(&NodeInfo) -> bool,
    ) -> NodeInfo {
        let is_it = |node: &&NodeInfo| node.addr == addr;
        let is_so = |status: &ClusterStatus| status.nodes.iter().find(is_it).is_some_and(&holds);
        let status = self.until_status(what, is_so).await;
        let found = status.nodes.into_iter().find(|node| is_it(&node));
        found.expect("registered")
    }

    /// Waits until this number of chunks have too few good copies.
    pub async fn until_degraded(&self, count: u64) {
        let what = format!("{count} chunks are degraded");
        self.until_status(&what, |status| status.degraded == count)
            .await;
    }

    /// Asks `coordinator` for a new bucket.
    pub async fn create_bucket(
        &self,
        coordinator: &Coordinator,
        lease: LogPosition,
    ) -> Result<Changed, MetaError> {
        let session = Session {
            lease,
            request: 1,
            lowest: 1,
        };
        coordinator
            .change(
                session,
                Change::CreateBucket {
                    bucket: BucketName::parse("new").unwrap(),
                },
            )
            .await
    }

    /// Writes `count` chunks to all nodes, as one object.
    pub async fn write(&self, count: u32) {
        // The lease keeps the chunks from being deleted until they are recorded.
        let lease = self
            .coordinator
            .open_lease(&holder("test"))
            .await
            .expect("lease")
            .lease;
        let view = self.coordinator.view(0).await.expect("view");
        let mut written = Vec::new();
        for nth in 0..count {
            let bytes = Bytes::from(format!("chunk {nth}"));
            let chunk = ChunkRef {
                id: ChunkId::of(&bytes),
                length: bytes.len() as u32,
                crc: Crc32c::of(&bytes),
            };
            let mut responses = Vec::new();
            for node in &view.nodes {
                let stored = self
                    .machines
                    .connect(node)
                    .put(chunk.id, chunk.crc, bytes.clone())
                    .await
                    .expect("put");
                responses.push((node.id, stored.incarnation));
            }
            written.push(WrittenChunk {
                chunk,
                responses,
                quorum: 2,
                copies: 3,
            });
        }

        let change = Change::PutObject(PutObject {
            name: ObjectName {
                bucket: BucketName::parse("b").unwrap(),
                key: ObjectKey::parse(b"k").unwrap(),
            },
            make_bucket: true,
            when: Precondition::default(),
            size: written
                .iter()
                .map(|write| u64::from(write.chunk.length))
                .sum(),
            body: NewBody::Whole {
                class: ClassId::default(),
                units: WrittenUnits::Chunks(written),
            },
            etag: "e".into(),
            content_type: String::new(),
            user_metadata: vec![],
        });

        change_by(&self.coordinator, lease, change).await;
    }
}

/// Makes one change. Returns its log index.
pub async fn change(coordinator: &Coordinator, change: Change) -> (u64, Outcome) {
    let lease = coordinator
        .open_lease(&holder("test"))
        .await
        .expect("lease")
        .lease;
    change_by(coordinator, lease, change).await
}

/// Makes one change under a lease, and closes it.
async fn change_by(
    coordinator: &Coordinator,
    lease: LogPosition,
    change: Change,
) -> (u64, Outcome) {
    let session = Session {
        lease,
        request: 1,
        lowest: 1,
    };
    let changed = coordinator
        .change(session, change)
        .await
        .expect("acknowledged");
    coordinator.close_lease(lease).await.expect("closed");
    (changed.index, changed.outcome.expect("accepted"))
}

/// Waits until `holds`.
pub async fn until(what: &str, holds: impl Fn() -> bool) {
    let deadline = tokio::time::Instant::now() + Duration::from_secs(30);
    while !holds() {
        assert!(tokio::time::Instant::now() < deadline, "timed out: {what}");
        // waits: between two looks at the condition above, which has a deadline.
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// Returns settings that probe often, and advance the regression counters with every probe.
fn settings() -> Settings {
    Settings {
        nodes: (1..=3).map(addr).collect(),
        sealer: Sealer::new([&b"the secret of a cluster under test"[..]]),
        copies: 3,
        probe_every: 2 * LOOK_EVERY,
        regression_counter_every: Duration::ZERO,
        sweep_delay: Duration::ZERO,
        // Switch repairs off, because most tests check what is missing.
        repair_rate: 0,
        ..Settings::default()
    }
}

async fn start_coordinator(
    disk: &SimDisk,
    machines: &Arc<Machines>,
    home: &Home,
    settings: Settings,
) -> Coordinator {
    let clock = home.clock.clone();
    let group = open_group(disk, clock.clone()).await;
    Coordinator::start(group, machines.clone(), clock, entropy(), settings)
        .await
        .expect("starts")
}

/// Opens the group of one on `disk`, which may be empty.
pub async fn open_group(disk: &SimDisk, clock: Arc<dyn Clock>) -> Group {
    disk.create_dir_all("/kvfs".as_ref())
        .and_then(|()| disk.sync_dir("/".as_ref()))
        .expect("a directory");
    let settings = consensus::Settings::simulated("/kvfs/meta");
    let group = Group::open(settings, Arc::new(disk.clone()), clock).await;
    group.expect("opens")
}

async fn run_node(machines: &Machines, home: &Home, addr: &str, name: &str, reserve: u64) {
    let deadline = tokio::time::Instant::now() + Duration::from_secs(30);
    let options = dn::Options {
        reserve_bytes: Some(reserve),
        ..dn::Options::default()
    };

    machines.0.lock().remove(addr);
    let node = loop {
        match dn::Node::open(
            Arc::new(home.files.clone()),
            home.clock.clone(),
            entropy(),
            Path::new("/").join(name),
            options.clone(),
        )
        .await
        {
            Ok(node) => break node,
            // A probe may hold the last handle of the node that ran there.
            Err(error) => assert!(tokio::time::Instant::now() < deadline, "{error}"),
        }
        // waits: between two attempts, which have a deadline.
        tokio::time::sleep(LOOK_EVERY).await;
    };

    machines.0.lock().insert(addr.to_string(), node);
}

/// Returns a different random source for each process of a test, so that their ids differ.
fn entropy() -> Arc<SeededEntropy> {
    thread_local!(static SEED: Cell<u64> = const { Cell::new(0) });
    SEED.set(SEED.get() + 1);
    Arc::new(SeededEntropy::new(SEED.get()))
}

fn copy_tree(source: &dyn Disk, from: &Path, target: &dyn Disk, to: &Path) {
    if let Ok(names) = source.list(from) {
        target.create_dir_all(to).expect("a new directory");
        for name in names {
            copy_tree(source, &from.join(&name), target, &to.join(&name));
        }
    } else {
        let bytes = platform::disk::read(source, from).expect("a file");
        platform::disk::replace(target, to, &bytes).expect("copied");
    }
}
