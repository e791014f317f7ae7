//! Reports the lag of the readers of feeds, and the histories that are at their limit.
//!
//! A *feed* is the ordered list of a bucket's changes. Its readers are webhooks, brokers, mirrors
//! and replication rules, and a *cursor* is the position of one reader. A *history* is a feed that
//! also keeps the replaced objects.

use admin_api::buckets::history::CursorInfo;
use admin_api::status::warning::{Warning, WarningCode};
use domain::feed::replication::FailureQuery;
use domain::feed::{FeedRow, Now, Reader};
use domain::record::StorageError;
use domain::timestamp::rfc3339;
use meta::feed::{self, NamedCursor};
use meta::{Tables, query};

/// Lag from which a reader causes a warning. It is longer than the failover of a gateway, so that a
/// failover causes none.
const BEHIND_SECONDS: u64 = 300;

/// Time for which the status warns after a reader has missed changes, in milliseconds.
const MISSED_FOR_MS: u64 = 86_400_000;

/// A warning begins at this share of the limit of a history, in percent.
const WARN_PERCENT: u64 = 90;

/// Maximum number of readers in the status, and of warnings of each kind.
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

/// Returns the readers that are furthest behind, and the warnings about all feeds.
pub(crate) fn report(
    tables: &dyn Tables,
    wall_ms: u64,
) -> Result<(Vec<CursorInfo>, Vec<Warning>), StorageError> {
    let (mut readers, mut full, mut behind) = (Vec::new(), Vec::new(), Vec::new());
    let is_paused = meta::offsite::row(tables)?.is_paused;
    for (bucket, feed) in feed::all(tables)?.iter().filter(|entry| !entry.1.is_closed) {
        let warning = |code, text: String| Warning::new(code, bucket, text);
        let about_limit =
            of_history(feed).map(|problem| format!("the history of bucket {bucket} {problem}"));
        full.extend(about_limit.map(|text| warning(WarningCode::HistoryFull, text)));

        for cursor in feed::cursors(tables, Some(bucket))? {
            let info = info(tables, feed, &cursor, wall_ms)?;
            let text =
                |what: &str| format!("the {} {} of bucket {bucket} {what}", info.kind, info.name);
            if cursor.reader == Reader::Snapshot {
                let lost = text(
                    "is lost, because the history was full: remove it with `kvfs snapshot remove`",
                );
                full.extend(
                    info.is_lost
                        .then(|| warning(WarningCode::HistoryFull, lost)),
                );
                continue;
            }
            let has_missed = wall_ms.saturating_sub(cursor.row.missed_ms) < MISSED_FOR_MS;
            // Do not warn about a paused replication rule. Each restore invalidates its cursor, and
            // the rule compares all keys once it resumes.
            let is_lost = info.is_lost && !(is_paused && cursor.reader == Reader::Replication);
            let mut problem = of_reader(&info, is_lost, has_missed && info.missed > 0);
            if problem.is_none() && cursor.reader == Reader::Replication {
                problem = lasting_problem(tables, &cursor, wall_ms)?;
            }
            behind
                .extend(problem.map(|problem| warning(WarningCode::ReaderBehind, text(&problem))));
            readers.push(info);
        }
    }

    readers.sort_by_key(|reader| {
        std::cmp::Reverse((reader.failed > Some(0), reader.lag_seconds, reader.waiting))
    });
    readers.truncate(MAX_LISTED);
    full.truncate(MAX_LISTED);
    behind.truncate(MAX_LISTED);
    Ok((readers, [full, behind].concat()))
}

/// Describes a problem that a replication rule has had for a while. A rule without changes to send
/// has no lag, so nothing else would show that its target is gone.
fn lasting_problem(
    tables: &dyn Tables,
    cursor: &NamedCursor,
    wall_ms: u64,
) -> Result<Option<String>, StorageError> {
    let Some(problem) = &cursor.row.problem else {
        return Ok(None);
    };
    let details = feed::rule_details(tables, &cursor.bucket)?;
    let since_ms = details
        .iter()
        .find(|(target, _)| *target == cursor.name)
        .and_then(|(_, details)| details.problem_since_ms);
    let seconds = since_ms.map_or(0, |since_ms| wall_ms.abs_diff(since_ms) / 1000);
    Ok((seconds >= BEHIND_SECONDS)
        .then(|| format!("has failed for {} min: {problem}", seconds / 60)))
}

fn of_history(feed: &FeedRow) -> Option<String> {
    let changes = feed
        .counted()
        .saturating_sub(feed.earliest?.after.saturating_sub(feed.removed));
    let most = feed.rule.max_changes;
    let then = if feed.rule.is_strict {
        "refuses changes"
    } else {
        "loses its oldest ones"
    };
    let is_near = changes.saturating_mul(100) >= most.saturating_mul(WARN_PERCENT);
    is_near.then(|| format!(
        "has {changes} changes, and {then} at {most}: raise its --max-changes with `kvfs bucket \
         history`"))
}

fn of_reader(info: &CursorInfo, is_lost: bool, has_missed: bool) -> Option<String> {
    let cause = info
        .problem
        .as_ref()
        .map_or(String::new(), |problem| format!(": {problem}"));
    if is_lost {
        Some(format!("has lost its place in the feed{cause}"))
    } else if info.lag_seconds >= BEHIND_SECONDS {
        let state = if info.is_comparing {
            "has compared for"
        } else {
            "is behind by"
        };
        Some(format!("{state} {} min{cause}", info.lag_seconds / 60))
    } else if let Some(failed @ 1..) = info.failed {
        Some(format!("could not copy {failed} of its objects{cause}"))
    } else if info.kind == Reader::Mirror.name() && info.missed > 0 && info.problem.is_some() {
        Some(format!("is incomplete{cause}"))
    } else {
        has_missed.then(|| format!("has left out {} changes", info.missed))
    }
}
