//! Writes the objects of a restore point into a bucket of a running store, with their headers, user
//! metadata, tags and encryption.
//!
//! **Guarantees:** an encrypted object is stored with the same kind of encryption and the same key,
//! or not at all. An object is stored only if all of its content was verified. Unless objects may
//! be replaced, each write has `If-None-Match`, so it cannot overwrite what a client has just put.
//!
//! **Cost:** the content passes through memory in parts, which share the limit of one `Uploader`.

use std::io::{self, Read};

use anyhow::{Result, bail, ensure};
use bytes::{Buf, Bytes};
use client::ErrorCode;
use domain::ObjectKey;
use domain::encryption::Encryption;
use domain::record::ObjectRow;
use domain::version::VersionRow;
use futures_util::future::join;
use http::{HeaderMap, HeaderValue, StatusCode, header};
use membership::settings::is_loopback;
use offsite::UnreadableObject;
use tokio::sync::mpsc;
use transfer::TransferError;
use transfer::files::{Description, Likeness, Store, Uploader};
use transfer::remote::Remote;

use super::source::{PointReader, SaveOutcome, SkippedObject, to_skipped_object};
use crate::confirmation::{Ask, Loss};
use crate::objects::api::provide_bucket;
use crate::objects::target::RemotePath;
use crate::output::progress::Progress;
use crate::remotes::own_store;
use crate::session::Session;

/// A bucket that receives objects.
pub(super) struct BucketWriter {
    pub path: RemotePath,
    store: Remote,
    uploader: Uploader,
    /// Whether the connection to the store can carry the key of an object with SSE-C.
    is_secure_connection: bool,
    may_replace: bool,
}

/// The content of an object on its way from the backup to an upload. It ends only with an explicit
/// `None`, so that an error after the last byte still prevents the object.
struct Content {
    blocks: mpsc::Receiver<Option<Bytes>>,
    block: Bytes,
    is_complete: bool,
}

/// The upload has failed, and needs no more content.
#[derive(Debug, thiserror::Error)]
#[error("the upload has ended")]
struct UploadEnded;

impl BucketWriter {
    /// Finds the store and its access key, without contacting it.
    pub fn new(session: &Session<'_>, path: RemotePath, may_replace: bool) -> Result<Self> {
        let store = own_store(session)?;
        Ok(Self {
            path,
            uploader: Uploader::new(store.clone(), |_| {}),
            store,
            is_secure_connection: session.scheme() == "https" || is_loopback(&session.gateway()?.0),
            may_replace,
        })
    }

    /// Says in which store objects may be replaced, and creates the bucket if it is missing.
    pub async fn prepare(&self, session: &Session<'_>, progress: &Progress) -> Result<()> {
        // Clear the line of the progress, which would otherwise run into a question.
        progress.clone().only_on_terminal().show("");
        if self.may_replace {
            let what = format!("replace what differs from the backup in {}", self.path);
            Loss::of(what).confirm(session, Ask::IfWarned)?;
        }
        let store = Store::S3(self.store.clone());
        provide_bucket(&store, &self.path.bucket, Ask::IfPromptIsVisible).await?;
        Ok(())
    }

    /// Stores a version under `key`, unless the bucket already has an equal object there.
    pub async fn save(
        &self,
        source: &PointReader,
        row: &VersionRow,
        key: &[u8],
    ) -> Result<SaveOutcome> {
        let object = &row.object;
        if key.is_empty() && object.size == 0 {
            // This object only marks the folder, whose place the whole bucket takes.
            return Ok(SaveOutcome::Equal);
        }
        let Some(key) = std::str::from_utf8(key).ok().filter(|key| !key.is_empty()) else {
            let why = "its new key would be empty or not UTF-8; get it alone, and name a key";
            bail!(SkippedObject(why.into()));
        };
        ObjectKey::parse(key.as_bytes()).map_err(|error| SkippedObject(error.to_string()))?;
        let encryption = self.encryption(source, object)?;
        let is_encrypted = encryption.is_some();
        let attributes = s3::store::attributes_of(row)
            .map_err(|error| SkippedObject(error.message.to_string()))?;
        let description = Description::of(object, &attributes.headers, attributes.tags, encryption)
            .map_err(to_skipped_object)?;

        match self.compare(source, object, &description, key).await? {
            Likeness::Equal => return Ok(SaveOutcome::Equal),
            Likeness::Different(what) if !self.may_replace => bail!(SkippedObject(format!(
                "{}/{key} exists, and differs in its {what}; --force replaces it",
                self.path.bucket
            ))),
            _ => {}
        }
        let mut headers = description.put_headers().map_err(to_skipped_object)?;
        if !self.may_replace {
            headers.insert(header::IF_NONE_MATCH, HeaderValue::from_static("*"));
        }
        let Err(error) = self.upload(source, object, key, headers).await? else {
            return Ok(SaveOutcome::Written);
        };

        if error.is_failed_precondition() {
            // A client was faster, or an earlier attempt has succeeded and its response was lost.
            let likeness = self.compare(source, object, &description, key).await?;
            ensure!(
                likeness == Likeness::Equal,
                SkippedObject(format!(
                    "{}/{key} exists; --force replaces it",
                    self.path.bucket
                ))
            );
            return Ok(SaveOutcome::Equal);
        }
        // The store refuses a missing KMS key as invalid. For a disabled KMS key and for blocked
        // SSE-C, it denies the access.
        let is_denied = matches!(
            &error,
            TransferError::Refused {
                code: ErrorCode::AccessDenied,
                ..
            }
        );
        if error.status() == Some(StatusCode::BAD_REQUEST) || (is_encrypted && is_denied) {
            return Err(to_skipped_object(error));
        }
        Err(error.into())
    }

    /// Returns the encryption that the copy of an object must get.
    fn encryption(&self, source: &PointReader, object: &ObjectRow) -> Result<Option<Encryption>> {
        let Some(envelope) = source.catalog.envelope(object)? else {
            return Ok(None);
        };
        let encryption = source.keys.encryption(&envelope);
        let encryption = encryption.map_err(UnreadableObject::MissingKey)?;
        ensure!(
            self.is_secure_connection || !matches!(encryption, Encryption::Client(_)),
            SkippedObject(
                "it has SSE-C, whose key is only sent over HTTPS or to this machine".into()
            )
        );
        Ok(Some(encryption))
    }

    /// Compares an object with the one in the bucket, by content if their ETags cannot tell. An
    /// object that may be replaced is always read, because the store may have lost its content.
    async fn compare(
        &self,
        source: &PointReader,
        object: &ObjectRow,
        description: &Description,
        key: &str,
    ) -> Result<Likeness> {
        let bucket = &self.path.bucket;
        let likeness = description.compare(&self.store, bucket, key).await?;
        let etag = match &likeness {
            Likeness::Undecided { etag } => etag.as_str(),
            Likeness::Equal if self.may_replace => "*",
            _ => return Ok(likeness),
        };
        let stored_digest = match description.digest_in(&self.store, bucket, key, etag).await {
            // A client has replaced or deleted the object since the comparison above, or the object
            // is unreadable and may be replaced.
            Err(error)
                if self.may_replace
                    || error.is_failed_precondition()
                    || error.status() == Some(StatusCode::NOT_FOUND) =>
            {
                None
            }
            stored_digest => Some(stored_digest?),
        };
        if stored_digest.is_some() && stored_digest == Some(source.digest(object).await?) {
            return Ok(Likeness::Equal);
        }
        Ok(Likeness::Different("content".into()))
    }

    /// Uploads an object. The outer error comes from the backup, and the inner one from the store.
    async fn upload(
        &self,
        source: &PointReader,
        object: &ObjectRow,
        key: &str,
        headers: HeaderMap,
    ) -> Result<Result<(), TransferError>> {
        let part_bytes = source.catalog.first_part_bytes(object)?;
        let (sender, blocks) = mpsc::channel(1);
        let content = Content {
            blocks,
            block: Bytes::new(),
            is_complete: false,
        };
        // This future owns the sender, so that its failure ends the upload.
        let reading = async move {
            let send = async |block: Bytes| send_block(&sender, Some(block)).await;
            source.read(object, send).await?;
            send_block(&sender, None).await
        };
        let storing = self.uploader.put_with_part_size(
            &self.path.bucket,
            key,
            headers,
            Box::new(content),
            object.size,
            part_bytes,
        );
        match join(reading, storing).await {
            (Err(error), _) if !error.is::<UploadEnded>() => Err(error),
            (_, stored) => Ok(stored.map(drop)),
        }
    }
}

async fn send_block(sender: &mpsc::Sender<Option<Bytes>>, block: Option<Bytes>) -> Result<()> {
    sender.send(block).await.map_err(|_| UploadEnded.into())
}

impl Read for Content {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.block.is_empty() && !self.is_complete {
            match self.blocks.blocking_recv() {
                Some(Some(block)) => self.block = block,
                Some(None) => self.is_complete = true,
                None => return Err(io::Error::other("the backup could not be read")),
            }
        }
        let count = buffer.len().min(self.block.len());
        self.block.copy_to_slice(&mut buffer[..count]);
        Ok(count)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn content_without_its_end_is_an_error() {
        for has_end in [true, false] {
            let (sender, blocks) = mpsc::channel(4);
            for block in ["ab", "", "c"] {
                sender.try_send(Some(Bytes::from(block))).unwrap();
            }
            if has_end {
                sender.try_send(None).unwrap();
            }
            drop(sender);
            let mut content = Content {
                blocks,
                block: Bytes::new(),
                is_complete: false,
            };
            let mut bytes = Vec::new();
            assert_eq!(content.read_to_end(&mut bytes).is_ok(), has_end);
            assert_eq!(bytes, b"abc");
        }
    }
}
