//! The health summary: the sentences that `kvfs status`, `kvfs doctor` and the console all show.
//!
//! The sentences are for people and can change in any release. Programs should use the other
//! fields of the status, from which the crate `health` derives the summary.

use serde::{Deserialize, Serialize};

use crate::status::data_health::HealthCode;
use crate::status::warning::Step;

/// What an operator needs to know first, and the most important figures of the store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct HealthSummary {
    /// The state of the data in one word.
    pub code: HealthCode,
    /// Whether any data is lost or at risk. Further sentences explain the first one.
    pub data: Vec<String>,
    /// Whether clients can read and write.
    pub clients: String,
    /// Whether some requests of clients are known to fail.
    pub is_disrupted: bool,
    /// Sentences that say which further failures the data would survive, followed by those that say
    /// which failures clients would notice.
    pub failures: Vec<String>,
    /// What to do if there is no urgent step, such as to wait for a repair.
    pub advice: Option<String>,
    /// The most urgent step of an operator, if there is one.
    pub next: Option<Step>,
    /// How many servers and disks are up, and which are not.
    pub hardware: String,
    /// The space that files of other programs take on the same drives, if that is considerable.
    #[serde(default)]
    pub other_files: Option<String>,
    /// The remaining repair work, if there is any.
    pub repair: Option<String>,
    /// The state of the metadata backups that the store keeps for itself. `None` without a leader.
    pub metadata: Option<String>,
    /// The backups at other sites. `None` without a leader.
    pub backup: Option<String>,
    /// The state of each site that buckets are replicated to, and then the number of buckets
    /// without a rule. Empty if no bucket has a replication rule.
    #[serde(default)]
    pub sites: Vec<String>,
    /// The progress of the buckets that move in from other stores, and what remains to be done.
    #[serde(default)]
    pub moves: Vec<String>,
    /// The numbers in these sentences.
    pub counts: HealthCounts,
}

/// The numbers of a [`HealthSummary`]. An erasure-coded stripe counts as one chunk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct HealthCounts {
    /// Chunks that are known to have all their copies or shards.
    pub complete: u64,
    /// Chunks that lack a copy or shard. This is an upper bound while a disk does not respond.
    pub incomplete: u64,
    /// Chunks that are known to be unreadable.
    pub unreadable: u64,
    /// The disks that work, and whose servers respond.
    pub disks_up: u64,
    /// The servers that respond.
    pub servers_up: u64,
}
