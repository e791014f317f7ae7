//! Prints the plan and the result of `kvfs cluster recover --from`.

use std::io::{self, Write};

use admin_api::recovery::restore::{RestorePlan, RestorePoint};
use domain::plural::{counted, counted_as};
use offsite::{DataRestoreReport, FileName, OnlineRestoreReport, RestoreOutcome};

use crate::backup::ROLLBACK_CHOICE_ADVICE;
use crate::backup::place::format_time;
use crate::cluster::recover::show_names;
use crate::confirmation::amount;
use crate::output::human;
use crate::output::terminal::OneLine;
use crate::recovery::show_revocations;

/// Returns the id under which `kvfs backup list` shows a point.
pub(super) fn id(point: &RestorePoint) -> String {
    FileName::of_path(&point.name).map_or_else(|| point.name.clone(), FileName::id)
}

pub(super) fn show_plan(
    out: &mut dyn Write,
    planned: &OnlineRestoreReport,
    plan: &RestorePlan,
) -> io::Result<()> {
    let objects = counted(plan.objects, "object");
    writeln!(
        out,
        "point     {}, with {objects}",
        describe(&planned.point)
    )?;
    let servers = OneLine(plan.servers.join(", "));
    if plan.is_rollback {
        writeln!(out, "plan      roll the store back on {servers}")?;
    } else {
        let noun = match plan.servers.len() {
            1 => "server",
            _ => "servers",
        };
        writeln!(
            out,
            "plan      restore the store on the new {noun} {servers}"
        )?;
    }
    show_names(
        out,
        "absent    these servers do not respond:",
        &plan.absent_servers,
    )?;
    show_names(
        out,
        "others    these servers stay as they are:",
        &plan.other_servers,
    )?;
    // Both are zero if an obstacle has kept the server from looking at the disks.
    if plan.missing_bytes > 0 || plan.free_bytes > 0 {
        writeln!(
            out,
            "copy      {} from the target, which needs {} of the {} that are free",
            human(plan.missing_bytes),
            human(plan.space.full_bytes),
            human(plan.free_bytes)
        )?;
    }

    let versions = |count: u64| counted_as(count, "object or version", "objects or versions");
    if plan.is_rollback {
        let after = format_time(planned.point.time_ms);
        writeln!(out, "lost      all changes after {after}, in all buckets")?;
        if !plan.knows_losses {
            writeln!(
                out,
                "          they cannot be listed, because the metadata is unreadable"
            )?;
        }
    }
    let later = format!("          they include {}:", versions(plan.later_objects));
    show_names(out, &later, &plan.later_names)?;
    let lacking = format!(
        "lost      {} that the target lacks:",
        versions(planned.lost_objects)
    );
    show_names(out, &lacking, &planned.lost_names)?;
    show_names(
        out,
        "lost      the keys that these servers cannot decrypt:",
        &plan.lost_keys,
    )?;
    show_names(
        out,
        "keys      the root key and the built-in key are never disabled, so these work again:",
        &plan.returning_keys,
    )?;
    show_revocations(out, plan.knows_losses.then_some(&plan.disabled_keys[..]))?;

    for blocker in &plan.blockers {
        writeln!(out, "obstacle  {}", OneLine(&blocker.text))?;
    }
    Ok(())
}

/// Prints what has happened since the plan. `new_rollback` is the command that repeats a complete
/// restore on purpose.
pub(super) fn show_result(
    out: &mut dyn Write,
    restored: &OnlineRestoreReport,
    new_rollback: Option<&str>,
) -> io::Result<()> {
    let point = describe(&restored.point);
    if let Some(data) = &restored.data {
        show_data(out, data)?;
    }
    match restored.outcome {
        RestoreOutcome::Refused => {}
        RestoreOutcome::Planned => writeln!(out, "dry run   nothing was changed")?,
        RestoreOutcome::Unfinished => writeln!(
            out,
            "dry run   the store has the metadata of the restore point {point}. Without --dry-run, \
             this command copies the data that is still missing"
        )?,
        RestoreOutcome::Restored => {
            writeln!(
                out,
                "restored  the store is now at the restore point {point}"
            )?;
        }
        RestoreOutcome::AlreadyRestored => writeln!(
            out,
            "complete  the store was already restored to the point {point}, so nothing was changed"
        )?,
    }
    if let Some(command) = new_rollback {
        writeln!(
            out,
            "          to roll it back again, run: {}",
            OneLine(command)
        )?;
    }
    if restored.has_lost_objects {
        writeln!(
            out,
            "missing   some objects cannot be read, and `kvfs status` names them. If another copy \
             of the target has their data, run `kvfs backup fill` with that copy"
        )?;
    }
    let title = "unready   `kvfs status` says why these servers are not ready yet:";
    show_names(out, title, &restored.unready_servers)?;
    if restored.is_paused {
        writeln!(
            out,
            "next      check the store, and then run `kvfs cluster resume`, unless this is only a \
             test. Until then, replication, notifications, lifecycle rules and deletes on the \
             disks are paused, and you can still choose another restore point. \
             {ROLLBACK_CHOICE_ADVICE}"
        )?;
    }
    Ok(())
}

fn show_data(out: &mut dyn Write, data: &DataRestoreReport) -> io::Result<()> {
    writeln!(
        out,
        "filled    {}",
        amount(data.sent_units, "chunk", data.bytes)
    )?;
    let title = "down      `kvfs status` says what to do about these disks:";
    show_names(out, title, &data.disks_down)
}

fn describe(point: &RestorePoint) -> String {
    format!("{} of {}", OneLine(id(point)), format_time(point.time_ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text_of(plan: &RestorePlan) -> String {
        let planned = OnlineRestoreReport {
            outcome: RestoreOutcome::Refused,
            point: RestorePoint::default(),
            plan: None,
            lost_objects: 0,
            lost_names: Vec::new(),
            data: None,
            has_lost_objects: false,
            unready_servers: Vec::new(),
            is_paused: false,
        };
        let mut out = Vec::new();
        show_plan(&mut out, &planned, plan).unwrap();
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn plan_shows_the_space_only_if_it_was_measured() {
        for (missing_bytes, free_bytes, is_shown) in [(0, 0, false), (0, 9, true), (9, 0, true)] {
            let text = text_of(&RestorePlan {
                missing_bytes,
                free_bytes,
                ..RestorePlan::default()
            });
            assert_eq!(text.contains("that are free"), is_shown, "{text}");
        }
    }

    #[test]
    fn plan_names_one_server_in_the_singular() {
        for (names, expected) in [("a", "new server a\n"), ("a b", "new servers a, b\n")] {
            let text = text_of(&RestorePlan {
                servers: names.split(' ').map(String::from).collect(),
                ..RestorePlan::default()
            });
            assert!(text.contains(expected), "{text}");
        }
    }
}
