//! Chooses the operator's next step, and the advice for a store that needs no urgent step.

use admin_api::repair::{DataReport, DataState, Reason};
use admin_api::status::data_health::HealthCode;
use admin_api::status::warning::{Step, WarningCode};
use admin_api::status::{ClusterStatus, NodeInfo};
use domain::hold::HoldCause;
use domain::record::Paused;
use domain::registry::NodeState;
use domain::view::Health;
use membership::disk_names;

use super::hardware::Weakness;
use super::warnings::{Urgency, has_warning, urgency};
use crate::remedy::Remedy;

/// The most urgent step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Next {
    /// The step of a warning, or the one that the leader has chosen.
    Given(Step),
    MountNewestMetadata,
    ResumeRepairs,
    CompleteRecovery,
    GiveUpLostChanges,
    /// Completes the removal of the server with this name.
    CompleteServerRemoval(String),
    /// Completes the removal of the disk with this name.
    CompleteDiskRemoval(String),
    ResyncFromOtherSite,
    RestoreObjects,
    BringDisksBack,
    UnlockKeys,
}

/// What to do if no step is urgent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Advice {
    AddDiskOrBackup,
    AddSecondDisk,
    BringDisksBack,
    StartNewestMetadata,
    ReleaseHold,
    EnableRepairs,
    AddDiskForRepairs,
    AddDiskForCopies,
    WaitForRebuild,
    WaitForChecks,
    WaitForMoves,
    WaitForFetch,
    FinishMove,
    EvenOutServers,
    AddDevice,
    FindSingleCopies,
    ReadWarnings,
    ResumeRepairs,
    Nothing,
}

/// Returns the most urgent step. While objects are unreadable, a step that only guards against
/// later failures is replaced by one that brings the objects back.
pub(super) fn choose(status: &ClusterStatus, code: HealthCode) -> Option<Next> {
    let next = match &status.verdict {
        Some(verdict) => verdict.next.clone().map(Next::Given),
        None if status.servers.is_empty() => {
            resume_repairs(&status.data).or_else(|| of_warnings(status, None))
        }
        None => of_servers(status),
    };
    if code != HealthCode::Unreadable || is_urgent(status, next.as_ref()) {
        return next;
    }

    let report = &status.data;
    Some(if !report.healable_buckets.is_empty() {
        Next::ResyncFromOtherSite
    } else if report.unreadable > 0 {
        Next::RestoreObjects
    } else if report.reason_codes.contains(&Reason::MayBeUnreadable) {
        Next::BringDisksBack
    } else if report.reason_codes.contains(&Reason::LostAtSource) {
        let mut warnings = status.warnings.iter();
        let warning = warnings.find(|warning| warning.code == WarningCode::SourceLacksData);
        Next::Given(warning?.next.clone()?)
    } else {
        Next::UnlockKeys
    })
}

/// Returns general advice, or `None` if the next step already says what to do.
pub(super) fn advise(
    status: &ClusterStatus,
    code: HealthCode,
    next: Option<&Next>,
    weakness: Option<&Weakness>,
) -> Option<Advice> {
    if is_urgent(status, next) {
        return None;
    }
    let report = &status.data;
    Some(match code {
        HealthCode::Unprotected if status.offsite.is_empty() => Advice::AddDiskOrBackup,
        HealthCode::Unprotected => Advice::AddSecondDisk,
        _ if status.nodes.iter().any(|node| node.health == Health::Down) => Advice::BringDisksBack,
        _ if status.outdated.is_some() => Advice::StartNewestMetadata,
        _ if status.hold_deletes.is_some() => Advice::ReleaseHold,
        HealthCode::Reduced if report.rate == 0 => Advice::EnableRepairs,
        HealthCode::Reduced if has_warning(status, WarningCode::RepairWaits) => {
            Advice::AddDiskForRepairs
        }
        HealthCode::Reduced if report.waiting > 0 || report.copy_bytes == 0 => {
            Advice::AddDiskForCopies
        }
        HealthCode::Reduced => Advice::WaitForRebuild,
        HealthCode::Checking => Advice::WaitForChecks,
        HealthCode::Moving => Advice::WaitForFetch,
        _ => match weakness {
            Some(_) if report.misplaced > 0 => Advice::WaitForMoves,
            Some(Weakness::NeededServers(_)) => Advice::EvenOutServers,
            Some(Weakness::SharedDevice) => Advice::AddDevice,
            Some(Weakness::SingleCopy) => Advice::FindSingleCopies,
            None if next.is_some() => return None,
            None if !status.warnings.is_empty() => Advice::ReadWarnings,
            None if report.paused != Paused::Nothing => Advice::ResumeRepairs,
            None if !status.moves.is_empty() => Advice::FinishMove,
            None => Advice::Nothing,
        },
    })
}

/// Returns the step to resume repairs, if they are paused while there is data to copy.
pub(crate) fn resume_repairs(report: &DataReport) -> Option<Next> {
    (report.paused != Paused::Nothing && report.copy_bytes > 0).then_some(Next::ResumeRepairs)
}

fn of_servers(status: &ClusterStatus) -> Option<Next> {
    let resume = resume_repairs(&status.data);
    let is_readable = status.data.state != DataState::Unreadable;
    of_warnings(status, Some(Urgency::Choice))
        // This comes before the steps below, because outdated metadata refuses their commands.
        .or(status
            .outdated
            .is_some()
            .then_some(Next::MountNewestMetadata))
        // If data is unreadable, resuming repairs cannot help until its disks are back, so the
        // faults come first.
        .or(resume.clone().filter(|_| is_readable))
        .or_else(|| of_warnings(status, Some(Urgency::Fault)))
        .or(resume)
        // A hold on deletes endangers no data, so it can wait.
        .or_else(|| end_of_hold(status))
        .or_else(|| end_of_removal(status))
        .or_else(|| of_warnings(status, None))
}

/// Returns the first step of a warning with the `wanted` urgency, or of any warning.
fn of_warnings(status: &ClusterStatus, wanted: Option<Urgency>) -> Option<Next> {
    status
        .warnings
        .iter()
        .filter(|warning| wanted.is_none_or(|wanted| urgency(warning.code) == wanted))
        .find_map(|warning| warning.next.clone())
        .map(Next::Given)
}

/// Returns the step that allows deletes again, after a recovery, a restore or a regression.
fn end_of_hold(status: &ClusterStatus) -> Option<Next> {
    match status.hold()?.cause {
        HoldCause::BackupRestore { .. } | HoldCause::ClusterRestore { .. } => {
            Some(Next::Given(end_of_restore(status)))
        }
        HoldCause::ClusterRecovery => Some(Next::CompleteRecovery),
        HoldCause::MetadataRestore { .. }
        | HoldCause::SurvivorRecovery
        | HoldCause::LostChanges => Some(Next::GiveUpLostChanges),
        HoldCause::OutdatedMetadata { .. }
        | HoldCause::WrongReferenceCount { .. }
        | HoldCause::Contradiction { .. }
        | HoldCause::Unrecognized { .. } => None,
    }
}

/// Returns the step that ends the pause after the restore of a backup.
fn end_of_restore(status: &ClusterStatus) -> Step {
    // If the store has other sites, the warning has a choice in place of a command. A plain resume
    // would then catch up, which can bring back the damage that the restore has undone.
    let warnings = status.warnings.iter();
    let choice = warnings
        .filter(|warning| warning.code == WarningCode::RulesPaused)
        .find_map(|warning| warning.next.clone().filter(|step| step.command.is_none()));
    choice.unwrap_or_else(|| {
        Remedy::ResumeStore { is_rollback: true }.after(
            "deletes are on hold since the restore, so that you can still choose another restore \
             point. To keep this one, and to delete all later data permanently, run",
        )
    })
}

/// Returns the step that completes a removal whose command was interrupted.
fn end_of_removal(status: &ClusterStatus) -> Option<Next> {
    let is_drained = |node: &&NodeInfo| node.state == NodeState::Draining;
    let drained = status.nodes.iter().find(is_drained)?;
    let server = drained.server()?;
    let stays = status
        .nodes
        .iter()
        .any(|node| node.state == NodeState::In && node.server() == Some(server));
    Some(if stays {
        Next::CompleteDiskRemoval(disk_names::argument(drained))
    } else {
        Next::CompleteServerRemoval(server.into())
    })
}

/// Returns whether there is a step, and it is more than a precaution.
fn is_urgent(status: &ClusterStatus, next: Option<&Next>) -> bool {
    let Some(Next::Given(step)) = next else {
        return next.is_some();
    };
    status
        .warnings
        .iter()
        .filter(|warning| urgency(warning.code) == Urgency::Precaution)
        .all(|warning| warning.next.as_ref() != Some(step))
}
