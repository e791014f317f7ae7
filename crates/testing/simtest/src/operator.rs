//! A simulated operator, who changes a cluster under S3 load, and knows only what the store prints.
//!
//! A seed chooses the hardware and some tasks. The operator asks the store before each one, and
//! follows its advice afterwards, with the real commands as they are printed. A run fails if:
//!
//! - an acknowledged object is lost, although the store has said before each failure that it would
//!   survive it
//! - the store's prediction "can read" or "can write" is not true
//! - a printed command is refused, or the advice does not lead to the best possible state
//!
//! Limits: disks are rolled back only while their server is off. Lost messages and failed syncs do
//! not occur here, but in `server_scenario`.

mod advice;
mod built_in_key;
mod gray;
mod growth;
mod last_copies;
mod load;
mod swaps;
mod tasks;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use bootstrap::Secret;
use domain::failure_forecast::FailureForecast;
use server::config::Flaw;
use sim::injected_bug::InjectedBug;
use sim::mounts::MountFault;
use sim::random::Random;

use self::load::Load;
pub use self::tasks::Task;
use crate::notes::Notes;
use crate::site::{Shape, Site};

/// The hardware configurations. The seed selects one, in rotation.
const SHAPES: [Shape; 8] = [
    Shape::of(&[1, 1, 1]),
    Shape {
        scheme: Some("4+2"),
        ..Shape::of(&[2, 2, 2])
    },
    Shape {
        has_racks: true,
        ..Shape::of(&[1; 6])
    },
    Shape::of(&[2, 2, 2]),
    Shape::of(&[2, 2]),
    Shape::of(&[2]),
    Shape::of(&[1, 2, 1, 1]),
    Shape::of(&[1]),
];

/// The hardware for runs that only swap disks. Most have few servers, which keeps a run short.
const SWAP_SHAPES: [Shape; 6] = [
    Shape::of(&[3]),
    Shape::of(&[2, 2]),
    Shape::of(&[1, 1, 1]),
    Shape::of(&[2]),
    Shape {
        scheme: Some("4+2"),
        ..Shape::of(&[2, 2, 2])
    },
    Shape {
        is_aged: true,
        ..Shape::of(&[4])
    },
];

/// The hardware for runs in which too many disks are away.
const LAST_COPY_SHAPES: [Shape; 6] = [
    Shape {
        scheme: Some("4+2"),
        ..Shape::of(&[6])
    },
    Shape::of(&[2]),
    Shape::of(&[2, 2]),
    Shape::of(&[4]),
    Shape::of(&[1, 1, 1]),
    Shape {
        scheme: Some("4+2"),
        ..Shape::of(&[2, 2, 2])
    },
];

const DISK_FAULTS: [MountFault; 3] = [MountFault::ReadOnly, MountFault::Dead, MountFault::Hanging];

/// A protection that is switched off, to test that the simulated operator finds the resulting
/// fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SwitchedOff {
    /// A server reports readiness before it has its copies of the data.
    Readiness,
    /// A put that cannot write a stripe fails, instead of writing full copies.
    Fallback,
    /// The cluster never changes which servers are Raft voters.
    Votes,
}

struct Operator<'a> {
    site: Site,
    shape: Shape,
    load: Rc<Load>,
    random: Random,
    notes: &'a mut Notes,
    /// The machines that are gone for good.
    dead: BTreeSet<usize>,
    /// A machine with a disk that is not mounted, and where that is.
    unmounted: Option<(usize, PathBuf)>,
    /// A machine with a disk that is read-only, dead or hanging, and its mount point.
    failed: Option<(usize, PathBuf)>,
    /// The machine that runs a copy of another server.
    clone: Option<usize>,
    /// Whether the metadata of most voters is lost.
    needs_recovery: bool,
}

/// Runs a seed with these tasks, and chooses a random task for each `None`. Describes the first
/// error.
pub(crate) async fn run(
    seed: u64,
    tasks: &[Option<Task>],
    off: Option<SwitchedOff>,
    notes: &mut Notes,
) -> Result<(), String> {
    let flaw = match off {
        Some(SwitchedOff::Readiness) => Some(Flaw::ReadyWithoutCopies),
        Some(SwitchedOff::Votes) => Some(Flaw::VotesStay),
        Some(SwitchedOff::Fallback) | None => None,
    };
    let shape = Shape {
        flaw,
        has_vault: seed as usize / SHAPES.len() % 2 == 1,
        is_aged: seed as usize / SHAPES.len() / 2 % 2 == 1,
        ..SHAPES[seed as usize % SHAPES.len()]
    };
    run_on(seed, shape, off, Work::Tasks(tasks), notes).await
}

/// Begins with one disk, and resizes the store to each of `layouts`, which give the number of disks
/// in each server. One of `faults` happens at each size.
pub(crate) async fn grow(
    seed: u64,
    layouts: &[Vec<usize>],
    faults: &[Task],
    notes: &mut Notes,
) -> Result<(), String> {
    run_on(
        seed,
        Shape::of(&[1]),
        None,
        Work::Resize(layouts, faults),
        notes,
    )
    .await
}

/// Swaps disks in running servers, and does nothing else.
pub(crate) async fn swap(seed: u64, notes: &mut Notes) -> Result<(), String> {
    let shape = SWAP_SHAPES[seed as usize % SWAP_SHAPES.len()];
    // A single server is cheap to simulate, so it also meets the remains of an earlier swap.
    let count = if shape.disks.len() == 1 { 2 } else { 1 };
    run_on(seed, shape, None, Work::Swaps(count), notes).await
}

/// Takes more disks away than the data survives, and lets the advice decide about each of them.
pub(crate) async fn rescue(seed: u64, notes: &mut Notes) -> Result<(), String> {
    let shape = LAST_COPY_SHAPES[seed as usize % LAST_COPY_SHAPES.len()];
    run_on(seed, shape, None, Work::Rescue, notes).await
}

enum Work<'a> {
    Rescue,
    Swaps(usize),
    Tasks(&'a [Option<Task>]),
    Resize(&'a [Vec<usize>], &'a [Task]),
}

async fn run_on(
    seed: u64,
    shape: Shape,
    off: Option<SwitchedOff>,
    work: Work<'_>,
    notes: &mut Notes,
) -> Result<(), String> {
    notes.add(format!("{shape:?}"));
    let site = Site::start(seed, shape).await?;
    site.cluster
        .plant((off == Some(SwitchedOff::Fallback)).then_some(InjectedBug::NoFallback));

    let mut random = Random::new(seed);
    site.cluster.network().set_jitter(*random.pick(&[0, 3, 20]));
    let load = Rc::new(Load::fill(&site.cluster).await?);
    let writing = load.write_forever(random.fork());
    let mut operator = Operator {
        site,
        shape,
        load: load.clone(),
        random,
        notes,
        dead: BTreeSet::new(),
        unmounted: None,
        failed: None,
        clone: None,
        needs_recovery: false,
    };

    let result = tokio::select! {
        result = operator.work(work) => result,
        never = writing => never,
    };
    if result.is_err()
        && let Some(nth) = operator.site.running().pop()
    {
        let status = operator.site.run(nth, "kvfs status --verbose").await;
        operator.note(format!("$ kvfs status\n{}{}", status.text, status.error));
    }
    operator.notes.counts += load.counts();
    result
}

impl Operator<'_> {
    async fn work(&mut self, work: Work<'_>) -> Result<(), String> {
        self.follow_advice().await?;
        let tasks = match work {
            Work::Tasks(tasks) => tasks,
            Work::Rescue => return Box::pin(self.rescue_last_copies()).await,
            Work::Swaps(count) => {
                for _ in 0..count {
                    self.do_task(Some(Task::SwapDisk)).await?;
                    self.follow_advice().await?;
                }
                return Ok(());
            }
            Work::Resize(layouts, faults) => return Box::pin(self.resize(layouts, faults)).await,
        };
        for task in tasks {
            self.do_task(*task).await?;
            // Sometimes another server stops as soon as `kvfs cluster check` allows it.
            if !self.needs_recovery && self.random.chance(400) {
                pass(self.random.below(8)).await;
                self.stop_another().await?;
            }
            self.follow_advice().await?;
        }
        Ok(())
    }

    /// Fails unless clients can really read and write as far as the forecast `promised` says.
    /// Writes are tried through each running server.
    async fn verify(&mut self, promised: &FailureForecast) -> Result<(), String> {
        let reader = self.any_running()?;
        if promised.can_read {
            self.load
                .read_all(reader)
                .await
                .map_err(|error| format!("\"can read\" is not true: {error}"))?;
        }
        for nth in self
            .site
            .running()
            .into_iter()
            .filter(|_| promised.can_write)
        {
            self.load
                .write_each_size(nth)
                .await
                .map_err(|error| format!("\"can write\" is not true: {error}"))?;
        }
        Ok(())
    }

    fn any_running(&mut self) -> Result<usize, String> {
        let running = self.site.running();
        if running.is_empty() {
            return Err("no server runs".into());
        }
        Ok(*self.random.pick(&running))
    }

    fn draw_secret(&mut self) -> Option<Secret> {
        Secret::new(
            &[(); 4]
                .map(|()| format!("{:016x}", self.random.number()))
                .concat(),
        )
        .ok()
    }

    fn note(&mut self, what: String) {
        let seconds = self.site.cluster.clock().monotonic().as_secs_f32();
        self.notes.add(format!("{seconds:.1} s: {what}"));
    }
}

async fn pass(seconds: u64) {
    tokio::time::sleep(Duration::from_secs(seconds)).await;
}
