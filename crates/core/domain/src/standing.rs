//! How complete a chunk or stripe is, and how urgent the work on it.

use serde::{Deserialize, Serialize};

/// How urgent the work on a chunk or stripe is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Rank {
    /// It cannot be read right now.
    Unreadable,
    /// Something is missing, and the next failure can destroy it.
    Critical,
    /// Something is missing.
    Reduced,
    /// Nothing is missing, but a file is on the wrong node or is not needed.
    Misplaced,
    /// Something is missing, and no node can take it.
    Waiting,
}

impl Rank {
    /// All ranks, most urgent first.
    pub const ALL: [Rank; 5] = [
        Rank::Unreadable,
        Rank::Critical,
        Rank::Reduced,
        Rank::Misplaced,
        Rank::Waiting,
    ];

    /// Returns whether a replica or shard is missing.
    pub fn is_incomplete(self) -> bool {
        self != Rank::Misplaced
    }
}

/// The state of a chunk or stripe, as of the last plan.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Standing {
    /// Its place in the queue of repairs. `None` if there is nothing to do.
    pub rank: Option<Rank>,
    /// Number of failure domains that must fail before it cannot be read. A lower bound; 0 if it
    /// cannot be read now.
    pub margin: u8,
}
