//! The content that a change gives to a version or a part.

use serde::{Deserialize, Serialize};

use super::WrittenUnits;
use crate::encryption::Envelope;
use crate::{ClassId, LogPosition};

/// The content of a new version.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NewBody {
    /// The whole body, at most one extent.
    Whole {
        /// Storage class of its chunks or stripes.
        class: ClassId,
        /// The chunks or stripes.
        units: WrittenUnits,
    },
    /// A body under construction, which these last chunks or stripes complete.
    Finish {
        /// The body.
        body: LogPosition,
        /// The chunks or stripes behind its last extent.
        last: WrittenUnits,
    },
    /// The body of another version, which must still exist.
    Share(LogPosition),
    /// Parts of an upload. This ends the upload.
    Parts {
        /// The id of the upload.
        upload: LogPosition,
        /// The numbers and bodies of the parts, in order. They must not have changed since they
        /// were read.
        parts: Vec<(u16, LogPosition)>,
    },
    /// A body that the gateway has encrypted. The size in its change is that of the plaintext.
    Encrypted {
        /// How to decrypt it. That of parts only names the kind, and each part has its own.
        envelope: Box<Envelope>,
        /// The ciphertext.
        content: EncryptedContent,
    },
}

/// The content of [`NewBody::Encrypted`]. It is no [`NewBody`], because a record could then be
/// nested until its decoding overflows the stack.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the variants of `NewBody` have the same names")]
pub enum EncryptedContent {
    Whole {
        class: ClassId,
        units: WrittenUnits,
    },
    Finish {
        body: LogPosition,
        last: WrittenUnits,
    },
    Parts {
        upload: LogPosition,
        parts: Vec<(u16, LogPosition)>,
    },
}

impl From<EncryptedContent> for NewBody {
    fn from(content: EncryptedContent) -> Self {
        match content {
            EncryptedContent::Whole { class, units } => Self::Whole { class, units },
            EncryptedContent::Finish { body, last } => Self::Finish { body, last },
            EncryptedContent::Parts { upload, parts } => Self::Parts { upload, parts },
        }
    }
}

impl NewBody {
    /// Adds the envelope of an encrypted body. A shared body keeps its own.
    pub fn in_envelope(self, envelope: Option<Envelope>) -> Self {
        let Some(envelope) = envelope.map(Box::new) else {
            return self;
        };
        let content = match self {
            Self::Whole { class, units } => EncryptedContent::Whole { class, units },
            Self::Finish { body, last } => EncryptedContent::Finish { body, last },
            Self::Parts { upload, parts } => EncryptedContent::Parts { upload, parts },
            Self::Share(_) | Self::Encrypted { .. } => return self,
        };
        Self::Encrypted { envelope, content }
    }

    /// Returns the upload that this body completes, if it consists of parts.
    pub fn upload(&self) -> Option<LogPosition> {
        match self {
            Self::Parts { upload, .. }
            | Self::Encrypted {
                content: EncryptedContent::Parts { upload, .. },
                ..
            } => Some(*upload),
            _ => None,
        }
    }

    /// Returns the body under construction that it completes, if any.
    pub fn unfinished(&self) -> Option<LogPosition> {
        match self {
            Self::Finish { body, .. }
            | Self::Encrypted {
                content: EncryptedContent::Finish { body, .. },
                ..
            } => Some(*body),
            _ => None,
        }
    }

    /// Returns the chunks or stripes in the command. A body that exists has none.
    pub fn into_units(self) -> Option<WrittenUnits> {
        match self {
            Self::Whole { units, .. } => Some(units),
            Self::Finish { last, .. } => Some(last),
            Self::Share(_) | Self::Parts { .. } => None,
            Self::Encrypted { content, .. } => Self::from(content).into_units(),
        }
    }

    /// Returns whether the command has chunks in place of stripes.
    pub(super) fn has_copies(&self) -> bool {
        let units = match self {
            Self::Whole { units, .. } | Self::Finish { last: units, .. } => units,
            Self::Encrypted { content, .. } => match content {
                EncryptedContent::Whole { units, .. } => units,
                EncryptedContent::Finish { last, .. } => last,
                EncryptedContent::Parts { .. } => return false,
            },
            Self::Share(_) | Self::Parts { .. } => return false,
        };
        matches!(units, WrittenUnits::Copies(..))
    }
}
