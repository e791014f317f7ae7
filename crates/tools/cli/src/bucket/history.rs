//! `kvfs bucket history`: how long a bucket keeps what is replaced and deleted.

use std::io::{self, Write};
use std::time::Duration;

use admin_api::buckets::history::{GivingUp, HistoryChange, HistoryReport};
use admin_api::endpoints::requests::WhichBucket;
use admin_api::endpoints::{CHANGE_HISTORY, HISTORY};
use anyhow::Result;
use bootstrap::durations::HistoryLength;
use clap::Args;
use domain::BucketName;

use super::quota::{NewLimit, count};
use crate::confirmation::{Ask, Loss, amount, counted};
use crate::errors::{WrongUsage, needing_operator};
use crate::history::describe;
use crate::output::{human, span};
use crate::session::Session;

const RULE: [&str; 6] = [
    "keep",
    "max_bytes",
    "now",
    "max_changes",
    "strict",
    "no_strict",
];

/// Show how far back a bucket can be restored. With options, change it.
#[derive(Args)]
#[command(after_help = "\
A history keeps each object that is deleted or replaced, so that `kvfs restore` can bring it back. \
It needs no versioning, and does not count for the quota. Only an operator can shorten or end it.
Examples:
  kvfs bucket history photos                       show it, with snapshots, targets and mirrors
  kvfs bucket history photos --keep 7d
  kvfs bucket history backups --keep 30d --strict --max-bytes 2TiB
  kvfs bucket history photos --forget private/a.jpg")]
pub struct History {
    /// Name of the bucket.
    bucket: String,
    /// Keep changes for this long, such as 36h or 7d.
    #[arg(long, value_name = "DURATION", value_parser = length)]
    keep: Option<HistoryLength>,
    /// Keep at most this many changes. Default: ten million.
    #[arg(long, value_name = "NUMBER", value_parser = count)]
    max_changes: Option<u64>,
    /// Refuse writes and deletes once --max-changes is reached, so that a flood of changes cannot
    /// shorten the history. Only the admin token can undo this.
    #[arg(long)]
    strict: bool,
    /// Discard the oldest changes once --max-changes is reached. This is the default.
    #[arg(long, conflicts_with = "strict")]
    no_strict: bool,
    /// Refuse overwrites and deletes that would make the history larger than this size, such as
    /// `500GiB`. `none` removes the limit.
    #[arg(long, value_name = "SIZE", value_parser = |text: &str| NewLimit::parse(text, bytes))]
    max_bytes: Option<NewLimit>,

    /// Apply a lower --keep or --max-changes at once. Without this flag, you have ten minutes to
    /// raise the value again before the older changes are discarded.
    #[arg(long)]
    now: bool,

    /// Switch the history off, and permanently discard its earlier objects and its snapshots.
    #[arg(long, group = "other", conflicts_with_all = RULE)]
    off: bool,
    /// Permanently discard all earlier objects of this key from the history.
    #[arg(long, value_name = "KEY", group = "other", conflicts_with_all = RULE)]
    forget: Option<String>,
    /// Forget the saved position of a mirror that no longer runs.
    #[arg(long, value_name = "NAME", group = "other", conflicts_with_all = RULE)]
    remove_mirror: Option<String>,
    /// Do not ask for confirmation. The prompt only appears on a terminal.
    #[arg(short, long)]
    yes: bool,
}

impl History {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let name = BucketName::parse(&self.bucket)?;
        let is_strict = (self.strict || self.no_strict).then_some(self.strict);
        let has_rule = self.keep.is_some()
            || self.max_changes.is_some()
            || is_strict.is_some()
            || self.max_bytes.is_some()
            || self.now;
        let changes = [
            has_rule.then_some(HistoryChange::Keep {
                seconds: self.keep.as_ref().map(|keep| keep.duration.as_secs()),
                max_changes: self.max_changes,
                is_strict,
                max_bytes: self.max_bytes.map(|limit| limit.0.unwrap_or(0)),
                now: self.now,
            }),
            self.off.then_some(HistoryChange::Off),
            self.forget.map(|key| HistoryChange::Forget { key }),
            self.remove_mirror
                .map(|name| HistoryChange::RemoveMirror { name }),
        ];
        let change = changes.into_iter().flatten().next();
        let admin = session.admin()?;
        let bucket = WhichBucket::new(&name);
        if let Some(change) = &change {
            let before = admin
                .query(&HISTORY, &bucket)
                .await
                .map_err(needing_operator)?;
            if let Some(keep) = &self.keep {
                check_length(keep, &before)?;
            }
            if let Some((what, ask)) = loss(&self.bucket, change, &before) {
                Loss::of(what).confirm(session, ask.unless(self.yes))?;
            }
        }
        let report = match &change {
            Some(change) => admin.call(&CHANGE_HISTORY, &bucket.into(), change).await?,
            None => admin.query(&HISTORY, &bucket).await?,
        };
        session.show(&report, |out, report| show(out, &self.bucket, report))
    }
}

/// Describes the data that a change of the settings discards, if any.
pub(crate) fn loss(
    bucket: &str,
    change: &HistoryChange,
    before: &HistoryReport,
) -> Option<(String, Ask)> {
    let snapshots = before
        .cursors
        .iter()
        .filter(|cursor| cursor.kind == "snapshot")
        .count() as u64;
    if before.kept_objects + snapshots == 0 {
        return None;
    }
    let history = format!(
        "the history of {bucket}, which has {} and {}",
        amount(before.kept_objects, "object", before.kept_bytes),
        counted(snapshots, "snapshot")
    );
    match change {
        HistoryChange::Off => Some((format!("delete {history}"), Ask::IfPromptIsVisible)),
        HistoryChange::Forget { key } => Some((
            format!("delete {key} from {history}"),
            Ask::IfPromptIsVisible,
        )),
        HistoryChange::Keep {
            seconds,
            max_changes,
            now,
            ..
        } => {
            let is_shorter = seconds.is_some_and(|new| new < before.keep_seconds)
                || max_changes.is_some_and(|new| new < before.changes)
                || *now && before.giving_up.is_some();
            // Without `--now`, the change can be undone for a while, and the command's output says
            // for how long. So ask only if there is a warning.
            let ask = if *now {
                Ask::IfPromptIsVisible
            } else {
                Ask::IfWarned
            };
            is_shorter.then(|| (format!("shorten {history}"), ask))
        }
        _ => None,
    }
}

fn bytes(text: &str) -> Result<u64> {
    let bytes = bootstrap::sizes::parse(text)?;
    anyhow::ensure!(bytes > 0, "expected more than 0 bytes, or `none`");
    Ok(bytes)
}

pub(crate) fn length(text: &str) -> Result<HistoryLength, &'static str> {
    HistoryLength::parse(text)
        .ok()
        .filter(|length| length.duration.as_secs() > 0)
        .ok_or("expected hours, days or weeks, such as 36h, 7d or 2w")
}

/// Refuses an ambiguous length, unless the bucket's history has it already.
pub(crate) fn check_length(new: &HistoryLength, before: &HistoryReport) -> Result<()> {
    let current = Duration::from_secs(before.keep_seconds);
    let has_history = before.restorable_since.is_some();
    Ok(new
        .check(has_history.then_some(current))
        .map_err(WrongUsage)?)
}

fn show(out: &mut dyn Write, bucket: &str, report: &HistoryReport) -> io::Result<()> {
    let keep = span(report.keep_seconds);
    match &report.restorable_since {
        Some(since) => {
            writeln!(
                out,
                "history   {bucket} keeps changes for {keep}, and can be restored back to {since}"
            )?;
            writeln!(
                out,
                "kept      {}, {}",
                counted(report.kept_objects, "object"),
                human(report.kept_bytes)
            )?;
        }
        None => writeln!(
            out,
            "history   {bucket} has none; to start one, add --keep 7d"
        )?,
    }
    if let Some(most) = report.max_bytes.map(human) {
        writeln!(
            out,
            "space     once the history holds {most}, overwrites and deletes are refused"
        )?;
    }
    if let Some(loss) = &report.giving_up {
        show_loss(out, loss)?;
    }
    if report.has_feed {
        let then = if report.is_strict {
            "writes are refused"
        } else {
            "the oldest are removed"
        };
        writeln!(
            out,
            "feed      {}; at the limit of {}, {then}",
            counted(report.changes, "change"),
            report.max_changes
        )?;
    }
    report
        .cursors
        .iter()
        .try_for_each(|cursor| writeln!(out, "{}", describe(cursor)))
}

fn show_loss(out: &mut dyn Write, loss: &GivingUp) -> io::Result<()> {
    let GivingUp {
        changes,
        objects,
        up_to,
        ..
    } = loss;
    let left = span(loss.in_seconds);
    let or_more = if *changes > GivingUp::MAX_COUNTED {
        " or more"
    } else {
        ""
    };
    writeln!(
        out,
        "warning   {objects} objects{or_more} will be lost in {left}, with the {changes} changes \
        up to {up_to}"
    )?;
    for name in &loss.snapshots {
        writeln!(out, "warning   the snapshot {name} will be lost, too")?;
    }
    writeln!(
        out,
        "next      to keep them, raise --keep or --max-changes again; --now gives them up"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn durations_have_days_and_weeks() {
        let found = [
            "7d", "36h", "2 weeks", "1h30m", "7", "0s", "1 month", "2h ago",
        ]
        .map(|text| Some(length(text).ok()?.duration.as_secs()));
        let expected = [604_800, 129_600, 1_209_600, 5400].map(Some);
        assert_eq!(found[..], [expected, [None; 4]].concat());
    }
}
