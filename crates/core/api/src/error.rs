//! The table of errors, with the HTTP status and the S3 code of each.
//!
//! All HTTP interfaces use it, so that equal errors get equal responses.

use http::StatusCode;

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

/// Something that an operator must provide before a request can succeed. A gateway adds the command
/// for it to the message of the error.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Prerequisite {
    /// A higher limit on the buckets of an account.
    HigherBucketLimit,
    /// The KMS key that the request names.
    KmsKey,
    /// The confirmation that the cluster secret has a copy on another machine.
    SavedClusterSecret,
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
