//! The commands that read the change feed of a bucket, which is the ordered list of changes to its
//! objects, and what these commands share.

mod driver;
pub(crate) mod restore;
pub(crate) mod snapshot;
pub(crate) mod undo;
pub(crate) mod watch;
pub(crate) mod webhooks;

use admin_api::buckets::history::CursorInfo;

use crate::confirmation::counted;
pub(crate) use crate::feed::Keys;
use crate::output::span;
use crate::output::terminal::OneLine;

/// Says in one line how far a snapshot, a webhook, a replication target or a mirror is behind the
/// newest change.
pub(crate) fn describe(cursor: &CursorInfo) -> String {
    let lag = span(cursor.lag_seconds);
    let mut state = match cursor {
        CursorInfo {
            is_lost: true,
            failed: Some(_),
            ..
        } => "must compare all objects again".into(),
        CursorInfo { is_lost: true, .. } => {
            "lost, because the changes that it needs are gone".into()
        }
        _ if cursor.kind == "snapshot" => {
            format!(
                "of {}, {} ago",
                cursor.created_at,
                counted(cursor.waiting, "change")
            )
        }
        CursorInfo {
            is_comparing: true, ..
        } => format!("has been comparing the buckets for {lag}"),
        CursorInfo {
            waiting: 0,
            problem: Some(_),
            ..
        } => "no changes are waiting".into(),
        CursorInfo { waiting: 0, .. } => "up to date".into(),
        _ => format!(
            "{} waiting, the oldest for {lag}",
            counted(cursor.waiting, "change")
        ),
    };
    if cursor.missed > 0 {
        state += &format!("; it has skipped {}", counted(cursor.missed, "change"));
    }
    if let Some(failed @ 1..) = cursor.failed {
        state += &format!("; {failed} of its objects could not be copied");
    }
    if let Some(problem) = &cursor.problem {
        state += &format!("; {}", OneLine(problem));
    }
    format!(
        "{:<9} {} of {}: {state}",
        cursor.kind, cursor.name, cursor.bucket
    )
}
