//! The result and the progress of a transfer, which makes a bucket in the *target* store equal to
//! one in the *source*. It compares both buckets repeatedly, in *rounds*.

use std::fmt::Display;

use domain::change::moving::Adoption;
use platform::sync::Mutex;
use serde::Serialize;

use crate::error::TransferError;

/// Maximum number of messages in a list of a report. Further ones are only counted.
const MAX_MESSAGES: usize = 1000;

/// The result for a bucket. Differences are those that the last round has found.
#[derive(Debug, Default, Serialize)]
pub struct Report {
    /// The name of the bucket.
    pub bucket: String,
    /// Versions that were copied, with or without their bytes.
    pub copied: u64,
    /// The bytes that were copied with them.
    pub copied_bytes: u64,
    /// Those of the copied versions whose bytes a lazy import has left in the source.
    pub remote: u64,
    /// The total size of these versions, in bytes.
    pub remote_bytes: u64,
    /// All versions whose bytes the store has yet to fetch from the source. They are no difference.
    pub only_at_source: u64,
    /// After a lazy import, an estimate of how long the last run and the comparison will take, in
    /// milliseconds. It does not include the copies of the last changes.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub pause_ms: Option<u64>,
    /// Tags, retentions and legal holds that were changed to those of the source.
    pub updated: u64,
    /// Copies that were deleted.
    pub deleted: u64,
    /// Keys that are equal on both sides.
    pub equal: u64,
    /// Keys that a client has written or changed in the target.
    pub newer_here: u64,
    /// Versions that are missing in the target.
    pub missing: u64,
    /// Copies of versions that are gone from the source.
    pub surplus: u64,
    /// Contents, properties and settings that differ, or cannot be read.
    pub different: u64,
    /// Archived versions that were left out on request.
    pub skipped: u64,
    /// Why versions are missing, and why the transfer has ended early.
    pub problems: Vec<String>,
    /// The other differences.
    pub differences: Vec<String>,
    /// Messages about what the copy does not preserve: features of the source that kvfs lacks, and
    /// ETags that have changed.
    pub not_carried: Vec<String>,
    /// Settings in the target that were replaced or removed.
    pub replaced: Vec<String>,
    /// The error that has ended the transfer of this bucket early.
    #[serde(skip)]
    pub failure: Option<TransferError>,
    /// Whether a client has changed a key during this round, so that another round may find more to
    /// copy.
    #[serde(skip)]
    pub(crate) has_raced: bool,
    /// Whether such a client has written to the target.
    #[serde(skip)]
    pub(crate) has_raced_here: bool,
    /// The versions of one key that the move of the bucket has yet to record, with their copies.
    #[serde(skip)]
    pub(crate) adoptions: Vec<Adoption>,
    /// The number of copies whose modification time should equal that of their original, but
    /// differs.
    #[serde(skip)]
    pub(crate) with_other_time: u64,
}

impl Report {
    /// Returns a report without any work or finding.
    pub fn new(bucket: &str) -> Self {
        Self {
            bucket: bucket.into(),
            ..Self::default()
        }
    }

    /// Returns the number of differences.
    pub fn differences(&self) -> u64 {
        self.newer_here + self.missing + self.surplus + self.different
    }

    /// Returns whether both buckets were compared to the end, and are equal.
    pub fn is_equal(&self) -> bool {
        self.failure.is_none() && self.differences() == 0
    }

    /// Returns whether the transfer has ended early because the target has no space left.
    pub fn has_filled_target(&self) -> bool {
        matches!(self.failure, Some(TransferError::NoSpace))
    }

    pub(crate) fn has_changed(&self) -> bool {
        self.copied + self.updated + self.deleted > 0
    }

    /// Records a feature or a setting that is not copied. It does not count as a difference.
    pub fn leave_behind(&mut self, message: impl Display) {
        push(&mut self.not_carried, message);
    }

    /// Adds a difference.
    pub fn differ(&mut self, message: impl Display) {
        self.different += 1;
        push(&mut self.differences, message);
    }

    /// Adds the counts of what another report has copied, changed and deleted, but not its
    /// differences.
    pub fn add_work(&mut self, other: &Self) {
        self.copied += other.copied;
        self.copied_bytes += other.copied_bytes;
        self.remote += other.remote;
        self.remote_bytes += other.remote_bytes;
        self.updated += other.updated;
        self.deleted += other.deleted;
        other
            .not_carried
            .iter()
            .for_each(|item| push(&mut self.not_carried, item));
    }

    /// Adds all of another report.
    pub(crate) fn add(&mut self, other: Self) {
        self.add_work(&other);
        self.equal += other.equal;
        self.newer_here += other.newer_here;
        self.missing += other.missing;
        self.surplus += other.surplus;
        self.different += other.different;
        self.skipped += other.skipped;
        self.with_other_time += other.with_other_time;
        self.only_at_source += other.only_at_source;
        self.has_raced |= other.has_raced;
        self.has_raced_here |= other.has_raced_here;
        other
            .problems
            .iter()
            .for_each(|problem| push(&mut self.problems, problem));
        other
            .differences
            .iter()
            .for_each(|difference| push(&mut self.differences, difference));
    }
}

pub(crate) fn push(messages: &mut Vec<String>, message: impl Display) {
    if messages.len() < MAX_MESSAGES {
        messages.push(message.to_string());
    }
}

/// A number of versions, and their size.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Amount {
    /// The number of versions.
    pub versions: u64,
    /// Their size.
    pub bytes: u64,
}

impl Amount {
    pub(crate) fn add(&mut self, versions: u64, bytes: u64) {
        self.versions += versions;
        self.bytes += bytes;
    }
}

/// The progress of a transfer.
#[derive(Debug, Default)]
pub struct Tally {
    /// The versions that were copied, and the bytes that were moved.
    pub moved: Mutex<Amount>,
    /// The versions of the source that were looked at, and not copied.
    pub passed: Mutex<Amount>,
}
