//! The *summary*: a copy of all index files in one file, which a start reads sequentially.
//!
//! A full hard disk has 100,000 segments. Reading the index file and the length of each costs three
//! seeks, or 50 minutes in all. The summary has one entry for each closed segment, in the order of
//! their numbers. An entry is appended soon after its segment was closed, and the file is rewritten
//! when half of its entries belong to removed segments.
//!
//! **The summary is only a cache.** The directory says which segments exist, and a closed segment
//! never changes. So a start ignores the entries of removed segments, and reads the index file of
//! each segment without an entry. That covers a summary that is absent, torn or damaged, or that an
//! earlier release has not kept up to date. Appends therefore need no sync.
//!
//! An entry could only be wrong if the number of its segment were used again. That happens if the
//! newest segments are removed by hand, and then it affects all numbers from some point on. So a
//! start compares the last entry that it uses with the segment's own index (see `load`). Each entry
//! contains the checksum of the previous one, so entries of different histories cannot mix.

use std::io::{self, ErrorKind};
use std::sync::atomic::Ordering;

use platform::DiskFile;
use serde::{Deserialize, Serialize};

use super::format::Batch;
use super::{Segments, read_index_file, remove};
use crate::error::DiskError;
use crate::framed;

/// Name of the summary, and its name while it is rewritten.
pub(super) const SUMMARY: &str = "summary";
pub(super) const NEW_SUMMARY: &str = "summary.new";

/// A disk with fewer segments needs no summary, because it starts within seconds anyway.
pub(super) const MIN_SEGMENTS: usize = 256;

/// Maximum number of entries that one maintenance job appends, so that compaction is not delayed.
const MAX_APPENDED: usize = 256;

/// A segment with a longer entry is left out. This also limits what a damaged length can allocate.
const MAX_ENTRY_BYTES: usize = 64 << 20;

/// Number of bytes that are read at once.
const READ_BYTES: usize = 4 << 20;

/// The batches of a closed segment.
#[derive(Serialize, Deserialize)]
pub(super) struct Entry {
    /// The checksum of the previous entry.
    previous: [u8; 4],
    pub segment: u32,
    pub batches: Vec<Batch>,
}

/// The place after an entry, at which the next one is read or written.
#[derive(Clone, Copy, Default)]
pub(super) struct Cursor {
    at: u64,
    /// The checksum and the segment of the previous entry.
    checksum: [u8; 4],
    segment: u32,
    /// Number of entries before this place.
    entries: usize,
}

impl Cursor {
    /// Moves past the entry of `segment`, which has these bytes.
    fn pass(&mut self, segment: u32, bytes: &[u8]) {
        self.at += bytes.len() as u64;
        self.checksum.copy_from_slice(&bytes[..4]);
        self.segment = segment;
        self.entries += 1;
    }
}

/// Reads entries, up to the first one that is unreadable, damaged or out of place.
struct Reader {
    file: Box<dyn DiskFile>,
    length: u64,
    cursor: Cursor,
    /// Bytes that were read ahead. The cursor is at `buffer[used]`.
    buffer: Vec<u8>,
    used: usize,
}

impl Reader {
    /// Fills the buffer with at least `bytes` after the cursor. Returns `None` if that fails.
    fn fill(&mut self, bytes: usize) -> Option<()> {
        let (kept, left) = (self.buffer.len() - self.used, self.length - self.cursor.at);
        if bytes <= kept {
            return Some(());
        }
        if bytes > MAX_ENTRY_BYTES || bytes as u64 > left {
            return None;
        }
        self.buffer.drain(..self.used);
        self.used = 0;
        let wanted = left.min(bytes.max(READ_BYTES) as u64);
        self.buffer.resize(wanted as usize, 0);
        let at = self.cursor.at + kept as u64;
        self.file.read_at(&mut self.buffer[kept..], at).ok()
    }

    /// Returns the next entry and the place after it.
    fn next_entry(&mut self) -> Option<(Entry, Cursor)> {
        self.fill(framed::HEAD_BYTES)?;
        let length = framed::length(&self.buffer[self.used..])?;
        self.fill(length)?;
        let bytes = &self.buffer[self.used..self.used + length];
        let entry: Entry = framed::decode(bytes).ok()?;
        if entry.previous != self.cursor.checksum || entry.segment <= self.cursor.segment {
            return None;
        }
        self.cursor.pass(entry.segment, bytes);
        self.used += length;
        Some((entry, self.cursor))
    }
}

impl Segments {
    /// Returns the intact entries of the summary, each with the place after it.
    pub(super) fn read_summary(&self) -> impl Iterator<Item = (Entry, Cursor)> + use<> {
        let file = self.disk.open(&self.dir.join(SUMMARY)).ok();
        let mut reader = file.map(|file| Reader {
            length: file.len().unwrap_or(0),
            file,
            cursor: Cursor::default(),
            buffer: Vec::new(),
            used: 0,
        });
        std::iter::from_fn(move || reader.as_mut()?.next_entry())
    }

    /// Writes the entry of a closed segment into the file `name`, at `end`. Returns `false` if the
    /// disk has no room for it.
    pub(super) fn append_entry(
        &self,
        name: &str,
        end: &mut Cursor,
        (segment, batches): (u32, Vec<Batch>),
    ) -> io::Result<bool> {
        // Without a batch, an entry has no salt by which a start could recognize its segment.
        let is_empty = batches.is_empty();
        let bytes = framed::encode(&Entry {
            previous: end.checksum,
            segment,
            batches,
        });
        if is_empty || segment <= end.segment || bytes.len() > MAX_ENTRY_BYTES {
            return Ok(true);
        }

        let path = self.dir.join(name);
        let file = match self.disk.open(&path) {
            Err(error) if error.kind() == ErrorKind::NotFound => self.disk.create(&path)?,
            opened => opened?,
        };
        let length = file.len()?;
        let missing = (end.at + bytes.len() as u64).saturating_sub(length);
        if missing > 0 {
            // Grow by an eighth at a time. Otherwise the entries would be scattered between the
            // segments, and each would cost a seek again.
            let growth = missing.max(length / 8);
            if !self.has_space_for_summary(growth)? {
                return Ok(false);
            }
            file.allocate(length, growth as usize)?;
        }
        file.write_at(&bytes, end.at)?;
        end.pass(segment, &bytes);
        Ok(true)
    }

    /// Appends the entries of segments that were closed since the last entry.
    pub(super) fn extend_summary(&self) -> io::Result<()> {
        let mut end = *self.summary_end.lock();
        let closed = self.index()?.closed_after(end.segment, MAX_APPENDED);
        for segment in closed {
            let Some(batches) = read_index_file(&*self.disk, &self.dir, segment) else {
                continue;
            };
            if !self.append_entry(SUMMARY, &mut end, (segment, batches))? {
                break;
            }
            *self.summary_end.lock() = end;
        }
        Ok(())
    }

    /// Rewrites the summary if more than half of its entries belong to removed segments.
    pub(super) fn shorten_summary(&self) -> Result<(), DiskError> {
        let old = *self.summary_end.lock();
        if old.entries <= 2 * self.file_count()
            || !self.has_space_for_summary(old.at).map_err(DiskError::Io)?
        {
            return Ok(());
        }
        let (disk, new) = (&*self.disk, self.dir.join(NEW_SUMMARY));
        remove(disk, &new).map_err(DiskError::Io)?;
        let file = disk.create(&new).map_err(DiskError::Io)?;
        let end = match self.copy_live_entries(old) {
            Ok(end) => end,
            Err(error) => {
                remove(disk, &new).map_err(DiskError::Io)?;
                return Err(DiskError::Io(error));
            }
        };
        // Without this sync, a power failure could lose all entries, and cause a slow start.
        file.sync_data().map_err(DiskError::Sync)?;
        let renamed = disk.rename(&new, &self.dir.join(SUMMARY));
        renamed.map_err(DiskError::Io)?;
        *self.summary_end.lock() = end;
        Ok(())
    }

    /// Copies the entries before `old` whose segments still exist. Returns the end of the copy.
    fn copy_live_entries(&self, old: Cursor) -> io::Result<Cursor> {
        let mut end = Cursor::default();
        for (entry, _) in self.read_summary().take(old.entries) {
            let is_live = self.index()?.has_segment(entry.segment);
            let entry = (entry.segment, entry.batches);
            if is_live && !self.append_entry(NEW_SUMMARY, &mut end, entry)? {
                break;
            }
        }
        Ok(end)
    }

    /// Returns whether the summary may take this many further bytes. It may use half of the
    /// reserve, because a disk that chunks have filled needs it most.
    fn has_space_for_summary(&self, bytes: u64) -> io::Result<bool> {
        let reserve = self.reserve_bytes.load(Ordering::Relaxed);
        let fits = self.disk.space(&self.dir)?.free >= bytes.saturating_add(reserve / 2);
        Ok(fits && !self.is_full.load(Ordering::Relaxed))
    }
}
