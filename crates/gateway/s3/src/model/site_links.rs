//! The secrets with which a bucket and its replicated copies recognize each other.
//!
//! A *site* is another store, and a *target* is the name under which its address is registered
//! here.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// What a bucket remembers about other sites. No API shows it, and a bucket that is forked from
/// this one does not inherit it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SiteLinks {
    /// The secret that the bucket has got from its source, if a rule has created it as a copy.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub inherited: Option<String>,
    /// The links by target name. There is one for each target that stands for a whole site (and not
    /// for one bucket there), if this bucket has or had a replication rule for it.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub targets: BTreeMap<String, SiteLink>,
}

/// What a bucket remembers about one target.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SiteLink {
    /// The secret for a copy at that site. It is sent only with the request to create the copy.
    pub secret: String,
    /// Whether that site had an unrelated bucket of this name. An intruder there could delete that
    /// bucket and obtain the secret when the copy is created. So the secret is no longer accepted
    /// as proof for replicating back into this bucket.
    pub had_conflict: bool,
    /// Whether the owner has removed this bucket's rule for the target. A rule for all buckets then
    /// skips this bucket, instead of adding the rule again.
    pub is_off: bool,
}

impl SiteLinks {
    /// Returns whether there is nothing to store.
    pub fn is_empty(&self) -> bool {
        self.inherited.is_none() && self.targets.is_empty()
    }
}
