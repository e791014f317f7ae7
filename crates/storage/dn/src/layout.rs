//! The files of a node, and the order of writes and syncs.
//!
//! ```text
//! <directory>/stamp                    identity of the node, written in place (see `disk_header`)
//!            /backups                  the locations of the metadata backups (`domain::backup`)
//!            /tail                     the changes since these backups (see `log_replica`)
//!            /poisoned                 only after a failed sync
//!            /tmp/<draw>-<n>           chunks being written; removed at every start
//!            /chunks/2c/f24dba5f…9824  the bytes of chunk 2cf24dba5f…9824
//!            /segments                 small chunks, many in one file (see [`crate::segments`])
//! ```
//!
//! A chunk has either a file of its own, or a place in a shared file, a *segment*. One node can
//! have both kinds. The chunks whose ids have the same first byte form a *bucket*, and their files
//! are in the same directory.
//!
//! [`disk::durable`] stores a chunk in its own file. After a crash, the old or the new state
//! remains, and perhaps a temporary file.
//!
//! **A file gets its final name only after its data was synced.** So at a start, the node only
//! syncs the 256 directories and can then trust all chunks in them. When it takes over a directory
//! from the older Go implementation, it syncs each file once, because that implementation does not
//! sync.
//!
//! A chunk in its own file needs two syncs. Chunks in a segment share one.

use std::io::{self, ErrorKind};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use domain::ChunkId;
use domain::chunking::MAX_CHUNK_BYTES;
use platform::sync::Mutex;
use platform::{Disk, DiskFile, disk, pages};

use crate::blocks::BLOCK_BYTES;
use crate::error::{DiskError, wrong_bytes};
use crate::segments::{SegmentSizes, Segments};

/// Name of the file that lists the metadata backups.
const BACKUPS: &str = "backups";

/// Name of the directory with the segments.
const SEGMENTS: &str = "segments";

/// Name of the test file of [`Layout::repeat_failed_write`]. It cannot collide with the name of a
/// chunk or a segment.
const PROBE: &str = "probe";

/// Name of the file with the identity of the node.
pub(crate) const DISK_HEADER_FILE: &str = "stamp";

/// The result of reading the file of a chunk.
#[derive(Debug)]
pub enum ChunkRead {
    /// There is no such file.
    Nothing,
    /// The file is longer than the largest chunk.
    TooLong(u64),
    /// The unverified contents.
    Bytes(Bytes),
}

/// The use of the page cache by a read.
#[derive(Clone, Copy)]
pub enum Cache {
    /// Reads through the page cache, which keeps the bytes.
    Fill,
    /// Reads from the disk, if the chunk has a file of its own.
    Bypass,
}

/// The ids of chunk files. Taking the next one may wait for the disk.
pub type FileIds = Box<dyn Iterator<Item = io::Result<ChunkId>> + Send>;

/// The files of one node.
pub struct Layout {
    disk: Arc<dyn Disk>,
    root: PathBuf,
    start_id: u64,
    temporaries: AtomicU64,
    segments: Arc<Segments>,
    /// Whether new small chunks go to segments.
    is_packing: bool,
    /// Whether the file system is local. On FUSE and network file systems, even opening a cached
    /// file can hang.
    is_local: bool,
    /// Held while removed directories are created again.
    creating: Mutex<()>,
    /// The directory and the length of the last file that could not be written.
    failed_write: Mutex<Option<(PathBuf, usize)>>,
}

impl Layout {
    /// Creates the layout under `root`. `start_id` is random, so that temporary names differ
    /// between starts. With `segments`, new small chunks go to segments of these sizes.
    pub fn new(
        disk: Arc<dyn Disk>,
        root: PathBuf,
        start_id: u64,
        segments: Option<SegmentSizes>,
    ) -> Self {
        let is_packing = segments.is_some();
        let (dir, sizes) = (root.join(SEGMENTS), segments.unwrap_or_default());
        let segments = Segments::new(disk.clone(), dir, start_id, sizes);
        Self {
            is_local: disk.is_local(&root),
            disk,
            root,
            start_id,
            temporaries: AtomicU64::new(0),
            segments: Arc::new(segments),
            is_packing,
            creating: Mutex::default(),
            failed_write: Mutex::default(),
        }
    }

    /// Returns the directory of the node.
    pub fn root(&self) -> &Path {
        &self.root
    }

    /// Creates all directories and makes their names durable. Needs no space if they exist.
    pub fn prepare(&self) -> Result<(), DiskError> {
        for bucket in 0..=255 {
            self.disk
                .create_dir_all(&self.bucket(bucket))
                .map_err(DiskError::Io)?;
        }

        self.disk
            .create_dir_all(&self.temporary_dir())
            .map_err(DiskError::Io)?;
        if self.is_packing || self.segments.exist().map_err(DiskError::Io)? {
            self.segments.start()?;
        }
        if self.is_packing
            && let Err(trouble) = self.segments.prepare_spare()
        {
            match trouble {
                // The spare is a file that is prepared in advance as the next segment. Writes also
                // work without it, only more slowly.
                DiskError::Io(error) => {
                    tracing::warn!(%error,
                        "failed to prepare a segment file for small chunks; check the free space \
                         of the disk")
                }
                failed_sync => return Err(failed_sync),
            }
        }
        self.settle()?;
        for parent in disk::ancestors(&self.root) {
            match self.sync_dir(parent) {
                Err(DiskError::Io(error) | DiskError::Sync(error))
                    if disk::is_beyond_reach(&error) =>
                {
                    return Ok(());
                }
                synced => synced?,
            }
        }

        Ok(())
    }

    /// Makes all names in the chunk directories durable.
    pub fn settle(&self) -> Result<(), DiskError> {
        for bucket in 0..=255 {
            self.sync_dir(&self.bucket(bucket))?;
        }
        self.sync_dir(&self.chunks())?;
        self.sync_dir(&self.root)
    }

    /// Removes the temporary files of unfinished puts.
    pub fn clean(&self) -> Result<(), DiskError> {
        for name in self.list(&self.temporary_dir())? {
            match self.disk.remove(&self.temporary_dir().join(name)) {
                // Puts never create directories here, so a directory is not ours to remove.
                Err(error) if error.kind() == std::io::ErrorKind::IsADirectory => {}
                removed => removed.map_err(DiskError::Io)?,
            }
        }
        Ok(())
    }

    /// Returns the ids of one bucket as they are on the disk, in order. Ignores other files.
    pub fn scan(&self, bucket: u8) -> Result<Vec<ChunkId>, DiskError> {
        let files = self.files(bucket).and_then(Iterator::collect);
        let mut ids: Vec<_> = files.map_err(DiskError::Io)?;
        ids.extend(self.segments.ids(bucket).map_err(DiskError::Io)?);
        // A chunk can be listed twice: after a crash, its damaged file may still exist next to the
        // new copy in a segment.
        ids.sort_unstable();
        ids.dedup();
        Ok(ids)
    }

    /// Returns the ids of those chunks in a bucket that have a file of their own, in any order.
    /// Ignores other files.
    pub fn files(&self, bucket: u8) -> io::Result<FileIds> {
        let names = match self.disk.names(&self.bucket(bucket)) {
            Err(error) if error.kind() == ErrorKind::NotFound => {
                return Ok(Box::new([].into_iter()));
            }
            names => names?,
        };
        let id = move |name: String| format!("{bucket:02x}{name}").parse().ok();
        Ok(Box::new(
            names.filter_map(move |name| name.map(id).transpose()),
        ))
    }

    /// Fails if the disk header, the file with the node's identity, is missing. Without this check,
    /// a disk that is no longer mounted would look empty.
    pub fn check_mounted(&self) -> io::Result<()> {
        self.disk.len(&self.root.join(DISK_HEADER_FILE)).map(drop)
    }

    /// Syncs the file of a chunk that another program wrote.
    pub fn adopt(&self, id: ChunkId) -> Result<(), DiskError> {
        self.disk
            .open(&self.path(id))
            .map_err(DiskError::Io)?
            .sync_data()
            .map_err(DiskError::Sync)
    }

    /// Stores `bytes` durably under `id`. `replaces` says that an earlier copy may exist, which is
    /// then removed or overwritten.
    pub fn write(&self, id: ChunkId, bytes: &Bytes, replaces: bool) -> Result<(), DiskError> {
        if self.goes_to_segment(bytes.len()) {
            self.segments
                .put(id, bytes)
                .map_err(|trouble| self.segment_failed(trouble))?;
            return if replaces {
                self.remove_file(id)
            } else {
                Ok(())
            };
        }

        self.replace(&self.bucket(id.as_bytes()[0]), &id.to_hex()[2..], bytes)?;
        if replaces {
            self.segments.remove(id)?;
        }
        Ok(())
    }

    /// Returns the segments. They take chunks for which [`Self::goes_to_segment`] returns `true`.
    pub fn segments(&self) -> &Arc<Segments> {
        &self.segments
    }

    /// Returns whether a new chunk of this length goes to a segment.
    pub fn goes_to_segment(&self, length: usize) -> bool {
        self.is_packing && length <= self.segments.max_chunk_bytes()
    }

    /// Overwrites the bytes of a chunk, to simulate damage.
    pub fn damage(&self, id: ChunkId, bytes: &[u8]) -> Result<(), DiskError> {
        if self.is_in_segment(&id).map_err(DiskError::Io)? {
            return self.segments.damage(id, bytes).map_err(DiskError::Io);
        }
        self.replace(&self.bucket(id.as_bytes()[0]), &id.to_hex()[2..], bytes)
    }

    /// Returns whether a chunk is in a segment, and not in a file of its own.
    pub fn is_in_segment(&self, id: &ChunkId) -> io::Result<bool> {
        Ok(self.segments.length(id)?.is_some())
    }

    /// Stores `bytes` durably as the file `name` in `dir`, replacing an existing file. After an
    /// error other than `Sync`, nothing has changed.
    pub fn replace(&self, dir: &Path, name: &str, bytes: &[u8]) -> Result<(), DiskError> {
        let path = dir.join(name);
        let mut written = self.write_file(&path, bytes);
        // A cleanup tool may have removed an empty directory, so create it again. But if the disk
        // header is missing too, the disk is no longer mounted, and nothing may be created.
        if matches!(&written, Err(DiskError::Io(error)) if error.kind() == ErrorKind::NotFound)
            && self.disk.exists(&self.root.join(DISK_HEADER_FILE))
        {
            written = self
                .create_again(dir)
                .and_then(|()| self.write_file(&path, bytes));
        }
        written.map_err(|trouble| self.note_failure(dir, bytes.len(), trouble))
    }

    /// Compares a chunk on the device with the `bytes` that were written. A difference counts as a
    /// failed write.
    pub fn read_back(&self, id: ChunkId, bytes: &Bytes) -> Result<(), DiskError> {
        let error = match self.read_uncached(id) {
            Ok(ChunkRead::Bytes(found)) if found == bytes => return Ok(()),
            Ok(_) => wrong_bytes(),
            Err(error) => error,
        };
        let dir = self.bucket(id.as_bytes()[0]);
        Err(self.note_failure(&dir, bytes.len(), DiskError::Io(error)))
    }

    /// Writes and reads a test file with the same length and directory as the last failed write.
    /// Testing the small disk header alone is not enough, because a disk can accept that file and
    /// still refuse or damage every chunk.
    pub fn repeat_failed_write(&self) -> Result<(), DiskError> {
        let Some((dir, length)) = self.failed_write.lock().take() else {
            return Ok(());
        };
        // Use a nonzero pattern, because a disk that loses writes may return zeros.
        let bytes = vec![0xa5; length];
        match self.replace(&dir, PROBE, &bytes) {
            Err(DiskError::Io(error)) if disk::is_full(&error) => return Ok(()),
            written => written?,
        }

        let path = dir.join(PROBE);
        let compared = self.disk.open(&path).and_then(|file| {
            let found = pages::allocate_with(length, |out| file.read_uncached_at(out, 0))?;
            (found == bytes).then_some(()).ok_or_else(wrong_bytes)
        });
        let removed = self.disk.remove(&path);
        compared
            .and(removed)
            .map_err(|error| self.note_failure(&dir, length, DiskError::Io(error)))
    }

    /// Records a failed put into a segment for [`Self::repeat_failed_write`].
    pub fn segment_failed(&self, trouble: DiskError) -> DiskError {
        self.note_failure(
            &self.root.join(SEGMENTS),
            self.segments.max_chunk_bytes(),
            trouble,
        )
    }

    /// Remembers a failed write for [`Self::repeat_failed_write`], and adds the path to the error.
    fn note_failure(&self, dir: &Path, length: usize, trouble: DiskError) -> DiskError {
        match trouble {
            DiskError::Io(error) if !disk::is_full(&error) && !disk::is_shortage(&error) => {
                *self.failed_write.lock() = Some((dir.into(), length));
                let text = format!("writing to {}: {error}", dir.display());
                DiskError::Io(io::Error::new(error.kind(), text))
            }
            other => other,
        }
    }

    fn create_again(&self, dir: &Path) -> Result<(), DiskError> {
        let _alone = self.creating.lock();
        for path in [dir, &self.chunks(), &self.temporary_dir()] {
            self.disk.create_dir_all(path).map_err(DiskError::Io)?;
        }
        self.sync_dir(&self.chunks())?;
        self.sync_dir(&self.root)
    }

    fn write_file(&self, path: &Path, bytes: &[u8]) -> Result<(), DiskError> {
        let number = self.temporaries.fetch_add(1, Ordering::Relaxed);
        let temporary = self
            .temporary_dir()
            .join(format!("{:016x}-{number}", self.start_id));
        let written = disk::durable::write(&*self.disk, &temporary, path, bytes);
        if written.is_err() {
            let _ = self.disk.remove(&temporary); // The next start removes it otherwise.
        }
        // Another put may have just created the directory. Wait until that put has synced the
        // directory's name, or a crash could lose this file.
        drop(self.creating.lock());
        written
    }

    /// Replaces the list of backups durably.
    pub fn write_backups(&self, list: &[u8]) -> Result<(), DiskError> {
        self.replace(&self.root, BACKUPS, list)
    }

    /// Returns the list of backups; `None` if there is none.
    pub fn read_backups(&self) -> io::Result<Option<Vec<u8>>> {
        match disk::read(&*self.disk, &self.root.join(BACKUPS)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            list => list.map(Some),
        }
    }

    /// Writes `bytes` durably at `offset` of an existing file. The file keeps its size.
    pub fn overwrite(&self, path: &Path, offset: u64, bytes: &[u8]) -> Result<(), DiskError> {
        let file = self.disk.open(path).map_err(DiskError::Io)?;
        file.write_at(bytes, offset).map_err(DiskError::Io)?;
        file.sync_data().map_err(DiskError::Sync)
    }

    /// Returns the contents of a chunk.
    pub fn read(&self, id: ChunkId) -> io::Result<ChunkRead> {
        if let Some(bytes) = self.segments.read(id)? {
            return Ok(ChunkRead::Bytes(bytes));
        }
        self.read_file(id, |file, bytes| file.read_at(bytes, 0))
    }

    /// Reads the chunk's own file with `read`.
    fn read_file(
        &self,
        id: ChunkId,
        read: impl FnOnce(&dyn DiskFile, &mut [u8]) -> io::Result<()>,
    ) -> io::Result<ChunkRead> {
        let file = match self.disk.open(&self.path(id)) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(ChunkRead::Nothing),
            opened => opened?,
        };
        let length = file.len()?;
        if length > u64::from(MAX_CHUNK_BYTES) {
            return Ok(ChunkRead::TooLong(length));
        }
        let bytes = pages::allocate_with(length as usize, |bytes| read(&*file, bytes))?;
        Ok(ChunkRead::Bytes(bytes))
    }

    /// Returns the contents of a chunk as the disk has them, even if the page cache has a copy.
    pub fn read_uncached(&self, id: ChunkId) -> io::Result<ChunkRead> {
        if let Some(bytes) = self.segments.read_uncached(id)? {
            return Ok(ChunkRead::Bytes(bytes));
        }
        self.read_file(id, |file, bytes| file.read_uncached_at(bytes, 0))
    }

    /// Returns the unverified bytes of a small chunk if they are in memory. Does not wait for the
    /// disk.
    pub fn read_cached(&self, id: ChunkId) -> Option<Bytes> {
        if !self.is_local {
            return None;
        }
        if let Some(bytes) = self.segments.read_cached(&id) {
            return Some(bytes);
        }
        let file = self.disk.open_cached(&self.path(id))?;
        let length = usize::try_from(file.len().ok()?).ok()?;
        if length > api::frames::MAX_CHUNK_BYTES {
            return None;
        }
        let mut bytes = vec![0; length];
        file.read_cached_at(&mut bytes, 0).then(|| bytes.into())
    }

    /// Returns bytes `range` of the chunk's own file if they are in memory, unverified. Does not
    /// wait for the disk.
    pub fn read_cached_range(&self, id: ChunkId, range: &Range<u32>) -> Option<Bytes> {
        // A segment takes precedence, because a crash may have left a damaged file of the same
        // chunk.
        if !self.is_local || self.is_in_segment(&id).ok()? {
            return None;
        }
        let file = self.disk.open_cached(&self.path(id))?;
        limit_read_ahead(&*file, range);
        let read = pages::allocate_with(range.len(), |bytes| {
            let is_read = file.read_cached_at(bytes, range.start.into());
            is_read
                .then_some(())
                .ok_or_else(|| ErrorKind::WouldBlock.into())
        });
        read.ok()
    }

    /// Returns bytes `range` of the chunk's file, unverified.
    pub fn read_range(&self, id: ChunkId, range: Range<u32>, cache: Cache) -> io::Result<Bytes> {
        if let Some(bytes) = self.segments.read_range(id, range.clone())? {
            return Ok(bytes);
        }
        let file = self.disk.open(&self.path(id))?;
        limit_read_ahead(&*file, &range);
        pages::allocate_with(range.len(), |bytes| match cache {
            Cache::Fill => file.read_at(bytes, range.start.into()),
            Cache::Bypass => file.read_uncached_at(bytes, range.start.into()),
        })
    }

    /// Opens the chunk's own file, if there is one.
    pub fn open_file(&self, id: ChunkId) -> Option<Box<dyn DiskFile>> {
        self.disk.open(&self.path(id)).ok()
    }

    /// Returns the length of a chunk; `None` if there is none.
    pub fn length(&self, id: ChunkId) -> io::Result<Option<u64>> {
        if let Some(length) = self.segments.length(&id)? {
            return Ok(Some(length));
        }
        match self.disk.len(&self.path(id)) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
            length => length.map(Some),
        }
    }

    /// Removes a chunk. Succeeds if there is none.
    pub fn remove(&self, id: ChunkId) -> Result<(), DiskError> {
        self.segments.remove(id)?;
        self.remove_file(id)
    }

    /// Removes the chunk's file. Succeeds if there is none.
    ///
    /// The removal is not synced, so the file may reappear after a power failure. The leader then
    /// finds it when it next compares the disk with the metadata, and deletes it again.
    fn remove_file(&self, id: ChunkId) -> Result<(), DiskError> {
        match self.disk.remove(&self.path(id)) {
            Err(error) if error.kind() != ErrorKind::NotFound => Err(DiskError::Io(error)),
            _ => Ok(()),
        }
    }

    fn sync_dir(&self, path: &Path) -> Result<(), DiskError> {
        self.disk
            .open_dir(path)
            .map_err(DiskError::Io)?
            .sync()
            .map_err(DiskError::Sync)
    }

    fn list(&self, directory: &Path) -> Result<Vec<String>, DiskError> {
        match self.disk.list(directory) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
            listed => listed.map_err(DiskError::Io),
        }
    }

    fn chunks(&self) -> PathBuf {
        self.root.join("chunks")
    }

    fn temporary_dir(&self) -> PathBuf {
        self.root.join("tmp")
    }

    fn bucket(&self, bucket: u8) -> PathBuf {
        self.chunks().join(format!("{bucket:02x}"))
    }

    fn path(&self, id: ChunkId) -> PathBuf {
        self.bucket(id.as_bytes()[0]).join(&id.to_hex()[2..])
    }
}

/// Turns off the kernel's read-ahead for short ranges. Gateways request longer ranges only if a
/// client streams the chunk, which is when read-ahead helps.
fn limit_read_ahead(file: &dyn DiskFile, range: &Range<u32>) {
    if range.len() <= 2 * BLOCK_BYTES {
        file.read_nothing_ahead();
    }
}
