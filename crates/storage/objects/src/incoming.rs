//! Receives the body of an upload: splits it into chunks, and checks that the client is fast
//! enough. A *frame* is one buffer of the body, as it arrives from the connection.

use std::pin::pin;
use std::time::Duration;

use bytes::{Buf, Bytes, BytesMut};
use domain::cdc::{Cutter, Profile};
use futures_util::{Stream, StreamExt};
use platform::pace::{self, Pace};
use platform::pages::Gathered;
use tokio::time::{Instant, timeout, timeout_at};

use crate::error::{BodyError, ObjectError};
use crate::growing::UploadBuffer;
use crate::memory::{Memory, UploadReservation};

/// The minimum speed of a client while other requests wait for memory, in bytes per second. A
/// slower client would hold the memory of a chunk for too long.
pub(crate) const SLOWEST_WHEN_SHORT: u64 = 64 << 10;

/// The bytes of a body as they arrive.
pub(crate) type Frames<'a> = &'a mut (dyn Stream<Item = Result<Bytes, BodyError>> + Send + Unpin);

/// A body that is received in chunks.
pub(crate) struct Incoming<'a> {
    body: Frames<'a>,
    spare: Bytes,
    /// Finds content-defined boundaries, if they are used.
    pub cutter: Option<Cutter>,
    /// Whether a slow stream fails the upload. It is `false` for compressed bytes, whose rate says
    /// nothing about the speed of the client.
    pub checks_pace: bool,
    /// Whether an empty frame is a *mark*, which ends the current chunk or stripe. Only the
    /// compressor sends marks, whereas an empty frame of a client means nothing.
    pub obeys_marks: bool,
    pace: Pace,
    memory: Memory,
}

impl<'a> Incoming<'a> {
    pub fn new(body: Frames<'a>, stall_timeout: Duration, memory: Memory) -> Self {
        Self {
            body,
            spare: Bytes::new(),
            cutter: None,
            checks_pace: true,
            obeys_marks: false,
            pace: Pace::over(stall_timeout),
            memory,
        }
    }

    /// Returns the next chunk; `None` at the end of the body. The chunk is as long as `reservation`
    /// allows, unless the body ends or the cutter finds a boundary first.
    pub async fn next_chunk(
        &mut self,
        reservation: &mut UploadReservation,
    ) -> Result<Option<Bytes>, ObjectError> {
        let bytes = reservation.bytes;
        let mut gathered = Arriving::new(bytes, self.cutter.is_some());
        while gathered.missing() > 0 {
            if self.spare.is_empty() {
                match self.next_frame().await? {
                    Some(frame) if self.is_cut(&frame, gathered.length) => break,
                    Some(frame) => self.spare = frame,
                    None => break,
                }
            }
            let offered = self.spare.len().min(gathered.missing());
            let cut = self
                .cutter
                .as_mut()
                .and_then(|cutter| cutter.feed(&self.spare[..offered]));
            reservation
                .cover(gathered.length + cut.unwrap_or(offered))
                .await;
            gathered.add(self.spare.split_to(cut.unwrap_or(offered)));
            if cut.is_some() {
                break;
            }
        }

        Ok(gathered.finish())
    }

    /// Returns the next `bytes` in a buffer as large as `reservation`; `None` at the end of the
    /// body. There are fewer bytes if the body ends or the cutter finds a boundary before.
    pub async fn next_run(
        &mut self,
        bytes: usize,
        reservation: &mut UploadReservation,
    ) -> Result<Option<Gathered>, ObjectError> {
        let mut run: Option<Gathered> = None;
        let mut length = 0;
        while length < bytes {
            if self.spare.is_empty() {
                match self.next_frame().await? {
                    Some(frame) if self.is_cut(&frame, length) => break,
                    Some(frame) => self.spare = frame,
                    None => break,
                }
            }
            let offered = self.spare.len().min(bytes - length);
            let cut = self
                .cutter
                .as_mut()
                .and_then(|cutter| cutter.feed(&self.spare[..offered]));
            let taken = self.spare.split_to(cut.unwrap_or(offered));
            length += taken.len();
            reservation.cover(length).await;
            run.get_or_insert_with(|| Gathered::new(reservation.bytes))
                .push(&taken);
            if cut.is_some() {
                break;
            }
        }

        Ok(run.filter(|run| !run.is_empty()))
    }

    /// Adds bytes to `upload_buffer` until it is complete, gets no more memory, or the body ends.
    pub async fn fill(&mut self, upload_buffer: &mut UploadBuffer) -> Result<(), ObjectError> {
        while !upload_buffer.is_complete() {
            if self.spare.is_empty() {
                let Some(frame) = self.next_frame_for(upload_buffer).await? else {
                    break;
                };
                if self.is_cut(&frame, upload_buffer.length()) {
                    break;
                }
                self.spare = frame;
                continue;
            }
            match upload_buffer.add(&self.spare).await {
                0 => break,
                // Even an empty slice would keep the connection's buffer in memory.
                taken if taken == self.spare.len() => self.spare = Bytes::new(),
                taken => self.spare.advance(taken),
            }
        }
        Ok(())
    }

    /// Returns whether `frame` ends a chunk or stripe that has `length` bytes so far.
    fn is_cut(&self, frame: &Bytes, length: usize) -> bool {
        self.obeys_marks && frame.is_empty() && length > 0
    }

    /// Waits for the next frame, and reviews `upload_buffer` whenever its deadline passes. Returns
    /// `None` at the end of the body, and if the buffer must end early.
    async fn next_frame_for(
        &mut self,
        upload_buffer: &mut UploadBuffer,
    ) -> Result<Option<Bytes>, ObjectError> {
        let mut next = pin!(self.next_frame());
        loop {
            let begun = Instant::now();
            let arrived = match upload_buffer.review_at() {
                Some(deadline) => timeout_at(deadline, &mut next).await.ok(),
                None => Some((&mut next).await),
            };
            // The end of the body says nothing about the speed of the client.
            if !matches!(arrived, Some(Ok(None))) {
                upload_buffer.waited += begun.elapsed();
            }
            match arrived {
                Some(frame) => return frame,
                None if upload_buffer.review() => return Ok(None),
                None => {}
            }
        }
    }

    /// Returns the stream with the bytes that [`Self::next_frame`] has not returned yet.
    pub fn into_rest(self) -> Frames<'a> {
        debug_assert!(self.spare.is_empty(), "bytes of the body would be lost");
        self.body
    }

    /// Returns the next bytes as they have arrived. Fails if the client is too slow.
    pub async fn next_frame(&mut self) -> Result<Option<Bytes>, ObjectError> {
        if !self.checks_pace {
            return Ok(self.body.next().await.transpose()?);
        }
        loop {
            let began = Instant::now();
            let frame = match timeout(self.pace.left(), self.body.next()).await {
                Ok(None) => return Ok(None),
                Ok(Some(Err(error))) => return Err(error.into()),
                Ok(Some(Ok(frame))) => Some(frame),
                Err(_) => None,
            };
            let slowest = if self.memory.waiting() > 0 {
                SLOWEST_WHEN_SHORT
            } else {
                pace::SLOWEST
            };
            let bytes = frame.as_ref().map_or(0, Bytes::len) as u64;
            self.pace
                .step(began.elapsed(), bytes, slowest)
                .map_err(ObjectError::TooSlow)?;
            if frame.is_some() {
                return Ok(frame);
            }
        }
    }

    /// Fails if the body continues after its announced length.
    pub async fn must_be_over(&mut self) -> Result<(), ObjectError> {
        while self.spare.is_empty() {
            match self.next_frame().await? {
                Some(frame) => self.spare = frame,
                None => return Ok(()),
            }
        }
        Err(ObjectError::BodyBroken(
            "more bytes arrived than were announced".into(),
        ))
    }
}

/// A chunk that is being received.
struct Arriving {
    wanted: usize,
    is_cut_by_content: bool,
    one: Bytes,
    many: Option<Gathered>,
    length: usize,
}

impl Arriving {
    /// Creates a chunk of at most `wanted` bytes.
    fn new(wanted: usize, is_cut_by_content: bool) -> Self {
        Self {
            wanted,
            is_cut_by_content,
            one: Bytes::new(),
            many: None,
            length: 0,
        }
    }

    fn missing(&self) -> usize {
        self.wanted - self.length
    }

    fn add(&mut self, frame: Bytes) {
        self.length += frame.len();
        if self.length == frame.len() {
            self.one = frame;
            return;
        }
        let many = self.many.get_or_insert_with(|| {
            let mut many = if self.is_cut_by_content {
                // Content-defined chunks rarely reach the maximum length, so start small and grow
                // with the chunk.
                let at_first = self.wanted.min(Profile::DEFAULT.min() as usize);
                Gathered::Heap(BytesMut::with_capacity(at_first))
            } else {
                Gathered::new(self.wanted)
            };
            many.push(&std::mem::take(&mut self.one));
            many
        });
        many.push(&frame);
    }

    fn finish(self) -> Option<Bytes> {
        if self.length == 0 {
            return None;
        }
        Some(match self.many {
            None => self.one,
            Some(Gathered::Heap(bytes)) => fitting(bytes),
            Some(pooled) => pooled.finish(),
        })
    }
}

/// Returns `bytes` without unused memory, so that the budget counts what is really in use.
fn fitting(bytes: BytesMut) -> Bytes {
    if bytes.len() == bytes.capacity() {
        return bytes.freeze();
    }
    let mut bytes = Vec::from(bytes);
    bytes.shrink_to_fit();
    bytes.into()
}

#[cfg(test)]
mod tests {
    use domain::ChunkId;

    use super::*;

    /// Returns the result of a body of `pieces` pieces, one each second, with or without requests
    /// that wait for memory.
    async fn arrives(
        pieces: usize,
        bytes: usize,
        somebody_waits: bool,
    ) -> Result<usize, ObjectError> {
        let memory = Memory::new(16);
        let held = memory.small_read(1).await;
        let mut waiter = std::pin::pin!(memory.small_read(1));
        if somebody_waits {
            assert!(timeout(Duration::ZERO, waiter.as_mut()).await.is_err());
        }
        let body = futures_util::stream::iter(0..pieces).then(|_| async move {
            // waits: a slow sender, on a paused clock
            tokio::time::sleep(Duration::from_secs(1)).await;
            Ok(Bytes::from(vec![0; bytes]))
        });

        let mut body = Box::pin(body);
        let mut incoming = Incoming::new(&mut body, Duration::from_secs(30), memory.clone());
        let mut found = 0;
        while let Some(frame) = incoming.next_frame().await? {
            found += frame.len();
        }
        drop(held);
        Ok(found)
    }

    #[tokio::test]
    async fn content_is_cut_the_same_however_it_arrives() {
        let mut x = 7_u64;
        let mut random = || {
            x = x.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
            (x >> 56) as u8
        };

        let body: Vec<u8> = (0..9 << 20).map(|_| random()).collect();
        let expected: Vec<_> = domain::cdc::cuts(&body, Profile::DEFAULT)
            .map(|cut| ChunkId::of(&body[cut]))
            .collect();
        assert!(expected.len() > 1, "the body has a cut");
        for frame in [1000, 65_536, body.len()] {
            let frames = body
                .chunks(frame)
                .map(|frame| Ok(Bytes::copy_from_slice(frame)));
            let mut frames = futures_util::stream::iter(frames);
            let memory = Memory::new(64 << 20);
            let mut incoming = Incoming::new(&mut frames, Duration::from_secs(30), memory.clone());
            incoming.cutter = Some(Cutter::new(Profile::DEFAULT));
            let mut found = Vec::new();
            loop {
                let mut reservation = memory.upload(Profile::DEFAULT.max() as usize, None).await;
                let Some(bytes) = incoming.next_chunk(&mut reservation).await.unwrap() else {
                    break;
                };
                found.push(ChunkId::of(&bytes));
            }
            assert_eq!(found, expected, "frames of {frame} bytes");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn how_slow_a_body_may_be() {
        // (bytes per second, whether others wait for memory, whether the body is accepted)
        for (bytes, somebody_waits, borne) in [
            (1024, false, true),
            (1023, false, false),
            (65_536, true, true),
            (65_535, true, false),
        ] {
            let outcome = arrives(100, bytes, somebody_waits).await;
            assert_eq!(
                outcome.is_ok(),
                borne,
                "{bytes} bytes a second, {somebody_waits}: {outcome:?}"
            );
            assert!(
                borne || matches!(outcome, Err(ObjectError::TooSlow(_))),
                "{outcome:?}"
            );
        }
    }
}
