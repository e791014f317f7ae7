//! The progress of a replication rule, which copies a bucket to a *target* at another site. One
//! gateway, the rule's *worker*, does the copying.
//!
//! A rule has a *cursor*, which is its position in the bucket's numbered list of changes (its
//! *feed*). It also has a [`ProgressRow`], and a [`FailedKey`] for each key that could not be
//! copied. No version stores whether it was replicated, because that would cost a second commit for
//! each put. [`RuleState::status`] computes the status instead.
//!
//! Example: versions are written at the log positions 10, 20 and 30, and the cursor has passed the
//! first two. The rule has then reached position 29, so only the third version is pending.

use serde::{Deserialize, Serialize};

use super::sites::Differences;
use super::{ChangeKind, Cursor};
use crate::level::{REPLICATION_LEVEL, SITES_LEVEL};
use crate::version::VersionId;
use crate::{BucketName, LogPosition, ObjectKey};

/// Maximum number of failed keys that a rule records by name. Further failures are only counted.
pub const MAX_FAILURES: u64 = 10_000;

/// The settings of a rule that the state machine reads.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RuleScope {
    /// The name of the target.
    pub target: String,
    /// Only keys that begin with this text are copied. In a [`ProgressRow`], this is the common
    /// prefix of [all rules for the target](super::prefixes).
    pub prefix: String,
    /// Whether delete markers are left out.
    pub skips_markers: bool,
    /// Whether the rule is paused. Its changes wait in the feed.
    pub is_disabled: bool,
}

/// The bucket that a gateway has found at the address of a target.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PeerBucket {
    /// The URL of the target.
    pub url: String,
    /// The identity of the target bucket, if it is a kvfs bucket that stores all versions. It
    /// changes when that bucket is restored or replaced. `None` stands for any other target, which
    /// is only sent the current version of each key.
    pub identity: Option<String>,
}

impl PeerBucket {
    /// Returns whether both are the same bucket. A kvfs bucket stays the same at a new address.
    pub fn is_same_bucket(&self, other: &Self) -> bool {
        self.identity == other.identity && (self.identity.is_some() || self.url == other.url)
    }

    /// Returns the id of the target's store, which is the first part of the identity.
    pub fn site_id(&self) -> Option<&str> {
        Some(self.identity.as_ref()?.split_once('-')?.0)
    }

    /// Returns the identity without its second part, which grows with every restore of the target's
    /// metadata. So the result stays the same when the target is recovered or restored, and only
    /// changes when its bucket is replaced.
    pub fn lineage(&self) -> Option<String> {
        let (site, rest) = self.identity.as_ref()?.split_once('-')?;
        Some(format!("{site}-{}", rest.split_once('-')?.1))
    }
}

/// What a comparison (a pass over all keys) copies to the target. Each variant includes the earlier
/// ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum ComparisonDepth {
    /// The versions that clients have written at this site.
    #[serde(rename = "Own")]
    LocalVersions,
    /// Also the versions that came from other sites, because the target is new, or one of the sites
    /// may have lost data.
    WithReplicas,
    /// An operator has asked for the comparison, so it also overwrites objects at the target that
    /// may be newer than those here.
    Resync,
}

/// A pass over all keys, which copies whatever the target lacks.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Comparison {
    /// The last key that has been compared.
    pub after: Option<ObjectKey>,
}

/// The state of a rule, besides its cursor.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProgressRow {
    /// The settings for which this progress holds.
    pub scope: RuleScope,
    /// The log position of the last step. Work that began before that step is refused as outdated.
    pub changed_at: LogPosition,
    /// The bucket for which this progress holds. `None` until the target has responded.
    pub peer: Option<PeerBucket>,
    /// The target counts the changes that it has received. This is the count that it reported last.
    /// If it later reports a lower one, it was set back to an older state, and has lost versions.
    #[serde(rename = "peer_position")]
    pub target_arrivals: u64,
    /// The target has all changes up to this log position, except those of failed keys.
    #[serde(rename = "reached")]
    pub replicated_up_to: LogPosition,
    /// The comparison that is in progress.
    pub comparison: Option<Comparison>,
    /// The depth of the latest comparison.
    pub depth: ComparisonDepth,
    /// The number of keys that have a [`FailedKey`].
    #[serde(rename = "failed")]
    pub failed_key_count: u64,
    /// The number of failures beyond [`MAX_FAILURES`]. Their keys are not recorded, so only a
    /// comparison finds them again.
    #[serde(rename = "unlisted")]
    pub unrecorded_failures: u64,
    /// The number of the last change that made an old version current again. The target may lack
    /// that version until the cursor has passed this change.
    #[serde(rename = "last_revival")]
    pub last_undelete_change: u64,
}

impl ProgressRow {
    /// Returns whether the target is known to keep versions with their ids.
    pub fn has_versions(&self) -> bool {
        self.peer
            .as_ref()
            .is_some_and(|peer| peer.identity.is_some())
    }
}

/// A key that could not be copied.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedKey {
    /// The key.
    pub key: ObjectKey,
    /// The error of the last attempt.
    pub reason: String,
    /// The changes that the next attempt must repeat, because the cursor has passed them.
    pub changes: Vec<(VersionId, ChangeKind)>,
    /// Whether the next attempt includes the versions that came from other sites.
    pub with_replicas: bool,
}

/// A change of the progress of a rule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RuleStep {
    /// Makes the gateway the worker of the rule. If the feed no longer has the changes after the
    /// cursor, a comparison begins.
    Claim,
    /// Begins a comparison on the request of an operator. Any gateway can take this step.
    Resync,
    /// Begins a comparison with this bucket.
    #[serde(rename = "Compare")]
    BeginComparison(PeerBucket, ComparisonDepth),
    /// Records why the worker makes no progress.
    #[serde(rename = "Report")]
    ReportProblem(String),
    /// Records finished work.
    Advance {
        /// The [`ProgressRow::changed_at`] with which the work began.
        #[serde(rename = "seen")]
        based_on: LogPosition,
        /// The number of received changes that the target has reported after this work.
        #[serde(rename = "peer_position")]
        target_arrivals: u64,
        /// The work.
        work: FinishedWork,
        /// The keys that have failed in it.
        failures: Vec<FailedKey>,
    },
    /// Records that a gateway has contacted the target and could not confirm the recorded progress,
    /// with the reason. The worker then checks the target at once. Any gateway can take this step.
    #[serde(rename = "Unconfirmed")]
    ReportUnconfirmed(String),
}

impl RuleStep {
    /// Returns the feature level that a coordinator must support to apply the step.
    pub fn level(&self) -> u32 {
        match self {
            Self::Advance {
                work: FinishedWork::ComparedWithDifferences(..) | FinishedWork::RolledBack(..),
                ..
            }
            | Self::ReportUnconfirmed(_) => SITES_LEVEL,
            _ => REPLICATION_LEVEL,
        }
    }
}

/// A finished piece of work.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FinishedWork {
    /// The changes up to this number were sent.
    #[serde(rename = "Followed")]
    SentChanges(u64),
    /// The keys up to this key were compared. `None` ends the comparison.
    Compared(Option<ObjectKey>),
    /// These keys had failed before, and have now been copied.
    Retried(Vec<ObjectKey>),
    /// Like `Compared`, with the differences among these keys.
    #[serde(rename = "Verified")]
    ComparedWithDifferences(Option<ObjectKey>, Differences),
    /// The [pass after a rollback](super::sites::RollbackPass) has reached this key, with these
    /// results. `None` ends the pass.
    RolledBack(Option<ObjectKey>, Differences),
}

/// The failures that a read returns with each rule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FailureQuery {
    /// No failures.
    Nothing,
    /// The failure of this key, if it has one.
    #[serde(rename = "Of")]
    OfKey(ObjectKey),
    /// The first [`FAILURES_IN_PAGE`] failures after this key.
    #[serde(rename = "After")]
    PageAfter(Option<ObjectKey>),
}

/// The number of failures that one read returns for a rule.
pub const FAILURES_IN_PAGE: usize = 100;

/// All that the metadata knows about a rule.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RuleState {
    /// The bucket of the rule.
    pub bucket: BucketName,
    /// The position of its cursor.
    pub cursor: Cursor,
    /// The number of changes after the cursor.
    #[serde(rename = "waiting")]
    pub pending_changes: u64,
    /// Whether the cursor is invalid, because the feed has dropped changes after it, or because the
    /// metadata was restored.
    #[serde(rename = "is_lost")]
    pub is_cursor_invalid: bool,
    /// Whether all rules are paused since a restore from a backup.
    pub is_paused: bool,
    /// The gateway that works on the rule, identified by its lease. `None` if that lease has ended.
    pub worker: Option<LogPosition>,
    /// The last error of the worker, until it succeeds again.
    pub problem: Option<String>,
    /// The progress.
    pub progress: ProgressRow,
    /// The failures that the read has asked for.
    pub failures: Vec<FailedKey>,
}

/// The replication status of a version. With several rules, the greatest status counts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ReplicationStatus {
    /// The target has the version.
    Completed,
    /// The target is not known to have the version.
    Pending,
    /// The key could not be copied, and will be tried again.
    Failed,
}

/// The reason why a rule copies nothing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RuleBlocker<'a> {
    /// The owner of the bucket has disabled the rule.
    Disabled,
    /// The store was restored, and its operator has not resumed it yet.
    PausedAfterRestore,
    /// The last attempt has failed with this error.
    Failed(&'a str),
}

impl RuleState {
    /// Returns the status of a version that was last changed at `changed_at`. If the rule has
    /// failed keys, the state must have been read with [`FailureQuery::OfKey`] this key.
    pub fn status(&self, key: &[u8], changed_at: LogPosition) -> ReplicationStatus {
        if self
            .failures
            .iter()
            .any(|failure| failure.key.as_bytes() == key)
        {
            ReplicationStatus::Failed
        } else if self.is_cursor_invalid || self.progress.replicated_up_to < changed_at {
            ReplicationStatus::Pending
        } else {
            ReplicationStatus::Completed
        }
    }

    /// Returns why nothing is copied at the moment, if there is such a reason.
    pub fn blocker(&self) -> Option<RuleBlocker<'_>> {
        if self.progress.scope.is_disabled {
            Some(RuleBlocker::Disabled)
        } else if self.is_paused {
            Some(RuleBlocker::PausedAfterRestore)
        } else {
            self.problem.as_deref().map(RuleBlocker::Failed)
        }
    }
}
