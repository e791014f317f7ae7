//! The chunks of one directory: which of them are durable, and their tokens.
//!
//! Functions block, except those that begin a change or read from the cache. The caller must ensure
//! that changes of the *same* chunk do not overlap; [`crate::Node`] does. The rules:
//!
//! - **Chunks in the inventory are durable.** A chunk is added after its last sync, or at a start
//!   after its directory was synced.
//! - **`present` means equal bytes.** If a put finds its chunk, the store compares the bytes. If
//!   they differ, the id decides: a damaged copy is replaced, and wrong bytes in the request are
//!   refused.
//! - **Each answer has a new token.** So a delete that was planned before a put or touch fails. A
//!   chunk that was not used since the start has the token 0 of the present boot counter.
//! - **A failed sync ends the store** (see [`crate::poison`]). Other errors only fail their
//!   operation.
//!
//! A small chunk needs about 50 bytes of memory, in the index of the segments. Other chunks are
//! listed here, which takes 40 bytes. Each token needs 50 more until the next start.

use std::cmp::Ordering;
use std::io::{self, ErrorKind};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;

use api::chunk_store::{Held, MerkleSummary, NodeIdentity, Restamp, Stored};
use api::disk::Space;
use api::{ChunkError, Clock, Disk, Entropy, NodeStatus};
use bytes::Bytes;
use domain::merkle::{self, Bucket};
use domain::record::HoldingRow;
use domain::{ChunkId, Crc32c, Incarnation, NodeId, Token};
use parking_lot::Mutex;

use crate::error::{DiskError, OpenError};
use crate::id_map::IdMap;
use crate::layout::{ChunkRead, Layout};
use crate::poison::Poison;
use crate::room::Room;
use crate::segments::SegmentSizes;
use crate::stamp::StampFile;

/// Files whose lengths one request reads, roughly. That takes about 100 ms.
const TALLY_FILES: u64 = 1 << 15;

/// Receives the result of a change.
pub type Callback<T> = Box<dyn FnOnce(Result<T, ChunkError>) + Send>;

/// The chunks of a directory.
pub struct FilesStore {
    layout: Layout,
    stamp: StampFile,
    disk: Arc<dyn Disk>,
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
    poison: Poison,
    room: Room,
    formatting: Mutex<()>,
    state: Mutex<StoreState>,
    _lock: Box<dyn Send + Sync>,
}

struct StoreState {
    identity: Option<NodeIdentity>,
    /// Number of chunk files in a directory without a stamp. They cannot be read or deleted.
    unstamped: u64,
    /// The chunks with files of their own. The segments know theirs.
    files: IdMap<()>,
    /// The Merkle tree over all chunks. Changed buckets are `None` until they are needed.
    buckets: Box<[Option<Bucket>; merkle::BUCKETS]>,
    draws: u64,
    tokens: IdMap<u64>,
}

impl Default for StoreState {
    fn default() -> Self {
        Self {
            identity: None,
            unstamped: 0,
            files: IdMap::default(),
            buckets: Box::new([None; merkle::BUCKETS]),
            draws: 0,
            tokens: IdMap::default(),
        }
    }
}

impl FilesStore {
    /// Opens `directory` and creates it if it is absent. Syncs it before trusting its chunks.
    ///
    /// `reserve` is the space that stays free, see [`Room::new`]. With `segments`, new small chunks
    /// share files of these sizes. If a sync fails, the store opens as poisoned and serves reads.
    pub fn open(
        disk: Arc<dyn Disk>,
        clock: Arc<dyn Clock>,
        entropy: Arc<dyn Entropy>,
        directory: PathBuf,
        reserve: Option<u64>,
        segments: Option<SegmentSizes>,
    ) -> Result<Self, OpenError> {
        let failed = |source| OpenError::Disk {
            path: directory.clone(),
            source,
        };

        disk.create_dir_all(&directory).map_err(failed)?;
        let lock = disk.lock(&directory).map_err(failed)?;
        let poison = Poison::of(&*disk, &directory);
        let layout = Layout::new(disk.clone(), directory.clone(), entropy.u64(), segments);
        let (stamp, identity) = StampFile::open(&*disk, layout.root())?;
        let store = Self {
            layout,
            stamp,
            disk,
            clock,
            entropy,
            poison,
            room: Room::new(reserve),
            formatting: Mutex::new(()),
            state: Mutex::default(),
            _lock: lock,
        };

        match identity {
            Some(identity) => store.start(identity).map_err(failed)?,
            None => store.state.lock().unstamped = store.count_files().map_err(failed)?,
        }

        Ok(store)
    }

    /// Closes the open segment, unless the store is poisoned.
    pub fn close(&self) -> Result<(), ChunkError> {
        self.poison.check()?;
        self.layout.segments().close();
        Ok(())
    }

    /// Returns the state of the store: usable or poisoned.
    pub fn poison(&self) -> &Poison {
        &self.poison
    }

    /// Returns the identity of the node, or [`ChunkError::NotThisNode`] if the directory has no
    /// stamp.
    pub fn identity(&self) -> Result<NodeIdentity, ChunkError> {
        self.state
            .lock()
            .identity
            .ok_or_else(|| ChunkError::NotThisNode {
                reason: format!(
                    "{} is unformatted; its cluster stamps it when it is added",
                    self.layout.root().display()
                ),
            })
    }

    /// Returns a random number that cannot be predicted.
    pub fn draw(&self) -> u128 {
        self.entropy.u128()
    }

    /// Returns the number of chunks.
    pub fn chunks(&self) -> usize {
        let in_segments = self.layout.segments().count().unwrap_or(0);
        self.state.lock().files.len() + in_segments
    }

    /// Stamps the directory. Refuses a directory with chunk files and no stamp: it belongs to
    /// another store, or to a node that has lost its stamp. If it were stamped for this cluster,
    /// its chunks would soon be deleted, because no record refers to them.
    pub fn format(
        &self,
        cluster_id: u128,
        generation: u64,
        node: NodeId,
    ) -> Result<NodeIdentity, ChunkError> {
        let _one_at_a_time = self.formatting.lock();
        if let Ok(known) = self.identity() {
            if (known.cluster_id, known.node) != (cluster_id, node) {
                return Err(other_node(known, cluster_id, node));
            }
            return self.raise(known, generation);
        }

        let files = self.state.lock().unstamped;
        if files > 0 {
            let reason = format!(
                "{} contains {files} chunk files and no stamp; start the node on an empty \
                directory",
                self.layout.root().display()
            );
            return Err(ChunkError::NotThisNode { reason });
        }

        let incarnation = Incarnation(self.entropy.u64());
        self.stamp_anew(NodeIdentity {
            cluster_id,
            generation,
            node,
            incarnation,
            boot: 1,
            witness: 0,
        })
    }

    /// Writes the first stamp of a directory. Syncs existing chunk files before.
    fn stamp_anew(&self, identity: NodeIdentity) -> Result<NodeIdentity, ChunkError> {
        self.poison.check()?;
        self.layout
            .prepare()
            .and_then(|()| self.layout.clean())
            .map_err(|trouble| self.poison_if_sync_failed(trouble))?;
        let files = self
            .list_files()
            .map_err(|trouble| self.poison_if_sync_failed(trouble))?;
        files
            .ids_after(None)
            .try_for_each(|id| self.layout.adopt(id))
            .map_err(|trouble| self.poison_if_sync_failed(trouble))?;
        self.write_stamp(&identity)
            .map_err(|trouble| self.poison_if_sync_failed(trouble))?;
        self.set_inventory(identity, files);
        Ok(identity)
    }

    /// Stores a higher `generation` durably. The caller must wait for changes that have passed
    /// [`obey`](Self::obey) already.
    fn raise(&self, known: NodeIdentity, generation: u64) -> Result<NodeIdentity, ChunkError> {
        match generation.cmp(&known.generation) {
            Ordering::Less => Err(ChunkError::Superseded {
                named: generation,
                obeyed: known.generation,
            }),
            Ordering::Equal => Ok(known),
            Ordering::Greater => {
                self.poison.check()?;
                let identity = NodeIdentity {
                    generation,
                    ..known
                };
                self.write_stamp(&identity)
                    .map_err(|trouble| self.poison_if_sync_failed(trouble))?;
                self.state.lock().identity = Some(identity);
                Ok(identity)
            }
        }
    }

    /// Fails if `named` is lower than the generation of this node.
    pub fn obey(&self, named: Option<u64>) -> Result<(), ChunkError> {
        let obeyed = self.identity()?.generation;
        match named.filter(|named| *named < obeyed) {
            Some(named) => Err(ChunkError::Superseded { named, obeyed }),
            None => Ok(()),
        }
    }

    /// Stores a witness if it is larger than the one in the stamp.
    pub fn witness(&self, witness: u64) -> Result<NodeIdentity, ChunkError> {
        let _one_at_a_time = self.formatting.lock();
        let known = self.identity()?;
        self.poison.check()?;
        if witness <= known.witness {
            return Ok(known);
        }
        self.change_identity(NodeIdentity { witness, ..known })
    }

    /// Gives the directory a new incarnation. The chunks stay and get new tokens.
    pub fn restamp(&self, stamp: Restamp) -> Result<NodeIdentity, ChunkError> {
        let _one_at_a_time = self.formatting.lock();
        if stamp.was.is_none() && self.identity().is_err() {
            let Restamp {
                cluster_id,
                generation,
                node,
                boot,
                ..
            } = stamp;
            let incarnation = Incarnation(self.entropy.u64());
            let identity = NodeIdentity {
                cluster_id,
                generation,
                node,
                incarnation,
                boot: boot + 1,
                witness: 0,
            };
            return self.stamp_anew(identity);
        }

        let known = self.identity()?;
        self.poison.check()?;
        if known.cluster_id != stamp.cluster_id {
            return Err(other_node(known, stamp.cluster_id, stamp.node));
        }
        if stamp.generation < known.generation {
            return Err(ChunkError::Superseded {
                named: stamp.generation,
                obeyed: known.generation,
            });
        }

        if Some(known.incarnation) != stamp.was {
            // The request was repeated, or another process was faster. The latter is an error if it
            // used another node id.
            return if known.node == stamp.node {
                Ok(known)
            } else {
                Err(other_node(known, stamp.cluster_id, stamp.node))
            };
        }

        self.change_identity(NodeIdentity {
            cluster_id: stamp.cluster_id,
            generation: stamp.generation,
            node: stamp.node,
            incarnation: Incarnation(self.entropy.u64()),
            boot: known.boot.max(stamp.boot) + 1,
            witness: 0,
        })
    }

    fn change_identity(&self, identity: NodeIdentity) -> Result<NodeIdentity, ChunkError> {
        self.write_stamp(&identity)
            .map_err(|trouble| self.poison_if_sync_failed(trouble))?;
        self.state.lock().identity = Some(identity);
        Ok(identity)
    }

    /// Replaces the list of backups, if the caller's generation of the metadata is not outdated.
    pub fn set_backups(&self, generation: Option<u64>, list: &[u8]) -> Result<(), ChunkError> {
        // A new generation is stored under this lock, too. So no older list can follow.
        let _one_at_a_time = self.formatting.lock();
        self.obey(generation)?;
        self.poison.check()?;
        self.layout
            .write_backups(list)
            .map_err(|trouble| self.poison_if_sync_failed(trouble))
    }

    /// Returns the list of backups.
    pub fn backups(&self) -> Result<Option<Vec<u8>>, ChunkError> {
        self.identity()?;
        self.layout.read_backups().map_err(io_error)
    }

    /// Stores `bytes` durably under `id`. The caller has compared them with their CRC-32C.
    pub fn put(&self, id: ChunkId, bytes: &Bytes) -> Result<Stored, ChunkError> {
        let identity = self.identity()?;
        self.poison.check()?;
        let is_listed = self.is_listed(&id);
        let present = is_listed && self.compare(id, bytes)?;
        if !present {
            let _room = self
                .room
                .admit(bytes.len() as u64, self.clock.monotonic(), || {
                    self.disk.space(self.layout.root())
                })?;
            self.layout
                .write(id, bytes, is_listed)
                .map_err(|trouble| self.poison_if_sync_failed(trouble))?;
        }

        Ok(Stored {
            incarnation: identity.incarnation,
            token: self.list_with_new_token(identity, id),
            present,
        })
    }

    /// Returns whether a put can share a sync with others, so that it needs no disk job of its own.
    /// See [`Self::begin_put`].
    pub fn can_batch_put(&self, id: &ChunkId, bytes: &Bytes) -> bool {
        self.poison.check().is_ok()
            && self.layout.goes_to_segment(bytes.len())
            && !self.is_listed(id)
            && self
                .room
                .admit_now(bytes.len() as u64, self.clock.monotonic())
    }

    /// Stores a new small chunk together with others. Calls `done` when it is durable.
    pub fn begin_put(self: &Arc<Self>, id: ChunkId, bytes: &Bytes, done: Callback<Stored>) {
        let store = self.clone();
        let written = move |written: Result<(), DiskError>| {
            let written = written.map_err(|trouble| store.poison_if_sync_failed(trouble));
            done(written.and_then(|()| {
                let identity = store.identity()?;
                Ok(Stored {
                    incarnation: identity.incarnation,
                    token: store.list_with_new_token(identity, id),
                    present: false,
                })
            }));
        };
        self.layout
            .segments()
            .begin_put(id, bytes, Box::new(written));
    }

    /// Draws a new token for a chunk without reading it.
    pub fn touch(&self, id: ChunkId) -> Result<Stored, ChunkError> {
        let identity = self.identity()?;
        self.poison.check()?;
        if self.is_listed(&id) && self.layout.length(id).map_err(io_error)?.is_some() {
            Ok(Stored {
                incarnation: identity.incarnation,
                token: self.list_with_new_token(identity, id),
                present: true,
            })
        } else {
            Err(ChunkError::Missing { id })
        }
    }

    /// Returns the bytes of a chunk after comparing them with `crc`, or with the id if no `crc` is
    /// given.
    pub fn read(&self, id: ChunkId, crc: Option<Crc32c>) -> Result<Bytes, ChunkError> {
        self.identity()?;
        Self::verified(id, crc, self.layout.read(id).map_err(io_error)?)
    }

    /// Returns the bytes of `found` if they match `crc`, or else `id` if there is no checksum.
    fn verified(id: ChunkId, crc: Option<Crc32c>, found: ChunkRead) -> Result<Bytes, ChunkError> {
        let bytes = match found {
            ChunkRead::Nothing => return Err(ChunkError::Missing { id }),
            ChunkRead::TooLong(_) => return Err(ChunkError::Damaged { id }),
            ChunkRead::Bytes(bytes) => bytes,
        };
        if crc.map_or_else(|| id.names(&bytes), |crc| crc == Crc32c::of(&bytes)) {
            Ok(bytes)
        } else {
            Err(ChunkError::Damaged { id })
        }
    }

    /// Returns the verified bytes of a small chunk if they are in memory. Does not wait for the
    /// disk. If anything is wrong, [`Self::read`] returns the reason.
    pub fn read_cached(&self, id: ChunkId, crc: Option<Crc32c>) -> Option<Bytes> {
        self.identity().ok()?;
        let bytes = self.layout.read_cached(id)?;
        let is_right = crc.map_or_else(|| id.names(&bytes), |crc| crc == Crc32c::of(&bytes));
        is_right.then(|| bytes.into())
    }

    /// Returns bytes `range` of the chunk if they are in memory, unverified. Does not wait for the
    /// disk.
    pub fn read_cached_range(&self, id: ChunkId, range: &Range<u32>) -> Option<Bytes> {
        self.identity().ok()?;
        self.layout.read_cached_range(id, range)
    }

    /// Returns bytes `range` of the chunk, unverified; `None` if they cannot be read.
    pub fn read_range(&self, id: ChunkId, range: Range<u32>) -> Result<Option<Bytes>, ChunkError> {
        self.identity()?;
        // The caller reads the whole chunk to find the reason.
        Ok(self.layout.read_range(id, range).ok())
    }

    /// Returns the length of the chunk's file.
    pub fn length(&self, id: ChunkId) -> Result<u64, ChunkError> {
        self.identity()?;
        self.layout
            .length(id)
            .map_err(io_error)?
            .ok_or(ChunkError::Missing { id })
    }

    /// Returns length and token of each chunk in `ids` that the node has, in the same order.
    pub fn stat(&self, ids: &[ChunkId]) -> Result<Vec<Held>, ChunkError> {
        let listed: Vec<_> = ids
            .iter()
            .filter(|id| self.is_listed(id))
            .copied()
            .collect();
        self.held(&listed)
    }

    /// Removes the chunk if `token` is its present token.
    pub fn delete(&self, id: ChunkId, token: Token) -> Result<(), ChunkError> {
        self.check_token(id, token)?;
        let removed = self.layout.remove(id);
        self.end_delete(id, removed)
    }

    /// Returns whether the chunk is in a segment. See [`Self::begin_delete`].
    pub fn is_in_segment(&self, id: &ChunkId) -> bool {
        self.layout.is_in_segment(id).unwrap_or(false)
    }

    /// Does the same as [`Self::delete`] for a chunk in a segment. Calls `done` when the
    /// chunk is removed durably.
    pub fn begin_delete(self: &Arc<Self>, id: ChunkId, token: Token, done: Callback<()>) {
        if let Err(refused) = self.check_token(id, token) {
            return done(Err(refused));
        }
        let store = self.clone();
        let removed = move |removed| done(store.end_delete(id, removed));
        self.layout.segments().begin_remove(id, Box::new(removed));
    }

    /// Fails if the node does not have the chunk, or if `token` is not its present token.
    fn check_token(&self, id: ChunkId, token: Token) -> Result<(), ChunkError> {
        let identity = self.identity()?;
        self.poison.check()?;
        if !self.is_listed(&id) {
            return Err(ChunkError::Missing { id });
        }
        let present = self.state.lock().token(identity, &id);
        if present != token {
            return Err(ChunkError::Touched {
                id,
                named: token,
                present,
            });
        }
        Ok(())
    }

    /// Removes a chunk from the inventory if its bytes were removed.
    fn end_delete(&self, id: ChunkId, removed: Result<(), DiskError>) -> Result<(), ChunkError> {
        removed.map_err(|trouble| self.poison_if_sync_failed(trouble))?;
        let mut state = self.state.lock();
        state.files.remove(&id);
        state.tokens.remove(&id);
        state.buckets[bucket_of(&id)] = None;
        Ok(())
    }

    /// Returns up to `limit` ids after `after`, in order.
    pub fn page(&self, after: Option<ChunkId>, limit: usize) -> Result<Vec<ChunkId>, ChunkError> {
        self.identity()?;
        let in_segments = self.layout.segments().page(after, limit);
        let mut ids = in_segments.map_err(io_error)?;
        ids.extend(self.state.lock().files.ids_after(after).take(limit));
        ids.sort_unstable();
        ids.truncate(limit);
        Ok(ids)
    }

    /// Returns the Merkle tree of the inventory. Only buckets that changed since the last call are
    /// hashed.
    pub fn merkle(&self) -> Result<MerkleSummary, ChunkError> {
        self.identity()?;
        let mut state = self.state.lock();
        let mut buckets = [merkle::bucket([].iter()); merkle::BUCKETS];
        for (first, bucket) in (0..=u8::MAX).zip(&mut buckets) {
            *bucket = match state.buckets[usize::from(first)] {
                Some(known) => known,
                None => merkle::bucket(self.ids_of(&state, first)?.iter()),
            };
            state.buckets[usize::from(first)] = Some(*bucket);
        }
        Ok(MerkleSummary::of(&buckets))
    }

    /// Returns the ids of one bucket, in order.
    pub fn bucket(&self, bucket: u8) -> Result<Vec<ChunkId>, ChunkError> {
        self.identity()?;
        self.ids_of(&self.state.lock(), bucket)
    }

    fn ids_of(&self, state: &StoreState, bucket: u8) -> Result<Vec<ChunkId>, ChunkError> {
        let mut ids = self.layout.segments().ids(bucket).map_err(io_error)?;
        ids.extend(state.files.bucket(bucket).map(|(id, ())| *id));
        ids.sort_unstable();
        Ok(ids)
    }

    /// Returns names, lengths and tokens of one bucket as they are on the disk, in order.
    pub fn deep_scan(&self, bucket: u8) -> Result<Vec<Held>, ChunkError> {
        let ids = self
            .layout
            .scan(bucket)
            .map_err(|trouble| self.poison_if_sync_failed(trouble))?;
        self.held(&ids)
    }

    /// Returns number, size and sum of the files in each bucket from `first` on, as they are on the
    /// disk, until it has read [`TALLY_FILES`].
    pub fn tally(&self, first: u8) -> Result<Vec<HoldingRow>, ChunkError> {
        self.identity()?;
        let (mut tallies, mut files) = (Vec::new(), 0);
        for bucket in first..=u8::MAX {
            let ids = self
                .layout
                .scan(bucket)
                .map_err(|trouble| self.poison_if_sync_failed(trouble))?;
            let mut tally = HoldingRow::default();
            for id in ids {
                if let Some(length) = self.layout.length(id).map_err(io_error)? {
                    tally.add(&id, length);
                }
            }
            files += tally.files;
            tallies.push(tally);
            if files >= TALLY_FILES {
                break;
            }
        }
        Ok(tallies)
    }

    /// Reads a chunk and compares it with its id. With `from_disk`, it does not use the copy in
    /// memory.
    pub fn verify(&self, id: ChunkId, from_disk: bool) -> Result<(), ChunkError> {
        self.identity()?;
        let found = if from_disk {
            self.layout.read_uncached(id)
        } else {
            self.layout.read(id)
        };
        Self::verified(id, None, found.map_err(io_error)?).map(drop)
    }

    /// Returns identity and state of the node, even if it has no stamp.
    pub fn status(&self) -> Result<NodeStatus, ChunkError> {
        let space = self.disk.space(self.layout.root()).map_err(io_error)?;
        let (identity, unstamped) = {
            let state = self.state.lock();
            (state.identity, state.unstamped)
        };
        let chunks = if identity.is_some() {
            self.chunks() as u64
        } else {
            unstamped
        };

        Ok(NodeStatus {
            identity,
            free_bytes: space.free,
            total_bytes: space.total,
            reserve_bytes: self.room.reserve(space),
            free_inodes: space.free_inodes,
            reserve_inodes: space.reserved_inodes(),
            chunks,
            poisoned: self.poison.reason(),
            disk_wait_ms: 0,
            device: space.device,
        })
    }

    fn write_stamp(&self, identity: &NodeIdentity) -> Result<(), DiskError> {
        self.stamp.write(&self.layout, identity)
    }

    /// Starts a stamped directory: syncs and cleans it, raises the boot counter, and reads the
    /// inventory. A poisoned directory is only read.
    fn start(&self, mut identity: NodeIdentity) -> io::Result<()> {
        if self.poison.reason().is_none()
            && let Err(trouble) = self.layout.prepare().and_then(|()| self.layout.clean())
        {
            self.poison_or(trouble)?;
        }

        if self.poison.reason().is_none() {
            identity.boot += 1;
            self.write_stamp(&identity)
                .or_else(|trouble| self.poison_or(trouble))?;
        }

        match self.list_files() {
            Ok(files) => self.set_inventory(identity, files),
            Err(DiskError::Io(error) | DiskError::Sync(error)) => return Err(error),
        }
        // The first request for the Merkle tree should not take longer than others.
        self.merkle().map(drop).map_err(io::Error::other)
    }

    fn poison_or(&self, trouble: DiskError) -> io::Result<()> {
        match trouble {
            DiskError::Io(error) => Err(error),
            DiskError::Sync(error) => {
                self.poison
                    .set(&*self.disk, format!("a sync failed at the start: {error}"));
                Ok(())
            }
        }
    }

    /// Counts the chunk files of a directory without a stamp.
    fn count_files(&self) -> io::Result<u64> {
        let mut files = 0;
        for bucket in 0..=255 {
            match self.layout.scan(bucket) {
                Ok(ids) => files += ids.len() as u64,
                Err(DiskError::Io(error)) if error.kind() == ErrorKind::NotFound => {}
                Err(DiskError::Io(error) | DiskError::Sync(error)) => return Err(error),
            }
        }
        Ok(files)
    }

    /// Returns the chunks with files of their own, as they are on the disk.
    fn list_files(&self) -> Result<IdMap<()>, DiskError> {
        let mut files = IdMap::default();
        for bucket in 0..=255 {
            for id in self.layout.files(bucket)? {
                // After a crash, a damaged file may be there as well as the chunk that replaced it.
                if !self.layout.is_in_segment(&id).map_err(DiskError::Io)? {
                    files.insert(id, ());
                }
            }
        }
        Ok(files)
    }

    fn set_inventory(&self, identity: NodeIdentity, files: IdMap<()>) {
        *self.state.lock() = StoreState {
            identity: Some(identity),
            files,
            ..StoreState::default()
        };
    }

    fn is_listed(&self, id: &ChunkId) -> bool {
        self.is_in_segment(id) || self.state.lock().files.get(id).is_some()
    }

    /// Returns `true` if the stored copy equals `bytes`. If they differ, fails unless `bytes` match
    /// `id`.
    fn compare(&self, id: ChunkId, bytes: &[u8]) -> Result<bool, ChunkError> {
        let same_length = self.layout.length(id).map_err(io_error)? == Some(bytes.len() as u64);
        if same_length
            && matches!(self.layout.read(id), Ok(ChunkRead::Bytes(stored)) if stored == bytes)
        {
            return Ok(true);
        }
        if id.names(bytes) {
            Ok(false)
        } else {
            Err(ChunkError::Mismatch {
                id,
                what: "id".into(),
            })
        }
    }

    fn list_with_new_token(&self, identity: NodeIdentity, id: ChunkId) -> Token {
        let is_in_segment = self.is_in_segment(&id);
        let mut state = self.state.lock();
        state.draws += 1;
        let draw = state.draws;
        if is_in_segment {
            state.files.remove(&id);
        } else {
            state.files.insert(id, ());
        }
        state.tokens.insert(id, draw);
        state.buckets[bucket_of(&id)] = None;
        Token {
            boot: identity.boot,
            draw,
        }
    }

    fn held(&self, ids: &[ChunkId]) -> Result<Vec<Held>, ChunkError> {
        let identity = self.identity()?;
        let mut held = Vec::with_capacity(ids.len());
        for &id in ids {
            if let Some(length) = self.layout.length(id).map_err(io_error)? {
                held.push(Held {
                    id,
                    length,
                    token: self.state.lock().token(identity, &id),
                });
            }
        }
        Ok(held)
    }

    fn poison_if_sync_failed(&self, trouble: DiskError) -> ChunkError {
        match trouble {
            DiskError::Sync(error) => self
                .poison
                .set(&*self.disk, format!("a sync failed: {error}")),
            DiskError::Io(error)
                if matches!(
                    error.kind(),
                    ErrorKind::StorageFull | ErrorKind::QuotaExceeded
                ) =>
            {
                let unknown = Space {
                    free: 0,
                    total: 0,
                    free_inodes: 0,
                    total_inodes: 0,
                    device: 0,
                };
                self.room
                    .full(self.disk.space(self.layout.root()).unwrap_or(unknown))
            }
            DiskError::Io(error) => io_error(error),
        }
    }
}

impl StoreState {
    fn token(&self, identity: NodeIdentity, id: &ChunkId) -> Token {
        Token {
            boot: identity.boot,
            draw: self.tokens.get(id).unwrap_or(0),
        }
    }
}

fn bucket_of(id: &ChunkId) -> usize {
    id.as_bytes()[0].into()
}

fn io_error(error: io::Error) -> ChunkError {
    ChunkError::Disk {
        reason: error.to_string(),
    }
}

fn other_node(known: NodeIdentity, cluster_id: u128, node: NodeId) -> ChunkError {
    let (theirs, ours) = (known.node, known.cluster_id);
    let reason = format!(
        "the directory is {theirs} of cluster {ours:032x}, not {node} of {cluster_id:032x}"
    );
    ChunkError::NotThisNode { reason }
}
