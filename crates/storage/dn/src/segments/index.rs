//! The position of each chunk, and how much of each segment is still needed.
//!
//! A segment is an append-only file of *batches*. A batch has a table with one *record* for each
//! put or delete of a chunk. All batches of a node are applied in the order of their numbers, both
//! when a start replays them and when they are written. So a restart rebuilds the same index.
//!
//! A deleted chunk must not reappear after a restart. So its delete record is needed as long as an
//! older record of the chunk is on the disk. The index counts these older records.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::ops::Bound;

use api::pass::Progress;
use domain::ChunkId;

use super::format::{Batch, Data, Record};
use super::injected_bug::InjectedBug;
use crate::id_map::IdMap;

/// Space that a record takes in a table, in bytes.
const RECORD_BYTES: u64 = 44;

/// The position of a chunk's bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Position {
    /// Number of the segment.
    pub segment: u32,
    /// Position in the segment.
    pub at: u32,
    /// Length in bytes.
    pub length: u32,
}

impl Position {
    fn of(segment: u32, batch: &Batch, data: Data) -> Self {
        Self {
            segment,
            at: (batch.data_at + u64::from(data.at)) as u32,
            length: data.length,
        }
    }

    fn end(self) -> u64 {
        u64::from(self.at) + u64::from(self.length)
    }
}

/// The entry of a chunk in the index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Indexed {
    place: Position,
    /// The counter in the chunk's *token*, a value that each put changes and that a delete must
    /// present. The counter is stored as bytes, because a `u64` would need four bytes of padding.
    draw: [u8; 8],
}

/// The superseded records of a chunk that are still on the disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Old {
    /// Number of superseded records that contain data, as opposed to deletes.
    records: u32,
    /// The segment with the delete record that keeps a restart from resurrecting these records.
    deleted_in: Option<u32>,
}

/// The space usage of a segment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Usage {
    /// Bytes of its batches.
    written: u64,
    /// Bytes of its live records.
    needed: u64,
    /// Number of chunks whose current copy is in this segment.
    chunks: u64,
    /// End of its last chunk.
    end: u64,
    /// Whether the segment is excluded from compaction.
    is_kept: bool,
}

impl Usage {
    fn unneeded(self) -> u64 {
        self.written.saturating_sub(self.needed)
    }
}

/// The live records of all segments.
#[derive(Debug, Default, PartialEq)]
pub(super) struct Index {
    places: IdMap<Indexed>,
    old: HashMap<ChunkId, Old>,
    segments: BTreeMap<u32, Usage>,
    /// The sum over all segments.
    total: Usage,
    /// The segments whose files may be truncated, because the start has not read their lengths.
    unconfirmed: BTreeSet<u32>,
}

/// Builds an index from many batches, faster than [`Index::apply`] would.
///
/// Ids are hashes, so each record of a batch would miss the processor's caches several times. Only
/// the order of the records of the same chunk matters. So the records are first grouped by the
/// first byte of their ids, and each group then changes one small part of the index.
#[derive(Default)]
pub(super) struct Replay {
    index: Index,
    /// The records of each group, in their order. They are kept in pages of about the size that the
    /// index uses, so that the index can reuse their memory.
    groups: Vec<Vec<Vec<Waiting>>>,
    waiting: usize,
}

/// A record that is not applied yet: its chunk, its segment, and the position and length of its
/// data.
type Waiting = (ChunkId, u32, Option<(u32, u32)>);

impl Replay {
    /// Number of records in a page.
    const PAGE: usize = 69;
    /// Maximum number of records that wait. Each takes 48 bytes.
    const MAX_WAITING: usize = 1 << 23;

    /// Adds the next batch, which is in `segment`. Calls `progress` now and then during long work.
    pub fn add(&mut self, segment: u32, batch: &Batch, progress: impl Fn()) {
        self.index.count_written(segment, batch);
        self.groups.resize_with(256, Vec::new);
        for record in &batch.table.records {
            let place = record.data.map(|data| Position::of(segment, batch, data));
            let data = place.map(|place| (place.at, place.length));
            let pages = &mut self.groups[usize::from(record.id.as_bytes()[0])];
            let page = pages.pop_if(|page| page.len() < Self::PAGE);
            let mut page = page.unwrap_or_else(|| Vec::with_capacity(Self::PAGE));
            page.push((record.id, segment, data));
            pages.push(page);
        }
        self.waiting += batch.table.records.len();
        if self.waiting >= Self::MAX_WAITING {
            self.apply_waiting(progress);
        }
    }

    /// Returns the index after all batches.
    pub fn finish(mut self, progress: impl Fn()) -> Index {
        self.apply_waiting(progress);
        self.index
    }

    fn apply_waiting(&mut self, progress: impl Fn()) {
        let pages = std::mem::take(&mut self.groups).into_iter().flatten();
        for (id, segment, data) in pages.flatten() {
            let place = data.map(|(at, length)| Position {
                segment,
                at,
                length,
            });
            self.index.apply_record(id, segment, place);
            self.waiting -= 1;
            if (self.waiting + 1).is_multiple_of(1 << 16) {
                progress();
            }
        }
    }
}

impl Index {
    /// Returns the position of a chunk.
    pub fn place(&self, id: &ChunkId) -> Option<Position> {
        Some(self.places.get(id)?.place)
    }

    /// Returns the counter in the token of a chunk.
    pub fn draw(&self, id: &ChunkId) -> Option<u64> {
        Some(u64::from_le_bytes(self.places.get(id)?.draw))
    }

    /// Sets the counter in the token of a chunk. Returns `false` if there is no such chunk.
    pub fn set_draw(&mut self, id: &ChunkId, draw: u64) -> bool {
        let found = self.places.get_mut(id);
        found.map(|entry| entry.draw = draw.to_le_bytes()).is_some()
    }

    /// Returns the id, the length and the token counter of each chunk whose id begins with the byte
    /// `bucket`. The length is `None` if the chunk's segment is unconfirmed.
    pub fn entries(&self, bucket: u8) -> Vec<(ChunkId, Option<u32>, u64)> {
        let length =
            |place: Position| (!self.unconfirmed.contains(&place.segment)).then_some(place.length);
        self.places
            .bucket(bucket)
            .map(|(id, entry)| (*id, length(entry.place), u64::from_le_bytes(entry.draw)))
            .collect()
    }

    /// Returns the number of segments.
    pub fn file_count(&self) -> usize {
        self.segments.len()
    }

    /// Returns the position of each chunk.
    pub fn places(&self) -> &IdMap<Indexed> {
        &self.places
    }

    /// Applies the next batch, which is in `segment`.
    pub fn apply(&mut self, segment: u32, batch: &Batch) {
        self.count_written(segment, batch);
        for record in &batch.table.records {
            let place = record.data.map(|data| Position::of(segment, batch, data));
            self.apply_record(record.id, segment, place);
        }
    }

    fn count_written(&mut self, segment: u32, batch: &Batch) {
        let bytes = batch.end() - batch.at;
        self.segments.entry(segment).or_default().written += bytes;
        self.total.written += bytes;
    }

    /// Applies a record of `segment`. A record without a `place` is a delete.
    fn apply_record(&mut self, id: ChunkId, segment: u32, place: Option<Position>) {
        match place {
            Some(place) => self.store(id, place),
            None => self.delete(id, segment),
        }
    }

    fn store(&mut self, id: ChunkId, place: Position) {
        let draw = [0; 8];
        if let Some(earlier) = self.places.insert(id, Indexed { place, draw }) {
            // Keep the token counter when compaction moves a chunk. A reset to 0 would make an
            // earlier token valid again, so a stale delete could remove the chunk.
            self.set_draw(&id, u64::from_le_bytes(earlier.draw));
            self.count_as_old(id, earlier.place);
        }
        if let Some(old) = self.old.get_mut(&id)
            && let Some(segment) = old.deleted_in.take()
        {
            self.need_less(segment, RECORD_BYTES);
        }
        let bytes = RECORD_BYTES + u64::from(place.length);
        self.total.needed += bytes;
        let usage = self.segments.entry(place.segment).or_default();
        usage.needed += bytes;
        usage.chunks += 1;
        usage.end = usage.end.max(place.end());
    }

    fn delete(&mut self, id: ChunkId, segment: u32) {
        self.retire(id);
        let Some(old) = self.old.get_mut(&id) else {
            return; // No older record exists that a restart could bring back.
        };
        let earlier = old.deleted_in.replace(segment);
        self.need_more(segment, RECORD_BYTES);
        if let Some(earlier) = earlier {
            self.need_less(earlier, RECORD_BYTES);
        }
    }

    /// Counts the current record of a chunk as an old one.
    fn retire(&mut self, id: ChunkId) {
        if let Some(Indexed { place, .. }) = self.places.remove(&id) {
            self.count_as_old(id, place);
        }
    }

    fn count_as_old(&mut self, id: ChunkId, place: Position) {
        self.need_less(place.segment, RECORD_BYTES + u64::from(place.length));
        if let Some(usage) = self.segments.get_mut(&place.segment) {
            usage.chunks = usage.chunks.saturating_sub(1);
        }
        let old = self.old.entry(id).or_default();
        if !InjectedBug::OldRecordsAreNotCounted.is_on() {
            old.records += 1;
        }
    }

    fn need_more(&mut self, segment: u32, bytes: u64) {
        self.segments.entry(segment).or_default().needed += bytes;
        self.total.needed += bytes;
    }

    fn need_less(&mut self, segment: u32, bytes: u64) {
        if let Some(usage) = self.segments.get_mut(&segment) {
            usage.needed = usage.needed.saturating_sub(bytes);
            self.total.needed = self.total.needed.saturating_sub(bytes);
        }
    }

    /// Returns whether compaction must keep a record of `segment`. `copies` is the number of data
    /// records of the same chunk in this segment. These disappear with the segment, so a delete
    /// record is needed only if another segment has a data record too.
    pub fn needs(&self, segment: u32, batch: &Batch, record: &Record, copies: u32) -> bool {
        match record.data {
            Some(data) => self.place(&record.id) == Some(Position::of(segment, batch, data)),
            None => self
                .old
                .get(&record.id)
                .is_some_and(|old| old.deleted_in == Some(segment) && old.records > copies),
        }
    }

    /// Returns the segment with the largest share of unneeded bytes, if a sixth of all bytes are
    /// unneeded, both with and without the newest segment. That segment may still be written, so it
    /// is never returned.
    ///
    /// Tiny chunks fill the newest segment mostly with padding. If that alone counted, a few
    /// megabytes of it would make each disk rewrite an old segment that is almost full.
    pub fn to_compact(&self) -> Option<u32> {
        let newest = self.segments.values().next_back()?;
        let closed = Usage {
            written: self.total.written.saturating_sub(newest.written),
            needed: self.total.needed.saturating_sub(newest.needed),
            ..Usage::default()
        };
        let is_wasteful = |usage: Usage| usage.unneeded() * 6 > usage.written;
        let is_due = is_wasteful(self.total) && is_wasteful(closed);
        is_due.then(|| self.emptiest(u64::MAX)).flatten()
    }

    /// Returns the segment with the largest share of dead bytes, if that share is at least a sixth.
    /// Considers only segments whose live bytes fit into `available`.
    pub fn emptiest(&self, available: u64) -> Option<u32> {
        let closed = self.segments.iter().rev().skip(1);
        let possible = closed.filter(|(_, usage)| !usage.is_kept && usage.needed <= available);
        let share = |usage: &Usage| usage.unneeded() * 1000 / usage.written.max(1);
        let (id, usage) = possible.max_by_key(|(_, usage)| share(usage))?;
        (share(usage) * 6 >= 1000).then_some(*id)
    }

    /// Returns the number of the last segment with a batch.
    pub fn newest(&self) -> Option<u32> {
        self.segments.keys().next_back().copied()
    }

    /// Returns up to `limit` segments after `segment`, in order, but never the newest one.
    pub fn closed_after(&self, segment: u32, limit: usize) -> Vec<u32> {
        let mut later = self
            .segments
            .range((Bound::Excluded(segment), Bound::Unbounded));
        later.next_back();
        later.map(|(number, _)| *number).take(limit).collect()
    }

    /// Returns whether a segment exists.
    pub fn has_segment(&self, segment: u32) -> bool {
        self.segments.contains_key(&segment)
    }

    /// Records that the length of a segment's file was not read at the start.
    pub fn mark_unconfirmed(&mut self, segment: u32) {
        self.unconfirmed.insert(segment);
    }

    /// Records that the index agrees with the length of a segment's file.
    pub fn mark_confirmed(&mut self, segment: u32) {
        self.unconfirmed.remove(&segment);
    }

    /// Returns whether any segment is unconfirmed.
    pub fn has_unconfirmed(&self) -> bool {
        !self.unconfirmed.is_empty()
    }

    /// Returns the number of confirmed segments, and that of all segments.
    pub fn confirmed(&self) -> Progress {
        let total = self.segments.len();
        Progress {
            done: total.saturating_sub(self.unconfirmed.len()) as u64,
            total: total as u64,
            ..Progress::default()
        }
    }

    /// Returns the oldest unconfirmed segment, and the length that its file must have.
    pub fn first_unconfirmed(&self) -> Option<(u32, u64)> {
        let segment = *self.unconfirmed.first()?;
        let usage = self.segments.get(&segment);
        Some((segment, usage.map_or(0, |usage| usage.end)))
    }

    /// Returns the segment of a chunk and the length that its file must have, if it is unconfirmed.
    pub fn unconfirmed_segment(&self, id: &ChunkId) -> Option<(u32, u64)> {
        let segment = *self.unconfirmed.get(&self.place(id)?.segment)?;
        Some((segment, self.segments.get(&segment)?.end))
    }

    /// Returns the bytes of all live records.
    pub fn needed(&self) -> u64 {
        self.total.needed
    }

    /// Returns the bytes of all batches.
    pub fn written(&self) -> u64 {
        self.total.written
    }

    /// Returns each segment with chunks, and the length that its file must have.
    pub fn lengths(&self) -> Vec<(u32, u64)> {
        let used = self.segments.iter().filter(|(_, usage)| usage.chunks > 0);
        used.map(|(id, usage)| (*id, usage.end)).collect()
    }

    /// Removes the chunks that end after byte `length` of a segment. Returns their number.
    pub fn cut(&mut self, segment: u32, length: u64) -> usize {
        // Return early for a segment that compaction has removed since the caller listed it,
        // because the search below reads the whole index.
        if !self.segments.contains_key(&segment) {
            return 0;
        }
        let all = (0..=u8::MAX).flat_map(|first| self.places.bucket(first));
        let lost =
            all.filter(|(_, entry)| entry.place.segment == segment && entry.place.end() > length);
        let lost: Vec<_> = lost.map(|(id, _)| *id).collect();
        lost.iter().for_each(|id| self.retire(*id));
        if let Some(usage) = self.segments.get_mut(&segment) {
            usage.end = length;
        }
        lost.len()
    }

    /// Returns whether the current bytes of a chunk are in `segment`.
    pub fn has_chunks(&self, segment: u32) -> bool {
        let usage = self.segments.get(&segment);
        usage.is_some_and(|usage| usage.chunks > 0)
    }

    /// Excludes a segment from compaction.
    pub fn keep(&mut self, segment: u32) {
        if let Some(usage) = self.segments.get_mut(&segment) {
            let unneeded = usage.unneeded();
            usage.is_kept = true;
            usage.needed += unneeded;
            self.total.needed += unneeded;
        }
    }

    /// Forgets a segment with these batches. The segment's removal must be durable, because the
    /// delete records that cancel its chunks may be dropped from now on.
    pub fn forget(&mut self, segment: u32, batches: &[Batch]) {
        self.unconfirmed.remove(&segment);
        if let Some(usage) = self.segments.remove(&segment) {
            self.total.written -= usage.written;
            self.total.needed -= usage.needed;
        }
        let records = batches.iter().flat_map(|batch| &batch.table.records);
        for record in records.filter(|record| record.data.is_some()) {
            let Some(old) = self.old.get_mut(&record.id) else {
                continue;
            };
            old.records = old.records.saturating_sub(1);
            if old.records == 0 {
                let deleted_in = old.deleted_in;
                self.old.remove(&record.id);
                if let Some(segment) = deleted_in {
                    self.need_less(segment, RECORD_BYTES);
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use domain::Crc32c;

    use super::*;
    use crate::segments::format;

    /// Adds a batch of one block, with one new chunk of this length.
    fn put(index: &mut Index, segment: u32, length: usize) {
        let number = index.written() / format::BLOCK;
        let bytes = Bytes::from(vec![number as u8; length]);
        let change = (
            ChunkId::of(&bytes),
            Some((bytes.clone(), Crc32c::of(&bytes))),
        );
        let (batch, _) = format::encode((1, number), &[change], 0).unwrap();
        index.apply(segment, &batch);
    }

    #[test]
    fn padding_in_the_open_segment_does_not_rewrite_full_ones() {
        let mut index = Index::default();
        put(&mut index, 1, 3300);
        put(&mut index, 2, 4000);
        for _ in 0..10 {
            put(&mut index, 3, 64);
            assert_eq!(index.to_compact(), None);
        }
        assert_eq!(index.emptiest(u64::MAX), Some(1), "a full disk needs it");

        put(&mut index, 4, 64);
        assert_eq!(index.to_compact(), Some(3));
    }
}
