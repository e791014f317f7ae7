//! `kvfs restore`: reads the feed from a moment on, and undoes the changes of each key.

use std::io::{self, Write};

use anyhow::{Context, Result, ensure};
use api::changes::{PlannedKey, RestorePlan, RevertRequest, RevertResponse};
use clap::Args;
use client::S3;
use domain::feed::{Cursor, MAX_CHANGES};
use http::Method;
use serde::Serialize;

use super::Keys;
use super::moment::Moment;
use crate::errors::NotRestored;
use crate::output::Output;
use crate::output::progress::Progress;
use crate::output::terminal::OneLine;
use crate::session::Session;

/// Put objects back to an earlier time.
#[derive(Args)]
#[command(after_help = "\
The bucket needs a history: `kvfs bucket history BUCKET --keep 7d`. No data is copied. \
A restore can be repeated after an interruption, and undone. A time without a zone is one of this \
machine's zone.
Examples:
  kvfs restore photos/2026/ --to '2026-12-24 14:00' --dry-run
  kvfs restore photos --to '2h ago'
  kvfs restore photos --snapshot before-migration --delete-new

The exit code is 10 if objects were not restored.
For a backup of the metadata, see `kvfs meta restore`.")]
pub struct Restore {
    /// The bucket, or the keys in it that have a prefix.
    #[arg(value_name = "BUCKET[/PREFIX]", value_parser = Keys::parse)]
    keys: Keys,
    #[command(flatten)]
    point: Point,
    /// Undo only the changes up to this cursor. Keys that have changed again since stay as they
    /// are.
    #[arg(long, value_name = "CURSOR")]
    until: Option<Cursor>,
    /// Also delete the objects that were created since.
    #[arg(long)]
    delete_new: bool,
    /// Only show the plan, with each key.
    #[arg(long)]
    dry_run: bool,
}

#[derive(Args)]
#[group(required = true, multiple = false)]
struct Point {
    /// The time, such as "2026-12-24 14:00", "2026-12-24T13:00:00Z", "yesterday 14:00" or "2h ago".
    #[arg(long, value_name = "TIME")]
    to: Option<String>,
    /// The state of this snapshot.
    #[arg(long, value_name = "NAME")]
    snapshot: Option<String>,
    /// The state at this cursor of `kvfs watch`.
    #[arg(long)]
    cursor: Option<String>,
}

/// The action of a restore on one key.
#[derive(Clone, Copy, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
enum Action {
    /// It was deleted since.
    Undelete,
    /// It was changed since.
    Revert,
    /// It was created since.
    Delete,
    Keep,
    /// The history has forgotten its object.
    Forgotten,
}

#[derive(Default, Serialize)]
struct Report<'a> {
    /// The time as it was read, in UTC.
    to: Option<String>,
    /// The place in the feed whose state is restored.
    cursor: String,
    /// The places before and after this restore. `--cursor` and `--until` with them undo it.
    undo_cursor: String,
    undo_until: Option<String>,
    is_dry_run: bool,
    undeleted: u64,
    reverted: u64,
    deleted: u64,
    kept_new: u64,
    failed: Vec<Failed<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    plan: Option<Vec<Planned<'a>>>,
}

#[derive(Clone, Copy, Serialize)]
struct Planned<'a> {
    key: &'a str,
    action: Action,
    #[serde(skip)]
    state: &'a PlannedKey,
}

#[derive(Serialize)]
struct Failed<'a> {
    key: &'a str,
    code: String,
    message: String,
}

impl Restore {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let s3 = session.s3()?;
        let is_text = session.output == Output::Text;
        let mut plan = RestorePlan::default();
        let mut report = Report {
            is_dry_run: self.dry_run,
            ..Report::default()
        };
        let output = session.output;
        let progress = || Progress::of_text().delayed().unless_json(output);
        let start = self.start(&s3, session, &mut report).await?;
        (report.cursor, report.undo_cursor) = self.read(&s3, start, &mut plan, progress()).await?;

        let planned = plan.keys().map(|(key, state)| Planned {
            key,
            action: self.action(state),
            state,
        });
        let planned: Vec<_> = planned.collect();
        if is_text {
            self.show_plan(session.out, &planned)?;
            session.out.flush()?;
        }
        if self.dry_run {
            planned.iter().for_each(|it| report.count(it.action));
            report.plan = Some(planned);
            return session.show(&report, |out, _| writeln!(out, "nothing was changed"));
        }

        let (kept, mut changed): (Vec<_>, Vec<_>) = planned
            .into_iter()
            .partition(|it| it.action == Action::Keep);
        report.kept_new = kept.len() as u64;
        // Deletes make room in a quota.
        changed.sort_by_key(|it| it.action != Action::Delete);
        report.undo_cursor = self.keys.page(&s3, &[]).await?.end;
        let progress = progress();
        for (nth, keys) in changed.chunks(MAX_CHANGES).enumerate() {
            progress.show(format_args!(
                "restored {} of {} objects",
                nth * MAX_CHANGES,
                changed.len()
            ));
            let done = self.revert(&s3, keys, &mut report).await;
            done.with_context(|| {
                format!(
                    "the restore is incomplete; repeat it with --cursor {}",
                    report.cursor
                )
            })?;
        }
        progress.end();
        report.undo_until = Some(self.keys.page(&s3, &[]).await?.end);
        session.show(&report, |out, report| self.show(out, report))?;
        ensure!(report.failed.is_empty(), NotRestored(report.failed.len()));
        Ok(())
    }

    /// Returns the parameter that names the moment.
    async fn start(
        &self,
        s3: &S3,
        session: &mut Session<'_>,
        report: &mut Report<'_>,
    ) -> Result<(&'static str, String)> {
        let Point {
            to,
            snapshot,
            cursor,
        } = &self.point;
        let Some(to) = to else {
            let snapshot = snapshot.clone().map(|name| ("snapshot", name));
            return Ok(snapshot.unwrap_or_else(|| ("after", cursor.clone().unwrap_or_default())));
        };
        let moment = Moment::parse(to, &self.keys.page(s3, &[("history", "true")]).await?.now)?;
        if session.output == Output::Text {
            writeln!(session.out, "time      {}", moment.shown)?;
            session.out.flush()?;
        }
        report.to = Some(moment.utc.clone());
        Ok(("since", moment.utc))
    }

    /// Reads the later changes. Returns the cursors before and after them.
    async fn read(
        &self,
        s3: &S3,
        (name, value): (&str, String),
        plan: &mut RestorePlan,
        progress: Progress,
    ) -> Result<(String, String)> {
        let mut page = self
            .keys
            .page(s3, &[("history", "true"), (name, &value)])
            .await?;
        let (start, mut count) = (page.start.clone(), 0);
        let place = |cursor: &str| cursor.parse::<Cursor>().map_err(anyhow::Error::msg);
        let (first, last) = (place(&start)?, self.until.map_or(u64::MAX, |it| it.after));
        let is_later = |until: Cursor| {
            Cursor {
                after: first.after,
                ..until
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
                if place(&change.cursor)?.after <= last {
                    plan.add(change);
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

    fn action(&self, key: &PlannedKey) -> Action {
        match (&key.then, key.exists) {
            (Some(_), _) if !key.is_kept => Action::Forgotten,
            (Some(_), false) => Action::Undelete,
            (Some(_), true) => Action::Revert,
            (None, _) if self.delete_new => Action::Delete,
            (None, _) => Action::Keep,
        }
    }

    async fn revert<'a>(
        &self,
        s3: &S3,
        keys: &[Planned<'a>],
        report: &mut Report<'a>,
    ) -> Result<()> {
        let changes = keys.iter().map(|it| it.state.undone.clone()).collect();
        let body = serde_json::to_vec(&RevertRequest { changes })?;
        let response: RevertResponse = self
            .keys
            .send_request(s3, Method::POST, &[("revert", "")], body)
            .await?;
        ensure!(
            response.errors.len() == keys.len(),
            "the response lacks keys"
        );
        for (planned, error) in keys.iter().zip(response.errors) {
            match error {
                None => report.count(planned.action),
                Some(error) => report.failed.push(Failed {
                    key: planned.key,
                    code: error.code,
                    message: error.message,
                }),
            }
        }
        Ok(())
    }

    fn show_plan(&self, out: &mut dyn Write, planned: &[Planned<'_>]) -> io::Result<()> {
        if planned.is_empty() {
            return writeln!(out, "plan      no object differs from that state");
        }
        for (action, verb, what) in [
            (Action::Undelete, "undelete", "deleted objects come back"),
            (
                Action::Revert,
                "revert",
                "changed objects get their earlier state",
            ),
            (Action::Delete, "delete", "new objects are deleted"),
            (
                Action::Keep,
                "keep",
                "new objects stay; --delete-new deletes them",
            ),
            (
                Action::Forgotten,
                "forgotten",
                "objects are no longer in the history",
            ),
        ] {
            let keys = planned.iter().filter(|it| it.action == action);
            match keys.clone().count() {
                0 => continue,
                count => writeln!(out, "plan      {count} {what}")?,
            }
            for planned in keys.filter(|_| self.dry_run) {
                writeln!(out, "  {verb:<9} {}", OneLine(planned.key))?;
            }
        }
        Ok(())
    }

    fn show(&self, out: &mut dyn Write, report: &Report<'_>) -> io::Result<()> {
        for Failed { key, code, message } in &report.failed {
            writeln!(
                out,
                "failed    {}: {code}: {}",
                OneLine(key),
                OneLine(message)
            )?;
        }
        let restored = report.undeleted + report.reverted;
        writeln!(
            out,
            "done      {restored} objects restored, {} deleted",
            report.deleted
        )?;
        if let Some(until) = report
            .undo_until
            .as_ref()
            .filter(|_| restored + report.deleted > 0)
        {
            let path = format!("{}/{}", self.keys.bucket, self.keys.prefix).replace('\'', "'\\''");
            writeln!(
                out,
                "undo      kvfs restore '{}' --cursor {} --until {until} --delete-new",
                OneLine(path),
                report.undo_cursor
            )?;
        }
        Ok(())
    }
}

impl Report<'_> {
    fn count(&mut self, action: Action) {
        match action {
            Action::Undelete => self.undeleted += 1,
            Action::Revert => self.reverted += 1,
            Action::Delete => self.deleted += 1,
            Action::Keep => self.kept_new += 1,
            Action::Forgotten => {}
        }
    }
}
