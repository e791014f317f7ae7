//! Replication from one server to another, compared with MinIO's bucket replication.
//!
//! The goals that do not involve MinIO are rough bounds, which only a large regression exceeds.

use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use harness::report::within;
use rustix::process::Signal;

use super::kept::{each_once, limit};
use super::limits::{compare, load};
use super::load::Operation::{Get, Put};
use super::load::{BUCKET, Load, Operation, key};
use super::long_link;
use super::options::{chosen, count, length};
use super::rows::{LARGE, SMALL, until_ready};
use super::stores::{Program, Setup, Store};
use crate::speed::{RUNS, median};

/// The number of the first object that is measured. [`until_ready`] uses lower numbers.
const FIRST: u64 = 1000;

/// The pause between two requests for an object that has not reached the target yet.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

pub async fn run() -> Result<()> {
    let phases = ["small", "large", "delay", "slow_link", "backlog"];
    for phase in chosen("BENCH_PHASES", &phases)? {
        match phase {
            "small" => against_minio(10_000, SMALL).await?,
            "large" => against_minio(32, LARGE).await?,
            "delay" => delay().await?,
            "slow_link" => slow_link().await?,
            _ => backlog().await?,
        }
    }
    Ok(())
}

/// Measures the time from the first put until the target has all objects.
async fn against_minio(objects: u64, size: u64) -> Result<()> {
    let objects = FIRST..FIRST + objects;
    let mut seconds = [Vec::new(), Vec::new()];
    for _ in 0..count("BENCH_RUNS", RUNS as u64)? {
        for (seconds, program) in seconds.iter_mut().zip([Program::Kvfs, Program::Minio]) {
            let sites = Sites::replicating(program).await?;
            let begun = Instant::now();
            send(&sites.source, Put, size, objects.clone()).await?;
            let arrived = sites.until_arrived(size, objects.clone()).await?;
            seconds.push((arrived - begun).as_secs_f64());
            send(&sites.target, Get, size, objects.clone()).await?;
            sites.stop().await?;
        }
    }
    let [kvfs, minio] = seconds.map(|mut seconds| median(&mut seconds));
    let name = format!("objects of {size} bytes, time of MinIO against kvfs");
    compare(&name, [minio, kvfs], "s", 1.0);
    Ok(())
}

/// Measures the time from the response to a single put until the target has the object.
async fn delay() -> Result<()> {
    let sites = Sites::replicating(Program::Kvfs).await?;
    let mut delays = Vec::new();
    for object in FIRST..FIRST + 150 {
        send(&sites.source, Put, SMALL, object..object + 1).await?;
        let acknowledged = Instant::now();
        delays.push(sites.until_arrived(SMALL, object..object + 1).await? - acknowledged);
    }
    delays.sort_unstable();
    let second = Duration::from_secs(1);
    within("median delay", delays[delays.len() / 2], second);
    within("longest delay", delays[delays.len() - 1], second);
    sites.stop().await
}

/// Compares the rate of small puts with and without a target that cannot keep up with them.
async fn slow_link() -> Result<()> {
    let mut rates = [Vec::new(), Vec::new()];
    for _ in 0..count("BENCH_RUNS", RUNS as u64)? {
        for (rates, has_target) in rates.iter_mut().zip([true, false]) {
            let sites = Sites::start(Program::Kvfs).await?;
            if has_target {
                let address = sites.target.endpoint.addresses[0].clone();
                let address = long_link::to(address, Duration::from_millis(100)).await?;
                sites.add_kvfs_rule(&address, "--bandwidth 2Mbit").await?;
                sites.until_replicating().await?;
            }
            let mut puts = load(Put, SMALL, 16);
            (puts.objects, puts.length) = (FIRST..u64::MAX, length(10)?);
            let measured = puts.run(&sites.source.endpoint).await?;
            rates.push(measured.per_second);
            if has_target {
                sites.until_arrived(SMALL, FIRST..FIRST + 1).await?;
                let newest = path(SMALL, FIRST + measured.count - 1);
                let mut target = sites.target.endpoint.connect(0).await?;
                ensure!(!target.exists(&newest).await?, "the link is not slow");
            }
            sites.stop().await?;
        }
    }
    let rates = rates.map(|mut rates| median(&mut rates));
    compare("puts with a slow target", rates, "a second", 0.9);
    Ok(())
}

/// Measures how long a target needs for the puts that it has missed while its process was stopped.
/// Compares the source's peak memory with that of a server without replication.
async fn backlog() -> Result<()> {
    let objects = FIRST..FIRST + count("KVFS_OBJECTS", 100_000)?;
    let sites = Sites::start(Program::Kvfs).await?;
    send(&sites.source, Put, SMALL, objects.clone()).await?;
    let usual_mib = sites.source.peak_mib()?;
    sites.stop().await?;

    let sites = Sites::replicating(Program::Kvfs).await?;
    sites.target.signal(Signal::STOP)?;
    send(&sites.source, Put, SMALL, objects.clone()).await?;
    let begun = Instant::now();
    sites.target.signal(Signal::CONT)?;
    let arrived = sites.until_arrived(SMALL, objects).await?;
    within("catching up", arrived - begun, Duration::from_secs(120));
    let peaks = [sites.source.peak_mib()?, usual_mib];
    compare("peak memory with a backlog", peaks, "MiB", 1.5);
    sites.stop().await
}

/// Two stores of one server each, whose buckets have versioning.
struct Sites {
    source: Store,
    target: Store,
}

impl Sites {
    /// Starts both stores, without a replication rule.
    async fn start(program: Program) -> Result<Self> {
        let source = Store::start(program, Setup::One).await?;
        let target = Store::start(program, Setup::One).await?;
        for store in [&source, &target] {
            until_ready(store, false).await?;
            match program {
                Program::Minio => mc(store, "version enable store/bench").await?,
                _ => drop(store.call_kvfs("bucket versions bench on").await?),
            }
        }
        Ok(Self { source, target })
    }

    /// Starts both stores, and waits until the source replicates its bucket to the target.
    async fn replicating(program: Program) -> Result<Self> {
        let sites = Self::start(program).await?;
        if program == Program::Minio {
            let url = url_with_key(&sites.target);
            let rule =
                format!("replicate add store/bench --remote-bucket {url}/bench --priority 1");
            mc(&sites.source, &rule).await?;
        } else {
            let address = &sites.target.endpoint.addresses[0];
            sites.add_kvfs_rule(address, "").await?;
        }
        sites.until_replicating().await?;
        Ok(sites)
    }

    /// Makes the source replicate its bucket to `address`, which must lead to the target.
    async fn add_kvfs_rule(&self, address: &str, target_options: &str) -> Result<()> {
        let key = self
            .target
            .call_kvfs("user add source --replicate bench")
            .await?;
        std::fs::write(self.source.path("key"), key)?;
        let add = format!("target add far s3+http://{address}/bench --key-file key");
        self.source
            .call_kvfs(&format!("{add} {target_options}"))
            .await?;
        self.source
            .call_kvfs("bucket replicate bench --to far")
            .await?;
        Ok(())
    }

    /// Puts one object, and waits until the target has it.
    async fn until_replicating(&self) -> Result<()> {
        send(&self.source, Put, SMALL, FIRST - 1..FIRST).await?;
        self.until_arrived(SMALL, FIRST - 1..FIRST).await.map(drop)
    }

    /// Waits until the target has all these objects, and returns the time at which the last missing
    /// one arrived. The newest objects are checked first, so the other checks hardly compete with
    /// replication. An old object may arrive unnoticed while newer ones are checked, which favours
    /// a store that replicates out of order.
    async fn until_arrived(&self, size: u64, objects: Range<u64>) -> Result<Instant> {
        let mut target = self.target.endpoint.connect(0).await?;
        let (mut arrived, limit) = (Instant::now(), limit()?);
        for path in objects.rev().map(|object| path(size, object)) {
            let begun = Instant::now();
            while !target.exists(&path).await? {
                let source = &self.source;
                ensure!(begun.elapsed() < limit, "no {path}: {}", source.log());
                // waits: between two polls
                tokio::time::sleep(POLL_INTERVAL).await;
                arrived = Instant::now();
            }
        }
        Ok(arrived)
    }

    async fn stop(self) -> Result<()> {
        self.source.stop().await?;
        self.target.stop().await
    }
}

/// Sends one request for each object, on up to 16 connections.
async fn send(store: &Store, operation: Operation, size: u64, objects: Range<u64>) -> Result<()> {
    let connections = (objects.end - objects.start).min(16) as usize;
    let load = Load {
        size,
        ..each_once(operation, objects, connections)
    };
    load.run(&store.endpoint).await.map(drop)
}

/// Runs a command of MinIO's client, in which the store has the alias `store`.
async fn mc(store: &Store, arguments: &str) -> Result<()> {
    let mut command = store.command("mc", arguments)?;
    command
        .env("MC_HOST_store", url_with_key(store))
        .env("MC_UPDATE", "off");
    let status = command.status().await?;
    ensure!(status.success(), "mc {arguments}: {}", store.log());
    Ok(())
}

fn path(size: u64, object: u64) -> String {
    format!("{BUCKET}/{}", key(size, object))
}

fn url_with_key(store: &Store) -> String {
    let (key, address) = (&store.endpoint.key, &store.endpoint.addresses[0]);
    let secret = String::from_utf8_lossy(&key.secret);
    format!("http://{}:{secret}@{address}", key.id)
}
