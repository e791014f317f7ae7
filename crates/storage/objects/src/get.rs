//! Reads an object: one lookup, then verified pieces of its chunks. The next pieces are read in
//! advance, as far as the [window](crate::window) allows.
//!
//! Chunks are read in pieces of 1 MiB, or less for slow clients (see [`crate::memory`]). With each
//! piece, the node sends the checksums of the bytes before and after it. Joined with the checksum
//! of the piece, they must give the one in the metadata (see `api::chunk_store::ChunkPart`). Only
//! then is the piece sent. If a node fails in the middle of a chunk, the next piece comes from
//! another node, and the client does not notice. Only stripes are read as a whole, because their
//! shards come from several nodes at once, and so are chunks of which several copies must agree.
//!
//! The first piece is read before the response begins. So an unreadable object is an error and not
//! an interrupted download. Further extents are requested when they are needed. The body exists
//! until the reader is dropped, even if the object is removed (see [`crate::lease`]). Only its
//! replicas can move to other nodes, so a chunk that cannot be read is looked up again.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use api::metadata::{FoundExtent, LookupResult};
use api::reads::{FoundBucket, FoundObject, NO_SETTINGS};
use api::{Query, request_id};
use bytes::Bytes;
use domain::encryption::{ClientKey, Encryption, Envelope, Parent};
use domain::feed::Cursor;
use domain::level::HEAD_LEVEL;
use domain::located::LocatedExtent;
use domain::policy::Redundancy;
use domain::record::{ObjectName, ObjectRow};
use domain::version::{PartRef, VersionId, VersionRow};
use domain::{BucketName, LogPosition, Scheme, packets};
use futures_util::future::BoxFuture;
use futures_util::{Stream, StreamExt, stream};
use parking_lot::Mutex;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout};

use crate::encryption::{BodyKey, decrypt, plan};
use crate::error::ObjectError;
use crate::key_check::KeyCheck;
use crate::lease::FloorGuard;
use crate::memory::{FAST_READ_WITHIN, PIECE_BYTES, SHORT_PIECE_BYTES, SMALL_BYTES};
use crate::parts::{BodySpan, Wanted, WantedPart, parts_of, spans_of};
use crate::paused::{Parked, Piece};
use crate::service::Objects;
use crate::source::{Buffers, Source};
use crate::window::Window;

/// A request to read an object.
#[derive(Clone, Debug)]
pub struct GetRequest {
    /// Bucket and key.
    pub name: ObjectName,
    /// Number of copies of each chunk that must be read and agree.
    pub read_quorum: u8,
}

/// An object without its bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ObjectHead {
    /// Id of the version.
    pub version: LogPosition,
    /// The version.
    pub row: ObjectRow,
    /// Its erasure coding, if it has stripes.
    pub scheme: Option<Scheme>,
    /// Number of extents.
    pub extents: u32,
    /// The smallest number of copies of any chunk in the first extent, including copies that were
    /// reported as bad. Does not apply to stripes.
    pub fewest_copies: usize,
}

/// An object that was looked up and can be read. Its body exists until the last clone and the last
/// stream are dropped.
#[derive(Clone)]
pub struct ObjectReader {
    objects: Objects,
    found: LookupResult,
    guard: Arc<FloorGuard>,
    request: GetRequest,
    /// The key in the request, for SSE-C.
    client_key: Option<ClientKey>,
}

/// The result of a search for a version.
pub struct Opened {
    /// Its bucket, if that exists.
    pub bucket: Option<FoundBucket>,
    /// The version, if it exists.
    pub version: Option<OpenedVersion>,
}

/// A version that was looked up.
pub struct OpenedVersion {
    /// Its position.
    pub at: LogPosition,
    /// The version.
    pub row: VersionRow,
    /// Reads its bytes. A delete marker has none.
    pub reader: ObjectReader,
}

impl Objects {
    /// Looks an object up. Its bytes can be read until the reader is dropped.
    pub fn open(&self, request: GetRequest) -> BoxFuture<'_, Result<ObjectReader, ObjectError>> {
        Box::pin(async move {
            // The floor comes before the lookup. Otherwise, the chunks of an object that is deleted
            // in between could be collected while they are read.
            let guard = self.begin()?;
            let found = self.look_up(&request.name).await?;
            guard.reads(found.row.body);
            Ok(ObjectReader {
                objects: self.clone(),
                found,
                guard: Arc::new(guard),
                request,
                client_key: None,
            })
        })
    }

    /// Looks up the version with this id, or the newest one, which may be a delete marker. `known`
    /// are the settings of the bucket that the caller has.
    pub fn open_version<'a>(
        &'a self,
        name: &'a ObjectName,
        id: Option<VersionId>,
        known: Option<LogPosition>,
    ) -> BoxFuture<'a, Result<Opened, ObjectError>> {
        self.open_with(name, Query::version(name.clone(), id, known))
    }

    /// Like [`Self::open_version`], for a caller that needs only the row and the envelope. It must
    /// not ask the reader for bytes or parts.
    pub fn open_head<'a>(
        &'a self,
        name: &'a ObjectName,
        id: Option<VersionId>,
        known: Option<LogPosition>,
    ) -> BoxFuture<'a, Result<Opened, ObjectError>> {
        if self.inner.level.load(Ordering::Relaxed) < HEAD_LEVEL {
            return self.open_version(name, id, known);
        }
        self.open_with(name, Query::head(name.clone(), id, known))
    }

    /// Looks up the version of `name` that the change before this place in its history keeps.
    pub fn open_kept<'a>(
        &'a self,
        name: &'a ObjectName,
        place: Cursor,
    ) -> BoxFuture<'a, Result<Opened, ObjectError>> {
        self.open_with(name, Query::kept_version(name.bucket.clone(), place))
    }

    fn open_with<'a>(
        &'a self,
        name: &'a ObjectName,
        query: Query<FoundObject>,
    ) -> BoxFuture<'a, Result<Opened, ObjectError>> {
        Box::pin(async move {
            // The floor comes before the lookup, as in `open`.
            let guard = self.begin()?;

            let FoundObject { bucket, version } = self.query(query).await?;
            let Some(found) = version else {
                return Ok(Opened {
                    bucket,
                    version: None,
                });
            };
            self.inner.keeper.learn(found.index);
            if !found.row.info.is_marker {
                guard.reads(found.row.object.body);
            }
            let (at, row) = (found.at, found.row.clone());
            let policy = self.policy(&name.bucket);
            let reader = ObjectReader {
                objects: self.clone(),
                found: found.into(),
                guard: Arc::new(guard),
                client_key: None,
                request: GetRequest {
                    name: name.clone(),
                    read_quorum: policy.read_quorum.unwrap_or(1),
                },
            };
            let version = Some(OpenedVersion { at, row, reader });
            Ok(Opened { bucket, version })
        })
    }

    /// Returns an object without its bytes.
    pub fn head<'a>(
        &'a self,
        name: &'a ObjectName,
    ) -> BoxFuture<'a, Result<ObjectHead, ObjectError>> {
        Box::pin(async move { Ok(head_of(&self.look_up(name).await?)) })
    }

    /// Asks the coordinators, or returns a cached response if this is permitted.
    async fn look_up(&self, name: &ObjectName) -> Result<LookupResult, ObjectError> {
        if let Some(found) = self.inner.lookups.get(name) {
            return Ok(found);
        }
        // A change between this moment and the response keeps that out of the cache.
        let begun = self.inner.lookups.begin();
        let found = if KeyCheck::current().is_some() {
            let query = Query::version(name.clone(), None, Some(NO_SETTINGS));
            self.query(query).await?.try_into()?
        } else {
            self.retrying(|| self.inner.meta.lookup(name)).await?
        };
        self.inner.keeper.learn(found.index);
        self.inner.lookups.put(name, &found, begun);
        Ok(found)
    }
}

fn head_of(found: &LookupResult) -> ObjectHead {
    ObjectHead {
        version: found.version,
        row: found.row.clone(),
        scheme: match &found.first {
            LocatedExtent::Stripes(stripes) => stripes.first().map(|stripe| stripe.scheme),
            LocatedExtent::Chunks(_) => None,
        },
        extents: found.extents,
        fewest_copies: match &found.first {
            LocatedExtent::Chunks(chunks) => chunks
                .iter()
                .map(|chunk| chunk.nodes.len())
                .min()
                .unwrap_or(usize::MAX),
            LocatedExtent::Stripes(_) => usize::MAX,
        },
    }
}

impl ObjectReader {
    /// Returns the object without its bytes.
    pub fn head(&self) -> ObjectHead {
        head_of(&self.found)
    }

    /// Returns the envelope of the body, if it is encrypted.
    pub fn envelope(&self) -> Option<&Envelope> {
        self.found.envelope.as_ref()
    }

    /// Returns a reader with the client's key of SSE-C.
    pub fn with_key(&self, key: ClientKey) -> Self {
        Self {
            client_key: Some(key),
            ..self.clone()
        }
    }

    /// Returns the body, if it is stored as a new object in `bucket` would be. The policy of its
    /// own bucket does not tell that, because it may have changed.
    pub fn body_for<'a>(
        &'a self,
        bucket: &'a BucketName,
        encryption: Option<&'a Encryption>,
    ) -> BoxFuture<'a, Result<Option<LogPosition>, ObjectError>> {
        Box::pin(async move {
            let key = self.client_key.as_ref();
            match (self.envelope(), encryption) {
                (None, None) => {}
                (Some(envelope), Some(wanted))
                    if Encryption::of(envelope, key).as_ref() == encryption =>
                {
                    // A disabled key allows no copy.
                    let (new, _) = self.objects.new_envelope(wanted).await?;
                    if self.has_older_key(&new.parent).await? {
                        return Ok(None);
                    }
                }
                _ => return Ok(None),
            }
            let (objects, body) = (&self.objects, self.found.row.body);
            let wanted = objects.resolve_policy(bucket, Redundancy::AsConfigured, None)?;
            // An older coordinator does not tell, so the content is written again.
            let found = objects.query(Query::redundancy(body)).await?;
            Ok(found
                .is_some_and(|found| wanted.is_met_by(&found))
                .then_some(body))
        })
    }

    /// Returns whether the body or one of its parts has an earlier version of a KMS key.
    async fn has_older_key(&self, newest: &Parent) -> Result<bool, ObjectError> {
        let Parent::Named {
            version: newest @ 2..,
            ..
        } = newest
        else {
            return Ok(false);
        };
        let mut envelopes = Vec::from_iter(self.envelope().cloned());
        if self.has_parts() {
            let query = Query::encrypted_parts(self.found.row.body);
            let parts = self.objects.query(query).await?.into_iter().flatten();
            envelopes.extend(parts.map(|(_, envelope)| envelope));
        }
        let mut parents = envelopes.iter().map(|envelope| &envelope.parent);
        Ok(parents
            .any(|parent| matches!(parent, Parent::Named { version, .. } if version < newest)))
    }

    /// Returns the bodies that the object consists of, if it was uploaded in parts.
    pub fn parts(&self) -> BoxFuture<'_, Result<Vec<PartRef>, ObjectError>> {
        Box::pin(async move {
            if !self.has_parts() {
                return Ok(Vec::new());
            }
            self.objects
                .query(Query::parts_of_body(self.found.row.body))
                .await
        })
    }

    /// Returns the bytes in `range` as a stream. Reads the first piece before it returns.
    pub fn read(&self, range: Range<u64>) -> BoxFuture<'_, Result<ObjectBody, ObjectError>> {
        Box::pin(async move {
            match self.envelope() {
                None => self.read_stored(self.parts().await?, range).await,
                Some(envelope) => self.read_encrypted(envelope, range).await,
            }
        })
    }

    /// Returns its parts, or else its one body, with the lengths that the nodes have.
    pub(crate) async fn stored_bodies(&self) -> Result<Vec<PartRef>, ObjectError> {
        let mut bodies = self.parts().await?;
        if bodies.is_empty() {
            bodies.push(PartRef {
                body: self.found.row.body,
                class: self.found.class,
                size: self.found.row.size,
                attributes: Vec::new(),
            });
        }
        for body in bodies.iter_mut().filter(|_| self.envelope().is_some()) {
            body.size = packets::stored_length(body.size);
        }
        Ok(bodies)
    }

    fn has_parts(&self) -> bool {
        self.found.row.size > 0 && self.found.first.references() == 0
    }

    async fn read_encrypted(
        &self,
        envelope: &Envelope,
        range: Range<u64>,
    ) -> Result<ObjectBody, ObjectError> {
        let (objects, client) = (&self.objects, self.client_key.as_ref());
        // An empty range needs the key, too.
        objects.parent_key(envelope, client).await?;
        let (mut parts, envelopes): (Vec<PartRef>, Vec<Envelope>) = if self.has_parts() {
            let query = Query::encrypted_parts(self.found.row.body);
            let parts = objects.query(query).await?.ok_or(ObjectError::Forged)?;
            parts.into_iter().unzip()
        } else {
            (Vec::new(), vec![envelope.clone()])
        };
        let (stored, runs) = plan(
            envelopes.iter().map(|envelope| envelope.plain_bytes),
            &range,
        );
        let mut keys = std::collections::BTreeMap::new();
        for run in &runs {
            let envelope = &envelopes[run.index];
            keys.insert(
                run.index,
                (objects.parent_key(envelope, client).await?, envelope.salt),
            );
        }
        if runs.is_empty() {
            return Ok(ObjectBody {
                inner: Box::pin(stream::empty()),
            });
        }
        for part in &mut parts {
            part.size = packets::stored_length(part.size);
        }

        let (counter, name) = (objects.clone(), self.request.name.clone());
        let forged = move || {
            tracing::error!(object = ?name.to_string(), "a packet has a wrong tag");
            counter.inner.forged.fetch_add(1, Ordering::Relaxed);
            ObjectError::Forged
        };
        let key = move |index| BodyKey::derive(&keys[&index].0, &keys[&index].1);
        let mut plain = decrypt(self.read_stored(parts, stored).await?, runs, key, forged).boxed();
        let first = plain.next().await.transpose()?;
        Ok(ObjectBody {
            inner: Box::pin(stream::iter(first.map(Ok)).chain(plain)),
        })
    }

    /// Returns `range` of the bytes that the nodes have. `parts` have their stored lengths.
    pub(crate) async fn read_stored(
        &self,
        parts: Vec<PartRef>,
        range: Range<u64>,
    ) -> Result<ObjectBody, ObjectError> {
        let is_small = range.end - range.start <= SMALL_BYTES;
        let found = &self.found;
        let spans = spans_of(parts, 0, &range).collect();
        let source = Source {
            objects: self.objects.clone(),
            name: self.request.name.clone(),
            read_quorum: self.request.read_quorum,
            is_small,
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
            piece: None,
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
            let size = found.row.size;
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

        // Once the status is sent, an unreadable object can only break the download.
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

/// The verified bytes of an object.
pub struct ObjectBody {
    inner: std::pin::Pin<Box<dyn Stream<Item = Result<Bytes, ObjectError>> + Send>>,
}

impl Stream for ObjectBody {
    type Item = Result<Bytes, ObjectError>;

    fn poll_next(
        mut self: std::pin::Pin<&mut Self>,
        context: &mut std::task::Context<'_>,
    ) -> std::task::Poll<Option<Self::Item>> {
        self.inner.as_mut().poll_next(context)
    }
}

/// A part that is read in advance.
struct Prefetch {
    part: WantedPart,
    /// Ends with the bytes, and the time that they took.
    read: JoinHandle<(Result<Buffers, ObjectError>, Duration)>,
}

/// The state of a stream between two pieces.
struct Streaming {
    source: Arc<Source>,
    range: Range<u64>,
    parts: VecDeque<WantedPart>,
    next_extent: Option<NextExtent>,
    /// The bodies after the current one. Empty unless the object was uploaded in parts.
    spans: VecDeque<BodySpan>,
    /// The first part, until the client asks for it.
    first: Option<Piece>,
    ahead: VecDeque<Prefetch>,
    window: Window,
    piece: Option<Piece>,
    /// Number of the next bytes that were sent before their piece was released.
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
        // Older measurements count less.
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
            if let Some(piece) = &mut state.piece
                && let Some(frame) = piece.next_frame(&mut state.skip)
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

    /// Drops the bytes that were read and not sent, and puts their parts back.
    fn release(&mut self) {
        while let Some(Prefetch { part, .. }) = self.ahead.pop_back() {
            self.parts.push_front(part);
        }
        let piece = self.first.take().or(self.piece.take());
        if let Some(piece) = piece.filter(|piece| !piece.is_empty()) {
            self.skip += piece.sent;
            self.parts.push_front(piece.part);
        }
        self.window = Window::default();
    }

    /// Gets the frames of the next part. Returns `false` at the end.
    async fn refill(&mut self) -> Result<bool, ObjectError> {
        let piece = if let Some(first) = self.first.take() {
            first
        } else if let Some(Prefetch { part, read }) = self.ahead.pop_front() {
            let asked = Instant::now();
            let (buffers, took) = read.await.map_err(|error| {
                ObjectError::NotReady(format!("a read was interrupted: {error}"))
            })?;
            self.window.adjust(asked.elapsed(), took);
            self.piece_of(part, buffers?)
        } else if let Some(part) = self.next_part().await? {
            self.fetch(part).await?
        } else {
            return Ok(false);
        };
        self.piece = Some(piece);
        if !self.pace.is_slow() {
            self.read_ahead().await?;
        }
        Ok(true)
    }

    /// Reads `part`, or only a short piece of it if the client is slow or there is too little
    /// memory.
    async fn fetch(&mut self, mut part: WantedPart) -> Result<Piece, ObjectError> {
        let memory = self.source.objects.inner.memory.clone();
        let is_long = !self.source.is_small && part.bytes() > SHORT_PIECE_BYTES as usize;
        let must_be_whole = is_long && self.source.read_quorum > 1;
        if is_long && !must_be_whole {
            if !self.pace.is_slow() {
                // If the last wait brought no memory, do not wait again.
                let stall_timeout = if self.is_crowded {
                    Duration::ZERO
                } else {
                    FAST_READ_WITHIN
                };
                let room = timeout(stall_timeout, memory.fast_read(part.bytes())).await;
                self.is_crowded = room.is_err();
                if let Ok(room) = room {
                    let buffers = self.source.clone().fetch(part.clone(), room).await?;
                    return Ok(self.piece_of(part, buffers));
                }
            }
            part = self.first_piece(part, SHORT_PIECE_BYTES);
        }

        let room = async {
            if self.source.is_small {
                memory.small_read(part.bytes()).await
            } else if must_be_whole {
                memory.fast_read(part.bytes()).await
            } else {
                memory.short_read(part.bytes()).await
            }
        };

        let stall_timeout = self.source.objects.settings().stall_timeout;
        let room = timeout(stall_timeout, memory.needed_for_read(room))
            .await
            .map_err(|_| ObjectError::Busy {
                waited_s: stall_timeout.as_secs(),
            })?;
        let buffers = self.source.clone().fetch(part.clone(), room).await?;
        Ok(self.piece_of(part, buffers))
    }

    fn piece_of(&self, part: WantedPart, buffers: Buffers) -> Piece {
        let memory = &self.source.objects.inner.memory;
        Piece::new(part, buffers, (!self.source.is_small).then_some(memory))
    }

    /// Starts to read the next parts, while the window has room and there is free memory.
    async fn read_ahead(&mut self) -> Result<(), ObjectError> {
        while self.window.has_room(
            self.ahead.iter().map(|read| read.part.bytes()).sum(),
            self.ahead.len(),
        ) {
            let Some(part) = self.next_part().await? else {
                break;
            };
            let (memory, bytes) = (&self.source.objects.inner.memory, part.bytes());
            let room = if self.ahead.is_empty() {
                memory.fast_read_now(bytes)
            } else {
                memory.spare_for_read(bytes)
            };
            let Some(room) = room else {
                self.parts.push_front(part);
                break;
            };
            let (fetch, begun) = (
                self.source.clone().fetch(part.clone(), room),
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
                // Several copies of a chunk can only be compared as a whole.
                let is_cut = matches!(part.wanted, Wanted::Chunk(..))
                    && part.bytes() > PIECE_BYTES as usize
                    && self.source.read_quorum <= 1;
                return Ok(Some(if is_cut {
                    self.first_piece(part, PIECE_BYTES)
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

    /// Continues with the parts of a part. Only versions before level 4 have stored such objects.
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

    /// Cuts `part` into pieces of at most `bytes`. Returns the first one and leaves the others for
    /// later.
    fn first_piece(&mut self, part: WantedPart, bytes: u32) -> WantedPart {
        let mut pieces = part.clone().cut(bytes);
        let first = pieces.pop_front().unwrap_or(part);
        pieces.append(&mut self.parts);
        self.parts = pieces;
        first
    }

    /// Continues with the parts of an extent.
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
