//! Writes problems and facts into the documented fields of the status.
//!
//! | Severity | Field |
//! |---|---|
//! | data | `data.state`, `data.reasons` and `data.reason_codes` |
//! | condition | `findings` |
//! | warning | `warnings`, and so the metric `kvfs_warnings` |
//! | note | `notes` |

use admin_api::repair::{DataReport, DataState};
use admin_api::status::servers::ServerState;
use admin_api::status::warning::{Notices, Warning, WarningCode};
use admin_api::status::{ClusterStatus, NodeInfo, WrongDirectory};
use domain::member::DiskNames;
use domain::sentences;
use domain::view::Health;
use membership::disk_names;

use crate::facts::ServerFacts;
use crate::problem::Problem;
use crate::problem::severity::Severity;
use crate::text::deployment::Deployment;
use crate::text::problems::sentence;
use crate::text::remedies::step;

/// Appends each problem to the field for its severity.
pub(crate) fn list(status: &mut ClusterStatus, problems: &[Problem], deployment: &Deployment) {
    for problem in problems {
        match problem.severity() {
            Severity::Data(..) => add_reason(&mut status.data, problem, deployment),
            Severity::Condition(finding) => status.findings.push(finding),
            Severity::Warning(code) => status.warnings.push(warning(problem, code, deployment)),
            Severity::Note | Severity::Doctor { .. } => {
                status.notes.push(sentence(problem, deployment));
            }
        }
    }
}

/// Replaces the reasons of a report, and sets its state to the worst one among the problems.
pub(crate) fn list_reasons(report: &mut DataReport, problems: &[Problem], deployment: &Deployment) {
    report.state = DataState::Safe;
    report.reasons.clear();
    report.reason_codes.clear();
    for problem in problems {
        add_reason(report, problem, deployment);
    }
}

fn add_reason(report: &mut DataReport, problem: &Problem, deployment: &Deployment) {
    if let Severity::Data(code, state) = problem.severity() {
        report.state = report.state.max(state);
        report.reason_codes.extend(code);
        report.reasons.push(sentence(problem, deployment));
    }
}

/// Returns the warnings and notes among a server's own problems, as gossip carries them.
pub fn notices(problems: impl IntoIterator<Item = Problem>) -> Notices {
    let deployment = Deployment::Servers(DiskNames::default());
    let mut notices = Notices::default();
    for problem in problems {
        match problem.severity() {
            Severity::Warning(code) => notices.warnings.push(warning(&problem, code, &deployment)),
            _ => notices.notes.push(sentence(&problem, &deployment)),
        }
    }
    notices
}

/// Returns only the warnings of [`notices`].
pub fn warnings(problems: impl IntoIterator<Item = Problem>) -> Vec<Warning> {
    notices(problems).warnings
}

fn warning(problem: &Problem, code: WarningCode, deployment: &Deployment) -> Warning {
    if let Problem::ReportedWarning(warning) = problem {
        return warning.clone();
    }
    let warning = Warning::new(code, problem.subject(), sentence(problem, deployment));
    match step(problem, deployment) {
        Some(step) => warning.then(step),
        None => warning,
    }
}

/// Replaces the fields that hold the address of a disk by the name that operators know.
pub(crate) fn name_disks(status: &mut ClusterStatus, deployment: &Deployment) {
    let replicas = status.log_replicas.iter_mut();
    let replicas = replicas.flat_map(|report| &mut report.disks);
    let passes = status.data.passes.iter_mut();
    for address in replicas.chain(passes.map(|pass| &mut pass.subject)) {
        *address = deployment.name(address);
    }
}

/// Adds the servers and the failure forecasts, and the names of the disks.
pub(crate) fn add_servers(status: &mut ClusterStatus, facts: &ServerFacts) {
    let ServerFacts { roster, losses, .. } = facts;
    for node in &mut status.nodes {
        node.disk = roster.disk_name(&node.addr);
        // The gossip explains some failed probes better than their error does.
        let is_up = node
            .server()
            .is_some_and(|name| roster.up.contains_key(name));
        let Some(problem) = &mut node.problem else {
            continue;
        };
        if !is_up {
            *problem = "its server does not respond".into();
        } else if node.directory == Some(WrongDirectory::Empty) {
            *problem = "it is empty: the disk is new, or the old disk is not mounted".into();
        }
    }
    status.servers = losses
        .servers
        .iter()
        .map(|name| server_state(name, facts, &status.nodes))
        .collect();

    let now = losses.now();
    status.space.clone_from(&facts.space);
    status.data.coordinators_may_fail = Some(now.spare_votes.unwrap_or(0));
    if losses.pending.is_none() {
        status.losses = losses.each();
    }
    status.failure_forecast = Some(now);
    status.uploads_survive_a_disk = Some(losses.uploads_survive_a_disk());
}

/// Describes a server. The reason why it is not ready is updated with the leader's probes of the
/// `nodes`, which are newer than the last round of gossip.
fn server_state(name: &str, facts: &ServerFacts, nodes: &[NodeInfo]) -> ServerState {
    let mut server = facts.roster.state_of(name, &facts.members);
    let is_own = |node: &&NodeInfo| node.server() == Some(name);
    let own: Vec<_> = nodes.iter().filter(is_own).collect();
    let are_accepted = !own.is_empty()
        && own
            .iter()
            .all(|node| node.health == Health::Up && !node.lost);
    if let Some(reason) = &mut server.waits_for {
        *reason = if are_accepted && facts.roster.awaits_acceptance(name) {
            "its new disks were accepted a moment ago".into()
        } else {
            sentences::name_disks(reason, &disk_names::of_nodes(nodes))
        };
    }
    server
}
