//! `kvfs backup list` and `check`. They read a *target*, the directory or bucket that stores a
//! backup.

use std::collections::BTreeMap;
use std::io::{self, Write};

use admin_api::AdminError;
use anyhow::{Context, Result, ensure};
use clap::Args;
use domain::plural::counted_as;
use offsite::{CheckDepth, CheckReport, PointState, Repository};
use serde::Serialize;
use serde_json::json;

use super::place::{TargetArgs, add_scratch_dir, format_time, select_point};
use crate::confirmation::amount;
use crate::errors::BackupFault;
use crate::output::Column::{Left, Right};
use crate::output::progress::Progress;
use crate::output::terminal::OneLine;
use crate::output::{Table, human};
use crate::recovery::node_backups;
use crate::session::Session;

/// The number of recent restore points that the text lists in full. Of the older points, it shows
/// the last of each day, and those around a change of state.
const SHOWN_POINTS: usize = 30;

/// The arguments of `list`.
#[derive(Args)]
pub struct List {
    #[command(flatten)]
    target_args: TargetArgs,
}

/// The arguments of `check`.
#[derive(Args)]
#[command(after_help = "\
The exit code is 11 if the restore point cannot be restored, and 10 for other damage to the \
target. Set KVFS_CLUSTER_SECRET to also test your copy of the secret, which a restore needs.")]
pub struct Check {
    /// Test the restore point with this id, or the last one until this time. The default is the
    /// newest complete point.
    #[arg(long, value_name = "ID|TIME")]
    at: Option<String>,
    /// Also read all data in the target, and compare it with its checksums.
    #[arg(long)]
    content: bool,
    #[command(flatten)]
    target_args: TargetArgs,
}

#[derive(Serialize)]
struct Row {
    id: String,
    time: String,
    objects: u64,
    /// The contents that were only at the source of a move, whose bytes the point lacks.
    remote_objects: u64,
    state: &'static str,
    generation: u64,
    /// The id of the cluster secret that the restore point needs.
    secret: String,
    has_secret: bool,
    /// The time of the first restore point that needs the same master key as this one.
    master_key_since: Option<String>,
}

impl List {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let progress = Progress::of_text().delayed();
        let (context, _) = self.target_args.open(session, &progress).await?;
        let given_key_ids = Vec::from_iter(context.keys.iter().map(|key| key.id()));
        let repository = Repository::open(context).await?;
        let bytes = repository.size().await?;
        progress.end();

        let damage = repository.last_damage();
        let mut master_keys = BTreeMap::new();
        let rows = repository.points.iter().map(|(name, point)| Row {
            id: name.id(),
            time: format_time(point.time_ms),
            objects: point.objects,
            remote_objects: point.remote_objects,
            state: state_word(repository.state(*name), point.remote_objects),
            generation: point.generation,
            secret: point.key_id.clone(),
            has_secret: given_key_ids.contains(&point.key_id),
            master_key_since: point
                .master_key_digest
                .as_ref()
                .map(|key| format_time(*master_keys.entry(key).or_insert(point.time_ms))),
        });
        let rows = Vec::from_iter(rows);
        let mut problems = repository.problems();
        let damage = damage.filter(|found| problems.iter().all(|known| known != found));
        problems.extend(damage.map(|found| format!("at the last check, {found}")));
        let value = json!({ "points": rows, "bytes": bytes, "problems": problems });
        session.show(&value, |out, _| {
            show_points(out, &rows)?;
            show_remote(out, rows.last().map_or(0, |newest| newest.remote_objects))?;
            let more = if rows.len() > SHOWN_POINTS {
                "; --output json lists all"
            } else {
                ""
            };
            writeln!(out, "{}{more}", amount(rows.len() as u64, "point", bytes))?;
            show_problems(out, &problems)
        })
    }
}

impl Check {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let progress = Progress::of_text().delayed();
        let (mut context, _) = self.target_args.open(session, &progress).await?;
        let _scratch = add_scratch_dir(&mut context)?;
        let depth = if self.content {
            CheckDepth::Content
        } else {
            CheckDepth::Index
        };
        let mut repository = Repository::open(context.clone()).await?;
        let point = match &self.at {
            Some(at) => progress.suspend(|| select_point(&repository, Some(at)))?,
            None => offsite::newest_complete(&repository)?,
        };

        // Check the cluster secret separately. The key file from `kvfs backup add` also decrypts
        // the target, so a wrong secret would otherwise go unnoticed until a restore.
        let secrets = node_backups::keys(session)?;
        let needed = &repository.points[&point].key_id;
        let has_secret = secrets.iter().any(|key| key.id() == *needed);
        ensure!(
            has_secret || secrets.is_empty(),
            AdminError::Refused(format!(
                "KVFS_CLUSTER_SECRET is not the secret that this restore point needs ({needed}). \
                 Compare it with `kvfs cluster secret` on a server. If the secret has changed \
                 since the restore point was made, set KVFS_OLD_CLUSTER_SECRET too"
            ))
        );

        if has_secret && context.keys.len() > secrets.len() {
            // A restore decrypts only with the cluster secret, so check that the target
            // also opens without the key files.
            context.keys = secrets;
            Repository::open(context).await.context(
                "the key file opens this target, but a restore uses only the cluster secret",
            )?;
        }

        let checked = offsite::check_point(&mut repository, point, depth).await?;
        progress.end();
        let mut value = serde_json::to_value(&checked)?;
        value["has_secret"] = has_secret.into();
        session.show(&value, |out, _| {
            if !has_secret {
                writeln!(
                    out,
                    "note      a restore also needs the cluster secret; set KVFS_CLUSTER_SECRET to \
                     test your copy"
                )?;
            }
            show_check(out, &checked)
        })?;
        ensure_passed(&checked)
    }
}

pub(super) fn ensure_passed(checked: &CheckReport) -> Result<()> {
    ensure!(checked.failure.is_none(), BackupFault::Lost);
    ensure!(checked.problems.is_empty(), BackupFault::Damaged);
    Ok(())
}

pub(super) fn show_check(out: &mut dyn Write, checked: &CheckReport) -> io::Result<()> {
    show_problems(out, &checked.problems)?;
    if let Some(why) = &checked.record_error {
        writeln!(
            out,
            "note      the result could not be saved in the target, so `kvfs backup run` will not \
             learn of this check: {}",
            OneLine(why)
        )?;
    }
    let point = format_time(checked.time_ms);
    match &checked.failure {
        Some(why) => writeln!(out, "FAILED    {point}: {}", OneLine(why)),
        None => {
            let depth = depth_of_check(checked.read_bytes, checked.total_bytes);
            writeln!(out, "checked   {point} can be restored; {depth}")?;
            show_remote(out, checked.remote_objects)
        }
    }
}

/// Says how many objects of the last-named restore point only the source of a move has, if any.
pub(super) fn show_remote(out: &mut dyn Write, objects: u64) -> io::Result<()> {
    if objects == 0 {
        return Ok(());
    }
    writeln!(
        out,
        "moving    {} only at the source of a move, so this point needs that source",
        counted_as(objects, "object was", "objects were")
    )
}

/// Returns the state of a point. One that needs the source of a move is never called complete.
fn state_word(state: PointState, remote_objects: u64) -> &'static str {
    if state.is_intact() && remote_objects > 0 {
        "moving"
    } else {
        state.into()
    }
}

/// Says how much of the target a check has read. A daily check reads whole packs, so in a small
/// target, none is due on most days.
fn depth_of_check(read_bytes: u64, total_bytes: u64) -> String {
    let total = human(total_bytes);
    if read_bytes == 0 && total_bytes > 0 {
        format!(
            "its data is present, but was not read this time. `kvfs backup check --content` reads \
             all {total}"
        )
    } else {
        format!("{} of {total} were read", human(read_bytes))
    }
}

fn show_problems(out: &mut dyn Write, problems: &[String]) -> io::Result<()> {
    problems
        .iter()
        .try_for_each(|problem| writeln!(out, "problem   {}", OneLine(problem)))
}

fn show_points(out: &mut dyn Write, rows: &[Row]) -> io::Result<()> {
    let columns = [
        Left("TIME"),
        Right("OBJECTS"),
        Left("STATE"),
        Right("GENERATION"),
        Left("SECRET"),
        Left("MASTER KEY"),
        Left("ID"),
    ];
    let mut table = Table::new(&columns);
    for (nth, row) in rows.iter().enumerate() {
        let is_similar = |next: &Row| {
            (&next.time[..10], next.state, &next.secret)
                == (&row.time[..10], row.state, &row.secret)
                && next.generation == row.generation
                && next.objects >= row.objects / 2
        };
        if nth > 0 && nth + SHOWN_POINTS < rows.len() && is_similar(&rows[nth + 1]) {
            continue;
        }
        let secret = format!(
            "{} ({})",
            row.secret,
            if row.has_secret { "given" } else { "another" }
        );
        let master = row
            .master_key_since
            .as_ref()
            .map_or("-".into(), |since| format!("that of {since}"));
        table.row(&[
            &row.time,
            &row.objects,
            &row.state,
            &row.generation,
            &secret,
            &master,
            &row.id,
        ]);
    }
    table.write(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_point_that_needs_the_source_of_a_move_is_not_complete() {
        assert_eq!(state_word(PointState::Complete, 0), "complete");
        assert_eq!(state_word(PointState::Complete, 1), "moving");
        assert_eq!(state_word(PointState::Checked, 1), "moving");
        assert_eq!(state_word(PointState::Failed, 1), "failed");
    }

    #[test]
    fn check_that_reads_no_data_says_how_to_read_it() {
        for total_bytes in [4096, 400 << 20] {
            let depth = depth_of_check(0, total_bytes);
            assert!(depth.contains("not read this time"), "{depth}");
            assert!(depth.ends_with(&human(total_bytes)), "{depth}");
        }
        assert_eq!(depth_of_check(10, 20), "10 B of 20 B were read");
    }
}
