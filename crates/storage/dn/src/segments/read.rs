//! Reads chunks from their segments, the append-only files that small chunks share. A compaction
//! may move a chunk to another segment during the read.

use std::io::{self, ErrorKind};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use domain::ChunkId;
use platform::{DiskFile, pages};

use super::format::{self, Batch};
use super::{Segments, path};

/// Maximum number of segments that are kept open for reads.
pub(super) const MAX_OPEN: usize = 256;

impl Segments {
    /// Keeps at most `count` segments open, but always the last one that was read.
    pub fn limit_open_files(&self, count: usize) {
        self.max_open.store(count.min(MAX_OPEN), Ordering::Relaxed);
    }

    /// Returns the unverified bytes of a chunk; `None` if there is none.
    pub fn read(&self, id: ChunkId) -> io::Result<Option<Bytes>> {
        self.read_range(id, 0..u32::MAX)
    }

    /// Returns the part of a chunk's bytes that is in `range`; `None` if there is no such chunk.
    pub fn read_range(&self, id: ChunkId, range: Range<u32>) -> io::Result<Option<Bytes>> {
        self.read_with(id, range, |file, out, at| file.read_at(out, at))
    }

    /// Does the same as [`Self::read`], but bypasses the page cache. The segment stays in the
    /// cache, because clients may be reading its other chunks.
    ///
    /// The segment that is still being written has no index file. After a crash, its chunks can
    /// only be found through the table of contents of their batch. So this also fails if that table
    /// is damaged.
    pub fn read_uncached(&self, id: ChunkId) -> io::Result<Option<Bytes>> {
        if let Some((segment, batch)) = self.open_batch_of(&id)?
            && !format::has_table(&*self.file(segment)?, &batch)?
        {
            let what = format!("the table at byte {} of segment {segment:08x}", batch.at);
            return Err(io::Error::other(format!("{what} is damaged")));
        }
        self.read_with(id, 0..u32::MAX, |file, out, at| {
            file.read_uncached_at(out, at)
        })
    }

    /// Returns the segment number and the batch of a chunk, if the chunk is in the open segment.
    fn open_batch_of(&self, id: &ChunkId) -> io::Result<Option<(u32, Batch)>> {
        let Some(place) = self.place(id)? else {
            return Ok(None);
        };
        let writer = self.writer.lock();
        let open = writer
            .open
            .as_ref()
            .filter(|open| open.number == place.segment);
        let batches = open.map_or(&[][..], |open| &open.batches);
        let earlier = batches.partition_point(|batch| batch.data_at <= u64::from(place.at));
        let batch = batches[..earlier].last();
        Ok(batch.map(|batch| (place.segment, batch.clone())))
    }

    /// Finds bytes `range` of a chunk, and calls `read` with their file and position.
    fn read_with(
        &self,
        id: ChunkId,
        range: Range<u32>,
        read: impl Fn(&dyn DiskFile, &mut [u8], u64) -> io::Result<()>,
    ) -> io::Result<Option<Bytes>> {
        while let Some(place) = self.place(&id)? {
            let (start, end) = (range.start.min(place.length), range.end.min(place.length));
            let fill = |out: &mut [u8]| {
                read(
                    &*self.file(place.segment)?,
                    out,
                    u64::from(place.at + start),
                )
            };
            match pages::allocate_with(end.saturating_sub(start) as usize, fill) {
                Ok(bytes) => return Ok(Some(bytes)),
                // Compaction has moved the chunk and removed the old segment. Try again at the new
                // position.
                Err(_) if self.place(&id)? != Some(place) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(None)
    }

    /// Returns the unverified bytes of a chunk if they are in memory. Does not wait for the disk.
    pub fn read_cached(&self, id: &ChunkId) -> Option<Bytes> {
        let place = self.index.lock().as_ref()?.place(id)?;
        // Do not wait for the lock, because another thread may hold it while it waits for the disk.
        let file = self.files.try_lock()?.get(&place.segment)?.clone();
        let read = pages::allocate_with(place.length as usize, |out| {
            let is_read = file.read_cached_at(out, place.at.into());
            is_read.then_some(()).ok_or(ErrorKind::WouldBlock.into())
        });
        read.ok()
    }

    /// Opens a segment, or returns the open file.
    pub(super) fn file(&self, segment: u32) -> io::Result<Arc<dyn DiskFile>> {
        // Hold the lock while opening the file. Otherwise compaction could remove the segment
        // before the handle is in the map, and the handle would keep the file's space allocated.
        let mut files = self.files.lock();
        if let Some(file) = files.get(&segment) {
            return Ok(file.clone());
        }
        let file: Arc<dyn DiskFile> = self.disk.open(&path(&self.dir, segment))?.into();
        if files.len() >= self.max_open.load(Ordering::Relaxed) {
            files.pop_first();
        }
        files.insert(segment, file.clone());
        Ok(file)
    }
}
