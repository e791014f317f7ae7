//! `kvfs restore`: returns the objects of a bucket or a folder to an earlier moment.
//!
//! The bucket's *history* lists its changes and keeps the earlier objects. A *cursor* is a position
//! in that list. If the bucket has no history, or with `--from-versions`, its S3 versions take the
//! place of the history.

mod report;

use anyhow::{Context, Result, ensure};
use bootstrap::shell;
use clap::Args;
use client::S3;
use domain::feed::Cursor;
use domain::timestamp::rfc3339;
use s3_wire::plans::restore::{Goal, HistoryGoal, Start, Wanted};

use self::report::{Report, show_plan};
use super::driver::Restore;
use crate::confirmation::{Ask, Loss, counted};
use crate::errors::{NotFound, NotRestored};
use crate::feed::protection::Protection;
use crate::feed::{Keys, is_delete};
use crate::moment::{Moment, unix_ms};
use crate::output::Output;
use crate::output::terminal::OneLine;
use crate::restore_plan::BucketRestorePlan;
use crate::session::Session;

const VERSIONS_NOTE: &str = "\
from      the versions, which have no trace of a version that has expired, was deleted by its id,
          or was overwritten while versioning was suspended";

/// Restore objects to an earlier point in time.
#[derive(Args)]
#[command(after_help = "\
The bucket needs a history (`kvfs bucket history BUCKET --keep 7d`). With --to, versioning is \
enough, and the restore then only adds versions. The command checks the whole plan before it \
changes anything. You can repeat an interrupted restore, and you can undo a restore. A time \
without a zone is read in this machine's time zone.
Examples:
  kvfs restore photos/2026/ --to '2026-12-24 14:00' --dry-run
  kvfs restore photos --to '2h ago'
  kvfs restore photos --snapshot before-migration --delete-new

The exit code is 10 if objects were not restored.
To restore the whole store from a backup, see `kvfs cluster recover`.")]
pub struct BucketRestore {
    /// BUCKET for a whole bucket, or BUCKET/NAME for the object and the folder with that name.
    #[arg(value_name = "BUCKET[/NAME]", value_parser = Keys::parse)]
    keys: Keys,
    #[command(flatten)]
    point: RestoreMoment,
    /// Undo only the changes up to this cursor. Keys that have changed again since stay as they
    /// are.
    #[arg(long, value_name = "CURSOR", value_parser = checked_cursor)]
    until: Option<String>,
    /// With --to, use the bucket's S3 versions although it has a history, for example because the
    /// history begins too late.
    #[arg(long, conflicts_with_all = ["snapshot", "cursor", "until"])]
    from_versions: bool,
    /// Also delete the objects that were created after the moment that you restore.
    #[arg(long)]
    delete_new: bool,
    /// Only check the plan, and show each key.
    #[arg(long)]
    dry_run: bool,
}

#[derive(Args)]
#[group(required = true, multiple = false)]
struct RestoreMoment {
    /// Restore the state at this time, such as "2026-12-24 14:00", "2026-12-24T13:00:00Z",
    /// "yesterday 14:00" or "2h ago".
    #[arg(long, value_name = "TIME")]
    to: Option<String>,
    /// Restore the state of this snapshot.
    #[arg(long, value_name = "NAME")]
    snapshot: Option<String>,
    /// Restore the state at this cursor, a position that `kvfs watch` prints.
    #[arg(long)]
    cursor: Option<String>,
}

impl BucketRestore {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let s3 = session.s3()?;
        if let Some(moment) = self.moment_in_versions(session).await? {
            return self.run_on_versions(session, &moment).await;
        }
        let mut report = Report::default();
        report.from = "history";
        let goal = Goal::History(HistoryGoal {
            start: self.start(&s3, session, &mut report).await?,
            until: self.until.clone(),
            only_deletes: false,
            deletes_new: self.delete_new,
        });
        let restore = Restore::plan(session, &self.keys.bucket, self.keys.scope(), goal).await?;
        report.cursor.clone_from(&restore.findings.start);
        report.undo_cursor.clone_from(&restore.findings.end);
        report.undo_until = (!self.dry_run).then(|| restore.findings.end.clone());
        let point = format!("--cursor {}", report.cursor);
        self.finish(session, report, restore, &point).await
    }

    /// Returns the time to restore, if the bucket's versions have to provide its state.
    async fn moment_in_versions(&self, session: &Session<'_>) -> Result<Option<Moment>> {
        let Keys { bucket, prefix } = &self.keys;
        let Some(to) = self.point.to.as_ref().filter(|_| self.until.is_none()) else {
            return Ok(None);
        };
        let brief = match session.summary(bucket).await {
            Ok(summary) => summary.brief,
            Err(error) if self.from_versions => return Err(error),
            // The request for the history reports the cause.
            Err(_) => return Ok(None),
        };
        if brief.versioning == "never" {
            ensure!(
                !self.from_versions,
                NotFound(format!("{bucket} has never had versioning"))
            );
            return Ok(None);
        }
        let protection = Protection::of(session, bucket, prefix).await;
        let moment = protection.moment(to)?;
        if self.from_versions || !brief.has_history {
            return Ok(Some(moment));
        }

        // Versions tell less than a history, so they never replace one silently. A script may also
        // rely on the error for a time before the history, which is often a mistyped one.
        if protection.history.is_some() && protection.needs_versions(&moment)? {
            eprintln!(
                "note: the bucket's versions may reach further back than its history. To restore \
                 from them, add --from-versions"
            );
        }
        Ok(None)
    }

    async fn run_on_versions(&self, session: &mut Session<'_>, moment: &Moment) -> Result<()> {
        let goal = Goal::Versions {
            wanted: Wanted::At(moment.ms),
            deletes_new: self.delete_new,
        };
        let restore = Restore::plan(session, &self.keys.bucket, self.keys.scope(), goal).await?;
        let findings = &restore.findings;
        // No change of a second is later than its last millisecond, which an `undo` line names.
        if findings.in_same_second > 0 && moment.ms % 1000 != 999 {
            eprintln!(
                "warning: {} changed in that very second. Versions have only whole seconds, so \
                 such changes stay. To undo them too, use --to {}",
                counted(findings.in_same_second, "object"),
                rfc3339((moment.ms / 1000).saturating_sub(1) * 1000)
            );
        }
        if session.output == Output::Text {
            writeln!(session.out, "time      {}", moment.shown)?;
            writeln!(session.out, "{VERSIONS_NOTE}")?;
        }

        let mut report = Report::default();
        report.from = "versions";
        report.to = Some(moment.utc.clone());
        report.undo_to = (!self.dry_run).then(|| rfc3339(findings.undo_ms));
        let point = format!("--to {} --from-versions", moment.utc);
        self.finish(session, report, restore, &point).await
    }

    /// Shows the plan, asks, applies it, and shows the result. `point` has the flags with which an
    /// interrupted restore is repeated.
    async fn finish(
        &self,
        session: &mut Session<'_>,
        mut report: Report<'_>,
        mut restore: Restore,
        point: &str,
    ) -> Result<()> {
        report.is_dry_run = self.dry_run;
        report.refused = restore.plan.refusal.clone().map(|refusal| refusal.message);
        if session.output == Output::Text {
            show_plan(session.out, &restore.plan, &report)?;
            session.out.flush()?;
        }
        self.loss(&restore.plan)
            .confirm(session, Ask::IfWarned.or_dry_run(self.dry_run))?;

        if !self.dry_run {
            let done = restore.apply(|_| Ok(())).await;
            done.with_context(|| format!("the restore is incomplete; repeat it with {point}"))?;
        }
        if let Some(Goal::History(undo)) = restore.undo.take()
            && let Start::After(cursor) = undo.start
        {
            report.undo_cursor = cursor;
            report.undo_until = undo.until;
        }

        let plan = &restore.plan;
        let report = report.with_numbers(plan);
        session.show(&report, |out, report| {
            report.show(out, &self.keys, &plan.keys[..restore.applied])
        })?;
        let failed = plan.keys.len() - plan.allowed().count();
        ensure!(failed == 0, NotRestored(failed));
        Ok(())
    }

    fn loss(&self, plan: &BucketRestorePlan) -> Loss {
        let bucket = &self.keys.bucket;
        let count = plan.allowed().count() as u64;
        Loss {
            what: (count > 0).then(|| format!("revert {} in {bucket}", counted(count, "object"))),
            ..Loss::default()
        }
    }

    /// Returns the moment to restore.
    async fn start(
        &self,
        s3: &S3,
        session: &mut Session<'_>,
        report: &mut Report<'_>,
    ) -> Result<Start> {
        let RestoreMoment {
            to,
            snapshot,
            cursor,
        } = &self.point;
        let Some(to) = to else {
            let after = || Start::After(cursor.clone().unwrap_or_default());
            return Ok(snapshot.clone().map_or_else(after, Start::Snapshot));
        };
        let page = self.keys.page(s3, &[("history", "true")]).await?;
        let moment = Moment::parse(to, &page.now)?;
        if moment.ms < page.restorable_since.as_deref().map_or(Ok(0), unix_ms)? {
            eprintln!(
                "note: the history does not go back to that time. To take back the last deletion \
                 without naming a time, run `kvfs undo -r {}`",
                OneLine(shell::quote(&format!(
                    "{}/{}",
                    self.keys.bucket, self.keys.prefix
                )))
            );
        } else {
            self.warn_about_exact_time(s3, moment.ms).await;
        }
        if session.output == Output::Text {
            writeln!(session.out, "time      {}", moment.shown)?;
            session.out.flush()?;
        }
        report.to = Some(moment.utc.clone());
        Ok(Start::Since(moment.utc))
    }

    /// Warns if an object was deleted at exactly the restored time. The state at a time includes
    /// the changes of that time, but whoever pastes the time of a delete wants to undo it.
    async fn warn_about_exact_time(&self, s3: &S3, moment_ms: u64) {
        let earlier = rfc3339(moment_ms.saturating_sub(1));
        // Ignore errors. The history may begin at exactly this time, so that the earlier one is
        // refused, and the restore itself reports any other error.
        let Ok(page) = self
            .keys
            .page(s3, &[("history", "true"), ("since", &earlier)])
            .await
        else {
            return;
        };
        let time = rfc3339(moment_ms);
        let scope = self.keys.scope();
        let deleted = page
            .changes
            .iter()
            .filter(|change| scope.contains(&change.key))
            .find(|change| change.time == time && is_delete(change));
        if let Some(change) = deleted {
            eprintln!(
                "warning: {} was deleted at exactly this time, so it stays deleted. To bring it \
                 back too, use --to {earlier}",
                OneLine(&change.key)
            );
        }
    }
}

/// Keeps the text of a cursor, whose suffix has a meaning for the server.
fn checked_cursor(text: &str) -> Result<String, String> {
    text.parse::<Cursor>().map(|_| text.into())
}
