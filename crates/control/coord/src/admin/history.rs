//! The history of a bucket and its named cursors, for operators.

use api::AdminError;
use api::history::{HistoryChange, HistoryReport};
use domain::BucketName;
use domain::feed::{Action, MAX_CHANGES, Now, Reader, Rule};
use domain::timestamp::rfc3339;
use meta::{Command, feed, query};

use crate::core::Core;
use crate::health;

/// The longest history: a hundred years, in seconds.
const MAX_KEEP_SECONDS: u64 = 36_500 * 86_400;

/// The highest limit. A change costs the coordinators about as much as an object.
const MAX_LIMIT: u64 = 100_000_000;

/// Returns the state of the feed of a bucket.
pub(super) async fn report(core: &Core, bucket: &BucketName) -> Result<HistoryReport, AdminError> {
    let tables = core.read().await?;
    if query::bucket(&tables, bucket)?.is_none() {
        return Err(AdminError::NotFound(format!("bucket {bucket} not found")));
    }
    let Some(row) = feed::of_bucket(&tables, bucket)? else {
        return Ok(HistoryReport::default());
    };

    let now = Now {
        wall_ms: core.clock.wall_ms(),
        ticks_ms: query::cluster(&tables)?.map_or(0, |it| it.ticks_ms),
    };
    let cursors = feed::cursors(&tables, Some(bucket))?;
    let info = |cursor| health::feeds::info(&tables, &row, cursor, now.wall_ms);
    Ok(HistoryReport {
        has_feed: true,
        restorable_since: row.earliest.map(|it| rfc3339(it.time.shown_ms(now))),
        keep_seconds: row.rule.keep_ms / 1000,
        changes: row.changes(),
        max_changes: row.rule.max_changes,
        is_strict: row.rule.is_strict,
        kept_objects: row.kept_versions,
        kept_bytes: row.kept_bytes,
        cursors: cursors.iter().map(info).collect::<Result<_, _>>()?,
    })
}

/// Makes a change.
pub(super) async fn change(
    core: &Core,
    bucket: &BucketName,
    change: &HistoryChange,
) -> Result<(), AdminError> {
    let action = match change.clone() {
        HistoryChange::Keep {
            seconds,
            max_changes,
            is_strict,
        } => {
            let known = feed::of_bucket(&core.read().await?, bucket)?;
            let known = known.map(|it| it.rule).filter(|it| it.keeps_data);
            Action::Keep(rule(known, seconds, max_changes, is_strict)?)
        }
        HistoryChange::Off => Action::Off,
        HistoryChange::Forget { key } => return forget(core, bucket, &key).await,
        HistoryChange::CreateSnapshot { name } => Action::Snapshot(name),
        HistoryChange::RemoveSnapshot { name } => Action::Remove(Reader::Snapshot, name),
        HistoryChange::RemoveMirror { name } => Action::Remove(Reader::Mirror, name),
        HistoryChange::Skip { target, all } => Action::Skip(target, all),
    };
    act(core, bucket, action).await
}

fn rule(
    known: Option<Rule>,
    seconds: Option<u64>,
    max_changes: Option<u64>,
    is_strict: Option<bool>,
) -> Result<Rule, AdminError> {
    let seconds = seconds.or(known.map(|it| it.keep_ms / 1000));
    let Some(seconds) = seconds.filter(|it| (1..=MAX_KEEP_SECONDS).contains(it)) else {
        let message = "name how long the history lasts, from a second to a hundred years";
        return Err(AdminError::Invalid(message.into()));
    };
    let known = known.unwrap_or_default();
    let max_changes = max_changes.unwrap_or(known.max_changes);
    if !(1..=MAX_LIMIT).contains(&max_changes) {
        let message = format!("the limit of a history is 1 to {MAX_LIMIT} changes");
        return Err(AdminError::Invalid(message));
    }
    Ok(Rule {
        keep_ms: seconds * 1000,
        keeps_data: true,
        max_changes,
        is_strict: is_strict.unwrap_or(known.is_strict),
    })
}

/// Reads the whole history, because it has no index by key.
async fn forget(core: &Core, bucket: &BucketName, key: &str) -> Result<(), AdminError> {
    let row = feed::of_bucket(&core.read().await?, bucket)?;
    let (id, mut after, end) = row.map_or(Default::default(), |it| (it.id, it.released, it.newest));
    let mut has_found = false;
    while after < end {
        let page = feed::changes(&core.read().await?, (bucket, id), after, MAX_CHANGES)?;
        after = page.last().map_or(end, |(number, _)| *number);
        let of_key = page
            .iter()
            .filter(|(_, it)| it.kept.is_some() && it.key.as_bytes() == key.as_bytes());
        let numbers: Vec<u64> = of_key.map(|(number, _)| *number).collect();
        if !numbers.is_empty() {
            has_found = true;
            act(core, bucket, Action::Forget(id, numbers)).await?;
        }
        tokio::task::yield_now().await;
    }

    let missing =
        || AdminError::NotFound(format!("the history of {bucket} keeps nothing of {key:?}"));
    has_found.then_some(()).ok_or_else(missing)
}

async fn act(core: &Core, bucket: &BucketName, action: Action) -> Result<(), AdminError> {
    let bucket = bucket.clone();
    core.decide(Command::SetFeed { bucket, action })
        .await
        .map(drop)
}
