//! Reads a request body that has a maximum length into memory.

use axum::body::Body;
use bytes::Bytes;
use futures_util::TryStreamExt;

/// Maximum length of a block. It is that of a read from a client without credentials.
const BLOCK_BYTES: usize = 8 << 10;

/// The bytes of a body so far. They are kept in small blocks, because many growing buffers would
/// leave freed memory in each size class of the allocator, several times their own length.
#[derive(Default)]
pub struct Blocks {
    blocks: Vec<Vec<u8>>,
    length: usize,
}

impl Blocks {
    /// Appends `bytes`. Returns `None` if the length would exceed `max_bytes`.
    pub fn push(&mut self, bytes: &[u8], max_bytes: usize) -> Option<()> {
        self.length = Some(self.length + bytes.len()).filter(|length| *length <= max_bytes)?;
        for piece in bytes.chunks(BLOCK_BYTES) {
            match self.blocks.last_mut() {
                Some(last) if last.len() + piece.len() <= BLOCK_BYTES => last.extend(piece),
                _ => self.blocks.push(piece.to_vec()),
            }
        }
        Some(())
    }

    /// Returns all bytes in one buffer.
    pub fn join(self) -> Vec<u8> {
        self.blocks.concat()
    }
}

/// Returns the whole body, or `None` if it is incomplete or longer than `max_bytes`. A body that
/// announces a greater length is refused unread, so that its client gets no `100 Continue`.
pub async fn read(body: Body, max_bytes: usize) -> Option<Bytes> {
    if http_body::Body::size_hint(&body).lower() > max_bytes as u64 {
        return None;
    }
    let mut all = Blocks::default();
    let mut frames = body.into_data_stream();
    while let Some(frame) = frames.try_next().await.ok()? {
        all.push(&frame, max_bytes)?;
    }
    Some(all.join().into())
}
