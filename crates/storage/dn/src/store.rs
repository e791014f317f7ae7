//! The chunks of one directory: which of them are durable, and their tokens.
//!
//! Functions block, except those that begin a change or read from the cache. The caller must ensure
//! that changes of the *same* chunk do not overlap; [`crate::Node`] does. The rules:
//!
//! - **Chunks in the inventory are durable.** The inventory is the list of chunks in memory. A
//!   chunk is added after its last sync, or at a start after its directory was synced.
//! - **A put reports a chunk as `present` only if the bytes are equal.** If the chunk exists, the
//!   put compares its bytes with those on the device. If they differ, the id, which is their hash,
//!   shows which side is wrong: a damaged copy is replaced, and wrong bytes in the request are
//!   refused.
//! - **A damaged copy stays damaged** until it is written again, whatever the page cache has.
//! - **Each put gives the chunk a new token**, and so does a *touch*, which confirms that the chunk
//!   exists. A delete must present the newest token (see `tokens`).
//! - **A chunk that an incomplete inventory lacks may still exist.** A large store serves requests
//!   before it has listed its files (see `walk`).
//! - **A failed sync poisons the store**, which stops all writes (see [`crate::poison`]). Other
//!   errors only fail their operation.
//!
//! Each chunk needs about 100 bytes of memory, including its token. Small chunks share files called
//! *segments*, which have their own index. Chunks with their own files are listed here.

mod backups;
mod identity;
mod inventory;
mod tokens;
pub(crate) mod walk;

use std::io::{self, ErrorKind};
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use api::chunk_store::{Held, NodeIdentity, Stored};
use api::pass::PassKind;
use api::{ChunkError, NodeStatus};
use bytes::Bytes;
use domain::merkle::{self, Bucket};
use domain::{ChunkId, Crc32c};
use platform::disk::Space;
use platform::sync::Mutex;
use platform::{Clock, Disk, Entropy};

use self::walk::Walks;
use crate::blocks::Verified;
use crate::device::Device;
use crate::disk_header::DiskHeaderFile;
use crate::error::{DiskError, OpenError, excuse_revoked};
use crate::free_space::{FreeSpace, Purpose};
use crate::id_map::IdMap;
use crate::layout::{Cache, ChunkRead, Layout};
use crate::options::Options;
use crate::poison::Poison;

/// Receives the result of a change.
pub type Callback<T> = Box<dyn FnOnce(Result<T, ChunkError>) + Send>;

/// The chunks of a directory.
pub struct FilesStore {
    layout: Layout,
    disk_header: DiskHeaderFile,
    disk: Arc<dyn Disk>,
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
    poison: Poison,
    device: Device,
    free_space: FreeSpace,
    /// With fewer files than this, the store lists them synchronously instead of in the background.
    small_files: usize,
    formatting: Mutex<()>,
    /// This disk's copy of recent metadata log entries. `None` until it is first needed.
    log_replica: Mutex<Option<crate::log_replica::LogReplica>>,
    state: Mutex<StoreState>,
    _lock: Box<dyn Send + Sync>,
}

struct StoreState {
    identity: Option<NodeIdentity>,
    /// Number of chunk files in a directory that lacks a disk header, the file with the node's
    /// identity. These chunks cannot be read or deleted.
    unformatted: u64,
    /// The chunks with files of their own. Chunks in segments are in the index of the segments.
    files: IdMap<OwnFile>,
    /// The Merkle tree over all chunks, with a bucket for each first byte of an id. A bucket that
    /// has changed is `None` until its hash is needed.
    buckets: Box<[Option<Bucket>; merkle::BUCKETS]>,
    draws: u64,
    walks: Walks,
}

/// The entry of a chunk with a file of its own.
#[derive(Clone, Copy, Default)]
struct OwnFile {
    /// The counter in the chunk's token.
    draw: u64,
    length: Length,
}

/// The length of a file, as it was last read from the disk.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
enum Length {
    /// The file was listed, but its length has not been read yet.
    #[default]
    Unread,
    Bytes(u32),
    /// The file has disappeared.
    Absent,
}

impl Length {
    fn of(bytes: u64) -> Self {
        Self::Bytes(bytes.try_into().unwrap_or(u32::MAX))
    }
}

impl Default for StoreState {
    fn default() -> Self {
        Self {
            identity: None,
            unformatted: 0,
            files: IdMap::default(),
            buckets: Box::new([None; merkle::BUCKETS]),
            draws: 0,
            walks: Walks::default(),
        }
    }
}

impl FilesStore {
    /// Opens `directory` and creates it if it is absent. Syncs it before trusting its chunks.
    ///
    /// If a sync fails, the store opens as poisoned and serves reads.
    pub fn open(
        disk: Arc<dyn Disk>,
        clock: Arc<dyn Clock>,
        entropy: Arc<dyn Entropy>,
        directory: PathBuf,
        options: &Options,
    ) -> Result<Self, OpenError> {
        let failed = |source| OpenError::Disk {
            path: directory.clone(),
            source,
        };

        disk.create_dir_all(&directory).map_err(failed)?;
        let lock = disk.lock(&directory).map_err(failed)?;
        let poison = Poison::of(&*disk, &directory);
        let layout = Layout::new(
            disk.clone(),
            directory.clone(),
            entropy.u64(),
            options.segments,
        );
        let (disk_header, identity) = DiskHeaderFile::open(&*disk, layout.root())?;
        let store = Self {
            layout,
            disk_header,
            disk,
            clock,
            entropy,
            poison,
            device: Device::default(),
            free_space: FreeSpace::new(options.reserve_bytes),
            small_files: options.small_files,
            formatting: Mutex::new(()),
            log_replica: Mutex::default(),
            state: Mutex::default(),
            _lock: lock,
        };

        let space = store.disk.space(&directory).map_err(failed)?;
        let segments = store.layout.segments();
        segments.set_reserve(store.free_space.reserve(space));
        segments.report_to(options.opening.clone());
        segments.limit_open_files(options.open_segments);
        match identity {
            Some(identity) => store.start(identity).map_err(failed)?,
            None => store.state.lock().unformatted = store.count_files().map_err(failed)?,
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

    /// Returns what is known about the device.
    pub(crate) fn device(&self) -> &Device {
        &self.device
    }

    /// Lets the compaction of segments give way to the clients that `activity` reports.
    pub(crate) fn pace_compaction(&self, activity: Arc<dyn crate::segments::Activity>) {
        self.layout.segments().pace_by(activity);
    }

    /// Checks the device (see [`crate::device`]), and lets the segments react to its free space.
    pub(crate) fn check_device(&self, begun: Duration, every: Duration) {
        let root = self.layout.root();
        let is_writable = self.poison.check().is_ok();
        let read = || match self.identity() {
            Ok(_) => DiskHeaderFile::probe(&*self.disk, root),
            Err(_) => Ok(()),
        };
        let write = || {
            let _one_at_a_time = self.formatting.lock();
            match self.identity() {
                Ok(identity) if is_writable => self
                    .write_disk_header(&identity)
                    .and_then(|()| self.layout.repeat_failed_write())
                    .or_else(|trouble| self.poison_or(trouble)),
                _ => Ok(()),
            }
        };
        self.device.check(begun, every, read, write);

        if is_writable && self.identity().is_ok() {
            self.layout.segments().watch_space();
        }
    }

    /// Returns the identity of the node, or [`ChunkError::NotThisNode`] if the directory has no
    /// disk header.
    pub fn identity(&self) -> Result<NodeIdentity, ChunkError> {
        self.state
            .lock()
            .identity
            .ok_or_else(|| ChunkError::NotThisNode {
                reason: format!(
                    "{} is unformatted; the cluster formats it when the node is added",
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

    /// Stores `bytes` durably under `id`. The caller has compared them with their CRC-32C.
    pub fn put(&self, id: ChunkId, bytes: &Bytes, purpose: Purpose) -> Result<Stored, ChunkError> {
        let identity = self.identity()?;
        self.poison.check()?;
        let is_there = self.look_up(id)?;
        let present = is_there && self.compare(id, bytes)?;
        if !present {
            let _reservation = self.free_space.admit(
                bytes.len() as u64,
                purpose,
                self.clock.monotonic(),
                || self.disk.space(self.layout.root()),
            )?;
            self.layout
                .write(id, bytes, is_there)
                .map_err(|trouble| self.poison_if_sync_failed(trouble))?;
            self.device.forget(&id);
        }

        let token = self.list_with_new_token(identity, id, bytes.len() as u64);
        // The disk has damaged this chunk before, so read the new copy back instead of trusting the
        // write.
        if is_there
            && !present
            && let Err(trouble) = self.layout.read_back(id, bytes)
        {
            self.device.distrust(id);
            return Err(self.poison_if_sync_failed(trouble));
        }
        Ok(Stored {
            incarnation: identity.incarnation,
            token,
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
                .free_space
                .admit_now(bytes.len() as u64, self.clock.monotonic())
    }

    /// Stores a new small chunk together with others. Calls `done` when it is durable.
    pub fn begin_put(self: &Arc<Self>, id: ChunkId, bytes: &Bytes, done: Callback<Stored>) {
        let (store, length) = (self.clone(), bytes.len() as u64);
        let written = move |written: Result<(), DiskError>| {
            let written = written.map_err(|trouble| store.layout.segment_failed(trouble));
            let written = written.map_err(|trouble| store.poison_if_sync_failed(trouble));
            done(written.and_then(|()| {
                store.device.forget(&id);
                let identity = store.identity()?;
                Ok(Stored {
                    incarnation: identity.incarnation,
                    token: store.list_with_new_token(identity, id, length),
                    present: false,
                })
            }));
        };
        self.layout
            .segments()
            .begin_put(id, bytes, Box::new(written));
    }

    /// Returns the bytes of a chunk after comparing them with `crc`, or with the id if no `crc` is
    /// given.
    pub fn read(
        &self,
        id: ChunkId,
        crc: Option<Crc32c>,
        cache: Cache,
    ) -> Result<Bytes, ChunkError> {
        self.identity()?;
        let found = match cache {
            Cache::Fill => self.layout.read(id),
            Cache::Bypass => self.layout.read_uncached(id),
        };
        Self::verified(id, crc, found.map_err(|error| self.failed(error))?)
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
        is_right.then_some(bytes)
    }

    /// Returns bytes `range` of the chunk if they are in memory, unverified. Does not wait for the
    /// disk.
    pub fn read_cached_range(&self, id: ChunkId, range: &Range<u32>) -> Option<Bytes> {
        self.identity().ok()?;
        self.layout.read_cached_range(id, range)
    }

    /// Returns bytes `range` of the chunk, unverified; `None` if they cannot be read.
    pub fn read_range(
        &self,
        id: ChunkId,
        range: Range<u32>,
        cache: Cache,
    ) -> Result<Option<Bytes>, ChunkError> {
        self.identity()?;
        // Drop the error. The caller then reads the whole chunk, which reports the cause.
        Ok(self.layout.read_range(id, range, cache).ok())
    }

    /// Stores the checksums of a chunk's blocks with its file, unless the store is poisoned.
    pub(crate) fn save_blocks(&self, id: ChunkId, known: &Verified) {
        if self.poison.check().is_ok()
            && let Some(file) = self.layout.open_file(id)
        {
            file.set_note(&known.to_note());
        }
    }

    /// Returns the checksums of a chunk's blocks, if its file has them.
    pub(crate) fn load_blocks(&self, id: ChunkId, crc: Crc32c) -> Option<Verified> {
        let file = self.layout.open_file(id)?;
        Verified::from_note(&file.note()?, file.len().ok()?, crc)
    }

    /// Returns the length of the chunk's file.
    pub fn length(&self, id: ChunkId) -> Result<u64, ChunkError> {
        self.identity()?;
        self.layout
            .length(id)
            .map_err(|error| self.failed(error))?
            .ok_or(ChunkError::Missing { id })
    }

    /// Returns length and token of a chunk, if the node has it.
    pub fn stat(&self, id: ChunkId) -> Result<Option<Held>, ChunkError> {
        let identity = self.identity()?;
        if !self.look_up(id)? {
            return Ok(None);
        }
        Ok(self.measure(id)?.map(|length| Held {
            id,
            length,
            token: self.token(identity, &id),
        }))
    }

    /// Returns whether the chunk is in a segment, in which case [`Self::begin_delete`] can delete
    /// it together with other changes.
    pub fn is_in_segment(&self, id: &ChunkId) -> bool {
        self.layout.is_in_segment(id).unwrap_or(false)
    }

    /// Reads a chunk and compares it with its id. With `from_disk`, it does not use the copy in
    /// memory.
    pub fn verify(&self, id: ChunkId, from_disk: bool) -> Result<(), ChunkError> {
        self.identity()?;
        if self.device.is_damaged(&id) {
            return Err(ChunkError::Damaged { id });
        }
        let found = if from_disk {
            self.layout.read_uncached(id)
        } else {
            self.layout.read(id)
        };
        // Running out of resources, such as file descriptors, says nothing about the state of the
        // copy.
        let is_known = !found.as_ref().is_err_and(platform::disk::is_shortage);
        let found = found.map_err(|error| self.failed(error));
        let verified = found.and_then(|found| Self::verified(id, None, found));
        if is_known
            && let Err(error @ (ChunkError::Damaged { .. } | ChunkError::Disk { .. })) = &verified
        {
            tracing::warn!(chunk = %id, %error,
                "a copy is damaged, so this disk does not serve it; if this happens often, check \
                 the disk");
            self.device.distrust(id);
        }
        verified.map(drop)
    }

    /// Returns identity and state of the node, even if it has no disk header.
    pub fn status(&self) -> Result<NodeStatus, ChunkError> {
        let space = self
            .disk
            .space(self.layout.root())
            .map_err(|error| self.failed(error))?;
        let (identity, unformatted) = {
            let state = self.state.lock();
            (state.identity, state.unformatted)
        };
        let pass = self.pass();
        let chunks = if let Some((PassKind::Listing, _)) = pass {
            self.check_walk()?;
            // Report at least one chunk until the listing is complete, because callers treat a node
            // with 0 chunks as empty.
            self.chunks().max(1) as u64
        } else if identity.is_some() {
            self.chunks() as u64
        } else {
            unformatted
        };

        Ok(NodeStatus {
            identity,
            free_bytes: space.free,
            total_bytes: space.total,
            reserve_bytes: self.free_space.reported_reserve(space),
            free_inodes: space.free_inodes,
            reserve_inodes: space.reserved_inodes(),
            chunks,
            poisoned: self.poison.reason(),
            disk_wait_ms: 0,
            device: space.device,
            pass,
        })
    }

    fn write_disk_header(&self, identity: &NodeIdentity) -> Result<(), DiskError> {
        self.disk_header.write(&self.layout, identity)
    }

    /// Starts a directory that has a disk header: syncs and cleans it, counts the start in the
    /// header, and begins to list the chunks. A poisoned directory is only read.
    fn start(&self, mut identity: NodeIdentity) -> io::Result<()> {
        if self.poison.reason().is_none()
            && let Err(trouble) = self.layout.prepare().and_then(|()| self.layout.clean())
        {
            self.read_only_or(trouble)?;
        }

        if self.poison.reason().is_none() {
            identity.boot += 1;
            self.write_disk_header(&identity)
                .or_else(|trouble| self.read_only_or(trouble))?;
        }

        // Load the index of the segments now. A poisoned store has skipped that step above, and
        // would otherwise read the disk during its first request.
        self.layout.segments().count()?;
        self.state.lock().identity = Some(identity);
        self.list_if_small().map_err(io::Error::other)
    }

    /// Continues a start with reads only, if the disk is read-only or a sync has failed.
    fn read_only_or(&self, trouble: DiskError) -> io::Result<()> {
        match trouble {
            DiskError::Io(error) if error.kind() == ErrorKind::ReadOnlyFilesystem => {
                let reason = "its file system was read-only at the start";
                self.poison.set_for_now(reason.into());
                Ok(())
            }
            trouble => self.poison_or(trouble),
        }
    }

    fn poison_or(&self, trouble: DiskError) -> io::Result<()> {
        match excuse_revoked(trouble) {
            DiskError::Io(error) => Err(error),
            DiskError::Sync(error) => {
                self.poison
                    .set(&*self.disk, format!("a sync failed: {error}"));
                Ok(())
            }
        }
    }

    /// Counts the chunk files of a directory without a disk header.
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

    /// Returns whether the node has a chunk. Uses the inventory if the chunk's directory has been
    /// listed already, and otherwise checks the disk.
    fn look_up(&self, id: ChunkId) -> Result<bool, ChunkError> {
        if self.check_listed(id.as_bytes()[0]).is_ok() {
            return Ok(self.is_listed(&id));
        }
        Ok(self.measure(id)?.is_some())
    }

    fn is_listed(&self, id: &ChunkId) -> bool {
        self.is_in_segment(id) || self.state.lock().files.get(id).is_some()
    }

    /// Returns `true` if the stored copy equals `bytes`. If they differ, fails unless `bytes` match
    /// `id`.
    fn compare(&self, id: ChunkId, bytes: &[u8]) -> Result<bool, ChunkError> {
        let same_length =
            self.layout.length(id).map_err(|error| self.failed(error))? == Some(bytes.len() as u64);
        if same_length
            && !self.device.is_damaged(&id)
            && let Ok(ChunkRead::Bytes(stored)) = self.layout.read_uncached(id)
            && stored == bytes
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

    fn failed(&self, error: io::Error) -> ChunkError {
        self.device.note(&error, self.clock.monotonic());
        ChunkError::Disk {
            reason: error.to_string(),
        }
    }

    fn poison_if_sync_failed(&self, trouble: DiskError) -> ChunkError {
        match excuse_revoked(trouble) {
            DiskError::Sync(error) => self
                .poison
                .set(&*self.disk, format!("a sync failed: {error}")),
            DiskError::Io(error) if platform::disk::is_full(&error) => {
                let unknown = Space {
                    free: 0,
                    total: 0,
                    free_inodes: 0,
                    total_inodes: 0,
                    device: 0,
                };
                self.free_space
                    .full(self.disk.space(self.layout.root()).unwrap_or(unknown))
            }
            DiskError::Io(error) => self.failed(error),
        }
    }
}

fn bucket_of(id: &ChunkId) -> usize {
    id.as_bytes()[0].into()
}
