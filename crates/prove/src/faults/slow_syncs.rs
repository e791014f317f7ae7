//! Each sync of the coordinators and data nodes takes two seconds, or 700 ms in the short form.
//! Puts are slow, and none fails.

use std::process::Stdio;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use harness::{Cluster, Shape};
use tokio::io::{AsyncBufReadExt, BufReader};
use tokio::process::{Child, Command};

use crate::coordinators::objects::{get_all, put_all};
use crate::report::number;

/// Puts at the same time.
const WRITERS: u64 = 8;

/// Runs the section.
pub async fn run(quick: bool) -> Result<()> {
    // Checkpoints and witnesses need some rounds to get in the way.
    let rounds = if quick { 2 } else { 8 };
    let sync = Duration::from_millis(if quick { 700 } else { 2_000 });
    let (one, three) = tokio::join!(with(1, sync, rounds), with(3, sync, rounds));
    let slowest = one.context("with one coordinator")?;
    number("slowest put, one coordinator", format!("{slowest:.1?}"));
    let slowest = three.context("with three coordinators")?;
    number("slowest put, three coordinators", format!("{slowest:.1?}"));
    Ok(())
}

/// Returns the duration of the slowest put.
async fn with(coords: usize, sync: Duration, rounds: u64) -> Result<Duration> {
    let home = tempfile::tempdir()?;
    let shape = Shape {
        coords,
        edges: 1,
        nodes: 3,
    };
    let cluster = Cluster::of(shape).start(home.path()).await?;
    put_all(&cluster, 0..WRITERS).await?;
    let mut tracers = Vec::new();
    for process in cluster.coords.iter().chain(&cluster.nodes).flatten() {
        tracers.push(delay_syncs(process.id(), sync).await?);
    }

    let mut slowest = Duration::ZERO;
    for round in 1..=rounds {
        let begun = Instant::now();
        put_all(&cluster, round * WRITERS..(round + 1) * WRITERS).await?;
        ensure!(begun.elapsed() >= sync, "a put did not wait for a sync");
        slowest = slowest.max(begun.elapsed());
    }
    get_all(&cluster, 0..(rounds + 1) * WRITERS).await?;
    Ok(slowest)
}

/// Delays the syncs of all threads of a process, until the result is dropped.
async fn delay_syncs(pid: u32, sync: Duration) -> Result<Child> {
    let inject = format!("--inject=fsync,fdatasync:delay_exit={}", sync.as_micros());
    let mut tracer = Command::new("strace")
        .args(["-f", "-o", "/dev/null", "--trace=fsync,fdatasync", &inject])
        .args(["-p", &pid.to_string()])
        .stderr(Stdio::piped())
        .kill_on_drop(true)
        .spawn()?;
    let mut said = String::new();
    let stderr = tracer.stderr.as_mut().context("strace has no stderr")?;
    BufReader::new(stderr).read_line(&mut said).await?;
    ensure!(said.contains("attached"), "strace says {said:?}");
    Ok(tracer)
}
