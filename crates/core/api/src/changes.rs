//! The JSON with which clients read the [feed](domain::feed) of a bucket, and the plan of a
//! restore.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

/// The response to `GET /BUCKET?changes`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct ChangesPage {
    /// The changes, oldest first. There can be none although `more` is set.
    pub changes: Vec<ChangeJson>,
    /// The cursor at which the page begins.
    pub start: String,
    /// The cursor for the next page.
    pub cursor: String,
    /// The cursor after the newest change of the bucket.
    pub end: String,
    /// Whether the next page exists already.
    pub more: bool,
    /// The time of the store.
    pub now: String,
    /// The earliest time to which the bucket can be restored. `None` without a history.
    pub restorable_since: Option<String>,
}

/// A change of a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangeJson {
    /// The cursor after it, which is also its id.
    pub cursor: String,
    /// Its time.
    pub time: String,
    /// See [`ChangeKind::name`](domain::feed::ChangeKind::name).
    pub kind: String,
    /// The key. Bytes that are not UTF-8 are replaced.
    pub key: String,
    /// The key in hexadecimal, only if it is not UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_hex: Option<String>,
    /// The id of the version that was written, changed or removed.
    pub version: Option<String>,
    /// The current object before.
    pub before: Option<ObjectJson>,
    /// The current object afterwards. It equals `before` if the change concerns an old version.
    pub after: Option<ObjectJson>,
    /// Whether `before` can be restored.
    pub is_kept: bool,
    /// For a restore: the `state` that it has written again.
    pub restored: Option<String>,
}

/// The current object of a key.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ObjectJson {
    /// Differs after each change of the object or its attributes.
    pub state: String,
    /// Length in bytes.
    pub size: u64,
    /// Entity tag, without quotes.
    pub etag: String,
}

/// The body of `POST /BUCKET?revert`.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RevertRequest {
    /// Up to 1,000 keys.
    pub changes: Vec<Undone>,
}

/// The ids of the first and the last change of a key that are undone.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Undone {
    /// The key gets the state before this change.
    pub first: String,
    /// The key must still have the state after this one.
    pub last: String,
}

/// The response to `POST /BUCKET?revert`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RevertResponse {
    /// For each key, in order: `None`, or why it is unchanged.
    pub errors: Vec<Option<RevertError>>,
}

/// Why a key was not restored.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct RevertError {
    /// An error code of S3. `PreconditionFailed` means that a client has changed the key.
    pub code: String,
    /// The reason.
    pub message: String,
}

/// The response to `PUT /BUCKET?changes&mirror=NAME`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct MirrorCursor {
    /// The place of the mirror.
    pub cursor: String,
    /// Whether the mirror must compare both buckets before it follows the feed.
    pub is_comparing: bool,
}

/// The keys that have changed since a moment. Its size depends on them alone, not on the bucket.
#[derive(Default)]
pub struct RestorePlan {
    keys: BTreeMap<(String, Option<String>), PlannedKey>,
}

/// A key in the plan of a restore.
#[derive(Clone, Debug)]
pub struct PlannedKey {
    /// The request for it.
    pub undone: Undone,
    /// The object that it had at that moment.
    pub then: Option<ObjectJson>,
    /// Whether that object is kept.
    pub is_kept: bool,
    /// Whether the key has an object now.
    pub exists: bool,
    is_as_then: bool,
}

impl RestorePlan {
    /// Adds the next change after the moment.
    pub fn add(&mut self, change: ChangeJson) {
        if change.before == change.after {
            return;
        }
        let entry = self.keys.entry((change.key, change.key_hex));
        let key = entry.or_insert_with(|| PlannedKey {
            undone: Undone {
                first: change.cursor.clone(),
                last: String::new(),
            },
            then: change.before,
            is_kept: change.is_kept,
            exists: false,
            is_as_then: false,
        });

        key.undone.last = change.cursor;
        key.exists = change.after.is_some();
        // An interrupted restore has brought some keys back already.
        let is_restored = key
            .then
            .as_ref()
            .is_some_and(|it| change.restored.as_ref() == Some(&it.state));
        key.is_as_then = is_restored || key.then == change.after;
    }

    /// Returns the keys that differ from that moment, in order.
    pub fn keys(&self) -> impl Iterator<Item = (&str, &PlannedKey)> {
        let differing = self.keys.iter().filter(|(_, it)| !it.is_as_then);
        differing.map(|((key, _), planned)| (key.as_str(), planned))
    }
}
