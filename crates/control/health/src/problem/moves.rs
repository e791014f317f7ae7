//! The problems of a *move*, in which a bucket takes over the objects of another store, its
//! *source*. The store *fetches* their bytes, and may then *free* them: delete them at the source.

use admin_api::status::warning::WarningCode;
use domain::moving::SourceError;
use domain::moving::freeing::Halt;
use domain::version::VersionId;

/// A fault that the moves of some buckets from one source have in common.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MoveProblem {
    /// The name of the target that has the source's address and access key.
    pub target: String,
    /// The URL of that target. `None` if a recovery has lost it.
    pub url: Option<String>,
    /// The buckets, of which there is at least one.
    pub buckets: Vec<String>,
    /// What is wrong.
    pub fault: MoveFault,
}

/// What is wrong with a move.
#[derive(Clone, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "each variant explains its fields")]
#[rustfmt::skip]
pub enum MoveFault {
    /// A recovery has lost the target.
    NoTarget,
    /// Requests to the source fail.
    Source(SourceError),
    /// No remaining object fits on the disks, whether the store is freeing the source or not.
    NoSpace { is_freeing: bool },
    /// The store cannot write the fetched bytes because of this error.
    Store(String),
    /// The source lacks this many objects that were not fetched. While deletes are on hold, the
    /// disks may still have their bytes. An import can mend the loss while the bucket exists here,
    /// but it may delete only until freeing is allowed.
    LacksData {
        objects: u64, example: Option<LostObject>, is_held: bool, has_bucket: bool,
        may_delete: bool,
    },
    /// A lifecycle rule of the source expires objects.
    Expires,
    /// The permission to free the source is from before a restore or a recovery.
    Restored,
    /// The store has withdrawn that permission.
    Halted(Halt),
    /// Freeing, or else the end of the move, waits for backups of the metadata, which fail or are
    /// switched off.
    NoBackups { are_switched_off: bool, is_freeing: bool },
    /// The source has this many versions that no import has recorded, the first with these keys.
    UnknownVersions { versions: u64, keys: Vec<String> },
    /// The source has these further buckets with objects.
    OtherBuckets(Vec<String>),
}

/// Content that is neither in this store nor at its source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LostObject {
    /// The bucket in the source.
    pub bucket: String,
    /// The key in the source.
    pub key: String,
    /// What still refers to the content in this store.
    pub holders: LostHolders,
}

/// What refers to a [`LostObject`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LostHolders {
    /// This version of the same bucket and key.
    Version(VersionId),
    /// Copies, forks or histories, the first of which have these names.
    Others(Vec<String>),
    /// The leader is still searching.
    Unknown,
}

impl MoveFault {
    pub(crate) fn code(&self) -> WarningCode {
        match self {
            Self::NoTarget | Self::Source(_) | Self::NoSpace { .. } | Self::Store(_) => {
                WarningCode::MoveWaits
            }
            Self::NoBackups { is_freeing, .. } if !is_freeing => WarningCode::MoveWaits,
            Self::LacksData { .. } => WarningCode::SourceLacksData,
            Self::Expires => WarningCode::SourceExpires,
            Self::Restored | Self::Halted(_) | Self::NoBackups { .. } => {
                WarningCode::FreeingStopped
            }
            Self::UnknownVersions { .. } | Self::OtherBuckets(_) => WarningCode::MoveIncomplete,
        }
    }
}
