//! The state of the cluster, its nodes and its coordinators, as the admin API shows it.
//!
//! A *node* stores chunks on one disk, in its *directory*. The *registry* is the table of nodes in
//! the metadata. The *separate roles* are a deployment in which gateways, nodes and coordinators
//! are processes of their own, instead of parts of `kvfs server`.

pub mod data_health;
pub mod doctor;
pub mod finding;
pub mod health;
pub mod replication;
pub mod servers;
pub mod space;
pub mod warning;

use domain::hold::Hold;
use domain::member::{DiskId, server_of};
use domain::moving::MoveState;
use domain::moving::space::DiskSpace;
use domain::registry::NodeState;
use domain::sentences::hold_sentence;
use domain::view::Health;
use domain::{NodeId, capacity};
use serde::{Deserialize, Serialize};

use crate::hold::{known_hold, received_hold};
use crate::repair::{DataReport, GcReport};
use crate::status::data_health::DataHealth;
use crate::status::finding::StatusFinding;
use crate::status::servers::{Loss, ServerState};
use crate::status::space::SpaceReport;
use crate::status::warning::Warning;

/// A node, as an operator sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct NodeInfo {
    /// The id of the node.
    pub id: NodeId,
    /// The name that placement hashes for this node.
    pub name: String,
    /// The address of the node.
    pub addr: String,
    /// Its server and mount point, as in `a:/mnt/d1`. `None` for the separate roles.
    #[serde(default)]
    pub disk: Option<String>,
    /// Whether the node accepts new chunks.
    pub state: NodeState,
    /// Result of the recent probes.
    pub health: Health,
    /// The error of the last failed probe, or the reason why the directory is not trusted.
    pub problem: Option<String>,
    /// Storage class, by name; empty is the default class.
    pub class: String,
    /// The failure domain. If it is empty, the node is a domain of its own.
    pub domain: String,
    /// Share of the load, relative to other nodes' weights.
    pub weight: u32,
    /// The random id that the node's directory got when it was formatted. Only copies that were
    /// recorded with this id are valid.
    pub incarnation: Option<String>,
    /// `true` if the node's directory is not the one that the metadata has recorded for it. `kvfs
    /// disk replace`, or `kvfs node replace` for the separate roles, accepts the new directory.
    pub lost: bool,
    /// The incarnation that the node had before it was lost. `None` if the node is not lost.
    #[serde(default)]
    pub lost_incarnation: Option<String>,
    /// The kind of directory that the node has instead of the directory that the registry expects,
    /// if they differ.
    #[serde(default)]
    pub directory: Option<WrongDirectory>,
    /// Number of files on the node.
    pub chunks: Option<u64>,
    /// Number of files that the metadata records on the node.
    #[serde(default)]
    pub copies: u64,
    /// Total bytes of the recorded files.
    #[serde(default)]
    pub copy_bytes: u64,
    /// The part of `copy_bytes` that only an earlier disk of the node had, and that is yet to be
    /// rebuilt. Absent if there is none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub missing_bytes: Option<u64>,
    /// Whether the node is being drained, and its remaining files only belong to deleted objects.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_only_garbage: bool,
    /// Free bytes on its disk.
    pub free_bytes: Option<u64>,
    /// All bytes of its disk.
    pub total_bytes: Option<u64>,
    /// Number of files that its file system can still hold; the largest 64-bit number if there is
    /// no limit.
    #[serde(default)]
    pub free_inodes: Option<u64>,
    /// The free bytes that uploads may use, which excludes the space that the disk keeps in
    /// reserve. `None` if the node does not respond.
    #[serde(default)]
    #[serde(rename = "room_bytes")]
    pub writable_bytes: Option<u64>,
    /// Identifies the partition, volume or ZFS pool of its disk. Nodes with the same value share
    /// their free space.
    #[serde(default)]
    pub pool: Option<u64>,
}

impl NodeInfo {
    /// Returns the name for people, such as `a:/mnt/d1`, or the address of a separate data node.
    pub fn display_name(&self) -> &str {
        self.disk.as_ref().unwrap_or(&self.addr)
    }

    /// Returns the disk of this node. `None` for a separate role.
    pub fn disk_id(&self) -> Option<DiskId> {
        DiskId::from_address(&self.addr)
    }

    /// Returns the name of this node's server. `None` for a separate role.
    pub fn server(&self) -> Option<&str> {
        server_of(&self.addr)
    }

    /// Returns the space on the node's drive. `None` if the node does not respond.
    pub fn space(&self) -> Option<DiskSpace> {
        Some(DiskSpace {
            node: self.id,
            pool: self.pool?,
            writable_bytes: self.writable_bytes?,
            used_bytes: self.total_bytes?.saturating_sub(self.free_bytes?),
            own_bytes: self.copy_bytes,
        })
    }

    /// Returns the bytes on the node's drive that belong to none of `all` nodes, if they fill at
    /// least a tenth of it. Less than that is the usual overhead of a file system and of the store.
    pub fn other_bytes<'a>(&self, all: impl IntoIterator<Item = &'a Self>) -> Option<u64> {
        let spaces = Vec::from_iter(all.into_iter().filter_map(Self::space));
        let bytes = self.space()?.other_bytes(&spaces);
        (bytes > self.total_bytes? / 10).then_some(bytes)
    }

    /// Returns the node as an input for the prediction of free space.
    pub fn capacity(&self) -> capacity::Disk {
        let accepts = self.health != Health::Down && self.incarnation.is_some();
        capacity::Disk {
            domain: self.domain.clone(),
            pool: self.pool,
            weight: self.weight,
            writable_bytes: self.writable_bytes.filter(|_| accepts),
            used_bytes: self.copy_bytes,
        }
    }
}

/// A directory that is not the one that the registry expects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum WrongDirectory {
    /// The directory is empty, although the node had data: the disk is new, or the old disk is not
    /// mounted.
    Empty,
    /// The node was declared lost after a long outage, so its replicas were created again
    /// elsewhere. It now responds with another directory than before.
    New,
    /// The directory belongs to another node or cluster, or was rolled back.
    Other,
}

/// The status of the cluster, as `kvfs status` shows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct ClusterStatus {
    /// The cluster's id, as 32 hex digits.
    pub cluster_id: String,
    /// Grows whenever a data node is added, removed or changed.
    pub epoch: u64,
    /// The state in one line, and the next step. The leader derives it from the other fields.
    #[serde(default)]
    pub verdict: Option<DataHealth>,
    /// The health summary. `None` straight from a coordinator of 0.9.0, where a gateway adds it.
    #[serde(default)]
    pub health: Option<crate::status::health::HealthSummary>,
    /// Further problems, which neither `data` nor `warnings` can express.
    #[serde(default)]
    pub findings: Vec<StatusFinding>,
    /// Whether reads, writes and elections work right now. `None` for the separate roles.
    #[serde(default)]
    #[serde(rename = "outlook")]
    pub failure_forecast: Option<domain::failure_forecast::FailureForecast>,
    /// Whether uploads continue if any one further disk fails. `None` whenever `failure_forecast`
    /// is.
    #[serde(default)]
    pub uploads_survive_a_disk: Option<bool>,
    /// The servers, if the store consists of `kvfs server`.
    #[serde(default)]
    pub servers: Vec<ServerState>,
    /// The effect of the loss of each server or failure domain. Empty while that is not known.
    #[serde(default)]
    pub losses: Vec<Loss>,
    /// Whether the data is complete, and the progress of repairs.
    #[serde(default)]
    pub data: DataReport,
    /// How much more data fits. `None` for the separate roles, and if the leader is starting.
    #[serde(default)]
    pub space: Option<SpaceReport>,
    /// The compressed data of the store, before and after its compression.
    #[serde(default)]
    pub compression: domain::compression::CompressionTotals,
    /// The data nodes.
    pub nodes: Vec<NodeInfo>,
    /// Upper bound for the number of chunks with fewer good copies than wanted. It can count a
    /// chunk twice, if the chunk already lacked a copy and is also counted in `unreachable`.
    pub degraded: u64,
    /// Number of these chunks that have a copy on a node that does not respond right now. Once the
    /// node is declared lost, its chunks move from here to the counts in `data`.
    #[serde(default)]
    pub unreachable: u64,
    /// Chunks with copies where placement does not want them.
    pub misplaced: u64,
    /// Chunks without references, waiting to be deleted.
    pub garbage: u64,
    /// Number of deleted or replaced objects whose references to chunks have not been removed yet.
    pub trash: u64,
    /// The reason why the metadata accepts no changes, if a data node has seen newer metadata.
    #[serde(default)]
    pub outdated: Option<String>,
    /// The reason why no chunk is deleted right now.
    pub hold_deletes: Option<String>,
    /// The same hold with its cause, for programs. A leader of release 0.9.0 does not send it.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        deserialize_with = "known_hold"
    )]
    pub delete_hold: Option<Hold>,
    /// Results of garbage collection.
    pub gc: GcReport,
    /// Results of repair.
    #[serde(default)]
    pub repair: RepairReport,
    /// State of the consensus group.
    pub consensus: ConsensusInfo,
    /// Problems that need an operator, although the data may be safe.
    #[serde(default)]
    pub warnings: Vec<Warning>,
    /// Sentences about the store and its servers that require no action.
    #[serde(default)]
    pub notes: Vec<String>,
    /// Time since the newest backup of the metadata that the leader knows. `None` if there is none.
    #[serde(default)]
    pub backup_age_seconds: Option<u64>,
    /// Time since a restore test of the metadata backups on the data nodes has last passed. `None`
    /// if no test has passed with the current version and secrets.
    #[serde(default)]
    #[serde(rename = "rehearsal_age_seconds")]
    pub restore_test_age_seconds: Option<u64>,
    /// The state of the copies of the metadata log on data disks, which protect the newest changes.
    /// `None` unless one server is the only voter.
    #[serde(default)]
    #[serde(rename = "tails")]
    pub log_replicas: Option<api::log_replica::LogReplicaReport>,
    /// The backups at other sites.
    #[serde(default)]
    pub offsite: Vec<OffsiteInfo>,
    /// The 100 consumers of bucket changes, such as webhooks and mirrors, that are furthest behind.
    #[serde(default)]
    pub readers: Vec<crate::buckets::history::CursorInfo>,
    /// The replication to other sites.
    #[serde(default)]
    pub replication: crate::status::replication::ReplicationReport,
    /// The buckets that move in from other stores.
    #[serde(default)]
    pub moves: Vec<MoveState>,
}

/// A backup at another site, in the status.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct OffsiteInfo {
    /// Its name.
    pub name: String,
    /// The age of its newest complete restore point. `None` if it has none.
    pub point_age_seconds: Option<u64>,
    /// Time since a check of the stored backup has last passed.
    pub check_age_seconds: Option<u64>,
    /// Why its last backup run or check has failed.
    pub problem: Option<String>,
}

impl ClusterStatus {
    /// Returns the hold on deletes, whichever release has written the status.
    pub fn hold(&self) -> Option<Hold> {
        received_hold(self.delete_hold.as_ref(), self.hold_deletes.as_deref())
    }

    /// Sets the hold on deletes, together with its sentence.
    pub fn set_hold(&mut self, hold: Option<Hold>) {
        self.hold_deletes = hold.as_ref().map(hold_sentence);
        self.delete_hold = hold;
    }

    /// Returns the disks that are not being drained.
    pub fn free_space(&self) -> Vec<capacity::Disk> {
        let staying = self.nodes.iter().filter(|node| node.state == NodeState::In);
        staying.map(NodeInfo::capacity).collect()
    }
}

/// The state of the replicated log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct ConsensusInfo {
    /// Raft term.
    pub term: u64,
    /// Last entry of the log.
    pub last_log: u64,
    /// Last entry applied.
    pub applied: u64,
    /// Last entry in a durable checkpoint of the tables.
    pub checkpointed: u64,
    /// Last entry that is no longer in the log; 0 if the log is complete. A member that needs older
    /// entries is sent a snapshot.
    #[serde(default)]
    pub purged: u64,
}

/// A coordinator, as its group sees it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct CoordInfo {
    /// Its id in the group. An id is never used twice.
    pub node: u64,
    /// The address of the coordinator.
    pub addr: String,
    /// `true` if it votes. A learner does not vote until it is promoted.
    pub voter: bool,
    /// `true` if it leads.
    pub leader: bool,
    /// Number of log entries that it lacks; `None` if this is unknown.
    pub lag: Option<u64>,
    /// The reason why it must be replaced, if it has lost log entries that it had acknowledged, for
    /// example because its disk was set back to an older copy.
    #[serde(default)]
    pub rolled_back: Option<String>,
}

impl CoordInfo {
    /// Returns the name of this coordinator's server. `None` for a separate role.
    pub fn server(&self) -> Option<&str> {
        server_of(&self.addr)
    }
}

/// A change of the coordinators.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(tag = "action", rename_all = "lowercase")]
pub enum CoordChange {
    /// Adds an empty coordinator as a learner.
    Add {
        /// The address of the coordinator.
        addr: String,
    },
    /// Lets a learner vote, once it has all entries.
    Promote {
        /// The id of the learner.
        node: u64,
    },
    /// Removes a coordinator.
    Remove {
        /// The id of the coordinator.
        node: u64,
    },
    /// Lets a learner vote in place of another coordinator, which is removed.
    Replace {
        /// The coordinator to remove.
        old: u64,
        /// The learner.
        new: u64,
    },
}

/// Results of repair since this leader was elected.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct RepairReport {
    /// Number of replicas and shards that were created.
    pub replicas: u64,
    /// Their bytes.
    pub bytes: u64,
    /// The part of these bytes that the leader has read and written itself. It does so if the
    /// receiving node cannot reach the other nodes, or runs in the leader's own `kvfs up` process.
    #[serde(default)]
    pub relayed_bytes: u64,
    /// Number of times that all files on the nodes were verified. The first pass may be incomplete,
    /// because a new leader starts scrubbing in the middle of a pass.
    #[serde(default)]
    pub scrubs: u64,
    /// The last problem, if there was one.
    pub last_error: Option<String>,
}

impl RepairReport {
    /// Counts new replicas and their bytes.
    pub fn add(&mut self, replicas: u64, bytes: u64) {
        self.replicas += replicas;
        self.bytes += bytes;
    }
}

/// Row counts for operators.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct MetaInfo {
    /// Buckets.
    pub buckets: u64,
    /// Objects.
    pub objects: u64,
    /// Chunk records.
    pub chunks: u64,
    /// Stripe records.
    #[serde(default)]
    pub stripes: u64,
    /// Positions of shards in stripes, including shards that are on no node yet.
    #[serde(default)]
    pub shards: u64,
    /// Registered nodes.
    pub nodes: u64,
    /// Keys that are in use for signing URLs of the native API.
    pub url_keys: u64,
    /// Open leases. A lease is a gateway's permission to commit changes.
    pub leases: u64,
    /// Bytes of the tables' file.
    pub file_bytes: u64,
    /// Bytes of all objects.
    #[serde(default)]
    pub logical_bytes: u64,
    /// Bytes of all chunks, each counted once however many objects share it.
    #[serde(default)]
    pub unique_bytes: u64,
    /// Bytes of all copies on nodes.
    #[serde(default)]
    pub stored_bytes: u64,
}
