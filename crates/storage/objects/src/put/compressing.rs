//! Decides which uploads may be compressed, and connects them with [`crate::compression`].

use bytes::Bytes;
use domain::chunking::ChunkMode;
use domain::compression::CompressionMode;
use domain::{BucketName, packets};
use futures_util::stream::BoxStream;

use super::{Api, BodyRequest, Upload};
use crate::compression::{Cuts, Probed, SHORT_BYTES, probe};
use crate::error::{BodyError, ObjectError};
use crate::incoming::{Frames, Incoming};
use crate::service::Objects;

/// Longer uploads are not compressed. This is the largest put or part of Amazon S3, and it keeps
/// the table of offsets at the end of a compressed upload below 320 KiB.
const MAX_BYTES: u64 = 5 << 30;

impl Objects {
    /// Returns the length of a new body if the settings allow its compression.
    pub(crate) async fn compressible_length(
        &self,
        request: &BodyRequest,
    ) -> Result<Option<u64>, ObjectError> {
        // Two kinds of upload are not compressed. In the native API, compression would change the
        // ETag, which comes from the chunks. With content-defined chunking it would defeat
        // deduplication, because an insertion changes all compressed bytes after it.
        let chunk_mode = request.chunk_mode.unwrap_or(self.settings().chunk_mode);
        let length = request.length.unwrap_or(0);
        let is_suitable = request.api == Api::S3
            && chunk_mode == ChunkMode::Fixed
            && (SHORT_BYTES + 1..=MAX_BYTES).contains(&length);
        if !is_suitable {
            return Ok(None);
        }

        // If the cached setting is outdated, reload the KMS keys, because the compression settings
        // are read together with them.
        let mut mode = self.known_compression(&request.bucket);
        if mode.is_none() && self.settings().keys.is_some() {
            self.keyring(false).await?;
            let known = self.inner.keys.lock();
            mode = known
                .as_ref()
                .map(|known| known.compression.mode(&request.bucket));
        }
        let is_allowed = mode
            .unwrap_or_default()
            .allows(request.encryption.is_some());
        Ok(is_allowed.then_some(length))
    }

    /// Returns the frames that an upload of `body` would store, each in one buffer, and then their
    /// table. Returns `None` if it would store the body unchanged.
    pub(crate) async fn compress_on_trial<'b>(
        &self,
        body: Frames<'b>,
        length: u64,
    ) -> Result<Option<BoxStream<'b, Result<Bytes, BodyError>>>, ObjectError> {
        let inner = &self.inner;
        let body = Incoming::new(body, inner.settings.stall_timeout, inner.memory.clone());
        let probed = probe(body, length, Cuts::Anywhere, &inner.frame_memory);
        Ok(match probed.await? {
            Probed::Unchanged(_) => None,
            Probed::Compressed(frames, _) => Some(frames),
        })
    }

    /// Returns the setting for a bucket, unless the configuration has changed since it was read.
    fn known_compression(&self, bucket: &BucketName) -> Option<CompressionMode> {
        let newest = self.newest_keys();
        let known = self.inner.keys.lock();
        let known = known.as_ref()?;
        let is_current = known.is_current((newest.generation, newest.revision));
        is_current.then(|| known.compression.mode(bucket))
    }
}

impl Upload<'_> {
    /// Returns the bytes to store for a body of `length` bytes: the compressed bytes if the body
    /// shrinks, and otherwise the body itself.
    pub(super) async fn try_to_compress<'b>(
        &mut self,
        body: Frames<'b>,
        length: u64,
        is_encrypted: bool,
    ) -> Result<BoxStream<'b, Result<Bytes, BodyError>>, ObjectError> {
        let inner = &self.objects.inner;
        let body = Incoming::new(body, inner.settings.stall_timeout, inner.memory.clone());
        // Ciphertext is never shared. A table by itself makes a cheap chunk, but a costly stripe.
        let cuts = match self.scheme {
            _ if is_encrypted => Cuts::Anywhere,
            Some(_) => Cuts::Sections,
            None => Cuts::SectionsAndTable,
        };
        match probe(body, length, cuts, &inner.frame_memory).await? {
            Probed::Unchanged(bytes) => Ok(bytes),
            Probed::Compressed(frames, longest) => {
                self.original_bytes = Some(length);
                // The hash of the original bytes must not become the id of a compressed chunk.
                self.hash = None;
                self.announced = Some(if is_encrypted {
                    packets::stored_length(longest.0)
                } else {
                    longest.0
                });
                Ok(frames)
            }
        }
    }
}
