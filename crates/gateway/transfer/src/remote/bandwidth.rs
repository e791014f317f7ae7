//! Limits the bytes per second that a gateway sends to a replication target, the other store to
//! which replication rules copy buckets.
//!
//! The body of each request is cut into slices, which take turns at a [`RateLimiter`] that all
//! rules of the target share. Headers and responses are not counted.
//!
//! Sender and receiver both time out a request whose slices are too far apart, which happens if too
//! many uploads share a low limit. So a low limit also allows fewer uploads at a time. At 1 MiB/s,
//! a rule runs four uploads, and the others wait before their requests begin.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use client::Payload;
use futures_util::{StreamExt, stream};
use http::{HeaderMap, header};
use platform::rate_limit::RateLimiter;
use platform::sync::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};
use tokio::time::Instant;

/// The length of a slice. At the lowest limit, a slice takes two seconds.
const PIECE_BYTES: usize = 32 << 10;

/// A slice may be sent this much earlier than its turn. Otherwise, each timer that fires late would
/// lower the rate.
const LEAD_TIME: Duration = Duration::from_millis(50);

/// A rule may run one upload at a time for every this many bytes per second of the limit. Four
/// rules can share a target's limit at once, which still leaves each upload 64 KiB/s. A receiving
/// kvfs that is short of memory aborts slower uploads.
const RATE_OF_UPLOAD: u64 = 256 << 10;

/// The size of a rule's semaphore. To allow N uploads at a time, each one takes `PERMITS / N`
/// permits, so N can change with the limit. The value exceeds the number of uploads that any rule
/// runs at once.
const PERMITS: u32 = 1024;

/// The limits of the targets for which this gateway has a rule.
#[derive(Default)]
pub struct Bandwidths(Mutex<BTreeMap<String, Weak<Bandwidth>>>);

/// The limit of one target.
pub struct Bandwidth {
    rate: Box<dyn Fn() -> Option<u64> + Send + Sync>,
    /// The instant from which the rate limiter's time is measured.
    origin: Instant,
    limiter: Mutex<RateLimiter>,
}

/// Applies a limit to the requests of one rule.
pub(super) struct Throttle {
    bandwidth: Arc<Bandwidth>,
    uploads: Semaphore,
}

impl Bandwidths {
    /// Returns the limit that all rules for this target share. `rate` returns its bytes per second,
    /// or `None` while the target has no limit.
    pub fn of(
        &self,
        target: &str,
        rate: impl Fn() -> Option<u64> + Send + Sync + 'static,
    ) -> Arc<Bandwidth> {
        let mut all = self.0.lock();
        all.retain(|_, bandwidth| bandwidth.strong_count() > 0);
        if let Some(shared) = all.get(target).and_then(Weak::upgrade) {
            return shared;
        }
        let new = Arc::new(Bandwidth {
            rate: Box::new(rate),
            origin: Instant::now(),
            limiter: Mutex::default(),
        });
        all.insert(target.into(), Arc::downgrade(&new));
        new
    }
}

impl Bandwidth {
    /// Returns the bytes per second. They are read each time, so that a change also applies to an
    /// upload that takes hours.
    fn rate(&self) -> Option<u64> {
        (self.rate)()
    }

    /// Waits until the limit allows the first slice of `rest`, and returns that slice.
    async fn next_piece(&self, rest: &mut Bytes) -> Bytes {
        let Some(rate) = self.rate() else {
            return std::mem::take(rest);
        };
        let piece = rest.split_to(rest.len().min(PIECE_BYTES));
        let now = self.origin.elapsed();
        let start = self.limiter.lock().reserve(now, piece.len() as u64, rate);
        if start > now + LEAD_TIME {
            tokio::time::sleep(start - now - LEAD_TIME).await;
        }
        piece
    }
}

impl Throttle {
    pub fn new(bandwidth: Arc<Bandwidth>) -> Self {
        Self {
            bandwidth,
            uploads: Semaphore::new(PERMITS as usize),
        }
    }

    /// Waits until a further upload may begin. Without a limit, it returns `None` at once.
    pub async fn slot(&self) -> Option<SemaphorePermit<'_>> {
        let uploads = (self.bandwidth.rate()? / RATE_OF_UPLOAD).clamp(1, PERMITS.into());
        // The semaphore is never closed.
        let permits = self.uploads.acquire_many(PERMITS / uploads as u32);
        permits.await.ok()
    }

    /// Returns a payload that keeps to the limit. `headers` are those of its request.
    pub fn pace(&self, payload: Payload, headers: &mut HeaderMap) -> Payload {
        let frames = match payload {
            Payload::Bytes(bytes) if bytes.is_empty() || self.bandwidth.rate().is_none() => {
                return Payload::Bytes(bytes);
            }
            Payload::Bytes(bytes) => {
                headers.insert(header::CONTENT_LENGTH, bytes.len().into());
                stream::iter([bytes]).map(Ok).boxed()
            }
            Payload::Stream(frames) => frames,
        };
        let start = (self.bandwidth.clone(), frames, Bytes::new());
        let pieces = stream::unfold(start, |(bandwidth, mut frames, mut rest)| async move {
            while rest.is_empty() {
                match frames.next().await? {
                    Ok(frame) => rest = frame,
                    Err(error) => return Some((Err(error), (bandwidth, frames, rest))),
                }
            }
            let piece = bandwidth.next_piece(&mut rest).await;
            Some((Ok(piece), (bandwidth, frames, rest)))
        });
        Payload::Stream(pieces.fuse().boxed())
    }
}
