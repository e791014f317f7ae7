//! Writes and reads chunks on nodes that fail, hang, return wrong bytes or are full.

use std::sync::Arc;
use std::time::Duration;

use api::{ChunkError, ChunkStore};
use bytes::Bytes;
use datapath::{LateAck, Nodes, Part, ReadError, WriteError, WriteRequest};
use domain::change::WrittenChunk;
use domain::record::{ChunkRef, RepairCause};
use domain::registry::NodeState;
use domain::stripe::Unit;
use domain::view::{ClusterView, Health, NodeView};
use domain::{ChunkId, ClassId, Crc32c, Incarnation, NodeId};
use platform::sync::watch;
use testkit::mem_chunk_store::{Fault, MemChunkStore};
use tokio::sync::mpsc;
use tokio::time::Instant;

use crate::InMemory;

const BYTES: &[u8] = b"the bytes of a chunk";

/// Nodes in memory, in the rendezvous order of the one chunk that is written.
struct Cluster {
    stores: Vec<Arc<MemChunkStore>>,
    nodes: Nodes,
    view: watch::Sender<Arc<ClusterView>>,
    late: mpsc::Sender<LateAck>,
    late_responses: mpsc::Receiver<LateAck>,
}

fn chunk() -> ChunkRef {
    ChunkRef {
        id: ChunkId::of(BYTES),
        length: BYTES.len() as u32,
        crc: Crc32c::of(BYTES),
    }
}

impl Cluster {
    /// Creates `count` nodes, numbered by their rank in the chunk's placement order, so node 0 is
    /// the first choice.
    async fn new(count: u32) -> Self {
        let names: Vec<_> = (0..count)
            .map(|number| format!("dn{number}:8080"))
            .collect();
        let order = domain::placement::order(&chunk().id.to_hex(), &names);
        let mut nodes = Vec::new();
        let mut stores = Vec::new();
        for (place, &name) in order.iter().enumerate() {
            let id = NodeId(place as u32);
            let store = Arc::new(MemChunkStore::formatted(id, place as u64 + 1));
            let identity = store.status().await.unwrap().identity.unwrap();
            stores.push(store);
            nodes.push(NodeView {
                id,
                name: names[name].clone(),
                addr: names[name].clone(),
                incarnation: Some(identity.incarnation),
                boot: 0,
                state: NodeState::In,
                health: Health::Up,
                generation: 1,
                domain: String::new(),
                class: ClassId::default(),
                weight: 1,
            });
        }

        let (view, receiver) = watch::channel(Arc::new(ClusterView {
            nodes,
            ..Default::default()
        }));
        let (late, late_responses) = mpsc::channel(16);
        let nodes = Nodes::new(receiver, Arc::new(InMemory(stores.clone())));
        Self {
            stores,
            nodes,
            view,
            late,
            late_responses,
        }
    }

    fn fault(&self, node: usize, fault: Fault) {
        self.stores[node].set_fault(fault);
    }

    fn health(&self, node: usize, health: Health) {
        self.view
            .send_modify(|view| Arc::make_mut(view).nodes[node].health = health);
    }

    async fn write(&self, quorum: u8) -> Result<WrittenChunk, WriteError> {
        let bytes = Bytes::from_static(BYTES);
        let (reservation, hold) = (Arc::new(()), Arc::new(()));
        let request = WriteRequest {
            chunk: chunk(),
            class: ClassId(0),
            bytes,
            copies: 3,
            quorum,
            domains: quorum,
            reservation,
            hold,
        };
        self.nodes.write(request, &self.late).await
    }

    async fn read(&self, holders: &[u32]) -> (Result<Bytes, ReadError>, Vec<(u32, RepairCause)>) {
        self.read_part(holders, Part::Whole).await
    }

    async fn read_part(
        &self,
        holders: &[u32],
        part: Part,
    ) -> (Result<Bytes, ReadError>, Vec<(u32, RepairCause)>) {
        let holders: Vec<_> = holders.iter().copied().map(NodeId).collect();
        let mut bad = Vec::new();
        let read = self.nodes.read(&chunk(), &holders, &part, &mut bad).await;
        (
            read,
            bad.into_iter()
                .map(|copy| (copy.node.0, copy.cause))
                .collect(),
        )
    }
}

fn holders(written: &WrittenChunk) -> Vec<u32> {
    let mut nodes: Vec<_> = written.responses.iter().map(|(node, _)| node.0).collect();
    nodes.sort_unstable();
    nodes
}

#[tokio::test(start_paused = true)]
async fn a_chunk_goes_to_the_first_three_in_rendezvous_order() {
    let cluster = Cluster::new(5).await;
    assert_eq!(holders(&cluster.write(2).await.unwrap()), [0, 1, 2]);
}

#[tokio::test(start_paused = true)]
async fn a_node_that_fails_is_replaced_by_the_next() {
    let cluster = Cluster::new(5).await;
    cluster.fault(
        0,
        Fault::Fail(ChunkError::Unreachable {
            reason: "refused".into(),
        }),
    );
    cluster.fault(
        1,
        Fault::Fail(ChunkError::Disk {
            reason: "broken".into(),
        }),
    );
    assert_eq!(holders(&cluster.write(2).await.unwrap()), [2, 3, 4]);
}

#[tokio::test(start_paused = true)]
async fn copy_in_this_process_is_read_first_unless_its_node_is_down() {
    let cluster = Cluster::new(3).await;
    cluster.stores[2].set_local();
    // No node has the chunk, so the reports show the order.
    let order =
        async || Vec::from_iter(cluster.read(&[0, 1, 2]).await.1.iter().map(|entry| entry.0));
    assert_eq!(order().await, [2, 0, 1]);
    cluster.health(2, Health::Down);
    assert_eq!(order().await, [0, 1, 2]);
}

#[tokio::test(start_paused = true)]
async fn down_nodes_are_the_last_resort_of_a_write() {
    let cluster = Cluster::new(4).await;
    cluster.health(0, Health::Down);
    assert_eq!(holders(&cluster.write(2).await.unwrap()), [1, 2, 3]);
    (1..3).for_each(|node| {
        cluster.fault(
            node,
            Fault::Fail(ChunkError::Disk {
                reason: "broken".into(),
            }),
        )
    });

    assert_eq!(
        holders(&cluster.write(2).await.unwrap()),
        [0, 3],
        "better there than nowhere"
    );
}

#[tokio::test(start_paused = true)]
async fn hanging_node_delays_a_write_briefly_and_acks_late() {
    let mut cluster = Cluster::new(3).await;
    cluster.fault(1, Fault::Slow(Duration::from_millis(400)));
    let begun = Instant::now();
    assert_eq!(holders(&cluster.write(2).await.unwrap()), [0, 2]);
    assert!(
        begun.elapsed() <= Duration::from_millis(50),
        "no longer than the extra wait: {:?}",
        begun.elapsed()
    );
    let late = cluster
        .late_responses
        .recv()
        .await
        .expect("the response still comes");
    assert_eq!(
        (late.replica.node, late.replica.shard.unit),
        (NodeId(1), Unit::Chunk(chunk().id))
    );
}

#[tokio::test(start_paused = true)]
async fn node_that_is_always_late_is_not_waited_for() {
    let mut cluster = Cluster::new(3).await;
    cluster.fault(1, Fault::Slow(Duration::from_millis(80)));
    cluster.write(2).await.unwrap();
    cluster
        .late_responses
        .recv()
        .await
        .expect("now its usual time is known");
    let begun = Instant::now();
    assert_eq!(holders(&cluster.write(2).await.unwrap()), [0, 2]);
    assert_eq!(
        begun.elapsed(),
        Duration::ZERO,
        "its response would not come within the wait"
    );
    cluster
        .late_responses
        .recv()
        .await
        .expect("the response still comes");
}

#[tokio::test(start_paused = true)]
async fn write_without_a_quorum_adds_nodes_for_hanging_ones() {
    let cluster = Cluster::new(5).await;
    cluster.fault(0, Fault::Hang);
    cluster.fault(1, Fault::Hang);
    let begun = Instant::now();
    assert_eq!(holders(&cluster.write(2).await.unwrap())[..2], [2, 3]);
    assert!(
        begun.elapsed() < Duration::from_secs(1),
        "{:?}",
        begun.elapsed()
    );
}

#[tokio::test(start_paused = true)]
async fn only_received_acks_count() {
    let cluster = Cluster::new(3).await;
    cluster.fault(0, Fault::LoseResponses);
    cluster.fault(1, Fault::LoseResponses);
    let write = tokio::time::timeout(Duration::from_secs(60), cluster.write(2)).await;
    assert!(
        write.is_err(),
        "one response is no quorum, however long one waits: {write:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn too_few_nodes_is_a_distinct_error() {
    let cluster = Cluster::new(3).await;
    let all = |fault: &Fault| (0..2).for_each(|node| cluster.fault(node, fault.clone()));
    all(&Fault::Fail(ChunkError::Disk {
        reason: "broken".into(),
    }));
    assert!(matches!(
        cluster.write(2).await,
        Err(WriteError::QuorumShort {
            acknowledged: 1,
            quorum: 2,
            ..
        })
    ));
    all(&Fault::Fail(ChunkError::Full {
        free_bytes: 1,
        reserve_bytes: 2,
        free_inodes: 9,
        reserve_inodes: 0,
    }));
    assert!(matches!(
        cluster.write(2).await,
        Err(WriteError::Full { .. })
    ));
    all(&Fault::Fail(ChunkError::Busy));
    let begun = Instant::now();
    assert!(matches!(
        cluster.write(2).await,
        Err(WriteError::Busy { .. })
    ));
    assert!(
        begun.elapsed() >= Duration::from_secs(5),
        "a busy node is asked again for a while"
    );
    assert!(
        cluster.write(1).await.is_ok(),
        "one is enough for who wants one"
    );
}

#[tokio::test(start_paused = true)]
async fn reads_skip_and_report_bad_copies() {
    let cluster = Cluster::new(3).await;
    cluster.write(3).await.unwrap();
    let (read, bad) = cluster.read(&[0, 1, 2]).await;
    assert_eq!((read.unwrap(), bad), (Bytes::from_static(BYTES), vec![]));
    for (fault, cause) in [
        (Fault::WrongBytes, RepairCause::Damaged),
        (
            Fault::Fail(ChunkError::Missing { id: chunk().id }),
            RepairCause::Absent,
        ),
    ] {
        cluster.fault(0, fault.clone());
        cluster.fault(1, fault);
        let (read, bad) = cluster.read(&[0, 1, 2]).await;
        assert_eq!(read.unwrap(), BYTES);
        assert!(
            bad.iter().all(|(node, found)| *node < 2 && *found == cause),
            "{bad:?}"
        );
        for range in [0..1, 4..9] {
            let bytes = &BYTES[range.start as usize..range.end as usize];
            let (part, _) = cluster.read_part(&[0, 1, 2], Part::Range(range)).await;
            assert_eq!(part.unwrap(), bytes);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn corrupt_bytes_are_never_returned() {
    let cluster = Cluster::new(3).await;
    cluster.write(3).await.unwrap();
    (0..3).for_each(|node| cluster.fault(node, Fault::WrongBytes));
    let (read, bad) = cluster.read(&[0, 1, 2]).await;
    assert!(
        matches!(read, Err(ReadError::Unreadable { .. })),
        "{read:?}"
    );
    assert_eq!(bad.len(), 3);
    let holders = [NodeId(0), NodeId(1), NodeId(2)];
    assert!(
        cluster
            .nodes
            .read_agreeing(&chunk(), &holders, 2, &mut vec![])
            .await
            .is_err()
    );
}

#[tokio::test(start_paused = true)]
async fn unreadable_copy_is_reported_only_if_another_one_is_good() {
    let cluster = Cluster::new(3).await;
    cluster.write(3).await.unwrap();
    let reason = "Input/output error".into();
    cluster.fault(0, Fault::Fail(ChunkError::Disk { reason }));
    assert_eq!(cluster.read(&[0, 1]).await.1, [(0, RepairCause::Damaged)]);
    assert_eq!(cluster.read(&[0]).await.1, []);
}

#[tokio::test(start_paused = true)]
async fn moved_copies_are_distinguished_from_damaged_ones() {
    let cluster = Cluster::new(3).await;
    let (read, _) = cluster.read(&[0, 1, 2]).await;
    assert_eq!(read, Err(ReadError::AllMissing { chunk: chunk().id }));
    cluster.fault(
        1,
        Fault::Fail(ChunkError::Disk {
            reason: "broken".into(),
        }),
    );
    let (read, _) = cluster.read(&[0, 1, 2]).await;
    assert!(
        matches!(read, Err(ReadError::Unreadable { .. })),
        "{read:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn stopped_node_delays_only_the_first_read() {
    let cluster = Cluster::new(3).await;
    cluster.write(3).await.unwrap();
    cluster.fault(0, Fault::Hang);
    cluster.fault(1, Fault::Hang);
    let begun = Instant::now();
    let (read, _) = cluster.read(&[0, 1, 2]).await;
    assert_eq!(read.unwrap(), BYTES);
    assert!(
        begun.elapsed() <= Duration::from_millis(110),
        "two silences of 50 ms: {:?}",
        begun.elapsed()
    );
    let begun = Instant::now();
    for _ in 0..100 {
        cluster.read(&[0, 1, 2]).await.0.unwrap();
    }
    assert!(
        begun.elapsed() < Duration::from_millis(60),
        "the others are asked first now: {:?}",
        begun.elapsed()
    );
}

/// Regression test: a large chunk takes longer than 50 ms when its node is busy, and was then
/// needlessly read from another node as well.
#[tokio::test(start_paused = true)]
async fn node_that_still_sends_is_not_silent() {
    let cluster = Cluster::new(3).await;
    let bytes = Bytes::from(vec![7; 1 << 20]);
    let chunk = ChunkRef {
        id: ChunkId::of(&bytes),
        length: 1 << 20,
        crc: Crc32c::of(&bytes),
    };

    for store in &cluster.stores {
        store.put(chunk.id, chunk.crc, bytes.clone()).await.unwrap();
    }
    (0..3).for_each(|node| cluster.fault(node, Fault::Trickle(Duration::from_millis(400))));
    let holders = [NodeId(0), NodeId(1), NodeId(2)];
    cluster
        .nodes
        .read(&chunk, &holders, &Part::Whole, &mut vec![])
        .await
        .unwrap();
    let asked = cluster
        .stores
        .iter()
        .filter(|store| store.pieces_received() > 0)
        .count();
    assert_eq!((asked, cluster.nodes.slow_nodes()), (1, 0));

    // If a node stops in the middle of a reply, the read moves on to another node.
    let before: Vec<_> = cluster
        .stores
        .iter()
        .map(|store| store.pieces_received())
        .collect();
    let begun = Instant::now();
    let mut bad = Vec::new();
    let read = cluster.nodes.read(&chunk, &holders, &Part::Whole, &mut bad);
    let stop = async {
        // waits: the clock is paused; the node has begun to send.
        tokio::time::sleep(Duration::from_millis(105)).await;
        for (store, before) in cluster.stores.iter().zip(before) {
            let sends = store.pieces_received() > before;
            store.set_fault(if sends { Fault::Hang } else { Fault::None });
        }
    };

    let (read, ()) = tokio::join!(read, stop);
    assert_eq!(read.unwrap(), bytes);
    assert!(
        begun.elapsed() <= Duration::from_millis(210),
        "two looks of 50 ms each: {:?}",
        begun.elapsed()
    );
}

#[tokio::test(start_paused = true)]
async fn a_node_that_responds_to_probes_again_is_used_again() {
    let cluster = Cluster::new(1).await;
    cluster.write(1).await.unwrap();
    cluster.fault(0, Fault::Hang);
    let (read, _) = cluster.read(&[0]).await;
    assert!(read.is_err(), "no other node has it");
    cluster.fault(0, Fault::None);
    assert_eq!(
        cluster.read(&[0]).await.0.unwrap(),
        BYTES,
        "asked last is still asked"
    );
}

#[tokio::test(start_paused = true)]
async fn a_read_quorum_reads_that_many_good_copies() {
    let cluster = Cluster::new(4).await;
    cluster.write(3).await.unwrap();
    let holders: Vec<_> = (0..3).map(NodeId).collect();
    let mut bad = Vec::new();
    assert_eq!(
        cluster
            .nodes
            .read_agreeing(&chunk(), &holders, 3, &mut bad)
            .await
            .unwrap(),
        BYTES
    );
    cluster.fault(0, Fault::WrongBytes);
    assert_eq!(
        cluster
            .nodes
            .read_agreeing(&chunk(), &holders, 2, &mut bad)
            .await
            .unwrap(),
        BYTES
    );
    let short = cluster
        .nodes
        .read_agreeing(&chunk(), &holders, 3, &mut bad)
        .await;
    assert!(
        matches!(
            short,
            Err(ReadError::Unreadable {
                found: 2,
                wanted: 3,
                ..
            })
        ),
        "{short:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn acks_contain_the_incarnation_of_the_node() {
    let cluster = Cluster::new(3).await;
    let known: Vec<Incarnation> = cluster
        .view
        .get()
        .nodes
        .iter()
        .filter_map(|node| node.incarnation)
        .collect();
    for (node, incarnation) in cluster.write(3).await.unwrap().responses {
        assert_eq!(incarnation, known[node.0 as usize]);
    }
}

#[tokio::test(start_paused = true)]
async fn replacement_node_is_in_the_rack_of_the_failed_one() {
    let cluster = Cluster::new(6).await;
    let label = |racks: [&str; 6]| {
        cluster.view.send_modify(|view| {
            let nodes = &mut Arc::make_mut(view).nodes;
            nodes
                .iter_mut()
                .zip(racks)
                .for_each(|(node, rack)| node.domain = rack.into());
        });
    };

    label(["a", "a", "a", "b", "c", "b"]);
    assert_eq!(holders(&cluster.write(3).await.unwrap()), [0, 3, 4]);
    cluster.fault(
        3,
        Fault::Fail(ChunkError::Disk {
            reason: "broken".into(),
        }),
    );
    assert_eq!(
        holders(&cluster.write(3).await.unwrap()),
        [0, 4, 5],
        "5 is the other node of rack b"
    );
    cluster.health(0, Health::Down);
    assert_eq!(
        holders(&cluster.write(3).await.unwrap()),
        [1, 4, 5],
        "a rack is there as long as one of its nodes is"
    );
}

#[tokio::test(start_paused = true)]
async fn other_classes_replace_nodes_of_the_preferred_class() {
    let cluster = Cluster::new(6).await;
    cluster.view.send_modify(|view| {
        Arc::make_mut(view)
            .nodes
            .iter_mut()
            .skip(2)
            .for_each(|node| node.class = ClassId(1));
    });

    let write = async || {
        let bytes = Bytes::from_static(BYTES);
        let (reservation, hold) = (Arc::new(()), Arc::new(()));
        let request = WriteRequest {
            chunk: chunk(),
            class: ClassId(1),
            bytes,
            copies: 3,
            quorum: 2,
            domains: 2,
            reservation,
            hold,
        };
        holders(&cluster.nodes.write(request, &cluster.late).await.unwrap())
    };

    assert_eq!(write().await, [2, 3, 4]);
    cluster.fault(
        3,
        Fault::Fail(ChunkError::Disk {
            reason: "broken".into(),
        }),
    );
    cluster.health(4, Health::Down);
    assert_eq!(
        write().await,
        [0, 2, 5],
        "a node of another class that responds before one of the class that does not"
    );
}

/// Three machines with two disks each. Nodes 0 and 1 are in `a`, 2 and 3 in `b`, 4 and 5 in `c`.
async fn three_machines() -> Cluster {
    let cluster = Cluster::new(6).await;
    cluster.view.send_modify(|view| {
        for (node, domain) in Arc::make_mut(view).nodes.iter_mut().zip("aabbcc".chars()) {
            node.domain = domain.into();
        }
    });
    cluster
}

#[tokio::test(start_paused = true)]
async fn two_disks_of_one_domain_wait_for_a_slow_domain() {
    let cluster = three_machines().await;
    for node in [2, 3] {
        cluster.fault(node, Fault::Slow(Duration::from_secs(3)));
        cluster.fault(node + 2, Fault::Hang);
        cluster.health(node + 2, Health::Down);
    }
    // The second time, the gateway knows that these nodes are slow.
    for _ in 0..2 {
        let holders = holders(&cluster.write(2).await.unwrap());
        assert!(holders.contains(&2) || holders.contains(&3), "{holders:?}");
    }
}

#[tokio::test(start_paused = true)]
async fn one_domain_is_enough_only_if_the_others_are_down() {
    let cluster = three_machines().await;
    let reason = "refused".to_string();
    for node in 2..6 {
        let reason = reason.clone();
        cluster.fault(node, Fault::Fail(ChunkError::Unreachable { reason }));
    }
    let refused = cluster.write(2).await;
    assert!(matches!(refused, Err(WriteError::QuorumShort { .. })));

    let verdict = async {
        // waits: the clock is paused; the coordinator needs this long.
        tokio::time::sleep(Duration::from_secs(6)).await;
        (2..6).for_each(|node| cluster.health(node, Health::Down));
    };
    let (written, ()) = tokio::join!(cluster.write(2), verdict);
    assert_eq!(holders(&written.unwrap()), [0, 1]);
}

#[tokio::test(start_paused = true)]
async fn copy_that_is_not_recorded_yet_can_be_read() {
    let cluster = Cluster::new(9).await;
    let written = cluster.write(3).await.unwrap();
    let recorded: Vec<_> = written.responses[..2]
        .iter()
        .map(|(node, _)| *node)
        .collect();
    for node in &recorded {
        cluster.fault(node.0 as usize, Fault::Hang);
    }
    let chunk = chunk();
    let read = cluster
        .nodes
        .read_unrecorded(&chunk, ClassId(0), &recorded, &Part::Whole);
    assert_eq!(read.await.as_deref(), Some(BYTES));
}

#[tokio::test(start_paused = true)]
async fn extra_puts_are_limited_for_a_write_and_for_a_gateway() {
    for (writes, extra) in [(1, 2), (100, 64)] {
        let mut cluster = Cluster::new(60).await;
        (cluster.late, cluster.late_responses) = mpsc::channel(10_000);
        (0..60).for_each(|node| cluster.fault(node, Fault::Slow(Duration::from_millis(4200))));
        let written = futures_util::future::join_all((0..writes).map(|_| cluster.write(2))).await;
        // waits: the clock is paused; the extra puts end.
        tokio::time::sleep(Duration::from_secs(10)).await;
        let early: usize = written
            .into_iter()
            .map(|chunk| chunk.unwrap().responses.len())
            .sum();
        assert_eq!(early + cluster.late_responses.len(), 3 * writes + extra);
    }
}

#[tokio::test(start_paused = true)]
async fn write_at_its_limit_replaces_nodes_that_are_down() {
    let cluster = Cluster::new(9).await;
    (0..5).for_each(|node| cluster.fault(node, Fault::Hang));
    let verdict = async {
        // waits: the clock is paused; the coordinator needs this long.
        tokio::time::sleep(Duration::from_secs(6)).await;
        (0..5).for_each(|node| cluster.health(node, Health::Down));
    };
    let (written, ()) = tokio::join!(cluster.write(2), verdict);
    assert_eq!(holders(&written.unwrap()), [5, 6, 7]);
}

#[tokio::test(start_paused = true)]
async fn write_that_lacks_a_domain_asks_no_disk_in_the_others() {
    let cluster = three_machines().await;
    (4..6).for_each(|node| cluster.fault(node, Fault::Slow(Duration::from_secs(4))));
    assert_eq!(holders(&cluster.write(3).await.unwrap()), [0, 2, 4]);
}
