//! Log replicas: the newest entries of the log on data disks, in a store with one voter.
//!
//! A store with one Raft voter would lose its newest changes with that voter's disk. So it also
//! copies each log entry to the *replica disks* before it responds. A [`ReplicaSetRecord`], the
//! *replica set record*, says which disks those are. In *degraded mode*, there are none, and
//! changes are acknowledged without a copy. Stored files, settings and JSON fields call a log
//! replica a *tail*.
//!
//! ```text
//! log index   100           900         1400     1437
//! backup      full --------- segments ---->|              on the disks after ten seconds
//! log replica                      |-------------->|      on two disks before the response
//! ```
//!
//! `coord::log_replicas` writes the log replicas, `dn::log_replica` stores them, and
//! `recovery::source` reads them. Their records and the replica set records are stored on
//! disk, so every later release must be able to decode them (ADR 121).

use bytes::Bytes;
use domain::backup::LoggedEntry;
use domain::{Crc32c, Incarnation};
use serde::{Deserialize, Serialize};

/// Maximum size of the log replica on one disk: about 300,000 small puts.
pub const MAX_LOG_REPLICA_BYTES: u64 = 128 << 20;

/// Name of the file, next to the log, that holds the current [`ReplicaSetId`]. It is absent in
/// degraded mode.
pub const CURRENT_REPLICA_SET_FILE: &str = "tail-marker";

/// Name of a file that a recovery writes next to the recovered log. It holds the [`ReplicaSetId`]
/// of the record whose log replicas proved that no acknowledged change is missing.
pub const PROVEN_REPLICA_SET_FILE: &str = "recovered-marker";

/// Consecutive committed entries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LogReplicaRecord {
    /// The last entry in this record.
    #[serde(rename = "end")]
    pub last_entry: LogEntryFingerprint,
    /// Wall clock of the leader, in milliseconds.
    pub written_ms: u64,
    /// Whether `content` is encrypted, in the same way as the log in a metadata backup.
    pub is_encrypted: bool,
    /// A `domain::backup::LogContent`.
    pub content: Bytes,
}

/// The checksum is needed because two copies of a data directory can reach the same term and index
/// with different entries.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs)]
pub struct LogEntryFingerprint {
    pub generation: u64,
    pub term: u64,
    pub index: u64,
    /// The checksum of its commands.
    pub crc: Crc32c,
}

impl LogEntryFingerprint {
    /// Identifies `entry` in this `generation` of the metadata. Each restore begins a new
    /// generation.
    pub fn of(generation: u64, entry: &LoggedEntry) -> Self {
        Self {
            generation,
            term: entry.term,
            index: entry.index,
            crc: Crc32c::of(&entry.commands),
        }
    }

    /// Returns the entry's generation and index, which can be compared with `BackupInfo::position`.
    pub fn position(&self) -> (u64, u64) {
        (self.generation, self.index)
    }
}

/// The replica set record. It says where the log replicas are, until the next record replaces it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaSetRecord {
    /// The id of this record. Later records have greater ids.
    pub id: ReplicaSetId,
    /// The entries up to this log index may have been acknowledged before this record took effect,
    /// so they need not be on `replica_disks`.
    #[serde(rename = "acknowledged")]
    pub unreplicated_until: u64,
    /// The replica disks. Each later acknowledged entry is on at least one of them. Empty in
    /// degraded mode.
    #[serde(rename = "holders")]
    pub replica_disks: Vec<Incarnation>,
    /// All disks that get this record, with their addresses. The next record goes to them too.
    pub recipients: Vec<(Incarnation, String)>,
}

/// Orders the replica set records of a store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[expect(missing_docs)]
pub struct ReplicaSetId {
    pub generation: u64,
    pub term: u64,
    /// Counts the replica set records of one term.
    pub number: u64,
}

/// A request to the log replica of a node. Changes are durable before the response.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum LogReplicaRequest {
    /// Returns the replica set record, the newest entry and the numbers of the files.
    Describe,
    /// Returns the records in the file with this number. The result is empty if the file was
    /// removed because a metadata backup contains its entries.
    Read(u64),
    /// Adds a record.
    Append(LogReplicaRecord),
    /// Stores a replica set record, unless the node has a later record.
    #[serde(rename = "Mark")]
    StoreReplicaSet(ReplicaSetRecord),
}

/// The parts of a log replica that a request has asked for.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct LogReplicaContents {
    /// The replica set record. It is also `None` if the record is damaged, or a later record could
    /// not be stored.
    #[serde(rename = "marker")]
    pub replica_set: Option<ReplicaSetRecord>,
    /// The newest entry.
    #[serde(rename = "end")]
    pub last_entry: Option<LogEntryFingerprint>,
    /// For `Describe`: the numbers of all files. For `Read`: the number of the requested file if it
    /// is damaged after its last intact record, and otherwise empty. One field serves both
    /// purposes, because the encoding of this struct is fixed.
    pub files: Vec<u64>,
    /// The intact records.
    pub records: Vec<LogReplicaRecord>,
}

/// The protection of the newest changes, in a store with one voter.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(default)]
#[serde(rename = "TailReport")]
pub struct LogReplicaReport {
    /// Where an acknowledged change is, apart from the data directory.
    pub state: LogReplicaState,
    /// The disks with a log replica.
    pub disks: Vec<String>,
    /// The number of records that this process has written to these disks.
    pub records: u64,
    /// Why changes have less protection than the hardware allows.
    pub problem: Option<String>,
}

/// Where an acknowledged change is stored in addition to the data directory.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
#[serde(rename = "TailState")]
pub enum LogReplicaState {
    /// On a disk of another server.
    OtherServer,
    /// On another device of the same server.
    OtherDevice,
    /// Nowhere, because the store has no other device.
    OneDevice,
    /// Nowhere, because of a setting.
    Off,
    /// Nowhere for now, because the store is in degraded mode.
    #[default]
    #[serde(other)]
    #[serde(rename = "lapsed")]
    Degraded,
}
