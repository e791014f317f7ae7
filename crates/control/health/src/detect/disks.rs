//! Finds full disks, disks that share a machine, and the repairs and drains that are blocked.

use admin_api::status::ClusterStatus;
use domain::member::Address;
use domain::record::Paused;

use crate::facts::DiskFacts;
use crate::problem::{MoveBlocker, Problem};

pub(super) fn all(status: &ClusterStatus, facts: &DiskFacts) -> Vec<Problem> {
    let shared = facts.shared_hosts.iter().map(|shared| Problem::SharedHost {
        host: shared.host.clone(),
        first_disk: shared.first_disk.clone(),
        domain: shared.domain.clone(),
    });
    let mut problems = Vec::from_iter(shared);

    for node in &status.nodes {
        let disk = Address::decode(&node.addr);
        if facts.full.contains(&node.id) {
            problems.push(Problem::DiskFull(disk.clone()));
        }
        if facts.draining.contains(&node.id)
            && let Some(blocker) = move_blocker(status, facts)
        {
            problems.push(Problem::DrainWaits { disk, blocker });
        }
    }
    if !facts.awaited.is_empty() && status.data.critical + status.data.reduced > 0 {
        problems.push(Problem::RepairWaits(facts.awaited.clone()));
    }
    problems
}

/// Returns why no chunk is moved, if so.
fn move_blocker(status: &ClusterStatus, facts: &DiskFacts) -> Option<MoveBlocker> {
    let data = &status.data;
    Some(if status.hold_deletes.is_some() {
        MoveBlocker::Hold
    } else if data.paused != Paused::Nothing {
        MoveBlocker::Paused
    } else if data.rate == 0 {
        MoveBlocker::SwitchedOff
    } else if data.waiting > 0 && !facts.begins_small {
        MoveBlocker::TooFewDisks
    } else if !facts.awaited.is_empty() {
        MoveBlocker::Disks(facts.awaited.clone())
    } else {
        return None;
    })
}
