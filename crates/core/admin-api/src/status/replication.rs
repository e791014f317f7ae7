//! The state of the replication to other sites, as the status reports it.

use serde::{Deserialize, Serialize};

/// A summary of all replication rules. The list `readers` in the cluster's status is no substitute,
/// because it has only the rules that are furthest behind.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct ReplicationReport {
    /// The other sites. Those with a problem come first.
    pub sites: Vec<SiteReport>,
    /// The number of buckets in this store.
    pub buckets: u64,
    /// The number of these buckets that have no replication rule.
    pub buckets_without_rule: u64,
}

/// The buckets that are replicated to one site. Each bucket counts as exactly one of `up_to_date`,
/// `behind`, `failing` and `paused`, by the worst state of its rules for that site.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(default)]
pub struct SiteReport {
    /// The names of the replication targets that lead to this site. A target that has never
    /// responded counts as a site of its own.
    pub targets: Vec<String>,
    /// The number of buckets that have a rule for the site.
    pub buckets: u64,
    /// The buckets of which the site has acknowledged all changes.
    pub up_to_date: u64,
    /// The buckets whose changes are waiting, or whose existing objects are being compared.
    pub behind: u64,
    /// The buckets whose replication is interrupted, or has failed for some objects.
    pub failing: u64,
    /// The buckets whose rule is disabled, or is paused since a restore.
    pub paused: u64,
    /// The buckets whose rules cover only some prefixes, in any of the states.
    pub partial: u64,
    /// The age of the oldest waiting change, or of the oldest running comparison.
    pub lag_seconds: u64,
}
