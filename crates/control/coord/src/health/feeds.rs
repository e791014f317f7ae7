//! Collects the state of the feeds, and the lag of their readers.
//!
//! A *feed* is the ordered list of a bucket's changes. Its readers are webhooks, brokers, mirrors
//! and replication rules, and a *cursor* is the position of one reader. A *history* is a feed that
//! also keeps the replaced objects.

use admin_api::buckets::history::CursorInfo;
use domain::feed::replication::FailureQuery;
use domain::feed::{FeedRow, Now, Reader};
use domain::record::StorageError;
use domain::timestamp::rfc3339;
use health::facts::{FeedFacts, ReaderFacts};
use meta::feed::{self, NamedCursor};
use meta::{Tables, query};

/// Maximum number of readers in the status.
const MAX_LISTED: usize = 100;

/// Describes a cursor of `feed`. `wall_ms` is the current time.
pub(crate) fn info(
    tables: &dyn Tables,
    feed: &FeedRow,
    cursor: &NamedCursor,
    wall_ms: u64,
) -> Result<CursorInfo, StorageError> {
    let NamedCursor {
        bucket,
        reader,
        name,
        row,
    } = cursor;
    let cluster = query::cluster(tables)?;
    let (generation, ticks_ms) =
        cluster.map_or((0, 0), |cluster| (cluster.generation, cluster.ticks_ms));
    let oldest = row.after.max(feed.removed) + 1;
    let since_ms = if row.is_comparing {
        row.created_ms
    } else if oldest <= feed.newest {
        let time = feed::change(tables, bucket, feed, oldest)?.time;
        time.shown_ms(Now { wall_ms, ticks_ms })
    } else {
        wall_ms
    };
    let (mut failed, mut problem) = (None, row.problem.clone());
    if *reader == Reader::Replication {
        let state = feed::rule_state(tables, bucket, name, &FailureQuery::PageAfter(None))?;
        let example = state
            .failures
            .first()
            .map(|first| format!("{}: {}", first.key, first.reason));
        failed = Some(state.progress.failed_key_count + state.progress.unrecorded_failures);
        problem = state
            .blocker()
            .map(admin_api::advice::rule_blocker)
            .or(example);
    }
    Ok(CursorInfo {
        bucket: bucket.to_string(),
        kind: reader.name().into(),
        name: name.clone(),
        created_at: rfc3339(row.created_ms),
        waiting: feed.newest.saturating_sub(row.after),
        lag_seconds: wall_ms.saturating_sub(since_ms) / 1000,
        is_comparing: row.is_comparing,
        is_lost: row.is_lost(*reader, feed, generation),
        missed: row.missed,
        failed,
        problem,
    })
}

/// Returns all open feeds with their readers.
pub(crate) fn facts(tables: &dyn Tables, wall_ms: u64) -> Result<Vec<FeedFacts>, StorageError> {
    let mut feeds = Vec::new();
    for (bucket, row) in feed::all(tables)? {
        if row.is_closed {
            continue;
        }
        let mut readers = Vec::new();
        for cursor in feed::cursors(tables, Some(&bucket))? {
            readers.push(ReaderFacts {
                kind: cursor.reader,
                info: info(tables, &row, &cursor, wall_ms)?,
                missed_age_ms: wall_ms.saturating_sub(cursor.row.missed_ms),
                failure: failure_of_rule(tables, &cursor, wall_ms)?,
            });
        }
        feeds.push(FeedFacts {
            bucket: bucket.to_string(),
            row,
            readers,
        });
    }
    Ok(feeds)
}

/// Returns the readers that are furthest behind.
pub(crate) fn slowest_readers(feeds: &[FeedFacts]) -> Vec<CursorInfo> {
    let mut readers: Vec<_> = feeds
        .iter()
        .flat_map(|feed| &feed.readers)
        .filter(|reader| reader.kind != Reader::Snapshot)
        .map(|reader| &reader.info)
        .collect();
    readers.sort_by_key(|reader| {
        std::cmp::Reverse((reader.failed > Some(0), reader.lag_seconds, reader.waiting))
    });
    readers.into_iter().take(MAX_LISTED).cloned().collect()
}

/// Returns the error of a replication rule, and the number of seconds for which it has had one.
fn failure_of_rule(
    tables: &dyn Tables,
    cursor: &NamedCursor,
    wall_ms: u64,
) -> Result<Option<(String, u64)>, StorageError> {
    let (Reader::Replication, Some(error)) = (cursor.reader, &cursor.row.problem) else {
        return Ok(None);
    };
    let details = feed::rule_details(tables, &cursor.bucket)?;
    let since_ms = details
        .iter()
        .find(|(target, _)| *target == cursor.name)
        .and_then(|(_, details)| details.problem_since_ms);
    let seconds = since_ms.map_or(0, |since_ms| wall_ms.abs_diff(since_ms) / 1000);
    Ok(Some((error.clone(), seconds)))
}
