//! `kvfs restore`: reads a bucket's changes from a moment on, and undoes the changes of each key.
//!
//! The bucket's *history* lists these changes and keeps the earlier objects. A *cursor* is a
//! position in that list. If the bucket has no history, or with `--from-versions`, its S3
//! [`versions`] take the place of the history.

mod report;
mod versions;

use std::time::Duration;

use crate::restore_plan::{BucketRestorePlan, ChangedKeys};
use anyhow::{Context, Result, ensure};
use clap::Args;
use client::S3;
use domain::feed::{Cursor, ONLY_RESTORES};
use domain::timestamp::rfc3339;
use http::Method;
use s3_wire::changes::{RevertRequest, RevertResponse};

use self::report::{Report, show_plan};
use self::versions::Versions;
use crate::confirmation::{Ask, Loss, counted};
use crate::errors::{NotFound, NotRestored};
use crate::feed::protection::{Protection, refuse_suspended};
use crate::feed::{Keys, is_delete};
use crate::moment::{Moment, unix_ms};
use crate::output::Output;
use crate::output::progress::Progress;
use crate::output::terminal::{OneLine, quoted};
use crate::session::Session;

/// Timeout for a request in which the store copies the data of restored objects. It is long because
/// a single object can have 5 TiB.
pub(super) const COPY_TIMEOUT: Duration = Duration::from_secs(86_400);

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
    #[arg(long, value_name = "CURSOR")]
    until: Option<UndoLimit>,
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

/// The last change that is undone.
#[derive(Clone, Copy)]
struct UndoLimit {
    place: Cursor,
    /// Whether only the changes that a restore has made are undone. It is set in the command that
    /// undoes a restore, so that the changes of clients stay.
    only_restores: bool,
}

impl std::str::FromStr for UndoLimit {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Ok(Self {
            place: text.parse()?,
            only_restores: text.ends_with(ONLY_RESTORES),
        })
    }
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
        report.is_dry_run = self.dry_run;
        let output = session.output;
        let progress = || Progress::of_text().delayed().unless_json(output);

        let start = self.start(&s3, session, &mut report).await?;
        let mut changed = ChangedKeys::default();
        (report.cursor, report.undo_cursor) =
            self.read(&s3, start, &mut changed, progress()).await?;
        let mut plan = changed.plan(report.cursor.clone(), self.delete_new);
        self.keys.check(&s3, &mut plan, progress()).await?;
        report.refused = plan.decide().map(|refusal| refusal.message);
        if output == Output::Text {
            show_plan(session.out, &plan, &report)?;
            session.out.flush()?;
        }

        let attempted = plan.allowed().count();
        self.loss(&plan)
            .confirm(session, Ask::IfWarned.or_dry_run(self.dry_run))?;
        if !self.dry_run {
            report.undo_cursor = self.keys.page(&s3, &[]).await?.end;
            let done = self.keys.execute(&s3, &mut plan, progress()).await;
            let cursor = &report.cursor;
            done.with_context(|| {
                format!("the restore is incomplete; repeat it with --cursor {cursor}")
            })?;
            let end = self.keys.page(&s3, &[]).await?.end;
            let changes = place(&end)?
                .after
                .saturating_sub(place(&report.undo_cursor)?.after);
            let has_other_changes = changes != plan.allowed().count() as u64;
            report.undo_until = Some(if has_other_changes {
                end + ONLY_RESTORES
            } else {
                end
            });
        }

        self.finish(session, report, &plan, attempted)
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
        refuse_suspended(session, &self.keys.bucket).await?;
        let output = session.output;
        let progress = || Progress::of_text().delayed().unless_json(output);
        let mut report = Report::default();
        report.from = "versions";
        report.to = Some(moment.utc.clone());
        report.is_dry_run = self.dry_run;

        let store = crate::objects::api::s3(session)?;
        let versions = Versions::list(store, &self.keys, moment.ms, progress()).await?;
        // No change of a second is later than its last millisecond, which an `undo` line names.
        if versions.in_same_second > 0 && moment.ms % 1000 != 999 {
            eprintln!(
                "warning: {} changed in that very second. Versions have only whole seconds, so \
                 such changes stay. To undo them too, use --to {}",
                counted(versions.in_same_second, "object"),
                rfc3339((moment.ms / 1000).saturating_sub(1) * 1000)
            );
        }
        let mut plan = versions.plan(self.delete_new, progress()).await?;
        if output == Output::Text {
            writeln!(session.out, "time      {}", moment.shown)?;
            writeln!(session.out, "{VERSIONS_NOTE}")?;
            show_plan(session.out, &plan, &report)?;
            session.out.flush()?;
        }

        let attempted = plan.allowed().count();
        self.loss(&plan)
            .confirm(session, Ask::IfWarned.or_dry_run(self.dry_run))?;
        if !self.dry_run {
            // A prompt can have waited for long, and a write without versioning destroys data.
            refuse_suspended(session, &self.keys.bucket).await?;
            let done = versions.execute(&mut plan, progress()).await;
            let time = &moment.utc;
            done.with_context(|| {
                format!("the restore is incomplete; repeat it with --to {time} --from-versions")
            })?;
            // Name the end of that second, because a history has more exact times than versions.
            report.undo_to = Some(rfc3339(versions.newest_ms / 1000 * 1000 + 999));
        }
        self.finish(session, report, &plan, attempted)
    }

    /// Shows the result. The first `attempted` keys are those for which the plan found no problem.
    fn finish<'a>(
        &self,
        session: &mut Session<'_>,
        mut report: Report<'a>,
        plan: &'a BucketRestorePlan,
        attempted: usize,
    ) -> Result<()> {
        report.count(plan);
        session.show(&report, |out, report| {
            report.show(out, &self.keys, &plan.keys[..attempted])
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

    /// Returns the query parameter that names the moment to restore.
    async fn start(
        &self,
        s3: &S3,
        session: &mut Session<'_>,
        report: &mut Report<'_>,
    ) -> Result<(&'static str, String)> {
        let RestoreMoment {
            to,
            snapshot,
            cursor,
        } = &self.point;
        let Some(to) = to else {
            let snapshot = snapshot.clone().map(|name| ("snapshot", name));
            return Ok(snapshot.unwrap_or_else(|| ("after", cursor.clone().unwrap_or_default())));
        };
        let page = self.keys.page(s3, &[("history", "true")]).await?;
        let moment = Moment::parse(to, &page.now)?;
        if moment.ms < page.restorable_since.as_deref().map_or(Ok(0), unix_ms)? {
            eprintln!(
                "note: the history does not go back to that time. To take back the last deletion \
                 without naming a time, run `kvfs undo -r {}`",
                OneLine(quoted(&format!(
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
        Ok(("since", moment.utc))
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
        let deleted = page
            .changes
            .iter()
            .filter(|change| self.keys.names(&change.key))
            .find(|change| change.time == time && is_delete(change));
        if let Some(change) = deleted {
            eprintln!(
                "warning: {} was deleted at exactly this time, so it stays deleted. To bring it \
                 back too, use --to {earlier}",
                OneLine(&change.key)
            );
        }
    }

    /// Adds the changes after the moment to restore to `changed`. Returns the cursors before and
    /// after them.
    async fn read(
        &self,
        s3: &S3,
        (name, value): (&str, String),
        changed: &mut ChangedKeys,
        progress: Progress,
    ) -> Result<(String, String)> {
        let mut page = self
            .keys
            .page(s3, &[("history", "true"), (name, &value)])
            .await?;
        let (start, mut count) = (page.start.clone(), 0);

        let (first, last) = (
            place(&start)?,
            self.until.map_or(u64::MAX, |until| until.place.after),
        );
        let is_later = |until: UndoLimit| {
            Cursor {
                after: first.after,
                ..until.place
            } == first
                && first.after <= last
        };
        ensure!(
            self.until.is_none_or(is_later),
            "--until: expected a cursor after {start}"
        );
        loop {
            count += page.changes.len();
            for change in page.changes {
                let is_wanted = change.restored.is_some()
                    || !self.until.is_some_and(|until| until.only_restores);
                if is_wanted && self.keys.names(&change.key) && place(&change.cursor)?.after <= last
                {
                    changed.add(change);
                }
            }
            if !page.more || place(&page.cursor)?.after >= last {
                return Ok((start, page.cursor));
            }
            progress.show(format_args!("read {count} changes"));
            page = self
                .keys
                .page(s3, &[("history", "true"), ("after", &page.cursor)])
                .await?;
        }
    }
}

impl Keys {
    /// Returns whether a key is the object with this name, or is in the folder with this name. So
    /// `2026` names `2026/a`, but not `2026-drafts/a`.
    fn names(&self, key: &str) -> bool {
        let is_folder = self.prefix.is_empty() || self.prefix.ends_with('/');
        key.strip_prefix(self.prefix.as_str())
            .is_some_and(|rest| is_folder || rest.is_empty() || rest.starts_with('/'))
    }

    /// Sends all keys of the plan to the store as a dry run, to find those that cannot be restored.
    pub(super) async fn check(
        &self,
        s3: &S3,
        plan: &mut BucketRestorePlan,
        progress: Progress,
    ) -> Result<()> {
        let mut next = 0;
        while let Some(batch) = plan.batch(next) {
            progress.show(format_args!(
                "checked {next} of {} objects",
                plan.keys.len()
            ));
            next = batch.end;
            let response = self.send(s3, plan.request(batch.clone(), true)).await?;
            plan.record_dry_run(batch, response);
        }
        progress.end();
        Ok(())
    }

    pub(super) async fn execute(
        &self,
        s3: &S3,
        plan: &mut BucketRestorePlan,
        progress: Progress,
    ) -> Result<()> {
        let long_timeout_client = s3.clone().with_timeout(COPY_TIMEOUT);
        let total = plan.allowed().count();
        let mut next = 0;
        while let Some(batch) = plan.batch(next) {
            progress.show(format_args!("restored {next} of {total} objects"));
            next = batch.end;
            let copies = plan.keys[batch.clone()]
                .iter()
                .any(|key| key.cost.copied_bytes > 0);
            let s3 = if copies { &long_timeout_client } else { s3 };
            let response = self.send(s3, plan.request(batch.clone(), false)).await?;
            plan.record_response(batch, response);
        }
        progress.end();
        Ok(())
    }

    async fn send(&self, s3: &S3, request: RevertRequest) -> Result<RevertResponse> {
        let body = serde_json::to_vec(&request)?;
        let sending = self.send_request(s3, Method::POST, &[("revert", "")], body);
        let response: RevertResponse = sending.await?;
        ensure!(
            response.errors.len() == request.changes.len(),
            "the store has not reported a result for each object"
        );
        Ok(response)
    }
}

pub(super) fn place(cursor: &str) -> Result<Cursor> {
    cursor.parse().map_err(anyhow::Error::msg)
}
