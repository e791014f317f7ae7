//! What a site knows about its replication, besides the [progress](super::replication) of its
//! rules: the differences that a comparison of all keys with the target has left, and whether a
//! bucket accepts *replicas*, which are versions from other sites.
//!
//! A *rollback* restores the store to a restore point of a backup. A *resync* is a comparison that
//! an operator has asked for.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::version::tombstone::TombstoneSummary;
use crate::{BucketName, LogPosition, ObjectKey};

/// Maximum number of keys that a [`Differences`] lists.
pub const MAX_EXAMPLES: usize = 100;

/// A difference between two sites that a comparison has found, and that does not count as a
/// failure.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Difference {
    /// A client has removed a version at one site, and the other site still has it.
    Removed,
    /// A lifecycle rule has expired a version at one site, and the other site still has it.
    Expired,
    /// The target has a later write or delete of the key.
    Newer,
    /// The target had removed or expired a version, and the resync has sent it again.
    Returned,
    /// The target had lost the content of a version, and the resync has sent it again.
    Healed,
    /// A key got a new version or a delete marker, so that the target follows a rollback.
    RolledBack,
    /// A key was not rolled back, because a client of another site has written it, or because the
    /// target has the only readable copy of its object.
    Spared,
}

/// The number of each kind of [`Difference`], and the first keys that still differ.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[expect(
    missing_docs,
    reason = "the variants of `Difference` have the same names"
)]
pub struct Differences {
    pub removed: u64,
    pub expired: u64,
    pub newer: u64,
    pub returned: u64,
    pub healed: u64,
    pub rolled_back: u64,
    pub spared: u64,
    /// At most [`MAX_EXAMPLES`] keys that still differ (`Removed`, `Newer` or `Spared`), so that an
    /// operator can review them.
    pub examples: Vec<(ObjectKey, Difference)>,
}

impl Differences {
    /// Counts a difference.
    pub fn count(&mut self, key: &ObjectKey, difference: Difference) {
        let (count, is_listed) = match difference {
            Difference::Removed => (&mut self.removed, true),
            Difference::Newer => (&mut self.newer, true),
            Difference::Spared => (&mut self.spared, true),
            Difference::Expired => (&mut self.expired, false),
            Difference::Returned => (&mut self.returned, false),
            Difference::Healed => (&mut self.healed, false),
            Difference::RolledBack => (&mut self.rolled_back, false),
        };
        *count += 1;
        if is_listed {
            self.list((key.clone(), difference));
        }
    }

    /// Adds the differences of further keys.
    pub fn add(&mut self, other: &Self) {
        self.removed = self.removed.saturating_add(other.removed);
        self.expired = self.expired.saturating_add(other.expired);
        self.newer = self.newer.saturating_add(other.newer);
        self.returned = self.returned.saturating_add(other.returned);
        self.healed = self.healed.saturating_add(other.healed);
        self.rolled_back = self.rolled_back.saturating_add(other.rolled_back);
        self.spared = self.spared.saturating_add(other.spared);
        for example in &other.examples {
            self.list(example.clone());
        }
    }

    fn list(&mut self, example: (ObjectKey, Difference)) {
        if self.examples.len() < MAX_EXAMPLES && !self.examples.contains(&example) {
            self.examples.push(example);
        }
    }
}

/// The part of a rule's state that was added at the feature level
/// [`SITES_LEVEL`](crate::level::SITES_LEVEL).
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuleDetails {
    /// The highest log position up to which the target is known to have received all versions that
    /// clients wrote here, except those of failed keys. Unlike `ProgressRow::replicated_up_to`, it
    /// is not reset when a comparison starts.
    pub delivered: LogPosition,
    /// Identifies the target bucket for which `delivered` holds, by its
    /// [lineage](super::replication::PeerBucket::lineage), which survives a restore of that bucket.
    pub delivered_to: Option<String>,
    /// When the rule's current problem began, in Unix milliseconds.
    pub problem_since_ms: Option<u64>,
    /// What the latest comparison has found so far.
    pub differences: Differences,
    /// The pass that makes the target follow a rollback, until it has ended.
    pub rollback: Option<RollbackPass>,
    /// What that pass has done, until the next resync.
    pub rollback_result: Differences,
}

/// The progress of applying a rollback to the target site. Each key whose current version differs
/// there gets a new version with the content of the restore point.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RollbackPass {
    /// The time of the restore point, in Unix milliseconds.
    pub point_ms: u64,
    /// The last key that is done.
    pub after: Option<ObjectKey>,
}

/// The record of a restore from a backup. It has an effect only while the replication rules are
/// still paused after the restore.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RollbackRow {
    /// The time of the restore point, in Unix milliseconds.
    pub point_ms: u64,
    /// Whether the operator must name a choice, because the restore is a rollback and the store
    /// replicates with another site. Otherwise, a plain resume catches up.
    pub has_sites: bool,
    /// The buckets that accept replicas before this store's operator has chosen. Only gateways up
    /// to release 0.9 add to this set, when another site begins a resync.
    pub caught_up: BTreeSet<BucketName>,
}

/// What an operator wants after a rollback.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RollbackChoice {
    /// The store takes the later changes from the other sites.
    CatchUp,
    /// The other sites return to the state of the restore point too.
    Keep,
}

/// Why a bucket accepts no replicas.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Suspension {
    /// The store was restored, and its operator has not chosen yet.
    Undecided,
    /// The operator has chosen `RollbackChoice::Keep`, and the [`RollbackPass`] that applies this
    /// to the other sites has not ended yet.
    Keeping,
}

/// What a gateway needs to know before it accepts replicas for a bucket.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inbound {
    /// The number of changes that the bucket has received from other sites.
    pub arrivals: u64,
    /// Why the bucket accepts no replicas at the moment.
    pub suspension: Option<Suspension>,
    /// A summary of the bucket's records of removed versions (tombstones). `None` if the bucket has
    /// never had one.
    pub tombstones: Option<TombstoneSummary>,
    /// The stored time of the last `SiteStep::NoteOutdatedSender`, in Unix milliseconds. The field
    /// remains because the encoding of this struct is fixed.
    pub outdated_sender_ms: Option<u64>,
}
