//! Finds the problems of the backups of the metadata that a store keeps for itself.

use std::time::Duration;

use admin_api::status::ClusterStatus;

use crate::facts::{BackupFacts, LeaderFacts};
use crate::problem::{BackupFault, Problem};

/// Backups are overdue after this many intervals, and at the earliest after [`MIN_OVERDUE`].
const OVERDUE_INTERVALS: u32 = 3;
const MIN_OVERDUE: Duration = Duration::from_secs(2 * 3600);

/// Returns the reason why the store has no current backup, if so.
pub(super) fn failure(facts: &BackupFacts) -> Option<Problem> {
    let limit = (facts.interval * OVERDUE_INTERVALS).max(MIN_OVERDUE);
    let fault = match &facts.error {
        Some(error) => BackupFault::Failed(error.clone()),
        None if facts.is_damaged => BackupFault::Damaged,
        None if !facts.interval.is_zero() && facts.age > limit => BackupFault::Overdue(facts.age),
        None => return None,
    };
    Some(Problem::BackupFails(fault))
}

/// Returns everything that a restore would lack, or that an earlier restore has left out.
pub(super) fn of_restores(status: &ClusterStatus, leader: &LeaderFacts) -> Vec<Problem> {
    let facts = &leader.backups;
    let mut problems = Vec::new();
    if facts.predates_secret {
        problems.push(Problem::BackupOutdated);
    }
    if facts.is_secret_unconfirmed {
        problems.push(Problem::SecretUnconfirmed);
    }
    problems.extend(facts.restore_test_error.clone().map(Problem::RestoreFails));
    // Without a hold, the chunks of the omitted changes may be deleted already.
    if let Some(hold) = status.hold() {
        let left_out = |&(index, written_ms): &(u64, u64)| Problem::ChangesLeftOut {
            index,
            written_ms,
            hold: hold.cause.clone(),
            needs_data_restore: leader.restore.needs_data_restore,
        };
        problems.extend(facts.omitted.iter().map(left_out));
    }
    problems.extend(facts.lost_keys.iter().cloned().map(Problem::KeyLost));
    problems
}
