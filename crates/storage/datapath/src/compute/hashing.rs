//! Hashes bodies and chunks: short ones in the caller's thread, and long ones in the queue.

use bytes::Bytes;
use domain::ChunkId;
use domain::id::CrcStream;
use domain::record::ChunkRef;
use lanes::{Algorithm, Hasher};

use super::hash_job::{HashJob, Queued, Sums, hash_slice, kernel_for};
use super::is_inline;
use super::queue::QUEUE;

/// The hash of a message whose bytes arrive in pieces. Other threads hash the long pieces.
pub struct RunningHash(Place);

enum Place {
    /// No piece was long.
    Inline(Hasher),
    Queued(Queued),
}

impl RunningHash {
    /// Starts without any bytes.
    pub fn new(algorithm: Algorithm) -> Self {
        Self(Place::Inline(Hasher::new(algorithm)))
    }

    /// Starts to hash the next piece. Call [`Self::catch_up`] afterwards, to limit the memory.
    pub fn add(&mut self, frames: &[Bytes]) {
        let is_inline = is_inline(frames.iter().map(Bytes::len).sum());
        if let Place::Inline(hasher) = &mut self.0 {
            if is_inline {
                return frames.iter().for_each(|frame| hasher.update(frame));
            }
            self.0 = Place::Queued(Queued::new(hasher.clone(), None));
        }
        if let Place::Queued(queued) = &mut self.0 {
            start(queued.add(frames).into_iter().collect(), is_inline);
        }
    }

    /// Waits until at most the last piece is unfinished.
    pub async fn catch_up(&mut self) {
        if let Place::Queued(queued) = &mut self.0 {
            queued.wait_until_left(1).await;
        }
    }

    /// Waits until all pieces are hashed.
    pub async fn finish(self) -> Hasher {
        match self.0 {
            Place::Inline(hasher) => hasher,
            Place::Queued(queued) => queued.finish().await.hasher,
        }
    }
}

/// Returns the id, the length and the checksum of several chunks or shards, which are hashed side
/// by side.
pub(crate) async fn describe_each(chunks: &[Bytes]) -> Vec<ChunkRef> {
    let (mut hashes, mut jobs) = (Vec::new(), Vec::new());
    for bytes in chunks {
        let mut hash = Queued::new(Hasher::new(Algorithm::Sha256), Some(CrcStream::new()));
        jobs.extend(hash.add(std::slice::from_ref(bytes)));
        hashes.push(hash);
    }
    start(jobs, is_inline(chunks.iter().map(Bytes::len).sum()));

    let mut described = Vec::with_capacity(chunks.len());
    for (bytes, hash) in chunks.iter().zip(hashes) {
        let Sums { hasher, crc } = *hash.finish().await;
        described.push(ChunkRef {
            id: ChunkId::from_bytes(hasher.finish()),
            length: bytes.len() as u32,
            crc: crc.expect("a chunk has a checksum").finish(),
        });
    }
    described
}

/// Queues jobs of one algorithm, or runs them in this thread.
fn start(mut jobs: Vec<HashJob>, is_inline: bool) {
    if !is_inline {
        return QUEUE.push_hashes(jobs);
    }
    while let Some(first) = jobs.first() {
        let (kernel, count) = kernel_for(first.algorithm(), jobs.len());
        hash_slice(kernel, &mut jobs[..count]);
        jobs = jobs.into_iter().filter_map(HashJob::next).collect();
    }
}
