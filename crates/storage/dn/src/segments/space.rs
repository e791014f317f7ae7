//! Lets a node free space even if its disk has none left.
//!
//! Small chunks are appended to shared files, the *segments*. A delete appends a record too, and
//! compaction writes before it removes. So both need free space, but another program may have used
//! up the space that the node keeps in reserve. For this case there is a **ballast**: a file of
//! zeros that is large enough for one compaction. Its size grows with the stored data, up to what
//! the largest segment needs.
//!
//! The other program may still be writing, and take whatever space becomes free. So the ballast is
//! shortened only when a write has failed, and by little more than that write needs. It then grows
//! again by what a compaction frees. While the disk is full, new segments are small. Only closed
//! segments can be compacted, so this soon frees the blocks that delete records take. Each segment
//! in which a sixth of the bytes are obsolete is compacted, if there is space to copy the rest.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use super::{SPARE, SegmentSizes, Segments, Writer, close, path, remove};
use crate::error::DiskError;

const BALLAST: &str = "ballast";

/// The smallest size of a segment on a full disk. Smaller ones would consist of padding, and
/// compaction would gain nothing.
const MIN_SIZE: u64 = 64 << 10;

/// The ballast is shortened by multiples of this: two blocks.
const STEP: u64 = 8 << 10;

/// The size of a segment is at most that of the disk divided by this number. The ballast is about
/// as large as a segment, and grows only while twice its size is free. With this limit, the default
/// reserve provides that much.
const SEGMENTS_PER_DISK: u64 = 64;

impl Segments {
    /// Sets how many bytes must stay free when a spare segment, the preallocated next one, is
    /// created.
    pub fn set_reserve(&self, bytes: u64) {
        self.reserve_bytes.store(bytes, Ordering::Relaxed);
    }

    /// Notices a full disk, and starts a job if there is work. Should be called every second.
    /// Blocks.
    pub fn watch_space(self: &Arc<Self>) {
        // The error can be ignored here, because the node's status makes the same call and reports
        // it.
        let Ok((free, missing)) = self.free_and_missing() else {
            return;
        };
        if free < self.size_while_full() && self.wanted_ballast() > 0 {
            let mut writer = self.writer.lock();
            // Write an empty batch to begin a new segment. The newest segment is never compacted,
            // so this makes the previous one eligible.
            if self.note_full(&mut writer)
                && let Err(DiskError::Io(error) | DiskError::Sync(error)) =
                    self.write_batch(&mut writer, &[])
            {
                tracing::warn!(%error, "failed to begin a segment on the full disk");
            }
        }
        let can_shrink = self.is_oversized() || self.shorter_ballast().is_some();
        let can_free = self.is_short(free)
            && self
                .index()
                .is_ok_and(|index| index.emptiest(free).is_some());
        if missing > 0 || can_shrink || can_free || self.is_full.load(Ordering::Relaxed) {
            self.begin_maintenance();
        } else {
            // Check again, because a delete that arrived while the last job was ending has started
            // no compaction.
            self.maintain();
        }
    }

    /// Limits the size of further segments by that of the disk.
    pub(super) fn measure_disk(&self) -> io::Result<()> {
        let share = self.disk.space(&self.dir)?.total / SEGMENTS_PER_DISK;
        self.disk_limit
            .store(1 << share.max(MIN_SIZE).ilog2(), Ordering::Relaxed);
        Ok(())
    }

    /// Returns the sizes of segments on this disk.
    pub(super) fn sizes(&self) -> SegmentSizes {
        let limit = self.disk_limit.load(Ordering::Relaxed);
        SegmentSizes {
            first: self.sizes.first.min(limit),
            largest: self.sizes.largest.min(limit),
        }
    }

    /// Returns the size limit for a new segment: two to four times the total size of the live
    /// chunks, within the configured sizes.
    pub(super) fn size_limit(&self) -> u64 {
        let needed = self.index().map_or(0, |index| index.needed());
        let sizes = self.sizes();
        (2 * needed)
            .next_power_of_two()
            .max(sizes.first)
            .min(sizes.largest)
    }

    /// Returns whether the newest or the spare segment has at least twice the size of the limit.
    fn is_oversized(&self) -> bool {
        let limit = self.size_limit().max(self.size_while_full());
        if limit >= self.sizes().largest || self.is_full.load(Ordering::Relaxed) {
            return false;
        }
        let newest = self.index().ok().and_then(|index| index.newest());
        let newest = newest.map(|number| path(&self.dir, number));
        let mut files = newest.into_iter().chain([self.dir.join(SPARE)]);
        files.any(|file| self.disk.len(&file).is_ok_and(|bytes| bytes >= 2 * limit))
    }

    /// Begins a smaller segment if the open one has become too large for the remaining data. The
    /// large one can then be compacted, which the open segment never is.
    pub(super) fn shrink(&self) -> Result<(), DiskError> {
        if !self.is_oversized() {
            return Ok(());
        }
        remove(&*self.disk, &self.dir.join(SPARE)).map_err(DiskError::Io)?;
        self.prepare_spare()?;

        let mut writer = self.writer.lock();
        if let Some(open) = &mut writer.open {
            open.size = open.end;
        }
        self.write_batch(&mut writer, &[])
    }

    /// Marks the disk as full, removes the spare segment, and closes the open segment. Returns
    /// `false` if that was done before.
    pub(super) fn note_full(&self, writer: &mut Writer) -> bool {
        if writer.failure.is_some() || self.is_full.swap(true, Ordering::Relaxed) {
            return false;
        }
        tracing::warn!(
            "the disk is full, so deletes and compaction now use its reserved space; delete \
             objects or add a disk"
        );
        if let Err(error) = remove(&*self.disk, &self.dir.join(SPARE)) {
            tracing::warn!(%error, "failed to remove the spare segment");
        }
        if let Some(open) = writer.open.take() {
            close(&*self.disk, &self.dir, open.number, &open.batches);
        }
        true
    }

    /// Shortens the ballast to make room for a failed write of `bytes`. Returns `false` if no
    /// ballast is left.
    pub(super) fn shorten_ballast(&self, bytes: u64) -> bool {
        let present = self.ballast();
        let left = present.saturating_sub((bytes + 1).next_multiple_of(STEP));
        // An error here can be ignored, because the caller then reports the error of its own write.
        let shorten = || self.disk.open(&self.dir.join(BALLAST))?.set_len(left);
        let is_shortened = present > 0 && shorten().is_ok();
        if is_shortened && left == 0 {
            tracing::error!(
                "the reserved space of this full disk is used up, so even deletes fail; enlarge \
                 its file system, or remove files that do not belong to kvfs"
            );
        }
        is_shortened
    }

    /// Grows the ballast by the space that a compaction has freed, if the disk is full.
    pub(super) fn refill_ballast(&self) -> io::Result<()> {
        if !self.is_full.load(Ordering::Relaxed) {
            return Ok(());
        }
        let _no_write_shortens_it = self.writer.lock();
        let (free, missing) = self.free_and_missing()?;
        match self.extend_ballast(missing.min(free.saturating_sub(STEP)) / STEP * STEP) {
            Err(error) if platform::disk::is_full(&error) => Ok(()),
            extended => extended,
        }
    }

    /// Restores the ballast to its intended size. It grows only if at least as much space stays
    /// free as it takes.
    pub(super) fn restore_ballast(&self) -> io::Result<()> {
        if let Some(length) = self.shorter_ballast() {
            self.disk.open(&self.dir.join(BALLAST))?.set_len(length)?;
        }
        let (free, missing) = self.free_and_missing()?;
        if free < 2 * missing + self.size_while_full() {
            return Ok(());
        }
        if self.is_full.swap(false, Ordering::Relaxed) {
            tracing::info!("the disk has room again");
        }
        self.extend_ballast(missing)
    }

    /// Returns the length to which the ballast should shrink, if it is more than twice as long as
    /// necessary.
    fn shorter_ballast(&self) -> Option<u64> {
        // Use the configured maximum instead of this disk's lower limit, because an earlier release
        // may have written segments of that size, and the ballast must suffice to compact them.
        let enough = self
            .ballast_for(self.sizes.largest)
            .max(4 * self.size_while_full());
        (self.ballast() > 2 * enough).then_some(enough)
    }

    fn extend_ballast(&self, bytes: u64) -> io::Result<()> {
        if bytes == 0 {
            return Ok(());
        }
        let path = self.dir.join(BALLAST);
        if self.disk.len(&path).is_err() {
            self.disk.create(&path)?;
        }
        let file = self.disk.open_for_blocks(&path)?;
        let length = file.len()?;
        let step = self.size_while_full();
        let end = length + bytes;
        let mut offsets = (length..end).step_by(step as usize);
        offsets.try_for_each(|at| file.allocate(at, step.min(end - at) as usize))
    }

    /// Returns the current size of the ballast.
    fn ballast(&self) -> u64 {
        self.disk.len(&self.dir.join(BALLAST)).unwrap_or(0)
    }

    /// Returns the bytes that a compaction may write, if the disk is full or nearly full.
    pub(super) fn space_while_full(&self) -> io::Result<Option<u64>> {
        let free = self.disk.space(&self.dir)?.free;
        if !self.is_full.load(Ordering::Relaxed) && !self.is_short(free) {
            return Ok(None);
        }
        // Leave the space of one small segment, so that deletes stay possible during the
        // compaction.
        let available = free + self.ballast();
        Ok(Some(available.saturating_sub(self.size_while_full())))
    }

    /// Returns whether the disk is nearly full. Compaction then cannot wait until a sixth of all
    /// bytes are dead.
    fn is_short(&self, free_bytes: u64) -> bool {
        free_bytes / 2 < self.reserve_bytes.load(Ordering::Relaxed)
    }

    /// Returns the size of a segment while the disk is full: 1 MiB by default.
    pub(super) fn size_while_full(&self) -> u64 {
        (self.sizes().first / 8).max(MIN_SIZE)
    }

    /// Returns the length of the longest chunk that goes to a segment: 1 MiB by default. On a small
    /// disk it is less, because the ballast must have room to move a few of them.
    pub fn max_chunk_bytes(&self) -> usize {
        self.size_while_full() as usize
    }

    /// Returns the length at which a batch takes no further chunk.
    pub(super) fn max_batch_bytes(&self) -> usize {
        4 * self.max_chunk_bytes()
    }

    /// Returns whether a spare segment of this size leaves the reserve free.
    pub(super) fn has_space_for_spare(&self, size: u64) -> io::Result<bool> {
        let reserve = self.reserve_bytes.load(Ordering::Relaxed);
        let fits = self.disk.space(&self.dir)?.free >= reserve.saturating_add(size);
        Ok(fits && !self.is_full.load(Ordering::Relaxed))
    }

    /// Returns the free bytes of the disk, and the bytes by which the ballast is too short.
    fn free_and_missing(&self) -> io::Result<(u64, u64)> {
        let missing = self.wanted_ballast().saturating_sub(self.ballast());
        Ok((self.disk.space(&self.dir)?.free, missing))
    }

    /// Returns the intended size of the ballast: space for the live bytes of one segment, and for
    /// delete records.
    fn wanted_ballast(&self) -> u64 {
        self.ballast_for(self.sizes().largest)
    }

    fn ballast_for(&self, segment_bytes: u64) -> u64 {
        let written = self.index().map_or(0, |index| index.written());
        let small = self.size_while_full();
        if written < small {
            return 0;
        }
        let needed = self.index().map_or(0, |index| index.needed());
        needed.next_multiple_of(small).min(segment_bytes) + 4 * small
    }
}
