//! The quorum write: sends a chunk to N nodes at once, and succeeds when W have made it durable.
//!
//! With N = 3 and W = 2, one node may be slow or dead during the write, and one disk may fail right
//! after it. A node that fails is replaced by the next one in the order of the placement. A node
//! that does not respond is replaced as well, [within limits](crate::extra_puts), but its response
//! still counts.
//!
//! [`puts`] chooses the nodes, requires responses from several failure domains, and collects the
//! responses that come after the quorum.
//!
//! Source: Gifford, "Weighted Voting for Replicated Data", SOSP 1979.

mod puts;

use std::any::Any;
use std::sync::Arc;

use api::ChunkError;
use bytes::Bytes;
use domain::change::{LateReplica, WrittenChunk};
use domain::placement::topology::PlacementRequest;
use domain::record::ChunkRef;
use domain::view::NodeView;
use domain::{ClassId, NodeId};
use futures_util::future::BoxFuture;
use tokio::sync::mpsc;

use self::puts::{Event, Puts};
use crate::nodes::Nodes;

/// A guard that is held until a put has ended. It either reserves memory, or keeps garbage
/// collection from deleting the chunks that the upload has not committed yet.
pub type KeepAlive = Arc<dyn Any + Send + Sync>;

/// A chunk to write.
#[expect(missing_docs)]
pub struct WriteRequest {
    /// Id, length and checksum.
    pub chunk: ChunkRef,
    /// Storage class, which decides the preferred nodes.
    pub class: ClassId,
    pub bytes: Bytes,
    /// Number of copies: N.
    pub copies: u8,
    /// Number of durable copies before the write succeeds: W.
    pub quorum: u8,
    /// Minimum number of failure domains with a durable copy, unless fewer domains are up.
    pub domains: u8,
    /// The memory reservation for the chunk's bytes, which is held until its last put has ended.
    pub reservation: KeepAlive,
    /// Keeps garbage collection from deleting the chunk until the metadata has recorded each
    /// response that arrives after the quorum. The crate `objects` also uses this guard to identify
    /// the lease (a gateway's permission to commit) under which the chunk was written.
    pub hold: KeepAlive,
}

/// A response that arrived after the chunk or stripe was reported as written.
pub struct LateAck {
    /// The new replica.
    pub replica: LateReplica,
    /// Keeps garbage collection from deleting the new replica until the metadata has recorded it.
    pub hold: KeepAlive,
}

/// The reason why a write failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", self.describe(&|node| node.to_string()))]
#[expect(missing_docs)]
pub enum WriteError {
    /// Fewer than W copies are durable.
    QuorumShort {
        /// Number of durable copies.
        acknowledged: usize,
        quorum: u8,
        /// The errors of the other nodes.
        failures: Vec<(NodeId, ChunkError)>,
    },
    /// Too few nodes have free space.
    Full {
        /// The errors of the nodes.
        failures: Vec<(NodeId, ChunkError)>,
    },
    /// Parity could not be computed. This is a bug, or the scheme is not supported.
    Encode { reason: String },
    /// Too few nodes accept more bytes right now.
    Busy {
        /// The errors of the nodes.
        failures: Vec<(NodeId, ChunkError)>,
    },
}

impl WriteError {
    /// Returns the message, with the `name` of each node before its error.
    pub fn describe(&self, name: &dyn Fn(NodeId) -> String) -> String {
        let list = |failures: &[(NodeId, ChunkError)]| {
            if failures.is_empty() {
                return "no disk in the cluster accepts chunks".to_string();
            }
            let errors = failures
                .iter()
                .map(|(node, error)| format!("{}: {error}", name(*node)));
            errors.collect::<Vec<_>>().join("; ")
        };
        match self {
            Self::QuorumShort {
                acknowledged,
                quorum,
                failures,
            } => format!(
                "quorum not reached: {acknowledged}/{quorum} success; {}",
                list(failures)
            ),
            Self::Full { failures } => format!("the cluster is full: {}", list(failures)),
            Self::Encode { reason } => format!("the stripe could not be encoded: {reason}"),
            Self::Busy { failures } => format!("the cluster is busy: {}", list(failures)),
        }
    }
}

impl Nodes {
    /// Writes a chunk. Sends one message to each of N nodes and waits for the W fastest.
    pub fn write<'a>(
        &'a self,
        request: WriteRequest,
        late: &'a mpsc::Sender<LateAck>,
    ) -> BoxFuture<'a, Result<WrittenChunk, WriteError>> {
        Box::pin(async move {
            let request = Arc::new(request);
            let view = self.view();
            let placement = PlacementRequest {
                class: request.class,
                copies: request.copies.into(),
            };

            let mut puts = Puts::new(self, &request, view.place(&request.chunk.id, placement));
            reach_quorum(&mut puts, request.copies, request.quorum).await?;
            puts.until_enough_domains().await?;
            let responses = puts.wait_for_the_rest().await;
            puts.leave_the_rest(late.clone());

            Ok(WrittenChunk {
                chunk: request.chunk,
                responses,
                quorum: request.quorum,
                copies: request.copies,
            })
        })
    }
}

/// Sends the chunk to `copies` nodes, and returns when `quorum` nodes have made it durable. Asks
/// further nodes in place of those that fail or are silent.
async fn reach_quorum(puts: &mut Puts<'_>, copies: u8, quorum: u8) -> Result<(), WriteError> {
    for _ in 0..copies {
        puts.start_next();
    }

    let mut durable = 0;
    while durable < quorum {
        if puts.pending() == 0 && !puts.start_next() {
            return Err(puts.failure());
        }
        match puts.next_event().await {
            Event::Durable => durable += 1,
            Event::Failed => {
                puts.start_next();
            }
            Event::Silence => {
                for _ in 0..puts.pending() {
                    puts.start_next();
                }
            }
        }
    }
    Ok(())
}

/// Forwards the late responses of a write that has already succeeded, so that the metadata can
/// record them. `replica` converts a response to the replica that the node has stored. If the
/// channel is full, responses are lost: the replicas exist, but the metadata does not name them,
/// and the chunk or stripe stays degraded.
pub(crate) fn send_late<A: Send + 'static>(
    mut responses: mpsc::Receiver<A>,
    late: mpsc::Sender<LateAck>,
    hold: KeepAlive,
    replica: impl Fn(A) -> Option<LateReplica> + Send + 'static,
) {
    tokio::spawn(async move {
        while let Some(response) = responses.recv().await {
            if let Some(replica) = replica(response) {
                let hold = hold.clone();
                late.try_send(LateAck { replica, hold }).ok();
            }
        }
    });
}

/// A failure domain, identified by its label. A node without a label is a domain of its own.
pub(crate) type Domain<'a> = (&'a str, Option<NodeId>);

/// Returns the failure domain of a node.
pub(crate) fn domain_of(node: &NodeView) -> Domain<'_> {
    (&node.domain, node.domain.is_empty().then_some(node.id))
}

/// Returns the error of a write that has made only `acknowledged` of the `quorum` required copies
/// durable. `bad` contains the errors of the nodes.
pub(crate) fn failure(bad: &[(NodeId, ChunkError)], acknowledged: usize, quorum: u8) -> WriteError {
    let failures = bad.to_vec();
    let any = |test: fn(&ChunkError) -> bool| bad.iter().any(|(_, error)| test(error));
    if any(|error| matches!(error, ChunkError::Full { .. })) {
        WriteError::Full { failures }
    } else if any(|error| matches!(error, ChunkError::Busy)) {
        WriteError::Busy { failures }
    } else {
        WriteError::QuorumShort {
            acknowledged,
            quorum,
            failures,
        }
    }
}
