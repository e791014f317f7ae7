//! A set of shards of a stripe, stored as a bit set of four words.
#![forbid(unsafe_code)]

use std::fmt;

/// A set of shards, identified by their index. Data shards come first, then parity shards, counted
/// from 0.
///
/// ```
/// use erasure::ShardSet;
///
/// let lost = ShardSet::from_iter([5, 1]);
/// assert_eq!(lost.iter().collect::<Vec<_>>(), [1, 5]);
/// assert_eq!(ShardSet::all(6).without(lost).len(), 4);
/// ```
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct ShardSet([u64; 4]);

impl ShardSet {
    /// Returns the set of the first `shards` shards. There are at most 256.
    pub fn all(shards: usize) -> Self {
        Self(std::array::from_fn(|word| {
            let bits = shards.saturating_sub(64 * word).min(64);
            ((1_u128 << bits) - 1) as u64
        }))
    }

    /// Adds shard `index`.
    pub fn insert(&mut self, index: u8) {
        self.0[usize::from(index) / 64] |= 1 << (index % 64);
    }

    /// Returns whether the set contains shard `index`.
    pub fn contains(self, index: u8) -> bool {
        self.0[usize::from(index) / 64] >> (index % 64) & 1 == 1
    }

    /// Returns the number of shards in the set.
    pub fn len(self) -> usize {
        self.0.iter().map(|word| word.count_ones() as usize).sum()
    }

    /// Returns whether the set is empty.
    pub fn is_empty(self) -> bool {
        self == Self::default()
    }

    /// Returns the shards that are not in `others`.
    pub fn without(self, others: Self) -> Self {
        Self(std::array::from_fn(|i| self.0[i] & !others.0[i]))
    }

    /// Returns the indexes in ascending order.
    pub fn iter(mut self) -> impl Iterator<Item = u8> {
        // Jump to the next set bit instead of testing all 256, because this runs several times for
        // each stripe.
        std::iter::from_fn(move || {
            let word = self.0.iter().position(|&bits| bits != 0)?;
            let bit = self.0[word].trailing_zeros();
            self.0[word] &= self.0[word] - 1;
            Some(64 * word as u8 + bit as u8)
        })
    }
}

impl FromIterator<u8> for ShardSet {
    fn from_iter<I: IntoIterator<Item = u8>>(indexes: I) -> Self {
        let mut set = Self::default();
        indexes.into_iter().for_each(|index| set.insert(index));
        set
    }
}

impl fmt::Debug for ShardSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_set().entries(self.iter()).finish()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn set_contains_inserted_shards() {
        for index in 0..=u8::MAX {
            let set = ShardSet::from_iter([index]);
            assert_eq!(
                (
                    set.len(),
                    set.contains(index),
                    set.iter().collect::<Vec<_>>()
                ),
                (1, true, vec![index])
            );
            assert!(set.without(set).is_empty());
            assert_eq!(ShardSet::all(256).without(set).len(), 255);
        }

        for shards in 0..=256 {
            let expected: Vec<_> = (0..=u8::MAX).take(shards).collect();
            assert_eq!(ShardSet::all(shards).iter().collect::<Vec<_>>(), expected);
        }

        assert_eq!(ShardSet::all(3), ShardSet::from_iter([2, 0, 1, 1]));
        assert_eq!(format!("{:?}", ShardSet::from_iter([200, 64])), "{64, 200}");
    }
}
