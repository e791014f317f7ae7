//! The rows of the metadata tables: buckets, objects, bodies, chunks, stripes and leases.
//!
//! A version of an object points at a **body**, which is its content. A body is a list of
//! references to chunks, which is divided into **extents**. The nodes of a chunk are in the chunk's
//! own row, and so are those of a stripe (see [`crate::stripe`]). So moving a replica changes one
//! row, even if many bodies share the chunk. Deleting an object changes three rows, whatever its
//! size.
//!
//! Chunks and stripes are both called **units**. A node's **incarnation** is the random id that its
//! directory (its disk) gets when it is formatted. **Cluster ticks** are the cluster's monotonic
//! clock.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::chunk_health::ChunkHealth;
use crate::hold::Hold;
use crate::policy::StoragePolicy;
use crate::sentences::{StoredHold, optional_hold};
use crate::stripe::StripeRef;
use crate::{
    BucketName, ChunkId, ClassId, Crc32c, Incarnation, LogPosition, NodeId, ObjectKey, Scheme,
};

/// A bucket.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketRow {
    /// Wall clock at its creation, in milliseconds.
    pub created_ms: u64,
    /// Its storage policy, if it has one.
    pub policy: Option<StoragePolicy>,
}

/// One version of an object.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectRow {
    /// Bytes in the object.
    pub size: u64,
    /// Its ETag, without quotes.
    pub etag: String,
    /// Its media type, as the client specified it.
    pub content_type: String,
    /// Further headers of the client: lowercase name and value.
    pub user_metadata: Vec<(String, String)>,
    /// Its body.
    pub body: LogPosition,
    /// 1 for a new key, and one more after each overwrite. Users see it as the version.
    pub revision: u64,
    /// Wall clock at its commit, in milliseconds.
    pub created_ms: u64,
}

/// The content of a body's extents.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum BodyKind {
    /// Chunks with replicas.
    Chunks,
    /// Stripes, all of the same scheme. Some extents may [still have copies](crate::fallback).
    Stripes(Scheme),
    /// Other bodies, from a multipart upload (see [`crate::version::PartExtent`]).
    Parts,
    /// Nothing yet, because the bytes are still at the source of the [move](crate::moving) with
    /// this id. Any extents describe the future parts, as for `Parts`, but name no bodies.
    Remote(LogPosition),
}

/// A body: the content of object versions. Its bytes do not change once it is complete, but a
/// remote body gets its kind, its extents and its encoding only when it is fetched.
///
/// From [`SCALE_LEVEL`](crate::level::SCALE_LEVEL) on, a body that was written with one command has
/// its only extent in the same row, after this record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BodyRow {
    /// The content of its extents.
    pub kind: BodyKind,
    /// The reference count: the number of object versions, backups, parts and other bodies that
    /// point at this body. 0 while the body is under construction or waits for its deletion.
    pub uses: u32,
    /// The lease of the gateway that is building the body. `None` once the body is complete.
    pub builder: Option<LogPosition>,
    /// Storage class of its chunks.
    pub class: ClassId,
    /// Length in bytes, so far or in total.
    pub size: u64,
    /// Number of extents, so far or in total.
    pub extents: u32,
}

/// A reference to a chunk, with what is needed to verify it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChunkRef {
    /// Its id.
    pub id: ChunkId,
    /// Length in bytes.
    pub length: u32,
    /// CRC-32C of its bytes.
    pub crc: Crc32c,
}

/// A part of a body's list of references.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Extent {
    /// Chunks in the order of the body, at most [`MAX_EXTENT_CHUNKS`].
    pub chunks: Vec<ChunkRef>,
}

/// A part of the list of references of a body of stripes.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StripeExtent {
    /// Stripes in the order of the body. Their number is limited, so that committing the extent
    /// changes at most `MAX_EXTENT_ROWS` rows.
    pub stripes: Vec<StripeRef>,
}

/// Maximum number of references in one extent: 4 GiB of fixed chunks. This is well below the number
/// of rows that one command may change.
pub const MAX_EXTENT_CHUNKS: usize = 1024;

/// The state of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ReplicaState {
    /// The replica is durable. It is valid as long as the node keeps the same incarnation (see
    /// [`crate::layout`]).
    Held,
    /// The replica was found absent or damaged.
    Missing {
        /// Wall clock at that time, in milliseconds.
        since_ms: u64,
    },
}

/// A replica of a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Replica {
    /// Its node.
    pub node: NodeId,
    /// The incarnation of the node's directory.
    pub incarnation: Incarnation,
    /// Its state.
    pub state: ReplicaState,
}

/// A chunk: its references and replicas.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChunkRow {
    /// Length in bytes.
    pub length: u32,
    /// CRC-32C of its bytes.
    pub crc: Crc32c,
    /// Number of references from extents.
    pub count: u64,
    /// The log position at which `count` fell to 0. The chunk's key in the garbage table begins
    /// with it.
    pub zero_at: Option<LogPosition>,
    /// Number of replicas wanted: the largest number that a write has asked for.
    pub copies: u8,
    /// Log position of the last change of `replicas`. A plan that was made before this position is
    /// outdated, and is ignored.
    pub replicas_changed_at: LogPosition,
    /// The chunk's health, as of its last repair plan.
    #[serde(rename = "standing")]
    pub chunk_health: ChunkHealth,
    /// Its replicas, at most one on each node.
    pub replicas: Vec<Replica>,
}

/// A stripe: its references and shards.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StripeRow {
    /// Its scheme.
    pub scheme: Scheme,
    /// Length of each shard in bytes.
    pub shard_bytes: u32,
    /// Number of references from extents.
    pub count: u64,
    /// The log position at which `count` fell to 0. The stripe's key in the garbage table begins
    /// with it.
    pub zero_at: Option<LogPosition>,
    /// Log position of the last change of a replica. A plan that was made before this position is
    /// outdated, and is ignored.
    pub replicas_changed_at: LogPosition,
    /// The stripe's health, as of its last repair plan.
    #[serde(rename = "standing")]
    pub chunk_health: ChunkHealth,
    /// The shards, data first, in order.
    pub shards: Vec<ShardRow>,
}

/// One shard of a stripe.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardRow {
    /// The chunk that it is stored as.
    pub id: ChunkId,
    /// CRC-32C of its bytes.
    pub crc: Crc32c,
    /// The shard's replicas. Usually there is one. There are more while the shard moves, or if a
    /// slow node has confirmed it after another node had already taken its place.
    pub replicas: Vec<Replica>,
}

/// The record of a chunk or stripe, in one form for both. A chunk has one file with several
/// replicas. A stripe has one file for each shard, usually with one replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UnitRow {
    /// The scheme of a stripe. `None` for a chunk.
    pub scheme: Option<Scheme>,
    /// Number of replicas or shards that it should have.
    pub copies: u8,
    /// Length of each file in bytes.
    pub file_bytes: u32,
    /// Number of references from extents.
    pub count: u64,
    /// The log position at which `count` fell to 0.
    pub zero_at: Option<LogPosition>,
    /// Position of the last change of a replica.
    pub replicas_changed_at: LogPosition,
    /// The unit's health, as of its last repair plan.
    pub chunk_health: ChunkHealth,
    /// Its files and their replicas.
    pub files: Vec<ShardRow>,
}

impl UnitRow {
    /// Returns the number of replicas or shards that it should have, at least 1.
    pub fn copies(&self) -> usize {
        usize::from(self.copies.max(1))
    }

    /// Returns how many replicas or shards are needed to read the unit.
    pub fn data(&self) -> usize {
        self.scheme.map_or(1, Scheme::data)
    }

    /// Returns the length of its data, without additional replicas or parity.
    pub fn data_bytes(&self) -> u64 {
        self.data() as u64 * u64::from(self.file_bytes)
    }

    /// Returns the index in `files` for `shard`. It is always 0 for a chunk, whose replicas all
    /// belong to one file.
    pub fn index_of(&self, shard: usize) -> u8 {
        if self.scheme.is_some() {
            shard as u8
        } else {
            0
        }
    }

    /// Returns all replicas, each with the index and the id of its file.
    pub fn replicas(&self) -> impl Iterator<Item = (u8, ChunkId, &Replica)> {
        let files = (0..=u8::MAX).zip(&self.files);
        files.flat_map(|(index, file)| {
            let replicas = file.replicas.iter();
            replicas.map(move |replica| (index, file.id, replica))
        })
    }

    /// Removes replicas, each given by the index of its file and its node.
    pub fn remove_replicas(&mut self, replicas: &[(u8, NodeId)]) {
        for (index, node) in replicas {
            let file = &mut self.files[usize::from(*index)];
            file.replicas.retain(|replica| replica.node != *node);
        }
    }

    /// Returns the row of a chunk, which has one file.
    pub fn into_chunk(mut self) -> ChunkRow {
        let file = self.files.pop();
        ChunkRow {
            length: self.file_bytes,
            crc: file.as_ref().map_or(Crc32c(0), |file| file.crc),
            count: self.count,
            zero_at: self.zero_at,
            copies: self.copies,
            replicas_changed_at: self.replicas_changed_at,
            chunk_health: self.chunk_health,
            replicas: file.map_or_else(Vec::new, |file| file.replicas),
        }
    }

    /// Returns the row of a stripe with this scheme.
    pub fn into_stripe(self, scheme: Scheme) -> StripeRow {
        StripeRow {
            scheme,
            shard_bytes: self.file_bytes,
            count: self.count,
            zero_at: self.zero_at,
            replicas_changed_at: self.replicas_changed_at,
            chunk_health: self.chunk_health,
            shards: self.files,
        }
    }
}

impl ChunkRow {
    /// Returns the record of chunk `id` in the common form.
    pub fn into_unit(self, id: ChunkId) -> UnitRow {
        let file = ShardRow {
            id,
            crc: self.crc,
            replicas: self.replicas,
        };
        UnitRow {
            scheme: None,
            copies: self.copies,
            file_bytes: self.length,
            count: self.count,
            zero_at: self.zero_at,
            replicas_changed_at: self.replicas_changed_at,
            chunk_health: self.chunk_health,
            files: vec![file],
        }
    }
}

impl StripeRow {
    /// Returns the record in the common form.
    pub fn into_unit(self) -> UnitRow {
        UnitRow {
            scheme: Some(self.scheme),
            copies: self.scheme.shards() as u8,
            file_bytes: self.shard_bytes,
            count: self.count,
            zero_at: self.zero_at,
            replicas_changed_at: self.replicas_changed_at,
            chunk_health: self.chunk_health,
            files: self.shards,
        }
    }
}

/// A lease: the permission of a gateway to commit and to rely on what it has read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseRow {
    /// The gateway's name, for people.
    pub holder: String,
    /// The log index that the gateway knew when its oldest running request began. A delete of
    /// chunks waits until this index has passed the log index at which the delete was planned.
    #[serde(rename = "floor")]
    pub low_watermark: u64,
    /// Cluster ticks (milliseconds) at its last renewal.
    pub renewed_ticks: u64,
    /// Requests below this number are refused, unless their replies are still recorded. The gateway
    /// no longer waits for them.
    pub lowest: u64,
    /// Number of the last renewal.
    pub renewal: u64,
}

/// The row of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClusterRow {
    /// Generated when the cluster was initialized.
    pub cluster_id: u128,
    /// Grows with every restore.
    pub generation: u64,
    /// Grows with every change that can affect placement.
    pub epoch: u64,
    /// Log index of the last such change.
    pub laid_out_at: u64,
    /// Number of the next node.
    pub next_node: u32,
    /// The hold that suspends the deletes on the disks, if there is one.
    #[serde(with = "optional_hold")]
    pub hold_deletes: Option<StoredHold>,
    /// The reason why this metadata is known to be outdated, if a data node has been used with
    /// newer metadata. Changes are refused until the metadata is restored.
    #[serde(with = "optional_hold")]
    pub outdated: Option<StoredHold>,
    /// Time with a leader, in milliseconds, summed over all leaders. Timeouts use this clock.
    pub ticks_ms: u64,
    /// Names of the storage classes, by [`ClassId`]. The first one is the default class, without a
    /// name.
    pub classes: Vec<String>,
    /// Grows with every change of data that gateways cache, such as URL keys, credentials and the
    /// configuration.
    pub keys_revision: u64,
    /// What an operator has decided about repairs.
    pub repair: RepairSettings,
}

impl ClusterRow {
    /// Returns the hold on deletes, if there is one.
    pub fn hold(&self) -> Option<Hold> {
        self.hold_deletes.as_ref().map(StoredHold::hold)
    }
}

/// The sizes and numbers of everything in the store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct TotalsRow {
    /// The sizes of all objects, in bytes.
    pub logical_bytes: u64,
    /// The sizes of all chunks and of the data shards of all stripes, each counted once.
    pub unique_bytes: u64,
    /// The sizes of all replicas.
    pub stored_bytes: u64,
    /// The numbers of referenced chunks and stripes, by their health.
    pub units: BTreeMap<ChunkHealth, UnitCount>,
    /// Number of stripes with references, by their number of shards.
    pub widths: BTreeMap<u8, u64>,
}

/// A number of chunks and stripes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnitCount {
    /// Number of chunks.
    pub chunks: u64,
    /// Number of stripes.
    pub stripes: u64,
    /// Bytes that repairs must copy for these chunks and stripes.
    pub copy_bytes: u64,
}

/// A summary of the files that a node's directory should have, among those whose ids begin with the
/// same byte.
///
/// The leader compares this row with what the node finds on its disk. If all three values are
/// equal, it does not have to compare the files one by one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct HoldingRow {
    /// Number of files.
    pub files: u64,
    /// Their bytes.
    pub bytes: u64,
    /// Sum over all files of [`HoldingRow::term`], modulo 2¹²⁸.
    pub sum: u128,
}

impl HoldingRow {
    /// Returns the contribution of one file to `sum`, which mixes its id and its length. The sum
    /// detects accidental differences, but is not a cryptographic hash.
    pub fn term(id: &ChunkId, bytes: u64) -> u128 {
        let mut last = [0; 16];
        last.copy_from_slice(&id.as_bytes()[16..]);
        let odd = u128::from(bytes) * 2 + 1;
        u128::from_be_bytes(last).wrapping_mul(odd)
    }

    /// Adds a file.
    pub fn add(&mut self, id: &ChunkId, bytes: u64) {
        self.files += 1;
        self.bytes += bytes;
        self.sum = self.sum.wrapping_add(Self::term(id, bytes));
    }

    /// Removes a file that was added. Returns `false`, and changes nothing, if a count would become
    /// negative.
    pub fn remove(&mut self, id: &ChunkId, bytes: u64) -> bool {
        let (Some(files), Some(left)) = (self.files.checked_sub(1), self.bytes.checked_sub(bytes))
        else {
            return false;
        };
        self.files = files;
        self.bytes = left;
        self.sum = self.sum.wrapping_sub(Self::term(id, bytes));
        true
    }
}

/// An entry in the queue of repairs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepairRow {
    /// Wall clock when the work became necessary, in milliseconds.
    pub since_ms: u64,
    /// The reason.
    pub cause: RepairCause,
    /// Bytes that must be copied.
    pub copy_bytes: u64,
}

/// The progress of a pass over the records of all chunks and stripes. A *placement scan* recomputes
/// their repair plans after the nodes have changed, and a *scrub* verifies their files. The
/// progress is stored so that the next leader can continue.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScanRow {
    /// For a placement scan: the `ClusterRow::epoch` for which the scan is valid. A scrub needs no
    /// epoch, so it reuses this field for the bytes that its last complete pass has verified (see
    /// [`Self::last_bytes`]).
    pub epoch: u64,
    /// Where the pass began. Empty for the first record.
    pub from: Vec<u8>,
    /// The position of the last record that was read. Empty before the first one.
    pub at: Vec<u8>,
    /// Whether the pass has reached the last record, and wrapped around to the first.
    pub wrapped: bool,
    /// Whether all records were read.
    pub complete: bool,
    /// Wall clock at the beginning of the pass, in milliseconds.
    pub begun_ms: u64,
    /// Wall clock at the end of the last complete pass that has read everything, in milliseconds.
    pub done_ms: Option<u64>,
    /// Bytes of the files that were verified in this pass. Only a scrub counts them.
    pub bytes: u64,
    /// Number of files that could not be read in this pass, because their nodes did not respond.
    pub unread: u64,
}

impl ScanRow {
    /// Returns whether all records were read since the nodes last changed. `epoch` is the current
    /// one.
    pub fn is_complete(&self, epoch: u64) -> bool {
        self.complete && self.epoch == epoch
    }

    /// Returns the bytes that the last complete scrub has verified, which ended at `done_ms`.
    pub fn last_bytes(&self) -> u64 {
        if self.complete && self.unread == 0 {
            self.bytes
        } else {
            self.epoch
        }
    }

    /// Returns a new pass after the nodes have changed. It starts where the unfinished previous
    /// pass has stopped, and later wraps around.
    pub fn restarted(self, epoch: u64, now_ms: u64) -> Self {
        let at = if self.complete { Vec::new() } else { self.at };
        Self {
            epoch,
            from: at.clone(),
            at,
            wrapped: false,
            complete: false,
            begun_ms: now_ms,
            done_ms: self.done_ms,
            bytes: 0,
            unread: 0,
        }
    }

    /// Records progress. `next` is the last record that was read, or `None` at the end of the
    /// tables.
    pub fn advance(&mut self, next: Option<Vec<u8>>, now_ms: u64) {
        match next {
            Some(next) => {
                self.complete = self.wrapped && next >= self.from;
                self.at = next;
            }
            None => {
                self.complete = self.wrapped || self.from.is_empty();
                self.wrapped = true;
                self.at = Vec::new();
            }
        }
        if self.complete && self.unread == 0 {
            self.done_ms = Some(now_ms);
        }
    }
}

/// What an operator has decided about repairs.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RepairSettings {
    /// Which repairs are paused.
    pub paused: Paused,
    /// Maximum number of bytes to copy per second. `None` uses the configured value.
    pub rate: Option<u64>,
}

/// The part of the repairs that is paused.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum Paused {
    /// Nothing.
    #[default]
    Nothing,
    /// All repairs, except those of chunks and stripes that the next failure can destroy.
    Most,
    /// Everything.
    All,
}

/// The reason why a chunk or stripe is in the queue of repairs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RepairCause {
    /// Too few nodes confirmed its put in time.
    ShortWrite,
    /// A replica was absent.
    Absent,
    /// A replica was damaged.
    Damaged,
    /// The nodes have changed: one was lost, added or drained, or got another class, domain or
    /// weight.
    Nodes,
}

/// Bucket and key of an object.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct ObjectName {
    /// Its bucket.
    pub bucket: BucketName,
    /// Its key.
    pub key: ObjectKey,
}

impl std::fmt::Display for ObjectName {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{}/{}", self.bucket, self.key)
    }
}

/// The tables cannot be read or written, or contain damaged rows. The process must stop.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("metadata storage: {0}")]
pub struct StorageError(pub String);
