//! Writes the next step and the advice.

use admin_api::repair::DataReport;
use admin_api::status::warning::Step;
use bootstrap::durations::span;

use crate::assess::next_step::{Advice, Next};
use crate::remedy::Remedy;

/// The next step for unreadable objects, if no disk or server can be brought back.
const RESTORE_OBJECTS: &str = "reconnect any disk that was taken out, because it may have the \
    missing data. Otherwise upload the listed objects again or, if you have a backup, run `kvfs \
    backup fill` with its location. Delete only the objects that you cannot get back";

pub(super) fn step(next: &Next, report: &DataReport) -> Step {
    match next {
        Next::Given(step) => step.clone(),
        Next::MountNewestMetadata => Remedy::Recover.after(
            "mount the newest data directory, and restart its server. If there is no newer one, \
             run",
        ),
        Next::ResumeRepairs => Remedy::ResumeRepairs.after("to let the repairs continue, run"),
        Next::CompleteRecovery => Remedy::Recover.after("to complete the recovery, run"),
        Next::GiveUpLostChanges => Remedy::ForceRecovery.after(
            "deletes are on hold, and `kvfs cluster recover --dry-run` shows what this metadata \
             lacks. To give that up, run",
        ),
        Next::CompleteServerRemoval(server) => {
            Remedy::RemoveServer(server.clone()).after("to complete the removal, run")
        }
        Next::CompleteDiskRemoval(disk) => {
            Remedy::RemoveDisk(disk.clone()).after("to complete the removal, run")
        }
        Next::ResyncFromOtherSite => resync(report),
        Next::RestoreObjects => Step::by_hand(RESTORE_OBJECTS),
        Next::BringDisksBack => {
            Step::by_hand("bring back the disks that are down, and do not erase any of them")
        }
        Next::UnlockKeys => Step::by_hand(
            "restart this server with the master key or the cluster secret that opens its keys",
        ),
    }
}

pub(super) fn advice(advice: Advice, report: &DataReport) -> String {
    let text = match advice {
        Advice::AddDiskOrBackup => {
            "to protect the data, add a second disk or server, or set up a backup"
        }
        Advice::AddSecondDisk => "to survive a disk failure, add a second disk or server",
        Advice::BringDisksBack => {
            let rebuild = report
                .created_again_seconds
                .map_or(String::new(), |seconds| {
                    format!(
                        ". Otherwise kvfs begins to rebuild their data in {}",
                        span(seconds)
                    )
                });
            return format!("bring back the disks that are down{rebuild}");
        }
        Advice::StartNewestMetadata => {
            "stop the coordinators, and start them with the newest metadata"
        }
        Advice::ReleaseHold => {
            "run `kvfs meta release-hold`, which checks whether deletes can safely continue"
        }
        Advice::EnableRepairs => {
            "switch repairs on again, by removing the setting KVFS_REPAIR_RATE=0"
        }
        Advice::AddDiskForRepairs => "add a disk, because the repairs have no disk to copy to",
        Advice::AddDiskForCopies => {
            "add a disk, because each copy or shard needs a disk of its own"
        }
        Advice::WaitForRebuild => {
            "wait while kvfs rebuilds the missing data, and keep all servers running meanwhile"
        }
        Advice::WaitForChecks => "wait for the checks to finish before you stop any server",
        Advice::WaitForMoves => "wait while kvfs spreads the data over the disks",
        Advice::WaitForFetch => "keep the source running while kvfs fetches the objects",
        Advice::FinishMove => "finish the move, as described below",
        Advice::EvenOutServers => {
            "to survive the loss of any server, add disks to the servers that have the fewest"
        }
        Advice::AddDevice => "to protect the data, add a disk on another device, or a server",
        Advice::FindSingleCopies => {
            "look for a bucket that keeps only one copy, with `kvfs bucket redundancy BUCKET`. If \
             you have just added the second disk, wait a few minutes instead: the single copies \
             are then old metadata, which kvfs deletes by itself"
        }
        Advice::ReadWarnings => "deal with the warnings below",
        Advice::ResumeRepairs => "run `kvfs repair resume` when your maintenance is over",
        Advice::Nothing => "nothing needs to be done",
    };
    text.into()
}

/// Returns the step that gets lost data back from another site to which the buckets are replicated.
/// The step has no `command`, because the resync that sends the data must run at that site.
fn resync(report: &DataReport) -> Step {
    let is_searched = report.unreadable_objects.is_some();
    let (bucket, repeat) = match &report.healable_buckets[..] {
        [only] if is_searched => (only.as_str(), String::new()),
        [first, others @ ..] if is_searched => {
            let rest = format!(", and do the same for {}", others.join(", "));
            (first.as_str(), rest)
        }
        _ => {
            let each = ", for each replicated bucket in which the search finds unreadable objects";
            ("BUCKET", each.to_string())
        }
    };
    Step::by_hand(format!(
        "at the other site, run `kvfs bucket replicate {bucket} --to TARGET --resync`, where \
         TARGET is its name for this site{repeat}. That sends the lost content again, so do not \
         delete the objects. If some objects stay unreadable, {RESTORE_OBJECTS}"
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_resync_names_a_bucket_only_after_the_search() {
        for (unreadable_objects, bucket) in [(None, "BUCKET"), (Some(1), "docs")] {
            let report = DataReport {
                unreadable_objects,
                healable_buckets: vec!["docs".into()],
                ..DataReport::default()
            };
            let text = resync(&report).text;
            let command = format!("`kvfs bucket replicate {bucket} --to TARGET --resync`");
            assert!(text.contains(&command), "{text}");
            assert!(text.contains("do not delete the objects"), "{text}");
        }
    }
}
