//! Serves a compressed, unencrypted object through the [read cache](crate::read_cache), which keeps
//! it decoded. A hit then costs the same as for an object that is not compressed.
//!
//! The cache holds *pieces*, which begin at each MiB of the original bytes. A download takes the
//! cached pieces from there, and decodes each *run* of other pieces as one stream, so that it still
//! reads ahead. It copies a popular piece into the cache while that piece passes through, if the
//! requested range covers all of it.

use std::ops::Range;

use bytes::Bytes;
use datapath::Reservation;
use domain::compression::Compressed;
use futures_util::{StreamExt, stream};
use platform::pages::Gathered;

use super::ObjectReader;
use crate::compression::PayloadStream;
use crate::error::{FrameError, ObjectError};
use crate::memory::{RANGE_BYTES, SHORT_RANGE_BYTES, SMALL_BYTES};
use crate::read_cache::{RangeKey, ReadCache};
use crate::source::holding;

const PIECE: u64 = RANGE_BYTES as u64;

/// Maximum number of pieces in a run. It limits the search for the next cached piece.
const RUN_PIECES: u64 = 1024;

impl ObjectReader {
    /// Returns whether `range` of a compressed object is read with [`Self::decode_through_cache`].
    /// The plain text of an encrypted object must never enter the cache, because a hit does not
    /// check the key.
    pub(super) fn caches_decoded(&self, range: &Range<u64>) -> bool {
        self.may_use_cache
            && self.envelope().is_none()
            && range.start + u64::from(SHORT_RANGE_BYTES) <= range.end
            && range.end <= self.found.row.size
    }

    /// Returns the original bytes in `range`, and decodes only those that are not cached.
    pub(super) fn decode_through_cache(
        &self,
        whole: Compressed,
        range: Range<u64>,
    ) -> PayloadStream {
        assert!(self.envelope().is_none(), "plain text must not be cached");
        let download = Download {
            // Keep the compressed bytes out of the cache, which would otherwise hold both forms.
            reader: Self {
                may_use_cache: false,
                ..self.clone()
            },
            whole,
            start: range.start,
            left: range,
            run: None,
        };
        stream::try_unfold(download, Download::step).boxed()
    }
}

/// The state of a download between two buffers. It holds no cached piece, so a paused download does
/// not keep an evicted piece in memory.
struct Download {
    reader: ObjectReader,
    whole: Compressed,
    /// The position of the first requested byte.
    start: u64,
    /// The bytes that were not sent yet.
    left: Range<u64>,
    run: Option<Run>,
}

/// Consecutive pieces that are being decoded.
struct Run {
    decoded: PayloadStream,
    end: u64,
    /// Decoded bytes that were not sent yet.
    spare: Bytes,
    /// The bytes so far of a piece that will enter the cache, and their reservations.
    entering: Option<(Gathered, [Reservation; 2])>,
}

impl Download {
    async fn step(mut self) -> Result<Option<(Bytes, Self)>, ObjectError> {
        if self.left.is_empty() {
            return Ok(None);
        }
        let bytes = if let Some(run) = self.run.take() {
            self.decode(run).await?
        } else if let Some(bytes) = self.cached() {
            bytes
        } else {
            let run = self.open_run().await?;
            self.decode(run).await?
        };
        self.left.start += bytes.len() as u64;
        Ok(Some((bytes, self)))
    }

    fn cache(&self) -> &ReadCache {
        &self.reader.objects.inner.read_cache
    }

    /// Returns the range and the key of the piece that contains `position`.
    fn piece_at(&self, position: u64) -> (Range<u64>, RangeKey) {
        let start = position / PIECE * PIECE;
        let piece = start..(start + PIECE).min(self.reader.found.row.size);
        let key = RangeKey::decoded(self.reader.body_id(), &piece);
        (piece, key)
    }

    /// Reserves the memory of a piece, if it is free. It counts as lent, because a paused download
    /// cannot give it back.
    fn reserve(&self, bytes: usize) -> Option<[Reservation; 2]> {
        let memory = &self.reader.objects.inner.memory;
        Some([memory.lend(bytes)?, memory.fast_read_now(bytes)?])
    }

    /// Returns the next bytes, if their piece is cached.
    fn cached(&self) -> Option<Bytes> {
        self.cache().yield_to_requests();
        let (piece, key) = self.piece_at(self.left.start);
        let all = self.cache().find(&key)?.pop()?;
        let end = self.left.end.min(piece.end);
        let wanted =
            all.slice((self.left.start - piece.start) as usize..(end - piece.start) as usize);

        // The connection may hold the piece beyond its eviction. If the budget has no room for
        // that, the connection gets a short copy, as in `crate::paused`.
        let bytes = match self.reserve(all.len()) {
            Some([loan, share]) => holding(loan, holding(share, wanted)),
            None => Bytes::copy_from_slice(&wanted[..wanted.len().min(SMALL_BYTES as usize)]),
        };
        self.cache().count_hit(bytes.len());
        Some(bytes)
    }

    /// Begins to decode the bytes up to the next cached piece.
    async fn open_run(&mut self) -> Result<Run, ObjectError> {
        let first = self.left.start / PIECE;
        let limit = self.left.end.min((first + RUN_PIECES) * PIECE);
        let end = (first + 1..limit.div_ceil(PIECE))
            .map(|number| number * PIECE)
            .find(|start| self.cache().contains(&self.piece_at(*start).1))
            .unwrap_or(limit);

        let opened = self.reader.decode(self.whole, self.left.start..end).await;
        // After the first bytes, the client only sees a broken connection.
        if let Err(error) = &opened
            && self.left.start > self.start
        {
            let object = self.reader.request.name.to_string();
            tracing::warn!(?object, error = ?error.to_string(), "download failed");
        }
        Ok(Run {
            decoded: opened?,
            end,
            spare: Bytes::new(),
            entering: None,
        })
    }

    /// Returns the next bytes of `run`, which all belong to one piece.
    async fn decode(&mut self, mut run: Run) -> Result<Bytes, ObjectError> {
        while run.spare.is_empty() {
            run.spare = run.decoded.next().await.ok_or(FrameError::Truncated)??;
        }
        let (piece, key) = self.piece_at(self.left.start);
        let missing = (piece.end - self.left.start) as usize;
        let bytes = crate::compression::take_front(&mut run.spare, missing);
        self.cache().count_miss(bytes.len());

        if self.left.start == piece.start && piece.end <= run.end && self.cache().admits(key) {
            let reservations = self.reserve(missing);
            run.entering = reservations.map(|reservations| (Gathered::new(missing), reservations));
        }
        if let Some((gathered, _)) = &mut run.entering {
            gathered.push(&bytes);
        }
        if bytes.len() == missing
            && let Some((gathered, [loan, share])) = run.entering.take()
        {
            let cache = &self.reader.objects.inner.read_cache;
            let bytes = holding(loan, holding(share, gathered.finish()));
            cache.insert(key, vec![bytes]).await;
        }

        if self.left.start + (bytes.len() as u64) < run.end {
            self.run = Some(run);
        }
        Ok(bytes)
    }
}
