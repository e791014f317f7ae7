//! A set of numbers that is stored as ranges.
//!
//! A busy store gets half a million restore points a year, and nearly all of them expire. Stored as
//! ranges, the numbers of the expired points take only one entry for each gap between two points
//! that stay.

use std::ops::Range;

use rangemap::RangeSet;
use serde::de::Error;
use serde::{Deserialize, Deserializer, Serialize};

/// Each range is stored as its first number and the number after its last.
///
/// [`RangeSet`] panics at an empty range. The numbers come from the files of a backup target, so
/// this type keeps such ranges away from it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NumberSet(#[serde(deserialize_with = "read_ranges")] RangeSet<u64>);

impl NumberSet {
    /// Returns the set of these single numbers.
    pub fn of(numbers: impl IntoIterator<Item = u64>) -> Self {
        numbers
            .into_iter()
            .map(|number| number..number.saturating_add(1))
            .collect()
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn contains(&self, number: u64) -> bool {
        self.0.contains(&number)
    }

    pub fn ranges(&self) -> impl Iterator<Item = Range<u64>> {
        self.0.iter().cloned()
    }

    /// Returns this set together with further ranges.
    pub fn with(&self, more: impl IntoIterator<Item = Range<u64>>) -> Self {
        self.ranges().chain(more).collect()
    }

    /// Returns the parts of `within` that are not in the set.
    pub fn gaps(&self, within: Range<u64>) -> Vec<Range<u64>> {
        self.0.gaps(&within).collect()
    }
}

impl FromIterator<Range<u64>> for NumberSet {
    fn from_iter<T: IntoIterator<Item = Range<u64>>>(ranges: T) -> Self {
        Self(
            ranges
                .into_iter()
                .filter(|range| !range.is_empty())
                .collect(),
        )
    }
}

fn read_ranges<'de, D: Deserializer<'de>>(deserializer: D) -> Result<RangeSet<u64>, D::Error> {
    let pairs = Vec::<(u64, u64)>::deserialize(deserializer)?;
    let checked = pairs.into_iter().map(|(start, end)| {
        if start < end {
            Ok(start..end)
        } else {
            Err(D::Error::custom(format!(
                "the range {start}..{end} is empty"
            )))
        }
    });
    checked.collect()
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
            let ranges = Vec::from_iter(set.ranges());
            assert!(ranges.windows(2).all(|pair| pair[0].end < pair[1].start));
            for (start, end) in [(4, 4), (8, 1), (5, 4)] {
                assert!(set.gaps(start..end).is_empty(), "{set:?}");
                assert_eq!(set.with(Some(start..end)), set);
            }
        }
    }

    #[test]
    fn set_is_stored_as_pairs() {
        let set = NumberSet::of([7, 1, 2]);
        let stored = "[[1,3],[7,8]]";
        assert_eq!(serde_json::to_string(&set).unwrap(), stored);
        assert_eq!(serde_json::from_str::<NumberSet>(stored).unwrap(), set);
    }

    #[test]
    fn damaged_set_is_an_error() {
        for stored in ["[[1,3],[5,5]]", "[[9,2]]"] {
            let error = serde_json::from_str::<NumberSet>(stored).unwrap_err();
            assert!(error.to_string().contains("is empty"), "{error}");
        }
    }
}
