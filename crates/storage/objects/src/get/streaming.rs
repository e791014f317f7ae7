//! Sends the ranges of an object in order, and reads the next ranges at the pace of the client.
//!
//! An object has one *body*, or one for each part of a multipart upload. A body is a list of chunks
//! or stripes, which the metadata returns in pieces called *extents*. A *frame* is one buffer of
//! the response.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use api::Query;
use api::metadata::FoundExtent;
use bytes::Bytes;
use domain::packets;
use domain::version::PartRef;
use futures_util::stream;
use platform::request_id;
use platform::sync::Mutex;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

use super::{ObjectBody, ObjectReader};
use crate::error::ObjectError;
use crate::memory::{FAST_READ_WITHIN, RANGE_BYTES, SHORT_RANGE_BYTES, SMALL_BYTES};
use crate::parts::{BodySpan, Wanted, WantedPart, parts_of, spans_of};
use crate::paused::{ChunkRange, Parked};
use crate::source::{Buffers, Source};
use crate::window::Window;

impl ObjectReader {
    /// Returns `range` of the object as the nodes store it, without decrypting or decompressing it.
    /// The lengths in `parts` must be the stored ones too.
    pub(crate) async fn read_stored(
        &self,
        parts: Vec<PartRef>,
        range: Range<u64>,
    ) -> Result<ObjectBody, ObjectError> {
        if range.is_empty() {
            return Ok(ObjectBody::empty());
        }
        let is_small = range.end - range.start <= SMALL_BYTES;
        let found = &self.found;
        let spans = spans_of(parts, 0, &range).collect();
        let source = Source {
            objects: self.objects.clone(),
            name: self.request.name.clone(),
            read_quorum: self.request.read_quorum,
            is_small,
            may_use_cache: self.may_use_cache,
            _guard: self.guard.clone(),
            request_id: request_id::current(),
            moved: Mutex::default(),
        };

        let mut state = Streaming {
            source: Arc::new(source),
            range,
            parts: VecDeque::new(),
            next_extent: None,
            spans,
            first: None,
            ahead: VecDeque::new(),
            window: Window::default(),
            chunk_range: None,
            skip: 0,
            pace: ReaderPace::default(),
            is_crowded: false,
        };

        // An object from a single put has one body, and the lookup contains its first extent.
        if state.spans.is_empty() {
            let first = FoundExtent {
                index: found.index,
                located: found.first.clone(),
            };
            let size = self.payload_bytes();
            let span = BodySpan {
                body: found.row.body,
                class: found.class,
                start: 0,
                end: self
                    .envelope()
                    .map_or(size, |_| packets::stored_length(size)),
            };
            state.enter(&first, NextExtent::first_of(span));
        }

        // Read the first range now. Once the status is sent, an unreadable object can only abort
        // the download.
        if let Some(part) = state.next_part().await? {
            let mut first = state.fetch(part).await?;
            if is_small
                && state.parts.is_empty()
                && state.next_extent.is_none()
                && state.spans.is_empty()
            {
                let frames = std::iter::from_fn(move || first.next_frame(&mut 0).map(Ok));
                return Ok(ObjectBody {
                    inner: Box::pin(stream::iter(frames)),
                });
            }
            state.first = Some(first);
        }

        let mut parked = Parked::new(state);
        if !is_small {
            parked.watch(self.objects.inner.memory.clone(), Streaming::release);
        }
        Ok(ObjectBody {
            inner: Box::pin(stream::try_unfold(parked, Streaming::step)),
        })
    }
}

/// A range that is read in advance.
struct Prefetch {
    part: WantedPart,
    /// The task of the read, which returns the bytes and the duration of the read.
    read: JoinHandle<(Result<Buffers, ObjectError>, Duration)>,
}

/// The state of a stream between two ranges.
struct Streaming {
    source: Arc<Source>,
    range: Range<u64>,
    parts: VecDeque<WantedPart>,
    next_extent: Option<NextExtent>,
    /// The bodies after the current one. Empty unless the object was uploaded in parts.
    spans: VecDeque<BodySpan>,
    /// The first range, which is kept here until the client asks for it.
    first: Option<ChunkRange>,
    ahead: VecDeque<Prefetch>,
    window: Window,
    chunk_range: Option<ChunkRange>,
    /// Number of bytes to skip in the next range, because the client got them before that range was
    /// dropped to free memory.
    skip: usize,
    pace: ReaderPace,
    /// Whether there was too little memory for the last read.
    is_crowded: bool,
}

/// An extent that was not looked up yet.
#[derive(Clone, Copy)]
struct NextExtent {
    span: BodySpan,
    index: u32,
    /// The position of its first byte in the object.
    offset: u64,
}

impl NextExtent {
    fn first_of(span: BodySpan) -> Self {
        Self {
            span,
            index: 0,
            offset: span.start,
        }
    }
}

/// Measures the speed of the client. The time in which it waits for the server does not count.
#[derive(Default)]
struct ReaderPace {
    bytes: u64,
    took: Duration,
    /// Start time and length of the last frame that was given to the client.
    given: Option<(Instant, u64)>,
}

/// A client that reads fewer bytes per second is slow: a chunk of 4 MiB would be in memory for more
/// than a second.
const SLOW_BYTES_PER_S: u64 = 4 << 20;

impl ReaderPace {
    fn give(&mut self, frame: &Bytes) {
        self.given = Some((Instant::now(), frame.len() as u64));
    }

    /// Records that the client asks for more bytes.
    fn taken(&mut self) {
        if let Some((since, bytes)) = self.given.take() {
            self.bytes += bytes;
            self.took += since.elapsed();
        }
        // Halve both sums, so that older measurements weigh less.
        if self.took > Duration::from_secs(10) {
            self.bytes /= 2;
            self.took /= 2;
        }
    }

    fn is_slow(&self) -> bool {
        let millis = self.took.as_millis() as u64;
        millis >= 1000 && self.bytes < SLOW_BYTES_PER_S * millis / 1000
    }
}

impl Streaming {
    async fn step(parked: Parked<Self>) -> Result<Option<(Bytes, Parked<Self>)>, ObjectError> {
        let Some(mut state) = parked.take() else {
            return Ok(None);
        };
        state.pace.taken();
        loop {
            if let Some(chunk_range) = &mut state.chunk_range
                && let Some(frame) = chunk_range.next_frame(&mut state.skip)
            {
                state.pace.give(&frame);
                parked.put(state);
                return Ok(Some((frame, parked)));
            }
            if !state
                .refill()
                .await
                .inspect_err(|error| state.source.log(error))?
            {
                return Ok(None);
            }
        }
    }

    /// Drops the bytes that were read but not sent, and queues their ranges to be read again.
    fn release(&mut self) {
        while let Some(Prefetch { part, .. }) = self.ahead.pop_back() {
            self.parts.push_front(part);
        }
        let chunk_range = self.first.take().or(self.chunk_range.take());
        if let Some(chunk_range) = chunk_range.filter(|chunk_range| !chunk_range.is_empty()) {
            self.skip += chunk_range.sent;
            self.parts.push_front(chunk_range.part);
        }
        self.window = Window::default();
    }

    /// Makes the next range the current one, and starts to read ahead. Returns `false` at the end
    /// of the download.
    async fn refill(&mut self) -> Result<bool, ObjectError> {
        let chunk_range = if let Some(first) = self.first.take() {
            first
        } else if let Some(Prefetch { part, read }) = self.ahead.pop_front() {
            let asked = Instant::now();
            let (buffers, took) = read.await.map_err(|error| {
                ObjectError::NotReady(format!("a read was interrupted: {error}"))
            })?;
            self.window.adjust(asked.elapsed(), took);
            self.range_of(part, buffers?)
        } else if let Some(part) = self.next_part().await? {
            self.fetch(part).await?
        } else {
            return Ok(false);
        };
        self.chunk_range = Some(chunk_range);
        if !self.pace.is_slow() {
            self.read_ahead().await?;
        }
        Ok(true)
    }

    /// Reads `part`, or only a short range of it if the client is slow or there is too little
    /// memory.
    async fn fetch(&mut self, mut part: WantedPart) -> Result<ChunkRange, ObjectError> {
        let memory = self.source.objects.inner.memory.clone();
        let is_long = !self.source.is_small && part.bytes() > SHORT_RANGE_BYTES as usize;
        let must_be_whole = is_long && self.source.read_quorum > 1;
        if is_long && !must_be_whole {
            if !self.pace.is_slow() {
                // If the last wait brought no memory, do not wait again.
                let stall_timeout = if self.is_crowded {
                    Duration::ZERO
                } else {
                    FAST_READ_WITHIN
                };
                let reservation = timeout(stall_timeout, memory.fast_read(part.bytes())).await;
                self.is_crowded = reservation.is_err();
                if let Ok(reservation) = reservation {
                    let buffers = self.source.clone().fetch(part.clone(), reservation).await?;
                    return Ok(self.range_of(part, buffers));
                }
            }
            part = self.first_range(part, SHORT_RANGE_BYTES);
        }

        let reservation = async {
            if self.source.is_small {
                memory.small_read(part.bytes()).await
            } else if must_be_whole {
                memory.fast_read(part.bytes()).await
            } else {
                memory.short_read(part.bytes()).await
            }
        };

        let stall_timeout = self.source.objects.settings().stall_timeout;
        let reservation = timeout(stall_timeout, memory.needed_for_read(reservation))
            .await
            .map_err(|_| ObjectError::Busy {
                waited_s: stall_timeout.as_secs(),
            })?;
        let buffers = self.source.clone().fetch(part.clone(), reservation).await?;
        Ok(self.range_of(part, buffers))
    }

    fn range_of(&self, part: WantedPart, buffers: Buffers) -> ChunkRange {
        let memory = &self.source.objects.inner.memory;
        ChunkRange::new(part, buffers, (!self.source.is_small).then_some(memory))
    }

    /// Starts to read the next parts, while the window has room and there is free memory.
    async fn read_ahead(&mut self) -> Result<(), ObjectError> {
        while self.window.has_space(
            self.ahead.iter().map(|read| read.part.bytes()).sum(),
            self.ahead.len(),
        ) {
            let Some(part) = self.next_part().await? else {
                break;
            };
            let (memory, bytes) = (&self.source.objects.inner.memory, part.bytes());
            let reservation = if self.ahead.is_empty() {
                memory.fast_read_now(bytes)
            } else {
                memory.spare_for_read(bytes)
            };
            let Some(reservation) = reservation else {
                self.parts.push_front(part);
                break;
            };
            let (fetch, begun) = (
                self.source.clone().fetch(part.clone(), reservation),
                Instant::now(),
            );
            let read = tokio::spawn(async move { (fetch.await, begun.elapsed()) });
            self.ahead.push_back(Prefetch { part, read });
        }
        Ok(())
    }

    async fn next_part(&mut self) -> Result<Option<WantedPart>, ObjectError> {
        loop {
            if let Some(part) = self.parts.pop_front() {
                // With a read quorum, do not split the chunk, because its copies can only be
                // compared as a whole.
                let is_cut = matches!(part.wanted, Wanted::Chunk(..))
                    && part.bytes() > RANGE_BYTES as usize
                    && self.source.read_quorum <= 1;
                return Ok(Some(if is_cut {
                    self.first_range(part, RANGE_BYTES)
                } else {
                    part
                }));
            }
            let following = || self.spans.pop_front().map(NextExtent::first_of);
            let Some(next) = self.next_extent.take().or_else(following) else {
                return Ok(None);
            };
            match self.source.extent(next.span, next.index).await {
                Err(ObjectError::NotFound) if next.index == 0 => self.descend(next.span).await?,
                found => self.enter(&found?, next),
            }
        }
    }

    /// Continues with the inner parts of a part that is itself a multipart body. Only old releases
    /// have stored such nested objects.
    async fn descend(&mut self, span: BodySpan) -> Result<(), ObjectError> {
        let parts = self
            .source
            .objects
            .query(Query::parts_of_body(span.body))
            .await?;
        let mut inner: VecDeque<_> = spans_of(parts, span.start, &self.range).collect();
        if inner.is_empty() {
            return Err(ObjectError::NotFound);
        }
        inner.append(&mut self.spans);
        self.spans = inner;
        Ok(())
    }

    /// Cuts `part` into ranges of at most `bytes`. Returns the first range and queues the others.
    fn first_range(&mut self, part: WantedPart, bytes: u32) -> WantedPart {
        let mut ranges = part.clone().cut(bytes);
        let first = ranges.pop_front().unwrap_or(part);
        ranges.append(&mut self.parts);
        self.parts = ranges;
        first
    }

    /// Queues the wanted ranges of the chunks or stripes in an extent.
    fn enter(&mut self, found: &FoundExtent, extent: NextExtent) {
        let NextExtent {
            span,
            index,
            offset,
        } = extent;
        let lengths = found.located.lengths().into_iter().map(u64::from);
        let end = offset + lengths.sum::<u64>();
        let is_last = end >= self.range.end.min(span.end);
        self.next_extent = (!is_last).then_some(NextExtent {
            span,
            index: index + 1,
            offset: end,
        });
        self.parts = parts_of(found, span, index, offset, &self.range);
    }
}
