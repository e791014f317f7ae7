//! Finds the problems of the backups at other sites, and the steps that follow a restore from one.

use admin_api::status::ClusterStatus;

use crate::facts::{OffsiteFacts, RestoreFacts};
use crate::problem::{OffsiteFault, Problem};
use crate::remedy::Remedy;

const HOUR: u64 = 3600;

/// The age at which the restore point of a continuously running backup is overdue. Such a backup
/// writes a restore point each hour.
const CONTINUOUS_OVERDUE: u64 = 3 * HOUR;

/// The age at which the restore point of a daily backup is overdue.
const DAILY_OVERDUE: u64 = 30 * HOUR;

/// The age at which the daily check is overdue.
const CHECK_OVERDUE: u64 = 72 * HOUR;

/// Returns what an unfinished restore waits for.
pub(super) fn of_restore(status: &ClusterStatus, facts: &RestoreFacts) -> Option<Problem> {
    if facts.needs_data_restore {
        let record = facts.record.clone().map(Box::new);
        let remedy = record.map_or(Remedy::FillFromBackup, Remedy::ContinueRestore);
        return Some(Problem::DataRestoreNeeded(remedy));
    }
    if facts.has_sites {
        return Some(Problem::SitesDiverge {
            was_rolled_back: facts.had_sites,
        });
    }
    facts.is_paused.then(|| Problem::RulesPaused {
        suspends_replicas: facts.suspends_replicas,
        // Without a record, only the hold shows that the disks may have later data.
        is_rollback: match &facts.record {
            Some(record) => record.is_rollback,
            None => status.hold_deletes.is_some(),
        },
    })
}

/// Returns the problem of a backup that fails or is overdue.
pub(super) fn of_backup(facts: &OffsiteFacts) -> Option<Problem> {
    let limit = match facts.interval_seconds {
        // Allow a run to be late by a quarter of its interval, the same share that `DAILY_OVERDUE`
        // allows.
        Some(seconds) => seconds.saturating_add(seconds / 4).max(CONTINUOUS_OVERDUE),
        None if facts.is_continuous => CONTINUOUS_OVERDUE,
        None => DAILY_OVERDUE,
    };
    // Allow one more day for checks than for restore points, because a check happens only during a
    // run, and at most once a day.
    let check_limit = limit.saturating_add(24 * HOUR).max(CHECK_OVERDUE);
    let info = &facts.info;
    let point_age = info.point_age_seconds.unwrap_or(facts.age_seconds);
    let check_age = info.check_age_seconds.unwrap_or(facts.age_seconds);
    let fault = match &info.problem {
        Some(error) => OffsiteFault::Failed(error.clone()),
        None if point_age > limit => OffsiteFault::NoPoint(point_age / HOUR),
        None if check_age > check_limit => OffsiteFault::NoCheck(check_age / HOUR),
        None => return None,
    };
    Some(Problem::OffsiteBehind {
        name: info.name.clone(),
        fault,
    })
}
