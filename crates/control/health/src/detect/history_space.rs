//! Warns before a bucket's history, which keeps its replaced and deleted objects, reaches its limit
//! in bytes or fills the disks. Quotas do not apply to a history.

use std::cmp::Reverse;

use crate::facts::{FeedFacts, HistorySpace};
use crate::problem::Problem;

/// Maximum number of warnings. They name the largest histories.
const MAX_LISTED: usize = 10;

/// Returns the problems with the space of all histories.
pub(super) fn all(feeds: &[FeedFacts], space: &HistorySpace) -> Vec<Problem> {
    let keeps_data = |feed: &&FeedFacts| feed.row.rule.keeps_data && feed.row.kept_bytes > 0;
    let mut histories = Vec::from_iter(feeds.iter().filter(keeps_data));
    histories.sort_by_key(|feed| Reverse(feed.row.kept_bytes));
    let kept = histories.iter().map(|feed| u128::from(feed.row.kept_bytes));
    let is_short = fills_disks(kept.sum(), space);

    let problems = histories.into_iter().filter_map(|feed| {
        let (bucket, kept_bytes) = (feed.bucket.clone(), feed.row.kept_bytes);
        match feed.row.safeguards.max_bytes {
            Some(max_bytes) if kept_bytes >= max_bytes - max_bytes / 10 => {
                Some(Problem::HistoryNearMaxBytes {
                    bucket,
                    kept_bytes,
                    max_bytes,
                })
            }
            // Warn even if the history has a limit, because restores can exceed the limit, and the
            // limit can exceed the disks.
            _ => is_short.then_some(Problem::HistoryFillsDisks { bucket, kept_bytes }),
        }
    });
    problems.take(MAX_LISTED).collect()
}

/// Returns whether histories that keep these bytes take more space on the disks than is still free.
fn fills_disks(kept: u128, space: &HistorySpace) -> bool {
    let current = u128::from(space.logical_bytes);
    let (unique, stored) = (space.unique_bytes, u128::from(space.stored_bytes));
    // The totals do not say who shares a chunk, so the content that only histories keep is an
    // estimate. Usually it is all content beyond the size of the current objects. If these share
    // content with each other, as forks do, their size says nothing. A restore then still cannot
    // have brought back more than its bucket holds.
    let only_kept = unique
        .checked_sub(current)
        .unwrap_or(space.excess_bytes.min(unique));
    let by_content = only_kept.saturating_mul(stored) / unique.max(1);
    // That estimate includes garbage and unfinished uploads. So it is limited to the share that the
    // histories would have if they shared nothing with current objects.
    let by_size = kept.saturating_mul(stored) / (kept + current).max(1);
    (space.free_bytes).is_some_and(|free| by_size.min(by_content) > free)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warns_when_histories_take_more_than_is_free() {
        #[rustfmt::skip]
        let cases = [
            // case                     kept excess objects unique stored free  warns
            ("much room",               100, 0,     100,    200,   600,   301,  false),
            ("three copies count",      100, 0,     100,    200,   600,   299,  true),
            ("a small quota",           500, 499,   1,      501,   501,   400,  true),
            ("objects fill the disks",  1,   0,     999,    1000,  3000,  100,  false),
            ("equal content is shared", 900, 800,   100,    100,   300,   10,   false),
            ("all was restored",        100, 0,     100,    101,   303,   10,   false),
            ("half was restored",       200, 100,   100,    200,   600,   301,  false),
            ("the other half counts",   200, 100,   100,    200,   600,   299,  true),
            ("compressed to a third",   300, 0,     300,    600,   600,   299,  true),
            ("garbage does not count",  1,   0,     99,     1000,  3000,  100,  false),
            ("copies in other buckets", 100, 100,   120,    105,   210,   58,   true),
            ("restored, and forked",    100, 0,     200,    101,   303,   10,   false),
        ];
        for (case, kept, excess_bytes, logical_bytes, unique_bytes, stored_bytes, free, warns) in
            cases
        {
            let space = HistorySpace {
                excess_bytes,
                logical_bytes,
                unique_bytes,
                stored_bytes,
                free_bytes: Some(free),
            };
            assert_eq!(fills_disks(kept, &space), warns, "{case}");
        }
    }
}
