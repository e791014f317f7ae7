//! The change feed: a numbered list of the changes of a bucket's objects.
//!
//! The state machine adds a row in the same transaction as the change. So a change is in the feed
//! if and only if it was committed, and the feed is in commit order. Restores, notifications and
//! *mirrors* (`kvfs mirror` clients that keep a copy of the bucket) are all built as readers of the
//! feed.
//!
//! A feed with a *history* also keeps the version that each change has replaced. So the state of a
//! key at any moment is the version that its next change has replaced. Example: `a` is written
//! (change 1), overwritten (2) and deleted (3). To go back to the moment after change 1, take the
//! version that change 2 has replaced.
//!
//! A reader's [`Cursor`] names the last change that it has seen. If later changes are gone, the
//! cursor is refused, so a reader never skips a change without knowing. A *named* cursor is stored
//! in the metadata.
//!
//! *Cluster ticks* are the cluster's monotonic clock, in milliseconds.
//!
//! Source: Kleppmann, "Designing Data-Intensive Applications", 2017, chapter 11.

pub mod prefixes;
pub mod replication;
mod requests;
mod safeguards;
pub mod sites;

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

pub use self::requests::*;
pub use self::safeguards::{HOLD_MS, Hold, Safeguards};
use crate::author::RowFields;
pub use crate::clock_history::Now;
use crate::codec::{self, CodecError};
use crate::version::VersionId;
use crate::{LogPosition, ObjectKey, optional};

/// Maximum number of changes in a page, in a step of trimming, and in a request to revert.
pub const MAX_CHANGES: usize = 1000;

/// Maximum number of snapshots of a bucket. The same limit applies to its notification targets, and
/// to its mirrors.
pub const MAX_CURSORS_OF_KIND: usize = 100;

/// Maximum number of cursors of a store. Only snapshots may exceed it. The limit exists because
/// `kvfs status` reads all cursors.
pub const MAX_CURSORS: u64 = 10_000;

/// The longest description of a reader's problem, in characters.
pub const MAX_PROBLEM_CHARS: usize = 300;

/// The suffix of a cursor that makes `kvfs restore --until` undo only the changes that restores
/// have made.
pub const ONLY_RESTORES: &str = ".restore";

/// Wall clocks of coordinators may differ by this much, in milliseconds.
const SKEW_MS: u64 = 5 * 60 * 1000;

/// The settings of a feed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Rule {
    /// A change stays for this many cluster ticks, and until all named cursors have passed it.
    pub keep_ms: u64,
    /// Whether the feed is a history, which keeps the versions that were replaced.
    pub keeps_data: bool,
    /// Maximum number of changes. Beyond that, the oldest are removed, even if a cursor needs them.
    pub max_changes: u64,
    /// Whether a full history refuses further changes of its bucket, instead of removing its oldest
    /// changes.
    pub is_strict: bool,
}

impl Rule {
    /// The rule of a history that lasts only while a fork (a copy of the bucket) is built from it.
    /// It keeps changes for the default of one day, on which other readers of the feed rely, plus
    /// one millisecond. Operators can only set whole seconds, so that millisecond tells this rule
    /// apart from theirs.
    pub const TEMPORARY: Self = Self {
        keep_ms: 86_400_001,
        keeps_data: true,
        max_changes: 10_000_000,
        is_strict: false,
    };
}

impl Default for Rule {
    /// Returns the rule of a feed that exists only because a reader, such as a webhook, needs it.
    fn default() -> Self {
        Self {
            keep_ms: 86_400_000,
            keeps_data: false,
            max_changes: 10_000_000,
            is_strict: false,
        }
    }
}

/// The state of a feed. Changes have the numbers 1, 2, 3, and `removed` ≤ `released` ≤ `newest`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FeedRow {
    /// The log position at which the feed was switched on. A later feed of the same bucket has
    /// another id.
    pub id: LogPosition,
    /// The settings.
    pub rule: Rule,
    /// Whether the feed was switched off, and only waits for the removal of its rows.
    pub is_closed: bool,
    /// The changes up to this number are gone.
    pub removed: u64,
    /// The changes up to this number no longer keep the versions that they have replaced.
    pub released: u64,
    /// The number of the newest change.
    pub newest: u64,
    /// The earliest state that can be restored. `None` without a history.
    pub earliest: Option<Point>,
    /// The highest wall clock time of any change in the feed, in Unix milliseconds.
    pub highest_ms: u64,
    /// The number of versions that its changes keep.
    pub kept_versions: u64,
    /// The size of the kept versions. Content that several of them share counts once.
    pub kept_bytes: u64,
    /// Cluster ticks of the last event which reported that the size limit has shortened the
    /// history.
    pub overflow_ticks: Option<u64>,
    /// Stored after the other fields, as a separate record: see [`Self::encode`].
    #[serde(skip)]
    pub safeguards: Safeguards,
}

impl FeedRow {
    /// Returns the number of changes that it contains.
    pub fn changes(&self) -> u64 {
        self.newest - self.removed
    }

    /// Returns whether the size limit may remove the oldest change before it has expired.
    pub fn may_drop_oldest(&self) -> bool {
        !self.rule.is_strict
            || self
                .earliest
                .is_none_or(|earliest| self.removed < earliest.after)
    }

    /// Returns whether the state after the change with the number `after` can be restored.
    pub fn can_restore(&self, after: u64) -> bool {
        self.earliest
            .is_some_and(|earliest| earliest.after <= after)
    }
}

/// The state of a bucket after a change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Point {
    /// The number of that change.
    pub after: u64,
    /// A moment at which the bucket had this state.
    pub time: Time,
}

/// The time of a change, on all clocks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Time {
    /// Wall clock of the leader.
    pub wall_ms: u64,
    /// The highest wall clock time in the feed so far. It never decreases, so it allows a binary
    /// search.
    pub highest_ms: u64,
    /// Cluster ticks. They alone decide when a change expires, so a wrong wall clock cannot shorten
    /// a history.
    pub ticks_ms: u64,
}

impl Time {
    /// Returns the time for people and for searches, in Unix milliseconds.
    ///
    /// This is normally `highest_ms`. But after the clock was once far ahead, `highest_ms` stays in
    /// the future for all later changes. That case is recognized from the ticks: a change cannot be
    /// newer than the current time minus the ticks that have passed since. The change's own
    /// `wall_ms` is then used, capped at that bound.
    pub fn shown_ms(&self, now: Now) -> u64 {
        let passed_ms = now.ticks_ms.saturating_sub(self.ticks_ms);
        let latest_ms = now.wall_ms.saturating_sub(passed_ms);
        if self.highest_ms <= latest_ms.saturating_add(SKEW_MS) {
            self.highest_ms
        } else {
            self.wall_ms.min(latest_ms)
        }
    }
}

/// The operation that has changed a key. Add new kinds at the end, because a change stores its kind
/// as the index of the variant.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ChangeKind {
    /// An object was written.
    Put,
    /// An object was uploaded with an HTML form.
    Post,
    /// An object was written as a copy of another.
    Copy,
    /// A multipart upload was completed.
    Complete,
    /// A restore has written an earlier state again.
    Restore,
    /// An object, a version or a delete marker was removed.
    Delete,
    /// A delete marker was added.
    Marker,
    /// Tags were set.
    Tags,
    /// All tags were removed.
    NoTags,
    /// An ACL was set.
    Acl,
    /// A retention was set.
    Retention,
    /// A legal hold was set or removed.
    LegalHold,
    /// Something else that is stored with a version was changed.
    Attributes,
}

impl ChangeKind {
    /// Returns its name in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Put => "put",
            Self::Post => "post",
            Self::Copy => "copy",
            Self::Complete => "complete",
            Self::Restore => "restore",
            Self::Delete => "delete",
            Self::Marker => "delete-marker",
            Self::Tags => "tags",
            Self::NoTags => "delete-tags",
            Self::Acl => "acl",
            Self::Retention => "retention",
            Self::LegalHold => "legal-hold",
            Self::Attributes => "attributes",
        }
    }
}

/// The current object of a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Summary {
    /// The log position at which the object was written, or at which its attributes were last
    /// changed.
    pub state: LogPosition,
    /// Length in bytes.
    pub size: u64,
    /// ETag, as it is stored.
    pub etag: String,
}

/// A change of a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeRow {
    /// The log position of the command that made the change.
    pub at: LogPosition,
    /// Its time.
    pub time: Time,
    /// The key.
    pub key: ObjectKey,
    /// The operation.
    pub kind: ChangeKind,
    /// The version that was written, changed or removed, unless its id is `null`.
    pub version: Option<VersionId>,
    /// The current object before. It equals `after` if the change concerns an old version.
    pub before: Option<Summary>,
    /// The current object afterwards.
    pub after: Option<Summary>,
    /// Only set for a change by a restore: the [`Summary::state`] that was restored, or 0 if the
    /// restore has deleted the key.
    pub restored: Option<LogPosition>,
    /// The encoded [`VersionRow`](crate::version::VersionRow) of `before`, as long as a history
    /// keeps it. It holds a reference to the version's content, which is therefore not deleted.
    pub kept: Option<Vec<u8>>,
    /// The optional fields, which only [`Self::encode`] writes.
    #[serde(skip)]
    pub optional: RowFields,
}

impl ChangeRow {
    /// Encodes the row for its table.
    pub fn encode(&self) -> Vec<u8> {
        optional::append(&self.optional, codec::encode(self))
    }

    /// The reverse of [`Self::encode`].
    pub fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        let (row, rest): (Self, _) = codec::decode_first(bytes)?;
        let optional = optional::decode(rest)?;
        Ok(Self { optional, ..row })
    }
}

/// A position in a feed. As text, it is `GENERATION-FEED-NUMBER`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cursor {
    /// The generation of the metadata, which grows with every restore of it. It is needed because
    /// change numbers are reused after such a restore.
    pub generation: u64,
    /// The id of the feed, which is the log position at which it was switched on.
    pub feed: LogPosition,
    /// The number of the last change before this position.
    pub after: u64,
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "g{:x}-{:x}-{}", self.generation, self.feed.0, self.after)
    }
}

impl FromStr for Cursor {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.strip_suffix(ONLY_RESTORES).unwrap_or(text);
        let parse = || {
            let (generation, rest) = text.strip_prefix('g')?.split_once('-')?;
            let (feed, after) = rest.split_once('-')?;
            Some(Self {
                generation: u64::from_str_radix(generation, 16).ok()?,
                feed: LogPosition(u64::from_str_radix(feed, 16).ok()?),
                after: after.parse().ok()?,
            })
        };
        parse().ok_or_else(|| "expected a cursor such as g1-2a0000-17".into())
    }
}

/// The kind of a named cursor. Its number is part of the cursor's key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Reader {
    /// A cursor that never moves. It keeps all later changes with their versions.
    Snapshot,
    /// A cursor that a gateway advances after it has sent the events to a webhook or broker.
    Target,
    /// A cursor that `kvfs mirror` advances after it has copied the objects.
    Mirror,
    /// A cursor that a gateway advances after it has copied the changes to the target of a
    /// replication rule.
    Replication,
}

impl Reader {
    /// All kinds, in the order of their numbers.
    pub const ALL: [Self; 4] = [
        Self::Snapshot,
        Self::Target,
        Self::Mirror,
        Self::Replication,
    ];

    /// Returns its name for people and programs.
    pub fn name(self) -> &'static str {
        ["snapshot", "target", "mirror", "replication"][self as usize]
    }
}

/// A named cursor.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CursorRow {
    /// The number of the last change before the cursor.
    pub after: u64,
    /// The generation of the metadata in which the cursor was set.
    pub generation: u64,
    /// Wall clock when it was set.
    pub created_ms: u64,
    /// The ARN of the only caller that may move a mirror's cursor.
    pub owner: String,
    /// The gateway that delivers to the target, identified by its lease.
    pub worker: Option<LogPosition>,
    /// Whether a mirror is still comparing the bucket with its copy.
    pub is_comparing: bool,
    /// The number of changes that the reader has skipped, or that the size limit has removed before
    /// it read them.
    pub missed: u64,
    /// Wall clock when `missed` last grew.
    pub missed_ms: u64,
    /// The last error of the cursor's reader, until it succeeds again.
    pub problem: Option<String>,
}

impl CursorRow {
    /// Returns whether the feed no longer has the changes that this reader needs. A notification
    /// target then continues with the remaining changes.
    pub fn is_lost(&self, reader: Reader, feed: &FeedRow, generation: u64) -> bool {
        match reader {
            Reader::Snapshot => !feed.can_restore(self.after),
            Reader::Target => self.after < feed.removed,
            Reader::Mirror | Reader::Replication => {
                self.after < feed.removed || self.generation != generation
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_clock_that_was_ahead_does_not_date_later_changes() {
        const HOUR: u64 = 3_600_000;
        let now = Now {
            wall_ms: 100 * HOUR,
            ticks_ms: 10 * HOUR,
        };
        #[rustfmt::skip]
        let cases = [
            // case                        wall   highest ticks shown
            ("a right clock",              92,    92,     2,    92),
            ("the store was stopped since", 50,   50,     2,    50),
            ("the clock has gone back",    1,     92,     3,    92),
            ("the clock is ahead",         9000,  9000,   4,    94),
            ("it is right again",          95,    9000,   5,    95),
        ];
        for (case, wall, highest, ticks, shown) in cases {
            let time = Time {
                wall_ms: wall * HOUR,
                highest_ms: highest * HOUR,
                ticks_ms: ticks * HOUR,
            };
            assert_eq!(time.shown_ms(now), shown * HOUR, "{case}");
        }
    }

    #[test]
    fn cursors_are_read_as_they_are_written() {
        let cursor = Cursor {
            generation: 26,
            feed: LogPosition::new(42, 0),
            after: 17,
        };
        assert_eq!(cursor.to_string(), "g1a-2a0000-17");
        assert_eq!("g1a-2a0000-17".parse(), Ok(cursor));
        for wrong in ["", "2026-12-24", "g1-2", "g1-2-x", "g1-2-3-4"] {
            assert!(wrong.parse::<Cursor>().is_err(), "{wrong}");
        }
    }
}
