//! A refusal, with the status and the code that MinIO's clients expect.

use admin_api::{AdminError, AdminErrorKind};
use client::NativeError;
use http::StatusCode;
use s3_wire::error::S3Error;

/// Why a call has failed.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub(crate) struct Refusal {
    pub status: StatusCode,
    pub code: String,
    pub message: String,
}

pub(crate) type Result<T> = std::result::Result<T, Refusal>;

impl Refusal {
    pub fn new(status: StatusCode, code: &str, message: impl Into<String>) -> Self {
        Self {
            status,
            code: code.into(),
            message: message.into(),
        }
    }

    pub fn invalid(message: impl Into<String>) -> Self {
        Self::new(
            StatusCode::BAD_REQUEST,
            "XMinioAdminInvalidArgument",
            message,
        )
    }

    pub fn denied(message: impl Into<String>) -> Self {
        Self::new(StatusCode::FORBIDDEN, "AccessDenied", message)
    }

    pub fn unsupported(message: impl Into<String>) -> Self {
        Self::new(StatusCode::NOT_IMPLEMENTED, "NotImplemented", message)
    }

    pub fn unavailable(message: impl Into<String>) -> Self {
        Self::new(
            StatusCode::SERVICE_UNAVAILABLE,
            "ServiceUnavailable",
            message,
        )
    }

    /// Returns the error for something that does not exist. `kind` is `User`, `Group` or `Policy`.
    pub fn missing(kind: &str, name: &str) -> Self {
        let message = format!("The {} {name:?} does not exist.", kind.to_ascii_lowercase());
        Self::new(
            StatusCode::NOT_FOUND,
            &format!("XMinioAdminNoSuch{kind}"),
            message,
        )
    }

    /// Returns whether the call has failed because a name or id is already in use.
    pub fn is_taken(&self) -> bool {
        self.code == TAKEN
    }

    pub fn taken(message: impl Into<String>) -> Self {
        Self::new(StatusCode::CONFLICT, TAKEN, message)
    }
}

const TAKEN: &str = "EntityAlreadyExists";

impl From<S3Error> for Refusal {
    fn from(error: S3Error) -> Self {
        Self::new(error.code.status(), error.code.name(), error.message)
    }
}

impl From<NativeError> for Refusal {
    fn from(error: NativeError) -> Self {
        match error {
            NativeError::Refused {
                status,
                code,
                message,
            } => Self::new(status, &code.to_string(), message),
            error => Self::unavailable(error.to_string()),
        }
    }
}

impl From<AdminError> for Refusal {
    fn from(error: AdminError) -> Self {
        let message = error.to_string();
        match error.kind() {
            AdminErrorKind::NotFound => Self::new(StatusCode::NOT_FOUND, "NotFound", message),
            AdminErrorKind::Unavailable => Self::unavailable(message),
            AdminErrorKind::Refused => Self::denied(message),
            AdminErrorKind::Invalid | AdminErrorKind::Conflict => Self::invalid(message),
        }
    }
}
