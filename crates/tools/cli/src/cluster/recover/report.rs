//! Prints the plan and the result of `kvfs cluster recover`.
//!
//! Every plan has the same parts in the same order: where the metadata comes from, whether it is
//! complete, what it contains, what the command does, what is lost, and the blockers.

use std::io::{self, Write};

use admin_api::recovery::restore::{RestorePlan, RestorePoint};
use admin_api::recovery::{HistoryName, RecoveryPlan, RecoverySource};
use domain::member::Address;
use domain::plural::{counted, counted_as};
use offsite::FileName;
use recovery::command::{Outcome, Report};
use recovery::{Plan, Source};

use crate::backup::ROLLBACK_CHOICE_ADVICE;
use crate::backup::place::format_time;
use crate::confirmation::amount;
use crate::output::human;
use crate::output::terminal::OneLine;
use crate::recovery::{show_disabled_keys, show_revocations};

/// Maximum number of names of objects or keys in the text.
const SHOWN_NAMES: usize = 10;

/// Returns the id under which `kvfs backup list` shows a point, or the name of a file.
pub(super) fn id(point: &RestorePoint) -> String {
    FileName::of_path(&point.name).map_or_else(|| point.name.clone(), FileName::id)
}

pub(super) fn show_plan(out: &mut dyn Write, planned: &Report) -> io::Result<()> {
    let Some(plan) = planned
        .plan
        .as_ref()
        .filter(|_| planned.outcome != Outcome::NotNeeded)
    else {
        return Ok(());
    };
    writeln!(out, "metadata  {}", describe_source(planned))?;
    match plan {
        Plan::Recovery(plan) => show_recovery(out, plan)?,
        Plan::Restore(plan) => show_restore(out, planned, plan)?,
    }
    for blocker in plan.blockers() {
        writeln!(out, "obstacle  {}", OneLine(&blocker.text))?;
    }
    Ok(())
}

/// Prints what has happened since the plan. `new_rollback` is the command that repeats a complete
/// restore on purpose.
pub(super) fn show_result(
    out: &mut dyn Write,
    report: &Report,
    new_rollback: Option<&str>,
) -> io::Result<()> {
    if let Some(data) = &report.data {
        if report.source == Some(Source::RestorePoint) {
            let filled = amount(data.sent_units, "chunk", data.bytes);
            writeln!(out, "filled    {filled}")?;
        }
        let title = "down      `kvfs status` says what to do about these disks:";
        show_names(out, title, &data.disks_down)?;
    }
    let title = "disks     faulty since the plan, to be replaced:";
    show_names(out, title, &report.failed_disks)?;
    show_outcome(out, report)?;
    if let Some(command) = new_rollback {
        let command = OneLine(command);
        writeln!(out, "          to roll it back again, run: {command}")?;
    }

    if report.has_lost_objects {
        let remedy = match report.source {
            Some(Source::RestorePoint) => {
                ". If another copy of the target has their data, run `kvfs backup fill` with that \
                 copy"
            }
            _ => "",
        };
        writeln!(
            out,
            "missing   some objects cannot be read, and `kvfs status` names them{remedy}"
        )?;
    }
    let title = "unready   `kvfs status` says why these servers are not ready yet:";
    show_names(out, title, &report.unready_servers)?;
    let recovery = report.plan.as_ref().and_then(Plan::recovery);
    if report.lacks_data {
        writeln!(
            out,
            "next      an earlier restore has not copied all data yet; `kvfs status` names the \
             command that finishes it"
        )?;
    } else if report.is_paused && !recovery.is_some_and(RecoveryPlan::awaits_choice) {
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

fn show_outcome(out: &mut dyn Write, report: &Report) -> io::Result<()> {
    let point = report.point.as_ref().map(describe).unwrap_or_default();
    let point = match report.source {
        Some(Source::File) => format!("the backup file {point}"),
        _ => format!("the restore point {point}"),
    };
    match (
        report.outcome,
        report.plan.as_ref().and_then(Plan::recovery),
    ) {
        (Outcome::Refused, _) => Ok(()),
        (Outcome::NotNeeded, _) => writeln!(
            out,
            "the metadata works, so there is nothing to recover; see `kvfs status`"
        ),
        (Outcome::Planned, _) => writeln!(out, "dry run   nothing was changed"),
        (Outcome::Unfinished, _) => writeln!(
            out,
            "dry run   the store has the metadata of {point}. Without --dry-run, this command \
             finishes the restore"
        ),
        (Outcome::Recovered, Some(plan)) if plan.awaits_choice() => {
            writeln!(out, "deletes stay on hold until you choose a history")
        }
        (Outcome::Recovered, _) if report.source_refusal.is_some() => {
            writeln!(out, "the store serves again, but deletes stay on hold")
        }
        (Outcome::Recovered, plan) => {
            if plan.is_some_and(|plan| !plan.is_complete) && report.source.is_some() {
                writeln!(
                    out,
                    "note      if you revoked a key or a permission since then, repeat that"
                )?;
            }
            writeln!(out, "recovered; `kvfs status` shows the repair")
        }
        (Outcome::Restored, _) => writeln!(out, "restored  the store is now at {point}"),
        (Outcome::AlreadyRestored, _) => writeln!(
            out,
            "complete  the store was already restored to {point}, so nothing was changed"
        ),
    }
}

fn describe_source(planned: &Report) -> String {
    let Some(plan) = planned.plan.as_ref().and_then(Plan::recovery) else {
        return match planned.source {
            Some(Source::File) => "a backup file, for the data that the disks have".into(),
            _ => "a restore point of the backup target".into(),
        };
    };
    let source = match (planned.source, &plan.saved_changes_server) {
        (None, _) => "the current metadata, which stays in place".into(),
        (Some(Source::Survivor), _) => {
            let server = planned.server.as_deref().unwrap_or_default();
            format!("the log of the server {server}")
        }
        (_, Some(saver)) => format!("the changes that the server {saver} has saved"),
        (_, None) => format!(
            "the backup on the disks, with all changes until {}",
            plan.time.as_deref().unwrap_or_default()
        ),
    };
    format!("{source} (entry {})", plan.entry)
}

fn show_recovery(out: &mut dyn Write, plan: &RecoveryPlan) -> io::Result<()> {
    match &plan.possible_loss {
        Some(changes) => writeln!(out, "may lack  {}", OneLine(changes))?,
        None if plan.is_complete => writeln!(out, "complete  it has every acknowledged change")?,
        None => {}
    }
    let objects = counted(plan.objects, "object");
    let disks = counted(plan.disks.len(), "disk");
    writeln!(out, "found     {objects} on {disks}")?;
    show_remote(out, plan.remote_objects, plan.remote_missing)?;
    let stays_in_place = plan.source == RecoverySource::AlreadyRestored;
    if stays_in_place && plan.finishes_restore {
        writeln!(out, "plan      finish the rollback to a backup file")?;
    } else if stays_in_place {
        writeln!(out, "plan      compare the disks with this metadata")?;
    } else {
        writeln!(out, "plan      restart the servers with this metadata")?;
    }

    let title = "disks     faulty, to be replaced afterwards:";
    show_names(out, title, &plan.faulty_disks)?;
    let title = "disks     empty, to be filled again:";
    show_names(out, title, &plan.new_disk_names)?;
    // Name these disks by their server and their slot, because the path of a missing disk is not
    // known.
    let by_slot = |address: &String| Address::decode(address).to_string();
    let missing = Vec::from_iter(plan.missing_disks.iter().map(by_slot));
    show_names(out, "disks     missing, to be given up:", &missing)?;

    let title = format!("lost      {} objects:", plan.unreadable_objects);
    show_names(out, &title, &plan.unreadable_names)?;
    show_histories(out, plan)?;
    let title = format!("lost      {} keys:", plan.lost_keys.len());
    show_names(out, &title, &plan.lost_keys)?;
    show_disabled_keys(out, &plan.disabled_keys)?;
    if plan.unknown_chunks > 0 && !plan.is_complete && !plan.finishes_restore {
        writeln!(
            out,
            "lost      {} chunks of no object: later writes, interrupted uploads or old backups",
            plan.unknown_chunks
        )?;
    }
    if plan.ends_delete_hold == Some(true) && !stays_in_place {
        writeln!(
            out,
            "note      deletes were on hold, and the recovery ends that hold"
        )?;
    }
    Ok(())
}

fn show_restore(out: &mut dyn Write, planned: &Report, plan: &RestorePlan) -> io::Result<()> {
    let point = planned.point.clone().unwrap_or_default();
    let after = format_time(point.time_ms);
    writeln!(out, "may lack  any change that is newer than this backup")?;
    let objects = counted(plan.objects, "object");
    writeln!(out, "point     {}, with {objects}", describe(&point))?;
    show_remote(out, plan.remote_objects, plan.remote_missing)?;
    show_names(out, "          these are:", &plan.remote_missing_names)?;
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
    // Both are zero if a blocker has kept the server from looking at the disks.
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
    let lost = versions(planned.lost_objects);
    let lacking = match planned.source {
        Some(Source::File) => format!("lost      {lost} whose data the disks no longer have:"),
        _ => format!("lost      {lost} that the target lacks:"),
    };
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
    show_revocations(out, plan.knows_losses.then_some(&plan.disabled_keys[..]))
}

/// Shows the number of objects whose bytes are only at the source of a move.
fn show_remote(out: &mut dyn Write, objects: u64, missing: u64) -> io::Result<()> {
    if objects > 0 {
        let objects = counted_as(objects, "object is", "objects are");
        writeln!(out, "moving    {objects} only at the source of a move")?;
    }
    if missing > 0 {
        writeln!(
            out,
            "may lose  {} that the source lacks, or has not confirmed",
            counted(missing, "object")
        )?;
    }
    Ok(())
}

/// Shows the objects that only one of two histories has.
fn show_histories(out: &mut dyn Write, plan: &RecoveryPlan) -> io::Result<()> {
    if plan.histories.is_empty() {
        let title = format!(
            "lost      {} objects that only the other history has:",
            plan.dropped_objects
        );
        return show_names(out, &title, &plan.dropped_names);
    }
    let is_chosen = plan.histories.iter().any(|history| history.is_kept);
    for history in &plan.histories {
        let description = match history.name {
            HistoryName::Current => "in use since the rollback",
            HistoryName::Earlier => "set aside after the rollback",
        };
        let fate = match (is_chosen, history.is_kept) {
            (false, _) => "",
            (true, true) => " is kept, and",
            (true, false) => " is given up, and",
        };
        let title = format!(
            "history   {} ({description}){fate} has {} of its own",
            history.name,
            counted(history.exclusive_objects, "object")
        );
        if history.exclusive_names.is_empty() {
            writeln!(out, "{title}")?;
        }
        show_names(out, &format!("{title}:"), &history.exclusive_names)?;
    }
    Ok(())
}

fn show_names(out: &mut dyn Write, title: &str, names: &[String]) -> io::Result<()> {
    if !names.is_empty() {
        writeln!(out, "{title}")?;
    }
    for name in names.iter().take(SHOWN_NAMES) {
        writeln!(out, "            {}", OneLine(name))?;
    }
    if names.len() > SHOWN_NAMES {
        writeln!(out, "            and more, see --output json")?;
    }
    Ok(())
}

fn describe(point: &RestorePoint) -> String {
    format!("{} of {}", OneLine(id(point)), format_time(point.time_ms))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn text_of(plan: &RestorePlan) -> String {
        let planned = Report {
            plan: Some(Plan::Restore(Box::new(plan.clone()))),
            ..Report::new(Outcome::Refused, Some(Source::RestorePoint))
        };
        let mut out = Vec::new();
        show_plan(&mut out, &planned).unwrap();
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
    fn plan_counts_and_names_what_only_the_source_of_a_move_has() {
        assert!(!text_of(&RestorePlan::default()).contains("source"));
        let text = text_of(&RestorePlan {
            remote_objects: 7,
            remote_missing: 1,
            remote_missing_names: vec!["photos/cat.jpg".into()],
            ..RestorePlan::default()
        });
        for part in [
            "7 objects are only at",
            "may lose  1 object ",
            "photos/cat.jpg",
        ] {
            assert!(text.contains(part), "{text}");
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
