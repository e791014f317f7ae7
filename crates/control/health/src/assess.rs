//! Decides what is at risk, what clients can do, and which step comes next.
//!
//! Each question is decided in one place, so that no two lines of the status can disagree about it.
//! The decisions use only codes and numbers.

pub(crate) mod hardware;
pub(crate) mod next_step;
pub(crate) mod warnings;

use admin_api::repair::{DataReport, DataState, Reason};
use admin_api::status::ClusterStatus;
use admin_api::status::data_health::HealthCode;
use admin_api::status::finding::StatusFinding;
use admin_api::status::warning::WarningCode;
use api::log_replica::LogReplicaState;
use domain::failure_forecast::{FailureForecast, UploadProblem};
use domain::hold::HoldCause;

use self::hardware::Weakness;
use self::next_step::{Advice, Next};
use self::warnings::has_warning;
use crate::problem::Problem;

/// The conclusions from a status, as values.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Assessment {
    pub(crate) code: HealthCode,
    /// The reason why a store in which nothing is missing does not count as safe yet.
    pub(crate) caveat: Option<Problem>,
    pub(crate) hidden_loss: Option<HiddenLoss>,
    pub(crate) weakness: Option<Weakness>,
    /// Whether the newest metadata changes exist only in one server's data directory, although the
    /// store has other disks that could hold a copy of them.
    pub(crate) lacks_log_replica: bool,
    pub(crate) access: Access,
    pub(crate) next: Option<Next>,
    pub(crate) advice: Option<Advice>,
}

/// A loss that the counts of chunks do not show.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HiddenLoss {
    RecentChanges,
    EncryptionKey,
}

/// What clients can do, apart from reading objects whose data is missing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Access {
    Full,
    NoUploads(Outage),
    Stopped(Outage),
    /// The metadata is an old copy. Clients can read and list its objects, but cannot write.
    OldStateOnly,
    /// The leader has a Raft majority, but has not received gossip from the servers in that
    /// majority yet. So it cannot tell yet whether clients can write.
    Unsettled,
    /// The coordinator runs as a separate process, and does not know the write quorums of its
    /// gateways. So it cannot tell whether clients can write.
    DependsOnGateway,
}

/// The reason why requests of clients fail.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Outage {
    DataNotRestored,
    NoServerReady,
    Uploads(UploadProblem),
    /// A leader of another release has given the reason only as this sentence.
    Reported(String),
}

/// Assesses a status.
///
/// If the status already has the leader's verdict, that verdict's health code and next step are
/// kept, because the leader may run a release that knows of other problems.
pub(crate) fn assess(status: &ClusterStatus) -> Assessment {
    let caveat = status.findings.iter().find_map(caveat);
    let code = match &status.verdict {
        Some(verdict) => verdict.code,
        None => code(status, caveat.is_some()),
    };
    let weakness = hardware::weakness(status);
    let next = next_step::choose(status, code);
    let log_replica = status.log_replicas.as_ref().map(|report| report.state);

    Assessment {
        code,
        caveat: caveat.filter(|_| code == HealthCode::Checking && status.data.reasons.is_empty()),
        hidden_loss: hidden_loss(status),
        lacks_log_replica: code != HealthCode::Unprotected
            && matches!(
                log_replica,
                Some(LogReplicaState::Degraded | LogReplicaState::Off)
            ),
        access: access(status),
        advice: next_step::advise(status, code, next.as_ref(), weakness.as_ref()),
        weakness,
        next,
    }
}

/// Returns the code that follows from the state of the data alone.
pub(crate) fn code_of(report: &DataReport) -> HealthCode {
    match report.state {
        DataState::Safe => HealthCode::Safe,
        DataState::Checking if report.are_disks_safe() => HealthCode::Moving,
        DataState::Checking => HealthCode::Checking,
        DataState::Reduced => HealthCode::Reduced,
        DataState::Unreadable => HealthCode::Unreadable,
    }
}

fn code(status: &ClusterStatus, has_caveat: bool) -> HealthCode {
    let data = &status.data;
    // The hold of a finished restore only waits for the operator, and casts no doubt on the data.
    let hold = status.hold().map(|hold| hold.cause);
    let is_restored = hold.as_ref().is_some_and(HoldCause::is_cluster_restore)
        && !has_warning(status, WarningCode::DataRestoreNeeded);
    let is_expected = |reason: &Reason| match reason {
        Reason::Critical | Reason::TooFewNodes | Reason::OnlyAtSource => true,
        Reason::OnHold => is_restored,
        _ => false,
    };
    let is_unprotected = has_one_disk(status) && data.reason_codes.iter().all(is_expected);
    let is_moving = data.reason_codes.contains(&Reason::OnlyAtSource);
    match code_of(data) {
        HealthCode::Unreadable => HealthCode::Unreadable,
        // Scripts accept a store with one disk as complete, so the move must take precedence.
        _ if is_unprotected && is_moving => HealthCode::Moving,
        _ if is_unprotected => HealthCode::Unprotected,
        HealthCode::Safe | HealthCode::Moving if has_caveat => HealthCode::Checking,
        code => code,
    }
}

/// Returns whether the store has a single disk. Its chunks then count as lacking copies, although
/// they have never had more than one.
pub(crate) fn has_one_disk(status: &ClusterStatus) -> bool {
    !status.servers.is_empty() && status.nodes.len() == 1
}

fn caveat(finding: &StatusFinding) -> Option<Problem> {
    match finding {
        &StatusFinding::TooFewVoters { voters, wanted } => {
            Some(Problem::TooFewVoters { voters, wanted })
        }
        StatusFinding::ServerSilent { server } => Some(Problem::ServerSilent(server.clone())),
        _ => None,
    }
}

fn hidden_loss(status: &ClusterStatus) -> Option<HiddenLoss> {
    if status.outdated.is_some()
        || has_warning(status, WarningCode::ChangesLost)
        || has_warning(status, WarningCode::ChangesLeftOut)
    {
        Some(HiddenLoss::RecentChanges)
    } else {
        has_warning(status, WarningCode::KeyLost).then_some(HiddenLoss::EncryptionKey)
    }
}

fn access(status: &ClusterStatus) -> Access {
    if status.outdated.is_some() {
        return Access::OldStateOnly;
    }
    if has_warning(status, WarningCode::DataRestoreNeeded) {
        return Access::Stopped(Outage::DataNotRestored);
    }
    if status.servers.is_empty() {
        return Access::DependsOnGateway;
    }
    let forecast = status.failure_forecast.as_ref();
    if forecast.is_some_and(|now| now.spare_votes.is_none()) {
        return Access::Unsettled;
    }

    // An unknown finding comes from a later release, and could be the reason for an outage. In that
    // case, take the reason from the sentences of the leader's forecast instead.
    let findings = &status.findings;
    let (of_uploads, is_without_ready_server) = match forecast {
        Some(forecast) if findings.contains(&StatusFinding::Unknown) => reported_outage(forecast),
        _ => (
            findings
                .iter()
                .find_map(upload_problem)
                .map(Outage::Uploads),
            findings.contains(&StatusFinding::NoServerReady),
        ),
    };
    match of_uploads {
        // A server that is not ready because uploads lack disks still serves reads.
        Some(outage) => Access::NoUploads(outage),
        None if is_without_ready_server => Access::Stopped(Outage::NoServerReady),
        None => Access::Full,
    }
}

/// Returns why uploads fail according to the sentences of `forecast`, and whether no server is
/// ready for clients. Uploads have no reason of their own if they fail only for lack of a ready
/// server.
fn reported_outage(forecast: &FailureForecast) -> (Option<Outage>, bool) {
    let is_without_ready_server = forecast.has_all_data && !forecast.can_read;
    let reason = if forecast.can_write {
        None
    } else if is_without_ready_server {
        // The last reason says that no server is ready, and the one before it is about uploads.
        forecast.reasons.iter().rev().nth(1)
    } else {
        forecast.reasons.last()
    };
    let outage = reason.map(|reason| Outage::Reported(reason.into()));
    (outage, is_without_ready_server)
}

fn upload_problem(finding: &StatusFinding) -> Option<UploadProblem> {
    match *finding {
        StatusFinding::TooFewDisksForUploads { needed, available } => {
            Some(UploadProblem::TooFewDisks { needed, available })
        }
        StatusFinding::DisksFull => Some(UploadProblem::DisksFull),
        StatusFinding::MetadataFull => Some(UploadProblem::MetadataFull),
        _ => None,
    }
}
