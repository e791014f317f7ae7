//! Memory, bytes read and the size of the code. They do not depend on the speed of the machine, so
//! their limits are assertions.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use api::Disk;
use bootstrap::{Process, RealDisk};
use futures_util::future::try_join_all;
use harness::content::Content;
use harness::measure::{SMALL, measure_for};
use harness::report::{at_most, goal, number};
use harness::{LegacyCluster, Role, Scale, binary, scenario};
use http::HeaderMap;
use needs::Need;

const CONNECTIONS: usize = 16;

/// The gateway's setting for the bytes of all bodies. The load has eight times as many, or more.
const BUDGET_MIB: u64 = 32;

/// The gateway's memory beyond that: connections, the tables, and free pages of the allocator.
const BEYOND_BUDGET_MIB: u64 = 48;

/// The limit for a data node, and for `kvfs up` with small objects.
const PROCESS_MIB: u64 = 128;

/// Bytes of code in the release binary when a developer has last looked at its growth.
const KNOWN_CODE_BYTES: f64 = 48_978_825.0;

#[test]
fn large_streams_use_bounded_memory() {
    scenario::run(&[], streams(Scale::Test));
}

#[test]
#[ignore = "soak test"]
fn large_streams_use_bounded_memory_timed_soak() {
    scenario::run(&[], streams(Scale::Soak));
}

#[test]
fn short_range_reads_few_bytes() {
    scenario::run(&[], ranges());
}

#[test]
#[ignore = "soak test"]
fn small_writes_use_bounded_memory_soak() {
    scenario::run(&[], small_writers(Scale::Soak));
}

#[test]
#[ignore = "soak test"]
fn binary_stays_within_its_size_limit_soak() {
    scenario::run(&[Need::Program("size")], async { code() });
}

/// Writes and reads large objects through a gateway with three data nodes.
async fn streams(scale: Scale) -> Result<()> {
    let large_bytes = if scale.is_small() { 16 << 20 } else { 64 << 20 };
    let home = tempfile::tempdir()?;
    let budget = (BUDGET_MIB << 20).to_string();
    let fleet = LegacyCluster::hosted(3).variables(Role::Edge, &[("EDGE_BODY_BUDGET", &budget)]);
    let fleet = fleet.start(home.path()).await?;
    measure_for(
        length(scale),
        fleet.native(),
        (large_bytes, CONNECTIONS),
        false,
    )
    .await?;

    let most = BUDGET_MIB + BEYOND_BUDGET_MIB;
    at_most(
        "peak memory of the gateway",
        peak_mib(fleet.edge())?,
        most,
        "MiB",
    )?;
    for nth in 0..3 {
        let peak = peak_mib(fleet.node(nth)?)?;
        at_most("peak memory of a data node", peak, PROCESS_MIB, "MiB")?;
    }

    let read = reads_of_gets(&fleet, large_bytes, CONNECTIONS).await?;
    // On a busy machine, nodes seem slow, and a second one is asked.
    goal(
        "nodes read for each byte of a get",
        format!("{read:.3} bytes"),
        "at most 1.06",
        read <= 1.06,
    );
    Ok(())
}

/// Reads short ranges of a large object from nodes that were restarted.
async fn ranges() -> Result<()> {
    const CHUNK: u64 = 4 << 20;
    let home = tempfile::tempdir()?;
    // A scrub would read the same four chunks, whole, right after the restart.
    let fleet = LegacyCluster::hosted(3).variables(Role::Edge, &[("EDGE_SCRUB_PERIOD", "0s")]);
    let mut fleet = fleet.start(home.path()).await?;
    let content = Content {
        seed: 1,
        size: 4 * CHUNK,
    };
    let put = fleet.native().put(
        "b",
        b"large",
        Some(content.size),
        HeaderMap::new(),
        content.body(),
    );
    put.await?;
    fleet.stop_everything().await?;
    for nth in 0..3 {
        for bucket in std::fs::read_dir(fleet.node_dir(nth).join("chunks"))? {
            for file in std::fs::read_dir(bucket?.path())? {
                RealDisk.drop_cache(&file?.path())?;
            }
        }
    }
    fleet.start_everything().await?;

    // Other reads only add to a result, so the lowest counts. If a disk is slow, further nodes are
    // asked, so each node counts alone.
    let mut lowest = u64::MAX;
    for chunk in 0..4 {
        // The worst case: it needs two blocks, and the system sees the beginning of a file.
        let first = chunk * CHUNK + (224 << 10);
        let range = format!("bytes={first}-{}", first + (64 << 10) - 1);
        let headers = HeaderMap::from_iter([(http::header::RANGE, range.parse()?)]);
        let counts = || {
            anyhow::Ok(
                [
                    bytes_read(&fleet, "rchar")?,
                    bytes_read(&fleet, "read_bytes")?,
                ]
                .concat(),
            )
        };
        let before = counts()?;
        let mut download = fleet.native().get("b", b"large", headers).await?;
        while download.next().await?.is_some() {}
        let after = counts()?;
        let read = after
            .iter()
            .zip(before)
            .map(|(after, before)| after - before);
        let most = read.max().unwrap_or(0);
        ensure!(most >= 64 << 10, "no node has read the range");
        lowest = lowest.min(most);
    }
    // Two blocks are 512 KiB, and three 768. The counters also have the background work of nodes.
    at_most(
        "a node read for a range of 64 KiB",
        lowest >> 10,
        640,
        "KiB",
    )
}

/// Writes and reads small objects in a `kvfs up`.
async fn small_writers(scale: Scale) -> Result<()> {
    let home = tempfile::tempdir()?;
    let up = LegacyCluster::up().start(home.path()).await?;
    let native = up.native().clone();
    measure_for(length(scale), &native, (SMALL, CONNECTIONS), false).await?;
    at_most("peak memory", peak_mib(up.edge())?, PROCESS_MIB, "MiB")?;
    up.stop().await
}

/// Checks the growth of the binary's code. It grows by megabytes if a large future is compiled in
/// several crates.
fn code() -> Result<()> {
    let output = Command::new("size").arg(binary()?).output();
    let table = String::from_utf8(output.context("running size")?.stdout)?;
    let row = table.lines().nth(1).unwrap_or_default();
    let text = row.split_whitespace().next();
    let bytes: u64 = text.context("`size` printed no row")?.parse()?;
    number("bytes of code in the binary", bytes);
    at_most("growth", bytes as f64 / KNOWN_CODE_BYTES, 1.05, "times")
        .context("if new features explain it, set KNOWN_CODE_BYTES to the current size")
}

fn length(scale: Scale) -> Duration {
    Duration::from_secs(if scale.is_small() { 1 } else { 12 })
}

/// Returns the peak memory without the pages of the program, whose size depends on the profile.
fn peak_mib(process: &Process) -> Result<u64> {
    let program = process.memory_kib("RssFile")?;
    Ok(process.memory_kib("VmHWM")?.saturating_sub(program) >> 10)
}

/// Returns how many bytes the nodes read from their files for each byte that clients receive. All
/// readers run at once, because a gateway asks a second node only if the first one is slow.
async fn reads_of_gets(fleet: &LegacyCluster, size: u64, readers: usize) -> Result<f64> {
    let body = Content { seed: 1, size }.body();
    let headers = HeaderMap::new();
    let put = fleet.native().put("b", b"read", Some(size), headers, body);
    put.await?;

    let sum = || anyhow::Ok(bytes_read(fleet, "rchar")?.iter().sum::<u64>());
    let before = sum()?;
    let read = |_| async {
        let mut download = fleet.native().get("b", b"read", HeaderMap::new()).await?;
        let mut received = 0;
        while let Some(piece) = download.next().await? {
            received += piece.len() as u64;
        }
        ensure!(received == size, "received {received} of {size} bytes");
        Ok(received)
    };
    let received: u64 = try_join_all((0..readers).map(read)).await?.iter().sum();
    Ok((sum()? - before) as f64 / received as f64)
}

/// Returns how many bytes each node has read from files since its start. The `counter`
/// `read_bytes` has those from the disk, and `rchar` those that it has asked for. Linux does not
/// count what is received from sockets.
fn bytes_read(fleet: &LegacyCluster, counter: &str) -> Result<Vec<u64>> {
    let mut all = Vec::new();
    for nth in 0..3 {
        let path = format!("/proc/{}/io", fleet.node(nth)?.id());
        let counts = std::fs::read_to_string(path)?;
        let read = counts
            .lines()
            .find_map(|line| line.strip_prefix(counter)?.strip_prefix(": "));
        all.push(read.context("the system counts reads")?.parse()?);
    }
    Ok(all)
}
