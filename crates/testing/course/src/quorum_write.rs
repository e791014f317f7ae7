//! The properties of a quorum write, with nodes in memory and simulated time.

use std::sync::Arc;
use std::time::Duration;

use api::{ChunkError, ChunkStore};
use datapath::{Nodes, WriteRequest};
use domain::record::ChunkRef;
use domain::registry::NodeState;
use domain::view::{ClusterView, Health, NodeView};
use domain::{ChunkId, ClassId, Crc32c, Incarnation, NodeId, placement};
use platform::sync::watch;
use testkit::mem_chunk_store::{Fault, MemChunkStore};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout};

use crate::property::{Checked, Property, case, ensure, note, sequences};

pub const PROPERTIES: &[Property] = &[
    Property {
        name: "each write gets a response",
        reason: "If no put is pending and no node is left, waiting cannot help.",
        check: || each_write(|_| Ok(())),
    },
    Property {
        name: "a success means that W disks have the chunk",
        reason: "The client deletes its own copy, and relies on surviving the loss of W - 1 disks.",
        check: || each_write(is_durable),
    },
    Property {
        name: "a write succeeds if W nodes work",
        reason: "In a large cluster, some node is always broken.",
        check: || each_write(is_available),
    },
    Property {
        name: "N nodes get the chunk, and more only if some are silent",
        reason: "W says when the client gets its response. N says how many copies there should be.",
        check: || each_write(has_all_copies),
    },
    Property {
        name: "a write does not wait for a slow node that it does not need",
        reason: "Otherwise each upload is as slow as the slowest disk.",
        check: || each_write(is_quick),
    },
    Property {
        name: "each silent node gets one replacement",
        reason: "Fewer cost another silence. More flood a cluster that is already slow.",
        check: silence_adds_one_node_each,
    },
];

const BYTES: &[u8] = b"a photo";
const COPIES: usize = 3;
const FAST: Duration = Duration::from_millis(100);
const SLOW: Duration = Duration::from_secs(4);

#[derive(Clone, Copy, PartialEq)]
enum Node {
    Fast,
    Broken,
    Slow,
}

/// A write and its result.
struct Write {
    /// The nodes, in placement order.
    nodes: Vec<Node>,
    quorum: usize,
    is_success: bool,
    took: Duration,
    copies_at_response: usize,
    copies_at_last: usize,
}

fn is_durable(write: &Write) -> Checked {
    let is_enough = write.copies_at_response >= write.quorum;
    ensure!(
        is_enough || !write.is_success,
        "That is fewer than W = {}.",
        write.quorum
    );
    Ok(())
}

fn is_available(write: &Write) -> Checked {
    let working = write.working().count();
    ensure!(
        write.is_success || working < write.quorum,
        "{working} of the nodes could have stored it."
    );
    Ok(())
}

fn has_all_copies(write: &Write) -> Checked {
    let expected = write.working().count().min(COPIES);
    let found = write.copies_at_last;
    let is_right = found == expected || (found > expected && write.nodes.contains(&Node::Slow));
    ensure!(
        is_right || !write.is_success,
        "When all puts have ended, {found} of the disks have it. Expected {expected}."
    );
    Ok(())
}

fn is_quick(write: &Write) -> Checked {
    let fast_among = |count| {
        write
            .working()
            .take(count)
            .filter(|node| *node == Node::Fast)
            .count()
    };
    if fast_among(COPIES) >= write.quorum {
        ensure!(
            write.took < 2 * FAST,
            "The quorum was possible after {FAST:?}."
        );
    } else if fast_among(usize::MAX) >= write.quorum {
        ensure!(
            write.took < SLOW,
            "A further node could have replaced a silent one."
        );
    }
    Ok(())
}

fn silence_adds_one_node_each() -> Checked {
    for silent in [1, 2] {
        let write = simulate(&[vec![Node::Slow; silent], vec![Node::Fast; 4]].concat(), 3)?;
        let asked = write.copies_at_last;
        ensure!(
            asked == COPIES + silent,
            "In all, {asked} nodes were asked. Expected N, and {silent} more."
        );
    }
    Ok(())
}

fn each_write(check: fn(&Write) -> Checked) -> Checked {
    let kinds = [Node::Fast, Node::Broken, Node::Slow];
    for nodes in (3..=4).flat_map(|count| sequences(&kinds, count)) {
        for quorum in [2, 1, 3] {
            check(&simulate(&nodes, quorum)?)?;
        }
    }
    Ok(())
}

fn simulate(nodes: &[Node], quorum: u8) -> Checked<Write> {
    case(format!(
        "N = {COPIES} and W = {quorum}. The nodes, best first:"
    ));
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_time().start_paused(true).build();
    runtime
        .map_err(|error| error.to_string())?
        .block_on(Write::run(nodes, quorum))
}

impl Write {
    async fn run(nodes: &[Node], quorum: u8) -> Checked<Self> {
        let chunk = ChunkRef {
            id: ChunkId::of(BYTES),
            length: BYTES.len() as u32,
            crc: Crc32c::of(BYTES),
        };
        let stores = Arc::new(Stores((1..).map(NodeId).zip(nodes).map(store).collect()));
        let (_views, view) = watch::channel(Arc::new(view(chunk.id, nodes.len())));
        let (late, _late_responses) = mpsc::channel(nodes.len());
        let request = WriteRequest {
            chunk,
            class: ClassId::default(),
            bytes: BYTES.into(),
            copies: COPIES as u8,
            quorum,
            domains: quorum,
            reservation: Arc::new(()),
            hold: Arc::new(()),
        };

        let begun = Instant::now();
        let cluster = Nodes::new(view, stores.clone());
        let result = timeout(Duration::from_secs(60), cluster.write(request, &late)).await;
        let result = result.map_err(|_| "After a minute, the client still has no response.")?;
        let took = begun.elapsed();
        let copies_at_response = stores.copies(chunk.id);
        let response = if result.is_ok() {
            "a success"
        } else {
            "an error"
        };
        note(format!("After {took:?}, the client gets {response}."));
        note(format!(
            "At this moment, the chunk is on {copies_at_response} of the disks."
        ));

        sleep(SLOW + FAST).await;
        Ok(Self {
            nodes: nodes.to_vec(),
            quorum: quorum.into(),
            is_success: result.is_ok(),
            took,
            copies_at_response,
            copies_at_last: stores.copies(chunk.id),
        })
    }

    fn working(&self) -> impl Iterator<Item = Node> {
        self.nodes
            .iter()
            .copied()
            .filter(|node| *node != Node::Broken)
    }
}

struct Stores(Vec<Arc<MemChunkStore>>);

impl Stores {
    fn copies(&self, id: ChunkId) -> usize {
        // `alter` with an empty closure tells whether the chunk exists. Unlike a read, it is not
        // affected by the store's injected fault.
        self.0
            .iter()
            .filter(|store| store.alter(id, |_| ()))
            .count()
    }
}

impl datapath::Connect for Stores {
    fn connect(&self, node: &NodeView) -> Arc<dyn ChunkStore> {
        self.0[node.id.0 as usize - 1].clone()
    }
}

fn store((id, node): (NodeId, &Node)) -> Arc<MemChunkStore> {
    let store = MemChunkStore::formatted(id, id.0.into());
    if *node == Node::Broken {
        note(format!("  {id} fails at once"));
        let reason = "broken".into();
        store.set_fault(Fault::Fail(ChunkError::Disk { reason }));
    } else {
        let delay = if *node == Node::Fast { FAST } else { SLOW };
        note(format!("  {id} stores a chunk in {delay:?}"));
        store.set_fault(Fault::Slow(delay));
    }
    Arc::new(store)
}

/// Returns a cluster whose nodes are numbered in the order of the chunk's placement.
fn view(chunk: ChunkId, count: usize) -> ClusterView {
    let names: Vec<_> = (0..count).map(|number| format!("dn{number}")).collect();
    let node = |(number, at): (u32, usize)| NodeView {
        id: NodeId(number),
        name: names[at].clone(),
        addr: names[at].clone(),
        incarnation: Some(Incarnation(1)),
        boot: 0,
        state: NodeState::In,
        health: Health::Up,
        generation: 1,
        domain: String::new(),
        class: ClassId::default(),
        weight: 1,
    };
    let order = placement::order(&chunk.to_hex(), &names);
    ClusterView {
        nodes: (1..).zip(order).map(node).collect(),
        ..ClusterView::default()
    }
}
