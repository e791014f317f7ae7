//! Decides which warnings come first, and which ones only repeat another warning.

use admin_api::status::ClusterStatus;
use admin_api::status::finding::StatusFinding;
use admin_api::status::warning::{Warning, WarningCode};
use domain::member::server_of;

/// How soon an operator must deal with a warning, from the most urgent to the least.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Urgency {
    /// The operator must make a choice before running any other command.
    Choice,
    Fault,
    Improvement,
    /// The step only protects against a later failure.
    Precaution,
}

/// Puts the most urgent warning first, and drops whatever another warning makes misleading.
pub(crate) fn order_warnings(status: &mut ClusterStatus) {
    status.warnings.sort_by_key(|warning| urgency(warning.code));
    let mut misleading = Vec::new();
    if status.outdated.is_some() {
        // After a restore elsewhere, disks that belong to the newer metadata look failed to this
        // outdated copy. Do not suggest replacing them, because a recovery needs their contents.
        misleading.extend([WarningCode::ServerUnready, WarningCode::DiskFailed]);
    }
    if has_warning(status, WarningCode::DataRestoreNeeded) {
        // No server is ready until the data has been restored.
        misleading.push(WarningCode::ServerUnready);
    }
    status
        .warnings
        .retain(|warning| !misleading.contains(&warning.code));

    if has_warning(status, WarningCode::RepairWaits) {
        // No disk can take the missing copies, so do not announce a time at which repair will
        // create them.
        status.data.created_again_seconds = None;
    }
}

/// Returns whether a warning is an *echo*: a mere consequence of a fault that the status shows
/// anyway. Only the text for people leaves echoes out. JSON, metrics and alerts keep them.
pub fn is_echo(status: &ClusterStatus, warning: &Warning) -> bool {
    match warning.code {
        WarningCode::CoordinatorDown => {
            let name = server_of(&warning.subject);
            let mut down = status.servers.iter().filter(|server| !server.is_up);
            down.any(|server| Some(server.name.as_str()) == name)
        }
        WarningCode::BackupFails => {
            let causes = [
                WarningCode::DiskFailed,
                WarningCode::DiskUnused,
                WarningCode::ServerDown,
            ];
            status
                .findings
                .contains(&StatusFinding::TooFewDisksForBackups)
                && causes.into_iter().any(|cause| has_warning(status, cause))
        }
        _ => false,
    }
}

pub(super) fn urgency(code: WarningCode) -> Urgency {
    match code {
        WarningCode::ServerConflict
        | WarningCode::ChangesLeftOut
        | WarningCode::ChangesLost
        | WarningCode::DataRestoreNeeded => Urgency::Choice,
        WarningCode::SchemeMisfit
        | WarningCode::PoorSpread
        | WarningCode::RulesPaused
        | WarningCode::FreeingStopped
        | WarningCode::MoveIncomplete
        | WarningCode::BuiltInKey => Urgency::Improvement,
        WarningCode::OffsiteBehind
        | WarningCode::BackupFails
        | WarningCode::RestoreFails
        | WarningCode::SecretUnconfirmed => Urgency::Precaution,
        _ => Urgency::Fault,
    }
}

pub(crate) fn has_warning(status: &ClusterStatus, code: WarningCode) -> bool {
    status.warnings.iter().any(|warning| warning.code == code)
}
