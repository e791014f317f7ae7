//! `GET /BUCKET?changes` reads the *feed*, the ordered list of the changes to a bucket's objects.
//! `PUT` moves the cursor that the store keeps in that feed for a *mirror*, a client that copies
//! the bucket to another store.

use std::time::Duration;

use axum::http::StatusCode;
use axum::response::Response;
use domain::feed::{
    Cursor, Listed, MAX_CHANGES, MirrorStep, Page, PageQuery, Reader, Start, Summary,
};
use domain::id::hex;
use domain::timestamp::{parse_rfc3339_ms, rfc3339};
use s3_wire::changes::{ChangeJson, ChangesPage, MirrorCursor, ObjectJson};
use s3_wire::error::{Code, Result, S3Error};
use tokio::time::Instant;

use crate::model::Bucket;
use crate::service::context::RequestContext;
use crate::service::{empty, json};

/// The permission to read the feed. The feed reveals the same as a list of versions, so it needs
/// the same permission.
pub(in crate::service) const READ: &str = "s3:ListBucketVersions";

/// The permission to switch the feed on.
pub(in crate::service) const CONFIGURE: &str = "s3:PutBucketNotification";

/// Polling interval of a long poll.
pub(in crate::service) const LOOK_EVERY: Duration = Duration::from_millis(200);

/// Maximum wait, in seconds.
const MAX_WAIT: usize = 30;

pub(in crate::service) async fn list(call: &RequestContext<'_>) -> Result<Response> {
    let bucket = call.bucket(READ, None).await?;
    let wait = call.number("wait")?.unwrap_or(0);
    if wait > MAX_WAIT {
        return Err(invalid(format!("wait is at most {MAX_WAIT} seconds.")));
    }
    let mut query = PageQuery {
        start: start(call)?,
        prefix: call.parameter("prefix").unwrap_or_default().into(),
        limit: MAX_CHANGES,
        is_for_restore: call.asks_for("history"),
    };
    let mut page = first_page(call, &bucket, &query).await?;

    let mut begins_at = None;
    if let (Start::Time(since_ms), 0) = (&query.start, page.start.after) {
        let began_ms = call.store().feed_began(call.bucket_name()?).await?;
        begins_at = (*since_ms < began_ms).then(|| rfc3339(began_ms));
    }

    let is_idle = |page: &Page| page.changes.is_empty() && page.end.after == page.newest;
    if wait > 0 && is_idle(&page) {
        let _place = call.watcher()?;
        let (start, deadline) = (
            page.start,
            Instant::now() + Duration::from_secs(wait as u64),
        );
        while is_idle(&page) && Instant::now() < deadline {
            tokio::time::sleep(LOOK_EVERY).await;
            query.start = Start::After(page.end);
            page = call.store().changes(call.bucket_name()?, &query).await?;
        }
        page.start = start;
        // The caller may have lost the permission in the meantime.
        call.signer
            .as_ref()
            .map_or(Ok(()), |signer| signer.check_still_valid())?;
        call.bucket(READ, None).await?;
    }
    let authors = call.authors_of_changes(&page).await?;
    let mut page = shown(page);
    for (change, author) in page.changes.iter_mut().zip(authors) {
        change.author = author;
    }
    json(&ChangesPage { begins_at, ..page })
}

/// Returns a page. Switches the feed on if it is missing, and the caller may do so.
pub(in crate::service) async fn first_page(
    call: &RequestContext<'_>,
    bucket: &Bucket,
    query: &PageQuery,
) -> Result<Page> {
    let store = call.store();
    let name = call.bucket_name()?;
    let could_begin = !query.is_for_restore && matches!(query.start, Start::Last(_));
    match store.changes(name, query).await {
        Err(error) if error.code == Code::NoSuchFeed && could_begin => open(call, bucket).await?,
        page => return page,
    }
    store.changes(name, query).await
}

async fn open(call: &RequestContext<'_>, bucket: &Bucket) -> Result<()> {
    if !call.is_authorized(bucket, CONFIGURE, None, call.target()?) {
        let message = format!(
            "The bucket has no change feed, and switching it on needs the permission {CONFIGURE}. \
             Its owner can do that with `kvfs watch BUCKET --no-follow`."
        );
        return Err(S3Error::new(Code::NoSuchFeed, message));
    }
    call.store()
        .open_feed(call.bucket_name()?, bucket.changed_at)
        .await
}

fn start(call: &RequestContext<'_>) -> Result<Start> {
    let named =
        ["after", "since", "snapshot", "last"].map(|name| Some((name, call.parameter(name)?)));
    match named.into_iter().flatten().collect::<Vec<_>>()[..] {
        [] => Ok(Start::Last(0)),
        [("after", text)] => cursor(text).map(Start::After),
        [("since", text)] => {
            let ms = parse_rfc3339_ms(text).map(|ms| Start::Time(ms.max(0) as u64));
            ms.ok_or_else(|| invalid("since: expected a time such as 2026-12-24T14:00:00Z.".into()))
        }
        [("snapshot", name)] => Ok(Start::Named(Reader::Snapshot, name.into())),
        [_] => Ok(Start::Last(call.number("last")?.unwrap_or(0) as u64)),
        _ => Err(invalid(
            "Name only one of after, since, snapshot and last.".into(),
        )),
    }
}

pub(in crate::service) fn cursor(text: &str) -> Result<Cursor> {
    text.parse()
        .map_err(|why| invalid(format!("Invalid cursor: {why}.")))
}

fn shown(page: Page) -> ChangesPage {
    let place = |after| {
        Cursor {
            after,
            ..page.start
        }
        .to_string()
    };
    let object = |summary: Summary| ObjectJson {
        state: format!("{:x}", summary.state.0),
        size: summary.size,
        etag: summary.etag,
    };
    let change = |listed: Listed| {
        let (row, key) = (&listed.row, listed.row.key.as_bytes());
        ChangeJson {
            cursor: place(listed.number),
            time: rfc3339(listed.time_ms),
            kind: row.kind.name().into(),
            key: String::from_utf8_lossy(key).into(),
            key_hex: std::str::from_utf8(key).is_err().then(|| hex(key)),
            version: row.version.map(|version| version.to_string()),
            before: row.before.clone().map(object),
            after: row.after.clone().map(object),
            is_kept: listed.is_kept,
            restored: row.restored.map(|position| format!("{:x}", position.0)),
            author: None,
        }
    };
    ChangesPage {
        start: page.start.to_string(),
        cursor: page.end.to_string(),
        end: place(page.newest),
        more: page.end.after < page.newest,
        now: rfc3339(page.now_ms),
        begins_at: None,
        restorable_since: page.earliest_ms.map(rfc3339),
        changes: page.changes.into_iter().map(change).collect(),
    }
}

/// Moves or removes the cursor of a mirror. A cursor keeps the feed from dropping unread changes,
/// and the number of cursors is limited. So another account needs `CONFIGURE` for a cursor, even if
/// it may list the bucket.
pub(in crate::service) async fn mirror(call: &RequestContext<'_>) -> Result<Response> {
    let bucket = call.bucket(READ, None).await?;
    let account = call.caller.account().ok_or(Code::AccessDenied)?;
    if account != bucket.acl.owner && !call.is_authorized(&bucket, CONFIGURE, None, call.target()?)
    {
        let message = format!("A mirror of another account needs the permission {CONFIGURE}.");
        return Err(S3Error::new(Code::AccessDenied, message));
    }

    let text = |name| call.parameter(name).unwrap_or_default();
    let step = match text("step") {
        "resume" => MirrorStep::Resume,
        "compare" => MirrorStep::Compare,
        "move" => MirrorStep::Move {
            to: cursor(text("to"))?,
            missed: call.number("missed")?.unwrap_or(0) as u64,
        },
        "report" => MirrorStep::Report(text("problem").into()),
        "remove" => MirrorStep::Remove,
        _ => {
            return Err(invalid(
                "step is resume, compare, move, report or remove.".into(),
            ));
        }
    };
    let store = call.store();
    let name = call.bucket_name()?;
    let take = || {
        let owner = call.caller.arn_in(account);
        store.mirror(name, text("mirror"), owner, step.clone(), bucket.changed_at)
    };
    let could_begin = matches!(step, MirrorStep::Resume | MirrorStep::Compare);
    let place = match take().await {
        Err(error) if error.code == Code::NoSuchFeed && could_begin => {
            open(call, &bucket).await?;
            take().await?
        }
        place => place?,
    };
    match place {
        None => Ok(empty(StatusCode::NO_CONTENT)),
        Some((at, is_comparing)) => json(&MirrorCursor {
            cursor: at.to_string(),
            is_comparing,
        }),
    }
}

pub(in crate::service) fn invalid(message: String) -> S3Error {
    S3Error::new(Code::InvalidArgument, message)
}
