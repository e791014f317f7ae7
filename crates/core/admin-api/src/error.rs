//! The errors of the requests of operators.

use domain::record::StorageError;
use serde::{Deserialize, Serialize};

use api::MetaError;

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
    /// The store has no such disk or server. Plans use it to differ from an unknown path.
    NoSuchDisk,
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
            Self::NoSuchBackup | Self::NoSuchDisk => AdminErrorKind::NotFound,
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
