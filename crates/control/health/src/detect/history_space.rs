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
    // Both estimates are too high in some stores, so the lower one counts. The first assumes that
    // histories and current objects share equally many chunks, which is wrong after a restore: the
    // restored objects use the chunks that the history keeps. The second counts all content beyond
    // the size of the current objects, which includes garbage and unfinished uploads.
    //
    // The totals do not say who shares a chunk. So content that current objects share with each
    // other, as forks do, hides as much of the histories, and delays the warning.
    let by_size = kept.saturating_mul(stored) / (kept + current).max(1);
    let by_content = unique.saturating_sub(current).saturating_mul(stored) / unique.max(1);
    (space.free_bytes).is_some_and(|free| by_size.min(by_content) > free)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warns_when_histories_take_more_than_is_free() {
        #[rustfmt::skip]
        let cases = [
            // case                     kept objects unique stored free  warns
            ("much room",               100, 100,    200,   600,   301,  false),
            ("three copies count",      100, 100,    200,   600,   299,  true),
            ("a small quota",           500, 1,      501,   501,   400,  true),
            ("objects fill the disks",  1,   999,    1000,  3000,  100,  false),
            ("equal content is shared", 900, 100,    100,   300,   1000, false),
            ("all was restored",        100, 100,    101,   303,   10,   false),
            ("half was restored",       200, 100,    200,   600,   301,  false),
            ("the other half counts",   200, 100,    200,   600,   299,  true),
            ("compressed to a third",   300, 300,    600,   600,   299,  true),
            ("garbage does not count",  1,   99,     1000,  3000,  100,  false),
        ];
        for (case, kept, logical_bytes, unique_bytes, stored_bytes, free, warns) in cases {
            let space = HistorySpace {
                logical_bytes,
                unique_bytes,
                stored_bytes,
                free_bytes: Some(free),
            };
            assert_eq!(fills_disks(kept, &space), warns, "{case}");
        }
    }
}
