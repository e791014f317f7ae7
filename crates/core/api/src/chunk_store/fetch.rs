//! The request that tells a node to get a file from other nodes, for repairs and moves.

use std::time::Duration;

use domain::record::RepairCause;
use domain::view::NodeView;
use domain::{ChunkId, Crc32c, NodeId, Scheme};
use serde::{Deserialize, Serialize};

use crate::ChunkError;
use crate::chunk_store::Stored;

/// Time limit for a [`Fetch`].
pub const FETCH_WITHIN: Duration = Duration::from_secs(10);

/// Maximum number of files that a node fetches at the same time. This is the highest concurrency
/// that can be configured on the leader.
pub const MAX_FETCHES: usize = 32;

/// The file to create, and where its chunk or stripe is.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fetch {
    /// The scheme of a stripe. `None` for a chunk.
    pub scheme: Option<Scheme>,
    /// All shards of the stripe, or the one file of the chunk.
    pub files: Vec<SourceFile>,
    /// Index of the file to create.
    pub index: u8,
    /// The other shards, in the order in which they are read if the wanted file must be computed.
    pub others: Vec<u8>,
    /// The length of each file, for which the node reserves memory. It is sent in the URL's query,
    /// because the encoding of this struct is fixed.
    #[serde(skip)]
    pub file_bytes: u32,
}

/// A file, and the nodes that may have it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceFile {
    /// Its id.
    pub id: ChunkId,
    /// CRC-32C of its bytes.
    pub crc: Crc32c,
    /// The nodes whose replica the metadata counts as valid, in the order in which they are asked.
    pub counted: Vec<NodeView>,
    /// Nodes that may have a replica, although the metadata does not count it. They are asked last,
    /// because they may be slow to fail.
    pub doubtful: Vec<NodeView>,
}

/// The result of a [`Fetch`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Fetched {
    /// The response of the node that has stored the file.
    pub stored: Result<Stored, FetchError>,
    /// Replicas that the metadata counts as valid, but that are absent or damaged. Each has the
    /// index of the file, its node and the cause.
    pub bad: Vec<(u8, NodeId, RepairCause)>,
}

/// The reason why a file was not created.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum FetchError {
    /// Too few good files exist.
    #[error("{0}")]
    Unreadable(String),
    /// The nodes that have the files did not respond to the receiving node. The caller may still be
    /// able to reach them.
    #[error("{0}")]
    CutOff(String),
    /// The node has refused the file.
    #[error(transparent)]
    Refused(ChunkError),
}
