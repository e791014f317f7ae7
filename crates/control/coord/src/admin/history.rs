//! Lets operators inspect and change the history of a bucket.
//!
//! A bucket's *feed* is the ordered list of its changes, and a *cursor* is a position in that list.
//! A *history* is a feed that also keeps the replaced and deleted objects. A full history drops its
//! oldest changes, unless it is *strict*, in which case it refuses further writes.

use admin_api::AdminError;
use admin_api::buckets::history::{GivingUp, HistoryChange, HistoryReport};
use domain::BucketName;
use domain::feed::{Action, ChangeRow, FeedRow, MAX_CHANGES, Now, Reader, Rule};
use domain::timestamp::rfc3339;
use meta::{Command, Tables, feed, query};

use crate::core::Core;
use crate::health;

/// The longest history: a hundred years, in seconds.
const MAX_KEEP_SECONDS: u64 = 36_500 * 86_400;

/// Upper bound for the number of changes that a history may keep. Each change takes about as much
/// metadata as an object.
const MAX_LIMIT: u64 = 100_000_000;

/// Returns the names of the buckets that have a history.
pub(super) async fn buckets(core: &Core) -> Result<Vec<String>, AdminError> {
    let feeds = feed::all(&core.read().await?)?;
    let kept = feeds
        .iter()
        .filter(|(_, row)| !row.is_closed && row.rule.keeps_data);
    Ok(kept.map(|(name, _)| name.to_string()).collect())
}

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
        ticks_ms: query::cluster(&tables)?.map_or(0, |cluster| cluster.ticks_ms),
    };
    let cursors = feed::cursors(&tables, Some(bucket))?;
    let info = |cursor| health::feeds::info(&tables, &row, cursor, now.wall_ms);
    Ok(HistoryReport {
        has_feed: true,
        restorable_since: row
            .earliest
            .map(|earliest| rfc3339(earliest.time.shown_ms(now))),
        keep_seconds: row.rule.keep_ms / 1000,
        changes: row.changes(),
        max_changes: row.rule.max_changes,
        is_strict: row.rule.is_strict,
        kept_objects: row.kept_versions,
        kept_bytes: row.kept_bytes,
        max_bytes: row.safeguards.max_bytes,
        giving_up: giving_up(&tables, bucket, &row, now)?,
        cursors: cursors.iter().map(info).collect::<Result<_, _>>()?,
    })
}

fn giving_up(
    tables: &dyn Tables,
    bucket: &BucketName,
    row: &FeedRow,
    now: Now,
) -> Result<Option<GivingUp>, AdminError> {
    let grace = row
        .safeguards
        .grace
        .filter(|grace| now.ticks_ms < grace.until_ticks);
    let Some((grace, earliest)) = grace.zip(row.earliest) else {
        return Ok(None);
    };
    let last = feed::last_given_up(tables, bucket, row, grace.until_ticks)?;
    if last <= earliest.after {
        return Ok(None);
    }

    let mut objects = 0;
    let end = last.min(earliest.after + GivingUp::MAX_COUNTED);
    for after in (earliest.after..end).step_by(MAX_CHANGES) {
        let limit = MAX_CHANGES.min((end - after) as usize);
        let page = feed::changes(tables, (bucket, row.id), after, limit)?;
        objects += page
            .iter()
            .filter(|(_, change)| change.kept.is_some())
            .count() as u64;
    }

    let mut lost = feed::cursors(tables, Some(bucket))?;
    lost.retain(|cursor| cursor.reader == Reader::Snapshot && cursor.row.after < last);
    Ok(Some(GivingUp {
        in_seconds: (grace.until_ticks - now.ticks_ms) / 1000,
        changes: last - earliest.after,
        objects,
        up_to: rfc3339(feed::change(tables, bucket, row, last)?.time.shown_ms(now)),
        snapshots: lost.into_iter().map(|cursor| cursor.name).collect(),
    }))
}

/// Refuses a change with which a stolen access key could destroy what a strict history keeps.
pub(super) async fn protect_strict(
    core: &Core,
    bucket: &BucketName,
    change: &HistoryChange,
) -> Result<(), AdminError> {
    let row = feed::of_bucket(&core.read().await?, bucket)?;
    if row.is_some_and(|row| row.rule.is_strict && weakens(change, &row)) {
        return Err(AdminError::Refused(format!(
            "the history of {bucket} is strict, so this change needs the admin token: run the \
             command on a server, with `--client DATA-DIR/client.toml`"
        )));
    }
    Ok(())
}

fn weakens(change: &HistoryChange, row: &FeedRow) -> bool {
    match change {
        // Lowering the limits for changes and bytes destroys nothing, because a strict history
        // refuses writes at its limit.
        HistoryChange::Keep {
            seconds,
            is_strict,
            now,
            ..
        } => {
            let is_held = row.safeguards.grace.is_some() || !row.safeguards.holds.is_empty();
            seconds.is_some_and(|seconds| seconds < row.rule.keep_ms / 1000)
                || *is_strict == Some(false)
                || *now && is_held
        }
        HistoryChange::Off
        | HistoryChange::Forget { .. }
        | HistoryChange::RemoveSnapshot { .. } => true,
        HistoryChange::CreateSnapshot { .. }
        | HistoryChange::RemoveMirror { .. }
        | HistoryChange::Skip { .. } => false,
    }
}

/// Applies an operator's change to the history of a bucket.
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
            max_bytes,
            now,
        } => {
            let tables = core.read().await?;
            let known = feed::of_bucket(&tables, bucket)?.filter(|feed| feed.rule.keeps_data);
            let before = known.as_ref().map(|feed| feed.rule);
            let rule = rule(before, seconds, max_changes, is_strict)?;
            let max_bytes = max_bytes.or(known.and_then(|feed| feed.safeguards.max_bytes));
            let max_bytes = max_bytes.filter(|bytes| *bytes > 0);
            Action::Limit {
                rule,
                max_bytes,
                is_now: now,
            }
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
    let seconds = seconds.or(known.map(|rule| rule.keep_ms / 1000));
    let Some(seconds) = seconds.filter(|seconds| (1..=MAX_KEEP_SECONDS).contains(seconds)) else {
        let message = "specify how long the history lasts, from a second to a hundred years";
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

/// Removes all changes of one object key from the history. This reads the whole history, because
/// the history has no index by key.
async fn forget(core: &Core, bucket: &BucketName, key: &str) -> Result<(), AdminError> {
    let row = feed::of_bucket(&core.read().await?, bucket)?;
    let (id, mut after, end) = row.map_or(Default::default(), |feed| {
        (feed.id, feed.removed, feed.newest)
    });
    let mut has_found = false;
    while after < end {
        let page = feed::changes(&core.read().await?, (bucket, id), after, MAX_CHANGES)?;
        after = page.last().map_or(end, |(number, _)| *number);
        let of_key = page
            .iter()
            .filter(|(_, change)| change.key.as_bytes() == key.as_bytes());
        let tells = |row: &ChangeRow| {
            row.kept.is_some()
                || row
                    .before
                    .as_ref()
                    .is_some_and(|before| !before.etag.is_empty())
        };
        has_found |= of_key.clone().any(|(_, change)| tells(change));
        let numbers: Vec<u64> = of_key.map(|(number, _)| *number).collect();
        if !numbers.is_empty() {
            act(core, bucket, Action::Forget(id, numbers)).await?;
        }
        tokio::task::yield_now().await;
    }

    let missing = || {
        AdminError::NotFound(format!(
            "the history of {bucket} has no stored version of {key:?}"
        ))
    };
    has_found.then_some(()).ok_or_else(missing)
}

async fn act(core: &Core, bucket: &BucketName, action: Action) -> Result<(), AdminError> {
    let bucket = bucket.clone();
    core.decide(Command::SetFeed { bucket, action })
        .await
        .map(drop)
}
