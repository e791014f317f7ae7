//! The findings about the stored data. A status has each of them as a code and as a sentence.

use admin_api::keys::kms::NamedKeys;
use admin_api::repair::{DataReport, DataState, Reason};
use domain::plural::{counted, counted_as};

use crate::deployment::Deployment;

/// A reason why the data is not `safe`. Disks are given by their addresses, and an erasure-coded
/// stripe counts as one chunk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DataFinding {
    /// This many chunks cannot be read.
    Unreadable(u64),
    /// So many disks do not respond that all copies of some chunk may be on them.
    MayBeUnreadable,
    /// One further failure can destroy some chunks.
    Critical {
        /// The number of those chunks.
        chunks: u64,
        /// Whether the failure of one disk is enough, as opposed to that of a failure domain.
        by_one_disk: bool,
    },
    /// This many chunks lack a copy or shard.
    Reduced(u64),
    /// This many chunks should have more copies than there are disks.
    TooFewDisks(u64),
    /// This many copies or shards are on disks that do not respond.
    Unreachable(u64),
    /// So many disks do not respond that their data is not rebuilt automatically.
    HalfUnreachable,
    /// A disk was used with newer metadata than the store has now, so the metadata is an old copy.
    Outdated,
    /// The disks have changed, and the placement of some chunks has not been recomputed yet.
    Unplanned,
    /// The files of these disks have not been compared with the metadata (an *inventory check*)
    /// since their start. For a disk that is still listing its files, the number is its progress in
    /// percent.
    InventoryUnchecked(Vec<(String, Option<u8>)>),
    /// The last inventory check of each of these disks has failed with this error.
    InventoryCheckFailed(Vec<(String, String)>),
    /// Deletes are on hold for this stored reason.
    OnHold(String),
    /// These disks belong to another cluster.
    OtherCluster(Vec<String>),
}

/// Sets the state of a report to the worst state among the findings, and lists them as its reasons.
pub fn record(report: &mut DataReport, findings: &[DataFinding], deployment: &Deployment) {
    let (codes, states): (Vec<_>, Vec<_>) = findings.iter().map(DataFinding::classify).unzip();
    report.state = states.into_iter().max().unwrap_or(DataState::Safe);
    report.reason_codes = codes;
    report.reasons = findings
        .iter()
        .map(|finding| finding.describe(deployment))
        .collect();
}

/// Adds a reason for each enabled key that cannot be decrypted. Returns whether there is any.
pub(crate) fn record_locked_keys(report: &mut DataReport, keys: &NamedKeys) -> bool {
    let mut is_any_locked = false;
    for key in keys.keys.iter().filter(|key| key.is_enabled) {
        let Some(problem) = &key.problem else {
            continue;
        };
        let name = &key.name;
        let reason = format!("this gateway cannot decrypt the key {name}: {problem}");
        // The reason may be listed already, because both the gateway and then the CLI call this
        // function on the same status.
        if !report.reasons.contains(&reason) {
            report.reasons.push(reason);
        }
        report.state = DataState::Unreadable;
        is_any_locked = true;
    }
    is_any_locked
}

impl DataFinding {
    /// Returns the code of the finding, and the best state that the data can have with it.
    fn classify(&self) -> (Reason, DataState) {
        use DataState::{Checking, Reduced, Unreadable};
        match self {
            Self::Unreadable(_) => (Reason::Unreadable, Unreadable),
            Self::MayBeUnreadable => (Reason::MayBeUnreadable, Unreadable),
            Self::Critical { .. } => (Reason::Critical, Reduced),
            Self::Reduced(_) => (Reason::Reduced, Reduced),
            Self::TooFewDisks(_) => (Reason::TooFewNodes, Reduced),
            Self::Unreachable(_) => (Reason::Unreachable, Reduced),
            Self::HalfUnreachable => (Reason::HalfUnreachable, Reduced),
            Self::Outdated => (Reason::Outdated, Reduced),
            Self::Unplanned => (Reason::Unplanned, Checking),
            Self::InventoryUnchecked(_) => (Reason::InventoryUnchecked, Checking),
            Self::InventoryCheckFailed(_) => (Reason::InventoryCheckFailed, Checking),
            Self::OnHold(_) => (Reason::OnHold, Checking),
            Self::OtherCluster(_) => (Reason::OtherCluster, Checking),
        }
    }

    fn describe(&self, deployment: &Deployment) -> String {
        // The advice applies only to the separate roles. `kvfs server` needs other commands, and
        // gets them in the status's next step.
        let with_advice = |problem: &str, advice: &str| match deployment {
            Deployment::Roles => format!("{problem}: {advice}"),
            Deployment::Servers(_) => problem.to_string(),
        };
        match self {
            Self::Unreadable(chunks) => {
                format!("{} cannot be read right now", counted(chunks, "chunk"))
            }
            Self::MayBeUnreadable => {
                "so many disks are not responding that all copies of a chunk can be on them".into()
            }
            Self::Critical {
                chunks,
                by_one_disk,
            } => {
                let failure = if *by_one_disk {
                    "the next disk failure"
                } else {
                    "the loss of a server or failure domain"
                };
                format!("{failure} can destroy {}", counted(chunks, "chunk"))
            }
            Self::Reduced(chunks) => {
                let subject = counted_as(chunks, "chunk has", "chunks have");
                format!("{subject} fewer copies or shards than desired")
            }
            Self::TooFewDisks(chunks) => {
                let chunks = counted(chunks, "chunk");
                let problem = format!("{chunks} should have more copies than there are disks");
                with_advice(&problem, "add a node")
            }
            Self::Unreachable(files) => {
                format!("{files} copies or shards are on disks that do not respond")
            }
            Self::HalfUnreachable => with_advice(
                "half of the disks do not respond, which is too many for an automatic rebuild",
                "if a node is gone for good, run `kvfs node lose ADDR`",
            ),
            Self::Outdated => "a disk was used with newer metadata than the store has now".into(),
            Self::Unplanned => {
                "the disks have changed, and kvfs is working out where each copy belongs".into()
            }
            Self::InventoryUnchecked(disks) => {
                let disks = disks.iter().map(|(addr, listed)| match listed {
                    Some(percent) => format!("{} ({percent} % listed)", deployment.name(addr)),
                    None => deployment.name(addr),
                });
                format!(
                    "the files of {} were not compared with the metadata since the last start",
                    Vec::from_iter(disks).join(", ")
                )
            }
            Self::InventoryCheckFailed(disks) => {
                let errors = disks.iter().map(|(addr, error)| {
                    format!("{}: {}", deployment.name(addr), deployment.quote(error))
                });
                format!(
                    "some files could not be compared with the metadata: {}",
                    Vec::from_iter(errors).join("; ")
                )
            }
            Self::OnHold(reason) => format!("deletes are on hold: {}", deployment.quote(reason)),
            Self::OtherCluster(disks) => format!(
                "the directories of {} belong to another cluster: this may be the wrong metadata",
                Vec::from_iter(disks.iter().map(|addr| deployment.name(addr))).join(", ")
            ),
        }
    }
}
