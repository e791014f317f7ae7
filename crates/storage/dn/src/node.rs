//! A data node: [`ChunkStore`] for one directory and many callers.
//!
//! [`FilesStore`] blocks and handles one chunk at a time. This module adds:
//!
//! - Disk operations run as *jobs* on the threads of the `Disk`, not on the threads that handle the
//!   network. A job runs to its end even if its caller has gone, and only then releases its lock
//!   and its reserved memory.
//! - Changes of the same chunk run one after another. So the second of two equal puts waits for the
//!   first, finds the same bytes on the disk, and reports the chunk as already present. There are
//!   1,024 locks, chosen by bits of the id. Two different chunks can share a lock, which only costs
//!   time.
//! - Reads take no lock, because the file of a chunk is only ever replaced as a whole.
//! - Clients come first (see `jobs`), and long work runs in short steps (see `walker`).

mod background_reads;
mod jobs;
mod walker;

use std::collections::VecDeque;
use std::ops::Range;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use api::chunk_store::fetch::{Fetch, Fetched, MAX_FETCHES};
use api::chunk_store::{
    CHUNK_TIMEOUT, ChunkPart, DiskHeaderUpdate, Held, Listed, Listing, MerkleSummary, NodeIdentity,
    Stored, check_backup_list, tokens_of,
};
use api::log_replica::{LogReplicaContents, LogReplicaRequest};
use api::{ChunkError, ChunkStore, NodeStatus};
use async_trait::async_trait;
use bytes::Bytes;
use datapath::{BackgroundMemory, Connect};
use domain::chunking::MAX_CHUNK_BYTES;
use domain::record::HoldingRow;
use domain::registry::Directory;
use domain::{ChunkId, Crc32c, NodeId, Token};
use futures_util::future::BoxFuture;
use platform::latency::Access;
use platform::{Clock, Disk, Entropy, disk};
use tokio::sync::{Mutex, OwnedMutexGuard, Semaphore, mpsc, oneshot};

use self::jobs::{Jobs, Queue};
use crate::blocks::{BLOCK_BYTES, Blocks, Verified, VerifiedPart};
use crate::budget::{Budget, Share};
use crate::caching::{Caching, LONG_BYTES};
use crate::error::OpenError;
use crate::free_space::Purpose;
use crate::layout::Cache;
use crate::options::Options;
use crate::store::{Callback, FilesStore};

/// The disk counts as slow while an operation has been running for longer than this. A status
/// request then reuses the last known free space instead of asking the disk. A normal sync takes
/// milliseconds.
const SLOW_DISK: Duration = Duration::from_secs(1);

/// Longest wait for the disk when the node stops. Closing a segment takes milliseconds.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(10);

/// Number of locks for chunks. It is much larger than the number of operations that a disk can run
/// at once.
const LOCKS: usize = 1024;

/// Maximum number of ids that one `stat` over HTTP may ask for.
pub const MAX_STAT_IDS: usize = 4096;

/// A handle to a data node, with the settings of one caller. Clones share the node's state.
#[derive(Clone)]
pub struct Node {
    shared: Arc<Shared>,
    /// Whether the caller's requests should not delay those of others.
    is_background: bool,
    purpose: Purpose,
    /// The generation of the caller's metadata, if it is known. Each restore of the metadata raises
    /// the generation, so a lower one reveals a process from before the restore.
    generation: Option<u64>,
    /// The identity of the directory that the caller expects this node to have, if it is known.
    directory: Option<Directory>,
    /// Connections to the other nodes, for repairs.
    peers: Option<Arc<dyn Connect>>,
}

/// The state that all callers of a node share.
struct Shared {
    disk: Arc<dyn Disk>,
    store: Arc<FilesStore>,
    writes: Arc<Budget>,
    reads: Arc<Budget>,
    background_memory: BackgroundMemory,
    locks: Vec<Arc<Mutex<()>>>,
    blocks: Blocks,
    caching: Caching,
    domain: Option<String>,
    check_every: Duration,
    jobs: Arc<Jobs>,
    /// The last status that the disk returned.
    last_status: platform::sync::Mutex<Option<NodeStatus>>,
    /// Wakes the task that lists and checks the files in the background. Dropping this ends the
    /// task.
    wake_walker: mpsc::Sender<()>,
    /// Permits to fetch a file from other nodes.
    fetches: Semaphore,
    /// Whether another node may have taken this one's place.
    is_retired: AtomicBool,
}

impl Node {
    /// Opens `directory`, which must be on one file system and must not be in use. It can be empty
    /// or absent.
    pub fn open(
        disk: Arc<dyn Disk>,
        clock: Arc<dyn Clock>,
        entropy: Arc<dyn Entropy>,
        directory: PathBuf,
        options: Options,
    ) -> BoxFuture<'static, Result<Self, OpenError>> {
        Box::pin(async move {
            let (files, path) = (disk.clone(), directory.clone());
            let jobs = Jobs::new(clock.clone());
            let settings = options.clone();
            let open = move || FilesStore::open(files, clock, entropy, path, &settings);

            let opened = disk::run(&*disk, move || Ok(open())).await;
            let store = opened.unwrap_or_else(|source| {
                Err(OpenError::Disk {
                    path: directory,
                    source,
                })
            })?;
            store.pace_compaction(jobs.clone());
            let (wake_walker, woken) = mpsc::channel(1);
            let shared = Arc::new(Shared {
                disk,
                store: Arc::new(store),
                writes: Budget::new(options.write_budget_bytes),
                reads: Budget::new(options.read_budget_bytes),
                background_memory: options.background_memory,
                locks: (0..LOCKS).map(|_| Arc::default()).collect(),
                blocks: Blocks::default(),
                caching: Caching::default(),
                domain: options.domain,
                check_every: options.check_every,
                jobs,
                last_status: platform::sync::Mutex::default(),
                wake_walker,
                fetches: Semaphore::new(MAX_FETCHES),
                is_retired: AtomicBool::new(false),
            });
            walker::spawn(&shared, woken);
            Ok(Self {
                shared,
                is_background: false,
                purpose: Purpose::Objects,
                generation: None,
                directory: None,
                peers: None,
            })
        })
    }

    /// Returns a handle to this node for a caller that uses this generation of the metadata and
    /// expects this directory.
    ///
    /// The handle refuses puts, touches and deletes once the node has seen a higher generation. It
    /// refuses all chunk requests if the node's directory is not the expected one, or is an older
    /// copy of that directory. This protects against mixed-up addresses or disks: a delete must not
    /// reach a directory that it was not planned for, the metadata must not record a put for the
    /// wrong directory, and a chunk must not be reported as missing from the wrong node.
    pub fn for_caller(&self, generation: Option<u64>, directory: Option<Directory>) -> Self {
        Self {
            generation,
            directory,
            ..self.clone()
        }
    }

    /// Returns a handle to this node that can fetch files from the nodes that `peers` connects to.
    pub fn with_peers(self, peers: Arc<dyn Connect>) -> Self {
        Self {
            peers: Some(peers),
            ..self
        }
    }

    /// Returns a handle to this node for a caller whose requests should not delay those of clients.
    pub fn in_background(self) -> Self {
        Self {
            is_background: true,
            ..self
        }
    }

    /// Returns a handle to this node for metadata backups, whose puts may use the free space that
    /// the disk keeps in reserve.
    pub fn for_backups(self) -> Self {
        Self {
            purpose: Purpose::Backups,
            ..self
        }
    }

    /// Closes the open segment, the file to which small chunks are appended, before the process
    /// ends. Durability does not depend on this, so it gives up if the disk hangs.
    pub fn close(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            let closed = tokio::time::timeout(CLOSE_TIMEOUT, self.job(FilesStore::close)).await;
            if !matches!(closed, Ok(Ok(()))) {
                tracing::warn!("the last segment was not closed; the next start will close it");
            }
        })
    }

    /// Makes all handles of this node refuse requests for chunks, because its server lets go of the
    /// disk. They would otherwise go on responding from an inventory that is no longer true.
    pub fn retire(&self) {
        self.shared.is_retired.store(true, Ordering::Relaxed);
    }

    /// Returns the identity of this node, or `None` if its directory has not been formatted yet.
    pub fn identity(&self) -> Option<NodeIdentity> {
        self.shared.store.identity().ok()
    }

    /// Waits until the store is poisoned, which means that a failed sync has stopped all writes,
    /// and returns the reason. The process should then end with [`platform::poison::EXIT_POISONED`]
    /// as soon as its reads are no longer needed.
    pub fn poisoned(&self) -> impl Future<Output = String> + Send + use<> {
        self.shared.store.poison().poisoned()
    }

    /// Returns a random number that cannot be predicted.
    pub(crate) fn draw(&self) -> u128 {
        self.shared.store.draw()
    }

    /// Returns the number of chunks, and the error that has poisoned the store, if any. Does not
    /// access the disk.
    pub fn pulse(&self) -> (usize, Option<String>) {
        (
            self.shared.store.chunks(),
            self.shared.store.poison().reason(),
        )
    }

    /// Returns the error of the last check of the device, if it failed (see [`crate::device`]).
    pub fn disk_failure(&self) -> Option<String> {
        self.shared.store.device().failure()
    }

    /// Returns whether the node takes no writes.
    pub fn is_read_only(&self) -> bool {
        self.shared.store.poison().reason().is_some()
    }

    /// Returns the age of the oldest operation on the disk that has not ended.
    pub fn disk_wait(&self) -> Duration {
        self.shared.jobs.oldest()
    }

    /// Starts a check of the device if one is due. Does not wait for it, because the disk may be
    /// slow.
    fn check_device(&self) {
        let (store, now) = (
            self.shared.store.clone(),
            self.shared.jobs.clock.monotonic(),
        );
        if store.device().begin_check(now) {
            let every = self.shared.check_every;
            let timed = self.shared.jobs.begin(true);
            self.shared.disk.spawn(Box::new(move || {
                let _until_done = timed;
                store.check_device(now, every);
            }));
        }
    }

    /// Reserves `bytes` of the write budget for a request body. Call this before reading the body.
    pub fn reserve(&self, bytes: u64) -> Result<Share, ChunkError> {
        self.shared.writes.take(bytes)
    }

    /// Returns the bytes of unfinished puts and of unfinished reads.
    pub fn in_flight(&self) -> (u64, u64) {
        (self.shared.writes.used(), self.shared.reads.used())
    }

    /// Does the same as [`put`](ChunkStore::put) for a caller that has already reserved `share` of
    /// the write budget.
    pub async fn put_reserved(
        &self,
        id: ChunkId,
        crc: Crc32c,
        bytes: Bytes,
        share: Share,
    ) -> Result<Stored, ChunkError> {
        self.check_incoming(id, crc, &bytes)?;
        self.check_directory()?;
        let (turn, generation) = (self.lock_chunk(&id).await?, self.generation);

        // A new small chunk is appended to a segment (a file shared by many chunks) with the next
        // batch of writes. Other puts need a disk job of their own.
        if self.shared.store.can_batch_put(&id, &bytes) {
            self.shared.store.obey(generation)?;
            let begin = |done| self.shared.store.begin_put(id, &bytes, done);
            let length = self.is_measured().then_some(bytes.len());
            return self.run_in_batch((turn, share), length, begin).await;
        }

        let blocks = self.shared.blocks.get(id, crc);
        let purpose = self.purpose;
        self.measured_job(Access::Write, move |store| {
            let _until_done = (turn, share);
            store.obey(generation)?;
            let stored = store.put(id, &bytes, purpose)?;
            blocks.inspect(|known| store.save_blocks(id, known));
            Ok((stored, bytes.len()))
        })
        .await
    }

    /// Runs a change that shares a sync with others, and needs no disk job of its own. The guards
    /// in `held` are dropped only when the change has ended, even if the caller is cancelled
    /// earlier. With `written_bytes`, the change is counted as a client's write.
    async fn run_in_batch<T: Send + 'static>(
        &self,
        held: impl Send + 'static,
        written_bytes: Option<usize>,
        begin: impl FnOnce(Callback<T>),
    ) -> Result<T, ChunkError> {
        let (sender, result) = oneshot::channel();
        let mut timed = self.shared.jobs.begin(self.is_background);
        timed.written_bytes = written_bytes;
        begin(Box::new(move |result| {
            drop((held, timed));
            let _ = sender.send(result); // Its caller may be gone.
        }));
        self.unless_hung(pin!(result)).await?.unwrap_or_else(|_| {
            Err(ChunkError::Disk {
                reason: "a write ended early: the process is shutting down".into(),
            })
        })
    }

    /// Returns a verified part of a chunk.
    pub async fn part(
        &self,
        id: ChunkId,
        crc: Crc32c,
        range: Range<u32>,
    ) -> Result<VerifiedPart, ChunkError> {
        self.check_directory()?;
        if let Some(known) = self.blocks_of(id, crc).await?
            && let Some(part) = self.known_part(id, &known, &range).await?
        {
            return Ok(part);
        }

        let bytes = self.get(id, Some(crc)).await?;
        let known = Verified::new(&bytes);
        known.cached.insert(&(0..bytes.len() as u32));
        let found = known.covering(&range).and_then(|covering| {
            let read = bytes.slice(covering.start as usize..covering.end as usize);
            known.cut(&read, covering, &range)
        });
        let Some(mut found) = found else {
            let (start, end, length) = (range.start, range.end, bytes.len());
            let what = format!("range: {start}..{end} of a chunk of {length} bytes");
            return Err(ChunkError::Mismatch { id, what });
        };

        if range.len() < bytes.len() / 2 {
            // Reads of further parts will probably follow, so keep the checksums of the chunk's
            // blocks.
            self.shared.blocks.remember(id, known.clone());
            if bytes.len() > BLOCK_BYTES && !self.shared.store.is_in_segment(&id) {
                let save = move |store: &FilesStore| {
                    store.save_blocks(id, &known);
                    Ok(())
                };
                self.job(save).await?;
            }
            // Copy the part. If the reader is in the same process, a slice would keep the whole
            // chunk in memory until the part has been sent.
            let share = self.shared.reads.take(range.len() as u64)?;
            found.part.bytes = Bytes::from_owner(Lent {
                bytes: Bytes::copy_from_slice(&found.part.bytes),
                _share: share,
            });
        }

        Ok(found)
    }

    /// Returns the checksums of a chunk's blocks, from memory or else from its file.
    async fn blocks_of(&self, id: ChunkId, crc: Crc32c) -> Result<Option<Verified>, ChunkError> {
        let known = self.shared.blocks.get(id, crc);
        if known.is_some() || self.shared.store.is_in_segment(&id) {
            return Ok(known);
        }
        let loaded = self
            .job(move |store| Ok(store.load_blocks(id, crc)))
            .await?;
        Ok(loaded.inspect(|known| self.shared.blocks.remember(id, known.clone())))
    }

    /// Returns an error if the directory is not the one that the caller expects.
    fn check_directory(&self) -> Result<(), ChunkError> {
        if self.is_retired() {
            let reason = "its server has let go of the disk".into();
            return Err(ChunkError::Unreachable { reason });
        }
        let Some(expected) = self.directory else {
            return Ok(());
        };
        let found = self.shared.store.identity()?;
        if found.incarnation == expected.incarnation && found.boot >= expected.boot {
            return Ok(());
        }
        let reason = format!(
            "incarnation {} with boot {} was expected, and the directory behind this address is {} \
             with boot {}",
            expected.incarnation, expected.boot, found.incarnation, found.boot
        );
        Err(ChunkError::NotThisNode { reason })
    }

    /// Reads a part of a chunk whose block checksums are known. Returns `None` if the bytes are
    /// missing or do not match those checksums.
    async fn known_part(
        &self,
        id: ChunkId,
        known: &Verified,
        range: &Range<u32>,
    ) -> Result<Option<VerifiedPart>, ChunkError> {
        let Some(covering) = known.covering(range) else {
            return Ok(None);
        };
        let share = self.shared.reads.take(covering.len() as u64)?;
        let place = covering.clone();
        let now = self.shared.jobs.clock.monotonic();
        // Probe the cache with a single byte, because a miss makes the kernel read the requested
        // range.
        let last_byte = place.end.saturating_sub(1)..place.end;
        let probe = || {
            self.shared
                .store
                .read_cached_range(id, &last_byte)
                .is_some()
        };
        let found = if let Cache::Bypass = self.shared.caching.choose(known, &place, now, probe) {
            self.read_range(id, place, Cache::Bypass).await?
        } else if let Some(bytes) = self.shared.store.read_cached_range(id, &place) {
            // Handing a cached read to another thread would cost more than the read itself.
            Some(bytes)
        } else {
            self.read_range(id, place, Cache::Fill).await?
        };
        Ok(found.and_then(|bytes| {
            let bytes = Bytes::from_owner(Lent {
                bytes,
                _share: share,
            });
            known.cut(&bytes, covering, range)
        }))
    }

    fn check_incoming(&self, id: ChunkId, crc: Crc32c, bytes: &[u8]) -> Result<(), ChunkError> {
        let wrong = |what: &str| {
            Err(ChunkError::Mismatch {
                id,
                what: what.into(),
            })
        };
        if bytes.len() > MAX_CHUNK_BYTES as usize {
            return wrong("length: a chunk has at most 16 MiB");
        }
        if !self.shared.blocks.verify(id, crc, bytes) {
            return wrong("checksum");
        }
        Ok(())
    }

    async fn lock_chunk(&self, id: &ChunkId) -> Result<OwnedMutexGuard<()>, ChunkError> {
        let bits = u16::from_le_bytes([id.as_bytes()[8], id.as_bytes()[9]]);
        let lock = self.shared.locks[usize::from(bits) % LOCKS].clone();
        self.unless_hung(pin!(lock.lock_owned())).await
    }
}

/// Bytes whose memory stays reserved until the last reader drops them.
struct Lent<S> {
    bytes: Bytes,
    _share: S,
}

impl<S> AsRef<[u8]> for Lent<S> {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

#[async_trait]
impl ChunkStore for Node {
    fn is_local(&self) -> bool {
        true
    }

    fn is_retired(&self) -> bool {
        self.shared.is_retired.load(Ordering::Relaxed)
    }

    async fn put(&self, id: ChunkId, crc: Crc32c, bytes: Bytes) -> Result<Stored, ChunkError> {
        let share = self.reserve(bytes.len() as u64)?;
        self.put_reserved(id, crc, bytes, share).await
    }

    async fn touch(&self, id: ChunkId) -> Result<Stored, ChunkError> {
        self.check_directory()?;
        let (turn, generation) = (self.lock_chunk(&id).await?, self.generation);
        // A repair asks for each file before it creates it, and a disk job would cost more than
        // the lookup.
        if self.is_background && self.shared.store.is_known_absent(&id) {
            self.shared.store.obey(generation)?;
            return Err(ChunkError::Missing { id });
        }
        self.job(move |store| {
            let _until_done = turn;
            store.obey(generation)?;
            store.touch(id)
        })
        .await
    }

    async fn get(&self, id: ChunkId, crc: Option<Crc32c>) -> Result<Bytes, ChunkError> {
        self.check_directory()?;
        if let Some(bytes) = self.shared.store.read_cached(id, crc) {
            // Handing a cached read to another thread would cost more than the read itself.
            let share = self.shared.reads.take(bytes.len() as u64)?;
            return Ok(Bytes::from_owner(Lent {
                bytes,
                _share: share,
            }));
        }
        let (reads, is_background) = (self.shared.reads.clone(), self.is_background);
        self.measured_job(Access::Read, move |store| {
            let expected = store.length(id)?.min(u64::from(MAX_CHUNK_BYTES));
            let share = reads.take(expected)?;
            let cache = if is_background && expected >= LONG_BYTES as u64 {
                Cache::Bypass
            } else {
                Cache::Fill
            };
            let bytes = store.read(id, crc, cache)?;
            let length = bytes.len();
            let lent = Lent {
                bytes,
                _share: share,
            };
            Ok((Bytes::from_owner(lent), length))
        })
        .await
    }

    async fn get_range(
        &self,
        id: ChunkId,
        crc: Crc32c,
        range: Range<u32>,
    ) -> Result<ChunkPart, ChunkError> {
        self.part(id, crc, range).await.map(|found| found.part)
    }

    async fn fetch(&self, order: &Fetch) -> Result<Fetched, ChunkError> {
        self.check_directory()?;
        let peers = self
            .peers
            .as_deref()
            .ok_or_else(|| ChunkError::Unreachable {
                reason: "this node does not connect to other nodes".into(),
            })?;
        let permit = self.shared.fetches.try_acquire();
        let _permit = permit.map_err(|_| ChunkError::Busy)?;
        let memory = &self.shared.background_memory;
        datapath::fetch(peers, self, order, memory, Some(CHUNK_TIMEOUT)).await
    }

    async fn stat(&self, ids: &[ChunkId]) -> Result<Vec<Held>, ChunkError> {
        self.check_directory()?;
        self.shared.store.identity()?;
        let next = |store: &FilesStore, (ids, held): &mut (VecDeque<_>, Vec<_>)| {
            if let Some(id) = ids.pop_front() {
                held.extend(store.stat(id)?);
            }
            Ok(!ids.is_empty())
        };
        let work = (ids.iter().copied().collect(), Vec::new());
        Ok(self.in_steps(work, next).await?.1)
    }

    async fn tokens(&self, ids: &[ChunkId]) -> Result<Vec<(ChunkId, Token)>, ChunkError> {
        if self.shared.store.is_small() {
            return Ok(tokens_of(&self.stat(ids).await?));
        }
        self.check_directory()?;
        self.shared.store.tokens(ids)
    }

    async fn delete(&self, id: ChunkId, token: Token) -> Result<(), ChunkError> {
        self.check_directory()?;
        let (turn, generation) = (self.lock_chunk(&id).await?, self.generation);
        if self.shared.store.is_in_segment(&id) {
            self.shared.store.obey(generation)?;
            let begin = |done| self.shared.store.begin_delete(id, token, done);
            return self.run_in_batch(turn, None, begin).await;
        }

        self.job(move |store| {
            let _until_done = turn;
            store.obey(generation)?;
            store.delete(id, token)
        })
        .await
    }

    async fn inventory(
        &self,
        after: Option<ChunkId>,
        limit: usize,
    ) -> Result<Vec<ChunkId>, ChunkError> {
        self.check_directory()?;
        self.shared.store.page(after, limit)
    }

    async fn merkle(&self) -> Result<MerkleSummary, ChunkError> {
        self.check_directory()?;
        self.job(|store| store.merkle()).await
    }

    async fn merkle_bucket(&self, bucket: u8) -> Result<Vec<ChunkId>, ChunkError> {
        self.check_directory()?;
        self.confirm_segments().await?;
        self.shared.store.bucket(bucket)
    }

    async fn deep_scan(&self, bucket: u8) -> Result<Vec<Held>, ChunkError> {
        self.check_directory()?;
        self.read_lengths(bucket).await?;
        let held = |Listed { id, length, token }| {
            Some(Held {
                id,
                length: length?,
                token,
            })
        };
        let all = self.shared.store.entries(bucket)?;
        Ok(all.into_iter().filter_map(held).collect())
    }

    async fn listing(&self, bucket: u8, newest: usize) -> Result<Listing, ChunkError> {
        self.check_directory()?;
        if self.shared.store.is_small() {
            self.read_lengths(bucket).await?;
        }
        self.job(move |store| store.listing(bucket, newest)).await
    }

    async fn tally(&self, first: u8) -> Result<Vec<HoldingRow>, ChunkError> {
        self.check_directory()?;
        if first == 0 {
            self.check_files().await?;
        }
        self.job(move |store| store.tally(first)).await
    }

    async fn verify(&self, id: ChunkId, from_disk: bool) -> Result<(), ChunkError> {
        self.check_directory()?;
        let (jobs, is_paced) = (
            self.shared.jobs.clone(),
            self.is_background && !self.shared.store.is_small(),
        );
        if is_paced {
            jobs.rest().await;
        }
        let reservation = self.reserve_background_read(&id).await;
        // Lock the chunk. Otherwise a put could replace the copy after the read, and the new copy
        // would be marked as damaged.
        let turn = self.lock_chunk(&id).await?;
        self.job(move |store| {
            let _until_done = (turn, reservation);
            jobs.charge(is_paced, || store.verify(id, from_disk))
        })
        .await
    }

    async fn status(&self) -> Result<NodeStatus, ChunkError> {
        // Measure the wait first, because the query for the free space is itself a disk job.
        let disk_wait = self.shared.jobs.oldest();
        let disk_wait_ms = disk_wait.as_millis() as u64;
        self.check_device();
        if let Some(reason) = self.disk_failure() {
            return Err(ChunkError::Disk { reason });
        }
        let known = self.shared.last_status.lock().clone();
        let status = match known {
            // Reuse the last status, because each query to a hanging disk would block another
            // thread. But refresh the identity, which contains the regression counter that the
            // leader keeps raising. An outdated counter would make the leader conclude that the
            // disk was replaced by an older copy.
            Some(known) if disk_wait > SLOW_DISK => NodeStatus {
                identity: self.identity(),
                pass: self.shared.store.pass(),
                ..known
            },
            _ => self.shared.job(Queue::Probes, FilesStore::status).await?,
        };

        *self.shared.last_status.lock() = Some(status.clone());
        Ok(NodeStatus {
            disk_wait_ms,
            ..status
        })
    }

    async fn format(
        &self,
        cluster_id: u128,
        generation: u64,
        node: NodeId,
    ) -> Result<NodeIdentity, ChunkError> {
        let before = self.identity().map(|identity| identity.generation);
        let identity = self
            .job(move |store| store.format(cluster_id, generation, node))
            .await?;
        if before.is_some_and(|before| before < identity.generation) {
            // Wait for the changes that were admitted under the previous generation. Each of them
            // holds a chunk lock, so all have ended once each lock has been taken.
            for lock in self.shared.locks.iter() {
                drop(lock.lock().await);
            }
        }
        Ok(identity)
    }

    async fn set_regression_counter(
        &self,
        regression_counter: u64,
    ) -> Result<NodeIdentity, ChunkError> {
        self.check_directory()?;
        let generation = self.generation;
        self.job(move |store| {
            store.obey(generation)?;
            store.set_regression_counter(regression_counter)
        })
        .await
    }

    async fn update_disk_header(
        &self,
        disk_header: DiskHeaderUpdate,
    ) -> Result<NodeIdentity, ChunkError> {
        self.job(move |store| store.update_disk_header(disk_header))
            .await
    }

    async fn set_backups(&self, list: Bytes) -> Result<(), ChunkError> {
        check_backup_list(&list)?;
        self.check_directory()?;
        let generation = self.generation;
        self.job(move |store| store.set_backups(generation, &list))
            .await
    }

    async fn log_replica(
        &self,
        request: LogReplicaRequest,
    ) -> Result<LogReplicaContents, ChunkError> {
        self.check_directory()?;
        let generation = self.generation;
        let work = move |store: &FilesStore| store.log_replica(generation, request);
        self.unless_hung(pin!(self.shared.job(Queue::LogReplica, work)))
            .await?
    }

    async fn domain(&self) -> Result<Option<String>, ChunkError> {
        Ok(self.shared.domain.clone())
    }

    async fn backups(&self) -> Result<Option<Bytes>, ChunkError> {
        self.check_directory()?;
        let list = self.job(|store| store.backups()).await?;
        Ok(list.map(Bytes::from))
    }
}
