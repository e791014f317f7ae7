//! A sorted map from chunk ids to small values that needs little memory.
//!
//! A node has an entry in memory for each of its small chunks. A hash table keeps up to half of its
//! space free, and a `BTreeMap` a third. Chunk ids are hashes, and so evenly distributed. The first
//! bytes of an id therefore give the position of its entry, up to a few dozen: a *block*. A block
//! is a sorted array with little free space. When the blocks become too long, each is divided into
//! two.

use domain::ChunkId;

/// The average number of entries in a block at which the blocks are divided.
const FULL: usize = 64;

/// The number of free places that a full block gets.
const SPARE: usize = 8;

type Entry<V> = (ChunkId, V);

/// A sorted map from chunk ids to values.
#[derive(Debug)]
pub(crate) struct IdMap<V> {
    /// The entries by the first byte of their ids. So only a small part is divided at a time.
    buckets: Vec<Bucket<V>>,
    length: usize,
}

#[derive(Clone, Debug)]
struct Bucket<V> {
    /// All entries in order, in blocks that cover equal ranges of ids.
    blocks: Vec<Vec<Entry<V>>>,
    length: usize,
}

impl<V: Copy> Default for IdMap<V> {
    fn default() -> Self {
        let empty = Bucket {
            blocks: vec![Vec::new()],
            length: 0,
        };
        Self {
            buckets: vec![empty; 256],
            length: 0,
        }
    }
}

impl<V: Copy + PartialEq> PartialEq for IdMap<V> {
    fn eq(&self, other: &Self) -> bool {
        self.length == other.length
            && (0..=255).all(|first| self.bucket(first).eq(other.bucket(first)))
    }
}

impl<V: Copy> IdMap<V> {
    /// Returns the number of entries.
    pub fn len(&self) -> usize {
        self.length
    }

    /// Returns the value of `id`.
    pub fn get(&self, id: &ChunkId) -> Option<V> {
        let bucket = &self.buckets[first_byte(id)];
        let block = &bucket.blocks[block_of(id, bucket.blocks.len())];
        let at = position(block, id).ok()?;
        Some(block[at].1)
    }

    /// Sets the value of `id`. Returns the earlier one.
    pub fn insert(&mut self, id: ChunkId, value: V) -> Option<V> {
        let bucket = &mut self.buckets[first_byte(&id)];
        let count = bucket.blocks.len();
        let block = &mut bucket.blocks[block_of(&id, count)];
        let at = match position(block, &id) {
            Ok(at) => return Some(std::mem::replace(&mut block[at].1, value)),
            Err(at) => at,
        };

        if block.len() == block.capacity() {
            block.reserve_exact(SPARE);
        }
        block.insert(at, (id, value));
        self.length += 1;
        bucket.length += 1;
        if bucket.length > FULL * count {
            bucket.divide();
        }
        None
    }

    /// Removes `id`. Returns its value.
    pub fn remove(&mut self, id: &ChunkId) -> Option<V> {
        let bucket = &mut self.buckets[first_byte(id)];
        let count = bucket.blocks.len();
        let block = &mut bucket.blocks[block_of(id, count)];
        let (_, value) = block.remove(position(block, id).ok()?);
        if block.capacity() > block.len() + 2 * SPARE {
            block.shrink_to(block.len() + SPARE);
        }
        self.length -= 1;
        bucket.length -= 1;
        Some(value)
    }

    /// Returns the entries whose ids begin with `first`, in order.
    pub fn bucket(&self, first: u8) -> impl Iterator<Item = &Entry<V>> {
        self.buckets[usize::from(first)].blocks.iter().flatten()
    }

    /// Returns the ids after `after`, in order.
    pub fn ids_after(&self, after: Option<ChunkId>) -> impl Iterator<Item = ChunkId> {
        let first = after.map_or(0, |id| id.as_bytes()[0]);
        let entries = (first..=255).flat_map(|first| self.bucket(first));
        let ids = entries.map(|(id, _)| *id);
        ids.skip_while(move |id| Some(*id) <= after)
    }
}

impl<V> Bucket<V> {
    /// Divides each block into two.
    fn divide(&mut self) {
        let count = 2 * self.blocks.len();
        let blocks = std::mem::replace(&mut self.blocks, Vec::with_capacity(count));
        for (index, mut lower) in blocks.into_iter().enumerate() {
            let middle = lower.partition_point(|(id, _)| block_of(id, count) == 2 * index);
            let upper = lower.split_off(middle);
            lower.shrink_to_fit();
            self.blocks.extend([lower, upper]);
        }
    }
}

fn first_byte(id: &ChunkId) -> usize {
    id.as_bytes()[0].into()
}

/// Returns which of `count` blocks contains `id`, by the four bytes after the first.
fn block_of(id: &ChunkId, count: usize) -> usize {
    let [_, a, b, c, d, ..] = *id.as_bytes();
    let prefix = u64::from(u32::from_be_bytes([a, b, c, d]));
    ((prefix * count as u64) >> 32) as usize
}

/// Returns the position of `id` in a block, or else the one at which it belongs.
fn position<V>(block: &[Entry<V>], id: &ChunkId) -> Result<usize, usize> {
    block.binary_search_by(|(other, _)| other.cmp(id))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use proptest::prelude::*;

    use super::*;

    /// Returns one of many ids with few different first bytes. So blocks are divided early.
    fn id(number: u16) -> ChunkId {
        let mut bytes = *ChunkId::of(&number.to_le_bytes()).as_bytes();
        bytes[0] &= 0x81;
        ChunkId::from_bytes(bytes)
    }

    proptest! {
        #[test]
        fn equals_a_map_of_the_standard_library(
            changes in proptest::collection::vec((any::<u16>(), any::<Option<u32>>()), 0..3000),
            after in any::<Option<u16>>(),
        ) {
            let (mut map, mut model) = (IdMap::default(), BTreeMap::new());
            for (number, value) in changes {
                // Few enough ids that some are removed and replaced.
                let id = id(number % 2000);
                match value {
                    Some(value) => prop_assert_eq!(map.insert(id, value), model.insert(id, value)),
                    None => prop_assert_eq!(map.remove(&id), model.remove(&id)),
                }
                prop_assert_eq!(map.get(&id), model.get(&id).copied());
            }

            prop_assert_eq!(map.len(), model.len());
            let entries: Vec<_> = (0..=255).flat_map(|first| map.bucket(first)).copied().collect();
            prop_assert_eq!(entries, model.clone().into_iter().collect::<Vec<_>>());
            let after = after.map(id);
            let rest: Vec<_> = model.into_keys().filter(|id| Some(*id) > after).collect();
            prop_assert_eq!(map.ids_after(after).collect::<Vec<_>>(), rest);
        }
    }

    #[test]
    fn has_little_free_space() {
        let mut map = IdMap::default();
        for number in 0..200_000_u32 {
            map.insert(ChunkId::of(&number.to_le_bytes()), [0_u32; 3]);
        }

        let blocks = map.buckets.iter().flat_map(|bucket| &bucket.blocks);
        let (count, places) = blocks.fold((0, 0), |(count, places), block| {
            (count + 1, places + block.capacity())
        });
        let bytes = places * size_of::<Entry<[u32; 3]>>() + count * size_of::<Vec<u8>>();
        assert!(
            bytes < 54 * map.len(),
            "{} bytes for each entry",
            bytes / map.len()
        );
    }
}
