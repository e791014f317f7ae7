//! Finds the problems in the facts. Each module has the rules and the thresholds for one subject,
//! and `advice` has those for servers and their disks.

mod backups;
mod capacity;
mod coordinators;
pub(crate) mod data;
mod disks;
mod feeds;
mod history_space;
pub(crate) mod keys;
mod latency;
mod moves;
mod servers;
mod sites;
#[cfg(test)]
mod tests;

use admin_api::status::ClusterStatus;

use crate::facts::{Facts, LeaderFacts};
use crate::problem::Problem;

/// Returns all problems except those of the stored data. Among warnings of equal urgency, the
/// first one with a step provides the next step of the status, so the order matters.
pub(crate) fn all(status: &ClusterStatus, facts: &Facts) -> Vec<Problem> {
    let mut problems = Vec::from_iter(facts.size.note().map(Problem::BeyondSupportedSize));
    if facts.lacks_disks_for_backups {
        problems.push(Problem::TooFewDisksForBackups);
    }
    let of_leader = facts
        .leader
        .as_ref()
        .map(|leader| of_leader(status, facts, leader))
        .unwrap_or_default();
    if let Some(servers) = &facts.servers {
        let is_waiting = |problem: &Problem| matches!(problem, Problem::RepairWaits(_));
        let do_repairs_wait = of_leader.iter().any(is_waiting);
        problems.extend(servers::all(status, servers, do_repairs_wait));
    }
    problems.extend(of_leader);
    problems
}

fn of_leader(status: &ClusterStatus, facts: &Facts, leader: &LeaderFacts) -> Vec<Problem> {
    let mut problems = Vec::from_iter(sites::of_restore(status, &leader.restore));
    problems.extend(leader.offsite.iter().filter_map(sites::of_backup));
    problems.extend(leader.members.iter().filter_map(coordinators::of_member));
    problems.extend(backups::failure(&leader.backups));
    problems.extend(coordinators::of_log_replicas(status));
    problems.extend(backups::of_restores(status, leader));
    problems.extend(history_space::all(&leader.feeds, &leader.history_space));
    problems.extend(facts.size.warnings().into_iter().map(Problem::NearLimit));
    problems.extend(disks::all(status, &leader.disks));
    problems.extend(feeds::all(&leader.feeds, leader.restore.is_paused));
    problems.extend(moves::all(status, leader));
    problems
}
