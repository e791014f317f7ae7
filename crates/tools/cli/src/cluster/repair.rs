//! `kvfs repair`: what repairs do, and how to control them.

use std::io::{self, Write};
use std::time::Duration;

use admin_api::endpoints::requests::Most;
use admin_api::endpoints::{CHANGE_REPAIRS, CHECK_DATA, PLAN_REPAIRS, RUN_REPAIRS, STATUS};
use admin_api::repair::{CheckState, DataReport, RepairChange, RepairPlan, RepairRun, WhatIf};
use anyhow::{Result, bail};
use bootstrap::sizes;
use clap::{Args, Subcommand};
use domain::record::Paused;
use health::facts::GatewayFacts;

use crate::cluster::{disk_name, status};
use crate::confirmation::counted;
use crate::output::progress::Progress;
use crate::output::{human, span};
use crate::session::Session;

/// Interval between two polls of a running check.
const LOOK_EVERY: Duration = Duration::from_millis(200);

/// Repairs: what they would do, and how fast. They run automatically.
#[derive(Subcommand)]
pub enum Repair {
    /// Show what repairs and rebalancing would do, and change nothing.
    #[command(after_help = "\
Examples:
  kvfs repair plan                              what is left to do
  kvfs repair plan --drain a:/mnt/d3            what would move if this disk had to go
  kvfs repair plan --lose dn1:8080 --lose dn2:8080
  kvfs repair plan --add dn7:8080")]
    Plan(Plan),
    /// Pause repairs and rebalancing. Data that one more failure could destroy is still repaired.
    Pause {
        /// Also pause the repair of data that one more failure could destroy.
        #[arg(long)]
        all: bool,
    },
    /// Continue after a pause.
    Resume,
    /// Limit the speed of repairs and rebalancing. The limit does not apply to data that one more
    /// failure could destroy.
    #[command(after_help = "\
Examples:
  kvfs repair limit 32MiB
  kvfs repair limit default        the speed in the settings (REPAIR_RATE)")]
    Limit {
        /// Bytes per second, such as 32MiB, or `default`.
        rate: String,
    },
    /// Repair and move chunks now, also during a pause.
    Run {
        /// Maximum number of chunks.
        #[arg(long, value_name = "N")]
        max: Option<u64>,
    },
    /// Run an inventory check and a scrub now, repair what is missing, and say whether the data is
    /// safe.
    ///
    /// The inventory check compares each disk's files with the metadata, and the scrub reads every
    /// byte on all disks. The exit codes are those of `kvfs status --check`.
    Check,
}

/// Changes of the nodes to plan for.
#[derive(Args, Default)]
pub struct Plan {
    /// Plan as if this disk were drained. Give SERVER:PATH, or the address of its data node.
    #[arg(long, value_name = "DISK")]
    drain: Vec<String>,
    /// Plan as if this disk were lost.
    #[arg(long, value_name = "DISK")]
    lose: Vec<String>,
    /// Plan as if this disk were added.
    #[arg(long, value_name = "HOST:PORT")]
    add: Vec<String>,
    /// Show each file, at most the first thousand.
    #[arg(long, short)]
    verbose: bool,
}

impl Repair {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        match self {
            Repair::Plan(plan) => plan.run(session).await,
            Repair::Pause { all } => {
                let paused = if all { Paused::All } else { Paused::Most };
                change(session, Some(paused), None).await
            }
            Repair::Resume => change(session, Some(Paused::Nothing), None).await,
            Repair::Limit { rate } => {
                if let Some(warning) = sizes::bits_warning(&rate) {
                    eprintln!("warning: {warning}");
                }
                let rate = match rate.as_str() {
                    "default" => 0,
                    rate => sizes::parse_rate(rate)?,
                };
                change(session, None, Some(rate)).await
            }
            Repair::Run { max } => run(session, max).await,
            Repair::Check => check(session).await,
        }
    }
}

impl Plan {
    async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let mut what_if = WhatIf {
            drain: self.drain,
            lose: self.lose,
            add: self.add,
        };
        let admin = session.admin()?;
        for name in what_if.drain.iter_mut().chain(&mut what_if.lose) {
            *name = disk_name::address_of(&admin, name).await?;
        }
        let plan = admin.send(&PLAN_REPAIRS, &Some(what_if)).await?;
        let rate = admin.fetch(&STATUS).await?.data.rate;

        // Programs get the addresses of the disks, and people get their names.
        let names = disk_name::all(&admin).await;
        let mut named = plan.clone();
        let of_nodes = named.nodes.iter_mut().map(|node| &mut node.addr);
        for address in of_nodes.chain(named.steps.iter_mut().map(|step| &mut step.node)) {
            *address = names.name_of(address);
        }
        session.show(&plan, |out, _| show_plan(out, &named, rate, self.verbose))
    }
}

fn show_plan(out: &mut dyn Write, plan: &RepairPlan, rate: u64, verbose: bool) -> io::Result<()> {
    if plan.unreadable > 0 {
        writeln!(
            out,
            "lost      {} chunks could not be read",
            plan.unreadable
        )?;
    }
    if plan.waiting > 0 {
        writeln!(
            out,
            "waiting   {} chunks should have more copies than there are disks",
            plan.waiting
        )?;
    }
    if plan.copies + plan.reclaims == 0 {
        return writeln!(out, "nothing to do");
    }

    if plan.copies > 0 {
        let to = plan.nodes.iter().filter(|node| node.copies > 0);
        let to = to.map(|node| format!("{} +{}", node.addr, human(node.copy_bytes)));
        writeln!(
            out,
            "copy      {} chunks, {}: {}",
            plan.copies,
            human(plan.copy_bytes),
            to.collect::<Vec<_>>().join(", ")
        )?;
    }
    let from = plan.nodes.iter().filter(|node| node.reclaims > 0);
    let from = from.map(|node| format!("{} on {}", node.reclaims, node.addr));
    let from: Vec<_> = from.collect();
    if !from.is_empty() {
        writeln!(out, "release   {}, after the copies exist", from.join(", "))?;
    }
    if let Some(seconds) = plan.copy_bytes.checked_div(rate)
        && plan.copies > 0
    {
        let time = span(seconds.max(1));
        writeln!(out, "time      at least {time} at {}/s", human(rate))?;
    }
    if verbose {
        for step in &plan.steps {
            let (action, unit, node) = (&step.action, &step.unit, &step.node);
            writeln!(out, "{action:<9} {unit} shard {} on {node}", step.shard)?;
        }
    }
    Ok(())
}

async fn change(
    session: &mut Session<'_>,
    paused: Option<Paused>,
    rate: Option<u64>,
) -> Result<()> {
    let change = RepairChange { paused, rate };
    let report = session.admin()?.send(&CHANGE_REPAIRS, &change).await?;
    session.show(&report, |out, report| {
        let state = match report.paused {
            Paused::Nothing => "repairs run",
            Paused::Most => "repairs are paused, except for chunks with one copy left",
            Paused::All => "repairs are paused",
        };
        writeln!(out, "{state}, at most {}/s", human(report.rate))
    })
}

async fn run(session: &mut Session<'_>, max: Option<u64>) -> Result<()> {
    let admin = session.admin()?;
    let mut total = RepairRun::default();
    loop {
        // Without a limit, split the work into several requests, so that no request takes too long.
        let done = admin.query(&RUN_REPAIRS, &Most { max }).await?;
        total.units += done.units;
        total.copies += done.copies;
        total.left = done.left;
        if max.is_some() || done.units == 0 {
            break;
        }
    }
    session.show(&total, |out, total| {
        writeln!(
            out,
            "worked on {} chunks, created {} copies; {} chunks are left",
            total.units, total.copies, total.left
        )
    })
}

async fn check(session: &mut Session<'_>) -> Result<()> {
    let admin = session.admin()?;
    let mut report = admin.fetch(&CHECK_DATA).await?;
    let progress = Progress::of_text();
    loop {
        match report.check.state {
            CheckState::Done => break,
            CheckState::Failed | CheckState::None => bail!(
                "the check is incomplete: {}",
                report
                    .check
                    .failure
                    .as_deref()
                    .unwrap_or("the leader has changed")
            ),
            _ => {}
        }
        progress.show(check_state(&report));
        tokio::time::sleep(LOOK_EVERY).await;
        report = admin.fetch(&STATUS).await?.data;
    }
    progress.end();
    session.show(&report, |out, report| {
        status::data(out, report)?;
        match report.check.bad_files {
            0 => Ok(()),
            files => writeln!(
                out,
                "found     {} missing or damaged",
                counted(files, "file")
            ),
        }
    })?;
    let mut current = admin.fetch(&STATUS).await?;
    health::complete(&mut current, &GatewayFacts::default());
    status::require_safe(report.state, current.health.unwrap_or_default().code)
}

fn check_state(report: &DataReport) -> String {
    let check = &report.check;
    match check.state {
        CheckState::Reading => format!(
            "reading all files: {} of {}",
            human(check.read_bytes),
            human(check.all_bytes)
        ),
        CheckState::Repairing => format!("repairing: {} to copy", human(report.copy_bytes)),
        _ => "comparing the files of all disks with the metadata".into(),
    }
}
