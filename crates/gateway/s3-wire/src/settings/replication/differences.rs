//! The part of a replication rule's report that says where the bucket and its copy at the target
//! differ, and why.

use domain::feed::sites::{Difference, Differences, MAX_EXAMPLES, RuleDetails};
use serde::{Deserialize, Serialize};

/// What the latest comparison of a rule has found. See [`Difference`] for the counts.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[expect(
    missing_docs,
    reason = "the variants of `Difference` have the same names"
)]
pub struct DifferenceReport {
    pub removed: u64,
    pub expired: u64,
    pub newer: u64,
    pub returned: u64,
    pub healed: u64,
    pub rolled_back: u64,
    pub spared: u64,
    /// The first keys that differ: those that are newer at the target, those with a removed
    /// version, and those that were left unchanged there after this store was rolled back to a
    /// backup.
    pub keys: Vec<DifferentKey>,
}

/// A key that differs between the sites.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DifferentKey {
    /// The key.
    pub key: String,
    /// Why it differs.
    pub kind: Difference,
}

impl From<&RuleDetails> for DifferenceReport {
    fn from(details: &RuleDetails) -> Self {
        let mut all: Differences = details.rollback_result.clone();
        all.add(&details.differences);
        debug_assert!(all.examples.len() <= MAX_EXAMPLES);
        let keys = all.examples.into_iter().map(|(key, kind)| DifferentKey {
            key: key.to_string(),
            kind,
        });
        Self {
            removed: all.removed,
            expired: all.expired,
            newer: all.newer,
            returned: all.returned,
            healed: all.healed,
            rolled_back: all.rolled_back,
            spared: all.spared,
            keys: keys.collect(),
        }
    }
}
