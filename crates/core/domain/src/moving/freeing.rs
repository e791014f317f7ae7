//! Freeing: deleting *originals*, the versions in the source of a move, once they are safely here.
//!
//! A gateway lists the source, and asks the metadata for a [`Verdict`] on each version. It deletes
//! only those that get [`Verdict::Free`]. So what the source really has decides, and a version that
//! no import has seen is never deleted.

use serde::{Deserialize, Serialize};

use super::{Amount, SourceVersion};
use crate::{BucketName, LogPosition, NodeId};

/// Maximum number of names in each list of an [`EndCheck`].
pub const MAX_NAMES: usize = 20;

/// The operator's permission to delete at the source, as it is stored.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Permission {
    /// The operator has given none.
    #[default]
    Absent,
    /// The operator has given it.
    Granted {
        /// The generation of the metadata for which it is valid. Each restore and each recovery
        /// begins another one.
        generation: u64,
        /// The log position at which it was given.
        at: LogPosition,
        /// The wall clock at that time, in milliseconds.
        at_ms: u64,
    },
    /// The store has withdrawn it.
    Halted(Halt),
}

/// Whether a store deletes at the source of a move right now.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Freeing {
    /// The operator has not allowed it.
    #[default]
    NotAllowed,
    /// It does.
    Allowed,
    /// It is allowed, and waits until deletes and rules are resumed.
    OnHold,
    /// The permission is from before a restore or a recovery, so the operator must repeat it.
    Restored,
    /// The store has withdrawn the permission, so the operator must repeat it.
    Halted(Halt),
}

/// Why a store has withdrawn the permission to delete at the source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Halt {
    /// Somebody still writes to the source.
    SourceChanged {
        /// A key that was written.
        key: String,
    },
    /// The source's bucket has got rules that forbid freeing.
    SourceRules,
    /// The target has got another URL, which may lead to another store with the same versions.
    AddressChanged,
    /// This store has lost chunks, so the source may have the only bytes of their objects.
    LostChunks,
}

impl Halt {
    /// Returns whether the source may have the only bytes of an object, although its last
    /// [`EndCheck`] was complete.
    pub fn may_need_source(&self) -> bool {
        matches!(self, Self::SourceChanged { .. } | Self::LostChunks)
    }
}

/// The rules of the source's bucket by which a delete there could destroy or disturb more.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct SourceRules {
    /// Whether a replication rule passes deletes on.
    pub replicates_deletes: bool,
    /// Whether the bucket sends events.
    pub sends_events: bool,
    /// Whether an enabled lifecycle rule expires versions, which may not be fetched yet.
    pub expires: bool,
    /// Whether the access key may not read some of the rules.
    pub is_hidden: bool,
}

impl SourceRules {
    /// Returns whether the bucket has none of these rules.
    pub fn allow_freeing(self) -> bool {
        self == Self::default()
    }
}

/// A request for the verdicts on versions of the source.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VerdictQuery {
    /// The bucket.
    pub bucket: BucketName,
    /// At most [`MAX_BATCH`](super::MAX_BATCH) versions. For freeing, those of each key must begin
    /// with the oldest one that the source has, and follow each other without a gap.
    pub versions: Vec<SourceVersion>,
    /// The nodes that are down. The caller names them, because only the leader probes the nodes.
    pub down: Vec<NodeId>,
}

/// The response to a [`VerdictQuery`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verdicts {
    /// The URL of the source for which the verdicts hold. `None` if the bucket has no move.
    pub url: Option<String>,
    /// Whether freeing was ever allowed for this bucket. That mark outlasts the move.
    pub is_moved_in: bool,
    /// When the operator has allowed freeing, in Unix milliseconds, unless that permission has
    /// ended. A version that the source has got later shows that somebody still writes there.
    pub allowed_ms: Option<u64>,
    /// The verdicts, in the order of the request.
    pub verdicts: Vec<Verdict>,
}

/// What this store has of one version of the source.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Verdict {
    /// No import has recorded the version.
    Unknown,
    /// A remote body still needs the version.
    Remote,
    /// Its copy lacks redundancy, or may lack it.
    Degraded,
    /// The metadata backup on the disks lacks its fetch, or the delete of its copy.
    Unsaved,
    /// This store does not need the version. But freeing is not allowed, or an older version of its
    /// key must stay.
    Safe,
    /// The version may be deleted at the source, after the older versions of its key.
    Free,
}

/// What the source of a move still has after the last fetch.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct EndCheck {
    /// When the source was listed, in Unix milliseconds.
    pub checked_ms: u64,
    /// The versions that no import has recorded, such as late writes and objects with SSE-C.
    pub unknown: Amount,
    /// The keys of the first of them.
    pub unknown_keys: Vec<String>,
    /// The versions whose copies lack redundancy, or are not in the metadata backup yet.
    pub unprotected: Amount,
    /// The versions that this store does not need, such as locked ones that cannot be freed.
    pub safe: Amount,
    /// The first of the source's buckets that have objects and no move.
    pub other_buckets: Vec<String>,
}

impl EndCheck {
    /// Returns whether this check has found nothing that would be lost with the source.
    pub fn is_complete(&self) -> bool {
        self.unknown.count == 0 && self.unprotected.count == 0 && self.other_buckets.is_empty()
    }
}
