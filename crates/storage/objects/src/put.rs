//! Stores an object: splits the body into chunks, hashes and writes them, and commits the object.
//!
//! While a chunk is received, the earlier chunks are hashed and written (see `reservation`). Memory
//! for a chunk is reserved as its bytes arrive (see [`crate::memory`]). A body that arrives in one
//! buffer is not copied.
//!
//! The metadata stores a body as a list of references to its *units*, which are chunks or stripes.
//! Until a unit is committed, the upload protects it by holding the gateway's *low watermark*, a
//! log index that garbage collection waits for.
//!
//! Most uploads need one commit. An upload that reaches 1,024 chunks or takes more than 30 s
//! commits its references in several steps, as *extents* of an *unpublished* body, which readers
//! cannot see yet. So commands stay small, and the low watermark advances. The last command makes
//! the key refer to the body.

mod compressing;
mod plan;
mod reservation;

use std::collections::VecDeque;
use std::pin::pin;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use bytes::Bytes;
use datapath::{KeepAlive, WriteError, WriteRequest, compute};
use domain::cdc::{Cutter, Profile};
use domain::change::{
    Change, NewBody, Outcome, Precondition, Put, PutObject, PutOptions, WrittenUnits,
};
use domain::chunking::{ChunkMode, MAX_CHUNK_BYTES};
use domain::compression::{Codec, Compressed, CompressedLength, Encoding};
use domain::encryption::{Encryption, Envelope};
use domain::etag::EtagHasher;
use domain::fallback::max_chunks;
use domain::form::{BodyLength, Form, Rule};
use domain::policy::Redundancy;
use domain::record::{MAX_EXTENT_CHUNKS, ObjectName};
use domain::stripe::{MAX_EXTENT_ROWS, rows_of};
use domain::usage::Destination;
use domain::version::MAX_OBJECT_BYTES;
use domain::{BucketName, ChunkId, ClassId, LogPosition, Scheme, packets};
use futures_util::future::BoxFuture;
use futures_util::{Stream, StreamExt};
use platform::request_id;
use tokio::task::JoinHandle;
use tokio::time::{Instant, timeout_at};

use self::plan::Plan;
pub(crate) use self::plan::Rewriting;
use crate::encryption::{BodyKey, encrypt};
use crate::error::{BodyError, ObjectError};
use crate::fallback::{Fallback, WrittenUnit};
use crate::incoming::{Frames, Incoming};
use crate::late::LateResponses;
use crate::lease::WatermarkGuard;
use crate::service::Objects;
use crate::unfinished::Building;

/// Maximum time between two commits of a body's references, even while no bytes arrive. So a slow
/// upload holds back the low watermark for at most this long.
const EXTENT_EVERY: Duration = Duration::from_secs(30);

/// A request to store an object.
#[derive(Clone, Debug)]
pub struct PutRequest {
    /// Bucket and key.
    pub name: ObjectName,
    /// Announced length of the body, if it is known.
    pub length: Option<u64>,
    /// Media type.
    pub content_type: String,
    /// Further headers of the client.
    pub user_metadata: Vec<(String, String)>,
    /// Condition for the current state of the key.
    pub when: Precondition,
    /// Redundancy, if it differs from the bucket's policy. With erasure coding, small objects are
    /// still stored as copies, see [`domain::stripe`].
    pub keep: Redundancy,
    /// Whether the erasure code that the store has chosen applies, unless the request or the bucket
    /// says how to store the object.
    pub accepts_store_scheme: bool,
    /// Write quorum, if it differs from the bucket's policy. Erasure coding has its own rule.
    pub write_quorum: Option<u8>,
    /// Chunking, if it differs from the configuration.
    pub chunk_mode: Option<ChunkMode>,
    /// `true` if a missing bucket is created.
    pub make_bucket: bool,
}

/// The result of a put.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PutDone {
    /// Bytes stored.
    pub size: u64,
    /// ETag, without quotes.
    pub etag: String,
    /// Number of the version; the first version of a key is 1.
    pub revision: u64,
    /// Its chunks or stripes, with the nodes that had them at the commit. For very long or
    /// slow uploads, only the last ones.
    pub units: WrittenUnits,
}

/// Returns `true` if the extent of `written` has no room for another unit, when `in_flight` more
/// are being written.
fn fills_extent(written: &WrittenUnits, in_flight: usize) -> bool {
    match written {
        WrittenUnits::Chunks(chunks) => chunks.len() + in_flight >= MAX_EXTENT_CHUNKS,
        WrittenUnits::Copies(scheme, chunks) => chunks.len() + in_flight >= max_chunks(*scheme),
        WrittenUnits::Stripes(scheme, _) => {
            // Allow for two nodes per shard, because a shard is also sent to a second node if the
            // first is slow.
            let further = (in_flight + 1) * rows_of(2 * scheme.shards());
            written.stripe_rows() + further > MAX_EXTENT_ROWS
        }
    }
}

/// A body to store.
#[derive(Clone, Debug)]
pub struct BodyRequest {
    /// The bucket, whose policy applies.
    pub bucket: BucketName,
    /// Announced length, if it is known.
    pub length: Option<u64>,
    /// Copies or erasure coding, if they differ from the bucket's policy.
    pub keep: Redundancy,
    /// Write quorum, if it differs from the bucket's policy.
    pub write_quorum: Option<u8>,
    /// Chunking, if it differs from the configuration.
    pub chunk_mode: Option<ChunkMode>,
    /// How the body is encrypted, or `None` if it is not.
    pub encryption: Option<Encryption>,
    /// The SHA-256 of the body, if the caller computes it anyway.
    pub hash: Option<BodyHash>,
    /// Selects the default redundancy and the shape of stripes.
    pub api: Api,
}

/// The API whose rules a body follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Api {
    /// Uses long shards ([`Scheme::long_shard`]), and the scheme that the store has chosen. The
    /// chunk boundaries, and with them [`StoredBody::etag`], then depend on the gateway's memory,
    /// the disks and the client's speed. That is harmless, because S3 clients get another ETag.
    S3,
    /// Clients of the native API see [`StoredBody::etag`], which depends on the chunk boundaries.
    /// So a body is cut only as the settings say.
    Native,
    /// A native put whose client has accepted the scheme that the store has chosen. It gets the
    /// stripes of an S3 upload, but is neither compressed nor cut early.
    NativeWithStoreScheme,
}

/// The replication of each chunk of a body.
#[derive(Clone, Copy)]
pub(crate) struct Replication {
    pub copies: u8,
    /// Number of copies that must be durable before the commit.
    pub quorum: u8,
    /// Number of failure domains that must have a durable copy.
    pub domains: u8,
}

impl Replication {
    /// Returns the replication for a body that is too short for a stripe. Like an acknowledged
    /// stripe, the copies must survive the loss of one failure domain, so they need two domains.
    pub fn in_place_of(scheme: Scheme, quorum: u8) -> Self {
        Self {
            copies: scheme.small_copies(),
            quorum,
            domains: quorum.min(2),
        }
    }
}

/// The SHA-256 of a whole body, which its stream sets before it ends. If the body is a single
/// unencoded chunk, this hash becomes the chunk's id. So it must be computed from the bytes, never
/// taken from a client.
pub type BodyHash = Arc<OnceLock<[u8; 32]>>;

/// A body whose chunks or stripes are durable. The next change makes it visible.
#[derive(Clone, Debug)]
pub struct StoredBody {
    /// The body, in the form that the committing change needs.
    pub body: NewBody,
    /// The length that clients see, in bytes.
    pub size: u64,
    /// The ETag of the native API, without quotes.
    pub etag: String,
}

impl Objects {
    /// Stores `body` as the next version of the object. After an error nothing has changed, except
    /// after [`api::MetaError::OutcomeUnknown`]: then the object may have been stored.
    pub async fn put<S, E>(&self, request: PutRequest, body: S) -> Result<PutDone, ObjectError>
    where
        S: Stream<Item = Result<Bytes, E>> + Send + Unpin,
        E: Into<BodyError>,
    {
        // This early check only avoids uploading a body that cannot be stored. The commit checks
        // the condition again.
        self.check_condition(&request.name, &request.when, request.length)
            .await?;
        let to = Destination::Version(request.name.clone(), request.when.clone());
        self.check_quota(to, request.length).await?;

        let encryption = self.default_encryption(&request.name.bucket, request.make_bucket);
        let wanted = BodyRequest {
            encryption: encryption.await?,
            bucket: request.name.bucket.clone(),
            length: request.length,
            keep: request.keep,
            write_quorum: request.write_quorum,
            chunk_mode: request.chunk_mode,
            hash: None,
            api: self.api_of(&request),
        };
        let change = |stored: &StoredBody| {
            let object = PutObject {
                name: request.name,
                make_bucket: request.make_bucket,
                when: request.when,
                body: stored.body.clone(),
                size: stored.size,
                etag: stored.etag.clone(),
                content_type: request.content_type,
                user_metadata: request.user_metadata,
            };
            let options = PutOptions::default();
            Change::Put(Put { object, options })
        };

        let (outcome, stored) = self.put_body(wanted, body, change).await?;
        let units = stored.body.into_units();
        let (Outcome::Put { revision, .. }, Some(units)) = (&outcome, units) else {
            let why = format!("unexpected response to a put: {outcome:?}");
            return Err(ObjectError::NotReady(why));
        };
        Ok(PutDone {
            size: stored.size,
            etag: stored.etag,
            revision: *revision,
            units,
        })
    }

    /// Stores a body and makes the change that refers to it.
    pub async fn put_body<S, E>(
        &self,
        request: BodyRequest,
        body: S,
        change: impl FnOnce(&StoredBody) -> Change + Send,
    ) -> Result<(Outcome, StoredBody), ObjectError>
    where
        S: Stream<Item = Result<Bytes, E>> + Send + Unpin,
        E: Into<BodyError>,
    {
        // Fuse the stream, because it is polled again after its end, which some streams do not
        // support.
        let mut body = body.map(|frame| frame.map_err(Into::into)).fuse();
        self.upload(request, None, &mut body, Box::new(change))
            .await
    }

    /// Does the work of [`Self::put_body`]. It is not generic, so that it is compiled only once.
    /// `rewriting` is given if the body replaces an existing one.
    pub(crate) fn upload<'a>(
        &'a self,
        mut request: BodyRequest,
        rewriting: Option<Rewriting>,
        body: Frames<'a>,
        change: Box<dyn FnOnce(&StoredBody) -> Change + Send + 'a>,
    ) -> BoxFuture<'a, Result<(Outcome, StoredBody), ObjectError>> {
        Box::pin(async move {
            if request
                .length
                .is_some_and(|length| length > MAX_OBJECT_BYTES)
            {
                return Err(ObjectError::TooLarge {
                    limit: MAX_OBJECT_BYTES,
                });
            }

            // Make all checks that can refuse the put before reading the first byte.
            let mut envelope = None;
            if let Some(encryption) = &request.encryption {
                envelope = Some(self.new_envelope(encryption).await?);
            }
            let plan = self.plan(&mut request, rewriting).await?;

            let mut upload = Upload::begin(self, &request, &plan)?;
            let mut probed;
            let body: Frames<'_> = match plan.compressible {
                None => &mut *body,
                Some(length) => {
                    probed = upload
                        .try_to_compress(body, length, envelope.is_some())
                        .await?;
                    &mut probed
                }
            };
            match envelope {
                None => upload.receive(body).await?,
                Some((envelope, parent)) => {
                    let key = BodyKey::derive(&parent, &envelope.salt);
                    upload.envelope = Some(envelope);
                    upload
                        .receive(&mut encrypt(key, body).boxed().fuse())
                        .await?;
                }
            }
            // Every chunk is durable now. A crash before the commit only leaves unreferenced files,
            // which the leader finds and deletes later. Committing first could leave an object
            // without its bytes.
            upload.commit(change).await
        })
    }
}

/// The state of an upload.
pub(crate) struct Upload<'a> {
    pub objects: &'a Objects,
    /// Protects the chunks that are written and not yet committed. Each write has another guard for
    /// its *late responses*, which arrive after its quorum (see [`Self::new_watermark`]).
    guard: Arc<WatermarkGuard>,
    /// The storage class. It is chosen once, because all chunks of the body must be committed with
    /// the same class.
    pub class: ClassId,
    pub chunk_mode: ChunkMode,
    pub api: Api,
    pub replication: Replication,
    scheme: Option<Scheme>,
    rule: Rule,
    /// The length to store without compression, or `u64::MAX` if no length was announced.
    uncompressed_bytes: u64,
    pub fallback: Fallback,
    /// The length that clients see, if the body is compressed.
    original_bytes: Option<u64>,
    /// The length of the bytes to store. For a compressed body, this is only an upper bound.
    pub announced: Option<u64>,
    pub received: u64,
    /// Whether the client was slow while it filled the last upload buffer.
    is_slow: bool,
    etag: EtagHasher,
    hash: Option<BodyHash>,
    in_flight: VecDeque<JoinHandle<Result<WrittenUnit, WriteError>>>,
    written: WrittenUnits,
    pub late: LateResponses,
    uncommitted_since: Option<Instant>,
    /// The unpublished body, if the upload is long.
    body: Option<LongBody>,
    /// The salt and the name of the parent key, if the body is encrypted. All lengths here are then
    /// those of the ciphertext.
    pub envelope: Option<Envelope>,
}

/// An unpublished body.
struct LongBody {
    id: LogPosition,
    extents: u32,
    building: Building,
}

impl<'a> Upload<'a> {
    fn begin(
        objects: &'a Objects,
        request: &BodyRequest,
        plan: &Plan,
    ) -> Result<Self, ObjectError> {
        let guard = Arc::new(objects.begin()?);
        // Nothing is written yet, so the upload need not hold the low watermark.
        guard.release_watermark();
        Ok(Self {
            objects,
            guard,
            class: objects.class(),
            chunk_mode: request.chunk_mode.unwrap_or(objects.settings().chunk_mode),
            api: request.api,
            replication: plan.replication,
            scheme: plan.scheme,
            rule: plan.rule,
            uncompressed_bytes: plan.uncompressed_bytes,
            is_slow: false,
            fallback: plan.fallback,
            original_bytes: None,
            announced: request.length,
            received: 0,
            etag: EtagHasher::default(),
            hash: request.hash.clone(),
            in_flight: VecDeque::new(),
            written: WrittenUnits::Chunks(Vec::new()),
            late: LateResponses::new(),
            uncommitted_since: None,
            body: None,
            envelope: None,
        })
    }

    async fn receive(&mut self, body: Frames<'_>) -> Result<(), ObjectError> {
        let mut body = Incoming::new(
            body,
            self.objects.settings().stall_timeout,
            self.objects.inner.memory.clone(),
        );
        // The compressor checks the speed and the length of the original bytes.
        let is_compressed = self.original_bytes.is_some();
        body.checks_pace = !is_compressed;
        body.obeys_marks = is_compressed;
        body.cutter = match self.chunk_mode {
            ChunkMode::Fixed => None,
            ChunkMode::ContentDefined => Some(Cutter::new(Profile::DEFAULT)),
        };

        match self.scheme {
            None => self.receive_chunks(&mut body).await?,
            Some(scheme) => self.receive_stripes(scheme, &mut body).await?,
        }

        // Read to the end of the stream, because a wrong checksum or signature is only reported
        // there.
        body.must_be_over().await?;
        while self.next_written().await? {}
        match self.announced {
            Some(said) if said != self.received && !is_compressed => Err(ObjectError::BodyLength {
                found: self.plain_length(self.received),
                said: self.plain_length(said),
            }),
            _ => Ok(()),
        }
    }

    async fn receive_chunks(&mut self, body: &mut Incoming<'_>) -> Result<(), ObjectError> {
        let longest = match self.chunk_mode {
            ChunkMode::Fixed => self.scaled(self.objects.settings().chunk_bytes.into()) as u32,
            ChunkMode::ContentDefined => Profile::DEFAULT.max(),
        };

        while self.announced != Some(self.received) {
            let expected = self.left().min(longest.into()) as usize;
            let Some((bytes, reservation)) = self.next_chunk(body, expected).await? else {
                break;
            };
            let id = self.known_id(bytes.len(), body).await?;
            self.count_received(bytes.len())?;
            self.send_chunk(bytes, id, reservation)?;
            self.commit_extent_if_due().await?;
        }

        Ok(())
    }

    /// Returns the id of the chunk that has just arrived, if that chunk is the whole body and the
    /// caller has hashed it.
    pub async fn known_id(
        &mut self,
        bytes: usize,
        body: &mut Incoming<'_>,
    ) -> Result<Option<ChunkId>, ObjectError> {
        let Some(hash) = self.hash.take() else {
            return Ok(None);
        };
        if self.announced != Some(bytes as u64) {
            return Ok(None);
        }
        // The stream sets the hash only at its end.
        body.must_be_over().await?;
        Ok(hash.get().copied().map(ChunkId::from_bytes))
    }

    /// Waits for the next chunk or stripe of the body. Meanwhile, commits the references if they
    /// are old enough.
    pub async fn until_received<T>(
        &mut self,
        next: impl Future<Output = Result<T, ObjectError>>,
    ) -> Result<T, ObjectError> {
        let mut next = pin!(next);
        while let Some(since) = self.uncommitted_since {
            match timeout_at(since + EXTENT_EVERY, next.as_mut()).await {
                Ok(received) => return received,
                Err(_) => self.commit_extent_if_due().await?,
            }
        }
        next.await
    }

    /// Returns the stored length of a chunk or shard with `bytes` of plaintext, which includes the
    /// authentication tags if the body is encrypted. Chunks are enlarged to this length. Otherwise
    /// the tags would make a part of 8 MiB spill from two chunks of 4 MiB into a third.
    pub fn scaled(&self, bytes: u64) -> u64 {
        match self.envelope {
            Some(_) => packets::stored_length(bytes)
                .min(MAX_CHUNK_BYTES.into())
                .max(bytes),
            None => bytes,
        }
    }

    /// Returns the form of the body, if it ends after `stored` bytes.
    pub fn form(&self, stored: u64) -> Form {
        // A native body is never compressed, so its end also gives a length that was not announced.
        let uncompressed = if self.api == Api::NativeWithStoreScheme {
            stored
        } else {
            self.uncompressed_bytes
        };
        self.rule.form(BodyLength {
            uncompressed,
            stored,
        })
    }

    /// Returns whether this upload compresses its body.
    pub fn compresses(&self) -> bool {
        self.original_bytes.is_some()
    }

    fn plain_length(&self, stored: u64) -> u64 {
        self.envelope
            .as_ref()
            .map_or(stored, |_| packets::plain_length(stored))
    }

    /// Returns the number of bytes that are still to come, or `u64::MAX` if no length was
    /// announced.
    pub fn left(&self) -> u64 {
        self.announced
            .map_or(u64::MAX, |all| all.saturating_sub(self.received))
    }

    pub fn count_received(&mut self, bytes: usize) -> Result<(), ObjectError> {
        self.received += bytes as u64;
        if self.plain_length(self.received) > MAX_OBJECT_BYTES {
            Err(ObjectError::TooLarge {
                limit: MAX_OBJECT_BYTES,
            })
        } else {
            Ok(())
        }
    }

    /// Starts to write a chunk, and first hashes it if it has no `id`.
    pub fn send_chunk(
        &mut self,
        bytes: Bytes,
        id: Option<ChunkId>,
        reservation: KeepAlive,
    ) -> Result<(), ObjectError> {
        let hold = self.new_watermark()?;
        let Replication {
            copies,
            quorum,
            domains,
        } = self.replication;
        let class = self.class;
        let nodes = self.objects.nodes_for_writes();
        let late = self.late.sender();
        self.spawn_write(async move {
            let begun = Instant::now();
            let chunk = compute::describe(bytes.clone(), id).await;
            let request = WriteRequest {
                chunk,
                class,
                bytes,
                copies,
                quorum,
                domains,
                reservation,
                hold,
            };
            let hashed = begun.elapsed();
            let written = nodes.write(request, &late).await;
            tracing::trace!(?hashed, written = ?begun.elapsed(), "the write of a chunk has ended");
            written.map(WrittenUnit::Chunk)
        });
        Ok(())
    }

    /// Returns a new guard of the low watermark for the write of one chunk or stripe. A late
    /// response keeps the guard until the response is confirmed, even if this upload has ended.
    pub fn new_watermark(&self) -> Result<KeepAlive, ObjectError> {
        Ok(Arc::new(self.objects.begin()?))
    }

    pub fn spawn_write(
        &mut self,
        write: impl Future<Output = Result<WrittenUnit, WriteError>> + Send + 'static,
    ) {
        // Hold the low watermark before the write begins. Otherwise garbage collection could delete
        // the new chunk, which nothing refers to until the commit.
        self.guard.hold_watermark();
        self.uncommitted_since.get_or_insert_with(Instant::now);
        self.in_flight
            .push_back(tokio::spawn(request_id::carry(write)));
    }

    /// Waits for the oldest write. Returns `false` if there is none.
    async fn next_written(&mut self) -> Result<bool, ObjectError> {
        let Some(oldest) = self.in_flight.pop_front() else {
            return Ok(false);
        };
        let unit = oldest.await.map_err(|error| {
            ObjectError::NotReady(format!("a write was interrupted: {error}"))
        })??;
        match unit {
            WrittenUnit::Chunk(written) => {
                self.etag.add(&written.chunk.id);
                self.add(WrittenUnits::Chunks(vec![written])).await?;
            }
            WrittenUnit::Stripe(scheme, written) => {
                self.etag.add_stripe(&written.stripe);
                self.add(WrittenUnits::Stripes(scheme, vec![written]))
                    .await?;
            }
            WrittenUnit::Copies(scheme, stripe, chunks) => {
                self.etag.add_stripe(&stripe);
                self.fallback.has_begun = true;
                for chunk in chunks {
                    self.add(WrittenUnits::Copies(scheme, vec![chunk])).await?;
                }
            }
        }
        Ok(true)
    }

    /// Adds one unit to the current extent. If the unit does not fit, commits that extent and
    /// begins the next.
    async fn add(&mut self, unit: WrittenUnits) -> Result<(), ObjectError> {
        use WrittenUnits::{Chunks, Copies, Stripes};
        match (&mut self.written, unit) {
            (Chunks(all), Chunks(new)) => all.extend(new),
            (Stripes(_, all), Stripes(_, new)) => all.extend(new),
            (Copies(_, all), Copies(scheme, new)) if all.len() < max_chunks(scheme) => {
                all.extend(new)
            }
            (present, unit) => {
                // Commit the earlier units, but keep holding the low watermark and the late
                // responses, because the new unit is still uncommitted and needs both.
                let full = std::mem::replace(present, unit);
                if !full.is_empty() {
                    self.append(full).await?;
                }
            }
        }
        Ok(())
    }

    /// Commits the references if they fill an extent or are 30 s old.
    pub async fn commit_extent_if_due(&mut self) -> Result<(), ObjectError> {
        let full = fills_extent(&self.written, self.in_flight.len());
        let old = self
            .uncommitted_since
            .is_some_and(|since| since.elapsed() >= EXTENT_EVERY);
        if !full && !old {
            return Ok(());
        }
        while self.next_written().await? {}

        let mut units = self.take_written();
        let _committing = self
            .late
            .add_late_responses(&mut units, &self.objects.inner.late);
        self.append(units).await?;
        self.uncommitted_since = None;
        // All written chunks are committed and have references now, so they no longer need the low
        // watermark.
        self.guard.release_watermark();
        Ok(())
    }

    /// Commits the next extent of the unpublished body.
    async fn append(&mut self, units: WrittenUnits) -> Result<(), ObjectError> {
        let (body, extent) = match &self.body {
            Some(long) => (long.id, long.extents),
            None => (self.begin_body().await?, 0),
        };
        let append = Change::Append {
            body,
            extent,
            units,
        };
        self.objects.change(&self.guard, append).await?;
        if let Some(long) = &mut self.body {
            long.extents += 1;
        }
        Ok(())
    }

    /// Returns what was written since the last commit, and begins an empty list of the same kind.
    fn take_written(&mut self) -> WrittenUnits {
        let empty = match self.written {
            WrittenUnits::Chunks(_) => WrittenUnits::Chunks(Vec::new()),
            WrittenUnits::Stripes(scheme, _) => WrittenUnits::Stripes(scheme, Vec::new()),
            WrittenUnits::Copies(scheme, _) => WrittenUnits::Copies(scheme, Vec::new()),
        };
        std::mem::replace(&mut self.written, empty)
    }

    async fn begin_body(&mut self) -> Result<LogPosition, ObjectError> {
        let begin = Change::BeginBody {
            class: self.class,
            kind: self.written.kind(),
        };
        let request = Arc::new(self.guard.request());
        let sender = self.objects.inner.unfinished.clone();
        let mut building =
            Building::new(self.guard.clone(), request.clone(), begin.clone(), sender);
        match self.objects.change_as(&request, begin).await? {
            Outcome::Body(id) => {
                building.begun(id);
                self.body = Some(LongBody {
                    id,
                    extents: 0,
                    building,
                });
                Ok(id)
            }
            other => Err(ObjectError::NotReady(format!(
                "unexpected response to a new body: {other:?}"
            ))),
        }
    }

    async fn commit(
        &mut self,
        change: impl FnOnce(&StoredBody) -> Change,
    ) -> Result<(Outcome, StoredBody), ObjectError> {
        let mut units = self.take_written();
        let _committing = self
            .late
            .add_late_responses(&mut units, &self.objects.inner.late);
        let body = match &self.body {
            None => NewBody::Whole {
                class: self.class,
                units,
            },
            Some(long) => NewBody::Finish {
                body: long.id,
                last: units,
            },
        };
        let size = self.plain_length(self.received);
        let envelope = self.envelope.take().map(|envelope| Envelope {
            plain_bytes: size,
            ..envelope
        });
        let compressed = self.original_bytes.map(|original_bytes| Compressed {
            codec: Codec::ZstdFrames,
            original_bytes,
            length: CompressedLength(size),
        });
        let stored = StoredBody {
            body: body.encoded(Encoding {
                compressed,
                envelope,
            }),
            size: self.original_bytes.unwrap_or(size),
            etag: std::mem::take(&mut self.etag).finish(),
        };

        let outcome = self.objects.change(&self.guard, change(&stored)).await?;
        // Until this point, a dropped upload aborts its unpublished body.
        if let Some(long) = self.body.take() {
            long.building.finish();
        }
        Ok((outcome, stored))
    }
}
