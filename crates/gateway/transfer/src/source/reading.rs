//! A running download of an *original*, a version in the source of a move.

use bytes::Bytes;
use client::Download;
use domain::moving::SourceError;
use futures_util::stream::BoxStream;
use futures_util::{StreamExt, stream};
use http::HeaderMap;

use super::proof::{Digest, Digester};
use super::{SourceResult, failure};
use crate::remote::Remote;

/// A download that yields exactly the requested number of bytes, or fails.
pub struct Reading {
    remote: Remote,
    download: Download,
    left_bytes: u64,
}

impl Reading {
    pub(super) fn new(remote: Remote, download: Download, length: u64) -> Self {
        Self {
            remote,
            download,
            left_bytes: length,
        }
    }

    /// Returns the headers of the response.
    pub fn headers(&self) -> &HeaderMap {
        &self.download.headers
    }

    /// Returns the next bytes, or `None` at the end.
    pub async fn next_frame(&mut self) -> SourceResult<Option<Bytes>> {
        let frame = self.download.next().await;
        let frame = frame.map_err(|error| failure(&self.remote.failed(error)))?;
        let left_bytes = match &frame {
            Some(frame) => self.left_bytes.checked_sub(frame.len() as u64),
            None => (self.left_bytes == 0).then_some(0),
        };
        self.left_bytes = left_bytes.ok_or_else(wrong_length)?;
        Ok(frame)
    }

    /// Reads to the end, and returns the digest of the bytes.
    pub async fn digest(mut self, mut digester: Digester) -> SourceResult<Digest> {
        while let Some(frame) = self.next_frame().await? {
            digester.add(&frame).await;
        }
        Ok(digester.finish().await)
    }

    /// Returns the bytes as a stream, which fails with [`SourceError::Corrupt`] unless `accept`
    /// agrees to their digest. The last frame follows that decision, so no consumer can get all
    /// bytes of a content that was not accepted.
    pub fn checked<'a>(
        self,
        digester: Digester,
        accept: Box<dyn FnOnce(Digest) -> bool + Send + 'a>,
    ) -> BoxStream<'a, SourceResult<Bytes>> {
        let frames = stream::try_unfold(Some((self, digester, accept)), |state| async move {
            let Some((mut reading, mut digester, accept)) = state else {
                return Ok(None);
            };
            let frame = reading.next_frame().await?.ok_or_else(wrong_length)?;
            digester.add(&frame).await;
            if reading.left_bytes > 0 {
                return Ok(Some((frame, Some((reading, digester, accept)))));
            }

            let digest = reading.digest(digester).await?;
            if accept(digest) {
                Ok(Some((frame, None)))
            } else {
                Err(SourceError::Corrupt)
            }
        });
        frames.boxed()
    }
}

fn wrong_length() -> SourceError {
    SourceError::Unreachable("its response has another length than it has announced".into())
}
