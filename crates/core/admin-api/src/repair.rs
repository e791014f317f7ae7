//! The messages about the health of the data, and about repairs.

use domain::record::Paused;
use serde::{Deserialize, Serialize};

use api::pass::Pass;

/// Whether all data is complete.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum DataState {
    /// Every chunk and stripe has all its replicas and shards, and all nodes were compared with the
    /// metadata.
    Safe,
    /// Nothing is known to be missing, but not everything was compared yet, or some bytes are only
    /// at the source of a move.
    #[default]
    Checking,
    /// Everything can be read, but something is missing.
    Reduced,
    /// Some objects cannot be read right now.
    Unreadable,
}

/// A reason why the data is not `safe`, for programs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Reason {
    /// Chunks cannot be read.
    Unreadable,
    /// Some chunks may have all their copies on nodes that do not respond.
    MayBeUnreadable,
    /// The next disk failure can destroy chunks.
    Critical,
    /// Chunks have fewer replicas than wanted.
    Reduced,
    /// Chunks should have more replicas than there are nodes.
    TooFewNodes,
    /// Replicas are on nodes that do not respond.
    Unreachable,
    /// Half of the nodes do not respond. A network fault is then more likely than lost disks, so
    /// their replicas are not created again elsewhere.
    #[serde(rename = "half-away")]
    HalfUnreachable,
    /// A data node has seen newer metadata.
    Outdated,
    /// The placement of some chunks and stripes has not been checked since the nodes changed.
    Unplanned,
    /// A node was not compared with the metadata since its start.
    #[serde(rename = "unaudited")]
    InventoryUnchecked,
    /// The last comparison of a node's files with the metadata has failed.
    #[serde(rename = "audit-failed")]
    InventoryCheckFailed,
    /// All deletes on the disks are blocked, for example after a restore.
    OnHold,
    /// A registered node has a disk of another cluster.
    OtherCluster,
    /// The bytes of some objects are only at the source of a move.
    OnlyAtSource,
    /// The source of a move lacks objects that have not been fetched.
    LostAtSource,
    /// A reason that only a later version knows.
    #[serde(other)]
    Unknown,
}

/// The answer to the question "is my data safe?".
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct DataReport {
    /// The overall state of the data.
    pub state: DataState,
    /// The reasons why the state is not `safe`, in full sentences.
    pub reasons: Vec<String>,
    /// The same reasons as codes, in the same order.
    #[serde(default)]
    pub reason_codes: Vec<Reason>,
    /// Number of disks of data nodes that may fail at the same time without loss. `None` while it
    /// is unknown.
    pub disks_may_fail: Option<u32>,
    /// Number of coordinators whose disks may fail at the same time without loss.
    #[serde(default)]
    pub coordinators_may_fail: Option<u32>,
    /// Number of chunks that objects refer to.
    pub chunks: u64,
    /// Number of stripes that objects refer to.
    pub stripes: u64,
    /// Chunks and stripes that cannot be read right now.
    pub unreadable: u64,
    /// Chunks and stripes that the next failure can destroy.
    pub critical: u64,
    /// Other chunks and stripes that lack a replica or shard.
    pub reduced: u64,
    /// Chunks and stripes that were written a moment ago, and whose last copy is still on its way.
    /// They are not counted as `reduced`.
    #[serde(default)]
    pub arriving: u64,
    /// Chunks and stripes that lack a replica or shard which no node can take.
    pub waiting: u64,
    /// Chunks and stripes that had a file on a replaced disk, and that the placement scan has not
    /// reached yet. They are in none of the other counts.
    #[serde(default)]
    pub unplanned: u64,
    /// Complete chunks and stripes with a file on the wrong node.
    pub misplaced: u64,
    /// Objects and parts that have copies in place of stripes, until enough nodes are up.
    #[serde(default)]
    pub unconverted: u64,
    /// Their bytes that wait for the conversion, each counted once.
    #[serde(default)]
    pub unconverted_bytes: u64,
    /// Bytes that must be copied to complete and to move everything.
    pub copy_bytes: u64,
    /// Bytes that were copied in the last second, on average over 30 seconds.
    pub bytes_per_second: u64,
    /// The time until everything is copied at this speed.
    pub seconds_left: Option<u64>,
    /// The time until the replicas of a node that does not respond are created again on others.
    /// `None` if there is no such node, or if this does not happen by itself.
    pub created_again_seconds: Option<u64>,
    /// The time until misplaced chunks begin to move. Moves wait until the set of nodes has been
    /// stable for a while. `None` if no move waits.
    pub moves_begin_seconds: Option<u64>,
    /// Time since the files of the least recently checked node were compared with the metadata.
    /// `None` if a node was not checked since its last start.
    #[serde(rename = "audit_age_seconds")]
    pub inventory_age_seconds: Option<u64>,
    /// Share of the bytes on all nodes that were read and verified in the current pass or in a
    /// complete one within the scrub period, in percent.
    pub verified_percent: u8,
    /// Number of objects that cannot be read. `None` while they are searched for.
    pub unreadable_objects: Option<u64>,
    /// The first of them, as `BUCKET/KEY`.
    pub unreadable_names: Vec<String>,
    /// The first buckets with unreadable objects that are replicated to or from another site. A
    /// resync from that site can restore those objects. While the search for unreadable objects
    /// still runs, any replicated bucket is listed.
    #[serde(default)]
    pub healable_buckets: Vec<String>,
    /// The repairs that an operator has paused.
    pub paused: Paused,
    /// Bytes that repairs may read and write on each disk in a second. 0 if they are switched off.
    pub rate: u64,
    /// The last complete check of all files that an operator has asked for.
    pub check: CheckReport,
    /// The long-running background tasks, such as a scrub, ordered by kind.
    #[serde(default)]
    pub passes: Vec<Pass>,
}

impl DataReport {
    /// Returns whether the data on the disks is safe, whatever the source of a move has or lacks.
    pub fn are_disks_safe(&self) -> bool {
        let is_about_source =
            |code: &Reason| [Reason::OnlyAtSource, Reason::LostAtSource].contains(code);
        // A reason that a gateway has added has no code.
        self.state == DataState::Safe
            || !self.reason_codes.is_empty()
                && self.reason_codes.len() == self.reasons.len()
                && self.reason_codes.iter().all(is_about_source)
    }
}

/// The state of a complete check.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum CheckState {
    /// No check was started since this coordinator became the leader.
    #[default]
    None,
    /// The names and lengths of all files are compared with the metadata.
    Comparing,
    /// All files are read.
    Reading,
    /// Missing and damaged files are created again.
    Repairing,
    /// It is complete.
    Done,
    /// It was interrupted.
    Failed,
}

/// The progress of a complete check.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct CheckReport {
    /// Its state.
    pub state: CheckState,
    /// Bytes that were read.
    pub read_bytes: u64,
    /// Bytes on all nodes.
    pub all_bytes: u64,
    /// The number of missing or damaged files that it has found.
    #[serde(default)]
    pub bad_files: u64,
    /// Why it was interrupted.
    pub failure: Option<String>,
}

/// Changes of the nodes to plan for, without making them.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct WhatIf {
    /// Nodes that are drained.
    pub drain: Vec<String>,
    /// Nodes that are lost.
    pub lose: Vec<String>,
    /// New nodes with a weight of 1 and no labels.
    pub add: Vec<String>,
}

/// The nodes that would be drained together.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct Leaving {
    /// Their addresses, separated by commas.
    pub addrs: String,
}

/// The predicted outcome of a drain, estimated from a sample of the records.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct DrainForecast {
    /// The bytes that would not fit on the other nodes while keeping their current redundancy.
    pub lacking_bytes: u64,
    /// The addresses of the nodes that need more free space.
    pub full: Vec<String>,
    /// Whether, after the drain, some objects would no longer survive the loss of a failure domain
    /// that they survive now.
    pub weakens: bool,
}

/// The work that repairs and moves would do.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct RepairPlan {
    /// Chunks and stripes for which files are created.
    pub units: u64,
    /// Number of files that are created.
    pub copies: u64,
    /// Their bytes.
    pub copy_bytes: u64,
    /// Number of files that are deleted afterwards, because they are no longer needed.
    #[serde(rename = "releases")]
    pub reclaims: u64,
    /// Chunks and stripes that could not be read.
    pub unreadable: u64,
    /// Chunks and stripes that would lack a file that no node which is up can take.
    pub waiting: u64,
    /// The changes of each node.
    pub nodes: Vec<NodePlan>,
    /// The first steps, one for each file.
    pub steps: Vec<PlannedStep>,
}

/// The changes of a node.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct NodePlan {
    /// Its address.
    pub addr: String,
    /// Number of files that it gets.
    pub copies: u64,
    /// Their bytes.
    pub copy_bytes: u64,
    /// Number of files that are deleted from the node.
    #[serde(rename = "releases")]
    pub reclaims: u64,
}

/// A file that is created or deleted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct PlannedStep {
    /// `copy` to create the file, or `release` to delete it.
    pub action: String,
    /// `chunk` or `stripe`, and its id.
    pub unit: String,
    /// Index of the shard. 0 for a chunk.
    pub shard: u8,
    /// Address of the node.
    pub node: String,
    /// Length of the file.
    pub bytes: u64,
}

/// Maximum number of steps in a plan.
pub const MAX_STEPS: usize = 1000;

/// Changes of the repairs. `None` changes nothing.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RepairChange {
    /// The repairs that do not run.
    pub paused: Option<Paused>,
    /// The rate limit in bytes per second. 0 selects the value in the settings.
    pub rate: Option<u64>,
}

/// The result of repairs that an operator has started.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct RepairRun {
    /// Number of chunks and stripes for which files were created or deleted.
    pub units: u64,
    /// Number of files that were created.
    pub copies: u64,
    /// Number of chunks and stripes that are left in the queue.
    pub left: u64,
}

/// Results of garbage collection since the coordinator started.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct GcReport {
    /// Passes done.
    pub passes: u64,
    /// Number of deleted objects and parts whose references to chunks were removed.
    pub bodies: u64,
    /// Chunk records removed.
    pub records: u64,
    /// Copies deleted on nodes.
    pub copies: u64,
    /// Copies that were kept because they were used again in the meantime.
    pub spared: u64,
    /// The error of the last pass, or what it waited for.
    pub note: Option<String>,
}
