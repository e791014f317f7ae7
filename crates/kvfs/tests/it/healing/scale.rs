//! The cost of inventory checks and placement scans for a coordinator with many records. An
//! inventory check compares a node's files with the metadata. A placement scan recomputes where
//! each chunk belongs after the nodes have changed. The data nodes are in memory.

use std::sync::Arc;
use std::time::Duration;

use admin_api::repair::DataState;
use admin_api::status::ClusterStatus;
use anyhow::{Context, Result, ensure};
use api::{ChunkStore, Metadata};
use bootstrap::{RealDisk, SystemClock, SystemEntropy};
use bytes::Bytes;
use consensus::Group;
use coord::{Coordinator, Settings};
use datapath::Connect;
use domain::change::{
    Change, NewBody, Precondition, PutObject, Session, WrittenChunk, WrittenUnits,
};
use domain::level::holder;
use domain::record::{ChunkRef, MAX_EXTENT_CHUNKS, ObjectName};
use domain::registry::NodeLabels;
use domain::view::{ClusterView, NodeView};
use domain::{BucketName, ChunkId, ClassId, Crc32c, LogPosition, ObjectKey};
use harness::report::{goal, number};
use harness::{Stopwatch, eventually_within, scenario};
use platform::Clock;
use testkit::mem_chunk_store::MemChunkStore;

const NODES: [&str; 2] = ["dn1:8080", "dn2:8080"];

/// Maximum processor time for an inventory check of all nodes.
const MAX_FOR_INVENTORY_CHECK: Duration = Duration::from_millis(500);

/// Processor time of a placement scan, for each record.
const MOST_FOR_RECORD: Duration = Duration::from_micros(5);

/// Share of a processor that the coordinator's background loops may take while there is nothing to
/// do.
const MOST_WHEN_IDLE: f64 = 0.01;

const DONE_WITHIN: Duration = Duration::from_secs(120);

#[test]
#[ignore = "soak test"]
fn inventory_checks_and_scans_handle_many_records_timed_soak() {
    scenario::run(&[], run());
}

async fn run() -> Result<()> {
    let home = tempfile::tempdir()?;
    let objects = 1000;
    let mut store = Store::start(home.path()).await?;
    for _ in 0..2 {
        store.fill(objects).await?;
        store.inventory_check().await?;
        store.lose_a_file().await?;
        store.scan().await?;
    }

    let (begun, before) = (Stopwatch::start(), processor_time()?);
    // waits: to measure what the loops take while nothing happens.
    tokio::time::sleep(Duration::from_secs(20)).await;
    let used = (processor_time()? - before).as_secs_f64() / begun.elapsed().as_secs_f64();
    goal(
        "share of a processor while there is nothing to do",
        format!("{:.2} %", used * 100.0),
        "at most 1 %",
        used <= MOST_WHEN_IDLE,
    );
    Ok(())
}

fn processor_time() -> Result<Duration> {
    harness::measure::processor_time(std::process::id())
}

/// Data nodes in memory.
struct Nodes([Arc<MemChunkStore>; 2]);

impl Connect for Nodes {
    fn connect(&self, node: &NodeView) -> Arc<dyn ChunkStore> {
        let nth = NODES.iter().position(|addr| *addr == node.addr);
        self.0[nth.unwrap_or_default()].clone()
    }
}

/// A coordinator with two nodes that both have all chunks, so that nothing has to move.
struct Store {
    coordinator: Coordinator,
    nodes: Arc<Nodes>,
    view: ClusterView,
    objects: u64,
}

impl Store {
    async fn start(home: &std::path::Path) -> Result<Self> {
        let clock: Arc<dyn Clock> = Arc::new(SystemClock::new());
        let node = |seed| Arc::new(MemChunkStore::new(seed));
        let nodes = Arc::new(Nodes([node(1), node(2)]));
        let group = consensus::Settings::new(home.join("meta"));
        let group = Group::open(group, Arc::new(RealDisk), clock.clone()).await?;
        let settings = Settings {
            nodes: NODES.map(String::from).to_vec(),
            copies: 2,
            lease_timeout: Duration::from_secs(3600),
            ..Settings::default()
        };
        let entropy = Arc::new(SystemEntropy);
        let coordinator = Coordinator::start(group, nodes.clone(), clock, entropy, settings);
        let coordinator = coordinator.await?;
        let are_in = |status: &ClusterStatus| {
            let mut nodes = status.nodes.iter();
            nodes.all(|node| node.incarnation.is_some())
        };
        until(&coordinator, "the nodes are in", are_in).await?;
        Ok(Self {
            view: coordinator.view(0).await?,
            coordinator,
            nodes,
            objects: 0,
        })
    }

    /// Stores more objects, each of [`MAX_EXTENT_CHUNKS`] chunks.
    async fn fill(&mut self, objects: u64) -> Result<()> {
        let lease = self.coordinator.open_lease(&holder("scale")).await?.lease;
        for nth in self.objects..self.objects + objects {
            let mut written = Vec::new();
            for chunk in 0..MAX_EXTENT_CHUNKS as u64 {
                let bytes = Bytes::from(format!("{nth}/{chunk}"));
                let chunk = ChunkRef {
                    id: ChunkId::of(&bytes),
                    length: bytes.len() as u32,
                    crc: Crc32c::of(&bytes),
                };
                let mut responses = Vec::new();
                for node in &self.view.nodes {
                    let put = self.nodes.connect(node);
                    let stored = put.put(chunk.id, chunk.crc, bytes.clone()).await?;
                    responses.push((node.id, stored.incarnation));
                }
                written.push(WrittenChunk {
                    chunk,
                    responses,
                    quorum: 2,
                    copies: 2,
                });
            }
            self.commit(lease, nth, written).await?;
        }
        self.coordinator.close_lease(lease).await?;
        self.objects += objects;
        until(&self.coordinator, "all is safe", is_safe).await
    }

    async fn commit(&self, lease: LogPosition, nth: u64, written: Vec<WrittenChunk>) -> Result<()> {
        let lengths = written.iter().map(|write| u64::from(write.chunk.length));
        let change = Change::PutObject(PutObject {
            name: ObjectName {
                bucket: BucketName::parse("scale")?,
                key: ObjectKey::parse(nth.to_string().as_bytes())?,
            },
            make_bucket: true,
            when: Precondition::default(),
            size: lengths.sum(),
            body: NewBody::Whole {
                class: ClassId::default(),
                units: WrittenUnits::Chunks(written),
            },
            etag: "e".into(),
            content_type: String::new(),
            user_metadata: vec![],
        });
        let session = Session {
            lease,
            request: nth + 1,
            lowest: nth + 1,
        };
        // While the tables are written, the disk can be busy for longer than a request waits. A
        // gateway repeats such a request, too.
        let attempt = || async { Ok(self.coordinator.change(session, change.clone()).await?) };
        eventually_within(DONE_WITHIN, "a change succeeds", attempt).await?;
        Ok(())
    }

    fn records(&self) -> u64 {
        self.objects * MAX_EXTENT_CHUNKS as u64
    }

    /// Runs an inventory check of all nodes while their files match the records.
    async fn inventory_check(&self) -> Result<()> {
        let before = processor_time()?;
        let mut bytes = 0;
        for node in &self.nodes.0 {
            for first in 0..=u8::MAX {
                bytes += size_of_val(&node.tally(first).await?[..]);
            }
        }
        let by_nodes = processor_time()? - before;

        let (before, lists) = (processor_time()?, self.lists());
        self.coordinator.delete_garbage().await;
        let used = (processor_time()? - before).saturating_sub(by_nodes);
        let lists = self.lists() - lists;
        ensure!(lists == 0, "{lists} lists of files were read");
        goal(
            &format!("an audit with {} records", self.records()),
            format!("{used:?} of processor time, {} KiB", bytes >> 10),
            format!("at most {MAX_FOR_INVENTORY_CHECK:?}"),
            used <= MAX_FOR_INVENTORY_CHECK,
        );
        Ok(())
    }

    /// Returns how often the files of a part of a directory were listed.
    fn lists(&self) -> u64 {
        self.nodes.0.iter().map(|node| node.lists()).sum()
    }

    /// Removes a file. The next inventory check must find that, and list only the files near it.
    async fn lose_a_file(&self) -> Result<()> {
        let (node, id) = (&self.nodes.0[0], ChunkId::of(b"0/0"));
        let held = node.stat(&[id]).await?;
        let held = held.first().context("the node has the file")?;
        node.delete(id, held.token).await?;
        let lists = self.lists();
        self.coordinator.delete_garbage().await;
        let lists = self.lists() - lists;
        until(&self.coordinator, "the file is created again", is_safe).await?;
        ensure!(!node.stat(&[id]).await?.is_empty(), "it is still missing");
        number(
            "a missing file is found and created again",
            format!("after {lists} lists of 1/256 of a node's files"),
        );
        // A periodic inventory check at the same time can read the same lists again.
        ensure!(lists <= 4, "{lists} lists were read");
        Ok(())
    }

    /// Changes a node's weight, so that the placement of all records is computed again.
    async fn scan(&self) -> Result<()> {
        let labels = NodeLabels {
            weight: Some(1 + u32::try_from(self.objects)?),
            ..NodeLabels::default()
        };
        let before = processor_time()?;
        let epoch = self.coordinator.status().await?.epoch;
        self.coordinator.label_node(NODES[0], &labels).await?;
        let is_over = |status: &ClusterStatus| status.epoch > epoch && is_safe(status);
        until(&self.coordinator, "all records are planned again", is_over).await?;
        let each = (processor_time()? - before) / u32::try_from(self.records())?;
        goal(
            &format!("a placement scan of {} records", self.records()),
            format!("{each:?} of processor time for each"),
            format!("at most {MOST_FOR_RECORD:?}"),
            each <= MOST_FOR_RECORD,
        );
        Ok(())
    }
}

fn is_safe(status: &ClusterStatus) -> bool {
    status.data.state == DataState::Safe && status.misplaced == 0
}

async fn until(
    coordinator: &Coordinator,
    what: &str,
    holds: impl Fn(&ClusterStatus) -> bool,
) -> Result<()> {
    eventually_within(DONE_WITHIN, what, || async {
        let status = coordinator.status().await?;
        ensure!(holds(&status), "{status:?}");
        Ok(())
    })
    .await
}
