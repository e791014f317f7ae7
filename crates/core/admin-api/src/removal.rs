//! The plans for draining and removing disks, and the steps in which a client drives a removal.
//!
//! A client fetches a [`RemovalPlan`], shows it, and asks the user. It then sends the plan's first
//! step, and each response names the next one. The server keeps nothing between two steps, so any
//! server can execute any step, and a new plan continues an interrupted removal.

use domain::NodeId;
use serde::{Deserialize, Serialize};

use crate::buckets::storage_policy::RewriteReport;

/// The consequences of a drain that the store would accept. Sending it back confirms the drain.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct DrainPlan {
    /// The address of the disk's data node.
    pub addr: String,
    /// The protection that the drain costs.
    pub warnings: Vec<String>,
}

/// Names what to remove. Exactly one field must be set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct RemovalTarget {
    /// The address of a disk's data node.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub addr: Option<String>,
    /// The name of a server, which is removed with all its disks.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub server: Option<String>,
}

/// The consequences of a removal that can begin.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct RemovalPlan {
    /// The name of the disk or the server.
    pub name: String,
    /// Everything that the user should know before confirming.
    pub warnings: Vec<String>,
    /// The protection that the smaller store lacks afterwards. It is also among the warnings.
    pub cost: Option<String>,
    /// The step that begins the removal. Sending it confirms the plan.
    pub first: RemovalStep,
}

/// A step of a removal. Clients send it back unchanged.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct RemovalStep {
    /// The disk or the server.
    pub target: RemovalTarget,
    /// The ids of the leaving disks. A disk that is registered later has another id, and stays.
    pub disks: Vec<NodeId>,
    /// The number of objects that a conversion has rewritten.
    pub rewritten: u64,
    /// What to do.
    pub stage: RemovalStage,
}

/// The stages of a removal, in their order. Only a conversion has the second to the fourth.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(tag = "name", rename_all = "kebab-case")]
pub enum RemovalStage {
    /// Checks the plan again, and begins the drain.
    Begin {
        /// The warnings that the user has accepted.
        warnings: Vec<String>,
    },
    /// Gives the store a redundancy that fits on the remaining disks.
    Convert {
        /// The setting that the user has accepted. `None` if the store keeps its setting.
        setting: Option<String>,
    },
    /// Rewrites the objects of some buckets.
    Rewrite {
        /// The last bucket whose rewrite was started.
        after: Option<String>,
        /// The buckets whose rewrites are running.
        running: Vec<String>,
        /// The sum of the finished rewrites. Its `objects` counts all buckets.
        finished: RewriteReport,
    },
    /// Deletes the old stripes, and begins the drain.
    Collect {
        /// The number of earlier attempts.
        attempts: u32,
    },
    /// Removes the disks that have become empty.
    Drain {
        /// The number of consecutive steps in which the store has needed the leaving server's vote.
        blocked: u32,
    },
    /// Waits for an odd number of Raft voters.
    Votes {
        /// The number of earlier attempts.
        attempts: u32,
    },
}

/// The result of a step.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct RemovalProgress {
    /// The next step. `None` if the removal is complete.
    pub next: Option<RemovalStep>,
    /// If this is set, the next step converts objects, and needs the user's explicit consent.
    pub offer: Option<ConversionOffer>,
    /// The time to wait before the next step.
    pub pause_ms: u64,
    /// For how many seconds to repeat the next step while the store is unavailable.
    pub retry_seconds: u32,
    /// The progress of the current stage.
    pub text: Option<String>,
    /// The result of a stage that has just ended.
    pub summary: Option<String>,
    /// A risk that has just become known.
    pub warning: Option<String>,
    /// Whether the disks or the server are gone. Further steps only wait, and may fail.
    pub is_removed: bool,
    /// The number of objects that a conversion has rewritten.
    pub rewritten: u64,
}

/// The offer to convert objects whose stripes have more shards than disks would remain.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct ConversionOffer {
    /// Why the store has refused the drain.
    pub refusal: String,
    /// What the conversion does, and what it costs.
    pub description: String,
}
