//! Groups deletes and overwrites into series, so that one mistake is taken back as a whole.

use s3_wire::plans::restore::Series;
use serde::{Deserialize, Serialize};

/// The longest pause within a series. It is a guess that allows for a client's retries.
pub(super) const MAX_PAUSE_MS: u64 = 60_000;

/// Maximum number of series that a scan remembers. They span more than a day, so a series is only
/// cut short if it is longer, and its keys were changed in no particular order.
const MAX_SERIES: usize = 2000;

/// The newest series, the newest first. Their changes can be added in any order.
#[derive(Default, Serialize, Deserialize)]
pub(super) struct Recent(pub Vec<Series>);

impl Recent {
    pub fn add(&mut self, time_ms: u64, is_delete: bool) {
        let mut joined = Series {
            first_ms: time_ms,
            last_ms: time_ms,
            deleted: is_delete.into(),
            replaced: (!is_delete).into(),
        };
        let all = &mut self.0;
        let at = all.partition_point(|later| later.first_ms.saturating_sub(time_ms) > MAX_PAUSE_MS);
        let is_near = |series: &Series| time_ms.saturating_sub(series.last_ms) <= MAX_PAUSE_MS;
        while all.get(at).is_some_and(is_near) {
            let near = all.remove(at);
            joined.first_ms = joined.first_ms.min(near.first_ms);
            joined.last_ms = joined.last_ms.max(near.last_ms);
            joined.deleted = joined.deleted.saturating_add(near.deleted);
            joined.replaced = joined.replaced.saturating_add(near.replaced);
        }
        all.insert(at, joined);
        all.truncate(MAX_SERIES);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_long_pause_separates_two_series() {
        for seconds in [[0, 61, 121, 181], [61, 0, 181, 121], [181, 121, 61, 0]] {
            let mut recent = Recent::default();
            for second in seconds {
                recent.add(second * 1000, true);
            }
            let found = recent
                .0
                .iter()
                .map(|series| (series.first_ms, series.deleted));
            assert_eq!(Vec::from_iter(found), [(61_000, 3), (0, 1)], "{seconds:?}");
        }
    }
}
