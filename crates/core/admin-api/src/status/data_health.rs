//! The health of the data: the answer to "is my data safe?", and the next step. The leader decides
//! it, and clients only display it.

use serde::{Deserialize, Serialize};

use crate::status::warning::Step;

/// The state of the store in one line.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(rename = "Verdict")]
pub struct DataHealth {
    /// The state, for programs.
    pub code: HealthCode,
    /// The state as a sentence. `kvfs status` prints the longer health summary instead.
    pub headline: String,
    /// The number of copies that a new chunk gets right now, unless its bucket has a policy.
    pub copies: Option<u8>,
    /// The most urgent step of an operator, if there is one.
    pub next: Option<Step>,
}

/// The kind of a [`DataHealth`].
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(rename_all = "lowercase")]
#[serde(rename = "VerdictCode")]
pub enum HealthCode {
    /// Everything has all its copies, and all disks were compared with the metadata.
    Safe,
    /// The store has one disk, and no other problem.
    Unprotected,
    /// Everything can be read, but copies are missing.
    Reduced,
    /// Some objects cannot be read right now.
    Unreadable,
    /// The server that has received the request cannot reach a leader.
    Unavailable,
    /// Nothing is known to be missing, but some bytes are only at the source of a move.
    Moving,
    /// Nothing is known to be missing, but not everything was compared yet.
    #[default]
    #[serde(other)]
    Checking,
}

impl HealthCode {
    /// Returns its name in JSON.
    pub fn name(self) -> &'static str {
        match self {
            Self::Safe => "safe",
            Self::Unprotected => "unprotected",
            Self::Reduced => "reduced",
            Self::Unreadable => "unreadable",
            Self::Unavailable => "unavailable",
            Self::Moving => "moving",
            Self::Checking => "checking",
        }
    }
}
