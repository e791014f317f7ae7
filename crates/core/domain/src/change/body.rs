//! The content that a change gives to a version or a part. It is called a *body*: a list of
//! references to chunks or stripes, in sections called *extents*. A long body is under construction
//! while earlier commands add its extents. The *envelope* of an encrypted body says how to derive
//! its key.

use serde::{Deserialize, Serialize};

use super::WrittenUnits;
use crate::compression::{Compressed, Encoding};
use crate::encryption::Envelope;
use crate::moving::NewRemoteBody;
use crate::{ClassId, LogPosition, packets};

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
        /// The chunks or stripes that follow its last extent.
        last: WrittenUnits,
    },
    /// The body of another version, which must still exist.
    Share(LogPosition),
    /// Parts of an upload. This ends the upload.
    Parts {
        /// The id of the upload.
        upload: LogPosition,
        /// The numbers and bodies of the parts, in order. The change is refused if a part has been
        /// replaced since the gateway read it.
        parts: Vec<(u16, LogPosition)>,
    },
    /// A body that the gateway has encrypted. The size in its change is that of the plaintext.
    Encrypted {
        /// How to decrypt the body. For a multipart body, it only gives the kind of encryption, and
        /// each part has its own envelope.
        envelope: Box<Envelope>,
        /// The ciphertext.
        content: EncryptedContent,
    },
    /// A body that the gateway has compressed. The size in its change is the original one.
    Compressed {
        /// Its format and its lengths.
        compressed: Box<Compressed>,
        /// How to decrypt it, if it was encrypted after its compression.
        envelope: Option<Box<Envelope>>,
        /// The stored bytes. This is never `EncryptedContent::Parts`, because each part is
        /// compressed separately when it is uploaded.
        content: EncryptedContent,
    },
    /// A body whose bytes are still at the source of its bucket's [move](crate::moving).
    Remote(Box<NewRemoteBody>),
}

/// The content of [`NewBody::Encrypted`] and [`NewBody::Compressed`]. It is a separate type from
/// [`NewBody`], because a recursive type could be nested until decoding it overflows the stack.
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
    /// Wraps the body in `NewBody::Encrypted`, if there is an `envelope`. `NewBody::Share` is left
    /// as it is, because the existing body already has its envelope.
    pub fn in_envelope(self, envelope: Option<Envelope>) -> Self {
        self.encoded(Encoding {
            compressed: None,
            envelope,
        })
    }

    /// Wraps the body to record how the gateway has compressed or encrypted it. `NewBody::Share` is
    /// left as it is, because the encoding of the existing body is already recorded.
    pub fn encoded(self, encoding: Encoding) -> Self {
        let content = match self {
            Self::Whole { class, units } => EncryptedContent::Whole { class, units },
            Self::Finish { body, last } => EncryptedContent::Finish { body, last },
            Self::Parts { upload, parts } => EncryptedContent::Parts { upload, parts },
            Self::Share(_) | Self::Encrypted { .. } | Self::Compressed { .. } | Self::Remote(_) => {
                return self;
            }
        };
        match (
            encoding.compressed.map(Box::new),
            encoding.envelope.map(Box::new),
        ) {
            (None, None) => content.into(),
            (None, Some(envelope)) => Self::Encrypted { envelope, content },
            (Some(compressed), envelope) => Self::Compressed {
                compressed,
                envelope,
                content,
            },
        }
    }

    /// Returns the envelope, if the gateway has encrypted the body.
    pub fn envelope(&self) -> Option<&Envelope> {
        match self {
            Self::Encrypted { envelope, .. } => Some(envelope),
            Self::Compressed { envelope, .. } => envelope.as_deref(),
            Self::Remote(remote) => remote.envelope.as_ref(),
            _ => None,
        }
    }

    /// Returns the length that the chunks or stripes must have if clients see `size` bytes.
    pub fn stored_bytes(&self, size: u64) -> u64 {
        let plain = match self {
            Self::Compressed { compressed, .. } => compressed.length.0,
            _ => size,
        };
        self.envelope()
            .map_or(plain, |_| packets::stored_length(plain))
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
            }
            | Self::Compressed {
                content: EncryptedContent::Finish { body, .. },
                ..
            } => Some(*body),
            _ => None,
        }
    }

    /// Returns the chunks or stripes in the command. `None` if it names existing content instead.
    pub fn into_units(self) -> Option<WrittenUnits> {
        match self {
            Self::Whole { units, .. } => Some(units),
            Self::Finish { last, .. } => Some(last),
            Self::Share(_) | Self::Parts { .. } | Self::Remote(_) => None,
            Self::Encrypted { content, .. } | Self::Compressed { content, .. } => {
                Self::from(content).into_units()
            }
        }
    }

    /// Returns whether the command has full copies that were written because stripes could not be.
    pub fn has_copies(&self) -> bool {
        let units = match self {
            Self::Whole { units, .. } | Self::Finish { last: units, .. } => units,
            Self::Encrypted { content, .. } | Self::Compressed { content, .. } => match content {
                EncryptedContent::Whole { units, .. } => units,
                EncryptedContent::Finish { last, .. } => last,
                EncryptedContent::Parts { .. } => return false,
            },
            Self::Share(_) | Self::Parts { .. } | Self::Remote(_) => return false,
        };
        matches!(units, WrittenUnits::Copies(..))
    }
}
