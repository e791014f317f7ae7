//! Reads one range of an object from its nodes, and reports bad copies.

use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use api::metadata::FoundExtent;
use bytes::Bytes;
use datapath::{Part, ReadError, Reservation, StripePart};
use domain::change::{BadCopy, Change};
use domain::located::{LocatedChunk, LocatedStripe};
use domain::record::ObjectName;
use domain::stripe::Unit;
use platform::request_id;
use platform::sync::Mutex;

use crate::error::ObjectError;
use crate::lease::WatermarkGuard;
use crate::parts::{BodySpan, Wanted, WantedPart};
use crate::read_cache::RangeKey;
use crate::service::Objects;

/// The bytes of a range, divided into the buffers in which they are sent.
pub(crate) type Buffers = VecDeque<Bytes>;

/// Everything that one download needs to read its chunks and stripes.
pub(crate) struct Source {
    pub objects: Objects,
    pub name: ObjectName,
    pub read_quorum: u8,
    /// `true` if at most [`crate::memory::SMALL_BYTES`] are read in total.
    pub is_small: bool,
    pub may_use_cache: bool,
    /// Keeps garbage collection from deleting the object's chunks.
    pub _guard: Arc<WatermarkGuard>,
    pub request_id: Option<Arc<str>>,
    /// The last chunk that had bad copies or has moved, with its good nodes first. This avoids
    /// asking the bad nodes again for each range of the chunk.
    pub moved: Mutex<Option<LocatedChunk>>,
}

impl Source {
    /// Reads a part. `reservation` is its reserved memory, which is released when the bytes are
    /// sent. Small reads release it at once.
    pub async fn fetch(
        self: Arc<Self>,
        part: WantedPart,
        reservation: Reservation,
    ) -> Result<Buffers, ObjectError> {
        // The body is read after the request handler has returned, so the request id is set here.
        let buffers =
            request_id::scope(self.request_id.clone(), self.fetch_now(part, reservation)).await;
        if buffers.is_err() {
            self.objects.inner.lookups.forget(&self.name);
        }
        buffers
    }

    /// Logs an error after the response has begun. The client only sees a broken connection.
    pub fn log(&self, error: &ObjectError) {
        let (id, object) = (self.request_id.as_deref(), self.name.to_string());
        tracing::warn!(id, ?object, error = ?error.to_string(), "download failed");
    }

    async fn fetch_now(
        &self,
        part: WantedPart,
        mut reservation: Reservation,
    ) -> Result<Buffers, ObjectError> {
        let mut admitted = None;
        // Box the rarer branches, so that they do not enlarge the future of a small read.
        let read = if self.is_small {
            self.read(&part).await
        } else {
            Box::pin(self.read_through_cache(&part, &mut admitted)).await
        };
        let buffers = match read {
            Ok(buffers) => buffers,
            Err(error) => Box::pin(self.read_elsewhere(part, error)).await?,
        };

        if self.is_small {
            return Ok(buffers.into());
        }
        // Give each shard its own reservation, so that its memory is released as soon as it has
        // been sent. The remaining reservation is released now, because it was only needed in case
        // missing shards had to be rebuilt.
        let held = buffers
            .into_iter()
            .map(|bytes| holding(reservation.split(bytes.len()), bytes));
        let held: Vec<_> = held.collect();
        if let Some(key) = admitted {
            Box::pin(self.objects.inner.read_cache.insert(key, held.clone())).await;
        }
        Ok(held.into())
    }

    /// Takes a part from the read cache if that is allowed, and otherwise from its nodes. A hit
    /// holds a reservation like any other read, because it may be evicted while it is being sent.
    /// Sets `admitted` if the part should now enter the cache.
    async fn read_through_cache(
        &self,
        part: &WantedPart,
        admitted: &mut Option<RangeKey>,
    ) -> Result<Vec<Bytes>, ReadError> {
        let cache = &self.objects.inner.read_cache;
        cache.yield_to_requests();
        let Some(key) = RangeKey::of(&part.wanted).filter(|_| self.may_use_cache) else {
            return self.read(part).await;
        };
        if let Some(buffers) = cache.get(&key) {
            return Ok(buffers);
        }
        let buffers = self.read(part).await?;
        *admitted = cache.admits(key).then_some(key);
        Ok(buffers)
    }

    /// Looks up a part that could not be read, and reads it if it is on other nodes now.
    async fn read_elsewhere(
        &self,
        part: WantedPart,
        error: ReadError,
    ) -> Result<Vec<Bytes>, ObjectError> {
        // Take a new guard against garbage collection, so that the replicas from this new lookup
        // are not deleted before they are read.
        let Ok(_watermark) = self.objects.begin() else {
            return Err(error.into());
        };
        let extent = self.extent(part.place.span, part.place.extent).await;
        let extent =
            extent.inspect_err(|_| tracing::warn!(%error, "failed to read from the nodes"))?;
        if let Some(parts) = part.converted(&extent) {
            let mut buffers = Vec::new();
            for part in &parts {
                buffers.extend(self.read(part).await?);
            }
            return Ok(buffers);
        }

        let again = part.clone().located(&extent);
        if again.wanted == part.wanted {
            let nodes = &self.objects.inner.nodes;
            if let (Wanted::Chunk(chunk, range), 0 | 1) = (&part.wanted, self.read_quorum)
                && let Some(bytes) = nodes
                    .read_unrecorded(&chunk.chunk, part.place.span.class, &chunk.nodes, range)
                    .await
            {
                return Ok(vec![bytes]);
            }
            return Err(error.into());
        }
        if let Wanted::Chunk(chunk, _) = &again.wanted {
            *self.moved.lock() = Some(chunk.clone());
        }
        Ok(self.read(&again).await?)
    }

    async fn read(&self, part: &WantedPart) -> Result<Vec<Bytes>, ReadError> {
        match &part.wanted {
            Wanted::Chunk(chunk, range) => self
                .read_chunk(chunk, range, part)
                .await
                .map(|bytes| vec![bytes]),
            Wanted::Stripe(stripe, range, bytes) => {
                self.read_stripe(stripe, range, *bytes, part).await
            }
        }
    }

    async fn read_stripe(
        &self,
        stripe: &LocatedStripe,
        range: &StripePart,
        bytes: usize,
        part: &WantedPart,
    ) -> Result<Vec<Bytes>, ReadError> {
        let mut bad = Vec::new();
        let outcome = self
            .objects
            .inner
            .nodes
            .read_stripe(stripe, range, &mut bad)
            .await;
        if !bad.is_empty() {
            self.report(Unit::Stripe(stripe.stripe.id), part, bad);
        }

        let read = outcome?;
        if read.rebuilt > 0 {
            self.objects.inner.degraded.fetch_add(1, Ordering::Relaxed);
        }
        let mut left = bytes;
        let cut = |mut frame: Bytes| {
            frame.truncate(left);
            left -= frame.len();
            frame
        };

        Ok(read
            .shards
            .into_iter()
            .map(cut)
            .filter(|frame| !frame.is_empty())
            .collect())
    }

    fn report(&self, unit: Unit, part: &WantedPart, copies: Vec<BadCopy>) {
        tracing::warn!(%unit, ?copies,
            "some copies of a chunk are missing or damaged, so the read has used other copies");
        let report = Change::Report {
            class: part.place.span.class,
            unit,
            seen: part.seen,
            copies,
        };
        // If the queue is full, the report is lost. The next read, or the leader's next check of
        // that disk, finds the bad copy again.
        self.objects.inner.bad.try_send(report).ok();
    }

    async fn read_chunk(
        &self,
        chunk: &LocatedChunk,
        range: &Part,
        part: &WantedPart,
    ) -> Result<Bytes, ReadError> {
        let mut bad = Vec::new();
        let nodes = &self.objects.inner.nodes;
        let moved = self.moved.lock().clone();
        let moved = moved.filter(|moved| moved.chunk == chunk.chunk);
        let holders = moved.as_ref().map_or(&chunk.nodes, |moved| &moved.nodes);
        let outcome = match self.read_quorum {
            0 | 1 => nodes.read(&chunk.chunk, holders, range, &mut bad).await,
            copies => nodes
                .read_agreeing(&chunk.chunk, holders, copies, &mut bad)
                .await
                .map(|bytes| match range {
                    Part::Whole => bytes,
                    // A slice would keep the whole chunk in memory until it is sent.
                    Part::Range(range) => {
                        Bytes::copy_from_slice(&bytes[range.start as usize..range.end as usize])
                    }
                }),
        };

        if !bad.is_empty() {
            let mut nodes = holders.clone();
            nodes.sort_by_key(|node| bad.iter().any(|copy| copy.node == *node));
            *self.moved.lock() = Some(LocatedChunk {
                chunk: chunk.chunk,
                nodes,
            });
            self.report(Unit::Chunk(chunk.chunk.id), part, bad);
        }

        outcome
    }

    pub async fn extent(&self, span: BodySpan, extent: u32) -> Result<FoundExtent, ObjectError> {
        let meta = &self.objects.inner.meta;
        let located = self
            .objects
            .retrying(|| meta.extent(span.body, extent))
            .await;
        match &located {
            // This is expected for a multipart object, whose metadata lists parts instead of
            // chunks.
            Err(ObjectError::NotFound) if extent == 0 => {}
            Err(error) => {
                let object = self.name.to_string();
                tracing::warn!(?object, extent, %error,
                    "failed to fetch a part of an object's chunk list from the metadata");
            }
            Ok(_) => {}
        }
        located
    }
}

/// Returns bytes that keep a reservation until they are dropped.
pub(crate) fn holding(reservation: Reservation, bytes: Bytes) -> Bytes {
    Bytes::from_owner(Reserved {
        bytes,
        _reservation: reservation,
    })
}

struct Reserved {
    bytes: Bytes,
    _reservation: Reservation,
}

impl AsRef<[u8]> for Reserved {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}
