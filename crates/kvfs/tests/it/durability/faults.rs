//! Five nodes as processes, under load, one fault at a time, and then two.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};
use harness::content::Content;
use harness::report::{number, within};
use harness::{RoleCluster, Scale, Stopwatch, scenario};
use rustix::process::Signal;
use testkit::entropy::split_mix;
use tokio::task::JoinSet;

use crate::files::damage;
use crate::workload::{BUCKET, get_each, key, put_each};

const NODES: usize = 5;
const READERS: u64 = 6;
const WRITERS: u64 = 3;

/// The measurements of one phase.
#[derive(Default)]
struct Measured {
    reads: Vec<Duration>,
    writes: Vec<Duration>,
}

#[test]
fn objects_survive_killed_stopped_and_damaged_nodes() {
    scenario::run(&[], run(Scale::Test));
}

#[test]
#[ignore = "soak test"]
fn objects_survive_killed_stopped_and_damaged_nodes_timed_soak() {
    scenario::run(&[], run(Scale::Soak));
}

async fn run(scale: Scale) -> Result<()> {
    let (objects, seconds) = if scale.is_small() {
        (40, 1)
    } else {
        (1_500, 15)
    };
    let home = tempfile::tempdir()?;
    let mut fleet = RoleCluster::hosted(NODES).start(home.path()).await?;
    put_each(&fleet, 0..objects, content).await?;
    // Two faults at once need all three copies.
    fleet
        .operator()
        .until("all copies are recorded", |status| {
            status.degraded + status.data.arriving == 0
        })
        .await?;
    let phase = Duration::from_secs(seconds);
    let healthy = under_load(&fleet, objects, phase).await?;
    show("healthy", healthy);

    fleet.kill_node(0).await?;
    show("a node killed", under_load(&fleet, objects, phase).await?);
    get_each(&fleet, 0..objects, content)
        .await
        .context("with a node killed")?;
    fleet.restart_node(0).await?;
    fleet.until_up(0).await?;

    fleet.node(1)?.signal(Signal::STOP)?;
    let stopped = under_load(&fleet, objects, phase).await?;
    let (reads, writes) = (
        percentile(&stopped.reads, 99),
        percentile(&stopped.writes, 99),
    );
    show("a node stopped by SIGSTOP", stopped);
    within("p99 of reads under SIGSTOP", reads, Duration::from_secs(1));
    within(
        "p99 of writes under SIGSTOP",
        writes,
        Duration::from_secs(2),
    );
    get_each(&fleet, 0..objects, content)
        .await
        .context("with a node stopped")?;
    fleet.node(1)?.signal(Signal::CONT)?;
    fleet.until_up(1).await?;

    let damaged = damage(&fleet.node_dir(2), 1)?;
    number(
        "chunks corrupted, truncated or deleted on one node",
        damaged,
    );
    show(
        "a node's chunks damaged",
        under_load(&fleet, objects, phase).await?,
    );
    get_each(&fleet, 0..objects, content)
        .await
        .context("with a node damaged")?;

    fleet.kill_node(4).await?;
    show(
        "that node damaged and another killed",
        under_load(&fleet, objects, phase).await?,
    );
    get_each(&fleet, 0..objects, content)
        .await
        .context("with a node damaged and another killed")?;
    number("objects read back identical after each fault", objects);
    Ok(())
}

fn content(index: u64) -> Content {
    let mut random = index + 99;
    let size = match split_mix(&mut random) % 20 {
        0 => 5 << 20,
        1..4 => split_mix(&mut random) % (512 << 10),
        _ => split_mix(&mut random) % (16 << 10),
    };
    Content {
        seed: split_mix(&mut random),
        size,
    }
}

/// Runs readers and writers for `phase`; no request may fail.
async fn under_load(fleet: &RoleCluster, objects: u64, phase: Duration) -> Result<Measured> {
    static WRITTEN: AtomicU64 = AtomicU64::new(0);
    let stop = Arc::new(AtomicBool::new(false));
    let mut load = JoinSet::new();
    for worker in 0..READERS + WRITERS {
        let (native, stop) = (fleet.native().clone(), stop.clone());
        let mut random = worker * 7919 + WRITTEN.load(Ordering::Relaxed) + 1;
        load.spawn(async move {
            let mut took = Vec::new();
            while !stop.load(Ordering::Relaxed) {
                let begun = Stopwatch::start();
                if worker < READERS {
                    let index = split_mix(&mut random) % objects;
                    content(index).check(&native, BUCKET, &key(index)).await?;
                } else {
                    let written = WRITTEN.fetch_add(1, Ordering::Relaxed);
                    let key = format!("new-{written}");
                    content(written + 1_000_000)
                        .put(&native, BUCKET, &key)
                        .await?;
                }
                took.push(begun.elapsed());
            }
            anyhow::Ok((worker < READERS, took))
        });
    }

    // waits: for the length of the load
    tokio::time::sleep(phase).await;
    stop.store(true, Ordering::Relaxed);
    let mut measured = Measured::default();
    while let Some(worker) = load.join_next().await {
        let (reader, took) = worker??;
        if reader {
            measured.reads.extend(took)
        } else {
            measured.writes.extend(took)
        }
    }

    Ok(measured)
}

fn percentile(took: &[Duration], percent: usize) -> Duration {
    let mut sorted = took.to_vec();
    sorted.sort();
    sorted
        .get((sorted.len() * percent / 100).min(sorted.len().saturating_sub(1)))
        .copied()
        .unwrap_or_default()
}

fn show(what: &str, measured: Measured) {
    let line = |took: &[Duration]| {
        let (p50, p99, most) = (
            percentile(took, 50),
            percentile(took, 99),
            percentile(took, 100),
        );
        format!(
            "{} in all, p50 {p50:.1?}, p99 {p99:.1?}, longest {most:.1?}",
            took.len()
        )
    };
    number(&format!("{what}: reads"), line(&measured.reads));
    number(&format!("{what}: writes"), line(&measured.writes));
}
