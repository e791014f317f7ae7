//! Changes and refusals that concern the [feed](crate::feed) of a bucket.

use serde::{Deserialize, Serialize};

use super::{PutVersion, Refusal, SetVersion};
use crate::feed::{ChangeKind, Problem, Step};
use crate::{BucketName, LogPosition};

/// A change that a gateway requests.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FeedChange {
    /// A put whose kind only the gateway knows.
    Put(ChangeKind, Box<PutVersion>),
    /// A change of attributes, which only the gateway can read.
    Set {
        /// The attribute that changes.
        kind: ChangeKind,
        /// The position of the settings with which the gateway has allowed it.
        settings: Option<LogPosition>,
        /// The change.
        set: SetVersion,
    },
    /// A step of a reader.
    Step {
        /// The bucket.
        bucket: BucketName,
        /// The position of the settings with which the gateway has allowed it.
        settings: Option<LogPosition>,
        /// The step.
        step: Step,
    },
}

impl Problem {
    /// Returns the refusal with this reason, and a text for people.
    pub fn because(self, why: impl Into<String>) -> Refusal {
        Refusal::Feed {
            problem: self,
            why: why.into(),
        }
    }
}
