//! Reassembles the content of an object from the chunks in a backup target.
//!
//! The *body* of an object is a list of chunks or of stripes, or, after a multipart upload, a list
//! of other bodies. A target has the data shards of each stripe, which are the plain bytes followed
//! by padding. So no erasure code has to be decoded here.
//!
//! **Guarantee:** each chunk is compared with its SHA-256 before any of its bytes is written, and a
//! read succeeds only if it has written exactly the size of the object.

use anyhow::{Context as _, Result, bail, ensure};
use bytes::Bytes;
use domain::encryption::Envelope;
use domain::located::LocatedExtent;
use domain::record::{BodyKind, BodyRow, ObjectRow};
use domain::{ChunkId, LogPosition};
use fsck::{DamagedFrame, Decompressor, Decryptor, ParentKeys};
use meta::query;

use super::Catalog;
use crate::packs::keep_verified;

/// Why one object cannot be read. Other objects of the restore point may still be readable.
#[derive(Debug, thiserror::Error)]
pub enum UnreadableObject {
    /// The target lacks a chunk of the object, or has only damaged copies of it.
    #[error("its chunk {0} is missing or damaged in the target")]
    Lost(ChunkId),
    /// The object has server-side encryption, and the caller has not supplied the key that the
    /// string describes.
    #[error("it is encrypted, and {0}")]
    MissingKey(String),
    /// The object is compressed, and cannot be decoded.
    #[error("{0}")]
    Undecodable(DamagedFrame),
    /// The store had not fetched the object yet from the store from which its bucket moves in.
    #[error("its bytes were only at the source of a move; choose a later point with --at")]
    Remote,
}

impl Catalog {
    /// Returns how an object is encrypted, if it is.
    pub fn envelope(&self, object: &ObjectRow) -> Result<Option<Envelope>> {
        Ok(query::envelope(&self.tables, object.body)?)
    }

    /// Returns the length of the first part of a multipart object, and otherwise its whole length.
    pub fn first_part_bytes(&self, object: &ObjectRow) -> Result<u64> {
        let body = query::body(&self.tables, object.body)?;
        let has_parts = |body: &BodyRow| matches!(body.kind, BodyKind::Parts | BodyKind::Remote(_));
        let Some(body) = body.filter(has_parts) else {
            return Ok(object.size);
        };
        let parts = query::parts_of_body(&self.tables, object.body, &body)?;
        Ok(parts.first().map_or(object.size, |part| part.size))
    }

    /// Passes the content of an object to `out`, with one chunk in memory at a time. The error is
    /// an [`UnreadableObject`] if it concerns only this object.
    pub async fn read(
        &self,
        object: &ObjectRow,
        keys: ParentKeys<'_>,
        mut out: impl AsyncFnMut(Bytes) -> Result<()>,
        progress: &dyn Fn(u64),
    ) -> Result<()> {
        let mut written = 0;
        let mut write = async |bytes: Bytes| {
            written += bytes.len() as u64;
            progress(bytes.len() as u64);
            out(bytes).await
        };

        // The next body is at the end of this stack.
        let mut bodies = vec![object.body];
        while let Some(id) = bodies.pop() {
            let body = query::body(&self.tables, id)?;
            let body = body.with_context(|| format!("the metadata lacks the body {id}"))?;
            match body.kind {
                BodyKind::Parts => {
                    let parts = query::parts_of_body(&self.tables, id, &body)?;
                    bodies.extend(parts.iter().rev().map(|part| part.body));
                }
                BodyKind::Remote(_) => bail!(UnreadableObject::Remote),
                BodyKind::Chunks | BodyKind::Stripes(_) => {
                    self.read_body(id, body.extents, keys, &mut write).await?;
                }
            }
        }
        ensure!(
            written == object.size,
            "its chunks have {written} bytes, but its metadata says {}",
            object.size
        );
        Ok(())
    }

    /// Reads a body that consists of chunks or stripes. Compression and encryption start anew in
    /// each such body, so each one gets its own decoders.
    async fn read_body(
        &self,
        id: LogPosition,
        extents: u32,
        keys: ParentKeys<'_>,
        write: &mut impl AsyncFnMut(Bytes) -> Result<()>,
    ) -> Result<()> {
        let encoding = query::encoding(&self.tables, id)?;
        let mut decompressor = Decompressor::new(encoding.compressed);
        let mut decryptor = match encoding.envelope {
            Some(envelope) => {
                let parent = keys(&envelope).map_err(UnreadableObject::MissingKey)?;
                Some(Decryptor::new(&parent, &envelope.salt))
            }
            None => None,
        };
        let mut decrypt = |stored: Bytes, is_last| match &mut decryptor {
            Some(decryptor) => decryptor
                .push(&stored, is_last)
                .map(Bytes::from)
                .context("its content does not match its encryption key"),
            None => Ok(stored),
        };

        let layout = query::layout(&self.tables)?;
        for index in 0..extents {
            let extent = query::extent(&self.tables, &layout, id, index)?;
            let extent = extent.with_context(|| format!("the body {id} lacks extent {index}"))?;
            for (chunk, length) in data_chunks(extent) {
                let read = keep_verified(self.packs.read(&[chunk]).await?).await.pop();
                let (_, mut stored) = read.ok_or(UnreadableObject::Lost(chunk))?;
                stored.truncate(length as usize);
                decompress(&mut decompressor, decrypt(stored, false)?, write).await?;
            }
        }
        // Flush the decryptor, which still holds the last block of an encrypted body if that block
        // is short.
        decompress(&mut decompressor, decrypt(Bytes::new(), true)?, write).await?;
        Ok(decompressor
            .finish()
            .map_err(UnreadableObject::Undecodable)?)
    }
}

/// Decompresses and writes all compressed frames that `decrypted` completes.
async fn decompress(
    decompressor: &mut Decompressor,
    decrypted: Bytes,
    write: &mut impl AsyncFnMut(Bytes) -> Result<()>,
) -> Result<()> {
    decompressor.push(&decrypted);
    while let Some(original) = decompressor.pop().map_err(UnreadableObject::Undecodable)? {
        write(original.into()).await?;
    }
    Ok(())
}

/// Returns the chunks or data shards of an extent (one piece of a body's list) in order, each with
/// its length without padding.
fn data_chunks(extent: LocatedExtent) -> Vec<(ChunkId, u32)> {
    let mut chunk_lengths = Vec::new();
    match extent {
        LocatedExtent::Chunks(chunks) => {
            chunk_lengths.extend(
                chunks
                    .iter()
                    .map(|located| (located.chunk.id, located.chunk.length)),
            );
        }
        LocatedExtent::Stripes(stripes) => {
            for located in stripes {
                let mut remaining_bytes = located.stripe.length;
                for shard in located.shards.iter().take(located.scheme.data()) {
                    let length = remaining_bytes.min(located.shard_bytes);
                    remaining_bytes -= length;
                    chunk_lengths.extend((length > 0).then_some((shard.id, length)));
                }
            }
        }
    }
    chunk_lengths
}
