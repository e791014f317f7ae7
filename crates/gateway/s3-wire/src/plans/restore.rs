//! The plan of a restore from a bucket's versions or from its *history*, the list of its changes
//! that keeps the replaced objects. A *cursor* is a position in that list.
//!
//! A client drives a restore in three phases, and passes the `state` of each response to the next
//! request:
//!
//! 1. [`Scan`] finds the keys that may have to change, page by page.
//! 2. [`Check`] decides what happens to each of them, and whether the restore may begin. The client
//!    checks all keys, and shows the plan.
//! 3. [`Apply`] changes the keys, in the order of the last check.

use serde::{Deserialize, Serialize};

use super::PlanRequest;
use crate::changes::RevertError;

/// A value that only the server interprets. It gives no permission, so it needs no signature.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Token(pub String);

/// The keys that a restore may change.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Scope {
    /// The beginning of all keys.
    pub prefix: String,
    /// Which of the keys with that beginning belong to the scope.
    #[serde(default)]
    pub reach: Reach,
}

/// The meaning of the prefix of a [`Scope`].
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Reach {
    /// The object and the folder with this name. So `2026` has `2026/a`, but not `2026-drafts/a`.
    #[default]
    Name,
    /// Only the object with this key.
    Key,
}

impl Scope {
    /// Returns whether a key belongs to the scope.
    pub fn contains(&self, key: &str) -> bool {
        let is_folder = self.prefix.is_empty() || self.prefix.ends_with('/');
        key.strip_prefix(self.prefix.as_str())
            .is_some_and(|rest| match self.reach {
                Reach::Name => is_folder || rest.is_empty() || rest.starts_with('/'),
                Reach::Key => rest.is_empty(),
            })
    }
}

/// The state to which a restore leads.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(tag = "from", rename_all = "kebab-case")]
pub enum Goal {
    /// Undoes changes in the history.
    History(HistoryGoal),
    /// Copies old versions to new, current ones.
    Versions {
        /// The version that each key gets.
        wanted: Wanted,
        /// Whether a key gets a delete marker if it had no object in the wanted state.
        #[serde(default)]
        deletes_new: bool,
    },
}

/// The changes of a history that are undone.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct HistoryGoal {
    /// The position before the first change.
    pub start: Start,
    /// The cursor of the last change. With the suffix [`domain::feed::ONLY_RESTORES`], the changes
    /// of clients stay.
    #[serde(default)]
    pub until: Option<String>,
    /// Whether only the keys that are still deleted come back, each as before its last delete.
    #[serde(default)]
    pub only_deletes: bool,
    /// Whether the objects that were created since `start` are deleted.
    #[serde(default)]
    pub deletes_new: bool,
}

/// A position in a history.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Start {
    /// This cursor.
    After(String),
    /// After the changes up to this time, which has the format of RFC 3339.
    Since(String),
    /// The snapshot with this name.
    Snapshot(String),
    /// Before the oldest change.
    Oldest,
    /// Before the last [`Series`] of deletes. Deletes that were already undone count, so a second
    /// restore continues an interrupted one, and does not go further back.
    LastDeletion,
    /// Before the last change of the scope.
    LastChange,
}

/// Selects one version of each key. Times are Unix milliseconds, but versions have whole seconds.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Wanted {
    /// The one that was current at this time.
    At(u64),
    /// The one that was current before this time. Keys without such a version are left out.
    Before(u64),
    /// The last one of each key that was deleted at or after this time.
    DeletedSince(u64),
    /// Like `DeletedSince`, for the last [`Series`] of delete markers. See [`Start::LastDeletion`].
    LastDeletion,
    /// The newest one that is not current.
    Previous,
    /// One version of a single key.
    Version {
        /// Its id.
        id: String,
        /// The id of the newest version or delete marker that the user has seen.
        latest: String,
    },
    /// The ones that an earlier restore has replaced. The scan finds no keys, because the client
    /// has them from [`Outcome::undo`].
    Replaced,
    /// None. The scan only finds [`Findings::series`].
    Series {
        /// Whether only the last delete of each deleted key counts.
        only_deleted: bool,
    },
}

/// Reads one page of the history or of the versions.
#[derive(Debug, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
#[expect(missing_docs)]
pub enum Scan {
    Begin { scope: Scope, goal: Goal },
    Continue { state: Token },
}

impl PlanRequest for Scan {
    const NAME: &'static str = "restore-scan";
    type Response = Scanned;
}

/// The response to [`Scan`].
#[derive(Debug, Serialize, Deserialize)]
pub struct Scanned {
    /// The state for the next request.
    pub state: Token,
    /// Whether the scan has to continue.
    pub more: bool,
    /// The number of changes or versions on this page.
    pub read: usize,
    /// The keys of this page. A later page can name a key again, and then replaces its `last`.
    pub candidates: Vec<Candidate>,
    /// The keys of this page that are left out because they are not UTF-8, with percent-encoding.
    pub left_out: Vec<String>,
    /// For [`Wanted::Before`], the deleted keys of this page that only have later versions.
    pub stay_deleted: Vec<String>,
    /// The maximum number of keys in a [`Check`] or an [`Apply`].
    pub batch: usize,
    /// It is complete once `more` is `false`.
    pub findings: Findings,
}

/// What a scan has learned besides its keys.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Findings {
    /// The cursor of the state that is restored. It is empty for versions.
    pub start: String,
    /// The cursor up to which the history was read. It is empty for versions.
    pub end: String,
    /// The time at which the last deletion began, if the goal asks for it and there is one.
    pub deletion_ms: Option<u64>,
    /// The time for [`Wanted::At`] that returns to the state which the scan has seen.
    pub undo_ms: u64,
    /// The number of objects that were replaced or deleted in the very second of [`Wanted::At`].
    pub in_same_second: u64,
    /// The response to [`Wanted::Series`], the newest first.
    pub series: Vec<Series>,
}

/// Deletes and overwrites that no pause of more than a minute separates.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs)]
pub struct Series {
    pub first_ms: u64,
    pub last_ms: u64,
    pub deleted: u64,
    pub replaced: u64,
}

/// A key that may have to change.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Candidate {
    /// The key. Bytes that are not UTF-8 are replaced.
    pub key: String,
    /// The key in hexadecimal, only if it is not UTF-8.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_hex: Option<String>,
    /// The size of the earlier object, which a check or a restore may have to read.
    pub bytes: u64,
    /// The earlier state. If it is `None`, the key only counts if an earlier page has named it.
    pub first: Option<Token>,
    /// The newest state.
    pub last: Token,
}

/// Checks keys, and changes nothing.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Check {
    /// The state of the last response.
    pub state: Token,
    /// The `first` and the `last` of each [`Candidate`].
    pub keys: Vec<(Token, Token)>,
}

impl PlanRequest for Check {
    const NAME: &'static str = "restore-check";
    type Response = Checked;
}

/// The response to [`Check`].
#[derive(Debug, Serialize, Deserialize)]
pub struct Checked {
    /// The state for the next request.
    pub state: Token,
    /// An entry for each of the first keys, which is `None` if the key needs no change. The client
    /// sends the other keys again.
    pub keys: Vec<Option<Planned>>,
    /// The decision about all keys so far.
    pub decision: Decision,
}

/// What a restore does with one key.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Planned {
    /// The effect on the key.
    pub action: Action,
    /// The reason why the key cannot be changed.
    pub error: Option<RevertError>,
    /// If the object cannot be copied: the delete marker whose removal brings it back.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub hidden_by: Option<String>,
    /// The object that comes back.
    pub earlier: Option<Earlier>,
    /// The size of the current object, if there is one.
    pub current_size: Option<u64>,
    /// The bytes that are written again, for the redundancy or encryption of the bucket.
    pub copied_bytes: u64,
    /// Its place in [`Decision::order`].
    pub stage: Stage,
    /// The value for [`Apply::steps`].
    pub step: Token,
}

/// An object that comes back.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Earlier {
    /// Length in bytes.
    pub size: u64,
    /// ETag, without quotes.
    pub etag: String,
    /// The time at which it was deleted or replaced.
    pub changed_at: String,
}

/// The action of a restore on one key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Action {
    /// The key was deleted since that moment.
    Undelete,
    /// The key was overwritten or changed since that moment.
    Revert,
    /// The key was created since that moment, and is deleted.
    Delete,
    /// The key was created since that moment, and stays. It is not applied.
    Keep,
    /// The bucket no longer has the key's former object.
    Forgotten,
}

/// A group of keys that are changed before or after the other groups.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Stage {
    /// Objects that come back without using more bytes of the quota.
    Shrink,
    /// The other objects that come back.
    Grow,
    /// New objects that are deleted.
    Delete,
}

/// Whether a restore may begin, and in which order.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Decision {
    /// The stages that are applied. It is empty if the restore must change nothing.
    pub order: Vec<Stage>,
    /// The error of the keys in the other stages.
    pub refusal: Option<RevertError>,
}

/// Changes keys. A key that has changed since its check stays as it is.
#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Apply {
    /// The state of the last response.
    pub state: Token,
    /// The next steps of the keys without an error.
    pub steps: Vec<Token>,
}

impl PlanRequest for Apply {
    const NAME: &'static str = "restore-apply";
    type Response = Applied;
}

/// The response to [`Apply`].
#[derive(Debug, Serialize, Deserialize)]
pub struct Applied {
    /// The state for the next request.
    pub state: Token,
    /// An entry for each of the first steps. The client sends the other steps again.
    pub outcomes: Vec<Outcome>,
    /// The goal that takes back all steps so far.
    pub undo: Goal,
}

/// The result of one step.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Outcome {
    /// The reason why the key is unchanged.
    pub error: Option<RevertError>,
    /// The properties of a version that its copy lacks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub gaps: Vec<Gap>,
    /// The key for [`Wanted::Replaced`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub undo: Option<Candidate>,
}

/// A property of a version that its restored copy lacks.
#[derive(Debug, Serialize, Deserialize)]
pub struct Gap {
    /// Names the property and the reason.
    pub message: String,
    /// Whether the cause usually concerns all keys, so that naming it once is enough.
    pub is_common: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scope_has_only_whole_names() {
        #[rustfmt::skip]
        let cases = [
            ("",      Reach::Name, "2026 2026/a 2026-drafts/a"),
            ("2026",  Reach::Name, "2026 2026/a"),
            ("2026/", Reach::Name, "2026/a"),
            ("2026",  Reach::Key,  "2026"),
        ];
        for (prefix, reach, wanted) in cases {
            let scope = Scope {
                prefix: prefix.into(),
                reach,
            };
            let mut keys = vec!["2026", "2026/a", "2026-drafts/a"];
            keys.retain(|key| scope.contains(key));
            assert_eq!(keys.join(" "), wanted, "{scope:?}");
        }
    }
}
