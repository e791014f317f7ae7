//! Decides from its beginning whether a body is compressed, and turns such a body into frames.
//!
//! A body is the content of one upload. It is compressed in independent *frames* of 128 KiB, which
//! are followed by a table of their offsets.
//!
//! The decision depends on the bytes of the body, and not on how the network has divided them. So
//! equal bodies get equal frames, and their chunks are still deduplicated.

use bytes::Bytes;
use datapath::{ByteBudget, Reservation, compute};
use domain::compression::CompressedLength;
use futures_util::future::BoxFuture;
use futures_util::stream::{BoxStream, FuturesOrdered};
use futures_util::{StreamExt, TryStreamExt, stream};
use platform::pages::Gathered;

use super::frames::{
    self, ENTRY_BYTES, FRAME_BYTES, HEADER_BYTES, LONG_SAMPLE_BYTES, SAMPLED_BYTES,
};
use crate::error::{BodyError, ObjectError};
use crate::incoming::Incoming;

/// An upload of up to this length is not compressed, because it would save too little to pay for
/// its extra row in the metadata.
pub(crate) const SHORT_BYTES: u64 = 4 << 10;

/// An upload decides by at most this many of its first bytes whether it is compressed.
pub const JUDGED_BYTES: usize = LONG_SAMPLE_BYTES;

/// Maximum number of frames of one body that are compressed at once. More would not help: with
/// eight frames in parallel, the sequential MD5 for the ETag is already the bottleneck.
const PARALLEL_FRAMES: usize = 8;

/// A body with more bytes than this is judged by [`LONG_SAMPLE_BYTES`], and not by its first frame.
const LONG_BODY_BYTES: u64 = 4 << 20;

/// The original bytes in a *section*, at whose end a chunk or stripe ends. This is the usual length
/// of a part, so a body gets no more stripes than a multipart upload would have.
const SECTION_BYTES: u64 = 8 << 20;

/// A section that shrinks to less than this is joined with the next one, because short chunks and
/// stripes are costly. It must exceed the length up to which a body gets no stripes.
const SHORTEST_CUT_BYTES: u64 = 1 << 20;

/// Says where the chunks or stripes of a compressed body should end.
///
/// A change in place alters the length of its frame, and so shifts all later bytes. If chunks end
/// at fixed offsets of the *original*, those of the other sections stay equal, and are shared. The
/// stream of frames marks each such end with an empty buffer (see [`Incoming::obeys_marks`]).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cuts {
    /// The stream has no marks.
    Anywhere,
    /// After each section but the last.
    Sections,
    /// Also before the table of a body with several sections, because each change alters the table.
    SectionsAndTable,
}

/// Encodes a frame on one of the threads for long computations.
fn encode_later(number: u64, original: Bytes) -> BoxFuture<'static, Bytes> {
    let bytes = original.len();
    Box::pin(compute::run(bytes, move || {
        frames::encode(number, &original)
    }))
}

/// Limits the memory of the frames that uploads are receiving or compressing.
///
/// No upload ever waits for this memory. An upload may already hold memory for a chunk, so such a
/// wait could cause a deadlock, and slow clients could stop all others.
#[derive(Clone, Debug)]
pub(crate) struct FrameMemory {
    /// Memory for the first frame of each upload. If none is free, the body is stored uncompressed.
    first: ByteBudget,
    /// Memory for the further frames with which an upload uses several cores.
    further: ByteBudget,
    /// Memory for the samples of long bodies. If none is free, the first frame decides.
    samples: ByteBudget,
}

impl FrameMemory {
    /// Derives the limits from the gateway's memory budget for object data. With 256 MiB, 512
    /// uploads can be compressed at the same time. Even the smallest budget allows 64, which take 8
    /// MiB.
    pub fn new(budget_bytes: usize) -> Self {
        Self {
            first: ByteBudget::new((budget_bytes / 4).max(64 * FRAME_BYTES)),
            further: ByteBudget::new((budget_bytes / 32).max(FRAME_BYTES)),
            samples: ByteBudget::new((budget_bytes / 8).max(LONG_SAMPLE_BYTES)),
        }
    }
}

/// The result of testing whether the beginning of a body is compressible.
pub(crate) enum Probed<'a> {
    /// The body does not shrink. The stream has all of its original bytes.
    Unchanged(BoxStream<'a, Result<Bytes, BodyError>>),
    /// The body is compressed. The stream yields the frames and their table, and the second field
    /// is an upper bound for their length. The stream fails if the client is too slow, or does not
    /// send the announced number of bytes.
    Compressed(BoxStream<'a, Result<Bytes, BodyError>>, CompressedLength),
}

/// Reads the beginning of a body of `length` bytes, and compresses the body if that beginning
/// shrinks by a third.
pub(crate) async fn probe<'a>(
    body: Incoming<'a>,
    length: u64,
    cuts: Cuts,
    memory: &FrameMemory,
) -> Result<Probed<'a>, ObjectError> {
    let mut original = Original::new(body, length);

    let mut is_judged = false;
    if length > LONG_BODY_BYTES
        && let Some(reservation) = memory.samples.try_reserve(LONG_SAMPLE_BYTES, 0)
    {
        let sample = original.read_ahead(reservation).await?;
        if !compute::run(FRAME_BYTES, move || frames::is_worth_compressing(&sample)).await {
            return Ok(original.unchanged());
        }
        is_judged = true;
    } else if frames::looks_random(original.beginning().await?) {
        // Most incompressible data is recognized here, before any of it is copied.
        return Ok(original.unchanged());
    }
    let Some(reservation) = memory.first.try_reserve(original.frame_bytes(), 0) else {
        tracing::debug!("too many uploads are being compressed, so this one is stored unchanged");
        return Ok(original.unchanged());
    };

    let first = original.next_frame().await?;
    let attempt = compute::run(first.len(), move || {
        if is_judged {
            Ok(frames::encode(0, &first))
        } else {
            frames::compress_first(&first).ok_or(first)
        }
    });
    match attempt.await {
        Ok(frame) => Ok(Compressor::start(
            original,
            frame,
            cuts,
            reservation,
            memory,
        )),
        Err(first) => {
            original.ahead = first;
            Ok(original.unchanged())
        }
    }
}

/// Estimates the share of its `length` that a body keeps if compression is on. `beginning` has its
/// first [`JUDGED_BYTES`], or all of a shorter body. The result is 1 if it would not be compressed.
pub fn compressed_share(beginning: &[u8], length: u64) -> f64 {
    let first = beginning.chunks(FRAME_BYTES).next();
    let is_compressed = if length > LONG_BODY_BYTES && beginning.len() == JUDGED_BYTES {
        frames::is_worth_compressing(beginning)
    } else {
        length > SHORT_BYTES && first.and_then(frames::compress_first).is_some()
    };
    if !is_compressed {
        return 1.0;
    }

    let numbered = (0..).zip(beginning.chunks(FRAME_BYTES));
    let lengths = numbered.map(|(number, frame)| frames::encode(number, frame).len());
    lengths.sum::<usize>() as f64 / beginning.len() as f64
}

/// Returns the frames and the table of a body that is known to have been compressed. They are the
/// same bytes that [`probe`] has returned for this body.
pub(crate) async fn compress_again<'a>(
    body: Incoming<'a>,
    length: u64,
    memory: &FrameMemory,
) -> Result<BoxStream<'a, Result<Bytes, BodyError>>, ObjectError> {
    let mut original = Original::new(body, length);
    let reservation = memory.first.try_reserve(original.frame_bytes(), 0);
    let reservation = reservation.ok_or(ObjectError::Busy { waited_s: 0 })?;
    let first = original.next_frame().await?;
    let first = encode_later(0, first).await;
    let (Probed::Compressed(frames, _) | Probed::Unchanged(frames)) =
        Compressor::start(original, first, Cuts::Anywhere, reservation, memory);
    Ok(frames)
}

/// The sample of a long body, which counts in its budget until the last slice of it is dropped.
struct Sample {
    bytes: Bytes,
    _reservation: Reservation,
}

impl AsRef<[u8]> for Sample {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Cuts a client's stream into the uncompressed contents of frames.
struct Original<'a> {
    body: Incoming<'a>,
    /// The announced length of the body.
    length: u64,
    /// The number of bytes in the frames that are complete.
    taken: u64,
    /// Whole frames that were read for judging the body. They precede `frame`.
    ahead: Bytes,
    /// The incomplete frame.
    frame: Gathered,
    /// The number of bytes for which `frame` was allocated.
    room: usize,
    /// The bytes that have arrived after those in `frame`.
    spare: Bytes,
}

impl<'a> Original<'a> {
    fn new(body: Incoming<'a>, length: u64) -> Self {
        Self {
            body,
            length,
            taken: 0,
            ahead: Bytes::new(),
            frame: Gathered::new(0),
            room: 0,
            spare: Bytes::new(),
        }
    }

    /// Returns the original length of the next frame, which is 0 at the end of the body.
    fn frame_bytes(&self) -> usize {
        (self.length - self.taken).min(FRAME_BYTES as u64) as usize
    }

    /// Returns the first bytes of the body, without consuming them.
    async fn beginning(&mut self) -> Result<&[u8], ObjectError> {
        let wanted = self.frame_bytes().min(SAMPLED_BYTES);
        self.receive().await?;
        if self.spare.len() >= wanted {
            return Ok(&self.spare[..wanted]);
        }
        self.fill(wanted).await?;
        Ok(&*self.frame.as_mut())
    }

    /// Returns the sample of a long body, without consuming it.
    async fn read_ahead(&mut self, reservation: Reservation) -> Result<Bytes, ObjectError> {
        debug_assert!(self.taken == 0 && self.length > LONG_SAMPLE_BYTES as u64);
        self.fill(LONG_SAMPLE_BYTES).await?;
        self.ahead = Bytes::from_owner(Sample {
            bytes: self.take_frame(),
            _reservation: reservation,
        });
        Ok(self.ahead.clone())
    }

    /// Returns the original bytes of the next frame. No byte is lost if the future is dropped.
    async fn next_frame(&mut self) -> Result<Bytes, ObjectError> {
        let wanted = self.frame_bytes();
        if !self.ahead.is_empty() {
            self.taken += wanted as u64;
            return Ok(super::take_front(&mut self.ahead, wanted));
        }
        self.fill(wanted).await?;

        // Read to the end of the client's stream, because a wrong checksum or signature is only
        // reported there.
        if self.taken + wanted as u64 == self.length {
            if !self.spare.is_empty() {
                let why = "more bytes arrived than were announced";
                return Err(ObjectError::BodyBroken(why.into()));
            }
            self.body.must_be_over().await?;
        }
        self.taken += wanted as u64;
        Ok(self.take_frame())
    }

    fn take_frame(&mut self) -> Bytes {
        self.room = 0;
        std::mem::replace(&mut self.frame, Gathered::new(0)).finish()
    }

    async fn fill(&mut self, wanted: usize) -> Result<(), ObjectError> {
        if self.room < wanted {
            let mut larger = Gathered::recycled(wanted);
            larger.push(self.frame.as_mut());
            self.frame = larger;
            self.room = wanted;
        }
        while self.frame.len() < wanted {
            if self.spare.is_empty() {
                self.receive().await?;
            }
            let missing = wanted - self.frame.len();
            let bytes = super::take_front(&mut self.spare, missing);
            self.frame.push(&bytes);
        }
        Ok(())
    }

    async fn receive(&mut self) -> Result<(), ObjectError> {
        let Some(bytes) = self.body.next_frame().await? else {
            return Err(ObjectError::BodyLength {
                found: self.taken + self.frame.len() as u64,
                said: self.length,
            });
        };
        self.spare = bytes;
        Ok(())
    }

    /// Returns the uncompressed body: the bytes that were already read, followed by the rest of the
    /// client's stream.
    fn unchanged(self) -> Probed<'a> {
        let read = [self.ahead, self.frame.finish(), self.spare];
        let read = read.into_iter().filter(|bytes| !bytes.is_empty()).map(Ok);
        Probed::Unchanged(stream::iter(read).chain(self.body.into_rest()).boxed())
    }
}

/// The state of a body between two of its frames.
struct Compressor<'a> {
    original: Original<'a>,
    /// The frames that are being compressed, in order.
    jobs: FuturesOrdered<BoxFuture<'static, Bytes>>,
    /// One reservation for each job, and one for the frame that is being received.
    reservations: Vec<Reservation>,
    further: ByteBudget,
    /// The length of the frames that were returned so far.
    offset: u64,
    table: Vec<u8>,
    cuts: Cuts,
    /// The offset of the last mark, or 0 if there was none.
    last_cut: u64,
}

impl<'a> Compressor<'a> {
    fn start(
        original: Original<'a>,
        first: Bytes,
        cuts: Cuts,
        reservation: Reservation,
        memory: &FrameMemory,
    ) -> Probed<'a> {
        // In the worst case, no later frame shrinks.
        let offset = first.len() as u64;
        let rest = original.length - original.taken;
        let headers = rest.div_ceil(FRAME_BYTES as u64) * HEADER_BYTES as u64;
        let longest = offset + rest + headers + frames::table_bytes(original.length);

        let compressor = Self {
            original,
            jobs: FuturesOrdered::new(),
            reservations: vec![reservation],
            further: memory.further.clone(),
            offset,
            table: Vec::new(),
            cuts,
            last_cut: 0,
        };
        let later = stream::try_unfold(compressor, Self::step)
            .map_err(|error| BodyError::Rejected(Box::new(error)));
        let all = stream::iter([Ok(first)]).chain(later).fuse();
        Probed::Compressed(all.boxed(), CompressedLength(longest))
    }

    /// Returns whether a chunk or stripe should end after the frames that were returned so far.
    fn is_at_cut(&self) -> bool {
        // The table has an entry for each of these frames but the first.
        let returned = ((self.table.len() / ENTRY_BYTES + 1) * FRAME_BYTES) as u64;
        let uncut = self.offset - self.last_cut;
        if returned >= self.original.length {
            return self.cuts == Cuts::SectionsAndTable && self.last_cut > 0 && uncut > 0;
        }
        self.cuts != Cuts::Anywhere
            && returned.is_multiple_of(SECTION_BYTES)
            && uncut >= SHORTEST_CUT_BYTES
    }

    /// Returns the next frame or mark, and after the last frame the table.
    async fn step(mut self) -> Result<Option<(Bytes, Self)>, ObjectError> {
        if self.is_at_cut() {
            self.last_cut = self.offset;
            return Ok(Some((Bytes::new(), self)));
        }
        while self.original.frame_bytes() > 0 || !self.jobs.is_empty() {
            let may_receive = self.original.frame_bytes() > 0 && self.reserve_frame();
            let number = self.original.taken / FRAME_BYTES as u64;

            // Finished frames come first, so that they never wait for a slow client.
            let finished = tokio::select! {
                biased;
                Some(frame) = self.jobs.next() => frame,
                received = self.original.next_frame(), if may_receive => {
                    self.jobs.push_back(encode_later(number, received?));
                    continue;
                }
            };

            self.reservations.truncate(self.jobs.len() + 1);
            self.table.extend_from_slice(&self.offset.to_le_bytes());
            self.offset += finished.len() as u64;
            return Ok(Some((finished, self)));
        }

        // A body of one frame has no table. For other bodies, an empty table means that it was
        // already returned, so the stream ends here.
        if self.table.is_empty() {
            return Ok(None);
        }
        let table = std::mem::take(&mut self.table);
        debug_assert_eq!(
            table.len() as u64,
            frames::table_bytes(self.original.length)
        );
        Ok(Some((table.into(), self)))
    }

    /// Returns whether there is memory to receive a frame. That is always true while no job runs,
    /// because the upload keeps its first reservation.
    fn reserve_frame(&mut self) -> bool {
        if self.reservations.len() == self.jobs.len() && self.jobs.len() < PARALLEL_FRAMES {
            self.reservations
                .extend(self.further.try_reserve(FRAME_BYTES, 0));
        }
        self.reservations.len() > self.jobs.len()
    }
}
