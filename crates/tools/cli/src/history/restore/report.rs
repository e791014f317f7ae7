//! The output of `kvfs restore`: its plan with the keys that cannot be restored, and then its
//! result.

use std::io::{self, Write};

use bootstrap::shell;
use s3_wire::plans::restore::Action;
use serde::Serialize;

use crate::confirmation::counted;
use crate::history::Keys;
use crate::output::human;
use crate::output::terminal::OneLine;
use crate::restore_plan::{BucketRestorePlan, PlannedKey};

#[rustfmt::skip]
const ACTIONS: [(Action, &str, &str, &str); 5] = [
    (Action::Undelete,  "undelete",  "deleted object comes back",
                                     "deleted objects come back"),
    (Action::Revert,    "revert",    "changed object is reverted",
                                     "changed objects are reverted"),
    (Action::Delete,    "delete",    "new object is deleted",
                                     "new objects are deleted"),
    (Action::Keep,      "keep",      "new object stays; --delete-new deletes it",
                                     "new objects stay; --delete-new deletes them"),
    (Action::Forgotten, "forgotten", "object is no longer kept",
                                     "objects are no longer kept"),
];

#[derive(Default, Serialize)]
pub(super) struct Report<'a> {
    /// The time to restore, as the command has understood it, in UTC.
    pub to: Option<String>,
    /// `history` or `versions`.
    pub from: &'static str,
    /// The position in the bucket's list of changes whose state is restored. Versions have no such
    /// positions, so this and `undo_cursor` are then empty.
    pub cursor: String,
    /// The positions in that list before and after this restore. Passing them as `--cursor` and
    /// `--until` undoes the restore.
    pub undo_cursor: String,
    pub undo_until: Option<String>,
    /// After a restore from versions, the value of `--to` that returns to the state before it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub undo_to: Option<String>,
    pub is_dry_run: bool,
    /// The reason why the restore changes nothing at all.
    pub refused: Option<String>,
    undeleted: usize,
    reverted: usize,
    deleted: usize,
    kept_new: usize,
    copied_bytes: u64,
    failed: Vec<FailedKey<'a>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    plan: Option<Vec<PlanRow<'a>>>,
}

#[derive(Serialize)]
struct PlanRow<'a> {
    key: &'a str,
    action: Action,
}

#[derive(Serialize)]
struct FailedKey<'a> {
    key: &'a str,
    code: &'a str,
    message: &'a str,
}

/// Shows what will happen, and each key that cannot be restored.
pub(super) fn show_plan(
    out: &mut dyn Write,
    plan: &BucketRestorePlan,
    report: &Report<'_>,
) -> io::Result<()> {
    if plan.keys.is_empty() && plan.kept.is_empty() {
        return writeln!(out, "plan      no object differs from that state");
    }
    let planned = planned(plan, |key| {
        key.planned.error.is_none() || key.planned.action == Action::Forgotten
    });
    for (action, verb, singular, plural) in ACTIONS {
        let keys = planned.iter().filter(|key| key.action == action);
        match keys.clone().count() {
            0 => continue,
            1 => writeln!(out, "plan      1 {singular}")?,
            count => writeln!(out, "plan      {count} {plural}")?,
        }
        for planned in keys.filter(|_| report.is_dry_run) {
            writeln!(out, "  {verb:<9} {}", OneLine(planned.key))?;
        }
    }
    if let bytes @ 1.. = copied_bytes(plan) {
        let why = "for the redundancy or encryption of the bucket";
        writeln!(out, "plan      {} are written again, {why}", human(bytes))?;
    }

    let refused = report.refused.as_deref();
    show_failed(
        out,
        failed(&plan.keys).filter(|failure| Some(failure.message) != refused),
    )?;
    refused.map_or(Ok(()), |why| writeln!(out, "refused   {why}"))
}

impl<'a> Report<'a> {
    /// Takes the numbers from a plan that was checked, or executed.
    pub fn with_numbers(mut self, plan: &'a BucketRestorePlan) -> Self {
        let actions = plan.allowed().map(|key| key.planned.action);
        let count = |action| actions.clone().filter(|found| *found == action).count();
        self.undeleted = count(Action::Undelete);
        self.reverted = count(Action::Revert);
        self.deleted = count(Action::Delete);
        self.kept_new = plan.kept.len();
        self.copied_bytes = copied_bytes(plan);
        self.failed = failed(&plan.keys).collect();
        self.failed.sort_by_key(|failure| failure.key);
        self.plan = self.is_dry_run.then(|| planned(plan, |_| true));
        self
    }

    /// Shows the result. `attempted` has the keys for which the plan found no problem.
    pub fn show(
        &self,
        out: &mut dyn Write,
        keys: &Keys,
        attempted: &[PlannedKey],
    ) -> io::Result<()> {
        if self.is_dry_run || self.refused.is_some() {
            return writeln!(out, "nothing was changed");
        }
        show_failed(out, failed(attempted))?;
        let restored = self.undeleted + self.reverted;
        writeln!(
            out,
            "done      {} restored, {} deleted",
            counted(restored as u64, "object"),
            self.deleted
        )?;

        let point = match (&self.undo_until, &self.undo_to) {
            (Some(until), _) => Some(format!("--cursor {} --until {until}", self.undo_cursor)),
            (None, time) => time
                .as_ref()
                .map(|time| format!("--to {time} --from-versions")),
        };
        if let Some(point) = point.filter(|_| restored + self.deleted > 0) {
            let path = shell::quote(&format!("{}/{}", keys.bucket, keys.prefix));
            writeln!(
                out,
                "undo      kvfs restore {} {point} --delete-new",
                OneLine(path)
            )?;
            if self.undo_to.is_some() {
                writeln!(
                    out,
                    "          that also takes back the later changes of clients"
                )?;
            }
        }
        Ok(())
    }
}

/// Returns the keys that stay as they are and the changed keys that `is_chosen` selects, sorted by
/// name.
fn planned(plan: &BucketRestorePlan, is_chosen: fn(&&PlannedKey) -> bool) -> Vec<PlanRow<'_>> {
    let changed = plan
        .keys
        .iter()
        .filter(is_chosen)
        .map(|key| (&key.key, key.planned.action));
    let kept = plan.kept.iter().map(|key| (key, Action::Keep));
    let mut all: Vec<_> = changed
        .chain(kept)
        .map(|(key, action)| PlanRow { key, action })
        .collect();
    all.sort_by_key(|entry| entry.key);
    all
}

fn copied_bytes(plan: &BucketRestorePlan) -> u64 {
    plan.allowed()
        .map(|key| key.planned.copied_bytes)
        .fold(0, u64::saturating_add)
}

fn failed(keys: &[PlannedKey]) -> impl Iterator<Item = FailedKey<'_>> {
    keys.iter().filter_map(|key| {
        let error = key.planned.error.as_ref()?;
        Some(FailedKey {
            key: &key.key,
            code: &error.code,
            message: &error.message,
        })
    })
}

fn show_failed<'a>(
    out: &mut dyn Write,
    failed: impl Iterator<Item = FailedKey<'a>>,
) -> io::Result<()> {
    for FailedKey { key, code, message } in failed {
        writeln!(
            out,
            "failed    {}: {code}: {}",
            OneLine(key),
            OneLine(message)
        )?;
    }
    Ok(())
}
