//! Takes the memory of downloads whose clients do not read, when others need it.
//!
//! A download passes its bytes to the connection in buffers called *frames*, and nothing polls it
//! while the connection is full. So between two frames, its state is parked where a background task
//! can reach it. That task drops the ranges that were read but not sent. The download reads them
//! again when its client continues, and the client does not notice.

use std::sync::Arc;
use std::time::Duration;

use bytes::{Buf, Bytes};
use platform::sync::Mutex;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use crate::memory::{Memory, SMALL_BYTES};
use crate::parts::WantedPart;
use crate::source::{Buffers, holding};

/// A download is paused if its client takes no frame for this long. A client that is merely slow
/// stays below it: at 100 KB/s, a frame of 64 KiB takes about 0.7 s.
const PAUSED_AFTER: Duration = Duration::from_secs(1);

/// The state of a download between two frames.
pub(crate) struct Parked<T> {
    slot: Arc<Mutex<Option<(T, Instant)>>>,
    watcher: Option<JoinHandle<()>>,
}

impl<T: Send + 'static> Parked<T> {
    pub fn new(state: T) -> Self {
        Self {
            slot: Arc::new(Mutex::new(Some((state, Instant::now())))),
            watcher: None,
        }
    }

    /// Calls `release` whenever the download is paused while `memory` is short.
    pub fn watch(&mut self, memory: Memory, release: fn(&mut T)) {
        let slot = self.slot.clone();
        self.watcher = Some(tokio::spawn(async move {
            loop {
                sleep(PAUSED_AFTER / 2).await;
                if let Some((state, since)) = &mut *slot.lock()
                    && since.elapsed() >= PAUSED_AFTER
                    && memory.is_short_for_reads()
                {
                    release(state);
                }
            }
        }));
    }

    pub fn take(&self) -> Option<T> {
        self.slot.lock().take().map(|(state, _)| state)
    }

    pub fn put(&self, state: T) {
        *self.slot.lock() = Some((state, Instant::now()));
    }
}

impl<T> Drop for Parked<T> {
    fn drop(&mut self) {
        self.slot.lock().take();
        if let Some(watcher) = &self.watcher {
            watcher.abort();
        }
    }
}

/// A range of a chunk or stripe that was read, and is being sent.
pub(crate) struct ChunkRange {
    pub part: WantedPart,
    /// Number of its bytes that the client has got.
    pub sent: usize,
    buffers: Buffers,
    /// The budget that the buffers count against.
    memory: Option<Memory>,
    /// Whether the connection gets copies of the first buffer, so that the connection cannot keep
    /// that buffer in memory.
    is_copied: bool,
}

impl ChunkRange {
    /// Creates a range whose `buffers` each hold a reservation of `memory`, if that is given.
    pub fn new(part: WantedPart, buffers: Buffers, memory: Option<&Memory>) -> Self {
        Self {
            part,
            sent: 0,
            buffers,
            memory: memory.cloned(),
            is_copied: false,
        }
    }

    /// Returns whether all of it was sent.
    pub fn is_empty(&self) -> bool {
        self.buffers.is_empty()
    }

    /// Returns the next frame. First skips up to `skip` bytes, and reduces `skip` accordingly.
    pub fn next_frame(&mut self, skip: &mut usize) -> Option<Bytes> {
        loop {
            let mut frame = self.buffers.pop_front()?;
            let held_bytes = frame.len();
            let skipped = frame.len().min(*skip);
            frame.advance(skipped);
            *skip -= skipped;
            self.sent += skipped;
            if frame.is_empty() {
                continue;
            }

            if let Some(memory) = self.memory.as_ref().filter(|_| !self.is_copied) {
                match memory.lend(held_bytes) {
                    Some(loan) => frame = holding(loan, frame),
                    None => self.is_copied = true,
                }
            }
            if self.is_copied {
                self.is_copied = frame.len() > SMALL_BYTES as usize;
                if self.is_copied {
                    self.buffers
                        .push_front(frame.split_off(SMALL_BYTES as usize));
                }
                frame = Bytes::copy_from_slice(&frame);
            }
            self.sent += frame.len();
            return Some(frame);
        }
    }
}

#[cfg(test)]
mod tests {
    use datapath::Part;
    use domain::located::LocatedChunk;
    use domain::record::ChunkRef;
    use domain::{ChunkId, ClassId, Crc32c, LogPosition};

    use super::*;
    use crate::parts::{BodySpan, PartPosition, Wanted};

    #[test]
    fn buffers_are_lent_one_at_a_time_and_copied_beyond_the_limit() {
        const SHARD: usize = 2 * SMALL_BYTES as usize;
        let chunk = ChunkRef {
            id: ChunkId::of(b""),
            length: 0,
            crc: Crc32c(0),
        };
        let span = BodySpan {
            body: LogPosition(1),
            class: ClassId::default(),
            start: 0,
            end: 0,
        };
        let part = WantedPart {
            wanted: Wanted::Chunk(
                LocatedChunk {
                    chunk,
                    nodes: vec![],
                },
                Part::Whole,
            ),
            place: PartPosition {
                span,
                extent: 0,
                index: 0,
            },
            seen: 0,
        };
        let shards = [1, 2, 3].map(|byte| Bytes::from(vec![byte; SHARD]));
        let mut chunk_range =
            ChunkRange::new(part, shards.clone().into(), Some(&Memory::new(8 * SHARD)));
        let mut next = || chunk_range.next_frame(&mut 0).unwrap();

        let lent = next();
        assert_eq!(lent.as_ptr(), shards[0].as_ptr());
        let copy = next();
        assert_ne!(copy.as_ptr(), shards[1].as_ptr());
        drop(lent);
        assert!([copy, next()].concat() == shards[1]);
        assert_eq!(next().as_ptr(), shards[2].as_ptr());
        assert!(chunk_range.is_empty());
    }
}
