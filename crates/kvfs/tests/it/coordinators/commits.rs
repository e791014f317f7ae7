//! The cost of a commit: a single commit needs one sync, and concurrent commits share a sync.

use std::path::Path;

use anyhow::{Context, Result, ensure};
use harness::report::{goal, number};
use harness::{RoleCluster, Shape, scenario};
use needs::Need;
use serde::Deserialize;

const AT_ONCE: [usize; 3] = [1, 16, 256];

/// One and sixteen writers take turns, so that other work on the machine affects both.
const TURNS: usize = 5;

/// The store makes a few commits of its own. A fixed number of commits, unlike a fixed time, keeps
/// the share of their syncs small on a slow machine too.
const SINGLE_COMMITS: &str = "--objects=1000";

/// A line of `kvfs bench meta --output json`.
#[derive(Clone, Debug, Deserialize)]
struct Measured {
    concurrency: usize,
    commits: u64,
    began: f64,
    seconds: f64,
    per_second: f64,
    p50_ms: f64,
    p999_ms: f64,
}

#[test]
#[ignore = "soak test"]
fn concurrent_commits_share_a_sync_timed_soak() {
    scenario::run(&[Need::Tracing], run());
}

async fn run() -> Result<()> {
    for coords in [1, 3] {
        latency(coords)
            .await
            .with_context(|| format!("latency with {coords} coordinators"))?;
        syncs(coords)
            .await
            .with_context(|| format!("syncs with {coords} coordinators"))?;
    }
    Ok(())
}

/// Measures the duration of a commit, alone and with others.
async fn latency(coords: usize) -> Result<()> {
    let home = tempfile::tempdir()?;
    let group = RoleCluster::of(Shape {
        coords,
        edges: 1,
        nodes: 3,
    })
    .start(home.path())
    .await?;
    let few = [1, 16].repeat(TURNS);
    // Measure this last, because it grows the tables tenfold.
    let many = [256].repeat(TURNS);
    let all = bench(&group, "--length=4s", &[few, many].concat())
        .await
        .context("measuring")?;
    let mut medians = Vec::new();
    for at_once in AT_ONCE {
        let these: Vec<_> = all
            .iter()
            .filter(|one| one.concurrency == at_once)
            .collect();
        let of = |what: fn(&Measured) -> f64| median(these.iter().map(|one| what(one)).collect());
        let (rate, p50) = (of(|one| one.per_second), of(|one| one.p50_ms));
        let p999 = these.iter().map(|one| one.p999_ms).fold(0.0, f64::max);
        let shown = format!(
            "{rate:.0} commits/s, p50 {p50:.2} ms (medians of {TURNS}), p99.9 {p999:.1} ms (the \
            worst)"
        );
        number(&format!("{coords} coordinators, {at_once} at once"), shown);
        medians.push(p50);
    }

    let [alone, sixteen, _] = medians[..] else {
        return Ok(());
    };
    // A larger factor means that commits wait for something else than the disk, such as a timer.
    // With a fast disk, it can also be the processors.
    let factor = sixteen / alone;
    goal(
        "time of a commit with 16 at once, compared with one",
        format!("{factor:.1} times"),
        "at most 2 times",
        factor <= 2.0,
    );
    Ok(())
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values.get(values.len() / 2).copied().unwrap_or_default()
}

/// Measures how many commits share a sync of the leader's log.
async fn syncs(coords: usize) -> Result<()> {
    let home = tempfile::tempdir()?;
    let shape = Shape {
        coords,
        edges: 1,
        nodes: 3,
    };
    let group = RoleCluster::of(shape)
        .trace_syncs()
        .start(home.path())
        .await?;
    let alone = bench(&group, SINGLE_COMMITS, &AT_ONCE[..1])
        .await
        .context("measuring single commits")?;
    let together = bench(&group, "--length=5s", &AT_ONCE[1..])
        .await
        .context("measuring concurrent commits")?;
    for one in alone.into_iter().chain(together) {
        let leader = group.until_led().await?;
        let syncs = log_syncs(&group.trace_of(leader), one.began, one.began + one.seconds)?;
        let share = one.commits as f64 / syncs.max(1) as f64;
        number(
            &format!(
                "{coords} coordinators, {} at once: commits, syncs of the leader's log",
                one.concurrency
            ),
            format!("{}, {syncs}: {share:.2} a sync", one.commits),
        );
        match one.concurrency {
            1 => ensure!(
                (0.97..=1.03).contains(&share),
                "a commit alone costs {:.2} syncs",
                1.0 / share
            ),
            at_once => {
                let least = if at_once == 16 { 8.0 } else { 60.0 };
                goal(
                    "  commits in a sync",
                    format!("{share:.1}"),
                    format!("at least {least}"),
                    share >= least,
                );
            }
        }
    }

    Ok(())
}

/// Runs `kvfs bench meta` against the group. `limit` is the flag that ends each measurement.
async fn bench(group: &RoleCluster, limit: &str, at_once: &[usize]) -> Result<Vec<Measured>> {
    let at_once: Vec<_> = at_once.iter().map(usize::to_string).collect();
    let (at_once, coords) = (at_once.join(","), group.coord_addrs.join(","));
    let wanted = [
        "bench", "meta", "--output", "json", "--chunks", "200", limit,
    ];
    let reach = [
        "--concurrency",
        &at_once,
        "--coord",
        &coords,
        "--endpoint",
        &group.edges[0].address,
    ];
    let printed = group.kvfs(&[&wanted[..], &reach[..]].concat()).await?;
    Ok(serde_json::from_str(&printed)?)
}

/// Counts the syncs of log files that began between two moments. The syncs of the tables at
/// checkpoints do not count.
fn log_syncs(trace: &Path, from: f64, to: f64) -> Result<u64> {
    let text = std::fs::read_to_string(trace)?;
    let is_one = |line: &&str| {
        let moment = line
            .split_whitespace()
            .nth(1)
            .and_then(|moment| moment.parse::<f64>().ok());
        let begins = line.contains("fdatasync(") || line.contains("fsync(");
        begins
            && line.contains("/log/")
            && moment.is_some_and(|moment| (from..=to).contains(&moment))
    };
    Ok(text.lines().filter(is_one).count() as u64)
}
