//! One server with millions of tiny objects. Each run measures a copy of the filled store.

use std::os::unix::fs::MetadataExt;
use std::time::{Duration, Instant};

use admin_api::buckets::forks::{ForkState, NewFork};
use admin_api::endpoints::requests::WhichBucket;
use admin_api::endpoints::{FORKS, META_INFO, START_FORK};
use anyhow::{Context, Result, ensure};
use bootstrap::client_file::ClientFile;
use harness::report::{at_most, goal, number, within};
use harness::{Machine, eventually_within};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

use super::hard_disk::shell;
use super::kept::{self, each_once, endpoint, limit, new_puts, until_first_get};
use super::limits::compare;
use super::load::Operation::{Get, List, Put};
use super::options::{chosen, count, length};
use crate::speed::{RUNS, median};

const PHASES: [&str; 9] = [
    "fill", "start", "warm", "waiting", "tenth", "defaults", "backup", "recover", "join",
];

/// Number of puts that are sent while a backup is being read.
const PUTS: u64 = 60_000;

/// Bytes that one object takes in the metadata database when that file has no free pages.
const COMPACT_BYTES: u64 = 400;

/// Compares a store of `KVFS_OBJECTS` objects with one of a tenth of that size. Also times the
/// start, a backup, a recovery and a join of the large store.
pub async fn run() -> Result<()> {
    let objects = count("KVFS_OBJECTS", 10_000_000)?;
    let mut phases = chosen("BENCH_PHASES", &PHASES)?;
    let small = Filled::open(objects / 10).await?;
    let large = Filled::open(objects).await?;
    phases.retain(|phase| *phase != "fill");
    if phases.is_empty() {
        goal("objects", objects, "stored", true);
        return Ok(());
    }

    let mut store = large.copy()?;
    for phase in phases {
        if matches!(phase, "tenth" | "defaults") {
            let few = small.copy()?.rates(phase == "tenth").await?;
            let many = store.rates(phase == "tenth").await?;
            for (nth, name) in ["gets", "puts"].into_iter().enumerate() {
                compare(
                    &format!("{phase}: {name}"),
                    [many[nth], few[nth]],
                    "a second",
                    0.85,
                );
            }
        } else if phase == "warm" {
            let few = small.copy()?.warm_gets().await?;
            compare(
                "warm gets",
                [store.warm_gets().await?, few],
                "a second",
                0.8,
            );
        } else if phase == "waiting" {
            store.compare_waiting().await?;
        } else {
            store.time(phase).await?;
        }
    }
    Ok(())
}

/// Measures how much the metadata database grows during puts, with and without a client that slowly
/// reads a metadata backup.
pub async fn slow_backup() -> Result<()> {
    let filled = Filled::open(count("KVFS_OBJECTS", 1_000_000)?).await?;
    let mut growth = Vec::new();
    for has_reader in [false, true] {
        let mut store = filled.copy()?;
        store.start().await?;
        let (before, endpoint) = (store.table_bytes()?, endpoint(&store.machine));
        let puts = each_once(Put, store.objects..store.objects + PUTS, 16);
        tokio::select! {
            done = puts.run(&endpoint) => done.map(drop)?,
            failed = read_slowly(&store.machine), if has_reader => failed?,
        }
        let after = store.table_bytes()?;
        let name = if has_reader {
            "the file beside a backup"
        } else {
            "the file without a backup"
        };
        number(
            name,
            format!("{} MiB, then {} MiB", before >> 20, after >> 20),
        );
        growth.push(after.saturating_sub(before));
    }
    // The run without a backup may show no growth at all, if it fits into free pages of the file.
    // So base the limit on at least the compacted size of the new objects.
    let most = 2 * growth[0].max(PUTS * COMPACT_BYTES);
    goal(
        "growth beside a backup, MiB",
        growth[1] >> 20,
        format!("at most {}", most >> 20),
        growth[1] <= most,
    );
    Ok(())
}

/// Forks a bucket twice. A fork is a new bucket that shares the data of its source. The first fork,
/// of an idle bucket, measures the space that it takes. The second measures the rate of concurrent
/// puts.
pub async fn fork() -> Result<()> {
    let mut store = Filled::open(count("KVFS_OBJECTS", 1_000_000)?)
        .await?
        .copy()?;
    // Switch metadata backups off. They are stored as chunks, and would be counted as space that
    // the fork has added.
    store.machine.set("KVFS_NODE_BACKUPS", "0s");
    store.start().await?;
    let admin = store.machine.admin()?;
    let stored = admin.fetch(&META_INFO).await?.info.stored_bytes;
    let tables = store.table_bytes()?;
    store.fork("at-rest", false).await?;
    let added = admin
        .fetch(&META_INFO)
        .await?
        .info
        .stored_bytes
        .saturating_sub(stored);
    at_most("added to the disks", added, 0, "bytes")?;
    number(
        "growth of the tables' file, MiB",
        store.table_bytes()?.saturating_sub(tables) >> 20,
    );

    let usual = new_puts(64, length(20)?)?
        .run(&endpoint(&store.machine))
        .await?;
    let beside = store.fork("beside-puts", true).await?;
    compare(
        "puts beside a fork",
        [beside, usual.per_second],
        "a second",
        0.5,
    );
    Ok(())
}

struct Filled {
    machine: Machine,
    objects: u64,
    temporary: TempDir,
}

impl Filled {
    /// Fills the store, or continues to fill one that an earlier run has left. The server is off
    /// afterwards.
    async fn open(objects: u64) -> Result<Self> {
        let (home, temporary) = kept::home(&format!("objects-{objects}"))?;
        let mut machines = kept::machines(&home, 1, 1)?;
        let progress = home.join("stored");
        let mut stored: u64 =
            std::fs::read_to_string(&progress).map_or(Ok(0), |text| text.parse())?;
        if stored < objects {
            machines[0].set("KVFS_TABLE_CACHE_BYTES", &(4u64 << 30).to_string());
            kept::start_to_fill(&home, &mut machines).await?;
            while stored < objects {
                let end = objects.min(stored + 250_000);
                let rate = each_once(Put, stored..end, 256)
                    .run(&endpoint(&machines[0]))
                    .await?
                    .per_second;
                stored = end;
                std::fs::write(&progress, stored.to_string())?;
                number("filled", format!("{stored} objects, {rate:.0} a second"));
            }
            kept::stop(&mut machines[0]).await;
        }
        Ok(Self {
            machine: machines.remove(0),
            objects,
            temporary,
        })
    }

    fn copy(&self) -> Result<Self> {
        let temporary = tempfile::tempdir()?;
        let script = format!(r#"cp -a "$0" '{}'; sync"#, temporary.path().display());
        shell(&script, &self.machine.dir)?;
        let machine = kept::machines(temporary.path(), 1, 1)?.remove(0);
        Ok(Self {
            machine,
            objects: self.objects,
            temporary,
        })
    }

    async fn start(&mut self) -> Result<()> {
        self.machine.spawn()?;
        until_first_get(&self.machine).await
    }

    fn table_bytes(&self) -> Result<u64> {
        let file = self.machine.data_dir().join("meta/tables.redb");
        Ok(file.metadata()?.blocks() * 512)
    }

    /// Prints the time of a fork. Returns the rate of puts to the source bucket during the fork.
    async fn fork(&self, target: &str, has_puts: bool) -> Result<f64> {
        const TURN: Duration = Duration::from_millis(500);
        let admin = self.machine.admin()?;
        let bucket = target.into();
        let new = NewFork {
            source: super::load::BUCKET[1..].into(),
            ..NewFork::default()
        };
        let begun = Instant::now();
        let mut fork = admin
            .call(&START_FORK, &WhichBucket { bucket }, &new)
            .await?;
        let mut puts = 0;
        while fork.state == ForkState::Running && begun.elapsed() < limit()? {
            if has_puts {
                puts += new_puts(64, TURN)?
                    .run(&endpoint(&self.machine))
                    .await?
                    .count;
            } else {
                // waits: between polls of the progress
                tokio::time::sleep(TURN).await;
            }
            let mut all = admin.fetch(&FORKS).await?.forks.into_iter();
            fork = all
                .find(|other| other.target == target)
                .context("the fork is gone")?;
        }

        let took = begun.elapsed();
        ensure!(
            fork.state == ForkState::Done && fork.objects >= self.objects,
            "{fork:?}"
        );
        number(target, format!("{} objects in {took:.1?}", fork.objects));
        Ok(puts as f64 / took.as_secs_f64())
    }

    /// Prints the rate of gets in each period after a server's start, and returns the median of the
    /// last three.
    async fn warm_gets(&mut self) -> Result<f64> {
        self.start().await?;
        let mut rates = Vec::new();
        for turn in 0..6 {
            let mut gets = each_once(Get, 0..self.objects - 1009 * turn, 16);
            (gets.count, gets.length) = ((1, u64::MAX), length(120)? / 6);
            let before = self.device_bytes()?;
            let gets = gets.run(&endpoint(&self.machine)).await?;
            let each = (self.device_bytes()? - before) / gets.count;
            let value = format!(
                "{:.0} gets a second, {each} bytes from the device each",
                gets.per_second
            );
            number(&format!("{} objects, turn {turn}", self.objects), value);
            rates.push(gets.per_second);
        }
        kept::stop(&mut self.machine).await;
        Ok(median(&mut rates[3..]))
    }

    fn device_bytes(&self) -> Result<u64> {
        let id = self.machine.running()?.id();
        let text = std::fs::read_to_string(format!("/proc/{id}/io"))?;
        let line = text
            .lines()
            .find_map(|line| line.strip_prefix("read_bytes: "));
        Ok(line.context("no count of read bytes")?.parse()?)
    }

    /// Compares the rate of puts with the default settings to that with one copy. By default, each
    /// chunk on a single disk also enters the repair queue, where it waits for more disks.
    async fn compare_waiting(&mut self) -> Result<()> {
        let mut rates = [Vec::new(), Vec::new()];
        for _ in 0..RUNS {
            for (rates, copies) in rates.iter_mut().zip(["", "1"]) {
                self.machine.set("KVFS_REPLICAS", copies);
                self.start().await?;
                let puts = new_puts(64, length(120)? / 6)?;
                rates.push(puts.run(&endpoint(&self.machine)).await?.per_second);
                kept::stop(&mut self.machine).await;
            }
        }
        let medians = rates.map(|mut rates| median(&mut rates));
        compare(
            "puts by default, against one copy",
            medians,
            "a second",
            0.8,
        );
        Ok(())
    }

    /// Returns the gets and the puts per second. The two alternate from the moment the server has
    /// started, so that the background scans after a start affect both.
    async fn rates(&mut self, has_small_cache: bool) -> Result<[f64; 2]> {
        const TURNS: u32 = 5;
        let file = self.table_bytes()?;
        number("the file of the tables, MiB", file >> 20);
        if has_small_cache {
            self.machine.set(
                "KVFS_TABLE_CACHE_BYTES",
                &(file / 10).max(1 << 20).to_string(),
            );
        }
        self.start().await?;
        self.machine.set("KVFS_TABLE_CACHE_BYTES", "");
        let (endpoint, length) = (endpoint(&self.machine), length(300)? / TURNS / 2);
        let mut sums = [0.0; 2];
        for turn in 0..TURNS {
            // Shorten the range in each turn, which changes the order in which the objects are
            // read.
            let mut gets = each_once(Get, 0..self.objects - u64::from(turn), 16);
            (gets.count, gets.length) = ((1, u64::MAX), length);
            let gets = gets.run(&endpoint).await?.per_second;
            let puts = new_puts(64, length)?.run(&endpoint).await?.per_second;
            let name = format!("{} objects, turn {turn}", self.objects);
            number(&name, format!("{gets:.0} gets and {puts:.0} puts a second"));
            sums = [sums[0] + gets, sums[1] + puts];
        }
        let mut lists = each_once(List, 0..self.objects, 16);
        (lists.count.0, lists.length) = (1, Duration::from_secs(2));
        number(
            "pages of a list a second",
            lists.run(&endpoint).await?.per_second.round(),
        );
        show_memory("load", &self.machine)?;
        kept::stop(&mut self.machine).await;
        Ok(sums.map(|sum| sum / f64::from(TURNS)))
    }

    /// Prints the time of an operation, and the peak memory of a process that is started for it.
    async fn time(&mut self, phase: &str) -> Result<()> {
        if matches!(phase, "backup" | "join") {
            self.start().await?;
        }
        let begun = Instant::now();
        match phase {
            "backup" => self
                .machine
                .kvfs(&["meta", "backup", "--out", "backup"])
                .await
                .map(drop)?,
            "recover" => self.recover().await?,
            "join" => self.join().await?,
            _ => self.start().await?,
        }
        within(phase, begun.elapsed(), limit()?);
        show_memory(phase, &self.machine)?;
        kept::stop(&mut self.machine).await;
        Ok(())
    }

    async fn recover(&mut self) -> Result<()> {
        self.machine.lose_data_dir()?;
        self.machine.spawn()?;
        let recover = || self.machine.kvfs(&["cluster", "recover", "--force"]);
        eventually_within(limit()?, "the store is recovered", recover).await?;
        until_first_get(&self.machine).await
    }

    /// Adds a server, and waits until it has the metadata. No chunks move to it.
    async fn join(&self) -> Result<()> {
        self.machine.kvfs(&["repair", "pause"]).await?;
        let mut new = Machine::new(self.temporary.path(), "b", 1)?;
        new.variables.clone_from(&self.machine.variables);
        new.set("KVFS_NAME", "b")
            .set("KVFS_JOIN", &self.machine.cluster_address)
            .spawn()?;
        eventually_within(limit()?, "the new server catches up", || async {
            let mut members = self.machine.admin()?.coordinators().await?;
            members.retain(|member| member.lag.is_some_and(|lag| lag < 10));
            ensure!(members.len() == 2, "only these are current: {members:?}");
            Ok(())
        })
        .await?;
        show_memory("join", &new)
    }
}

fn show_memory(phase: &str, machine: &Machine) -> Result<()> {
    let kib = machine
        .process
        .as_ref()
        .context("it is off")?
        .memory_kib("VmHWM")?;
    number(
        &format!("{phase}: peak memory of {}, MiB", machine.name()),
        kib >> 10,
    );
    Ok(())
}

/// Reads a metadata backup at 320 KiB/s. Fails if the backup ends, because it must outlast the
/// concurrent puts.
async fn read_slowly(machine: &Machine) -> Result<()> {
    let file = ClientFile::read(&machine.data_dir().join("client.toml"))?;
    let request = format!(
        "GET /v1/admin/meta/snapshot HTTP/1.1\r\nhost: {}\r\nconnection: close\r\n\
         authorization: Bearer {}\r\n\r\n",
        machine.address,
        file.admin_token.context("no admin token")?
    );
    let mut stream = tokio::net::TcpStream::connect(&machine.address).await?;
    stream.write_all(request.as_bytes()).await?;
    let mut piece = vec![0; 16 << 10];
    loop {
        stream
            .read_exact(&mut piece)
            .await
            .context("the backup ended before the puts")?;
        // waits: this is the slow reader
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}
