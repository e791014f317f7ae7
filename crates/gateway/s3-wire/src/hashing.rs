//! Computes the digests of a long body in other threads, while its next bytes arrive.

use bytes::Bytes;
use datapath::compute::{self, Algorithm, RunningHash};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;

use super::checksum::Hasher;
use super::digests::{Computed, Digested, Digests};
use super::error::Result;

/// The bytes that are hashed as one piece. A body has at most two pieces in memory, besides its
/// chunks.
const PIECE_BYTES: usize = 256 << 10;

/// Maximum number of body frames (the buffers in which HTTP delivers a body) in one piece, because
/// each frame can keep a whole receive buffer alive.
const PIECE_FRAMES: usize = 32;

/// The digests of a body that arrives.
pub struct Hashing {
    expected: Digests,
    md5: RunningHash,
    sha256: Option<RunningHash>,
    /// Resolves to the other hashers, once they have all bytes before `frames`.
    others: Option<BoxFuture<'static, Vec<Hasher>>>,
    frames: Vec<Bytes>,
    bytes: usize,
}

impl Hashing {
    /// Starts to compute what `expected` needs.
    pub fn new(expected: Digests) -> Self {
        let others = expected.other_hashers();
        Self {
            md5: RunningHash::new(Algorithm::Md5),
            sha256: (expected.needs_sha256()).then(|| RunningHash::new(Algorithm::Sha256)),
            others: (!others.is_empty()).then(|| std::future::ready(others).boxed()),
            expected,
            frames: Vec::new(),
            bytes: 0,
        }
    }

    /// Adds bytes. Waits if hashing lags behind by a whole piece.
    pub async fn add(&mut self, frame: Bytes) {
        self.bytes += frame.len();
        self.frames.push(frame);
        if self.bytes >= PIECE_BYTES || self.frames.len() >= PIECE_FRAMES {
            self.flush().await;
        }
    }

    /// Starts to hash all bytes so far, so that their buffers are released without a further call.
    pub async fn flush(&mut self) {
        if self.frames.is_empty() {
            return;
        }
        self.start_piece().await;
        self.md5.catch_up().await;
        if let Some(sha256) = &mut self.sha256 {
            sha256.catch_up().await;
        }
    }

    async fn start_piece(&mut self) {
        let frames = std::mem::take(&mut self.frames);
        let bytes = std::mem::take(&mut self.bytes);
        self.md5.add(&frames);
        if let Some(sha256) = &mut self.sha256 {
            sha256.add(&frames);
        }
        if let Some(others) = &mut self.others {
            let mut hashers = others.as_mut().await;
            // A CRC takes less time than a handoff to another thread.
            let is_slow = hashers.iter().any(Hasher::is_slow);
            let update = move || {
                for hasher in &mut hashers {
                    frames.iter().for_each(|frame| hasher.update(frame));
                }
                hashers
            };
            *others = compute::run(if is_slow { bytes } else { 0 }, update).boxed();
        }
    }

    /// Compares all digests at the end of the body. `trailers` are the headers behind it.
    pub async fn verify(mut self, trailers: &[(String, String)]) -> Result<Digested> {
        self.start_piece().await;
        let mut found = Computed {
            md5: self.md5.finish().await.finish(),
            sha256: None,
            others: Vec::new(),
        };
        if let Some(sha256) = self.sha256 {
            found.sha256 = Some(sha256.finish().await.finish());
        }
        if let Some(others) = self.others {
            found
                .others
                .extend(others.await.into_iter().map(Hasher::finish));
        }
        self.expected.verify(&found, trailers)
    }
}
