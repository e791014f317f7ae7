//! Takes the memory of downloads whose clients do not read, when others need it.
//!
//! Nothing polls a download while its connection is full. So its state is parked between two
//! frames, where a task can reach it. That task drops the pieces that were read and not sent. The
//! download reads them again when its client continues, and the client does not notice.

use std::sync::Arc;
use std::time::Duration;

use api::sync::Mutex;
use bytes::{Buf, Bytes};
use datapath::Reservation;
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};

use crate::memory::{Memory, SMALL_BYTES};
use crate::parts::WantedPart;
use crate::source::Buffers;

/// A download is paused if its client takes no frame for this long. One that reads 100 KB/s takes
/// a copied frame sooner.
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

/// A part that was read, and is being sent.
pub(crate) struct Piece {
    pub part: WantedPart,
    /// Number of its bytes that the client has got.
    pub sent: usize,
    buffers: Buffers,
    /// Whether the connection gets copies, so that it does not hold the memory of the piece.
    is_copied: bool,
}

impl Piece {
    /// Creates a piece whose `buffers` hold a reservation of `memory`, if that is given.
    pub fn new(part: WantedPart, mut buffers: Buffers, memory: Option<&Memory>) -> Self {
        let bytes = buffers.iter().map(Bytes::len).sum();
        let loan = memory.and_then(|memory| memory.lend(bytes)).map(Arc::new);
        if let Some(loan) = &loan {
            for buffer in &mut buffers {
                *buffer = Bytes::from_owner(Lent {
                    bytes: std::mem::take(buffer),
                    _loan: loan.clone(),
                });
            }
        }
        Self {
            part,
            sent: 0,
            buffers,
            is_copied: memory.is_some() && loan.is_none(),
        }
    }

    /// Returns whether all of it was sent.
    pub fn is_empty(&self) -> bool {
        self.buffers.is_empty()
    }

    /// Returns the next frame. First leaves out up to `skip` bytes, and subtracts them from it.
    pub fn next_frame(&mut self, skip: &mut usize) -> Option<Bytes> {
        loop {
            let mut frame = self.buffers.pop_front()?;
            let skipped = frame.len().min(*skip);
            frame.advance(skipped);
            *skip -= skipped;
            self.sent += skipped;
            if frame.is_empty() {
                continue;
            }

            if self.is_copied {
                if frame.len() > SMALL_BYTES as usize {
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

/// Bytes that count as [lent](Memory::lend) until they are dropped.
struct Lent {
    bytes: Bytes,
    _loan: Arc<Reservation>,
}

impl AsRef<[u8]> for Lent {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}
