//! Errors of the object service, separated by what the caller should do.

use api::error::Prerequisite;
use api::{ErrorCode, MetaError};
use datapath::{ReadError, WriteError};
use domain::change::Refusal;
use domain::feed::Problem;
use domain::moving::{MoveRefusal, SourceError};
use domain::quorum::QuorumError;
use platform::pace::TooSlow;

use crate::encryption::KeyError;

/// The reason why the content of an upload ended early.
#[derive(Clone, Debug, PartialEq)]
pub enum BodyError {
    /// The connection failed.
    Broken(String),
    /// The client was too slow.
    TooSlow(TooSlow),
    /// The compressor, which checks the original bytes, has rejected the body with this error.
    Rejected(Box<ObjectError>),
}

impl From<String> for BodyError {
    fn from(why: String) -> Self {
        Self::Broken(why)
    }
}

impl From<BodyError> for ObjectError {
    fn from(error: BodyError) -> Self {
        match error {
            BodyError::Broken(why) => Self::BodyBroken(why),
            BodyError::TooSlow(slow) => Self::TooSlow(slow),
            BodyError::Rejected(error) => *error,
        }
    }
}

/// The reason why compressed content cannot be decoded. Such content consists of independently
/// compressed frames, followed by a table of their offsets.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FrameError {
    /// The header of the frame with this number has a length that no writer produces.
    #[error("frame {0} has an impossible length")]
    Length(u64),
    /// The frame with this number is not valid zstd, or does not have the expected size.
    #[error("frame {0} does not decode to its original length")]
    Content(u64),
    /// The frame with this number decodes to other bytes than those that were written.
    #[error("frame {0} does not match its checksum")]
    Checksum(u64),
    /// An offset in the table lies outside of the frames.
    #[error("the table of its frames is damaged")]
    Table,
    /// The stored bytes end too early.
    #[error("its stored bytes end in the middle of a frame")]
    Truncated,
}

/// The reason why a request failed.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum ObjectError {
    /// The object does not exist.
    #[error("object not found")]
    NotFound,
    /// The metadata refused the change. Trying again does not help.
    #[error("{0}")]
    Refused(Refusal),
    /// The owner of a new bucket has reached the limit.
    #[error("the account has reached the limit on its buckets, which is {limit}")]
    TooManyBuckets {
        /// Maximum number of buckets of an account.
        limit: u64,
    },
    /// The requested quorum is not possible.
    #[error("{0}")]
    Quorum(#[from] QuorumError),
    /// The requested erasure coding is not possible here.
    #[error("{0}")]
    Scheme(String),
    /// The body arrived too slowly. Nothing was stored.
    #[error("the body arrived too slowly: {0}; nothing was stored, send it again")]
    TooSlow(TooSlow),
    /// The body ended early. Nothing was stored.
    #[error("the body ended early: {0}; nothing was stored")]
    BodyBroken(String),
    /// The length of the body differs from its announced length.
    #[error("the body has {found} bytes, and {said} were announced; nothing was stored")]
    BodyLength {
        /// Bytes received.
        found: u64,
        /// Bytes announced.
        said: u64,
    },
    /// The body is larger than the largest object.
    #[error("the body is larger than {limit} bytes, the largest object")]
    TooLarge {
        /// The largest object, in bytes.
        limit: u64,
    },
    /// A chunk could not be written to enough nodes.
    #[error("{0}")]
    Write(#[from] WriteError),
    /// A chunk could not be read.
    #[error("{0}")]
    Read(#[from] ReadError),
    /// The metadata is not available.
    #[error("{0}")]
    Meta(MetaError),
    /// The request has timed out while it waited for memory.
    #[error("the gateway is busy: no room for the body within {waited_s} s; try again")]
    Busy {
        /// Time that the request waited, in seconds.
        waited_s: u64,
    },
    /// The requested range is outside of the object.
    #[error("no byte of the range is in the object, which has {size} bytes")]
    Range {
        /// Size of the object in bytes.
        size: u64,
    },
    /// The service is not ready: there are too few nodes, or the coordinators have not granted it a
    /// lease, the permission to commit changes.
    #[error("the gateway is not ready: {0}; try again")]
    NotReady(String),
    /// The encryption key of the object cannot be used.
    #[error("{0}")]
    Key(#[from] KeyError),
    /// Encrypted bytes match their checksum, but not their authentication tag.
    #[error("the object cannot be decrypted: its stored bytes or its envelope were changed")]
    Forged,
    /// Compressed bytes match the checksum of their chunk, but are not valid frames.
    #[error("the object cannot be decompressed, because {0}; restore it from a backup")]
    Undecodable(#[from] FrameError),
    /// The access keys have changed since the request began, and now give it different permissions.
    #[error("the key of the request was removed or changed")]
    Revoked,
    /// The bytes of the object are still at the source of a move, and cannot be read there. Clients
    /// see this message, so it leaves out the source's address and response.
    #[error("the object has not been fetched from its source yet, which {}", .0.summary())]
    Source(SourceError),
}

impl From<MetaError> for ObjectError {
    fn from(error: MetaError) -> Self {
        match error {
            MetaError::NotFound => ObjectError::NotFound,
            other => ObjectError::Meta(other),
        }
    }
}

impl From<Refusal> for ObjectError {
    fn from(refusal: Refusal) -> Self {
        match refusal {
            Refusal::NoSuchObject => ObjectError::NotFound,
            Refusal::TooMany { what, limit, .. } if what == domain::usage::BUCKETS => {
                ObjectError::TooManyBuckets { limit }
            }
            other => ObjectError::Refused(other),
        }
    }
}

impl ObjectError {
    /// Returns whether this error concerns only one object, so that work on other objects can still
    /// succeed.
    pub fn is_about_object(&self) -> bool {
        !matches!(
            self,
            Self::Refused(Refusal::Changed | Refusal::LeaseGone)
                | Self::Meta(_)
                | Self::NotReady(_)
                | Self::Revoked
        )
    }

    /// Logs this error if the store is at fault, and not the client. A request that stalls is
    /// logged too, because each of its waits ends with a timeout error that names what it has
    /// waited for.
    pub fn log(&self) {
        if self.code().response().0.is_server_error() {
            tracing::warn!(error = ?self.to_string(), "request failed");
        }
    }

    /// Returns what an operator must provide before the request can succeed.
    pub fn prerequisite(&self) -> Option<Prerequisite> {
        match self {
            Self::TooManyBuckets { .. } => Some(Prerequisite::HigherBucketLimit),
            Self::Key(KeyError::Unknown(_)) => Some(Prerequisite::KmsKey),
            Self::Key(KeyError::SecretUnconfirmed) => Some(Prerequisite::SavedClusterSecret),
            _ => None,
        }
    }

    /// Returns the error code that clients see.
    pub fn code(&self) -> ErrorCode {
        match self {
            Self::NotFound => ErrorCode::NoSuchKey,
            Self::Refused(refusal) => code_of_refusal(refusal),
            Self::TooManyBuckets { .. } => ErrorCode::TooManyBuckets,
            Self::Quorum(_) | Self::Scheme(_) => ErrorCode::BadArgument,
            Self::BodyBroken(_) | Self::BodyLength { .. } => ErrorCode::BodyBroken,
            Self::TooLarge { .. } => ErrorCode::TooLarge,
            Self::TooSlow(_) => ErrorCode::TooSlow,
            Self::Write(error) => match error {
                WriteError::QuorumShort { .. } => ErrorCode::DataUnavailable,
                WriteError::Full { .. } => ErrorCode::Full,
                WriteError::Busy { .. } => ErrorCode::Busy,
                WriteError::Encode { .. } => ErrorCode::Internal,
            },
            Self::Read(ReadError::StripeShort { .. }) => ErrorCode::Unavailable,
            Self::Read(_) => ErrorCode::DataUnavailable,
            Self::Meta(error) => code_of_metadata(error),
            Self::Busy { .. } => ErrorCode::Busy,
            Self::Range { .. } => ErrorCode::BadRange,
            Self::NotReady(_) | Self::Key(KeyError::Locked(..)) => ErrorCode::Unavailable,
            Self::Key(KeyError::Disabled(_)) => ErrorCode::Forbidden,
            Self::Key(_) => ErrorCode::BadArgument,
            Self::Forged | Self::Undecodable(_) => ErrorCode::Internal,
            Self::Revoked => ErrorCode::Unsigned,
            // The object exists, so its loss at the source must not look like a missing key.
            Self::Source(SourceError::Lost(_)) => ErrorCode::Internal,
            Self::Source(_) => ErrorCode::Unavailable,
        }
    }
}

fn code_of_refusal(refusal: &Refusal) -> ErrorCode {
    match refusal {
        Refusal::NoSuchBucket { .. } => ErrorCode::NoSuchBucket,
        Refusal::BucketExists { .. } => ErrorCode::BucketExists,
        Refusal::BucketNotEmpty { .. } => ErrorCode::BucketNotEmpty,
        Refusal::NoSuchObject | Refusal::NoSuchUpload => ErrorCode::NoSuchKey,
        Refusal::Precondition { .. } => ErrorCode::PreconditionFailed,
        Refusal::Changed | Refusal::PartDiffers { .. } => ErrorCode::Conflict,
        Refusal::Locked => ErrorCode::Forbidden,
        Refusal::QuotaExceeded { .. } => ErrorCode::QuotaExceeded,
        Refusal::Feed { problem, .. } => match problem {
            Problem::Full => ErrorCode::QuotaExceeded,
            Problem::KeepsData => ErrorCode::BucketNotEmpty,
            Problem::NotOwner => ErrorCode::Forbidden,
            Problem::OldGateway => ErrorCode::Unavailable,
            Problem::Missing | Problem::Gone | Problem::Invalid => ErrorCode::BadRequest,
        },
        Refusal::Move(refusal) => match refusal {
            MoveRefusal::OldRelease(_) | MoveRefusal::NotFetched => ErrorCode::Unavailable,
            MoveRefusal::NotRemote => ErrorCode::Conflict,
            MoveRefusal::MovedIn => ErrorCode::Forbidden,
            MoveRefusal::NoSource(_)
            | MoveRefusal::OtherSource(_)
            | MoveRefusal::NoMove
            | MoveRefusal::Invalid(_)
            | MoveRefusal::SourceRules => ErrorCode::BadArgument,
        },
        Refusal::LeaseGone
        | Refusal::NotEncrypted
        | Refusal::OldKeys(_)
        | Refusal::CannotEncrypt { .. }
        | Refusal::Forgotten { .. }
        | Refusal::BodyGone { .. }
        | Refusal::QuorumShort { .. }
        | Refusal::StripeShort { .. } => ErrorCode::Unavailable,
        Refusal::BodyDiffers { .. }
        | Refusal::ChunkDiffers { .. }
        | Refusal::StripeDiffers { .. }
        | Refusal::StripeMalformed { .. }
        | Refusal::BodyKind { .. }
        | Refusal::NoSuchClass { .. } => ErrorCode::Internal,
        Refusal::TooMany { what, .. } if what.starts_with("bytes") => ErrorCode::TooLarge,
        Refusal::TooMany { .. } => ErrorCode::Busy,
    }
}

fn code_of_metadata(error: &MetaError) -> ErrorCode {
    match error {
        MetaError::NotFound => ErrorCode::NoSuchKey,
        MetaError::Unavailable { .. }
        | MetaError::NotLeader { .. }
        | MetaError::OutcomeUnknown { .. }
        | MetaError::Outdated { .. }
        | MetaError::Refused { .. } => ErrorCode::Unavailable,
        MetaError::Failed { .. } => ErrorCode::Internal,
        MetaError::Full { .. } => ErrorCode::Full,
    }
}
