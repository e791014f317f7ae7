//! Memory, bytes read and the size of the code. They do not depend on the speed of the machine, so
//! their limits are assertions.

use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use api::Disk;
use bootstrap::{Process, RealDisk};
use futures_util::future::try_join_all;
use harness::{Cluster, binary};
use http::HeaderMap;

use super::{SMALL, measure_for};
use crate::content::Content;
use crate::report::at_most;

const CONNECTIONS: usize = 16;

/// A load, and the peak memory that it may cause, in MiB. The limits are the measured values with a
/// margin. The short form has its own, because it runs the dev binary.
struct Limits {
    large_bytes: u64,
    length: Duration,
    gateway_mib: u64,
    node_mib: u64,
    up_mib: u64,
}

const SHORT: Limits = Limits {
    large_bytes: 16 << 20,
    length: Duration::from_secs(1),
    gateway_mib: 175,
    node_mib: 128,
    up_mib: 90,
};

const LONG: Limits = Limits {
    large_bytes: 64 << 20,
    length: Duration::from_secs(12),
    gateway_mib: 100,
    node_mib: 128,
    up_mib: 128,
};

/// Writes and reads large objects through a gateway with three data nodes.
pub async fn streams(quick: bool) -> Result<()> {
    let limits = if quick { SHORT } else { LONG };
    let home = tempfile::tempdir()?;
    let fleet = Cluster::hosted(3).start(home.path()).await?;
    let load = (limits.large_bytes, CONNECTIONS);
    measure_for(limits.length, fleet.native(), load, false).await?;

    let peak = peak_mib(fleet.edge())?;
    at_most(
        "peak memory of the gateway",
        peak,
        limits.gateway_mib,
        "MiB",
    )?;
    for nth in 0..3 {
        let peak = peak_mib(fleet.node(nth)?)?;
        at_most("peak memory of a data node", peak, limits.node_mib, "MiB")?;
    }

    let read = reads_of_gets(&fleet, limits.large_bytes, CONNECTIONS).await?;
    at_most("nodes read for each byte of a get", read, 1.06, "bytes")
}

/// Reads short ranges of a large object from nodes that were restarted.
pub async fn ranges() -> Result<()> {
    const CHUNK: u64 = 4 << 20;
    let home = tempfile::tempdir()?;
    let mut fleet = Cluster::hosted(3).start(home.path()).await?;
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

    // Other reads and hedges only add to a result, so the lowest counts.
    let mut lowest = u64::MAX;
    for chunk in 0..4 {
        // The worst case: it needs two blocks, and the system sees the beginning of a file.
        let first = chunk * CHUNK + (224 << 10);
        let range = format!("bytes={first}-{}", first + (64 << 10) - 1);
        let headers = HeaderMap::from_iter([(http::header::RANGE, range.parse()?)]);
        let counts = || {
            anyhow::Ok([
                bytes_read(&fleet, "rchar")?,
                bytes_read(&fleet, "read_bytes")?,
            ])
        };
        let before = counts()?;
        let mut download = fleet.native().get("b", b"large", headers).await?;
        while download.next().await?.is_some() {}
        let after = counts()?;
        ensure!(
            after[0] - before[0] >= 64 << 10,
            "the nodes have not read the range"
        );
        lowest = lowest.min((after[0] - before[0]).max(after[1] - before[1]));
    }
    at_most("nodes read for a range of 64 KiB", lowest >> 10, 512, "KiB")
}

/// Writes and reads small objects in a `kvfs up`.
pub async fn small_writers(quick: bool) -> Result<()> {
    let limits = if quick { SHORT } else { LONG };
    let home = tempfile::tempdir()?;
    let up = Cluster::up().start(home.path()).await?;
    let native = up.native().clone();
    measure_for(limits.length, &native, (SMALL, CONNECTIONS), false).await?;
    at_most("peak memory", peak_mib(up.edge())?, limits.up_mib, "MiB")?;
    up.stop().await
}

/// Checks the size of the binary's code. It grows by megabytes if a large future is compiled in
/// several crates.
pub fn code() -> Result<()> {
    let output = Command::new("size").arg(binary()?).output();
    let table = String::from_utf8(output.context("running size")?.stdout)?;
    let row = table.lines().nth(1).unwrap_or_default();
    let text = row.split_whitespace().next();
    let bytes: u64 = text.context("`size` printed no row")?.parse()?;
    at_most("code in the binary", bytes, 28_000_000, "bytes")
}

fn peak_mib(process: &Process) -> Result<u64> {
    Ok(process.memory_kib("VmHWM")? >> 10)
}

/// Returns how many bytes the nodes read from their files for each byte that clients receive. All
/// readers run at once, because a gateway asks a second node only if the first one is slow.
async fn reads_of_gets(fleet: &Cluster, size: u64, readers: usize) -> Result<f64> {
    let body = Content { seed: 1, size }.body();
    let headers = HeaderMap::new();
    let put = fleet.native().put("b", b"read", Some(size), headers, body);
    put.await?;

    let before = bytes_read(fleet, "rchar")?;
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
    Ok((bytes_read(fleet, "rchar")? - before) as f64 / received as f64)
}

/// Returns how many bytes all nodes have read from files since their start. The `counter`
/// `read_bytes` has those from the disk, and `rchar` those that they have asked for. Linux does not
/// count what is received from sockets.
fn bytes_read(fleet: &Cluster, counter: &str) -> Result<u64> {
    let mut all = 0;
    for nth in 0..3 {
        let path = format!("/proc/{}/io", fleet.node(nth)?.id());
        let counts = std::fs::read_to_string(path)?;
        let read = counts
            .lines()
            .find_map(|line| line.strip_prefix(counter)?.strip_prefix(": "));
        all += read.context("the system counts reads")?.parse::<u64>()?;
    }
    Ok(all)
}
