//! The steps of a [move](crate::moving), which takes over a bucket of another store.
//!
//! A *remote body* is the content of a version whose bytes are still in that store, the *source*.
//! A *lease* is a gateway's permission to commit. Each step can be repeated, except
//! [`MoveStep::CountFreed`].

use serde::{Deserialize, Serialize};

use super::NewBody;
use crate::moving::freeing::{EndCheck, Halt, SourceRules};
use crate::moving::{Amount, Loss, SourceVersion, Stall};
use crate::version::VersionId;
use crate::{BucketName, LogPosition, NodeId};

/// The content of [`Change::Move`](super::Change::Move).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveChange {
    /// The bucket that moves.
    pub bucket: BucketName,
    /// The step.
    pub step: MoveStep,
}

/// A step of a move.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MoveStep {
    /// Begins the move, and locks out the gateways that do not know remote bodies.
    Begin {
        /// The name of a target that no account may use.
        source: String,
        /// The writable bytes of each node. They are kept if the store has no other move.
        space: Vec<(NodeId, u64)>,
    },
    /// Records originals whose copies exist: delete markers, empty objects, and the work of an
    /// ordinary import. An original whose copy is gone or differs is left out.
    Adopt(Vec<Adoption>),
    /// Claims the fetch of those remote bodies that no other lease has claimed. The outcome is
    /// [`Outcome::Claimed`](super::Outcome::Claimed). Claims only avoid duplicate work.
    Claim(Vec<LogPosition>),
    /// Gives up the claims of this lease on these bodies.
    Unclaim(Vec<LogPosition>),
    /// Records that the source lacks the original of a remote body, or has it again.
    NoteLoss {
        /// The remote body.
        body: LogPosition,
        /// What the source has responded. `None` if it has the original.
        loss: Option<Loss>,
    },
    /// Gives a remote body without parts its verified bytes.
    Complete {
        /// The remote body, which keeps this id.
        body: LogPosition,
        /// The stored bytes.
        content: NewBody,
    },
    /// Stores one part of a remote body, in place of an earlier attempt. The part outlasts the
    /// lease, and no reader sees it yet. The outcome has the id of the part's own body.
    StagePart {
        /// The remote body.
        body: LogPosition,
        /// The index of the part, from 0.
        index: u16,
        /// The stored bytes.
        content: NewBody,
        /// What the gateway needs to verify the whole body later. Only gateways interpret it.
        digest: String,
    },
    /// Makes a remote body consist of its staged parts, which the gateway has verified.
    JoinParts {
        /// The remote body, which keeps this id.
        body: LogPosition,
        /// The bodies of all parts, in order. The step is refused if one was replaced meanwhile.
        parts: Vec<LogPosition>,
    },
    /// Lets the store delete at the source, and marks the bucket as moved in. If the store may do
    /// that already and still lacks space, it halves the [space that the fetch leaves
    /// free](crate::moving::space).
    AllowFreeing {
        /// The generation of the metadata for which the operator has seen the plan.
        generation: u64,
        /// The rules that the source's bucket has right now.
        rules: SourceRules,
    },
    /// Withdraws the permission to delete at the source.
    Halt(Halt),
    /// Makes this lease the one that checks and frees the source, unless another lease does that.
    TakeOver,
    /// Records the rules of the source's bucket. Rules that forbid freeing halt it.
    NoteRules(SourceRules),
    /// Records why the move does not advance, or that it does again.
    NoteStall(Option<Stall>),
    /// Records that each remote body was compared with the source, and each loss was noted.
    NoteCompared {
        /// The generation of the metadata in which the comparison began.
        generation: u64,
    },
    /// Counts originals that were deleted at the source.
    CountFreed(Amount),
    /// Records what the source still has. Refused while the move has a remote body.
    NoteEnd(EndCheck),
}

/// An original, and the version here that is its copy.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Adoption {
    /// The original.
    pub version: SourceVersion,
    /// The id of the copy. `None` stands for the newest version of the key.
    pub copy_id: Option<VersionId>,
    /// The stored ETag of the copy. Empty for a delete marker.
    pub copy_etag: String,
}

impl MoveStep {
    /// Returns the bytes that the step stores.
    pub fn content(&self) -> Option<&NewBody> {
        match self {
            Self::Complete { content, .. } | Self::StagePart { content, .. } => Some(content),
            _ => None,
        }
    }

    /// Returns whether the step decides what the store may do. The loss of any other step only
    /// makes the store repeat some work.
    pub fn is_decision(&self) -> bool {
        matches!(
            self,
            Self::Begin { .. } | Self::AllowFreeing { .. } | Self::Halt(_)
        )
    }
}
