//! Why a request to the source or the target of a transfer has failed.

use std::sync::Arc;
use std::time::Duration;

use client::{ErrorCode, NativeError};
use http::StatusCode;

/// The codes with which stores report an exceeded quota. For full disks, they send status 507.
const QUOTA_CODES: [&str; 2] = ["QuotaExceeded", "XMinioAdminBucketQuotaExceeded"];

/// An error of a transfer.
#[derive(Clone, Debug, thiserror::Error)]
pub enum TransferError {
    /// No valid response has arrived. Another attempt may succeed.
    #[error("{store}: {reason}")]
    Broken {
        /// The name of the store in messages.
        store: String,
        /// The cause.
        reason: String,
        /// Whether this is the kvfs store that the `kvfs` command is signed in to, and not a
        /// foreign one.
        is_own_store: bool,
    },
    /// Something else than a store has responded with a successful status, such as a maintenance
    /// page. Another attempt may succeed.
    #[error("{store}: {}", client::not_a_store(*status))]
    NotAStore {
        /// The name of the store in messages.
        store: String,
        /// The HTTP status.
        status: StatusCode,
    },
    /// The object cannot be read without the key of the client that has written it.
    #[error(
        "it is encrypted with a customer's key (SSE-C), so only an S3 client that has this key can \
         read or copy it"
    )]
    NeedsClientKey,
    /// The store has responded with an error.
    #[error(
        "{store} answers {request} with {code}{}{message}",
        if message.is_empty() { "" } else { ": " }
    )]
    Refused {
        /// The name of the store in messages.
        store: String,
        /// The method and the subresource, such as `GET ?tagging`.
        request: String,
        /// The HTTP status. It can be 200, because S3 can report an error in the body of such a
        /// response.
        status: StatusCode,
        /// The S3 error code, or the HTTP status if the response has no code.
        code: ErrorCode,
        /// The store's explanation.
        message: String,
        /// The pause that the store asks for in `Retry-After`.
        retry_after: Option<Duration>,
    },
    /// The store has no space for an upload, or has already refused a shorter upload for that
    /// reason.
    #[error("{store} is full, so uploads are tried one at a time: {reason}")]
    Full {
        /// The store, with its address.
        store: String,
        /// The store's explanation.
        reason: String,
    },
    /// The disks of the store into which an import copies are full.
    #[error(
        "kvfs has no space left, so the import has stopped; add a disk or delete objects, and run \
         the import again. If the source is on the same drives, import with --lazy"
    )]
    NoSpace,
    /// A request to the native (non-S3) API of kvfs has failed, or reading the body of a download
    /// has.
    #[error("{0}")]
    Gateway(Arc<NativeError>),
    /// The version has changed since it was listed.
    #[error("it changed during the copy")]
    Changed,
    /// A list is not in byte order. Further lists of this store are sorted by the client.
    #[error("the list of keys is not in order")]
    Unordered,
    /// The target of a replication rule is a kvfs store below
    /// `s3::replicas::MIN_SITE_LEVEL`.
    #[error(
        "the target runs a release of kvfs from before 0.9, or has not finished its upgrade: \
         upgrade and start all servers of the target"
    )]
    OutdatedTarget,
    /// A permanent failure, with its explanation. Another attempt would fail in the same way.
    #[error("{0}")]
    Invalid(String),
}

/// The result of a step of a transfer.
pub type Result<T> = std::result::Result<T, TransferError>;

impl From<NativeError> for TransferError {
    fn from(error: NativeError) -> Self {
        Self::Gateway(Arc::new(error))
    }
}

impl From<s3_wire::error::S3Error> for TransferError {
    /// Converts an error of the store in this process.
    fn from(error: s3_wire::error::S3Error) -> Self {
        let reason = error.message.to_string();
        if error.code.status().is_server_error() {
            let store = "this store".into();
            Self::Broken {
                store,
                reason,
                is_own_store: false,
            }
        } else {
            Self::Invalid(reason)
        }
    }
}

impl From<std::io::Error> for TransferError {
    fn from(error: std::io::Error) -> Self {
        Self::Invalid(error.to_string())
    }
}

impl TransferError {
    /// Returns the status of a refusal.
    pub fn status(&self) -> Option<StatusCode> {
        match self {
            Self::Refused { status, .. } => Some(*status),
            Self::NoSpace => Some(StatusCode::INSUFFICIENT_STORAGE),
            Self::Gateway(error) => match **error {
                NativeError::Refused { status, .. } => Some(status),
                _ => None,
            },
            _ => None,
        }
    }

    /// Returns whether another attempt may succeed.
    pub fn is_transient(&self) -> bool {
        let status = self.status().map(|status| status.as_u16());
        matches!(
            (self, status),
            (
                Self::Broken { .. } | Self::NotAStore { .. } | Self::Gateway(_),
                None
            )
        ) || matches!(status, Some(200 | 408 | 429 | 500 | 502..=504))
            || self.is_one_of(&[
                ErrorCode::ExpiredToken,
                ErrorCode::OperationAborted,
                ErrorCode::RequestTimeout,
            ])
    }

    /// Returns the least pause before the next attempt, if the store has asked to slow down.
    pub(crate) fn requested_pause(&self) -> Option<Duration> {
        let Self::Refused { retry_after, .. } = self else {
            return None;
        };
        let is_throttled = self.status() == Some(StatusCode::TOO_MANY_REQUESTS)
            || self.is_one_of(&[ErrorCode::Other("SlowDown".into())]);
        retry_after.or(is_throttled.then_some(Duration::ZERO))
    }

    /// Returns whether the store lacks the space for an upload.
    pub(crate) fn is_full(&self) -> bool {
        matches!(self, Self::Full { .. })
            || self.status() == Some(StatusCode::INSUFFICIENT_STORAGE)
            || self.is_one_of(&QUOTA_CODES.map(|code| ErrorCode::Other(code.into())))
    }

    /// Returns whether a multipart upload can be continued after this error. An error in the body
    /// of a response with status 200 does not qualify, because it can mean anything, such as an
    /// invalid part.
    pub(crate) fn is_interruption(&self) -> bool {
        self.is_full() || self.is_transient() && self.status() != Some(StatusCode::OK)
    }

    /// Returns whether a condition such as `If-None-Match` has failed.
    pub fn is_failed_precondition(&self) -> bool {
        // Check the code too, because the completion of a multipart upload can report this error in
        // the body of a response with status 200.
        self.status() == Some(StatusCode::PRECONDITION_FAILED)
            || self.is_one_of(&[ErrorCode::Other("PreconditionFailed".into())])
    }

    /// Returns whether a store has refused the request with one of these codes.
    pub fn is_one_of(&self, codes: &[ErrorCode]) -> bool {
        matches!(self, Self::Refused { code, .. } if codes.contains(code))
    }

    pub(crate) fn is_not_found(&self) -> bool {
        self.status() == Some(StatusCode::NOT_FOUND)
    }

    /// Returns whether the store lacks the operation.
    pub fn is_unsupported(&self) -> bool {
        self.status() == Some(StatusCode::NOT_IMPLEMENTED)
            || self.is_one_of(&[ErrorCode::NotImplemented])
    }

    /// Returns whether a client has changed the key concurrently, on either side. The next pass
    /// over the bucket sees that change.
    pub(crate) fn is_race(&self) -> bool {
        matches!(self, Self::Changed)
            || self.status() == Some(StatusCode::PRECONDITION_FAILED)
            || self.is_one_of(&[
                ErrorCode::NoSuchKey,
                ErrorCode::NoSuchVersion,
                ErrorCode::Status(StatusCode::NOT_FOUND),
            ])
    }
}
