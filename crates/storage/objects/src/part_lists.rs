//! Caches the part lists of multipart objects that were read recently.
//!
//! A reader of Parquet asks for many short ranges of one object, which can have 10,000 parts. Only
//! the first read fetches their list. Later ones find their parts in it by binary search.
//!
//! A list is never outdated: each read still looks its version up, and the parts of a *body* (the
//! stored content of a version) never change. Changing an object's redundancy creates a new body,
//! and moving a chunk does not affect the list, which names no nodes.

use std::ops::Range;
use std::sync::Arc;

use domain::LogPosition;
use domain::compression::{Compressed, Encoding};
use domain::encryption::Envelope;
use domain::version::PartRef;
use platform::cache::{self, Cache, Weighter};
use platform::sync::Mutex;

use crate::compression::BodyForm;

/// Maximum number of parts in the cache. Each takes about 100 bytes, or twice that if it is
/// encrypted or compressed.
const MAX_PARTS: usize = 50_000;

/// Maximum number of lists, which limits the overhead of short ones.
const MAX_LISTS: usize = 1000;

/// The parts of an object, in order. An object from a single put has none.
#[derive(Debug, Default)]
pub struct PartList {
    parts: Vec<PartRef>,
    /// The position behind the last byte of each part.
    ends: Vec<u64>,
    /// The salt and the parent key of each part, if the object is encrypted.
    pub(crate) envelopes: Vec<Envelope>,
    /// The compression of each part. It is empty if no part is compressed.
    compressed: Vec<Option<Compressed>>,
    /// The same parts with their compressed lengths, if any part is compressed.
    payload: Option<Box<PartList>>,
}

impl PartList {
    pub(crate) fn new(parts: Vec<PartRef>, envelopes: Vec<Envelope>) -> Self {
        let ends = parts.iter().scan(0, |end, part| {
            *end += part.size;
            Some(*end)
        });
        Self {
            ends: ends.collect(),
            parts,
            envelopes,
            compressed: Vec::new(),
            payload: None,
        }
    }

    /// Creates the list of parts that may be compressed or encrypted.
    pub(crate) fn encoded(encoded: Vec<(PartRef, Encoding)>) -> Self {
        let (parts, encodings): (Vec<_>, Vec<_>) = encoded.into_iter().unzip();
        let compressed: Vec<_> = encodings.iter().map(|part| part.compressed).collect();
        let envelopes = encodings.into_iter().filter_map(|part| part.envelope);
        let mut list = Self::new(parts, envelopes.collect());

        if compressed.iter().any(Option::is_some) {
            let shrunk = list
                .parts
                .iter()
                .zip(&compressed)
                .map(|(part, compressed)| PartRef {
                    body: part.body,
                    class: part.class,
                    size: compressed.map_or(part.size, |compressed| compressed.length.0),
                    attributes: Vec::new(),
                });
            list.payload = Some(Box::new(Self::new(shrunk.collect(), Vec::new())));
            list.compressed = compressed;
        }
        list
    }

    /// Returns the parts with their lengths after compression. Clients must never see these
    /// lengths, because they differ from the sizes that were uploaded.
    pub(crate) fn payload(&self) -> &Self {
        self.payload.as_deref().unwrap_or(self)
    }

    /// Returns whether the parts at these indexes are compressed, with their lengths.
    pub(crate) fn forms(&self, indexes: Range<usize>) -> Vec<BodyForm> {
        let form = |index: usize| match self.compressed.get(index) {
            Some(Some(compressed)) => BodyForm::Compressed(*compressed),
            _ => BodyForm::Unchanged(self.parts[index].size),
        };
        indexes.map(form).collect()
    }

    /// Returns all parts.
    pub fn parts(&self) -> &[PartRef] {
        &self.parts
    }

    /// Returns the byte range that the part at this index covers in the object.
    pub fn range_of(&self, index: usize) -> Option<Range<u64>> {
        let end = *self.ends.get(index)?;
        Some(end - self.parts[index].size..end)
    }

    /// Returns the index of the part that covers exactly `range`, which must not be empty.
    pub fn index_of(&self, range: &Range<u64>) -> Option<usize> {
        let index = self.touched(range).0.start;
        (self.range_of(index)? == *range).then_some(index)
    }

    /// Returns the indexes of the parts that `range` touches, and the same range counted from the
    /// first of them.
    pub(crate) fn touched(&self, range: &Range<u64>) -> (Range<usize>, Range<u64>) {
        let first = self.ends.partition_point(|end| *end <= range.start);
        let last = self.ends.partition_point(|end| *end < range.end);
        let offset = self.ends[..first].last().copied().unwrap_or(0);
        let indexes = first..(last + 1).clamp(first, self.ends.len());
        (indexes, range.start - offset..range.end - offset)
    }
}

/// Identifies a body in a cache. A body's id is its log position, which can be reused after a
/// restore of the metadata. So this id also includes the gateway's lease (its session with the
/// coordinators), which a restore ends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub(crate) struct ListId {
    pub body: LogPosition,
    pub lease: LogPosition,
    /// The creation time of the version. It is included because the lease is identified by a log
    /// position too, which can also be reused.
    pub created_ms: u64,
}

#[derive(Debug)]
pub(crate) struct PartLists(Mutex<Cache<ListId, Arc<PartList>, ByParts>>);

#[derive(Clone)]
struct ByParts;

impl Weighter<ListId, Arc<PartList>> for ByParts {
    fn weight(&self, _: &ListId, list: &Arc<PartList>) -> u64 {
        list.parts.len().max(MAX_PARTS / MAX_LISTS) as u64
    }
}

impl Default for PartLists {
    fn default() -> Self {
        Self(Mutex::new(cache::new(MAX_PARTS as u64, ByParts)))
    }
}

impl PartLists {
    pub fn get(&self, id: ListId) -> Option<Arc<PartList>> {
        self.0.lock().get(&id).cloned()
    }

    pub fn put(&self, id: ListId, list: &Arc<PartList>) {
        self.0.lock().insert(id, list.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn list(sizes: &[u64]) -> Arc<PartList> {
        let parts = sizes.iter().map(|size| PartRef {
            body: LogPosition(1),
            class: Default::default(),
            size: *size,
            attributes: Vec::new(),
        });
        Arc::new(PartList::new(parts.collect(), Vec::new()))
    }

    #[test]
    fn a_range_touches_only_its_parts() {
        let list = list(&[5, 0, 5, 2, 0]);
        assert_eq!(list.touched(&(0..5)), (0..1, 0..5));
        assert_eq!(list.touched(&(4..6)), (0..3, 4..6));
        assert_eq!(list.touched(&(6..12)), (2..4, 1..7));
        assert_eq!(list.touched(&(12..12)), (5..5, 0..0));
        assert_eq!(list.index_of(&(5..10)), Some(2));
        assert_eq!(list.index_of(&(5..11)), None);
    }

    fn id(body: u64) -> ListId {
        ListId {
            body: LogPosition(body),
            lease: LogPosition(1),
            created_ms: 0,
        }
    }

    #[test]
    fn the_number_of_short_lists_is_limited() {
        let cache = PartLists::default();
        for body in 0..2 * MAX_LISTS as u64 {
            cache.put(id(body), &list(&[1]));
        }
        assert_eq!(cache.0.lock().len(), MAX_LISTS);
    }

    #[test]
    fn an_unused_list_leaves_a_full_cache() {
        let cache = PartLists::default();
        let half = list(&vec![1; MAX_PARTS / 2]);
        for body in [1, 2, 2, 3] {
            cache.put(id(body), &half);
        }
        let cached = [1, 2, 3].map(|body| cache.get(id(body)).is_some());
        assert_eq!(cached, [false, true, true]);
    }
}
