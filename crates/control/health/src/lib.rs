//! Turns the findings about a store into its status.
//!
//! The lower layers report values, and no decision depends on the wording of a sentence:
//!
//! | Layer | Reports | Calls |
//! |---|---|---|
//! | the leader's coordinator | each [`DataFinding`], and warnings | [`record`], [`conclude`] |
//! | the leader's server | each [`StatusFinding`], and further warnings | [`conclude`] |
//! | a gateway or a command | the KMS keys that it cannot decrypt | [`complete`] |
//!
//! Both [`conclude`] and [`complete`] call [`assess()`], which decides what is at risk, what
//! clients can do and which step comes next, and then [`describe()`], which writes the sentences.
//! All of these are pure functions of the status, so they also work on the status of a leader that
//! runs another release.
//!
//! [`StatusFinding`]: admin_api::status::finding::StatusFinding

pub mod advice;
mod assess;
mod deployment;
mod describe;
mod disk_problem;
mod findings;
pub mod leaderless;
#[cfg(test)]
mod tests;

use admin_api::keys::kms::NamedKeys;
use admin_api::repair::DataState;
use admin_api::status::ClusterStatus;
use admin_api::status::data_health::HealthCode;

pub use crate::assess::warnings::{is_echo, order_warnings};
pub use crate::assess::{Assessment, assess};
pub use crate::deployment::Deployment;
pub use crate::describe::figures::repair as describe_repair;
pub use crate::describe::verdict::of_data as describe_data;
pub use crate::describe::{Description, describe, describe_local};
pub use crate::disk_problem::{DiskProblem, Registration};
pub use crate::findings::{DataFinding, record};

/// Gives the leader's status a new verdict. `copies` is the number of copies that a new chunk gets.
pub fn conclude(status: &mut ClusterStatus, copies: Option<u8>) {
    status.verdict = None;
    let mut verdict = describe(&assess(status), status).verdict;
    verdict.copies = copies;
    // `kvfs status --check` and the metrics read the state, so it must agree with the verdict.
    if verdict.code == HealthCode::Checking {
        status.data.state = DataState::Checking;
    }
    status.verdict = Some(verdict);
}

/// Adds the KMS keys that a gateway cannot decrypt to a status, and then the health summary. The
/// leader cannot know of those keys, because coordinators have no master key.
pub fn complete(status: &mut ClusterStatus, keys: Option<&NamedKeys>) {
    if let Some(keys) = keys
        && findings::record_locked_keys(&mut status.data, keys)
    {
        status.verdict = Some(describe_data(&status.data));
    }
    let Description { verdict, summary } = describe(&assess(status), status);
    status.verdict = Some(verdict);
    status.health = Some(summary);
}
