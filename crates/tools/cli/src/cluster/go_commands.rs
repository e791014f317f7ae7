//! Accepts the commands of the *Go version*, an older program with the same name and purpose, and
//! maps them to their equivalents here. `--help` does not list them.

use admin_api::AdminError;
use admin_api::endpoints::{COLLECT_GARBAGE, STATUS};
use anyhow::{Result, bail};
use clap::{Args, Subcommand};

use crate::cluster::repair::{Plan, Repair};
use crate::cluster::status;
use crate::session::Session;

/// `--plan` or `--apply`.
#[derive(Args)]
pub struct PlanOrApply {
    /// Show what would be done.
    #[arg(long, hide = true)]
    plan: bool,
    /// Do it.
    #[arg(long, hide = true, conflicts_with = "plan")]
    apply: bool,
    /// Accepted without effect: the store decides how much it does at once.
    #[arg(long, hide = true)]
    concurrency: Option<u32>,
}

impl PlanOrApply {
    /// Runs `kvfs rebalance` or `kvfs repair`, which are the same here.
    pub async fn repair(self, session: &mut Session<'_>) -> Result<()> {
        match (self.plan, self.apply) {
            (_, true) => Repair::Run { max: None }.run(session).await,
            (true, _) => Repair::Plan(Plan::default()).run(session).await,
            _ => bail!(
                "expected a command, for example `kvfs repair plan`; see `kvfs repair --help`"
            ),
        }
    }
}

const ON_HOLD: &str =
    "deletes are on hold, so no more space is freed; `kvfs status` says how to end the hold";

/// `kvfs gc`, which is the same in the Go version.
#[derive(Args)]
pub struct Gc {
    /// Delete everything that no object needs now, without a delay.
    #[arg(long)]
    apply: bool,
    /// Show how much data is waiting to be deleted. This is the default.
    #[arg(long, conflicts_with = "apply")]
    plan: bool,
    /// Accepted without effect: the store decides how much it does at once.
    #[arg(long, hide = true)]
    concurrency: Option<u32>,
}

impl Gc {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        if self.apply {
            return collect_garbage(session).await;
        }
        let status = session.admin()?.fetch(&STATUS).await?;
        session.show(&status, |out, status| {
            writeln!(
                out,
                "{} removed objects and {} chunks are waiting to be deleted",
                status.trash, status.garbage
            )
        })
    }
}

/// Compares nodes and metadata.
#[derive(Subcommand)]
pub enum AntiEntropy {
    /// Compare and read all files.
    Run,
    /// Repair what is missing.
    Repair {
        /// Show what would be done.
        #[arg(long)]
        dry_run: bool,
        /// Accepted without effect: damaged files are always repaired.
        #[arg(long)]
        corrupt: bool,
        /// Accepted without effect: stripes are always repaired.
        #[arg(long)]
        ec: bool,
        /// Maximum number of chunks. 0 means all.
        #[arg(long, default_value_t = 0)]
        max_repairs: u64,
    },
}

impl AntiEntropy {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        match self {
            AntiEntropy::Run => Repair::Check.run(session).await,
            AntiEntropy::Repair { dry_run: true, .. } => {
                Repair::Plan(Plan::default()).run(session).await
            }
            AntiEntropy::Repair { max_repairs, .. } => {
                let max = Some(max_repairs).filter(|max| *max > 0);
                Repair::Run { max }.run(session).await
            }
        }
    }
}

/// Shows what repairs do automatically.
pub async fn auto(session: &mut Session<'_>) -> Result<()> {
    let report = session.admin()?.fetch(&STATUS).await?.data;
    session.show(&report, |out, report| status::data(out, report))
}

/// Runs `kvfs gc --apply`. It prints the report even if it fails, because scripts read the note.
async fn collect_garbage(session: &mut Session<'_>) -> Result<()> {
    let admin = session.admin()?;
    let mut report = admin.fetch(&COLLECT_GARBAGE).await?;
    let failure = report.note.clone();

    // The status only adds an explanation, so a caller who cannot read it still gets the report.
    let is_on_hold = failure.is_none()
        && (admin.fetch(&STATUS).await).is_ok_and(|status| status.hold_deletes.is_some());
    if is_on_hold {
        report.note = Some(ON_HOLD.into());
    }
    session.show(&report, |out, report| {
        writeln!(
            out,
            "deleted {} records and {} copies since the start",
            report.records, report.copies
        )?;
        if is_on_hold {
            writeln!(out, "{ON_HOLD}")?;
        }
        Ok(())
    })?;

    failure.map_or(Ok(()), |cause| {
        let reason = format!("garbage collection has not finished: {cause}");
        Err(AdminError::Unavailable(reason).into())
    })
}
