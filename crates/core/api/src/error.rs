//! The table of errors, with the HTTP status and the S3 code of each, and the errors of operators.
//!
//! All HTTP interfaces use it, so that equal errors get equal responses.

use domain::record::StorageError;
use http::StatusCode;
use serde::{Deserialize, Serialize};

use crate::metadata::MetaError;

/// The reason why a request failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ErrorCode {
    /// The request is malformed.
    BadRequest,
    /// A bucket's name breaks the rules.
    BadBucketName,
    /// A key is empty or too long.
    BadKey,
    /// The value of a header is invalid.
    BadArgument,
    /// The request needs a `Content-Length`.
    LengthRequired,
    /// The body ended early, or did not arrive.
    BodyBroken,
    /// The body arrives too slowly.
    TooSlow,
    /// The body is larger than allowed.
    TooLarge,
    /// No valid signature.
    Unsigned,
    /// The caller has no permission, or administration is disabled.
    Forbidden,
    /// No such path.
    NoSuchRoute,
    /// The path does not take this method.
    MethodNotAllowed,
    /// No such object.
    NoSuchKey,
    /// No such bucket.
    NoSuchBucket,
    /// The bucket is there already.
    BucketExists,
    /// The bucket holds objects.
    BucketNotEmpty,
    /// The request contradicts the state of the cluster.
    Conflict,
    /// A precondition does not hold.
    PreconditionFailed,
    /// The client has the object already.
    NotModified,
    /// No byte of the object is in the range.
    BadRange,
    /// The feature is not implemented.
    NotImplemented,
    /// Too few nodes could read or write a chunk.
    DataUnavailable,
    /// The metadata is not available, or the service is not ready.
    Unavailable,
    /// There are too many requests.
    Busy,
    /// Too little space is free.
    Full,
    /// The write would exceed the quota of its bucket.
    QuotaExceeded,
    /// The account may have no more buckets.
    TooManyBuckets,
    /// A defect, or a failed disk.
    Internal,
}

impl ErrorCode {
    /// All codes, in the order of the table.
    pub const ALL: [ErrorCode; 28] = [
        ErrorCode::BadRequest,
        ErrorCode::BadBucketName,
        ErrorCode::BadKey,
        ErrorCode::BadArgument,
        ErrorCode::LengthRequired,
        ErrorCode::BodyBroken,
        ErrorCode::TooSlow,
        ErrorCode::TooLarge,
        ErrorCode::Unsigned,
        ErrorCode::Forbidden,
        ErrorCode::NoSuchRoute,
        ErrorCode::MethodNotAllowed,
        ErrorCode::NoSuchKey,
        ErrorCode::NoSuchBucket,
        ErrorCode::BucketExists,
        ErrorCode::BucketNotEmpty,
        ErrorCode::Conflict,
        ErrorCode::PreconditionFailed,
        ErrorCode::NotModified,
        ErrorCode::BadRange,
        ErrorCode::NotImplemented,
        ErrorCode::DataUnavailable,
        ErrorCode::Unavailable,
        ErrorCode::Busy,
        ErrorCode::Full,
        ErrorCode::QuotaExceeded,
        ErrorCode::TooManyBuckets,
        ErrorCode::Internal,
    ];

    /// Returns the HTTP status and the S3 error code.
    pub fn response(self) -> (StatusCode, &'static str) {
        match self {
            ErrorCode::BadRequest => (StatusCode::BAD_REQUEST, "InvalidRequest"),
            ErrorCode::BadBucketName => (StatusCode::BAD_REQUEST, "InvalidBucketName"),
            ErrorCode::BadKey => (StatusCode::BAD_REQUEST, "KeyTooLongError"),
            ErrorCode::BadArgument => (StatusCode::BAD_REQUEST, "InvalidArgument"),
            ErrorCode::LengthRequired => (StatusCode::LENGTH_REQUIRED, "MissingContentLength"),
            ErrorCode::BodyBroken => (StatusCode::BAD_REQUEST, "IncompleteBody"),
            ErrorCode::TooSlow => (StatusCode::REQUEST_TIMEOUT, "RequestTimeout"),
            ErrorCode::TooLarge => (StatusCode::PAYLOAD_TOO_LARGE, "EntityTooLarge"),
            ErrorCode::Unsigned => (StatusCode::UNAUTHORIZED, "AccessDenied"),
            ErrorCode::Forbidden => (StatusCode::FORBIDDEN, "AccessDenied"),
            ErrorCode::NoSuchRoute => (StatusCode::NOT_FOUND, "InvalidURI"),
            ErrorCode::MethodNotAllowed => (StatusCode::METHOD_NOT_ALLOWED, "MethodNotAllowed"),
            ErrorCode::NoSuchKey => (StatusCode::NOT_FOUND, "NoSuchKey"),
            ErrorCode::NoSuchBucket => (StatusCode::NOT_FOUND, "NoSuchBucket"),
            ErrorCode::BucketExists => (StatusCode::CONFLICT, "BucketAlreadyOwnedByYou"),
            ErrorCode::BucketNotEmpty => (StatusCode::CONFLICT, "BucketNotEmpty"),
            ErrorCode::Conflict => (StatusCode::CONFLICT, "OperationAborted"),
            ErrorCode::PreconditionFailed => {
                (StatusCode::PRECONDITION_FAILED, "PreconditionFailed")
            }
            ErrorCode::NotModified => (StatusCode::NOT_MODIFIED, "NotModified"),
            ErrorCode::BadRange => (StatusCode::RANGE_NOT_SATISFIABLE, "InvalidRange"),
            ErrorCode::NotImplemented => (StatusCode::NOT_IMPLEMENTED, "NotImplemented"),
            ErrorCode::DataUnavailable => (StatusCode::BAD_GATEWAY, "InternalError"),
            ErrorCode::Unavailable => (StatusCode::SERVICE_UNAVAILABLE, "ServiceUnavailable"),
            ErrorCode::Busy => (StatusCode::SERVICE_UNAVAILABLE, "SlowDown"),
            ErrorCode::Full => (StatusCode::INSUFFICIENT_STORAGE, "InsufficientStorage"),
            ErrorCode::QuotaExceeded => (StatusCode::FORBIDDEN, "QuotaExceeded"),
            ErrorCode::TooManyBuckets => (StatusCode::BAD_REQUEST, "TooManyBuckets"),
            ErrorCode::Internal => (StatusCode::INTERNAL_SERVER_ERROR, "InternalError"),
        }
    }

    /// Returns the seconds after which the client should try again, if that can help.
    pub fn retry_after(self) -> Option<u32> {
        matches!(
            self,
            ErrorCode::Unavailable | ErrorCode::Busy | ErrorCode::DataUnavailable
        )
        .then_some(1)
    }
}

/// The reason why a request of an operator failed.
///
/// Most errors are a kind and a message. If a program must recognize one particular situation, the
/// error is [`Coded`](Self::Coded), because messages are for people and may change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum AdminError {
    /// The request is invalid.
    #[error("{0}")]
    Invalid(String),
    /// The request names something that does not exist.
    #[error("{0}")]
    NotFound(String),
    /// The request would reduce the safety of stored data.
    #[error("{0}")]
    Conflict(String),
    /// The caller has no permission.
    #[error("{0}")]
    Refused(String),
    /// Nothing was done. The caller can try again.
    #[error("{0}")]
    Unavailable(String),
    /// An error with a code. It also belongs to one of the kinds above, so a caller that handles
    /// all errors of a kind alike compares [`Self::kind`].
    #[error("{1}")]
    Coded(AdminCode, String),
}

/// The kind of an [`AdminError`], which decides its HTTP status and the exit code of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs)]
pub enum AdminErrorKind {
    Invalid,
    NotFound,
    Conflict,
    Refused,
    Unavailable,
}

/// A situation that programs tell apart from other errors with the same HTTP status.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
#[serde(rename_all = "kebab-case")]
pub enum AdminCode {
    /// The store has no backup with this name.
    NoSuchBackup,
    /// A disk cannot be drained, because stripes have more shards than disks would remain.
    StripesTooWide,
    /// The access key is valid, but lacks the permission to read the status.
    NeedsMonitor,
    /// The admin token is missing or wrong.
    WrongToken,
    /// The access key exists, but the request was not signed with its secret.
    WrongSignature,
}

impl AdminCode {
    /// Returns the kind of the errors with this code.
    pub fn kind(self) -> AdminErrorKind {
        match self {
            Self::NoSuchBackup => AdminErrorKind::NotFound,
            Self::StripesTooWide => AdminErrorKind::Conflict,
            Self::NeedsMonitor | Self::WrongToken | Self::WrongSignature => AdminErrorKind::Refused,
        }
    }
}

impl AdminError {
    /// Returns the kind of the error, whether or not it has a code.
    pub fn kind(&self) -> AdminErrorKind {
        match self {
            Self::Invalid(_) => AdminErrorKind::Invalid,
            Self::NotFound(_) => AdminErrorKind::NotFound,
            Self::Conflict(_) => AdminErrorKind::Conflict,
            Self::Refused(_) => AdminErrorKind::Refused,
            Self::Unavailable(_) => AdminErrorKind::Unavailable,
            Self::Coded(code, _) => code.kind(),
        }
    }

    /// Returns the code of the error, if it has one.
    pub fn code(&self) -> Option<AdminCode> {
        match self {
            Self::Coded(code, _) => Some(*code),
            _ => None,
        }
    }
}

impl From<MetaError> for AdminError {
    fn from(error: MetaError) -> Self {
        Self::Unavailable(error.to_string())
    }
}

impl From<StorageError> for AdminError {
    fn from(error: StorageError) -> Self {
        MetaError::from(error).into()
    }
}
