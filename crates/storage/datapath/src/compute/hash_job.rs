//! The jobs that hash the pieces of a message, and the slices in which a thread advances them.
//!
//! A *piece* is a list of buffers. The caller can add the next piece while the last one is being
//! hashed, so that the thread goes on without a pause.

use std::collections::VecDeque;
use std::sync::{Arc, LazyLock};

use bytes::{Buf, Bytes};
use domain::id::CrcStream;
use lanes::{Algorithm, Hasher, Kernel, Message, Mixing, Speeds};
use platform::sync::Mutex;
use tokio::sync::oneshot;

use super::contention::wall_time;

/// The turns of a kernel's loop in one *slice*, the work after which a thread chooses its jobs
/// again. A slice hashes at most 128 KiB of each message, and takes about 0.2 ms.
const SLICE_TURNS: usize = 2048;

/// The speeds of this processor's kernels. All kernels give the same results, so reading the real
/// clock does not disturb a simulation.
pub(super) static SPEEDS: LazyLock<Speeds> = LazyLock::new(|| {
    Speeds::measure(|work| {
        let begun = wall_time();
        work();
        wall_time() - begun
    })
});

/// The caller's side of a hash that the queue computes.
pub(super) struct Queued {
    shared: Arc<Mutex<Shared>>,
    /// Reports the end of each piece that may be unfinished, from the oldest to the newest.
    unfinished: VecDeque<oneshot::Receiver<()>>,
}

struct Shared {
    /// `None` while a job has them.
    sums: Option<Box<Sums>>,
    /// The pieces after that of the job.
    later: VecDeque<Piece>,
}

pub(super) struct Sums {
    pub hasher: Hasher,
    /// The checksum of a chunk. It is computed along with the hash, while the bytes are in the
    /// processor's cache.
    pub crc: Option<CrcStream>,
}

struct Piece {
    /// The bytes that are not hashed yet. No buffer is empty.
    frames: VecDeque<Bytes>,
    done: oneshot::Sender<()>,
}

/// The hashing of one piece.
pub(super) struct HashJob {
    sums: Box<Sums>,
    piece: Piece,
    shared: Arc<Mutex<Shared>>,
}

/// Hashes the whole inputs of several messages of one algorithm, in this thread.
pub fn hash_side_by_side(mut messages: Vec<Message<'_>>) {
    while let Some(first) = messages.first() {
        let (kernel, count) = kernel_for(first.hasher.algorithm(), messages.len());
        kernel.hash(&mut messages[..count], usize::MAX);
        messages.retain(|message| !message.input.is_empty());
    }
}

/// Returns the best kernel for this many messages, and how many of them it takes.
pub(super) fn kernel_for(algorithm: Algorithm, count: usize) -> (Kernel, usize) {
    let messages = Algorithm::ALL.map(|of| if of == algorithm { count } else { 0 });
    let kernel = SPEEDS.choose(messages, algorithm, Mixing::Avoided);
    (kernel, kernel.lanes(algorithm).min(count))
}

/// Advances the jobs by one slice, or until one of them is finished.
pub(super) fn hash_slice(kernel: Kernel, jobs: &mut [HashJob]) {
    let mut turns = 0;
    while turns < SLICE_TURNS && !jobs.iter().any(HashJob::is_finished) {
        let mut messages: Vec<_> = jobs.iter_mut().map(HashJob::message).collect();
        turns += kernel.hash(&mut messages, SLICE_TURNS - turns);
        let left: Vec<_> = messages.iter().map(|message| message.input.len()).collect();
        for (job, left) in jobs.iter_mut().zip(left) {
            job.keep(left);
        }
    }
}

impl Queued {
    pub fn new(hasher: Hasher, crc: Option<CrcStream>) -> Self {
        let shared = Shared {
            sums: Some(Box::new(Sums { hasher, crc })),
            later: VecDeque::new(),
        };
        Self {
            shared: Arc::new(Mutex::new(shared)),
            unfinished: VecDeque::new(),
        }
    }

    /// Adds a piece. Returns a job for it, unless a running job will go on with it.
    pub fn add(&mut self, frames: &[Bytes]) -> Option<HashJob> {
        let (done, finished) = oneshot::channel();
        self.unfinished.push_back(finished);
        let frames = frames.iter().filter(|frame| !frame.is_empty());
        let piece = Piece {
            frames: frames.cloned().collect(),
            done,
        };
        let mut shared = self.shared.lock();
        let Some(sums) = shared.sums.take() else {
            shared.later.push_back(piece);
            return None;
        };
        Some(HashJob {
            sums,
            piece,
            shared: self.shared.clone(),
        })
    }

    /// Waits until at most this many pieces are unfinished.
    pub async fn wait_until_left(&mut self, pieces: usize) {
        while self.unfinished.len() > pieces {
            (&mut self.unfinished[0]).await.expect("hashing panicked");
            self.unfinished.pop_front();
        }
    }

    pub async fn finish(mut self) -> Box<Sums> {
        self.wait_until_left(0).await;
        self.shared.lock().sums.take().expect("no job is left")
    }
}

impl HashJob {
    pub fn algorithm(&self) -> Algorithm {
        self.sums.hasher.algorithm()
    }

    /// Returns the number of bytes that are left.
    #[cfg(test)]
    pub fn bytes(&self) -> usize {
        self.piece.frames.iter().map(Bytes::len).sum()
    }

    fn is_finished(&self) -> bool {
        self.piece.frames.is_empty()
    }

    fn message(&mut self) -> Message<'_> {
        Message {
            hasher: &mut self.sums.hasher,
            input: &self.piece.frames[0],
        }
    }

    /// Records that the first buffer is hashed except for its last `left` bytes.
    fn keep(&mut self, left: usize) {
        let frame = &mut self.piece.frames[0];
        let hashed = frame.len() - left;
        if let Some(crc) = &mut self.sums.crc {
            crc.update(&frame[..hashed]);
        }
        frame.advance(hashed);
        if left == 0 {
            self.piece.frames.pop_front();
        }
    }

    /// Returns the job that continues the message after a slice. If the piece is finished, reports
    /// that, and returns the job for the next piece if that has arrived.
    pub fn next(self) -> Option<Self> {
        if !self.is_finished() {
            return Some(self);
        }
        let Self {
            sums,
            piece,
            shared,
        } = self;
        let mut state = shared.lock();
        let next = match state.later.pop_front() {
            Some(piece) => Some(Self {
                sums,
                piece,
                shared: shared.clone(),
            }),
            None => {
                state.sums = Some(sums);
                None
            }
        };
        drop(state);
        // The caller may be gone.
        piece.done.send(()).ok();
        next
    }

    /// Returns the job for a message of this many zeros.
    #[cfg(test)]
    pub fn of_zeros(algorithm: Algorithm, bytes: usize) -> Self {
        let mut hash = Queued::new(Hasher::new(algorithm), None);
        hash.add(&[vec![0; bytes].into()]).unwrap()
    }
}
