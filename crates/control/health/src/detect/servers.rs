//! Finds the problems that follow from gossip and from the settings of the servers.

use admin_api::status::ClusterStatus;
use domain::view::Health;
use membership::losses::Losses;
use membership::votes;

use super::{capacity, latency};
use crate::advice::Advice;
use crate::facts::ServerFacts;
use crate::problem::Problem;

/// Returns the problems of the servers and their disks, the most urgent first.
pub(super) fn all(
    status: &ClusterStatus,
    facts: &ServerFacts,
    do_repairs_wait: bool,
) -> Vec<Problem> {
    let ServerFacts {
        losses, reported, ..
    } = facts;
    let advice = Advice {
        roster: &facts.roster,
        losses,
        status,
        nodes: &status.nodes,
        overdue: &facts.overdue,
        redundancy: &facts.redundancy,
        do_repairs_wait,
    };
    let mut problems = advice.problems();
    let (warnings, notes) = (reported.warnings.iter(), reported.notes.iter());
    problems.extend(warnings.cloned().map(Problem::ReportedWarning));
    problems.extend(notes.cloned().map(Problem::ReportedNote));
    problems.extend(facts.observed.iter().cloned());
    problems.extend(capacity::unusable_disk(&status.nodes, &facts.redundancy));
    problems.extend(latency::all(&facts.roster));

    problems.extend(losses.upload_problem().map(Problem::UploadsFail));
    if losses.lacks_ready_server() {
        problems.push(Problem::NoServerReady);
    }
    let voters = facts.members.iter().filter(|member| member.voter).count();
    let up = losses.servers.difference(&losses.down).count();
    let wanted = votes::possible(up, facts.wanted_voters);
    if voters < wanted {
        problems.push(Problem::TooFewVoters { voters, wanted });
    }
    problems.extend(silent_server_with_data(status, losses));
    problems
}

/// Finds a server that does not respond, although the probes of its disks have not failed yet.
fn silent_server_with_data(status: &ClusterStatus, losses: &Losses) -> Option<Problem> {
    let counted = status
        .nodes
        .iter()
        .filter(|node| node.copies > 0 && !node.lost && node.health != Health::Down);
    let mut servers = counted.filter_map(|node| node.server());
    let silent = servers.find(|name| losses.down.contains(*name))?;
    Some(Problem::ServerSilent(silent.into()))
}
