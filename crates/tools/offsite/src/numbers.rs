//! A set of numbers that is stored as ranges.
//!
//! A busy store gets half a million restore points a year, and nearly all of them expire. Stored as
//! ranges, the numbers of the expired points take only one entry for each gap between two points
//! that stay.

use std::ops::Range;

use serde::{Deserialize, Serialize};

/// Sorted ranges that do not touch, each as its first number and the number after its last.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NumberSet(Vec<(u64, u64)>);

impl NumberSet {
    /// Returns the set of these single numbers.
    pub fn of(numbers: impl IntoIterator<Item = u64>) -> Self {
        numbers
            .into_iter()
            .map(|number| number..number + 1)
            .collect()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn contains(&self, number: u64) -> bool {
        let at = self.0.partition_point(|(_, end)| *end <= number);
        self.0.get(at).is_some_and(|(start, _)| *start <= number)
    }

    pub fn ranges(&self) -> impl Iterator<Item = Range<u64>> {
        self.0.iter().map(|(start, end)| *start..*end)
    }

    /// Returns this set together with further ranges.
    pub fn with(&self, more: impl IntoIterator<Item = Range<u64>>) -> Self {
        self.ranges().chain(more).collect()
    }

    /// Returns the parts of `within` that are not in the set.
    pub fn gaps(&self, within: Range<u64>) -> Vec<Range<u64>> {
        let mut gaps = Vec::new();
        let mut next = within.start;
        for range in self.ranges() {
            gaps.push(next..range.start.min(within.end));
            next = next.max(range.end);
        }
        gaps.push(next..within.end);
        gaps.retain(|gap| !gap.is_empty());
        gaps
    }
}

impl FromIterator<Range<u64>> for NumberSet {
    fn from_iter<T: IntoIterator<Item = Range<u64>>>(ranges: T) -> Self {
        let mut sorted = Vec::from_iter(ranges.into_iter().filter(|range| !range.is_empty()));
        sorted.sort_unstable_by_key(|range| range.start);
        let mut merged: Vec<(u64, u64)> = Vec::new();
        for range in sorted {
            match merged.last_mut() {
                Some((_, end)) if range.start <= *end => *end = range.end.max(*end),
                _ => merged.push((range.start, range.end)),
            }
        }
        Self(merged)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_behave_like_a_set() {
        for bits in 0..1_u64 << 10 {
            let has = |number: &u64| (bits >> number) & 1 == 1 || (3..6).contains(number);
            let singles = (0..10).rev().filter(|number| (bits >> number) & 1 == 1);
            let set = NumberSet::of(singles).with([3..6, 4..5]);
            assert!((0..12).all(|number| set.contains(number) == has(&number)));
            let absent = (1..8).filter(|number| !has(number));
            assert!(set.gaps(1..8).into_iter().flatten().eq(absent), "{set:?}");
            assert!(set.0.windows(2).all(|pair| pair[0].1 < pair[1].0));
        }
    }
}
