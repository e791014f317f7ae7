//! Small chunks, many in one file.
//!
//! A file for each chunk costs two syncs and a name. For a chunk of 4 KiB, that is most of the
//! work. So chunks of up to 1 MiB can be appended to *segments* instead: large files that are
//! written from the beginning to the end, as in Bitcask and in log-structured file systems. Larger
//! chunks have their own files (see [`crate::layout`]).
//!
//! ```text
//! <directory>/segments/0000002a         a segment (see `format`)
//!                     /0000002a.index   its tables, once it is complete
//!                     /summary          all index files in one, on a large disk (see `summary`)
//!                     /spare            the next segment, filled with zeros
//!                     /ballast          room for compaction on a full disk (see `space`)
//! ```
//!
//! | Step | What happens |
//! |---|---|
//! | Put | The chunk waits while another batch is synced. All waiting chunks then share one sync. |
//! | Get | The index in memory has the position. It costs one read. |
//! | Delete | A record without bytes is appended, so that the chunk stays deleted after a crash. |
//! | Stop | The open segment gets its index file, so that the next start need not search it. |
//! | Start | The batches' tables of contents are replayed in the order of their writes. |
//! | Compaction | Once a sixth of all bytes are obsolete, the emptiest segment is rewritten. |
//!
//! A segment is filled with zeros before it is used. A sync then only writes data, because the file
//! system has no metadata to update, and so takes half the time. But the zeros mean that each byte
//! is written twice, which outweighs the gain for long batches. So after long batches, the next
//! segment begins as an empty file.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, mpsc};

use bytes::Bytes;
use domain::{ChunkId, Crc32c};
use platform::disk::prefill::{self, Prefill};
use platform::sync::{MappedMutexGuard, Mutex, MutexGuard};
use platform::{Disk, DiskFile, disk};

use self::format::{Batch, Change, Scanned};
use self::index::{Index, Position};
use self::injected_bug::InjectedBug;
pub use self::load::Opening;
pub use self::pace::Activity;
use self::queue::{Done, Queue, copy_of};
use self::summary::{Cursor, NEW_SUMMARY};
use crate::error::{DiskError, excuse_revoked};
use crate::framed;

mod compact;
mod format;
mod index;
mod injected_bug;
mod load;
mod pace;
mod queue;
mod read;
mod space;
mod summary;
#[cfg(test)]
mod tests;

/// If recent batches are longer than this on average, the next segment is not filled with zeros.
/// Writing this many bytes takes about as long as a sync.
const LONG_BATCH_BYTES: u64 = 128 << 10;

/// The number of batches in that average.
const LAST_BATCHES: usize = 256;

/// Name of the *spare* file, which is filled with zeros in advance and becomes the next segment.
const SPARE: &str = "spare";

/// Name of the spare file while it is being filled.
const NEW_SPARE: &str = "spare.new";

/// Sizes of segments in bytes.
#[derive(Clone, Copy, Debug)]
pub struct SegmentSizes {
    /// Size of the first segment after a start. Each further segment is twice as large as the
    /// previous one. So a node that restarts often does not prepare much space each time.
    pub first: u64,
    /// The largest size. Small disks and nodes with few chunks stay below it.
    pub largest: u64,
}

impl Default for SegmentSizes {
    fn default() -> Self {
        Self {
            first: 8 << 20,
            largest: 128 << 20,
        }
    }
}

/// The small chunks of a directory.
pub struct Segments {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// A random value, different after each start, from which each new segment gets its salt. The
    /// salt keeps chunk data from being mistaken for a batch (see `format`).
    salt: u64,
    sizes: SegmentSizes,
    /// `None` until the index has been read from the disk.
    index: Mutex<Option<Index>>,
    /// Open segments, for reads.
    files: Mutex<BTreeMap<u32, Arc<dyn DiskFile>>>,
    max_open: AtomicUsize,
    queue: Queue,
    writer: Mutex<Writer>,
    /// Number of segments that were begun since the start.
    begun: AtomicU32,
    /// Whether the next segment should be prepared.
    needs_spare: AtomicBool,
    prefill: Prefill,
    /// Number of segments from which the disk gets a summary.
    summary_from: usize,
    /// The end of the summary. After the start, only the maintenance job uses it.
    summary_end: Mutex<Cursor>,
    /// Whether a segment was closed that the summary should have.
    needs_summary: AtomicBool,
    /// Whether a job prepares the next segment or compacts one.
    is_busy: AtomicBool,
    /// Whether the last such job has failed.
    has_failed: AtomicBool,
    /// Whether the disk is full. Writes then get their space by shortening the *ballast*, a file of
    /// zeros that is kept for this purpose.
    is_full: AtomicBool,
    /// Disk space that must remain free after the spare segment has been created.
    reserve_bytes: AtomicU64,
    /// The largest size of a segment that suits the size of the disk.
    disk_limit: AtomicU64,
    opening: OnceLock<Opening>,
    activity: OnceLock<Arc<dyn Activity>>,
}

/// The state of the writer, including the position of the next batch.
#[derive(Default)]
struct Writer {
    open: Option<Open>,
    /// Number of the last segment.
    last_segment: u32,
    /// Number of the last batch.
    last_batch: u64,
    /// The first error of a sync. No batch is written after it.
    failure: Option<String>,
}

/// The segment that is written.
struct Open {
    number: u32,
    salt: u64,
    file: Box<dyn DiskFile>,
    /// Size at which the next segment begins.
    size: u64,
    /// Position of the next batch.
    end: u64,
    batches: Vec<Batch>,
}

impl Open {
    fn has_long_batches(&self) -> bool {
        let last = &self.batches[self.batches.len().saturating_sub(LAST_BATCHES)..];
        let bytes = last.first().map_or(0, |first| self.end - first.at);
        bytes > LONG_BATCH_BYTES * last.len() as u64
    }
}

impl Segments {
    /// Returns the segments in `dir`, which may not exist. `salt` is random.
    pub fn new(disk: Arc<dyn Disk>, dir: PathBuf, salt: u64, sizes: SegmentSizes) -> Self {
        Self {
            disk,
            dir,
            salt,
            sizes,
            index: Mutex::default(),
            files: Mutex::default(),
            max_open: AtomicUsize::new(read::MAX_OPEN),
            queue: Queue::default(),
            writer: Mutex::new(Writer {
                failure: Some("the segments are open for reading only".into()),
                ..Writer::default()
            }),
            begun: AtomicU32::new(0),
            needs_spare: AtomicBool::new(false),
            prefill: Prefill::default(),
            summary_from: summary::MIN_SEGMENTS,
            summary_end: Mutex::default(),
            needs_summary: AtomicBool::new(false),
            is_busy: AtomicBool::new(false),
            has_failed: AtomicBool::new(false),
            is_full: AtomicBool::new(false),
            reserve_bytes: AtomicU64::new(0),
            disk_limit: AtomicU64::new(u64::MAX),
            opening: OnceLock::new(),
            activity: OnceLock::new(),
        }
    }

    /// Returns whether the directory exists.
    pub fn exist(&self) -> io::Result<bool> {
        match self.disk.names(&self.dir) {
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(false),
            listed => listed.map(|_| true),
        }
    }

    /// Prepares the segments for writing. Afterwards everything in the index is durable.
    ///
    /// Segments that were not closed are synced, and then read from the disk instead of the page
    /// cache. A crashed process may have left bytes in the cache that the disk does not have.
    pub fn start(&self) -> Result<(), DiskError> {
        let (disk, dir) = (&*self.disk, &self.dir);
        disk::make_dir(disk, dir).map_err(DiskError::Io)?;
        remove(disk, &dir.join(SPARE)).map_err(DiskError::Io)?;
        self.measure_disk().map_err(DiskError::Io)?;
        let names = self.list_names().map_err(DiskError::Io)?;
        let numbers = numbers_in(&names);
        let names = BTreeSet::from_iter(names);
        for unfinished in [NEW_SPARE, NEW_SUMMARY] {
            if names.contains(unfinished) {
                remove(disk, &dir.join(unfinished)).map_err(DiskError::Io)?;
            }
        }
        let is_open = |number: &&u32| !names.contains(&index_name(**number));
        let open: Vec<u32> = numbers.iter().filter(is_open).copied().collect();
        for number in &open {
            let path = path(dir, *number);
            let file = disk.open(&path).map_err(DiskError::Io)?;
            if !InjectedBug::StartDoesNotSync.is_on() {
                file.sync_data().map_err(DiskError::Sync)?;
            }
            if !InjectedBug::StartReadsTheCache.is_on() {
                // If this fails, the checksums still protect the chunks.
                let _ = disk.drop_cache(&path);
            }
        }
        for &number in &open {
            let scanned = read_batches(disk, dir, number).map_err(DiskError::Io)?;
            // Write no index file for a segment with unreadable blocks. The error may be temporary,
            // and a later start then scans the segment again and finds the remaining batches.
            if scanned.is_complete {
                close(disk, dir, number, &scanned.batches);
            }
        }

        let read = self.read_index_with_summary(&numbers, &open);
        let (index, mut last_batch) = read.map_err(DiskError::Io)?;
        if InjectedBug::NumbersBeginAgain.is_on() {
            last_batch = 0;
        }
        *self.writer.lock() = Writer {
            last_segment: numbers.last().copied().unwrap_or(0),
            last_batch,
            ..Writer::default()
        };
        *self.index.lock() = Some(index);
        Ok(())
    }

    /// Closes the open segment. A later write begins a new one.
    ///
    /// In the last batch of an open segment, a wrong checksum looks like an interrupted write, so
    /// the chunk counts as absent. In a closed segment, it is reported as damage.
    pub fn close(&self) {
        let mut writer = self.writer.lock();
        // After a failed sync, write no index file, because it could list chunks that never reached
        // the disk. The next start then scans the segment instead.
        if writer.failure.is_none()
            && let Some(open) = writer.open.take()
        {
            close(&*self.disk, &self.dir, open.number, &open.batches);
        }
    }

    /// Returns the index. Reads it if this is the first access.
    fn index(&self) -> io::Result<MappedMutexGuard<'_, Index>> {
        let mut index = self.index.lock();
        while index.is_none() {
            match self.read_index() {
                // The directory belongs to a running node, which has removed a segment after the
                // names were listed. Try again.
                Err(error) if error.kind() == ErrorKind::NotFound => {}
                read => *index = Some(read?.0),
            }
        }
        Ok(MutexGuard::map(index, |index| {
            index.get_or_insert_default()
        }))
    }

    /// Stores a chunk durably. Replaces an earlier copy.
    pub fn put(self: &Arc<Self>, id: ChunkId, bytes: &Bytes) -> Result<(), DiskError> {
        self.write((id, Some((bytes.clone(), Crc32c::of(bytes)))))
    }

    /// Removes a chunk durably. Succeeds if there is none.
    pub fn remove(self: &Arc<Self>, id: ChunkId) -> Result<(), DiskError> {
        match self.place(&id) {
            Ok(None) => Ok(()),
            Ok(Some(_)) => self.write((id, None)),
            Err(error) => Err(DiskError::Io(error)),
        }
    }

    /// Returns the length of a chunk in bytes; `None` if there is none.
    pub fn length(&self, id: &ChunkId) -> io::Result<Option<u64>> {
        Ok(self.place(id)?.map(|place| place.length.into()))
    }

    /// Returns the counter in the token of a chunk; `None` if there is no such chunk. The token
    /// changes with each put, and a delete must present the newest one.
    pub fn draw(&self, id: &ChunkId) -> Option<u64> {
        self.index.lock().as_ref()?.draw(id)
    }

    /// Sets the counter in the token of a chunk. It is kept only in memory. Returns `false` if
    /// there is no such chunk.
    pub fn set_draw(&self, id: &ChunkId, draw: u64) -> bool {
        let mut index = self.index.lock();
        index.as_mut().is_some_and(|index| index.set_draw(id, draw))
    }

    /// Returns the number of chunks.
    pub fn count(&self) -> io::Result<usize> {
        Ok(self.index()?.places().len())
    }

    /// Returns the ids whose first byte is `bucket`, in order.
    pub fn ids(&self, bucket: u8) -> io::Result<Vec<ChunkId>> {
        let index = self.index()?;
        Ok(index.places().bucket(bucket).map(|(id, _)| *id).collect())
    }

    /// Returns the id, the length and the token counter of each chunk in `bucket`. The length is
    /// `None` as long as the chunk needs [`Self::confirm`].
    pub fn entries(&self, bucket: u8) -> io::Result<Vec<(ChunkId, Option<u32>, u64)>> {
        Ok(self.index()?.entries(bucket))
    }

    /// Returns the number of segments.
    pub fn file_count(&self) -> usize {
        self.index.lock().as_ref().map_or(0, Index::file_count)
    }

    /// Returns up to `limit` ids after `after`, in order.
    pub fn page(&self, after: Option<ChunkId>, limit: usize) -> io::Result<Vec<ChunkId>> {
        let index = self.index()?;
        Ok(index.places().ids_after(after).take(limit).collect())
    }

    /// Overwrites the bytes of a chunk, to simulate damage. The length of the chunk does not
    /// change.
    pub fn damage(&self, id: ChunkId, bytes: &[u8]) -> io::Result<()> {
        let place = self.place(&id)?.ok_or(ErrorKind::NotFound)?;
        let mut bytes = bytes.to_vec();
        bytes.resize(place.length as usize, 0);
        let file = self.disk.open(&path(&self.dir, place.segment))?;
        file.write_at(&bytes, place.at.into())
    }

    fn place(&self, id: &ChunkId) -> io::Result<Option<Position>> {
        Ok(self.index()?.place(id))
    }

    /// Stores a chunk with the next batch, and then calls `done`. Does not wait for the disk.
    pub fn begin_put(self: &Arc<Self>, id: ChunkId, bytes: &Bytes, done: Done) {
        self.begin((id, Some((bytes.clone(), Crc32c::of(bytes)))), done);
    }

    /// Removes a chunk with the next batch, and then calls `done`. Does not wait for the disk.
    pub fn begin_remove(self: &Arc<Self>, id: ChunkId, done: Done) {
        self.begin((id, None), done);
    }

    fn begin(self: &Arc<Self>, change: Change, done: Done) {
        self.queue.add(change, done);
        if self.queue.needs_job() {
            let segments = self.clone();
            self.disk.spawn(Box::new(move || {
                while !segments.queue.end_job() {
                    segments.queue.yield_to_writers();
                    segments.write_waiting();
                }
            }));
        }
    }

    /// Writes a change durably, in one batch with other waiting changes.
    fn write(self: &Arc<Self>, change: Change) -> Result<(), DiskError> {
        let (done, written) = mpsc::sync_channel(1);
        self.queue
            .add(change, Box::new(move |result| drop(done.send(result))));
        // Write batches in this thread until the change has been taken into one. This thread
        // belongs to the disk's pool, so waiting for another job of that pool could deadlock.
        while !self.queue.is_empty() {
            if let Ok(result) = written.try_recv() {
                return result;
            }
            self.write_waiting();
        }
        let ended = |_| Err(DiskError::Io(io::Error::other("a write ended early")));
        written.recv().unwrap_or_else(ended)
    }

    /// Writes the changes that wait now.
    fn write_waiting(self: &Arc<Self>) {
        let (written, callers) = {
            let mut writer = self.writer.lock();
            let (changes, callers) = self.queue.next_batch(self.max_batch_bytes());
            if changes.is_empty() {
                return;
            }
            (self.write_batch(&mut writer, &changes), callers)
        };
        for done in callers {
            done(copy_of(&written));
        }
        self.maintain();
    }

    /// Writes a batch durably, and then applies it to the index.
    fn write_batch(&self, writer: &mut Writer, changes: &[Change]) -> Result<(), DiskError> {
        if let Some(failure) = &writer.failure {
            return Err(DiskError::Sync(io::Error::other(failure.clone())));
        }
        let mut written = self.try_write_batch(writer, changes);
        let data = changes.iter().filter_map(|(_, data)| data.as_ref());
        let mut bytes: u64 = data.map(|(bytes, _)| bytes.len() as u64).sum();
        while matches!(&written, Err(DiskError::Io(error)) if disk::is_full(error))
            && (self.note_full(writer) || self.shorten_ballast(bytes))
        {
            // Free more of the ballast with each attempt, because the file system also needs space
            // for its own metadata.
            bytes = bytes.max(2048) * 2;
            written = self.try_write_batch(writer, changes);
        }
        // Decide this now, because the callers and later batches only get the text of the error.
        let written = written.map_err(excuse_revoked);
        if let Err(DiskError::Sync(error)) = &written
            && !InjectedBug::FailedSyncIsForgotten.is_on()
        {
            writer.failure = Some(error.to_string());
        }
        written
    }

    fn try_write_batch(&self, writer: &mut Writer, changes: &[Change]) -> Result<(), DiskError> {
        let open = match writer.open.take() {
            Some(open) if open.end < open.size => open,
            full => self.open_next(writer, full)?,
        };
        if open.end == 0 && !changes.is_empty() {
            // Begin a new segment with an empty batch, which makes the salt durable before any
            // client data. Otherwise a scan after a crash could mistake chunk bytes for the first
            // batch (see `format`).
            writer.open = Some(open);
            self.try_write_batch(writer, &[])?;
            return self.try_write_batch(writer, changes);
        }
        let open = writer.open.insert(open);

        writer.last_batch += 1;
        let names = (open.salt, writer.last_batch);
        let (batch, bytes) = format::encode(names, changes, open.end).map_err(DiskError::Io)?;
        if let Err(error) = open.file.write_at(&bytes, open.end) {
            // The caller gets an error, so cut the batch off. Otherwise a restart could replay it.
            let undone = open.file.set_len(open.end);
            let undone = undone.and_then(|()| open.file.sync_data());
            return Err(undone.map_or_else(DiskError::Sync, |()| DiskError::Io(error)));
        }
        if !InjectedBug::BatchIsNotSynced.is_on() {
            open.file.sync_data().map_err(DiskError::Sync)?;
        }

        let half = open.size / 2;
        if open.end < half && batch.end() >= half && !open.has_long_batches() {
            self.needs_spare.store(true, Ordering::Relaxed);
        }
        open.end = batch.end();
        self.prefill.note_position(open.end, open.size);
        self.index()
            .map_err(DiskError::Io)?
            .apply(open.number, &batch);
        open.batches.push(batch);
        Ok(())
    }

    /// Closes the segment `full`, and opens the next one.
    fn open_next(&self, writer: &mut Writer, full: Option<Open>) -> Result<Open, DiskError> {
        if let Some(full) = full {
            close(&*self.disk, &self.dir, full.number, &full.batches);
        }

        let (number, salt) = (writer.last_segment + 1, self.salt);
        let salt = salt.wrapping_add(number.into());
        writer.last_segment = number;
        let (spare, path) = (self.dir.join(SPARE), path(&self.dir, number));
        let names = self.disk.open_dir(&self.dir).map_err(DiskError::Io)?;
        match self.disk.rename(&spare, &path) {
            // There is no spare segment. Appending to an empty file works too, but each sync takes
            // longer.
            Err(error) if error.kind() == ErrorKind::NotFound => {
                self.disk.create(&path).map(drop).map_err(DiskError::Io)?;
            }
            renamed => renamed.map_err(DiskError::Io)?,
        }
        // Open the file only after the rename. A background job may replace the spare segment at
        // any time, so a handle that was opened earlier could refer to a different file.
        let file = self.disk.open_for_blocks(&path);
        let file = file.map_err(DiskError::Io)?;
        if !InjectedBug::NameIsNotSynced.is_on() {
            names.sync().map_err(DiskError::Sync)?;
        }

        // Use the actual length of the file, because the size limit may have changed since the
        // spare segment was filled.
        let size = match file.len() {
            Ok(filled) if filled > 0 && !self.is_full.load(Ordering::Relaxed) => filled,
            _ => self.next_size(),
        };
        self.begun.fetch_add(1, Ordering::Relaxed);
        if self.file_count() >= self.summary_from {
            self.needs_summary.store(true, Ordering::Relaxed);
        }
        Ok(Open {
            number,
            salt,
            file,
            size,
            end: 0,
            batches: Vec::new(),
        })
    }

    /// Returns the size of the next segment in bytes.
    fn next_size(&self) -> u64 {
        if self.is_full.load(Ordering::Relaxed) {
            return self.size_while_full();
        }
        let doublings = self.begun.load(Ordering::Relaxed).min(32);
        (self.sizes().first << doublings).min(self.size_limit())
    }

    /// Starts a job that prepares the next segment, compacts one or extends the summary, if due.
    fn maintain(self: &Arc<Self>) {
        let is_due = self.needs_spare.load(Ordering::Relaxed)
            || self.needs_summary.load(Ordering::Relaxed)
            || self.index().is_ok_and(|index| index.to_compact().is_some());
        if is_due {
            self.begin_maintenance();
        }
    }

    /// Starts the maintenance job, unless it is already running.
    fn begin_maintenance(self: &Arc<Self>) {
        if self.is_busy.swap(true, Ordering::AcqRel) {
            return;
        }
        let segments = self.clone();
        let job = move || {
            let failed = segments.run_maintenance().err();
            let had_failed = segments
                .has_failed
                .swap(failed.is_some(), Ordering::Relaxed);
            if !had_failed && let Some(DiskError::Io(error) | DiskError::Sync(error)) = failed {
                tracing::warn!(%error, "segments could not be prepared or compacted, will retry");
            }
            segments.is_busy.store(false, Ordering::Release);
        };
        self.disk.spawn(Box::new(job));
    }

    fn run_maintenance(&self) -> Result<(), DiskError> {
        let prepared = if self.needs_spare.swap(false, Ordering::Relaxed) {
            self.prepare_spare_paced()
        } else {
            Ok(())
        };
        let summarized = if self.needs_summary.swap(false, Ordering::Relaxed) {
            self.extend_summary().map_err(DiskError::Io)
        } else {
            Ok(())
        };
        let done = prepared
            .and_then(|()| self.shrink())
            .and_then(|()| self.compact_all())
            .and_then(|()| self.restore_ballast().map_err(DiskError::Io))
            .and_then(|()| self.shorten_summary())
            .and(summarized)
            .map_err(excuse_revoked);
        if let Err(DiskError::Sync(error)) = &done {
            // The next write reports this failed sync, and the node then stops accepting writes.
            self.writer.lock().failure = Some(error.to_string());
        }
        done
    }

    /// Fills the next segment with zeros, if there is room for it.
    pub fn prepare_spare(&self) -> Result<(), DiskError> {
        self.write_spare(prefill::fill)
    }

    /// Like [`Self::prepare_spare`], but gives way to the writes of clients.
    fn prepare_spare_paced(&self) -> Result<(), DiskError> {
        self.write_spare(|file, size| self.prefill.fill_paced(file, size))
    }

    fn write_spare(
        &self,
        fill: impl FnOnce(&dyn DiskFile, u64) -> io::Result<()>,
    ) -> Result<(), DiskError> {
        let size = self.next_size();
        if !self.has_space_for_spare(size).map_err(DiskError::Io)? {
            return Ok(());
        }
        let (spare, new) = (self.dir.join(SPARE), self.dir.join(NEW_SPARE));
        remove(&*self.disk, &new).map_err(DiskError::Io)?;
        let created = self.disk.create(&new).map(drop);
        let opened = created.and_then(|()| self.disk.open_for_blocks(&new));
        let filled = opened.and_then(|file| fill(&*file, size).map(|()| file));

        match filled {
            Ok(file) => file.sync_data().map_err(DiskError::Sync)?,
            Err(error) => {
                remove(&*self.disk, &new).map_err(DiskError::Io)?;
                return Err(DiskError::Io(error));
            }
        }
        self.disk.rename(&new, &spare).map_err(DiskError::Io)
    }
}

fn path(dir: &Path, number: u32) -> PathBuf {
    dir.join(format!("{number:08x}"))
}

fn index_path(dir: &Path, number: u32) -> PathBuf {
    dir.join(index_name(number))
}

fn index_name(number: u32) -> String {
    format!("{number:08x}.index")
}

/// Returns the numbers of all segments in `dir`, in order.
fn numbers(disk: &dyn Disk, dir: &Path) -> io::Result<Vec<u32>> {
    match disk.list(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(Vec::new()),
        names => Ok(numbers_in(&names?)),
    }
}

/// Returns the numbers of the segments among the `names` of a directory, in order.
fn numbers_in(names: &[String]) -> Vec<u32> {
    let names = names.iter().filter(|name| name.len() == 8);
    let numbers = names.filter_map(|name| u32::from_str_radix(name, 16).ok());
    let mut numbers: Vec<u32> = numbers.collect();
    numbers.sort_unstable();
    numbers
}

/// Returns the batches in the index file of a segment; `None` if that is absent or damaged.
fn read_index_file(disk: &dyn Disk, dir: &Path, number: u32) -> Option<Vec<Batch>> {
    framed::decode(&disk::read(disk, &index_path(dir, number)).ok()?).ok()
}

/// Returns the batches of a segment, from its index file or else from the segment.
fn read_batches(disk: &dyn Disk, dir: &Path, number: u32) -> io::Result<Scanned> {
    if let Some(batches) = read_index_file(disk, dir, number) {
        return Ok(Scanned {
            batches,
            is_complete: true,
        });
    }
    let path = path(dir, number);
    let scanned = format::scan(&*disk.open(&path)?);
    scanned.map_err(|error| io::Error::new(error.kind(), format!("{}: {error}", path.display())))
}

/// Ends a segment after its last batch, and writes its index file.
///
/// The index file is not synced. If it is damaged or absent, the next start reads the whole
/// segment.
fn close(disk: &dyn Disk, dir: &Path, number: u32, batches: &[Batch]) {
    let close = || {
        let new = dir.join("index.new");
        let end = batches.last().map_or(0, Batch::end);
        // Only ever shorten the file. Extending a truncated file would put zeros in place of its
        // lost chunks.
        let file = disk.open(&path(dir, number))?;
        file.set_len(end.min(file.len()?))?;
        remove(disk, &new)?;
        let index = disk.create(&new)?;
        index.write_at(&framed::encode(&batches), 0)?;
        disk.rename(&new, &index_path(dir, number))
    };
    if let Err(error) = close() {
        tracing::warn!(%error, segment = number, "the index of a segment could not be written");
    }
}

/// Removes a file. Succeeds if there is none.
fn remove(disk: &dyn Disk, path: &Path) -> io::Result<()> {
    match disk.remove(path) {
        Err(error) if error.kind() != ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}
