//! The JSON with which clients read the [feed](domain::feed) of a bucket, and restore its keys.
//!
//! A *feed* is the ordered list of a bucket's changes, and a *cursor* is a position in it. A
//! *history* is a feed that also keeps the replaced and deleted objects, so that they can be
//! restored.

use domain::feed::{Growth, Headroom};
use serde::{Deserialize, Serialize};

/// The response to `GET /BUCKET?changes`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ChangesPage {
    /// The changes, oldest first. The list can be empty even if `more` is set.
    pub changes: Vec<ChangeJson>,
    /// The cursor at which the page begins.
    pub start: String,
    /// The cursor for the next page.
    pub cursor: String,
    /// The cursor after the newest change of the bucket.
    pub end: String,
    /// Whether the next page already exists.
    pub more: bool,
    /// The current time of the store.
    pub now: String,
    /// The earliest time to which the bucket can be restored. `None` without a history.
    pub restorable_since: Option<String>,
    /// If the request has asked for a time before the feed began: the time at which it began.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub begins_at: Option<String>,
}

/// A change of a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeJson {
    /// The cursor after this change, which is also the id of the change.
    pub cursor: String,
    /// Its time.
    pub time: String,
    /// The operation, such as `put`, `delete` or `tags`.
    pub kind: String,
    /// The key. Bytes that are not UTF-8 are replaced.
    pub key: String,
    /// The key in hexadecimal, only if it is not UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_hex: Option<String>,
    /// The id of the version that was written, changed or removed.
    pub version: Option<String>,
    /// The key's current object before the change.
    pub before: Option<ObjectJson>,
    /// The key's current object after the change. It equals `before` if the change concerns an old
    /// version.
    pub after: Option<ObjectJson>,
    /// Whether `before` can be restored.
    pub is_kept: bool,
    /// If the change is a restore: the `state` of the object that it has brought back, or `0` if it
    /// has deleted the key.
    pub restored: Option<String>,
    /// [Who](crate::attributes::authors) has made the change.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub author: Option<String>,
}

/// The current object of a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectJson {
    /// An opaque value that differs after each change of the object or its attributes.
    pub state: String,
    /// Length in bytes.
    pub size: u64,
    /// ETag, without quotes.
    pub etag: String,
}

/// The body of `POST /BUCKET?revert`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RevertRequest {
    /// Up to 1,000 keys.
    pub changes: Vec<Undone>,
    /// `true` to check the keys, and to change none.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub dry_run: bool,
    /// If given, the history keeps the changes after this cursor for the next ten minutes, so that
    /// they cannot expire during the restore.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hold: Option<String>,
    /// `true` if this is the last request of the restore, after which `hold` no longer applies.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_last: bool,
}

/// The range of one key's changes to undo, given by the ids of the first and the last change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Undone {
    /// The key is set back to its state before this change.
    pub first: String,
    /// The key must still be in its state after this change, or it is left alone.
    pub last: String,
}

/// The response to `POST /BUCKET?revert`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RevertResponse {
    /// For each key, in order: `None`, or why it is unchanged.
    pub errors: Vec<Option<RevertError>>,
    /// After a dry run: the cost of each key, in order.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub costs: Vec<Cost>,
    /// The remaining capacity of the quota and the history, which all keys share. Only set after a
    /// dry run in which a key was allowed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[serde(rename = "room")]
    pub headroom: Option<Headroom>,
}

/// The space that restoring a key would take.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Cost {
    /// The change of the bucket's usage.
    pub growth: Growth,
    /// The bytes that must be written again, because the bucket now has another redundancy or
    /// encryption than the old object.
    pub copied_bytes: u64,
}

/// Why a key was not restored.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RevertError {
    /// An error code of S3. `PreconditionFailed` means that a client has changed the key.
    pub code: String,
    /// The reason.
    pub message: String,
}

/// The response to `PUT /BUCKET?changes&mirror=NAME`. A mirror is a client that follows the feed to
/// keep a copy of the bucket elsewhere.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct MirrorCursor {
    /// The mirror's position in the feed.
    pub cursor: String,
    /// Whether the mirror must compare both buckets before it follows the feed.
    pub is_comparing: bool,
}
