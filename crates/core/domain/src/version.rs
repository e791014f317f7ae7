//! Versions of objects, settings of buckets, and multipart uploads.
//!
//! A bucket can keep the old versions of its objects. Then a put adds a version, and a delete adds
//! a *delete marker*, which hides the older ones. The id of a version is its position in the log.
//! Versions that were written while versioning was off or suspended have the id `null`, and a key
//! has at most one of these.
//!
//! In a replicated bucket, a [clock number](number) from a hybrid logical clock takes the place of
//! that log position. So the `LogPosition` of a version only gives its order among the versions of
//! its key. [`VersionRow::origin`] tells where in the log it was really written.
//!
//! The state machine interprets only what decides whether a change is possible. Everything else
//! that a gateway stores with a bucket or object is in `attributes`, which only gateways read.
//!
//! A *body* is the stored content of a version or a part: a list of references, in sections called
//! *extents*.

pub mod number;
mod origin;
mod packed;
pub mod tombstone;

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

pub use self::origin::{AttributeClocks, Origin};
use crate::author::RowFields;
use crate::codec::{self, CodecError};
use crate::condition::Precondition;
use crate::record::ObjectRow;
use crate::{ClassId, LogPosition, ObjectKey};

/// The longest `attributes`, in bytes. All settings of a bucket fit, with the longest policy.
pub const MAX_ATTRIBUTES: usize = 256 << 10;

/// Maximum number of deletes in one command.
pub const MAX_DELETIONS: usize = 1000;

/// The longest object, in bytes: 5 TiB, as in S3.
pub const MAX_OBJECT_BYTES: u64 = 5 << 40;

/// Maximum number of parts of an object.
pub const MAX_PARTS: usize = 10_000;

/// The id of a version of an object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum VersionId {
    /// Written while the bucket had no versioning, or while that was suspended.
    Null,
    /// The id of any other version. Later versions have higher numbers.
    Number(u64),
}

impl fmt::Display for VersionId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Null => f.write_str("null"),
            Self::Number(number) => write!(f, "{number:016x}"),
        }
    }
}

impl FromStr for VersionId {
    type Err = ();

    fn from_str(text: &str) -> Result<Self, ()> {
        let is_number = text.len() == 16 && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        match text {
            "null" => Ok(Self::Null),
            _ if is_number => u64::from_str_radix(text, 16)
                .map(Self::Number)
                .map_err(drop),
            _ => Err(()),
        }
    }
}

/// Whether a bucket keeps old versions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Versioning {
    /// Versioning has never been enabled.
    #[default]
    Never,
    /// Versioning is enabled.
    Enabled,
    /// Versioning is suspended, but older versions may exist.
    Suspended,
}

/// The settings of a bucket that the state machine interprets.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct BucketInfo {
    /// Position of the last change of any setting. 0 if there was none.
    pub changed_at: LogPosition,
    /// Whether the bucket keeps old versions.
    pub versioning: Versioning,
}

/// The protection of a version against deletion.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lock {
    /// Wall clock at the end of the retention, in milliseconds. 0 if there is no retention.
    pub until_ms: u64,
    /// The cluster's monotonic time at the end of the retention, which the state machine computes.
    /// The version can only be deleted when both clocks have passed the end. So a wrong wall clock
    /// on a leader cannot unlock it early.
    pub until_ticks: u64,
    /// Whether users with a special permission can delete the version before the end (governance
    /// mode).
    pub can_bypass: bool,
    /// Whether there is a legal hold, which has no end.
    pub is_held: bool,
}

/// The properties of a version that its `ObjectRow` lacks. The default is that of a version that
/// was written through the native API, in a bucket without versioning.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionInfo {
    /// Whether its id is its log position. Otherwise, its id is `null`.
    pub has_id: bool,
    /// Whether the version is a delete marker, which has no body.
    pub is_marker: bool,
    /// Position of the last change of its attributes. 0 if there was none.
    pub changed_at: LogPosition,
    /// The Object Lock retention and legal hold.
    pub lock: Lock,
    /// Attributes for gateways. The bytes can begin with an [`Origin`], which
    /// [`Self::gateway_attributes`] skips.
    pub attributes: Vec<u8>,
    /// The optional fields, which only [`VersionRow::encode_packed`] writes.
    #[serde(skip)]
    pub optional: RowFields,
}

/// A version, as it is stored: an [`ObjectRow`], followed by a [`VersionInfo`] unless that is the
/// default. So the rows of earlier releases are valid versions.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VersionRow {
    /// The object.
    pub object: ObjectRow,
    /// Everything else.
    pub info: VersionInfo,
}

/// The content type of a delete marker that a lifecycle rule has written. Delete markers do not
/// otherwise use that field, and reusing it keeps the row readable for older gateways.
pub const EXPIRY_MARK: &str = "expiry";

impl VersionRow {
    /// Returns whether this is a delete marker that a lifecycle rule of this site has written.
    pub fn is_expiry(&self) -> bool {
        self.info.is_marker && self.object.content_type == EXPIRY_MARK
    }

    /// Encodes the version.
    pub fn encode(&self) -> Vec<u8> {
        let mut bytes = codec::encode(&self.object);
        if self.info != VersionInfo::default() {
            codec::append(&self.info, &mut bytes);
        }
        bytes
    }

    /// Encodes the version in about half as many bytes. Only stores with the feature level
    /// [`SCALE_LEVEL`](crate::level::SCALE_LEVEL) may use this form.
    pub fn encode_packed(&self) -> Vec<u8> {
        packed::encode(self)
    }

    /// Decodes a version in either form.
    pub fn decode(bytes: &[u8]) -> Result<Self, CodecError> {
        if bytes.first() == Some(&packed::MARK) {
            return packed::decode(bytes);
        }
        let (object, rest) = codec::decode_first(bytes)?;
        let info = if rest.is_empty() {
            VersionInfo::default()
        } else {
            codec::decode(rest)?
        };
        Ok(Self { object, info })
    }

    /// Returns the id of the version that is stored at this position.
    pub fn id(&self, at: LogPosition) -> VersionId {
        if self.info.has_id {
            VersionId::Number(at.0)
        } else {
            VersionId::Null
        }
    }
}

/// A multipart upload that was not completed. Its id is its log position.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct UploadRow {
    /// Wall clock when it began, in milliseconds.
    pub created_ms: u64,
    /// Attributes for gateways.
    pub attributes: Vec<u8>,
}

/// A part of an upload.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartRow {
    /// Its body.
    pub body: LogPosition,
    /// Storage class of its chunks.
    pub class: ClassId,
    /// Length in bytes.
    pub size: u64,
    /// Its ETag, without quotes.
    pub etag: String,
    /// Wall clock at its commit, in milliseconds.
    pub created_ms: u64,
    /// Attributes for gateways.
    pub attributes: Vec<u8>,
}

/// A part of a completed multipart object. Each part is a body of its own.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartRef {
    /// The body.
    pub body: LogPosition,
    /// Storage class of its chunks.
    pub class: ClassId,
    /// Length in bytes.
    pub size: u64,
    /// Attributes of the part, for gateways.
    pub attributes: Vec<u8>,
}

/// An extent of a body that consists of other bodies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartExtent {
    /// The bodies in order, at most [`MAX_EXTENT_CHUNKS`](crate::record::MAX_EXTENT_CHUNKS).
    pub parts: Vec<PartRef>,
}

/// A key to delete.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deletion {
    /// The key.
    pub key: ObjectKey,
    /// The version. `None` deletes the current one, which leaves a marker in a versioned bucket.
    pub version: Option<VersionId>,
    /// The object is deleted only if this holds.
    pub when: Precondition,
    /// The version is deleted only if it was written at this position.
    pub seen: Option<LogPosition>,
    /// Whether the caller may bypass a governance retention, and has asked to. See
    /// [`Lock::can_bypass`].
    pub bypass: bool,
}

/// The result of a delete.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deleted {
    /// The version that was removed or written. `None` in a bucket without versions.
    pub version: Option<VersionId>,
    /// Whether this version is a delete marker.
    pub is_marker: bool,
}

/// The kind of a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Listed {
    /// Objects.
    Current,
    /// All versions and delete markers.
    Versions,
    /// Uploads that were not completed.
    Uploads,
}

/// A request for a page of a list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListRequest {
    /// The kind of the list.
    pub what: Listed,
    /// Only keys that begin with these bytes.
    pub prefix: Vec<u8>,
    /// Keys that are equal up to the first delimiter after the prefix become one group. Empty for
    /// no groups.
    pub delimiter: Vec<u8>,
    /// Only keys and groups that sort after this key.
    pub after: Vec<u8>,
    /// Continues within the key `after`: lists its versions or uploads after this position, and
    /// then the later keys. The version or upload at this position need not exist any more.
    pub after_place: Option<LogPosition>,
    /// The largest number of entries.
    pub limit: usize,
}

impl ListRequest {
    /// Returns the group of a key, if it is in one.
    ///
    /// With the prefix `a/` and the delimiter `/`, the group of `a/b/c` is `a/b/`.
    pub fn group_of<'k>(&self, key: &'k [u8]) -> Option<&'k [u8]> {
        let rest = key.strip_prefix(&self.prefix[..])?;
        if self.delimiter.is_empty() {
            return None;
        }
        let mut windows = rest.windows(self.delimiter.len());
        let at = windows.position(|part| part == self.delimiter)?;
        Some(&key[..self.prefix.len() + at + self.delimiter.len()])
    }
}

/// An entry of a list.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Entry {
    /// A version or delete marker.
    Version {
        /// The key.
        key: Vec<u8>,
        /// Its position in the log, or its clock number.
        at: LogPosition,
        /// The version.
        row: Box<VersionRow>,
        /// `true` for the newest version.
        is_latest: bool,
    },
    /// An upload.
    Upload {
        /// The key.
        key: Vec<u8>,
        /// The id of the upload.
        id: LogPosition,
        /// The upload.
        row: UploadRow,
    },
    /// A group of keys, which S3 calls a common prefix.
    #[serde(rename = "Group")]
    CommonPrefix(Vec<u8>),
}

/// A page of a list.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Listing {
    /// The entries, in order.
    pub entries: Vec<Entry>,
    /// Whether there are more.
    pub more: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn version_ids_are_text() {
        for version in [
            VersionId::Null,
            VersionId::Number(0),
            VersionId::Number(u64::MAX),
        ] {
            assert_eq!(version.to_string().parse(), Ok(version));
        }
        for text in ["", "NULL", "1", "00000000000000000", "+000000000000001"] {
            assert_eq!(text.parse::<VersionId>(), Err(()), "{text}");
        }
    }

    #[test]
    fn rows_of_earlier_releases_are_versions() {
        let object = ObjectRow {
            size: 5,
            etag: "e".into(),
            content_type: "text/plain".into(),
            user_metadata: vec![],
            body: LogPosition(7),
            revision: 1,
            created_ms: 9,
        };
        let old = codec::encode(&object);
        let plain = VersionRow {
            object,
            info: VersionInfo::default(),
        };
        assert_eq!(plain.encode(), old);
        assert_eq!(VersionRow::decode(&old), Ok(plain.clone()));

        let info = VersionInfo {
            has_id: true,
            attributes: vec![1, 2],
            ..VersionInfo::default()
        };
        let row = VersionRow { info, ..plain };
        assert_eq!(VersionRow::decode(&row.encode()), Ok(row.clone()));
        assert_eq!(row.id(LogPosition(3)), VersionId::Number(3));
        assert!(VersionRow::decode(&old[..4]).is_err());
    }

    #[test]
    fn groups_end_with_the_first_delimiter_after_the_prefix() {
        let browse = ListRequest {
            what: Listed::Current,
            prefix: b"a/".to_vec(),
            delimiter: b"/".to_vec(),
            after: vec![],
            after_place: None,
            limit: 1,
        };
        assert_eq!(browse.group_of(b"a/b/c/d"), Some(&b"a/b/"[..]));
        assert_eq!(browse.group_of(b"a/b"), None);
        assert_eq!(browse.group_of(b"b/b/"), None);
    }
}
