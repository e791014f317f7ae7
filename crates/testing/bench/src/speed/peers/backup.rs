//! `kvfs backup` to a directory and back, compared with `rclone sync` of the same objects.
//!
//! The store is one server with one disk. The time of rclone's download includes a `sync`, because
//! a backup is durable when it ends.

use std::process::Stdio;
use std::time::Instant;

use anyhow::{Context, Result};
use harness::report::{goal, number};
use harness::{RANDOM_SECRET, ROOT_PASSWORD, ROOT_USER, Servers};
use tokio::process::Command;

use super::cost::peak_mib;
use super::kept::{TINY, each_once, endpoint, new_puts};
use super::limits::compare;
use super::load::Operation::{Delete, Get, Put};
use super::load::{Load, Operation, key};
use super::options::{chosen, count, length};
use super::rows::SMALL;

const LARGE: u64 = 20 << 20;

pub async fn run() -> Result<()> {
    for phase in chosen("BENCH_PHASES", &["large", "small", "million", "clients"])? {
        match phase {
            "large" => against_rclone(205, LARGE, 1.0).await?,
            "small" => against_rclone(100_000, SMALL, 5.0).await?,
            "million" => growth().await?,
            _ => clients().await?,
        }
    }
    Ok(())
}

async fn against_rclone(objects: u64, size: u64, factor: f64) -> Result<()> {
    let mut store = Source::filled(objects, size).await?;
    let backup = store.back_up().await?;
    let first = store.packs()?;
    goal(
        "packs",
        first.len(),
        "one for 30 MiB",
        first.len() as u64 <= 5 + objects * size / (30 << 20),
    );
    let down = store.time("rclone", "sync store:bench files").await?;

    let changed = objects / 100;
    store.send(Delete, objects - changed..objects).await?;
    store.send(Put, objects..objects + changed).await?;
    store.back_up().await?;
    let added = store.packs()?.iter().sum::<u64>() - first.iter().sum::<u64>();
    let percent = 100.0 * added as f64 / (objects * size) as f64;
    number(
        "a round after 1 % has changed, with metadata",
        format!("{percent:.2} %"),
    );

    let restore = store.bring_back().await?;
    store.servers[0].exchange()?;
    store.servers.start().await?;
    let up = store.time("rclone", "sync files store:bench").await?;
    for (name, own, other) in [("backup", backup, down), ("restore", restore, up)] {
        let ratio = other.0 / own.0;
        goal(
            &format!("{name} of {objects} objects"),
            format!("{ratio:.2} times as fast as rclone"),
            format!("at least {factor}"),
            ratio >= factor,
        );
    }
    Ok(())
}

async fn growth() -> Result<()> {
    let most = count("KVFS_OBJECTS", 1_000_000)?;
    let mut runs = Vec::new();
    for objects in [most / 10, most] {
        let mut store = Source::filled(objects, TINY).await?;
        let backup = store.back_up().await?;
        let get = store.get_one().await?;
        let restore = store.bring_back().await?;
        runs.push([backup, get, restore]);
    }
    for (nth, name) in ["backup", "get", "restore"].into_iter().enumerate() {
        let (seconds, mib) = runs[1][nth];
        let factor = seconds / runs[0][nth].0;
        goal(
            name,
            format!("{factor:.1} times the time"),
            "at most 10",
            factor <= 10.0,
        );
        goal(name, format!("{mib} MiB"), "at most 256", mib <= 256);
    }
    Ok(())
}

/// Measures how much a backup slows clients down, by running the same load first without and then
/// with a backup. That backup copies all puts of the first period.
async fn clients() -> Result<()> {
    let store = Source::filled(10_000, SMALL).await?;
    store.back_up().await?;
    let endpoint = endpoint(&store.servers[0]);
    let rate = async || {
        let puts = Load {
            size: SMALL,
            ..new_puts(8, length(60)?)?
        };
        let gets = Load {
            operation: Get,
            objects: 0..10_000,
            ..puts.clone()
        };
        let (puts, gets) = tokio::try_join!(puts.run(&endpoint), gets.run(&endpoint))?;
        anyhow::Ok([puts.per_second, gets.per_second])
    };
    let usual = rate().await?;
    let (during, _) = tokio::try_join!(rate(), store.back_up())?;
    compare("puts during rounds", [during[0], usual[0]], "a second", 0.8);
    compare("gets during rounds", [during[1], usual[1]], "a second", 0.8);
    Ok(())
}

/// Seconds, and the peak memory in MiB.
type Cost = (f64, u64);

struct Source {
    servers: Servers,
    size: u64,
}

impl Source {
    async fn filled(objects: u64, size: u64) -> Result<Self> {
        let mut servers = Servers::new(1, 1)?;
        servers.set("KVFS_BUCKETS", "bench");
        servers.start().await?;
        let key = servers[0].kvfs(&["backup", "add", "far"]).await?;
        std::fs::write(servers.home.path().join("key"), key.to_string())?;
        let store = Self { servers, size };
        store.send(Put, 0..objects).await?;
        Ok(store)
    }

    async fn send(&self, operation: Operation, objects: std::ops::Range<u64>) -> Result<()> {
        let connections = if self.size == LARGE { 8 } else { 128 };
        let load = Load {
            size: self.size,
            ..each_once(operation, objects, connections)
        };
        load.run(&endpoint(&self.servers[0])).await.map(drop)
    }

    async fn back_up(&self) -> Result<Cost> {
        let from = &self.servers[0].address;
        self.time(
            "kvfs",
            &format!("backup run target --once --key key --from http://{from}"),
        )
        .await
    }

    /// Returns the cost of extracting the first object from the backup directory.
    async fn get_one(&self) -> Result<Cost> {
        let line = format!("backup get target bench/{}", key(self.size, 0));
        self.time("kvfs", &line).await
    }

    /// Returns the cost of restoring the store on an empty machine.
    async fn bring_back(&mut self) -> Result<Cost> {
        self.servers[0].exchange()?;
        self.servers.set("KVFS_AWAIT_RESTORE", "true");
        self.servers.spawn()?;
        self.servers[0]
            .until_unready("/readyz", "a restore")
            .await?;
        let line = "cluster recover --from target --client a/kvfs-data/client.toml";
        let restore = self.time("kvfs", line).await?;
        self.servers.set("KVFS_AWAIT_RESTORE", "false");
        self.send(Get, 0..10).await?;
        Ok(restore)
    }

    fn packs(&self) -> Result<Vec<u64>> {
        let files = std::fs::read_dir(self.servers.home.path().join("target/packs"))?;
        files.map(|file| Ok(file?.metadata()?.len())).collect()
    }

    async fn time(&self, program: &str, line: &str) -> Result<Cost> {
        let server = &self.servers[0];
        let home = self.servers.home.path();
        let mut command = Command::new(if program == "kvfs" {
            server.binary.clone()
        } else {
            program.into()
        });
        command
            .args(line.split(' '))
            .current_dir(home)
            .stdout(Stdio::null())
            .kill_on_drop(true)
            .env_clear()
            .env("PATH", std::env::var_os("PATH").unwrap_or_default())
            .env("HOME", home)
            .env("AWS_EC2_METADATA_DISABLED", "true")
            .env("KVFS_CLUSTER_SECRET", RANDOM_SECRET)
            .env("RCLONE_CONFIG_STORE_TYPE", "s3")
            .env("RCLONE_CONFIG_STORE_PROVIDER", "Minio")
            .env(
                "RCLONE_CONFIG_STORE_ENDPOINT",
                format!("http://{}", server.address),
            )
            .env("RCLONE_CONFIG_STORE_ACCESS_KEY_ID", ROOT_USER)
            .env("RCLONE_CONFIG_STORE_SECRET_ACCESS_KEY", ROOT_PASSWORD);

        tokio::task::spawn_blocking(rustix::fs::sync).await?;
        let begun = Instant::now();
        let mib = peak_mib(&mut command).await;
        let mib = mib.with_context(|| format!("{program} {line}"))?;
        tokio::task::spawn_blocking(rustix::fs::sync).await?;
        let seconds = begun.elapsed().as_secs_f64();
        number(
            &format!("{program} {line:.24}"),
            format!("{seconds:.1} s, {mib} MiB"),
        );
        Ok((seconds, mib))
    }
}
