//! A scale model of a large store. Its shards have a thousandth of their real size, while its
//! metadata and its indexes have their full size. So a million stripes stand for 8.4 TB.
//!
//! `BENCH_STRIPES` lists the sizes, `BENCH_PHASES` the phases in their order, and `BENCH_SERVERS`
//! is 1 or 3. The directory `BENCH_STORES` keeps the stores, their logs and their backup targets.

mod backup;
mod clients;
mod direct;
mod model;
mod outages;
mod repair;
mod traffic;

use anyhow::{Context, Result, ensure};
use harness::report::{goal, number};

use self::model::Model;
use super::kept;
use super::options::count;

/// A part of the benchmark.
#[derive(Clone, Copy, Debug)]
enum Phase {
    Fill,
    Write,
    Small,
    Start,
    Backup,
    Recovery,
    Repair,
    Delete,
}

/// The phases by name, in their default order. The first only runs on request, in place of `fill`.
/// The last two leave work for the server behind.
const PHASES: [(&str, Phase); 8] = [
    ("write", Phase::Write),
    ("fill", Phase::Fill),
    ("small", Phase::Small),
    ("start", Phase::Start),
    ("backup", Phase::Backup),
    ("recovery", Phase::Recovery),
    ("repair", Phase::Repair),
    ("delete", Phase::Delete),
];

/// Runs the chosen phases for each size. The phases after a failed one still run.
pub async fn run() -> Result<()> {
    let (phases, servers) = (phases()?, count("BENCH_SERVERS", 1)?);
    ensure!(matches!(servers, 1 | 3), "BENCH_SERVERS must be 1 or 3");
    let sizes = std::env::var("BENCH_STRIPES").unwrap_or_else(|_| "100000,1000000".into());
    let (parent, _temporary) = kept::home(&format!("stripes-on-{servers}"))?;
    let mut failed = 0;
    for size in sizes.split(',') {
        let stripes = size.parse().context("BENCH_STRIPES is not a number")?;
        let mut model = Model::open(&parent, stripes, servers as usize)?;
        for (name, phase) in &phases {
            println!("   == {name}, with {stripes} stripes");
            if let Err(error) = phase.run(&mut model).await {
                number(&format!("{name} failed"), format!("{error:#}"));
                // This fails if a server has ended, which the error above already shows.
                model.show_memory().ok();
                failed += 1;
            }
        }
        model.stop().await;
    }
    goal("phases that failed", failed, "none", failed == 0);
    Ok(())
}

fn phases() -> Result<Vec<(&'static str, Phase)>> {
    let Ok(list) = std::env::var("BENCH_PHASES") else {
        return Ok(PHASES[1..].to_vec());
    };
    let find = |word| {
        let found = PHASES.into_iter().find(|(name, _)| *name == word);
        let names = PHASES.map(|(name, _)| name);
        found.with_context(|| format!("BENCH_PHASES: expected some of {names:?}"))
    };
    list.split(',').map(find).collect()
}

impl Phase {
    async fn run(self, model: &mut Model) -> Result<()> {
        ensure!(
            matches!(self, Self::Fill | Self::Write) || model.objects()? > 0,
            "the store is empty, so run the phase `fill` first"
        );
        ensure!(
            !matches!(self, Self::Fill) || model.written_objects()?.is_none(),
            "a store that was written directly cannot be filled"
        );
        match self {
            Self::Write => direct::write(model).await,
            Self::Fill => traffic::fill(model).await,
            Self::Small => traffic::small(model).await,
            Self::Start => outages::start(model).await,
            Self::Backup => backup::run(model).await,
            Self::Recovery => outages::recovery(model).await,
            Self::Repair => repair::run(model).await,
            Self::Delete => traffic::delete(model).await,
        }
    }
}
