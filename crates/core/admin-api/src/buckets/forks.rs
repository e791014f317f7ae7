//! Forks of buckets, for operators.
//!
//! A *fork* is a new bucket that shares the objects that its source has now, or had at an earlier
//! moment. Earlier moments need a *history*, the list of the source's changes. A *cursor* is a
//! position in that list, and a *snapshot* is a named cursor.

use serde::{Deserialize, Serialize};

/// A request for a fork. Without `at`, `snapshot` or `cursor`, the fork gets the current state of
/// the source.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(deny_unknown_fields)]
pub struct NewFork {
    /// The bucket that is forked.
    pub source: String,
    /// A time in its history, in the format of RFC 3339.
    pub at: Option<String>,
    /// The name of one of its snapshots.
    pub snapshot: Option<String>,
    /// A cursor in its history.
    pub cursor: Option<String>,
}

/// The forks that are running, and the results of recent ones.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct ForkList {
    /// The current time of the store.
    pub now: String,
    /// The forks, by target.
    pub forks: Vec<ForkReport>,
}

/// The progress or the result of a fork.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct ForkReport {
    /// The bucket that is forked.
    pub source: String,
    /// The new bucket.
    pub target: String,
    /// The position in the source's changes at which the fork copies the source's state.
    pub cursor: String,
    /// Its state.
    pub state: ForkState,
    /// The number of its objects so far.
    pub objects: u64,
    /// Total bytes of these objects, which the fork shares with the source.
    pub bytes: u64,
    /// An estimate of the objects and changes that it still has to process.
    pub remaining: u64,
    /// Why it has failed.
    pub error: Option<String>,
}

/// The state of a fork.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
pub enum ForkState {
    /// The bucket does not exist yet.
    Running,
    /// The bucket exists.
    Done,
    /// The fork has failed, and its objects are being removed.
    Removing,
    /// The fork has failed, and its bucket name is free again.
    Failed,
}
