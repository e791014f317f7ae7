//! The steps that `kvfs cluster recover` takes for every source, and its report.

use admin_api::recovery::restore::RestorePoint;
use anyhow::Result;
use client::HttpAdmin;
use serde::Serialize;

use crate::{DataRestoreReport, Plan, Source};

/// How a command reaches the store and its operator.
#[derive(Clone, Copy)]
pub struct Connection<'a> {
    /// Returns a client for one server. It is called again and again, because a restart can change
    /// the server's port.
    pub connect: &'a dyn Fn() -> Result<HttpAdmin>,
    /// Shows the current step, followed by a colon and any details.
    pub show_progress: &'a dyn Fn(&str),
}

/// How far a command has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "kebab-case")]
pub enum Outcome {
    /// The metadata works, so there is nothing to recover.
    NotNeeded,
    /// There is a plan, which has not been applied.
    Planned,
    /// The plan has blockers, so nothing was changed.
    Refused,
    /// The servers have the new metadata, and the phases after the commit remain.
    Unfinished,
    /// The store has the metadata of a recovery, and uses its disks.
    Recovered,
    /// The store has the metadata and the data of a restore.
    Restored,
    /// An earlier command has completed this restore, so nothing was changed.
    AlreadyRestored,
}

/// The result of a command, for any source.
#[derive(Clone, Debug, Serialize)]
#[expect(missing_docs)]
pub struct Report {
    pub outcome: Outcome,
    /// `None` if the current metadata stays in place.
    pub source: Option<Source>,
    /// The server that has made the plan of a recovery.
    pub server: Option<String>,
    /// The restore point or the file of a restore.
    pub point: Option<RestorePoint>,
    /// `None` if an earlier command has applied the plan of a restore.
    pub plan: Option<Plan>,
    /// Number of objects and versions in the plan that lack a chunk.
    pub lost_objects: u64,
    /// The first of their names.
    pub lost_names: Vec<String>,
    /// What a restore has copied, if this command has come that far.
    pub data: Option<DataRestoreReport>,
    /// Whether the store now has objects that cannot be read.
    pub has_lost_objects: bool,
    /// A sentence about each disk that has failed after the plan of a recovery was made.
    #[serde(skip)]
    pub failed_disks: Vec<String>,
    /// The servers that were still not ready some time after a restore had copied the data.
    pub unready_servers: Vec<String>,
    /// Whether a recovery has brought back a restore that still has to copy its data.
    #[serde(skip)]
    pub lacks_data: bool,
    /// Whether the store waits for `kvfs cluster resume`.
    pub is_paused: bool,
    /// Why a recovery has left deletes on hold for the objects of a move, and what to do.
    #[serde(skip)]
    pub source_refusal: Option<String>,
}

impl Report {
    /// Returns a report without a plan or any findings.
    pub fn new(outcome: Outcome, source: Option<Source>) -> Self {
        Self {
            outcome,
            source,
            server: None,
            point: None,
            plan: None,
            lost_objects: 0,
            lost_names: Vec::new(),
            data: None,
            has_lost_objects: false,
            failed_disks: Vec::new(),
            unready_servers: Vec::new(),
            lacks_data: false,
            is_paused: false,
            source_refusal: None,
        }
    }

    /// Returns the report of a new plan, which its blockers may refuse.
    pub(super) fn of_plan(plan: Plan, source: Option<Source>, force: bool) -> Self {
        let outcome = if plan.is_allowed(force) {
            Outcome::Planned
        } else {
            Outcome::Refused
        };
        Self {
            plan: Some(plan),
            ..Self::new(outcome, source)
        }
    }
}

/// The requests in which recoveries and restores differ.
pub(super) trait Procedure {
    /// Has a server make a plan, or finds out how far an earlier command has come.
    async fn plan(&mut self) -> Result<Report>;

    /// Has the plan applied, up to its commit.
    async fn commit(&mut self, report: &mut Report) -> Result<()>;

    /// Runs the phases after the commit.
    async fn complete(&mut self, report: &mut Report) -> Result<()>;
}

/// Begins or continues a recovery or a restore. `review` gets each new plan before it is
/// applied, and can stop the command with an error.
pub(super) async fn run(
    mut procedure: impl Procedure,
    is_dry_run: bool,
    review: impl FnOnce(&Report) -> Result<()>,
) -> Result<Report> {
    let mut report = Box::pin(procedure.plan()).await?;
    if report.plan.is_some() {
        review(&report)?;
    }
    if is_dry_run {
        return Ok(report);
    }
    if report.outcome == Outcome::Planned {
        Box::pin(procedure.commit(&mut report)).await?;
    }
    if report.outcome == Outcome::Unfinished {
        Box::pin(procedure.complete(&mut report)).await?;
    }
    Ok(report)
}
