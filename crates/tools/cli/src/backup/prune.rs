//! `kvfs backup prune` and `forget`, and the retention flags that `run` shares with them.

use std::collections::BTreeSet;
use std::io::{self, IsTerminal, Write};
use std::time::Duration;

use anyhow::{Result, ensure};
use bootstrap::durations;
use clap::Args;
use offsite::{
    Calendar, PointId, PointToForget, PrunePlan, PruneReport, Reason, Repository, RetainedPoint,
    RetentionPolicy,
};
use serde::Serialize;
use serde_json::json;

use super::place::{TargetArgs, add_scratch_dir, format_time};
use crate::confirmation::{Consent, Loss, counted};
use crate::errors::BackupFault;
use crate::output::Column::Left;
use crate::output::progress::Progress;
use crate::output::terminal::OneLine;
use crate::output::{Table, human};
use crate::session::Session;

/// Maximum number of consecutive restore points with the same retention decision that are printed
/// in full. Of a longer series, only the first and the last are printed.
const MAX_PRINTED_SERIES: usize = 4;

// The flags of a retention policy.
#[derive(Args)]
pub(super) struct Retention {
    /// Keep every restore point for at least this long, such as 30d. By default, no point expires.
    #[arg(long, env = "KVFS_BACKUP_KEEP", value_name = "DURATION", value_parser = parse_keep)]
    keep: Option<Duration>,
    /// Also keep the first point of each of the last N days that have one. The target remembers
    /// this count and the next two until you give another, such as 0. `run` lowers a count by one
    /// point a day, and `prune` at once.
    #[arg(
        long,
        env = "KVFS_BACKUP_KEEP_DAILY",
        value_name = "N",
        requires = "keep"
    )]
    keep_daily: Option<u32>,
    /// Also keep the first point of each of the last N weeks that have one.
    #[arg(
        long,
        env = "KVFS_BACKUP_KEEP_WEEKLY",
        value_name = "N",
        requires = "keep"
    )]
    keep_weekly: Option<u32>,
    /// Also keep the first point of each of the last N months that have one.
    #[arg(
        long,
        env = "KVFS_BACKUP_KEEP_MONTHLY",
        value_name = "N",
        requires = "keep"
    )]
    keep_monthly: Option<u32>,
}

/// The arguments of `prune`.
#[derive(Args)]
#[command(after_help = "\
Without --keep, no restore point expires, and only data that no point needs is deleted.

Examples:
  kvfs backup prune /mnt/backup --key offsite.key --keep 7d --keep-monthly 12 --dry-run
  kvfs backup prune /mnt/backup --key offsite.key --keep 2d --now")]
pub struct Prune {
    #[command(flatten)]
    retention: Retention,
    /// Free as much space as possible at once, instead of after a day. The target must be a local
    /// directory to which no other machine writes.
    #[arg(long)]
    now: bool,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    target_args: TargetArgs,
}

/// The arguments of `forget`.
#[derive(Args)]
#[command(after_help = "The last restore point that has passed a check is refused.")]
pub struct Forget {
    /// The id of the restore point, from `kvfs backup list` or from a warning.
    #[arg(long, value_name = "ID")]
    at: PointId,
    #[command(flatten)]
    consent: Consent,
    #[command(flatten)]
    target_args: TargetArgs,
}

#[derive(Serialize)]
struct Row {
    id: String,
    time: String,
    is_kept: bool,
    reasons: BTreeSet<Reason>,
    /// The reasons for which the target's earlier counts have kept a point that now expires.
    #[serde(skip)]
    lost_reasons: BTreeSet<Reason>,
}

/// A forgotten restore point whose data stays in the target.
#[derive(Serialize)]
struct RetainedBase {
    id: String,
    /// The number of later points that build on it.
    dependents: usize,
    /// The id and the time of the last of those points.
    last_id: String,
    last_time: String,
}

impl From<RetainedPoint> for RetainedBase {
    fn from(retained: RetainedPoint) -> Self {
        Self {
            id: retained.point.id(),
            dependents: retained.dependents,
            last_id: retained.last_dependent.id(),
            last_time: format_time(retained.last_time_ms),
        }
    }
}

impl Retention {
    pub fn policy(&self) -> RetentionPolicy {
        RetentionPolicy {
            keep: self.keep,
            calendar: Calendar {
                daily: self.keep_daily,
                weekly: self.keep_weekly,
                monthly: self.keep_monthly,
            },
        }
    }
}

impl Prune {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let progress = Progress::of_text().delayed();
        let (mut context, _) = self.target_args.open(session, &progress).await?;
        let _scratch = add_scratch_dir(&mut context)?;
        let now = format_time(context.clock.wall_ms());
        let repository = Repository::open(context).await?;
        let plan = PrunePlan::new(repository, self.retention.policy(), self.now).await?;
        let calendar = plan.calendar();
        let rows = Vec::from_iter(plan.decisions().into_iter().map(|decision| Row {
            id: decision.point.id(),
            time: format_time(decision.time_ms),
            is_kept: !decision.reasons.is_empty(),
            lost_reasons: if decision.reasons.is_empty() {
                decision.earlier_reasons
            } else {
                BTreeSet::new()
            },
            reasons: decision.reasons,
        }));
        let retained = Vec::from_iter(plan.retained_points().into_iter().map(RetainedBase::from));

        // Show the current time, so that the user can notice a wrong clock. A clock that is ahead
        // makes restore points expire too early. The daily pruning limits that damage by expiring
        // points slowly, but this command deletes them at once.
        let expiring_count = rows.iter().filter(|row| !row.is_kept).count();
        let what = format!(
            "delete {expiring_count} of {} as of {now}, and all data that no other restore point \
             needs",
            counted(rows.len() as u64, "restore point")
        );
        let mut loss = Loss::of(what.clone());
        loss.store = Some(self.target_args.target.clone());
        loss.warnings.extend(lower_counts_warning(&rows));
        let prompts = self.consent.ask().prompts();
        if prompts {
            progress.suspend(|| show_plan(&mut io::stderr(), &rows, calendar))?;
        }
        progress.suspend(|| loss.confirm(session, self.consent.ask()))?;
        let pruned = if self.consent.dry_run {
            None
        } else {
            Some(plan.apply().await?)
        };
        progress.end();

        let value =
            json!({ "points": rows, "calendar": calendar, "pruned": pruned, "held": retained });
        session.show(&value, |out, _| {
            // A terminal already shows the plan above the question.
            if !(prompts && io::stdout().is_terminal()) {
                show_plan(out, &rows, calendar)?;
            }
            match &pruned {
                Some(pruned) => show_pruned(out, pruned)?,
                None => writeln!(out, "would {what}")?,
            }
            retained
                .iter()
                .try_for_each(|retained| show_retained_base(out, retained))
        })?;
        ensure!(
            pruned.is_none_or(|pruned| !pruned.is_uncertain),
            BackupFault::Damaged
        );
        Ok(())
    }
}

impl Forget {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let progress = Progress::of_text().delayed();
        let (context, _) = self.target_args.open(session, &progress).await?;
        let mut repository = Repository::open(context).await?;
        progress.end();

        let point_to_forget = PointToForget::find(&repository, &self.at)?;
        let (id, count, what) = match &point_to_forget {
            PointToForget::Point(name) => {
                let what = match repository.points.get(name) {
                    Some(point) => {
                        format!(
                            "the restore point {} of {}",
                            name.id(),
                            format_time(point.time_ms)
                        )
                    }
                    None => format!("the damaged restore point {}", name.id()),
                };
                (name.id(), 1, what)
            }
            PointToForget::Missing(numbers) => {
                let id = format!("p{}", numbers.start);
                let count = numbers.end - numbers.start;
                let what = format!(
                    "{}, beginning with {id}",
                    counted(count, "missing restore point")
                );
                (id, count, what)
            }
        };
        let retained = Vec::from_iter(point_to_forget.held(&repository).map(RetainedBase::from));
        let mut loss = Loss::of(format!("give up {what} permanently"));
        loss.store = Some(self.target_args.target.clone());
        loss.confirm(session, self.consent.ask())?;
        let is_forgotten = !self.consent.dry_run;
        if is_forgotten {
            point_to_forget.forget(&mut repository).await?;
        }

        let value = json!({
            "id": id,
            "points": count,
            "is_forgotten": is_forgotten,
            "held": retained,
        });
        session.show(&value, |out, _| {
            if !is_forgotten {
                writeln!(out, "would forget {what}")?;
            } else if retained.is_empty() {
                writeln!(
                    out,
                    "forgot {what}; pruning deletes the data that no other restore point needs"
                )?;
            } else {
                writeln!(out, "forgot {what}")?;
            }
            retained
                .iter()
                .try_for_each(|retained| show_retained_base(out, retained))
        })
    }
}

pub(super) fn show_pruned(out: &mut dyn Write, pruned: &PruneReport) -> io::Result<()> {
    write!(
        out,
        "pruned    {} and {}",
        counted(pruned.expired_points as u64, "point"),
        human(pruned.deleted_bytes)
    )?;
    match pruned.marked_bytes {
        0 => writeln!(out)?,
        bytes => writeln!(out, "; {} follow in a day", human(bytes))?,
    }
    if pruned.backlog_days > 0 {
        writeln!(
            out,
            "note      older restore points expire slowly, in case the clock is wrong. This takes \
             about {}, but `kvfs backup prune` deletes them at once",
            counted(pruned.backlog_days as u64, "more day")
        )?;
    }
    if pruned.required_free_bytes > 0 {
        writeln!(
            out,
            "note      rewriting the next pack needs {} of free space; the next pruning tries \
             again",
            human(pruned.required_free_bytes)
        )?;
    }
    if let Some(why) = &pruned.refusal {
        let files = counted(pruned.refused_files, "file");
        writeln!(
            out,
            "note      {files} could not be deleted; the next pruning tries again: {}",
            OneLine(why)
        )?;
    }
    if pruned.hidden_files > 0 {
        writeln!(
            out,
            "warning   the bucket keeps deleted files as old versions, so pruning frees no space \
             unless a lifecycle rule expires noncurrent versions and delete markers"
        )?;
    }
    if let Some(problem) = &pruned.problem {
        writeln!(out, "problem   {}", OneLine(problem))?;
    }
    Ok(())
}

/// Returns a warning if points expire only because the command has lowered a count.
fn lower_counts_warning(rows: &[Row]) -> Option<String> {
    let lost = Vec::from_iter(rows.iter().filter(|row| !row.lost_reasons.is_empty()));
    Some(format!(
        "the counts are lower than those that the target has had. This deletes {} that the \
         earlier counts keep, beginning with that of {}",
        counted(lost.len() as u64, "restore point"),
        lost.first()?.time
    ))
}

fn show_retained_base(out: &mut dyn Write, retained: &RetainedBase) -> io::Result<()> {
    writeln!(
        out,
        "note      the data of {} stays in the target, because it is the base of {}. Pruning \
         deletes it after the last of them, {} of {}, has expired",
        retained.id,
        counted(retained.dependents as u64, "later restore point"),
        retained.last_id,
        retained.last_time
    )
}

fn show_plan(out: &mut dyn Write, rows: &[Row], calendar: Calendar) -> io::Result<()> {
    let columns = [Left("ID"), Left("TIME"), Left("ACTION"), Left("REASON")];
    let mut table = Table::new(&columns);
    let is_alike = |row: &Row, next: &Row| {
        row.reasons == next.reasons && row.lost_reasons == next.lost_reasons
    };
    for series in rows.chunk_by(is_alike) {
        let action = if series[0].is_kept { "keep" } else { "delete" };
        let (prefix, shown) = if series[0].lost_reasons.is_empty() {
            ("", &series[0].reasons)
        } else {
            ("was ", &series[0].lost_reasons)
        };
        let names = Vec::<&str>::from_iter(shown.iter().map(|reason| (*reason).into()));
        let reasons = format!("{prefix}{}", names.join(", "));
        // Never abbreviate the daily, weekly and monthly points, because there are few of them.
        let is_calendar = shown
            .range(Reason::Daily..=Reason::Monthly)
            .next()
            .is_some();
        let is_short = is_calendar || series.len() <= MAX_PRINTED_SERIES;
        for (nth, row) in series.iter().enumerate() {
            if is_short || nth == 0 || nth + 1 == series.len() {
                table.row(&[&row.id, &row.time, &action, &reasons]);
            } else if nth == 1 {
                table.row(&[
                    &"...",
                    &format!("{} more", series.len() - 2),
                    &action,
                    &reasons,
                ]);
            }
        }
    }
    table.write(out)?;
    if !calendar.is_empty() {
        let Calendar {
            daily,
            weekly,
            monthly,
        } = calendar;
        writeln!(
            out,
            "counts    {daily} daily, {weekly} weekly and {monthly} monthly points"
        )?;
    }
    Ok(())
}

/// Parses the value of `--keep`. Refuses `6m` and `1y6m`, whose `m` would be read as minutes but
/// usually means months.
fn parse_keep(text: &str) -> Result<Duration, &'static str> {
    let parsed = durations::parse(text)
        .ok()
        .filter(|keep| keep.as_secs() >= 86_400 && !durations::may_mean_months(text));
    parsed.ok_or(if text.contains(['m', 'M']) {
        "expected at least one day, and no months, because the unit m means minutes. Give months \
         as days, such as 180d, or keep one restore point for each month with --keep-monthly"
    } else {
        "expected at least one day, such as 30d"
    })
}

#[cfg(test)]
mod tests {
    use super::parse_keep;

    #[test]
    fn months_are_never_read_as_minutes() {
        for text in ["6m", "6M", "6 months", "1y6m", "2y5m7d3h"] {
            assert!(
                parse_keep(text).unwrap_err().contains("--keep-monthly"),
                "{text}"
            );
        }
        for (text, days) in [("30d", 30), ("1y", 365), ("2880m", 2), ("720h0m0s", 30)] {
            assert_eq!(parse_keep(text).unwrap().as_secs(), days * 86_400, "{text}");
        }
    }
}
