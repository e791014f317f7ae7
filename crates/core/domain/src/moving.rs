//! Moves: a bucket takes over the versions of another S3 store first, and their bytes afterwards.
//!
//! The other store is the *source*, and a version there is an *original*. A lazy import creates
//! each version with all its attributes, but with a *remote body*, which only names its original.
//! A *body* is the content of a version, and copies, forks and histories share a remote body like
//! any other. Gateways read its bytes from the source until a *fetch* has stored them here, under
//! the same id.
//!
//! Each original that this store has taken over has a row. Only such an original can be *freed*,
//! which means deleted at the source (see [`freeing`]).
//!
//! Most of these types are stored, so they follow the format rule. The reasons are in
//! `docs/adr/209-names-move-first.md`.

pub mod freeing;
mod pace;
pub mod space;

use serde::{Deserialize, Serialize};

use self::freeing::{EndCheck, Freeing, Permission, SourceRules};
pub use self::pace::Pace;
use crate::encryption::Envelope;
use crate::{BucketName, LogPosition};

/// Maximum number of buckets with a move. The status reads the rows of all of them.
pub const MAX_MOVES: usize = 4096;

/// Maximum number of versions or bodies in one step or query. With the longest keys and ids, they
/// take less than half of a log entry.
pub const MAX_BATCH: usize = 500;

/// The longest version id, ETag, digest or message, in bytes. A version id of AWS can have 1,024.
pub const MAX_TEXT_BYTES: usize = 1024;

/// The longest attributes of a part, in bytes. Every checksum fits.
pub const MAX_PART_ATTRIBUTES: usize = 128;

/// The longest part of a remote body, and the longest remote body without parts. This is the limit
/// of S3 for one request. An interrupted fetch repeats at most this many bytes for each stream.
pub const MAX_FETCH_BYTES: u64 = 5 << 30;

/// A version or a delete marker in the source, as the source's list shows it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceVersion {
    /// Its key, which its copy has too.
    pub key: String,
    /// Its version id. `None` if the source's bucket has no versions, so that requests name no id.
    pub id: Option<String>,
    /// Its ETag, without quotes. Empty for a delete marker.
    pub etag: String,
    /// Its length in bytes.
    pub size: u64,
    /// Its modification time by the source's clock, in Unix milliseconds.
    pub modified_ms: i64,
    /// Whether it is a delete marker.
    pub is_marker: bool,
}

impl SourceVersion {
    /// Returns the id that a list of versions shows for it.
    pub fn listed_id(&self) -> &str {
        self.id.as_deref().unwrap_or("null")
    }
}

/// The content of [`NewBody::Remote`](crate::change::NewBody::Remote).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NewRemoteBody {
    /// The original, which is in the bucket of the same name.
    pub version: SourceVersion,
    /// The parts that clients see, and in which the body is fetched. Empty for a single put.
    pub parts: Vec<RemotePart>,
    /// The encryption that clients see, and that the fetch applies. Its salt encrypts nothing.
    pub envelope: Option<Envelope>,
}

/// A part of a remote body.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemotePart {
    /// Its length in bytes.
    pub size: u64,
    /// Attributes for gateways, as in [`PartRef`](crate::version::PartRef).
    pub attributes: Vec<u8>,
}

/// A remote body, with all that is needed to read or to fetch it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoteBody {
    /// The id of the body.
    pub id: LogPosition,
    /// The name of the target that has the source's address and access key.
    pub source: String,
    /// The bucket of the original. A fetch applies the redundancy and the compression of the local
    /// bucket with this name.
    pub bucket: BucketName,
    /// The original.
    pub version: SourceVersion,
    /// Whether the body has parts.
    pub has_parts: bool,
    /// The encryption that the fetch applies.
    pub envelope: Option<Envelope>,
    /// What the source has responded in place of the original, at the last attempt.
    pub loss: Option<Loss>,
}

/// The stored form of a [`RemoteBody`]. These rows are also the queue of the fetch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemoteRow {
    /// The bucket of the original.
    pub bucket: BucketName,
    /// The original.
    pub version: SourceVersion,
    /// The lease of the gateway that has claimed the fetch.
    pub worker: Option<LogPosition>,
    /// Why the original cannot be read, if that is known.
    pub loss: Option<Loss>,
}

/// A page of the remote bodies of a move, in the order of their import.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemotePage {
    /// The bodies. There can be none although more pages follow.
    pub bodies: Vec<RemoteBody>,
    /// The body after which the next page begins. `None` if this is the last page.
    pub next: Option<LogPosition>,
}

/// The record that this store has taken over an original. Its key has the original's key, version
/// id and ETag, so all remote bodies that could read the same bytes share one row.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct OriginalRow {
    /// The original's length in bytes.
    pub size: u64,
    /// Its modification time by the source's clock, in Unix milliseconds.
    pub modified_ms: i64,
    /// Whether it is a delete marker.
    pub is_marker: bool,
    /// The number of remote bodies that name it, including those that only a download still reads.
    pub remote_bodies: u32,
    /// The body that has most recently received its bytes. That body may be gone.
    pub copy: Option<LogPosition>,
    /// The log position at which an import has last recorded it.
    pub recorded_at: LogPosition,
    /// The log position of the last change of this row.
    pub changed_at: LogPosition,
}

impl OriginalRow {
    /// Returns whether the row describes `version`, which has the row's key, id and ETag. A row
    /// from before the removal of its bucket describes nothing, because its copy is gone without a
    /// client having deleted the version in the bucket that exists today.
    pub fn describes(&self, version: &SourceVersion, of: &MoveRow) -> bool {
        self.recorded_at > of.removed_at
            && self.size == version.size
            && self.modified_ms == version.modified_ms
            && self.is_marker == version.is_marker
    }
}

/// The move of one bucket. It lasts until the target of its source is removed, also if the bucket
/// is removed earlier, because forks and copies can still have its remote bodies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct MoveRow {
    /// The log position at which the move began.
    pub id: LogPosition,
    /// The name of the target that has the source's address and access key.
    pub source: String,
    /// Wall clock at its beginning, in milliseconds.
    pub begun_ms: u64,
    /// The log position at which the bucket was last removed, or 0.
    pub removed_at: LogPosition,
    /// The generation of the metadata in which the move began, or in which its remote bodies were
    /// last compared with the source.
    pub compared_generation: u64,
    /// The remote bodies.
    pub remote: Amount,
    /// Those remote bodies whose originals the source lacks.
    pub lost: Amount,
    /// The bodies that were fetched.
    pub fetched: Amount,
    /// The originals that were deleted at the source. A crash can leave some of them uncounted.
    pub freed: Amount,
    /// The speed of the fetch.
    pub pace: Pace,
    /// Whether the operator lets this store delete at the source.
    pub permission: Permission,
    /// The lease of the gateway that checks and frees the source. All gateways fetch.
    pub worker: Option<LogPosition>,
    /// The rules of the source's bucket, once they were read.
    pub rules: Option<SourceRules>,
    /// Why the work does not advance.
    pub stall: Option<Stall>,
    /// The last comparison with the source after the last fetch.
    pub end: Option<EndCheck>,
}

/// The state of a move, for gateways and operators.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct MoveState {
    /// The name of the bucket, here and in the source.
    #[cfg_attr(feature = "openapi", schemars(with = "String"))]
    pub bucket: BucketName,
    /// Whether the bucket still exists here.
    pub has_bucket: bool,
    /// The name of the target that has the source's address and access key.
    pub source: String,
    /// The URL of that target. `None` if a recovery has lost the target.
    pub url: Option<String>,
    /// When the move began, in Unix milliseconds.
    pub begun_ms: u64,
    /// The contents that are only at the source. Versions that share their content count once.
    pub remote: Amount,
    /// The part of `remote` that the source lacks.
    pub lost: Amount,
    /// The contents that were fetched.
    pub fetched: Amount,
    /// The versions that were deleted at the source.
    pub freed: Amount,
    /// The speed of the fetch in the last five to ten minutes.
    pub bytes_per_second: u64,
    /// Whether `remote` has yet to be compared with the source after a restore or a recovery.
    pub needs_comparison: bool,
    /// Whether the store deletes at the source.
    pub freeing: Freeing,
    /// The lease of the gateway that checks and frees the source, if one does.
    #[cfg_attr(feature = "openapi", schemars(with = "Option<u64>"))]
    pub worker: Option<LogPosition>,
    /// The rules of the source's bucket, once they were read.
    pub rules: Option<SourceRules>,
    /// Why the work does not advance.
    pub stall: Option<Stall>,
    /// The last comparison with the source after the last fetch.
    pub end: Option<EndCheck>,
}

impl MoveState {
    /// Returns the number of remote bodies that wait for their comparison with the source, apart
    /// from those that are known to be lost.
    pub fn unchecked(&self) -> u64 {
        if self.needs_comparison {
            self.remote.count.saturating_sub(self.lost.count)
        } else {
            0
        }
    }

    /// Returns whether the move needs its source no more.
    pub fn is_finished(&self) -> bool {
        self.remote.count == 0 && self.end.as_ref().is_some_and(EndCheck::is_complete)
    }

    /// Returns why requests to the source fail, if they do.
    pub fn source_error(&self) -> Option<&SourceError> {
        match &self.stall {
            Some(Stall::Source(error)) => Some(error),
            _ => None,
        }
    }
}

/// A number of versions or bodies, with their bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct Amount {
    /// Their number.
    pub count: u64,
    /// The sum of their lengths.
    pub bytes: u64,
}

impl Amount {
    /// Returns the amount of one version or body.
    pub fn of(bytes: u64) -> Self {
        Self { count: 1, bytes }
    }

    /// Returns the sum. It wraps around, because a log entry must never cause a panic.
    pub fn plus(self, other: Self) -> Self {
        Self {
            count: self.count.wrapping_add(other.count),
            bytes: self.bytes.wrapping_add(other.bytes),
        }
    }

    /// Undoes [`Self::plus`].
    pub fn minus(self, other: Self) -> Self {
        Self {
            count: self.count.wrapping_sub(other.count),
            bytes: self.bytes.wrapping_sub(other.bytes),
        }
    }
}

impl std::iter::Sum for Amount {
    fn sum<I: Iterator<Item = Self>>(amounts: I) -> Self {
        amounts.fold(Self::default(), Self::plus)
    }
}

/// What the source has responded in place of an original.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[cfg_attr(feature = "openapi", schemars(rename = "SourceLoss"))]
#[serde(rename_all = "kebab-case")]
pub enum Loss {
    /// The bucket exists, and lacks the version.
    Missing,
    /// The version has another ETag or another length.
    Changed,
}

/// Why the bytes of an original could not be read.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum SourceError {
    /// The source lacks the original. Trying again rarely helps.
    #[error("the source {}", self.summary())]
    Lost(Loss),
    /// The source does not respond, reports an error of its own, or has ended its response early.
    #[error("the source {}: {}", self.summary(), .0)]
    Unreachable(String),
    /// The source refuses the access key, or lacks the whole bucket. The address or the key is
    /// probably wrong, so this proves no loss.
    #[error("the source {}: {}", self.summary(), .0)]
    Refused(String),
    /// The source's address leads to this store.
    #[error("the source {}", self.summary())]
    OwnAddress,
    /// The bytes match neither their digest nor a second read.
    #[error("the source {}", self.summary())]
    Corrupt,
}

impl SourceError {
    /// Says what is wrong with the source, as the predicate of a sentence. Unlike the whole
    /// message, it reveals neither the source's address nor its key, so any client may see it.
    pub fn summary(&self) -> &'static str {
        match self {
            Self::Lost(Loss::Missing) => "lacks this version",
            Self::Lost(Loss::Changed) => "has other content in place of this version",
            Self::Unreachable(_) => "is not available",
            Self::Refused(_) => "refuses the request",
            Self::OwnAddress => "has an address that leads to this store",
            Self::Corrupt => "sends damaged bytes",
        }
    }
}

/// Why a move does not advance.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum Stall {
    /// Requests to the source fail.
    Source(SourceError),
    /// No remaining body fits into the space that the fetch may use.
    NoSpace {
        /// The length of the shortest body that waits.
        bytes: u64,
    },
    /// This store cannot write with full redundancy, or cannot use a KMS key. The text says why.
    Store(String),
}

/// Why a step of a move, or a change that concerns a remote body, was refused.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum MoveRefusal {
    /// A coordinator or a gateway does not know remote bodies. The text names it.
    #[error("{0}")]
    OldRelease(String),
    /// No target has this name, or buckets may use it.
    #[error("the target {0:?} does not exist, or is not reserved for a move")]
    NoSource(String),
    /// The bucket has a move from the target with this name.
    #[error("the bucket already moves from the target {0:?}")]
    OtherSource(String),
    /// The bucket has no move.
    #[error("no move into the bucket has begun")]
    NoMove,
    /// The description of a remote body or of its fetched bytes is inconsistent.
    #[error("the remote body is invalid: {0}")]
    Invalid(String),
    /// The body was fetched or deleted meanwhile.
    #[error("the content was fetched or deleted in the meantime")]
    NotRemote,
    /// The change needs the bytes of a remote body, or the end of all fetches.
    #[error("the content has not been fetched from its source yet")]
    NotFetched,
    /// An import would bring back or delete a version after the source has lost its authority.
    #[error(
        "the bucket has moved here and its source may be freed, so an import can neither delete \
         its versions nor copy them again"
    )]
    MovedIn,
    /// A delete in the source's bucket could have further effects.
    #[error(
        "the source's bucket replicates deletes, sends events, expires objects, or does not show \
         its rules"
    )]
    SourceRules,
}
