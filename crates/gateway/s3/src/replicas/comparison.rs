//! The records with which two replicating stores, or *sites*, compare a key. The *sender* asks, and
//! the *target* replies.
//!
//! An *entry* is a version or a delete marker, and its *number* sorts the entries of a key alike at
//! all sites. A *tombstone* records that the target has removed an entry.

use domain::change::replica::Replica;
use domain::codec;
use domain::sha256::Sha256;
use domain::version::VersionId;
use domain::version::tombstone::RemovedBy;
use serde::{Deserialize, Serialize};

use super::Version;

/// The element of the target's document with its [level](domain::level), the number that says which
/// features its release supports.
pub const LEVEL_ELEMENT: &str = "Level";

/// The element of the target's document that says why the target accepts no replicated entries.
pub const SUSPENSION_ELEMENT: &str = "Suspension";

/// The header with the id of the sender's store. If the request forwards versions that a third site
/// has written, the header names that site instead.
pub const SITE_HEADER: &str = "x-kvfs-site";

/// The header of a request that only tests a target, and so does not make its site a sender.
pub const TEST_ONLY_HEADER: &str = "x-kvfs-trial";

/// Maximum number of a key's entries that a site searches after it was rolled back to a backup. The
/// site looks for the newest entry that the rollback does not undo, to make that entry current
/// again.
pub const MAX_SEARCHED_ENTRIES: usize = 10_000;

/// A version or a delete marker that the sender has, and that the target should have too.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Offer {
    /// The version or the delete marker.
    pub entry: OfferedEntry,
    /// Why the sender compares.
    pub purpose: ComparisonPurpose,
    /// Whether the sender knows that the target once had the entry.
    pub was_delivered: bool,
    /// When the entry stopped being current at the sender. `None` if it is still the newest of its
    /// key there.
    pub replaced: Option<NoncurrentInfo>,
}

/// The subject of an [`Offer`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum OfferedEntry {
    /// A delete marker, which the target stores at once unless it has removed that marker.
    Marker(Replica),
    /// A version, whose tags and lock the target merges if it has the version.
    Version(Version),
}

impl OfferedEntry {
    /// Returns the number and the time of the entry.
    pub fn replica(&self) -> Replica {
        match self {
            Self::Marker(replica) => *replica,
            Self::Version(version) => version.replica,
        }
    }
}

/// The reason for an [`Offer`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ComparisonPurpose {
    /// The sender has begun the comparison without an operator's request.
    Automatic,
    /// An earlier attempt to replicate the key has failed.
    Retry,
    /// An operator has asked for the comparison.
    Resync,
}

/// The facts that a lifecycle rule needs to decide whether a noncurrent version has expired.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NoncurrentInfo {
    /// The time of the next newer version, in Unix milliseconds.
    pub at_ms: u64,
    /// The number of newer versions, including the current one.
    #[serde(rename = "newer")]
    pub newer_versions: u32,
}

/// Why the target lacks an entry that it once had.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Removal {
    /// Who has removed the entry. `None` if that is unknown, because the target has already
    /// discarded tombstones that are as old as the entry.
    pub by: Option<RemovedBy>,
    /// The time of the removal in Unix milliseconds, or 0 if it is unknown.
    pub removed_ms: u64,
    /// Whether a current lifecycle rule of the target would expire the version again.
    pub would_expire: bool,
}

/// The state of a key at the target.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeyState {
    /// The newest entry that a client has written, at any site.
    pub newest: Option<EntrySummary>,
    /// The entries that are older than `newest`. They are listed only if `newest` is newer than the
    /// entry that the sender asks about.
    #[serde(rename = "earlier")]
    pub older_entries: EntryPage,
    /// The delete marker with which a lifecycle rule of the target hides the newest entry.
    pub expiry: Option<Expiry>,
    /// The removal of the entry about which the sender has asked, if it has a tombstone.
    pub removal: Option<Removal>,
}

/// Consecutive versions and delete markers of a key, newest first.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntryPage {
    /// The entries, including the delete markers of lifecycle rules.
    pub entries: Vec<EntrySummary>,
    /// Whether the key may have older entries.
    pub has_more: bool,
}

/// The newest version or delete marker of a key, or an entry in an [`EntryPage`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntrySummary {
    /// Its number and its time.
    pub replica: Replica,
    /// Whether it is a delete marker.
    pub is_marker: bool,
    /// Whether it is a delete marker that a lifecycle rule of the target has written.
    pub is_expiry: bool,
    /// The site that has written it.
    pub source: EntryOrigin,
    /// The [fingerprint](tags_fingerprint) of its tags.
    #[serde(rename = "tags")]
    pub tags_fingerprint: u64,
    /// Whether a client of the target has changed its tags or its lock.
    pub has_local_change: bool,
}

/// Returns a number by which two sites can tell whether a version has the same tags at both.
pub fn tags_fingerprint(version: Option<&Version>) -> u64 {
    let tags = codec::encode(&version.map(|version| &version.tags));
    let [a, b, c, d, e, f, g, h, ..] = Sha256::digest(&tags);
    u64::from_be_bytes([a, b, c, d, e, f, g, h])
}

/// The site from which the target has an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum EntryOrigin {
    /// The sender of this request.
    Sender,
    /// A client of the target, or a third site.
    Other,
    /// The entry was stored without the id of its sender.
    Unknown,
}

/// A delete marker that a lifecycle rule has written.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expiry {
    /// The id of the marker.
    pub marker: VersionId,
    /// Whether a current rule would write such a marker again.
    pub is_due: bool,
}
