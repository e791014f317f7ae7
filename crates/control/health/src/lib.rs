//! Turns the facts about a store into its status.
//!
//! Coordinators, servers and gateways only collect [`facts`]. Everything that follows from them is
//! a pure function in this crate:
//!
//! | Module | Job |
//! |---|---|
//! | `detect`, [`advice`] | find each [`Problem`] in the facts |
//! | `json` | list the problems in the fields of the status, by their severity |
//! | `assess` | decide what is at risk, what clients can do, and which step comes next |
//! | `text` | write the sentences, with the [`Remedy`] of each step |
//!
//! The leader calls [`status`] once for a request, and gateways and commands show the result. They
//! call [`complete`] for the few facts that only they know. A server that reaches no leader
//! responds with [`leaderless::status`].

pub mod advice;
mod assess;
mod detect;
pub mod doctor;
pub mod facts;
mod garbage;
mod json;
pub mod leaderless;
mod problem;
mod remedy;
#[cfg(test)]
mod tests;
mod text;

use admin_api::repair::{DataReport, DataState};
use admin_api::status::ClusterStatus;
use admin_api::status::data_health::HealthCode;

use crate::assess::assess;
pub use crate::assess::warnings::is_echo;
pub use crate::detect::keys::built_in_key as built_in_key_problem;
use crate::facts::{DataFacts, Facts, GatewayFacts};
pub use crate::json::{notices, warnings};
pub use crate::problem::latency::{Delay, SlowDisk, SlowLink};
pub use crate::problem::moves::{LostHolders, LostObject, MoveFault, MoveProblem};
pub use crate::problem::{
    Absence, BackupFault, Conflict, DiskBlocker, DiskContent, Merge, Misfit, MoveBlocker,
    OffsiteFault, Problem, ReaderFault, Resource,
};
pub use crate::remedy::Remedy;
pub use crate::text::deployment::Deployment;
pub use crate::text::describe_local;
pub use crate::text::disk_problem::{DiskProblem, Registration};
pub use crate::text::figures::repair as describe_repair;
pub use crate::text::problems::WEAK_SECRET;
pub use crate::text::verdict::of_data as describe_data;
use crate::text::{Description, describe};

/// Returns the status that follows from `facts`. `figures` has the counts, the nodes and the report
/// of [`record_data`], and none of the conclusions.
pub fn status(figures: ClusterStatus, facts: &Facts) -> ClusterStatus {
    let mut status = figures;
    json::name_disks(&mut status, &facts.deployment);
    garbage::explain(&mut status);
    if let Some(servers) = &facts.servers {
        json::add_servers(&mut status, servers);
    }
    let problems = detect::all(&status, facts);
    json::list(&mut status, &problems, &facts.deployment);
    if facts.servers.is_some() {
        assess::warnings::order_warnings(&mut status);
    }
    conclude(&mut status, Some(facts.copies));
    status
}

/// Gives a report with the counts of chunks its state, and the reasons for that state. The report
/// is also used without a status, for example to decide whether a server may stop.
pub fn record_data(report: &mut DataReport, facts: &DataFacts, deployment: &Deployment) {
    let problems = detect::data::all(report, facts);
    json::list_reasons(report, &problems, deployment);
}

/// Adds the facts of a gateway to the leader's status, and returns whether that has changed it.
///
/// The status stays as it is unless the gateway has found a problem, or the leader has sent no
/// summary, as in 0.9.0. Even then the leader's verdict is kept, because the leader may know of
/// problems that this release does not. Only a key that cannot be decrypted overrules it.
pub fn complete(status: &mut ClusterStatus, facts: &GatewayFacts) -> bool {
    let mut problems = detect::keys::of_gateway(facts);
    // A command repeats this call on the status from a gateway. Only the reasons that a gateway has
    // added have no code.
    if status.data.reasons.len() > status.data.reason_codes.len() {
        problems.retain(|problem| !matches!(problem, Problem::KeyLocked { .. }));
    }
    if problems.is_empty() && status.health.is_some() {
        return false;
    }

    let known_reasons = status.data.reasons.len();
    json::list(status, &problems, &Deployment::Roles);
    if status.data.reasons.len() > known_reasons {
        status.verdict = Some(describe_data(&status.data));
    }
    let Description { verdict, summary } = describe(&assess(status), status);
    status.verdict = Some(verdict);
    status.health = Some(summary);
    true
}

/// Adds the verdict and the summary. `copies` is the number of copies that a new chunk gets.
fn conclude(status: &mut ClusterStatus, copies: Option<u8>) {
    let Description {
        mut verdict,
        summary,
    } = describe(&assess(status), status);
    verdict.copies = copies;
    // `kvfs status --check` and the metrics read the state, so it must agree with the verdict.
    if verdict.code == HealthCode::Checking {
        status.data.state = DataState::Checking;
    }
    status.verdict = Some(verdict);
    status.health = Some(summary);
}
