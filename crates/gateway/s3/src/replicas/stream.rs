//! Streams the content of a long version that is replicated to another store.
//!
//! The receiver cannot compare the content with its ETag, which need not be an MD5. So the sender
//! computes a CRC-32C while it reads, and appends that in base64. The receiver's stream fails at
//! its end if the checksum differs, and the version is then not committed.

use bytes::Bytes;
use futures_util::stream::try_unfold;
use futures_util::{StreamExt, TryStreamExt};
use s3_wire::checksum::{Algorithm, Hasher};

use crate::model::Body;

/// The length of the checksum behind the content.
pub const CHECKSUM_BYTES: usize = 8;

/// Returns the content, followed by its checksum.
pub fn with_checksum(content: Body) -> Body {
    let start = Some((content, Hasher::new(Algorithm::Crc32c)));
    let frames = try_unfold(start, |state| async move {
        let Some((mut content, mut hasher)) = state else {
            return Ok::<_, String>(None);
        };
        let Some(frame) = content.try_next().await? else {
            return Ok(Some((Bytes::from(hasher.finish().to_string()), None)));
        };
        hasher.update(&frame);
        Ok(Some((frame, Some((content, hasher)))))
    });
    frames.boxed()
}

/// Reads a body in sections of known lengths.
pub struct SectionReader {
    body: Body,
    /// Bytes that were received and not returned yet.
    buffered: Bytes,
}

impl SectionReader {
    /// Starts at the beginning of a body.
    pub fn new(body: Body) -> Self {
        let buffered = Bytes::new();
        Self { body, buffered }
    }

    /// Returns the next `length` bytes.
    pub async fn read(&mut self, length: usize) -> Result<Vec<u8>, String> {
        let mut bytes = Vec::with_capacity(length);
        while bytes.len() < length {
            let missing_bytes = length - bytes.len();
            bytes.extend_from_slice(&self.next_frame(missing_bytes as u64).await?);
        }
        Ok(bytes)
    }

    /// Returns the next `length` bytes as a stream, which fails unless their checksum follows.
    pub fn into_checked(self, length: u64) -> Body {
        let start = (self, Hasher::new(Algorithm::Crc32c), length);
        let frames = try_unfold(
            start,
            |(mut sections, mut hasher, remaining_bytes)| async move {
                if remaining_bytes == 0 {
                    sections.finish(hasher).await?;
                    return Ok::<_, String>(None);
                }
                let frame = sections.next_frame(remaining_bytes).await?;
                hasher.update(&frame);
                let remaining_bytes = remaining_bytes - frame.len() as u64;
                Ok(Some((frame, (sections, hasher, remaining_bytes))))
            },
        );
        frames.boxed()
    }

    async fn finish(mut self, hasher: Hasher) -> Result<(), String> {
        let expected = hasher.finish().to_string().into_bytes();
        if self.read(CHECKSUM_BYTES).await? != expected {
            return Err("the content of the replica does not match its checksum".into());
        }
        // Reading to the end also keeps the connection usable for the next request.
        if self.next_frame(1).await.is_ok() {
            return Err("the content of the replica is longer than announced".into());
        }
        Ok(())
    }

    /// Returns at least one byte, and at most `limit` bytes.
    async fn next_frame(&mut self, limit: u64) -> Result<Bytes, String> {
        while self.buffered.is_empty() {
            let frame = self.body.try_next().await?;
            self.buffered = frame.ok_or("the replica is shorter than announced")?;
        }
        let length = limit.min(self.buffered.len() as u64);
        Ok(self.buffered.split_to(length as usize))
    }
}
