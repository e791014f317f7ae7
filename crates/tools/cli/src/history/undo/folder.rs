//! `kvfs undo -r`: brings back the deleted or replaced objects of a folder. They come from S3
//! versions, or from the bucket's *history*, which lists its changes and keeps the earlier objects.
//!
//! Objects that are already in their earlier state are skipped, so a second run continues an
//! interrupted one. An object that a client changes meanwhile keeps that change.

use anyhow::{Context, Result, ensure};
use domain::timestamp::rfc3339;
use s3_wire::plans::restore::{Goal, HistoryGoal, Start, Wanted};
use serde::Serialize;

use crate::confirmation::amount;
use crate::errors::{NotFound, NotRestored};
use crate::feed::Keys;
use crate::feed::protection::Protection;
use crate::history::driver::Restore;
use crate::moment::{Moment, unix_ms};
use crate::objects::target::RemotePath;
use crate::output::terminal::OneLine;
use crate::output::{Output, human};
use crate::restore_plan::PlannedKey;
use crate::session::Session;

/// The progress of the command, and in the end its JSON output.
#[derive(Default, Serialize)]
struct Report {
    object: String,
    /// `history` or `versions`.
    from: &'static str,
    objects: u64,
    size: u64,
    failed: usize,
    is_dry_run: bool,
}

/// Gives each object the version that it had before a time.
pub(super) async fn undo_changes(
    session: &mut Session<'_>,
    target: &RemotePath,
    protection: &Protection,
    since: &Moment,
    is_dry_run: bool,
) -> Result<()> {
    let mut report = Report {
        object: target.to_string(),
        is_dry_run,
        ..Report::default()
    };
    let goal = from_versions(Wanted::Before(since.ms));
    report.restore(session, &protection.folder, goal).await?;

    let time = &since.shown;
    ensure!(
        report.objects > 0 || report.failed > 0,
        NotFound(format!(
            "the versions below {} show no delete or replacement of what existed at {time}. \
             To bring back all objects that were deleted since then, add --no-clobber",
            OneLine(target)
        ))
    );
    report.show(
        session,
        &format!(
            "{} ({}), as before {time}",
            report.objects,
            human(report.size)
        ),
    )
}

/// Gives each deleted key the object that it had before its last delete. Without a time, it undoes
/// the last *deletion*, which is a series of deletes without a long pause.
pub(super) async fn undo_deletes(
    session: &mut Session<'_>,
    protection: &Protection,
    since: Option<Moment>,
    is_dry_run: bool,
) -> Result<()> {
    let folder = &protection.folder;
    let mut report = Report {
        object: protection.path(),
        is_dry_run,
        ..Report::default()
    };
    let history = protection.history.as_ref();
    let begins = history.and_then(|page| page.restorable_since.as_deref());
    let begins_ms = begins.map(unix_ms).transpose()?;
    let since_ms = since.as_ref().map(|moment| moment.ms);
    let is_before_history = since_ms.is_some() && since_ms < begins_ms;

    // The history has exact times, but the versions may go further back.
    let prefers_versions = is_before_history && protection.has_versions;
    let mut deleted_ms = None;
    if let Some(begins_ms) = begins_ms.filter(|_| !prefers_versions) {
        if is_before_history {
            let begins = rfc3339(begins_ms);
            eprintln!("note: the history begins at {begins}, so earlier deletes cannot be undone");
        }
        let start = match since_ms {
            None => Start::LastDeletion,
            // The state at a time includes the changes of that very millisecond.
            Some(ms) if ms > begins_ms => Start::Since(rfc3339(ms - 1)),
            Some(_) => Start::Oldest,
        };
        let goal = Goal::History(HistoryGoal {
            start,
            until: None,
            only_deletes: true,
            deletes_new: false,
        });
        let found_ms = report.restore(session, folder, goal).await?;
        deleted_ms = found_ms.or(since_ms.map(|ms| ms.max(begins_ms)));
    }
    if protection.has_versions && deleted_ms.is_none() {
        let goal = from_versions(since_ms.map_or(Wanted::LastDeletion, Wanted::DeletedSince));
        let found_ms = report.restore(session, folder, goal).await?;
        deleted_ms = found_ms.or(since_ms.map(|ms| ms / 1000 * 1000));
    }

    ensure!(
        report.objects > 0 || report.failed > 0,
        NotFound(explain_nothing(protection, since.as_ref()))
    );
    let summary = format!(
        "{} from the {}, deleted since {}",
        amount(report.objects, "object", report.size),
        report.from,
        rfc3339(deleted_ms.unwrap_or_default())
    );
    report.show(session, &summary)
}

impl Report {
    /// Runs a restore, and names its keys. Returns the time of the last deletion, if the goal asks
    /// for it.
    async fn restore(
        &mut self,
        session: &mut Session<'_>,
        folder: &Keys,
        goal: Goal,
    ) -> Result<Option<u64>> {
        self.from = match goal {
            Goal::History(_) => "history",
            Goal::Versions { .. } => "versions",
        };
        let mut restore = Restore::plan(session, &folder.bucket, folder.scope(), goal).await?;
        if let Some(refusal) = restore.plan.refusal {
            let error = anyhow::Error::from(NotRestored(restore.plan.keys.len()));
            return Err(error.context(refusal.message));
        }
        let allowed = restore.plan.allowed().count();
        self.add(session, folder, &restore.plan.keys[allowed..])?;
        if self.is_dry_run {
            self.add(session, folder, &restore.plan.keys[..allowed])?;
        } else {
            let done = restore.apply(|keys| self.add(session, folder, keys)).await;
            done.context("the undo is incomplete; run the command again")?;
        }
        Ok(restore.findings.deletion_ms)
    }

    /// Counts and names keys that have a result.
    fn add(&mut self, session: &mut Session<'_>, folder: &Keys, keys: &[PlannedKey]) -> Result<()> {
        let mut keys = Vec::from_iter(keys);
        keys.sort_by(|one, other| one.key.cmp(&other.key));
        for key in keys {
            let name = OneLine(&key.key);
            if let Some(error) = &key.planned.error {
                self.failed += 1;
                eprintln!("failed: {name}: {}", OneLine(&error.message));
                continue;
            }
            self.objects += 1;
            self.size += key.size();
            if session.output == Output::Text {
                writeln!(session.out, "{} {}/{name}", self.verb(), folder.bucket)?;
            }
        }
        Ok(session.out.flush()?)
    }

    fn show(&self, session: &mut Session<'_>, summary: &str) -> Result<()> {
        session.show(self, |out, _| writeln!(out, "{} {summary}", self.verb()))?;
        ensure!(self.failed == 0, NotRestored(self.failed));
        Ok(())
    }

    fn verb(&self) -> &'static str {
        if self.is_dry_run {
            "would restore"
        } else {
            "restored"
        }
    }
}

fn from_versions(wanted: Wanted) -> Goal {
    Goal::Versions {
        wanted,
        deletes_new: false,
    }
}

/// Says why no object comes back, and what else the user can try.
fn explain_nothing(protection: &Protection, since: Option<&Moment>) -> String {
    let path = OneLine(protection.path());
    let found = match since {
        Some(moment) => format!(
            "found nothing to bring back in {path} since {}",
            moment.shown
        ),
        None => format!("found nothing to bring back from the last deletion in {path}"),
    };
    let advice = if protection.history.is_some() {
        "For earlier deletes, use --since TIME --no-clobber. To undo overwrites, use `kvfs restore`"
    } else if protection.has_versions {
        "For earlier deletes, use --since TIME --no-clobber. `kvfs ls --versions` shows the times"
    } else {
        "The bucket has neither a history nor versioning, so it does not keep deleted objects. If \
         you have a backup, `kvfs backup get` can copy the objects out of it"
    };
    format!("{found}. {advice}")
}
