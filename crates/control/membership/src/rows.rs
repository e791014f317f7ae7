//! The rows of the configuration in which servers record what the cluster has already seen.
//!
//! Each server applies its settings to the store when it starts. Servers start in any order, and
//! some have outdated settings. These rows record what was applied before, so that such a server
//! does not undo a newer change. A restore of the metadata restores the rows too.
//!
//! Each row is stored as a [`Content`]: a text, which is a JSON string or `null`, and a secret.
//!
//! | Type | Path below `servers/` | Text | Secret |
//! |---|---|---|---|
//! | [`RootKeyHistory`] | `root-keys` | | the hashes of the root keys |
//! | [`CommandKey`] | `access-key` | the id of a replaced key | the key |
//! | [`RotationRecord`] | `rotation` | the record as JSON | |
//! | [`SecretConfirmation`] | `unconfirmed-secret` | the id of the backup key | |
//! | [`Refill`] | `refilled/NODE` | the accepted incarnation | |
//! | [`Redundancy`] | `redundancy` | the setting | |
//! | [`InterimRedundancy`] | `interim-redundancy` | the interim and the usual setting | |
//! | [`Compression`] | `compression` | the setting | |
//! | [`DefaultHistory`] | `default-history` | a number of seconds | |
//! | [`Mark`] | the name of the mark | any text | |
//!
//! Settings stay text, because a newer release may have stored a value that this one cannot parse.

use std::marker::PhantomData;
use std::time::Duration;

use bootstrap::Secret;
use domain::NodeId;
use domain::config::{
    COMMAND_KEY, COMPRESSION, DEFAULT_HISTORY, REDUNDANCY, ROOT_KEYS, UNCONFIRMED_SECRET, Value,
};
use domain::redundancy::StoreRedundancy;
use serde::{Deserialize, Serialize};

use crate::credentials::Rotation;

/// The prefix of the paths of all these rows.
pub const PREFIX: &str = "servers/";

/// Maximum number of hashes in a [`RootKeyHistory`].
const KEPT_ROOT_KEYS: usize = 32;

/// The result of [`domain::config::root_key_hash`].
pub type RootKeyHash = [u8; 32];

/// The stored form of a row.
#[derive(Clone, Default)]
pub struct Content {
    text: Option<String>,
    /// The decrypted secret. `None` if the row has none, or if it was encrypted with a cluster
    /// secret that is lost.
    secret: Option<Vec<u8>>,
}

/// The meaning of a row.
pub trait RowType: Sized {
    /// Interprets the stored content, which is `None` if the row does not exist.
    fn load(content: Option<&Content>) -> Self;

    /// Updates those parts of `content` that this type uses.
    fn store(&self, content: &mut Content);
}

/// The path of a row of the type `T`.
pub struct RowPath<T>(String, PhantomData<fn() -> T>);

/// The hashes of the root keys so far, the newest first. The history keeps a server with outdated
/// settings from bringing back a key that was changed or revoked.
#[derive(Clone, Default)]
pub struct RootKeyHistory(Vec<u8>);

/// The access key that `kvfs` commands use, which all servers share.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct CommandKey {
    /// The secret access key, from which its id is derived.
    pub secret: Option<Secret>,
    /// The id of an earlier key that must be removed once this key is registered.
    pub replaces: Option<String>,
}

/// The last rotation of the credentials in the client files.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct RotationRecord {
    /// `None` if the store still has its first credentials.
    pub rotation: Option<Rotation>,
    /// Whether the keys of the rotation are registered, and the earlier ones are removed.
    pub is_applied: bool,
}

/// Says whether the operator has a copy of a generated cluster secret.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SecretConfirmation {
    /// No server has recorded a generated secret.
    Unrecorded,
    /// The operator has not confirmed a copy of the secret yet. The value is the id of the backup
    /// key that is derived from that secret.
    Pending(String),
    /// The operator has confirmed a copy.
    Confirmed,
}

/// The last automatic acceptance of a drive in one slot.
#[derive(Clone, Debug)]
pub struct Refill {
    /// The incarnation of the accepted drive. `None` if the slot was never refilled.
    pub accepted_incarnation: Option<String>,
}

/// The redundancy of the store.
#[derive(Clone, Debug)]
pub struct Redundancy(Option<String>);

/// The record that the redundancy of the store was changed only for the removal of a disk. It lets
/// a repeated `kvfs disk remove` return to the setting that an interrupted one has replaced.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct InterimRedundancy(Option<String>);

/// The compression mode of the store.
#[derive(Clone, Debug)]
pub struct Compression {
    /// The name of the mode. `None` if the store has never had the setting.
    pub mode: Option<String>,
}

/// The time for which new buckets keep their history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DefaultHistory {
    seconds: Option<String>,
}

/// The record that a one-time step is done.
#[derive(Clone, Debug)]
pub struct Mark {
    /// The text that the step has left, which may be empty. `None` until the step is done.
    pub text: Option<String>,
}

impl Content {
    /// Parses a row. Fails if its document is neither a JSON string nor `null`.
    pub fn parse(value: Value) -> serde_json::Result<Self> {
        Ok(Self {
            text: serde_json::from_slice(&value.document)?,
            secret: value.secret,
        })
    }

    /// Returns the row in the form that the metadata stores.
    pub fn into_value(self) -> serde_json::Result<Value> {
        Ok(Value {
            document: serde_json::to_vec(&self.text)?,
            secret: self.secret,
        })
    }
}

impl<T> RowPath<T> {
    /// Returns the path as text.
    pub fn as_str(&self) -> &str {
        &self.0
    }

    fn new(path: impl Into<String>) -> Self {
        Self(path.into(), PhantomData)
    }
}

impl RootKeyHistory {
    /// Returns the path of the row.
    pub fn path() -> RowPath<Self> {
        RowPath::new(ROOT_KEYS)
    }

    /// Returns whether the store has never had a root key.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns whether this is the newest root key. It may have been revoked since.
    pub fn is_newest(&self, hash: &RootKeyHash) -> bool {
        self.0.starts_with(hash)
    }

    /// Returns whether this is, or was, a root key of the store.
    pub fn contains(&self, hash: &RootKeyHash) -> bool {
        self.0.chunks(hash.len()).any(|entry| entry == hash)
    }

    /// Makes this the newest root key. A full history forgets its oldest key.
    pub fn push(&mut self, hash: &RootKeyHash) {
        let others = self.0.chunks(hash.len()).filter(|entry| *entry != hash);
        let kept = others.take(KEPT_ROOT_KEYS - 1).flatten();
        self.0 = hash.iter().chain(kept).copied().collect();
    }
}

impl RowType for RootKeyHistory {
    fn load(content: Option<&Content>) -> Self {
        let hashes = content.and_then(|content| content.secret.clone());
        Self(hashes.unwrap_or_default())
    }

    fn store(&self, content: &mut Content) {
        content.secret = Some(self.0.clone());
    }
}

impl CommandKey {
    /// Returns the path of the row.
    pub fn path() -> RowPath<Self> {
        RowPath::new(COMMAND_KEY)
    }
}

impl RowType for CommandKey {
    fn load(content: Option<&Content>) -> Self {
        let bytes = content.and_then(|content| content.secret.as_ref());
        Self {
            // A secret that is too short counts as lost, and the next start stores another one.
            secret: bytes.and_then(|bytes| Secret::new(&String::from_utf8_lossy(bytes)).ok()),
            replaces: text_of(content),
        }
    }

    fn store(&self, content: &mut Content) {
        content.secret = self.secret.as_ref().map(|secret| secret.expose().into());
        content.text.clone_from(&self.replaces);
    }
}

impl RotationRecord {
    /// Returns the path of the row.
    pub fn path() -> RowPath<Self> {
        RowPath::new(format!("{PREFIX}rotation"))
    }
}

impl RowType for RotationRecord {
    fn load(content: Option<&Content>) -> Self {
        // A record that cannot be parsed counts as lost, and the servers store their own copy.
        let record = text_of(content).and_then(|text| serde_json::from_str(&text).ok());
        record.unwrap_or_default()
    }

    fn store(&self, content: &mut Content) {
        content.text = Some(serde_json::to_string(self).expect("the record is JSON"));
    }
}

impl SecretConfirmation {
    /// Returns the path of the row.
    pub fn path() -> RowPath<Self> {
        RowPath::new(UNCONFIRMED_SECRET)
    }
}

impl RowType for SecretConfirmation {
    fn load(content: Option<&Content>) -> Self {
        match content.map(|content| content.text.clone()) {
            None => Self::Unrecorded,
            Some(Some(key_id)) => Self::Pending(key_id),
            Some(None) => Self::Confirmed,
        }
    }

    fn store(&self, content: &mut Content) {
        debug_assert!(
            *self != Self::Unrecorded,
            "a row without a key id would count as a confirmation"
        );
        content.text = match self {
            Self::Pending(key_id) => Some(key_id.clone()),
            Self::Unrecorded | Self::Confirmed => None,
        };
    }
}

impl Refill {
    /// Returns the path of the row for the slot of this data node.
    pub fn path(node: NodeId) -> RowPath<Self> {
        RowPath::new(format!("{PREFIX}refilled/{}", node.0))
    }
}

impl RowType for Refill {
    fn load(content: Option<&Content>) -> Self {
        Self {
            accepted_incarnation: text_of(content),
        }
    }

    fn store(&self, content: &mut Content) {
        content.text.clone_from(&self.accepted_incarnation);
    }
}

impl Redundancy {
    /// Returns the path of the row.
    pub fn path() -> RowPath<Self> {
        RowPath::new(REDUNDANCY)
    }

    /// Creates the row for a setting.
    pub fn new(setting: StoreRedundancy) -> Self {
        Self(Some(setting.to_string()))
    }

    /// Returns the setting as text. A store without the setting keeps copies.
    pub fn setting(&self) -> String {
        let copies = || StoreRedundancy::Copies.to_string();
        self.0.clone().unwrap_or_else(copies)
    }
}

impl RowType for Redundancy {
    fn load(content: Option<&Content>) -> Self {
        Self(text_of(content))
    }

    fn store(&self, content: &mut Content) {
        content.text.clone_from(&self.0);
    }
}

impl InterimRedundancy {
    /// Returns the path of the row.
    pub fn path() -> RowPath<Self> {
        RowPath::new(format!("{PREFIX}interim-redundancy"))
    }

    /// Records that the setting `interim` stands in for `usual`.
    pub fn new(interim: &str, usual: &str) -> Self {
        Self(Some(format!("{interim} {usual}")))
    }

    /// Returns the setting for which the `current` one stands in. The record only counts while the
    /// store has its interim setting, because the setting is written before the record is cleared.
    pub fn usual(&self, current: &Redundancy) -> Option<String> {
        let (interim, usual) = self.0.as_ref()?.split_once(' ')?;
        (interim == current.setting()).then(|| usual.into())
    }
}

impl RowType for InterimRedundancy {
    fn load(content: Option<&Content>) -> Self {
        Self(text_of(content))
    }

    fn store(&self, content: &mut Content) {
        content.text.clone_from(&self.0);
    }
}

impl Compression {
    /// Returns the path of the row.
    pub fn path() -> RowPath<Self> {
        RowPath::new(COMPRESSION)
    }
}

impl RowType for Compression {
    fn load(content: Option<&Content>) -> Self {
        Self {
            mode: text_of(content),
        }
    }

    fn store(&self, content: &mut Content) {
        content.text.clone_from(&self.mode);
    }
}

impl DefaultHistory {
    /// Returns the path of the row.
    pub fn path() -> RowPath<Self> {
        RowPath::new(DEFAULT_HISTORY)
    }

    /// Creates the row for a setting. With a time of zero, new buckets keep no history.
    pub fn new(keep: Duration) -> Self {
        Self {
            seconds: (!keep.is_zero()).then(|| keep.as_secs().to_string()),
        }
    }
}

impl RowType for DefaultHistory {
    fn load(content: Option<&Content>) -> Self {
        Self {
            seconds: text_of(content),
        }
    }

    fn store(&self, content: &mut Content) {
        content.text.clone_from(&self.seconds);
    }
}

impl Mark {
    /// Returns the path of the mark with this name.
    pub fn path(name: &str) -> RowPath<Self> {
        RowPath::new(format!("{PREFIX}{name}"))
    }
}

impl RowType for Mark {
    fn load(content: Option<&Content>) -> Self {
        Self {
            text: content.map(|content| content.text.clone().unwrap_or_default()),
        }
    }

    fn store(&self, content: &mut Content) {
        content.text = self.text.clone().filter(|text| !text.is_empty());
    }
}

fn text_of(content: Option<&Content>) -> Option<String> {
    content?.text.clone()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the path, the document and the secret of a row, after checking that they are read
    /// back as the same row.
    fn stored<T: RowType>(path: &RowPath<T>, row: &T) -> String {
        let encode = |row: &T| {
            let mut content = Content::default();
            row.store(&mut content);
            content.into_value().unwrap()
        };
        let value = encode(row);
        let content = Content::parse(value.clone()).unwrap();
        assert_eq!(encode(&T::load(Some(&content))), value);

        let document = String::from_utf8(value.document).unwrap();
        let secret = value.secret.map(|bytes| String::from_utf8(bytes).unwrap());
        let words = [Some(path.as_str().into()), Some(document), secret];
        Vec::from_iter(words.into_iter().flatten()).join(" ")
    }

    /// These texts never change, because other releases read and write the same rows.
    #[test]
    fn rows_keep_their_bytes() {
        let mut history = RootKeyHistory::default();
        history.push(&[b'a'; 32]);
        history.push(&[b'b'; 32]);
        let hashes = format!(
            "servers/root-keys null {}{}",
            "b".repeat(32),
            "a".repeat(32)
        );
        let key = CommandKey {
            secret: Some(Secret::new("0123456789abcdef").unwrap()),
            replaces: Some("KV1".into()),
        };
        let refill = Refill {
            accepted_incarnation: Some("00000000000000ff".into()),
        };
        let compression = Compression {
            mode: Some("on".into()),
        };
        let confirmation = |row| stored(&SecretConfirmation::path(), &row);
        let redundancy = Redundancy::new(StoreRedundancy::Auto);
        let kept_for = |seconds| {
            let row = DefaultHistory::new(Duration::from_secs(seconds));
            stored(&DefaultHistory::path(), &row)
        };
        let mark = |text: &str| {
            let text = Some(text.into());
            stored(&Mark::path("public/b"), &Mark { text })
        };
        #[rustfmt::skip]
        let table = [
            (stored(&RootKeyHistory::path(), &history), hashes.as_str()),
            (stored(&CommandKey::path(), &key), r#"servers/access-key "KV1" 0123456789abcdef"#),
            (stored(&Refill::path(NodeId(7)), &refill), r#"servers/refilled/7 "00000000000000ff""#),
            (stored(&Compression::path(), &compression), r#"servers/compression "on""#),
            (stored(&Redundancy::path(), &redundancy), r#"servers/redundancy "auto""#),
            (stored(&InterimRedundancy::path(), &InterimRedundancy::new("copies", "auto")),
                r#"servers/interim-redundancy "copies auto""#),
            (confirmation(SecretConfirmation::Confirmed), "servers/unconfirmed-secret null"),
            (confirmation(SecretConfirmation::Pending("k".into())),
                r#"servers/unconfirmed-secret "k""#),
            (kept_for(60), r#"servers/default-history "60""#),
            (kept_for(0), "servers/default-history null"),
            (mark(""), "servers/public/b null"),
            (mark("done"), r#"servers/public/b "done""#),
        ];
        for (found, expected) in table {
            assert_eq!(found, expected);
        }
    }

    #[test]
    fn the_usual_redundancy_counts_only_beside_its_interim_setting() {
        let record = InterimRedundancy::new("copies", "EC:2");
        let usual = |current| record.usual(&Redundancy::new(current));
        assert_eq!(usual(StoreRedundancy::Copies).as_deref(), Some("EC:2"));
        assert_eq!(usual(StoreRedundancy::Auto), None);
    }

    #[test]
    fn a_missing_row_differs_from_a_row_without_text() {
        let null = Content::default();
        assert_eq!(Mark::load(None).text, None);
        assert_eq!(Mark::load(Some(&null)).text, Some(String::new()));
        let confirmations = [None, Some(&null)].map(SecretConfirmation::load);
        let expected = [
            SecretConfirmation::Unrecorded,
            SecretConfirmation::Confirmed,
        ];
        assert_eq!(confirmations, expected);
    }

    #[test]
    fn the_history_keeps_each_of_the_newest_root_keys_once() {
        let mut history = RootKeyHistory::default();
        for number in (0..=32).chain([5]) {
            history.push(&[number; 32]);
        }
        assert!(history.is_newest(&[5; 32]) && !history.is_newest(&[32; 32]));
        assert!(history.contains(&[1; 32]) && !history.contains(&[0; 32]));
    }
}
