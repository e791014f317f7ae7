//! Writes the *verdict*: the state of the store in one line, and the next step.

use admin_api::repair::{DataReport, DataState};
use admin_api::status::ClusterStatus;
use admin_api::status::data_health::{DataHealth, HealthCode};

use super::steps;
use crate::assess::hardware::Weakness;
use crate::assess::next_step::resume_repairs;
use crate::assess::{Assessment, code_of};

/// Separates the state of the data from the reason why uploads fail, in the headline. Commands and
/// gateways of 0.9.0 split the leader's headline at these words, so they must not change.
const PUTS_FAIL: &str = ". Puts fail: ";

/// Returns the health that follows from the state of the data alone.
pub fn of_data(report: &DataReport) -> DataHealth {
    DataHealth {
        code: code_of(report),
        headline: state_of_data(report),
        copies: None,
        next: resume_repairs(report).map(|next| steps::step(&next, report)),
    }
}

pub(super) fn headline(assessment: &Assessment, status: &ClusterStatus) -> String {
    if let Some(reason) = &assessment.caveat {
        return reason.to_string();
    }
    let report = &status.data;
    let mut headline = match assessment.code {
        HealthCode::Unprotected => "one disk. Add a disk or a server".into(),
        _ => state_of_data(report),
    };
    let Some(forecast) = &status.failure_forecast else {
        return headline;
    };

    let seems_protected = report.state == DataState::Safe && report.disks_may_fail > Some(0);
    if seems_protected && let Some(Weakness::NeededServers(names)) = &assessment.weakness {
        let servers = names.join(" or ");
        headline += &format!(", but the loss of {servers} can make objects unreadable");
    }
    if assessment.lacks_log_replica {
        headline += "; the newest changes are only in the data directory";
    }
    let do_uploads_fail = forecast.spare_votes.is_some() && !forecast.can_write;
    if do_uploads_fail && let Some(reason) = forecast.reasons.last() {
        headline += &format!("{PUTS_FAIL}{reason}");
    }
    headline
}

fn state_of_data(report: &DataReport) -> String {
    let disks = match report.disks_may_fail {
        None => String::new(),
        Some(0) => "; no disk may fail".into(),
        Some(1) => "; any data disk may fail".into(),
        Some(disks) => format!("; any {disks} data disks may fail"),
    };
    match report.state {
        DataState::Safe => format!("all objects are complete{disks}"),
        DataState::Checking if report.are_disks_safe() => {
            format!("some objects are only at the source of a move{disks}")
        }
        DataState::Checking => "the disks are being compared with the metadata".into(),
        DataState::Reduced => format!("everything can be read{disks}"),
        DataState::Unreadable => "some objects cannot be read".into(),
    }
}
