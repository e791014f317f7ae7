//! A Bloom filter over the keys of the tables of chunks, stripes and shards. Those keys contain
//! hashes, so looking up a new one would read a random page of the file.
//!
//! The filter uses only the first eight bytes of a key, so that it also works for the scan of a
//! prefix. Sorted keys set their bits in ascending words, which makes the filter cheap to fill.

use meta::Table;

/// A set of keys that may contain more keys than were added, but never fewer.
pub(crate) struct KeyFilter {
    words: Vec<u64>,
}

impl KeyFilter {
    /// Creates an empty filter of this size. With two bytes for each key, it recognizes about 99 %
    /// of the absent keys. A smaller filter is only less useful.
    pub(crate) fn new(bytes: usize) -> Self {
        Self {
            words: vec![0; bytes / size_of::<u64>()],
        }
    }

    /// Adds a key.
    pub(crate) fn add(&mut self, table: Table, key: &[u8]) {
        if let Some((word, bits)) = self.place(table, key) {
            self.words[word] |= bits;
        }
    }

    /// Returns `false` if this key was certainly not added.
    pub(super) fn may_have(&self, table: Table, key: &[u8]) -> bool {
        self.place(table, key)
            .is_none_or(|(word, bits)| self.words[word] & bits == bits)
    }

    /// Returns `false` if certainly no key with `from` ≤ key < `to` was added.
    pub(super) fn may_have_between(&self, table: Table, from: &[u8], to: &[u8]) -> bool {
        let has_one_prefix = from.get(..8).is_some_and(|prefix| to.starts_with(prefix));
        !has_one_prefix || self.may_have(table, from)
    }

    /// Returns the word and the bits of a key. `None` if the filter does not cover its table.
    fn place(&self, table: Table, key: &[u8]) -> Option<(usize, u64)> {
        let hash = match table {
            _ if self.words.is_empty() => return None,
            Table::Shards => prefix_of(key),
            // The first byte is the storage class.
            Table::Chunks | Table::Stripes => prefix_of(key).rotate_left(8),
            _ => return None,
        };
        let word = (u128::from(hash) * self.words.len() as u128) >> 64;
        let bit = |shift: u32| 1_u64 << ((hash >> shift) & 63);
        Some((word as usize, bit(8) | bit(14) | bit(20)))
    }
}

/// Returns the first eight bytes of a key as a number, and fills a shorter key up with zeros.
pub(super) fn prefix_of(key: &[u8]) -> u64 {
    let mut first = [0; 8];
    let length = key.len().min(first.len());
    first[..length].copy_from_slice(&key[..length]);
    u64::from_be_bytes(first)
}

#[cfg(test)]
mod tests {
    use domain::{ChunkId, ClassId, NodeId};
    use meta::keys;

    use super::*;

    #[test]
    fn key_filter_spares_most_lookups_of_new_chunks_and_shards() {
        let id = |number: u32| ChunkId::of(&number.to_le_bytes());
        let chunk = |number| keys::chunk(ClassId(0), &id(number));
        let shard = |number| keys::shards_on(NodeId(1), &id(number));
        let mut filter = KeyFilter::new(2 * 2000);
        for number in 0..1000 {
            filter.add(Table::Chunks, &chunk(number));
            filter.add(Table::Shards, &shard(1000 + number));
        }

        let has_chunk = |number: &u32| filter.may_have(Table::Chunks, &chunk(*number));
        let has_shard = |number: &u32| {
            let from = shard(*number);
            filter.may_have_between(Table::Shards, &from, &keys::after_prefix(&from))
        };
        assert_eq!((0..1000).filter(has_chunk).count(), 1000);
        assert_eq!((1000..2000).filter(has_shard).count(), 1000);
        assert!((2000..3000).filter(has_chunk).count() < 40);
        assert!((2000..3000).filter(has_shard).count() < 40);
    }
}
