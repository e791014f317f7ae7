//! Encrypted bodies. A *body* is the stored content of an object version or a part, and its
//! *envelope* names the key from which its own key is derived.
//!
//! The state machine has no encryption keys, so it only enforces these rules, for both S3 and the
//! native API:
//!
//! - A bucket with default encryption accepts no plaintext version or part.
//! - The KMS key in a body's envelope must exist, so restored metadata never has a body without its
//!   key.
//! - A gateway from before encryption was introduced gets no lease, and so cannot serve requests.
//!   It would send ciphertext to clients.
//!
//! Like the Object Lock configuration, the default encryption is copied from the JSON of a bucket's
//! settings to a separate row.

use domain::change::{EncryptedContent, NewBody, Refusal};
use domain::compression::Encoding;
use domain::encryption::{BucketEncryption, Envelope, Parent, key_path};
use domain::level::{COMPRESSION_LEVEL, ENCRYPTION_LEVEL};
use domain::{BucketName, LogPosition};

use crate::bucket_settings::encryption_in;
use crate::command::Reply;
use crate::compression::encoding;
use crate::keys;
use crate::machine::{self, CommandError, Machine};
use crate::tables::{StorageError, Table, Tables};

/// Returns the envelope of a body, if it is encrypted.
pub fn envelope(tables: &dyn Tables, body: LogPosition) -> Result<Option<Envelope>, StorageError> {
    Ok(encoding(tables, body)?.envelope)
}

/// Returns the default encryption of a bucket, if it has one.
pub fn bucket_encryption(
    tables: &dyn Tables,
    bucket: &BucketName,
) -> Result<Option<BucketEncryption>, StorageError> {
    machine::get(tables, Table::Settings, &keys::bucket_encryption(bucket))
}

impl Machine<'_> {
    /// Copies the default encryption from the new settings of a bucket. Empty settings remove it.
    pub(crate) fn set_encryption(
        &mut self,
        bucket: &BucketName,
        attributes: &[u8],
    ) -> Result<(), CommandError> {
        if !self.has_level(ENCRYPTION_LEVEL)? {
            return Ok(());
        }
        let wanted = encryption_in(attributes);
        if wanted == bucket_encryption(&*self.tables, bucket)? {
            return Ok(());
        }
        let key = keys::bucket_encryption(bucket);
        match wanted {
            Some(wanted) => self.put(Table::Settings, &key, &wanted)?,
            None => self.delete(Table::Settings, &key)?,
        }
        // Raise the revision of the keys and the configuration, which gateways watch. They then
        // drop their cached bucket settings, and stop writing plaintext.
        self.keys_changed().map(drop)
    }

    /// Checks that `body` may be written to `bucket`.
    pub(crate) fn check_encryption(
        &mut self,
        bucket: &BucketName,
        body: &NewBody,
    ) -> Result<(), CommandError> {
        // Gateways that cannot decompress must get no lease. Enabling compression has already
        // recorded that, but a restore of the metadata can undo it while a gateway is still
        // compressing. So record it again.
        if matches!(body, NewBody::Compressed { .. })
            && matches!(self.require_gateways(COMPRESSION_LEVEL)?, Reply::Refused(_))
        {
            return Err(Refusal::Changed.into());
        }
        if let Some(envelope) = body.envelope() {
            return self.check_envelope(envelope);
        }
        let is_plain = match body {
            _ if bucket_encryption(&*self.tables, bucket)?.is_none() => return Ok(()),
            NewBody::Share(id) => {
                self.body(*id)?.is_some() && envelope(&*self.tables, *id)?.is_none()
            }
            _ => true,
        };
        if is_plain {
            return Err(Refusal::NotEncrypted.into());
        }
        Ok(())
    }

    /// Checks that the KMS key of a new body exists, and that all gateways can decrypt.
    pub(crate) fn check_envelope(&mut self, envelope: &Envelope) -> Result<(), CommandError> {
        if let Parent::Named { name, version, .. } = &envelope.parent {
            let path = key_path(name, *version);
            if self.tables.get(Table::Config, path.as_bytes())?.is_none() {
                let why = format!("the metadata have no key {path}; try again");
                return Err(Refusal::CannotEncrypt { why }.into());
            }
        }
        match self.require_gateways(ENCRYPTION_LEVEL)? {
            Reply::Refused(why) => Err(Refusal::CannotEncrypt { why }.into()),
            _ => Ok(()),
        }
    }

    /// Writes the body of a version or a part with `complete`. If the body is encrypted or
    /// compressed, also writes its *encoding*, the row that says how. `size` is the length that
    /// clients see.
    pub(crate) fn with_encoding(
        &mut self,
        body: &NewBody,
        size: u64,
        complete: impl FnOnce(&mut Self, &NewBody) -> Result<LogPosition, CommandError>,
    ) -> Result<LogPosition, CommandError> {
        let (compressed, content) = match body {
            NewBody::Encrypted { content, .. } => (None, content),
            NewBody::Compressed {
                compressed,
                content,
                ..
            } => (Some(**compressed), content),
            _ => return complete(self, body),
        };
        let has_parts = matches!(content, EncryptedContent::Parts { .. });

        // The lengths must agree from layer to layer: the input of the compression is the object,
        // and its output is the input of the encryption.
        let mut length = size;
        if let Some(compressed) = compressed {
            if has_parts {
                return Err(Refusal::BodyKind { body: self.at }.into());
            }
            self.check_length(compressed.original_bytes, length)?;
            length = compressed.length.0;
            self.check_size(length)?;
        }
        let envelope = body.envelope().cloned();
        if let Some(envelope) = &envelope {
            self.check_length(envelope.plain_bytes, length)?;
        }

        let id = complete(self, &content.clone().into())?;
        // The encoding of a list of parts depends on those parts, so `join_parts` has written it.
        if !has_parts {
            self.put_encoding(
                id,
                Encoding {
                    compressed,
                    envelope,
                },
            )?;
        }
        Ok(id)
    }

    fn check_length(&self, found: u64, said: u64) -> Result<(), CommandError> {
        if found == said {
            return Ok(());
        }
        let body = self.at;
        Err(Refusal::BodyDiffers { body, found, said }.into())
    }
}
