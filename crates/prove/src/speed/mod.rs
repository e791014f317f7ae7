//! The speed of the store, compared with the machine: `cargo xtask prove speed`.
//!
//! Absolute numbers of a shared machine mean little. So each section also measures a limit of the
//! machine with the same client, right before the store: a bare HTTP server that stores nothing, or
//! three programs that only write to the disk. The results are ratios, the median of three runs.

mod bare_server;
mod disk;
mod engine;
mod many_objects;

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use bootstrap::Process;
use cli::bench::native::{Measured, NativeBench};
use client::Native;
use futures_util::future::try_join_all;
use http::HeaderMap;

use self::bare_server::BareServer;
use crate::cluster::{Fleet, start_up};
use crate::content::Content;
use crate::coordinators::group::{Group, Shape};
use crate::report::{Report, limited, number, run};

pub use bare_server::serve;

const SMALL: u64 = 4 << 10;

/// Runs every section.
pub fn prove(report: &mut Report) {
    report.section(
        "engine",
        "crashes and planted defects of the files that small chunks share",
        engine::run,
    );
    report.section("small", "objects of 4 KiB", |quick| run(small(quick)));
    report.section("large", "objects of 64 MiB", |quick| run(large(quick)));
    report.section(
        "coordinators",
        "objects of 4 KiB with three coordinators",
        |quick| run(coordinators(quick)),
    );
    report.section(
        "memory",
        "`kvfs up` with 16 writers of small objects",
        |quick| run(memory(quick)),
    );
    report.section("many", "many objects of 1 KiB", |quick| {
        run(many_objects::run(quick))
    });
}

/// Rates of a store and of the limit, for one kind of request.
#[derive(Default)]
struct Ratio {
    of_limit: Vec<f64>,
    rates: Vec<f64>,
}

impl Ratio {
    fn add(&mut self, rate: f64, limit: f64) {
        self.of_limit.push(rate / limit);
        self.rates.push(rate);
    }

    /// Prints the medians next to the ratio that is required.
    fn show(mut self, name: &str, unit: &str, required: f64) {
        let (ratio, rate) = (median(&mut self.of_limit), median(&mut self.rates));
        let value = format!("{rate:.0} {unit}, {:.1} % of the limit", ratio * 100.0);
        let limit = format!("at least {:.1} %", required * 100.0);
        limited(name, value, limit, ratio >= required);
    }
}

fn median(values: &mut [f64]) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}

fn runs(quick: bool) -> usize {
    if quick { 1 } else { 3 }
}

/// Measures puts, gets, and gets of what was read before.
async fn measure(
    native: &Native,
    (size, connections): (u64, usize),
    quick: bool,
    is_bare: bool,
) -> Result<[Measured; 3]> {
    let bench = NativeBench {
        sizes: vec![size],
        connections: vec![connections],
        length: Duration::from_millis(if quick { 300 } else { 4000 }),
        rate: None,
        mix: Some(100),
        keep: true,
        verify: !is_bare,
        run: testkit::entropy::split_mix(&mut u64::from(std::process::id())),
    };
    let measured = bench.run(native, |_| {}).await?;
    for one in &measured {
        let error = one.first_error.as_deref().unwrap_or_default();
        ensure!(one.errors == 0, "{} requests failed: {error}", one.errors);
    }
    measured
        .try_into()
        .ok()
        .context("there are three measurements")
}

async fn small(quick: bool) -> Result<()> {
    let mut ratios: [Ratio; 4] = Default::default();
    for _ in 0..runs(quick) {
        let bare = BareServer::start().await?;
        let [limit_put, limit_get, _] = measure(&bare.native, (SMALL, 16), quick, true).await?;
        drop(bare);

        let home = tempfile::tempdir()?;
        let fleet = Fleet::start(home.path(), 3).await?;
        for (connections, at) in [(16, 0), (64, 2)] {
            let found = measure(&fleet.native, (SMALL, connections), quick, false).await?;
            ratios[at].add(found[0].per_second, limit_put.per_second);
            ratios[at + 1].add(found[2].per_second, limit_get.per_second);
        }
    }
    let [put_16, get_16, put_64, get_64] = ratios;
    put_16.show("put, 16 connections", "a second", 0.048);
    put_64.show("put, 64 connections", "a second", 0.075);
    get_16.show("get, 16 connections", "a second", 0.2);
    get_64.show("get, 64 connections", "a second", 0.2);
    Ok(())
}

async fn large(quick: bool) -> Result<()> {
    let load = if quick { (8 << 20, 2) } else { (64 << 20, 16) };
    let (mut puts, mut gets) = (Ratio::default(), Ratio::default());
    let (mut gateway_mib, mut node_mib) = (0, 0);
    let mut read_for_each_sent: f64 = 0.0;
    for _ in 0..runs(quick) {
        let home = tempfile::tempdir()?;
        let writers = disk::three_writers(home.path(), quick)?;
        let bare = BareServer::start().await?;
        let [_, limit_get, _] = measure(&bare.native, load, quick, true).await?;
        drop(bare);

        let mut fleet = Fleet::start(home.path(), 3).await?;
        let found = measure(&fleet.native, load, quick, false).await?;
        puts.add(found[0].mib_per_second, writers);
        gets.add(found[2].mib_per_second, limit_get.mib_per_second);
        gateway_mib = gateway_mib.max(peak_mib(&fleet.edge)?);
        for nth in 0..3 {
            node_mib = node_mib.max(peak_mib(fleet.node(nth)?)?);
        }
        let read = reads_of_gets(&mut fleet, load.0, load.1).await?;
        read_for_each_sent = read_for_each_sent.max(read);
    }
    puts.show("put", "MiB/s", 0.9);
    gets.show("get, second read", "MiB/s", 0.42);
    limited(
        "bytes that nodes read for each byte of a get",
        format!("{read_for_each_sent:.3}"),
        "at most 1.06",
        read_for_each_sent <= 1.06,
    );
    show_memory("peak memory of the gateway", gateway_mib, 100);
    show_memory("peak memory of a data node", node_mib, 128);
    Ok(())
}

/// Returns how many bytes the nodes read from their files for each byte that clients receive. All
/// readers run at once, because a gateway asks a second node only if the first one is slow.
async fn reads_of_gets(fleet: &mut Fleet, size: u64, readers: usize) -> Result<f64> {
    let body = Content { seed: 1, size }.body();
    let headers = HeaderMap::new();
    let put = fleet.native.put("b", b"read", Some(size), headers, body);
    put.await?;

    let before = bytes_read(fleet)?;
    let read = |_| async {
        let mut download = fleet.native.get("b", b"read", HeaderMap::new()).await?;
        let mut received = 0;
        while let Some(piece) = download.next().await? {
            received += piece.len() as u64;
        }
        ensure!(received == size, "received {received} of {size} bytes");
        Ok(received)
    };
    let received: u64 = try_join_all((0..readers).map(read)).await?.iter().sum();
    Ok((bytes_read(fleet)? - before) as f64 / received as f64)
}

/// Returns how many bytes all nodes have read from files since their start, also from the page
/// cache. Linux does not count what is received from sockets.
fn bytes_read(fleet: &mut Fleet) -> Result<u64> {
    let mut all = 0;
    for nth in 0..3 {
        let path = format!("/proc/{}/io", fleet.node(nth)?.id());
        let counts = std::fs::read_to_string(path)?;
        let read = counts.lines().find_map(|line| line.strip_prefix("rchar: "));
        all += read.context("the system counts reads")?.parse::<u64>()?;
    }
    Ok(all)
}

fn show_memory(name: &str, mib: u64, most: u64) {
    let (value, limit) = (format!("{mib} MiB"), format!("at most {most} MiB"));
    limited(name, value, limit, mib <= most);
}

async fn memory(quick: bool) -> Result<()> {
    let home = tempfile::tempdir()?;
    let (daemon, native) = start_up(home.path(), &[]).await?;
    for _ in 0..runs(quick) {
        measure(&native, (SMALL, 16), quick, false).await?;
    }
    show_memory("peak memory", peak_mib(&daemon)?, 128);
    daemon.stop().await?;
    Ok(())
}

fn peak_mib(process: &Process) -> Result<u64> {
    Ok(process.memory_kib("VmHWM")? >> 10)
}

async fn coordinators(quick: bool) -> Result<()> {
    let (mut puts, mut gets) = (Ratio::default(), Ratio::default());
    for _ in 0..runs(quick) {
        let bare = BareServer::start().await?;
        let [limit_put, limit_get, _] = measure(&bare.native, (SMALL, 16), quick, true).await?;
        drop(bare);

        let home = tempfile::tempdir()?;
        let shape = Shape {
            coords: 3,
            edges: 1,
            nodes: 3,
        };
        let group = Group::start(home.path(), shape).await?;
        let found = measure(&group.natives[0], (SMALL, 16), quick, false).await?;
        puts.add(found[0].per_second, limit_put.per_second);
        gets.add(found[2].per_second, limit_get.per_second);
    }
    number("connections", 16);
    puts.show("put", "a second", 0.018);
    gets.show("get", "a second", 0.08);
    Ok(())
}
