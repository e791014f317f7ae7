//! The interface to stored chunks. It is implemented by `dn::Node` in this process, by
//! `client::HttpChunkStore` for a node in another process, and by simulated nodes with faults.
//!
//! - A node keeps its chunks in one *directory*. Its *disk header* is the file with its identity,
//!   and its *incarnation* is the random id that it got when it was formatted.
//! - Each put or touch gives a chunk a new *token*. A delete must present the newest token, so it
//!   cannot remove a chunk that was just written again.
//! - The *inventory* is the node's list of chunks. It has 256 *buckets*, by the first byte of the
//!   id.
//! - Each restore of the metadata raises its *generation*.

pub mod fetch;

use std::ops::Range;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use domain::merkle::{self, Bucket};
use domain::record::HoldingRow;
use domain::registry::DiskHeader;
use domain::{ChunkId, Crc32c, Incarnation, NodeId, Token};
use serde::{Deserialize, Serialize};

use self::fetch::{Fetch, Fetched};
use crate::log_replica::{LogReplicaContents, LogReplicaRequest};
use crate::pass::{PassKind, Progress};

/// The response of a node that has made a chunk durable, or that has the chunk already.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stored {
    /// The incarnation of the node's directory. After a disk was wiped, it is different.
    pub incarnation: Incarnation,
    /// The chunk's token, generated for this response.
    pub token: Token,
    /// `true` if the node had a good copy already.
    pub present: bool,
}

/// A chunk as it is in the node's inventory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Held {
    /// Id of the chunk.
    pub id: ChunkId,
    /// Its length on disk, in bytes.
    pub length: u64,
    /// Its current token.
    pub token: Token,
}

/// A chunk in a listing of the node's inventory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listed {
    /// Id of the chunk.
    pub id: ChunkId,
    /// Its length on disk, in bytes. `None` if the node has not read the length since its start.
    pub length: Option<u64>,
    /// Its current token.
    pub token: Token,
}

/// The chunks of one inventory bucket. Some are listed individually, and the rest only as a sum.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listing {
    /// The individually listed chunks, in any order.
    pub files: Vec<Listed>,
    /// The number, the total size and a digest of all other chunks.
    pub rest: HoldingRow,
}

impl From<Vec<Held>> for Listing {
    fn from(all: Vec<Held>) -> Self {
        let listed = |Held { id, length, token }| Listed {
            id,
            length: Some(length),
            token,
        };
        Self {
            files: all.into_iter().map(listed).collect(),
            rest: HoldingRow::default(),
        }
    }
}

/// Digest and count of each of the 256 inventory buckets, and the root over them (see
/// `domain::merkle`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MerkleSummary {
    /// Digest over the buckets.
    pub root: [u8; 32],
    /// Chunks in all.
    pub total: u64,
    /// Digest and count of each bucket, by first id byte.
    pub buckets: Vec<([u8; 32], u64)>,
}

impl MerkleSummary {
    /// Computes the root over these buckets.
    pub fn of(buckets: &[Bucket; merkle::BUCKETS]) -> Self {
        let count = |bucket: &Bucket| bucket.count as u64;
        Self {
            root: merkle::root(buckets),
            total: buckets.iter().map(count).sum(),
            buckets: buckets
                .iter()
                .map(|bucket| (bucket.digest, count(bucket)))
                .collect(),
        }
    }
}

/// Identity of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeIdentity {
    /// The cluster that has formatted the node's directory.
    pub cluster_id: u128,
    /// The newest generation of the metadata that the node has seen. It refuses changes from older
    /// ones.
    pub generation: u64,
    /// The id of the node in the metadata.
    pub node: NodeId,
    /// Identifies the directory. It changes each time that the directory is formatted.
    pub incarnation: Incarnation,
    /// Number of times the directory has been opened.
    pub boot: u64,
    /// A counter that the leader raises regularly, both here and in the metadata, to detect that
    /// one of them was set back to an older copy. It is 0 until the leader first sets it.
    #[serde(rename = "witness")]
    pub regression_counter: u64,
}

impl NodeIdentity {
    /// Returns the part of the identity that is compared with the node's row in the metadata.
    pub fn disk_header(&self) -> DiskHeader {
        let Self {
            cluster_id,
            node,
            incarnation,
            boot,
            regression_counter,
            ..
        } = *self;
        DiskHeader {
            cluster_id,
            node,
            incarnation,
            boot,
            regression_counter,
        }
    }
}

/// Identity, capacity and state of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeStatus {
    /// Identity of the node; `None` while its directory has no disk header.
    pub identity: Option<NodeIdentity>,
    /// Free bytes on its file system.
    pub free_bytes: u64,
    /// All bytes of its file system.
    pub total_bytes: u64,
    /// The node accepts no puts if fewer bytes are free.
    pub reserve_bytes: u64,
    /// Files that its file system can still hold; `u64::MAX` if there is no limit.
    pub free_inodes: u64,
    /// The node accepts no puts if fewer inodes are free.
    pub reserve_inodes: u64,
    /// Number of chunks on the node. In a directory without a disk header, the number of chunk
    /// files.
    pub chunks: u64,
    /// The first error, if a sync of its disk failed. The node then accepts no more puts.
    pub poisoned: Option<String>,
    /// Age of its oldest unfinished disk operation, in milliseconds; 0 if there is none. A large
    /// value means that the disk hangs.
    pub disk_wait_ms: u64,
    /// Identifies the [pool](domain::capacity::pool) of free space that its file system uses,
    /// including the machine. Nodes with the same value share their free space.
    pub device: u64,
    /// The progress of the node's background pass over its files, if one is running. This field is
    /// sent in an HTTP header instead of the encoded struct, because the encoding of the struct is
    /// fixed.
    #[serde(skip)]
    pub pass: Option<(PassKind, Progress)>,
}

impl NodeStatus {
    /// Returns the progress of the running pass, if that is of this kind.
    pub fn progress(&self, kind: PassKind) -> Option<Progress> {
        self.pass
            .and_then(|(running, progress)| (running == kind).then_some(progress))
    }

    /// Returns `true` if the free bytes or the free inodes are below twice their reserve.
    pub fn is_short_of_space(&self) -> bool {
        self.free_bytes < self.reserve_bytes.saturating_mul(2) || self.is_short_of_inodes()
    }

    /// Returns `true` if the free bytes or the free inodes are down to their reserve, so that puts
    /// are refused.
    pub fn is_full(&self) -> bool {
        self.free_bytes <= self.reserve_bytes || self.free_inodes <= self.reserve_inodes
    }

    /// Returns how many more bytes the node accepts from clients.
    pub fn writable_bytes(&self) -> u64 {
        if self.is_full() {
            0
        } else {
            self.free_bytes - self.reserve_bytes
        }
    }

    /// Returns `true` if less than twice the reserve of inodes is free.
    pub fn is_short_of_inodes(&self) -> bool {
        self.free_inodes < self.reserve_inodes.saturating_mul(2)
    }
}

/// A disk counts as hanging if its oldest job is older than this. Long work is split into many
/// short jobs, but even one job can need several syncs, and a slow disk takes two seconds for each.
pub const HUNG_DISK: Duration = Duration::from_secs(8);

/// The reason why an operation on a chunk failed. Each variant tells the caller what to do.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum ChunkError {
    /// The node does not have the chunk. The caller should try another replica.
    #[error("the node does not hold chunk {id}")]
    Missing {
        /// The chunk.
        id: ChunkId,
    },
    /// The stored bytes do not match the id. The caller should try another replica and request a
    /// repair.
    #[error("the node's copy of chunk {id} is damaged")]
    Damaged {
        /// The chunk.
        id: ChunkId,
    },
    /// The bytes in the request do not match the checksum or the id.
    #[error("the bytes sent for chunk {id} do not match its {what}")]
    Mismatch {
        /// The chunk.
        id: ChunkId,
        /// What the bytes do not match: `checksum`, `id` or `length`.
        what: String,
    },
    /// The chunk was put or touched again after the token was generated, so the node keeps it.
    #[error(
        "chunk {id} was put or touched since token {named} was generated; its token is {present} \
        now"
    )]
    Touched {
        /// The chunk.
        id: ChunkId,
        /// The token in the request.
        named: Token,
        /// The chunk's current token.
        present: Token,
    },
    /// Too little space is free. Deletes still work.
    #[error(
        "the node's disk is full: {free_bytes} bytes and {free_inodes} inodes are free, \
        {reserve_bytes} and {reserve_inodes} \
         are kept in reserve; delete objects or add disks"
    )]
    Full {
        /// Bytes free.
        free_bytes: u64,
        /// Bytes it must keep free.
        reserve_bytes: u64,
        /// Inodes free.
        free_inodes: u64,
        /// Inodes it must keep free.
        reserve_inodes: u64,
    },
    /// The node has too many bytes of puts or reads in flight. The caller should try again later.
    #[error("the node has too many unfinished puts or reads; try again in a second")]
    Busy,
    /// The directory has no disk header, or belongs to another cluster or node.
    #[error("not this node: {reason}")]
    NotThisNode {
        /// The expected and the actual identity.
        reason: String,
    },
    /// A sync failed. The node serves only verified reads until it is replaced.
    #[error(
        "the node's store is poisoned: {reason}; it serves reads only until an operator has \
        checked its disk"
    )]
    Poisoned {
        /// The first error.
        reason: String,
    },
    /// A disk operation failed.
    #[error("the node's disk failed: {reason}")]
    Disk {
        /// The error.
        reason: String,
    },
    /// The node did not respond. A put may have succeeded; repeating it is safe.
    #[error("no response from the node: {reason}")]
    Unreachable {
        /// The request and the time it took.
        reason: String,
    },
    /// The node and the caller have different cluster secrets.
    #[error("the node refused the request: {reason}")]
    Refused {
        /// The response of the node.
        reason: String,
    },
    /// The caller uses metadata that was replaced by a restored backup. It cannot write or delete.
    /// A gateway loads the new metadata by itself. A coordinator that reports this error for
    /// minutes still runs with the old metadata and must be stopped.
    #[error(
        "asked in the name of metadata generation {named}, and the node obeys generation {obeyed}: \
        the metadata was restored since"
    )]
    Superseded {
        /// The generation that the caller uses.
        named: u64,
        /// The newest generation that the node has seen.
        obeyed: u64,
    },
    /// The node does not know all its chunks yet. The caller should try again later. Older callers
    /// could not decode this variant, so it is never sent in the binary encoding.
    #[error("the node is listing its files ({} %)", progress.percent())]
    Starting {
        /// How far the node has listed its chunks.
        progress: Progress,
    },
}

/// A part of a chunk. Together with the checksums of the other bytes, a reader can compare it with
/// the checksum of the whole chunk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChunkPart {
    /// The part.
    pub bytes: Bytes,
    /// CRC-32C of the chunk's bytes before the part.
    pub before: Crc32c,
    /// CRC-32C of the chunk's bytes after the part.
    pub after: Crc32c,
}

impl ChunkPart {
    /// Returns `range` of a chunk; `None` if the chunk is shorter.
    pub fn of(chunk: &Bytes, range: &Range<u32>) -> Option<Self> {
        let (start, end) = (range.start as usize, range.end as usize);
        (start <= end && end <= chunk.len()).then(|| Self {
            bytes: chunk.slice(start..end),
            before: Crc32c::of(&chunk[..start]),
            after: Crc32c::of(&chunk[end..]),
        })
    }

    /// Returns the CRC-32C of the whole chunk, given that `rest` bytes follow the part. If the part
    /// is damaged, the result differs from the checksum in the metadata.
    pub fn chunk_crc(&self, rest: u32) -> Crc32c {
        let own = Crc32c::of(&self.bytes);
        let until_end = self.before.join(own, self.bytes.len() as u32);
        until_end.join(self.after, rest)
    }
}

/// The chunks of one node, in one directory.
///
/// When [`put`](Self::put) or [`touch`](Self::touch) returns `Ok`, the chunk is durable: its bytes
/// and its name are synced to the disk. Only [`delete`](Self::delete) with the current token
/// removes a chunk.
#[async_trait]
pub trait ChunkStore: Send + Sync + 'static {
    /// Stores `bytes` under `id`; `crc` is their CRC-32C. A new chunk is only compared with `crc`,
    /// not with `id`. Can be repeated safely. Replaces a damaged copy.
    async fn put(&self, id: ChunkId, crc: Crc32c, bytes: Bytes) -> Result<Stored, ChunkError>;
    /// Generates a new token for a chunk, so that deletes that were planned with the old token
    /// fail.
    async fn touch(&self, id: ChunkId) -> Result<Stored, ChunkError>;
    /// Returns the bytes of a chunk after comparing them with `crc`, or with the id if no `crc` is
    /// given.
    async fn get(&self, id: ChunkId, crc: Option<Crc32c>) -> Result<Bytes, ChunkError>;
    /// The same as [`Self::get`], for a chunk that is known to have at most
    /// [`frames::MAX_CHUNK_BYTES`](crate::frames::MAX_CHUNK_BYTES). A remote store can then use a
    /// cheaper protocol.
    async fn get_small(&self, id: ChunkId, crc: Crc32c) -> Result<Bytes, ChunkError> {
        self.get(id, Some(crc)).await
    }
    /// Returns a part of the chunk. The node has verified it against `crc`, but it can be damaged
    /// in transit. So the caller must compare [`ChunkPart::chunk_crc`] with `crc` too.
    async fn get_range(
        &self,
        id: ChunkId,
        crc: Crc32c,
        range: Range<u32>,
    ) -> Result<ChunkPart, ChunkError>;
    /// Returns how many fragments of replies have arrived from the node so far. With it, a caller
    /// can tell a slow transfer from a silent node. Stays 0 if replies arrive whole.
    fn pieces_received(&self) -> u64 {
        0
    }
    /// Returns whether the node is in this process, so that reads need no connection.
    fn is_local(&self) -> bool {
        false
    }

    /// Returns whether the node behind this handle has stopped for good. A caller that keeps the
    /// handle must then connect again, to reach the next node at the same address.
    fn is_retired(&self) -> bool {
        false
    }

    /// Returns whether the last attempt to connect to the node's server has failed, for any disk.
    fn is_cut_off(&self) -> bool {
        false
    }
    /// Reads or computes a file from other nodes, and stores it like [`Self::put`]. An error means
    /// that the node has not executed the request, for example because it cannot connect to others.
    async fn fetch(&self, _order: &Fetch) -> Result<Fetched, ChunkError> {
        let reason = "it does not connect to other nodes".into();
        Err(ChunkError::Unreachable { reason })
    }

    /// Returns length and token of each chunk in `ids` that the node has. Reads no chunk. `ids` can
    /// contain up to 4,096 ids.
    async fn stat(&self, ids: &[ChunkId]) -> Result<Vec<Held>, ChunkError>;
    /// The same as [`Self::stat`] without the lengths, each of which can cost a seek.
    async fn tokens(&self, ids: &[ChunkId]) -> Result<Vec<(ChunkId, Token)>, ChunkError> {
        Ok(tokens_of(&self.stat(ids).await?))
    }
    /// Removes the chunk if `token` is its current token. Otherwise returns
    /// [`ChunkError::Touched`].
    async fn delete(&self, id: ChunkId, token: Token) -> Result<(), ChunkError>;
    /// Returns up to `limit` ids after `after`, in order. Does not use the disk.
    async fn inventory(
        &self,
        after: Option<ChunkId>,
        limit: usize,
    ) -> Result<Vec<ChunkId>, ChunkError>;
    /// Returns the Merkle tree of the inventory. Reads no files, but may wait for disk jobs.
    async fn merkle(&self) -> Result<MerkleSummary, ChunkError>;
    /// Returns the ids of one bucket, in order, without chunks that a truncated segment had lost
    /// before the start. A node that still has to read the lengths of many segments reads some of
    /// them, and fails with [`ChunkError::Starting`]. Otherwise this does not use the disk.
    async fn merkle_bucket(&self, bucket: u8) -> Result<Vec<ChunkId>, ChunkError>;
    /// Returns the chunks of one bucket in order, with their lengths.
    async fn deep_scan(&self, bucket: u8) -> Result<Vec<Held>, ChunkError>;
    /// Returns the chunks of one inventory bucket. At least the `newest` most recently put or
    /// touched chunks, and all chunks without a known length, are listed individually.
    async fn listing(&self, bucket: u8, _newest: usize) -> Result<Listing, ChunkError> {
        self.deep_scan(bucket).await.map(Listing::from)
    }
    /// Returns the number, the total size and a digest of the files in each of one or more
    /// inventory buckets, from `first` on. A node with many files uses cached lengths instead of
    /// reading them from its disk, and counts a length that it has not read yet as 0.
    async fn tally(&self, first: u8) -> Result<Vec<HoldingRow>, ChunkError>;
    /// Reads the chunk and compares it with its id. With `from_disk`, the node bypasses or drops
    /// its cached copy, so the next read can be slower.
    async fn verify(&self, id: ChunkId, from_disk: bool) -> Result<(), ChunkError>;
    /// Returns the identity and state of the node.
    async fn status(&self) -> Result<NodeStatus, ChunkError>;
    /// Returns the failure domain in the settings of the node, if it has one.
    async fn domain(&self) -> Result<Option<String>, ChunkError> {
        Ok(None)
    }
    /// Formats an empty directory as `node` of this cluster, by writing its disk header. Repeating
    /// the call returns the same identity. A directory that contains chunk files but no header is
    /// refused, because the files may belong to another store.
    ///
    /// With a higher generation than before, the node refuses all changes from lower generations
    /// from now on. The call returns after the last such change has ended. With a lower generation
    /// it fails.
    async fn format(
        &self,
        cluster_id: u128,
        generation: u64,
        node: NodeId,
    ) -> Result<NodeIdentity, ChunkError>;
    /// Stores a regression counter in the disk header if it is larger than the current counter. The
    /// counter is durable when this returns `Ok`. See `domain::registry`.
    async fn set_regression_counter(
        &self,
        regression_counter: u64,
    ) -> Result<NodeIdentity, ChunkError>;
    /// Gives a directory of this cluster a new incarnation if its current incarnation is `was`. Its
    /// chunks stay, but the metadata no longer counts them as copies. With `was: None`, formats a
    /// directory that has no disk header, even if it contains chunk files. The new boot counter is
    /// larger than `boot`, so that tokens, which include that counter, are never repeated.
    async fn update_disk_header(
        &self,
        disk_header: DiskHeaderUpdate,
    ) -> Result<NodeIdentity, ChunkError>;
    /// Stores the list of the backups of the metadata, of at most [`MAX_BACKUP_LIST_BYTES`]. It
    /// replaces the current one, and is durable when this returns `Ok`. See `domain::backup`.
    async fn set_backups(&self, list: Bytes) -> Result<(), ChunkError>;
    /// Returns the list of metadata backups, unverified; `None` if there is none.
    async fn backups(&self) -> Result<Option<Bytes>, ChunkError>;
    /// Reads or changes the node's [log replica](crate::log_replica), its copy of recent metadata
    /// log entries.
    async fn log_replica(
        &self,
        _request: LogReplicaRequest,
    ) -> Result<LogReplicaContents, ChunkError> {
        let reason = "it keeps no tail".into();
        Err(ChunkError::Unreachable { reason })
    }
}

/// Returns the id and the token of each chunk.
pub fn tokens_of(held: &[Held]) -> Vec<(ChunkId, Token)> {
    held.iter().map(|held| (held.id, held.token)).collect()
}

/// The new disk header for an existing directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskHeaderUpdate {
    /// The cluster that the directory must belong to.
    pub cluster_id: u128,
    /// The generation of the metadata.
    pub generation: u64,
    /// The id of the node.
    pub node: NodeId,
    /// The current incarnation; `None` if the directory has no disk header.
    pub was: Option<Incarnation>,
    /// The highest boot counter (the number of starts) that the metadata has recorded for the node.
    pub boot: u64,
}

/// Maximum size of a list of backups, in bytes. The entry of a backup takes about a KiB, however
/// large the backup is.
pub const MAX_BACKUP_LIST_BYTES: usize = 1 << 20;

/// Returns an error if a list of backups is too long.
pub fn check_backup_list(list: &[u8]) -> Result<(), ChunkError> {
    if list.len() <= MAX_BACKUP_LIST_BYTES {
        return Ok(());
    }
    Err(ChunkError::Mismatch {
        id: ChunkId::of(list),
        what: "length: a list of backups has at most 1 MiB".into(),
    })
}

/// Time after which a chunk operation without progress fails.
pub const CHUNK_TIMEOUT: Duration = Duration::from_secs(2);
