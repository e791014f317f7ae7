//! Receives the next chunk or stripe of an upload, within the gateway's memory budget.
//!
//! Memory is reserved before the bytes are read, so that a full budget slows the client down.

use std::sync::Arc;

use bytes::Bytes;
use datapath::{KeepAlive, Spread};
use domain::chunking::ChunkMode;
use platform::pages::Gathered;
use tokio::time::{Instant, timeout};

use super::{Api, Upload};
use crate::error::ObjectError;
use crate::growing::{BufferSize, UploadBuffer};
use crate::incoming::Incoming;
use crate::key_check::KeyCheck;
use crate::memory::{SHORT_UPLOAD_BYTES, UploadReservation};

/// Number of chunks of a body that are written at the same time.
const IN_FLIGHT: usize = 2;

/// Number of concurrent chunk writes for an S3 object. It is higher because several chunks are
/// hashed at once in vector registers, which pays off only with more than two.
const CHUNKS_IN_FLIGHT: usize = 8;

/// Number of concurrent stripe writes for an S3 object. A stripe goes through four stages: it is
/// received, encoded and written, and then its file names are synced. With only two stripes, the
/// disks and the processor would wait for each other.
const STRIPES_IN_FLIGHT: usize = 4;

/// The bytes of a chunk or stripe with their reservation. `None` at the end of the body.
type Received<T> = Result<Option<(T, KeepAlive)>, ObjectError>;

impl Upload<'_> {
    /// Receives a chunk of at most `expected` bytes.
    pub async fn next_chunk(
        &mut self,
        body: &mut Incoming<'_>,
        expected: usize,
    ) -> Received<Bytes> {
        if self.may_cut_anywhere() {
            // Box the future, so that the futures of small puts stay small.
            let upload_buffer =
                Box::pin(self.next_growing(body, expected, |length| length)).await?;
            return Ok(upload_buffer.map(|(bytes, reservation)| (bytes.finish(), reservation)));
        }

        let mut reservation = self.reservation(expected).await?;
        let Some(bytes) = self
            .until_received(body.next_chunk(&mut reservation))
            .await?
        else {
            return Ok(None);
        };
        let reservation = self
            .keep(body, reservation, bytes.len(), bytes.len())
            .await?;
        Ok(Some((bytes, reservation)))
    }

    /// Receives at most `expected` bytes for a stripe. `stored` maps a data length to the size of
    /// its stripe with parity.
    pub async fn next_stripe(
        &mut self,
        body: &mut Incoming<'_>,
        expected: usize,
        stored: impl Fn(usize) -> usize,
    ) -> Received<Gathered> {
        if self.may_cut_anywhere() {
            return Box::pin(self.next_growing(body, expected, stored)).await;
        }

        let mut reservation = self.reservation(stored(expected)).await?;
        let next = body.next_run(expected, &mut reservation);
        let Some(payload) = self.until_received(next).await? else {
            return Ok(None);
        };
        let whole = stored(payload.len());
        reservation.cover(whole).await;
        let reservation = self.keep(body, reservation, payload.len(), whole).await?;
        Ok(Some((payload, reservation)))
    }

    /// Returns whether the body replaces an existing one.
    pub(super) fn is_rewrite(&self) -> bool {
        matches!(self.fallback.spread, Spread::Complete { .. })
    }

    fn may_cut_anywhere(&self) -> bool {
        // A rewrite, which changes the redundancy of existing objects, must cut equal objects at
        // the same offsets. Otherwise a cloned bucket would stop sharing its data with the
        // original.
        self.api == Api::S3
            && !self.is_rewrite()
            && self.chunk_mode == ChunkMode::Fixed
            && self.announced.is_none_or(|all| all > SHORT_UPLOAD_BYTES)
    }

    async fn next_growing(
        &mut self,
        body: &mut Incoming<'_>,
        payload: usize,
        stored: impl Fn(usize) -> usize,
    ) -> Received<Gathered> {
        let memory = &self.objects.inner.memory;
        let size = BufferSize {
            payload,
            stored: stored(payload),
        };
        let asked = Instant::now();
        let mut whole = None;
        // Compressed bytes arrive at a fraction of the client's rate, and rarely fill the buffer.
        let is_compressed = self.compresses();
        if self.is_slow || is_compressed {
            // Such an upload reserves memory step by step, so here it only waits until it may start
            // another write.
            self.beside_writes(|| Some(())).await?;
        } else {
            whole = self
                .beside_writes(|| UploadBuffer::whole_now(memory, size))
                .await?;
        }
        let mut upload_buffer = match whole {
            Some(upload_buffer) => upload_buffer,
            None => {
                let client = KeyCheck::current().map(|check| check.client());
                let client = client.unwrap_or_default();
                self.in_time(UploadBuffer::begin(memory, size, self.is_slow, &client))
                    .await?
            }
        };
        if is_compressed {
            upload_buffer.prefer_steps();
        }

        let waited = asked.elapsed();
        self.until_received(body.fill(&mut upload_buffer)).await?;
        tracing::trace!(?waited, received = ?asked.elapsed(), "a piece has arrived");
        self.is_slow = upload_buffer.is_slow();
        match upload_buffer.length() {
            0 => Ok(None),
            length => self
                .in_time(upload_buffer.finish(stored(length)))
                .await
                .map(Some),
        }
    }

    /// Reserves the initial memory for an upload buffer of at most `bytes`, for an upload whose
    /// chunk boundaries are fixed, so that a chunk cannot end early when memory is short.
    async fn reservation(&mut self, bytes: usize) -> Result<UploadReservation, ObjectError> {
        let memory = &self.objects.inner.memory;
        match self.beside_writes(|| memory.upload_now(bytes)).await? {
            Some(reservation) => Ok(reservation),
            None => self.in_time(memory.upload(bytes, self.announced)).await,
        }
    }

    /// Shrinks `reservation` to `stored` bytes, once its buffer is complete with `length` bytes of
    /// data.
    async fn keep(
        &self,
        body: &mut Incoming<'_>,
        reservation: UploadReservation,
        length: usize,
        stored: usize,
    ) -> Result<KeepAlive, ObjectError> {
        // Read the end of the stream before reserving, because a small upload must hold no memory
        // while it waits for its client.
        if self.hash.is_some() && self.announced == Some(length as u64) {
            body.must_be_over().await?;
        }
        Ok(Arc::new(self.in_time(reservation.keep(stored)).await?))
    }

    /// Waits for this body's pending writes until another write may start and `reserve` succeeds.
    /// Returns `None` if all writes have ended before that.
    async fn beside_writes<T>(
        &mut self,
        reserve: impl Fn() -> Option<T>,
    ) -> Result<Option<T>, ObjectError> {
        self.objects.inner.read_cache.yield_to_requests();
        let limit = match (self.api, self.scheme) {
            (Api::Native | Api::NativeWithStoreScheme, _) => IN_FLIGHT,
            (Api::S3, None) => CHUNKS_IN_FLIGHT,
            (Api::S3, Some(_)) => STRIPES_IN_FLIGHT,
        };
        while !self.in_flight.is_empty() {
            if self.in_flight.len() < limit
                && let Some(reservation) = reserve()
            {
                return Ok(Some(reservation));
            }
            self.next_written().await?;
        }
        Ok(None)
    }

    /// Waits for memory, with a time limit.
    async fn in_time<T>(&self, reservation: impl Future<Output = T>) -> Result<T, ObjectError> {
        let stall_timeout = self.objects.settings().stall_timeout;
        timeout(stall_timeout, reservation)
            .await
            .map_err(|_| ObjectError::Busy {
                waited_s: stall_timeout.as_secs(),
            })
    }
}
