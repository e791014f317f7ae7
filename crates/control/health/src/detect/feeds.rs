//! Finds the readers of feeds that lag, and the histories that are at their limit in changes.
//!
//! A *feed* is the ordered list of a bucket's changes. Its readers are webhooks, brokers, mirrors
//! and replication rules. A *history* is a feed that also keeps the replaced objects.

use domain::feed::Reader;

use crate::facts::{FeedFacts, ReaderFacts};
use crate::problem::{Problem, ReaderFault};

/// Lag from which a reader causes a warning. It is longer than the failover of a gateway, so that a
/// failover causes none.
const BEHIND_SECONDS: u64 = 300;

/// Time for which the status warns after a reader has missed changes, in milliseconds.
const MISSED_FOR_MS: u64 = 86_400_000;

/// A warning begins at this share of the limit of a history, in percent.
const WARN_PERCENT: u64 = 90;

/// Maximum number of warnings of each kind.
const MAX_LISTED: usize = 100;

/// Returns the problems of all feeds. `is_paused` says whether a restore has paused their readers.
pub(super) fn all(feeds: &[FeedFacts], is_paused: bool) -> Vec<Problem> {
    let (mut full, mut behind) = (Vec::new(), Vec::new());
    for feed in feeds {
        full.extend(of_history(feed));
        for reader in &feed.readers {
            let list = match reader.kind {
                Reader::Snapshot => &mut full,
                _ => &mut behind,
            };
            list.extend(
                fault(reader, is_paused).map(|(fault, error)| Problem::Reader {
                    bucket: feed.bucket.clone(),
                    kind: reader.info.kind.clone(),
                    name: reader.info.name.clone(),
                    fault,
                    error,
                }),
            );
        }
    }
    full.truncate(MAX_LISTED);
    behind.truncate(MAX_LISTED);
    [full, behind].concat()
}

fn of_history(feed: &FeedFacts) -> Option<Problem> {
    let row = &feed.row;
    let changes = row
        .counted()
        .saturating_sub(row.earliest?.after.saturating_sub(row.removed));
    let max_changes = row.rule.max_changes;
    let is_near = changes.saturating_mul(100) >= max_changes.saturating_mul(WARN_PERCENT);
    is_near.then(|| Problem::HistoryNearMaxChanges {
        bucket: feed.bucket.clone(),
        changes,
        max_changes,
        is_strict: row.rule.is_strict,
    })
}

/// Returns what is wrong with a reader, and the error that explains it.
fn fault(reader: &ReaderFacts, is_paused: bool) -> Option<(ReaderFault, Option<String>)> {
    let info = &reader.info;
    if reader.kind == Reader::Snapshot {
        return info.is_lost.then_some((ReaderFault::SnapshotLost, None));
    }
    // Do not warn about a paused replication rule. Each restore invalidates its cursor, and the
    // rule compares all keys once it resumes.
    let is_lost = info.is_lost && !(is_paused && reader.kind == Reader::Replication);
    let fault = if is_lost {
        ReaderFault::PositionLost
    } else if info.lag_seconds >= BEHIND_SECONDS && info.is_comparing {
        ReaderFault::Comparing(info.lag_seconds / 60)
    } else if info.lag_seconds >= BEHIND_SECONDS {
        ReaderFault::Behind(info.lag_seconds / 60)
    } else if let Some(failed @ 1..) = info.failed {
        ReaderFault::NotCopied(failed)
    } else if reader.kind == Reader::Mirror && info.missed > 0 && info.problem.is_some() {
        ReaderFault::Incomplete
    } else if info.missed > 0 && reader.missed_age_ms < MISSED_FOR_MS {
        return Some((ReaderFault::Missed(info.missed), None));
    } else {
        // A rule without changes to send has no lag, so nothing else shows that its target is gone.
        let (error, seconds) = reader.failure.clone()?;
        let failing = (ReaderFault::Failing(seconds / 60), Some(error));
        return (seconds >= BEHIND_SECONDS).then_some(failing);
    };
    Some((fault, info.problem.clone()))
}
