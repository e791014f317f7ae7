//! Runs simulations, and reports errors with the events that preceded them.

use sim::cluster::on_one_thread;
use sim::injected_bug::InjectedBug;

use crate::accidents;
use crate::layouts::{self, Script};
use crate::notes::{Counts, Notes};
use crate::operator::{self, SwitchedOff, Task};
use crate::panics;
use crate::scenario::Scenario;
use crate::server_scenario::ServerScenario;
use crate::snapshots::{self, Plan};

/// An error that a simulation found.
#[derive(Clone, Debug, thiserror::Error)]
#[error("seed {seed}, after {operations} operations: {what}\n{trace}")]
pub struct Finding {
    /// Seed of the simulation.
    pub seed: u64,
    /// Number of requests before the error.
    pub operations: u64,
    /// Description of the error.
    pub what: String,
    /// The events before the error.
    pub trace: String,
}

/// Result of a simulation without errors.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RunSummary {
    /// Numbers of events.
    pub counts: Counts,
    /// A digest of every request, response and fault.
    pub digest: u64,
}

/// Runs the simulation of `seed` with at least `operations` requests. `plant` is a bug to inject.
///
/// A panic in any task counts as an error.
pub fn run_seed(
    seed: u64,
    operations: u64,
    plant: Option<InjectedBug>,
) -> Result<RunSummary, Box<Finding>> {
    // Switch repairs off if a bug is injected, because they would restore the lost copies before
    // the simulation notices.
    let repairs = plant.is_none();
    report(seed, async |notes| {
        Scenario::new(seed, repairs, notes)
            .run(operations, plant)
            .await
    })
}

/// Runs a cluster of `servers` processes of `kvfs server` with S3 clients, and causes `faults`
/// random faults.
pub fn run_servers(
    seed: u64,
    servers: usize,
    faults: u64,
    plant: Option<InjectedBug>,
) -> Result<RunSummary, Box<Finding>> {
    report(seed, async |notes| {
        ServerScenario::new(seed, servers, notes)
            .run(faults, plant)
            .await
    })
}

/// Checks that some order of the requests explains all responses to concurrent S3 clients.
pub fn run_s3_histories(seed: u64) -> Result<RunSummary, Box<Finding>> {
    report(seed, async |notes| {
        Box::pin(crate::s3_histories::run(seed, notes)).await
    })
}

/// Lets the simulated [`operator`] do this number of tasks.
pub fn run_operator(
    seed: u64,
    tasks: u64,
    off: Option<SwitchedOff>,
) -> Result<RunSummary, Box<Finding>> {
    report(seed, async |notes| {
        Box::pin(operator::run(seed, &vec![None; tasks as usize], off, notes)).await
    })
}

/// Lets the simulated [`operator`] do one task, which the hardware of the seed must allow.
pub fn run_task(
    seed: u64,
    task: Task,
    off: Option<SwitchedOff>,
) -> Result<RunSummary, Box<Finding>> {
    report(seed, async |notes| {
        Box::pin(operator::run(seed, &[Some(task)], off, notes)).await
    })
}

/// Lets the simulated [`operator`] swap disks in running servers.
pub fn run_swaps(seed: u64) -> Result<RunSummary, Box<Finding>> {
    report(seed, async |notes| {
        Box::pin(operator::swap(seed, notes)).await
    })
}

/// Lets the simulated [`operator`] follow the advice while disks with last copies are away.
pub fn run_rescue(seed: u64) -> Result<RunSummary, Box<Finding>> {
    report(seed, async |notes| {
        Box::pin(operator::rescue(seed, notes)).await
    })
}

/// Lets the simulated [`operator`] resize a store of one disk to each of `layouts`, which give the
/// number of disks in each server. One of `faults` follows each change.
pub fn run_growth(
    seed: u64,
    layouts: &[Vec<usize>],
    faults: &[Task],
) -> Result<RunSummary, Box<Finding>> {
    report(seed, async |notes| {
        Box::pin(operator::grow(seed, layouts, faults, notes)).await
    })
}

/// Checks the properties of [`layouts`] during a script.
pub fn run_layout(seed: u64, script: &Script) -> Result<RunSummary, Box<Finding>> {
    report(seed, async |notes| {
        Box::pin(layouts::run(seed, script, notes)).await
    })
}

/// Checks the properties of [`accidents`] with the hardware and the accidents of a seed.
pub fn run_accidents(seed: u64) -> Result<RunSummary, Box<Finding>> {
    report(seed, async |notes| {
        Box::pin(accidents::run(seed, notes)).await
    })
}

/// Checks the promises of [`snapshots`] after the accident of a plan.
pub fn run_snapshot(seed: u64, plan: Plan) -> Result<RunSummary, Box<Finding>> {
    report_runs(seed, |notes| snapshots::run(seed, plan, notes))
}

fn report(
    seed: u64,
    scenario: impl AsyncFnOnce(&mut Notes) -> Result<(), String>,
) -> Result<RunSummary, Box<Finding>> {
    report_runs(seed, |notes| on_one_thread(scenario(notes)))
}

/// Does the same as [`report`] for a function that starts its own simulations.
fn report_runs(
    seed: u64,
    runs: impl FnOnce(&mut Notes) -> Result<(), String>,
) -> Result<RunSummary, Box<Finding>> {
    let mut notes = Notes::default();
    let ended = panics::caught(|| runs(&mut notes));

    let what = match ended {
        Ok(Ok(())) => {
            return Ok(RunSummary {
                counts: notes.counts,
                digest: notes.digest,
            });
        }
        Ok(Err(what)) => what,
        Err(panic) => format!("a task panicked: {panic}"),
    };

    let trace = notes
        .trace
        .iter()
        .map(|line| format!("    {line}\n"))
        .collect();
    Err(Box::new(Finding {
        seed,
        operations: notes.counts.operations,
        what,
        trace,
    }))
}
