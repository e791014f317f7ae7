//! Memory and bytes read. They do not depend on the speed of the machine, so their limits are
//! assertions.

use std::time::Duration;

use admin_api::endpoints::requests::NodeLoss;
use admin_api::endpoints::{LOSE_NODE, STATUS};
use anyhow::{Context, Result, ensure};
use bootstrap::{Process, RealDisk};
use futures_util::future::try_join_all;
use harness::content::Content;
use harness::measure::{SMALL, measure_for};
use harness::report::{at_most, goal};
use harness::{Scale, Servers, scenario};
use http::HeaderMap;
use platform::Disk;

const BUCKET: &str = "data";
const CONNECTIONS: usize = 16;

/// The gateway's limit for all object data that it holds in memory. The load has eight times as
/// many bytes, or more.
const BUDGET_MIB: u64 = 32;

/// The memory of a server beyond that: connections, the tables, its disks, and the allocator.
const PROCESS_MIB: u64 = 128;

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
fn repair_uses_bounded_memory() {
    scenario::run(&[], repair());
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

/// Writes and reads large objects through one of three servers, which store stripes.
async fn streams(scale: Scale) -> Result<()> {
    let large_bytes = if scale.is_small() { 16 << 20 } else { 64 << 20 };
    let mut servers = Servers::new(3, 2)?;
    servers.set("KVFS_BODY_BUDGET", &(BUDGET_MIB << 20).to_string());
    servers.start().await?;
    servers.until_safe().await?;
    let s3 = servers[0].streaming_s3();
    measure_for(length(scale), &s3, (large_bytes, CONNECTIONS), false).await?;

    for (server, budget) in servers.iter().zip([BUDGET_MIB, 0, 0]) {
        let peak = peak_mib(server.running()?)?;
        at_most("peak memory of a server", peak, PROCESS_MIB + budget, "MiB")?;
    }

    let read = reads_of_gets(&servers, large_bytes, CONNECTIONS).await?;
    // This is a goal and not a limit, because on a busy machine nodes seem slow, and the gateway
    // sends hedged reads.
    goal(
        "nodes read for each byte of a get",
        format!("{read:.3} bytes"),
        "at most 1.06",
        read <= 1.06,
    );
    Ok(())
}

/// Lets a server with eight disks rebuild the shards of one of them, with the least memory.
async fn repair() -> Result<()> {
    const MEMORY_MIB: u64 = 64;
    let mut servers = Servers::started(1, 8).await?;
    servers.until_safe().await?;
    let s3 = servers[0].streaming_s3();
    s3.create_bucket(BUCKET).await?;
    let content = Content {
        seed: 1,
        size: 256 << 20,
    };
    content.put(&s3, BUCKET, "large").await?;
    servers.until_safe().await?;

    // The restart also resets the peak, so that it does not include the upload.
    servers.stop().await?;
    servers.set("KVFS_MEMORY", &format!("{MEMORY_MIB}MiB"));
    servers.start().await?;
    servers.until_safe().await?;
    let server = &servers[0];
    let before = peak_mib(server.running()?)?;
    let admin = server.admin()?;
    let lost = admin.fetch(&STATUS).await?.nodes.remove(0);
    admin
        .send(&LOSE_NODE, &NodeLoss::new(&lost.addr, true))
        .await?;
    let repaired = || async {
        let status = admin.fetch(&STATUS).await?;
        ensure!(
            status.repair.bytes >= lost.copy_bytes * 9 / 10,
            "{:?}",
            status.repair
        );
        Ok(())
    };
    server
        .eventually("the shards are rebuilt", repaired)
        .await?;

    let growth = peak_mib(server.running()?)?.saturating_sub(before);
    at_most("memory that a repair adds", growth, MEMORY_MIB, "MiB")
}

/// Reads short ranges of a large object from nodes that were restarted.
async fn ranges() -> Result<()> {
    const CHUNK: u64 = 4 << 20;
    let mut servers = Servers::new(3, 1)?;
    // A scrub would read the same four chunks, whole, right after the restart.
    servers.set("KVFS_SCRUB_PERIOD", "0s");
    servers.start().await?;
    let s3 = servers[0].streaming_s3();
    s3.create_bucket(BUCKET).await?;
    let content = Content {
        seed: 1,
        size: 4 * CHUNK,
    };
    content.put(&s3, BUCKET, "large").await?;
    servers.until_safe().await?;
    servers.stop().await?;
    for server in servers.iter() {
        for bucket in std::fs::read_dir(server.disks[0].join("kvfs/chunks"))? {
            for file in std::fs::read_dir(bucket?.path())? {
                RealDisk.drop_cache(&file?.path())?;
            }
        }
    }
    servers.start().await?;
    servers.until_safe().await?;
    let s3 = servers[0].streaming_s3();

    // Other reads can only increase a result, so the lowest result counts. If a disk is slow,
    // further nodes are asked, so each node is measured separately.
    let mut lowest = u64::MAX;
    for chunk in 0..4 {
        // This is the worst case: the range spans two blocks, and the kernel sees a read at the
        // beginning of a file.
        let first = chunk * CHUNK + (224 << 10);
        let range = format!("bytes={first}-{}", first + (64 << 10) - 1);
        let headers = HeaderMap::from_iter([(http::header::RANGE, range.parse()?)]);
        let counts = || {
            anyhow::Ok(
                [
                    bytes_read(&servers, "rchar")?,
                    bytes_read(&servers, "read_bytes")?,
                ]
                .concat(),
            )
        };
        let before = counts()?;
        let mut download = s3.get(BUCKET, b"large", headers).await?;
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

/// Writes and reads small objects in a server with six disks.
async fn small_writers(scale: Scale) -> Result<()> {
    let mut servers = Servers::started(1, 6).await?;
    let server = &servers[0];
    let s3 = server.streaming_s3();
    measure_for(length(scale), &s3, (SMALL, CONNECTIONS), false).await?;
    at_most(
        "peak memory",
        peak_mib(server.running()?)?,
        PROCESS_MIB,
        "MiB",
    )?;
    servers.stop().await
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
async fn reads_of_gets(servers: &Servers, size: u64, readers: usize) -> Result<f64> {
    let s3 = servers[0].streaming_s3();
    s3.create_bucket(BUCKET).await?;
    Content { seed: 1, size }.put(&s3, BUCKET, "read").await?;

    let sum = || anyhow::Ok(bytes_read(servers, "rchar")?.iter().sum::<u64>());
    let before = sum()?;
    let read = |_| async {
        let mut download = s3.get(BUCKET, b"read", HeaderMap::new()).await?;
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
fn bytes_read(servers: &Servers, counter: &str) -> Result<Vec<u64>> {
    let mut all = Vec::new();
    for server in servers.iter() {
        let path = format!("/proc/{}/io", server.running()?.id());
        let counts = std::fs::read_to_string(path)?;
        let read = counts
            .lines()
            .find_map(|line| line.strip_prefix(counter)?.strip_prefix(": "));
        all.push(read.context("the system counts reads")?.parse()?);
    }
    Ok(all)
}
