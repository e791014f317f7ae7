//! The cost of each kind of work in a store of small objects, and in one of ten times that size.
//!
//! One coordinator, one gateway and one data node keep objects of 1 KiB with one copy. They are
//! written through S3, and their names are in random order.

use std::collections::BTreeMap;
use std::ops::Range;
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::time::{Duration, Instant};

use admin_api::endpoints::{BACKUP_HISTORY, CHANGE_MEMBERS, STATUS};
use admin_api::status::CoordChange;
use anyhow::{Context, Result, ensure};
use client::S3;
use client::s3::S3Path;
use futures_util::{StreamExt, TryStreamExt, stream};
use harness::report::{goal, number};
use harness::{Role, RoleCluster, Shape};
use http::{HeaderMap, Method};
use testkit::entropy::split_mix;

/// Number of objects at the end. The variable `KVFS_OBJECTS` replaces it: ten million take over an
/// hour and 25 GB.
const OBJECTS: u64 = 300_000;
const BUCKET: &str = "growth";
/// Requests at the same time.
const CLIENTS: usize = 64;
/// Maximum number of puts and deletes whose rates are measured.
const SAMPLE: u64 = 40_000;
/// Time limit for each wait.
const WITHIN: Duration = Duration::from_secs(3600);

const SETTINGS: [(&str, &str); 6] = [
    // Back up more often than by default. The frequency of full metadata backups depends on their
    // size, and with the default interval a run would end before it has stabilized.
    ("COORD_NODE_BACKUPS", "15s"),
    ("COORD_LOG_KEEP", "15s"),
    ("COORD_GC_DELAY", "0s"),
    ("COORD_GC_INTERVAL", "200ms"),
    // Keep the periodic comparison of the disk's files with the metadata out of the run. If it hit
    // only one of the two store sizes, it would distort their ratio.
    ("COORD_SWEEP_INTERVAL", "24h"),
    ("KVFS_LOG", "warn,consensus=info"),
];

pub async fn run() -> Result<()> {
    let asked = std::env::var("KVFS_OBJECTS")
        .ok()
        .map(|count| count.parse());
    let objects = asked.transpose().context("KVFS_OBJECTS is not a number")?;
    let objects = objects.unwrap_or(OBJECTS);
    let home = tempfile::tempdir()?;
    let shape = Shape {
        coords: 1,
        edges: 1,
        nodes: 1,
    };
    let cluster = RoleCluster::of(shape).variables(Role::Coord, &SETTINGS);
    let cluster = cluster.variables(Role::Edge, &[("EDGE_REPLICAS", "1")]);
    let cluster = cluster.start(home.path()).await?;
    let s3 = cluster.s3().await?;
    let begun = Instant::now();
    // Create the bucket. Retry, because the gateway takes up to a second to learn of the new access
    // key.
    while let Err(error) = send(&s3, Method::PUT, "", Vec::new()).await {
        ensure!(begun.elapsed() < Duration::from_secs(30), "{error}");
    }

    let sample = SAMPLE.min(objects / 20);
    let mut store = Store {
        cluster,
        s3,
        sample,
        stored: 0..0,
        full_backups: BTreeMap::new(),
    };
    let small = store.measure(objects / 10).await?;
    store.restore().await?;
    let large = store.measure(objects).await?;
    for ((name, kind, small), (.., large)) in small.into_iter().zip(large) {
        let value = format!("{small:.0}, then {large:.0}: {:.2} times", large / small);
        match kind {
            Kind::Rate => goal(name, value, "at least 0.8 times", large >= 0.8 * small),
            Kind::Cost => goal(name, value, "at most 1.5 times", large <= 1.5 * small),
            Kind::AtMost(most) => goal(name, value, format!("at most {most}"), large <= most),
            Kind::Shown => number(name, value),
        }
    }
    store.join().await
}

/// How a measured value may change when the store grows.
#[derive(Clone, Copy)]
enum Kind {
    Rate,
    Cost,
    AtMost(f64),
    Shown,
}

struct Store {
    cluster: RoleCluster,
    s3: S3,
    sample: u64,
    /// The range of the numbers that identify the stored objects.
    stored: Range<u64>,
    /// The bytes of each full backup so far, by log index.
    full_backups: BTreeMap<u64, u64>,
}

impl Store {
    /// Fills the store to this size, and measures it.
    async fn measure(&mut self, objects: u64) -> Result<Vec<(&'static str, Kind, f64)>> {
        let (first, backed_up) = (self.stored.end, self.backup_bytes().await?);
        let (begun, end) = (Instant::now(), self.stored.start + objects);
        while self.stored.end + self.sample < end {
            self.put(self.sample.min(end - self.sample - self.stored.end))
                .await?;
            self.backup_bytes().await?;
        }
        number(
            "filled",
            format!("{objects} objects in {:.0?}", begun.elapsed()),
        );
        self.until_quiet().await?;
        let (begun, busy) = (Instant::now(), self.processor_us()?);
        self.put(self.sample).await?;
        let puts = self.sample as f64 / begun.elapsed().as_secs_f64();
        let put_us = (self.processor_us()? - busy) / self.sample as f64;

        self.until_quiet().await?;
        let changes = (self.stored.end - first) as f64;
        let backups = (self.backup_bytes().await? - backed_up) as f64 / changes;
        let dir = self.cluster.dir.clone();
        let metadata = bytes_in(&dir.join("coord0/tables.redb"))? as f64 / objects as f64;
        let space = bytes_in(&dir.join("coord0"))? + bytes_in(&dir.join("dn0"))?;
        let full = self.full_backups.values().next_back().copied().unwrap_or(0);
        number("the newest full backup", format!("{} MiB", full >> 20));

        let (gets, lists) = (self.rate(false).await?, self.rate(true).await?);
        let memory = self.coordinator()?.memory_kib("VmRSS")? as f64 / 1024.0;
        let node = self.cluster.node(0)?.memory_kib("VmRSS")? as f64 / 1024.0;
        let mut one_us = 0.0;
        for _ in 0..3 {
            one_us += self.delete(1).await? / 3.0;
        }
        let collected = self.sample as f64 / self.delete(self.sample).await? * 1e6;
        Ok(vec![
            ("puts a second", Kind::Rate, puts),
            (
                "the coordinator's processor for a put, µs",
                Kind::Shown,
                put_us,
            ),
            ("random gets a second", Kind::Rate, gets),
            ("list pages a second", Kind::Rate, lists),
            (
                "deleted and collected in a second of its processor",
                Kind::Rate,
                collected,
            ),
            ("its processor to delete one object, µs", Kind::Cost, one_us),
            ("bytes of backups for each put", Kind::Cost, backups),
            ("memory of the coordinator, MiB", Kind::Cost, memory),
            ("memory of the data node, MiB", Kind::Shown, node),
            (
                "bytes of metadata for each object",
                Kind::AtMost(300.0),
                metadata,
            ),
            (
                "all bytes for each object",
                Kind::AtMost(2048.0),
                space as f64 / objects as f64,
            ),
        ])
    }

    async fn put(&mut self, count: u64) -> Result<()> {
        let s3 = &self.s3;
        let put = |nth: u64| async move {
            let mut bytes = vec![7; 1024];
            bytes[..8].copy_from_slice(&nth.to_le_bytes());
            send(s3, Method::PUT, &key(nth), bytes).await
        };
        let puts = stream::iter(self.stored.end..self.stored.end + count).map(put);
        puts.buffer_unordered(CLIENTS).try_collect::<()>().await?;
        self.stored.end += count;
        Ok(())
    }

    /// Returns the rate per second of gets of random objects or, if `lists` is set, of list pages
    /// with 1,000 names.
    async fn rate(&self, lists: bool) -> Result<f64> {
        let (begun, stored) = (Instant::now(), &self.stored);
        let request = |mut nth: u64| async move {
            let key = key(stored.start + split_mix(&mut nth) % (stored.end - stored.start));
            if lists {
                self.cluster.native().list(BUCKET, b"", Some(&key)).await?;
            } else {
                send(&self.s3, Method::GET, &key, Vec::new()).await?;
            }
            anyhow::Ok(1.0)
        };
        let numbers = (0..).take_while(|_| begun.elapsed() < Duration::from_secs(10));
        let requests = stream::iter(numbers).map(request).buffer_unordered(16);
        let done = requests.try_fold(0.0, |sum, one| async move { Ok(sum + one) });
        Ok(done.await? / begun.elapsed().as_secs_f64())
    }

    /// Deletes objects. Returns the coordinator's processor time until their files are gone, in µs.
    async fn delete(&mut self, count: u64) -> Result<f64> {
        let admin = self.cluster.admin();
        let busy = self.processor_us()?;
        let (s3, records) = (&self.s3, admin.fetch(&STATUS).await?.gc.records);
        let delete = |nth| async move { send(s3, Method::DELETE, &key(nth), Vec::new()).await };
        let deletes = stream::iter(self.stored.start..self.stored.start + count).map(delete);
        deletes
            .buffer_unordered(CLIENTS)
            .try_collect::<()>()
            .await?;
        self.stored.start += count;

        let begun = Instant::now();
        while admin.fetch(&STATUS).await?.gc.records < records + count {
            ensure!(begun.elapsed() < WITHIN, "the garbage is not collected");
            // waits: between two polls, for a whole second, because polls add to the measured
            // processor time.
            tokio::time::sleep(Duration::from_secs(1)).await;
        }
        Ok(self.processor_us()? - busy)
    }

    /// Waits until the coordinator has no work in the background, such as a full backup.
    async fn until_quiet(&mut self) -> Result<()> {
        let begun = Instant::now();
        loop {
            let busy = self.processor_us()?;
            // waits: longer than the interval between two rounds of the backups.
            tokio::time::sleep(Duration::from_secs(12)).await;
            self.backup_bytes().await?;
            if self.processor_us()? - busy < 1e6 {
                return Ok(());
            }
            ensure!(begun.elapsed() < WITHIN, "the coordinator stays busy");
        }
    }

    /// Returns the bytes of all backups so far.
    async fn backup_bytes(&mut self) -> Result<u64> {
        let history = self.cluster.admin().fetch(&BACKUP_HISTORY).await?.on_nodes;
        let history = history.context("backups to the nodes are switched on")?;
        let full = history
            .history
            .iter()
            .map(|backup| (backup.index, backup.size_bytes));
        self.full_backups.extend(full);
        Ok(history.log_bytes + self.full_backups.values().sum::<u64>())
    }

    /// Restores the backup on the node into another directory.
    async fn restore(&self) -> Result<()> {
        let (begun, node) = (Instant::now(), &self.cluster.node_addrs[0]);
        let restore = [
            "meta",
            "restore",
            "--data-dir",
            "restored",
            "--from-nodes",
            node,
        ];
        let printed = self.cluster.kvfs_within(&restore, WITHIN).await?;
        ensure!(!printed.contains("not used"), "{printed}");
        let dir = self.cluster.dir.join("restored");
        let each = bytes_in(&dir.join("tables.redb"))? / (self.stored.end - self.stored.start);
        let took = begun.elapsed();
        number(
            "restore from the node",
            format!("{took:.0?}, {each} bytes for each object"),
        );
        Ok(std::fs::remove_dir_all(dir)?)
    }

    /// Adds a coordinator under full load, and waits until it has caught up.
    async fn join(&mut self) -> Result<()> {
        let address = std::net::TcpListener::bind("127.0.0.1:0")?
            .local_addr()?
            .to_string();
        let peers = format!("{},{address}", self.cluster.coord_addrs[0]);
        let own = [
            ("COORD_ADDR", address.as_str()),
            ("COORD_SELF_URL", &address),
            ("COORD_PEERS", &peers),
            ("COORD_DATA_DIR", "newcomer"),
        ];
        let variables = [&harness::SECRETS[..], &SETTINGS, &own].concat();
        let newcomer = harness::launch(&self.cluster.dir, "newcomer", &["coord"], &variables)?;
        let _newcomer = newcomer.spawn()?;

        let (admin, begun, first) = (self.cluster.admin(), Instant::now(), self.stored.end);
        let add = CoordChange::Add {
            addr: address.clone(),
        };
        while let Err(error) = admin.send(&CHANGE_MEMBERS, &add).await {
            ensure!(begun.elapsed() < Duration::from_secs(30), "{error}");
            self.put(100).await?;
        }
        loop {
            self.put(5000).await?;
            let members = admin.coordinators().await?;
            let lag = members
                .iter()
                .find(|member| member.addr == address)
                .and_then(|member| member.lag);
            if lag.is_some_and(|lag| lag < 100) {
                break;
            }
            ensure!(begun.elapsed() < WITHIN, "it does not catch up: {lag:?}");
        }
        let log = std::fs::read_to_string(self.cluster.dir.join("coord0.log"))?;
        let (snapshots, puts) = (
            log.matches("snapshot sent").count(),
            self.stored.end - first,
        );
        let joined = format!(
            "{:.0?}, with {snapshots} snapshot, during {puts} puts",
            begun.elapsed()
        );
        number("a new coordinator has caught up after", joined);
        ensure!(snapshots <= 1, "it has needed {snapshots} snapshots");
        Ok(())
    }

    fn coordinator(&self) -> Result<&bootstrap::process::Process> {
        self.cluster.coords[0]
            .as_ref()
            .context("the coordinator runs")
    }

    /// Returns the time that all threads of the coordinator have run.
    fn processor_us(&self) -> Result<f64> {
        let time = harness::measure::processor_time(self.coordinator()?.id())?;
        Ok(time.as_secs_f64() * 1e6)
    }
}

/// Sends a request for the object `key`, or for the bucket if `key` is empty.
async fn send(s3: &S3, method: Method, key: &str, body: Vec<u8>) -> Result<()> {
    let target = S3Path {
        bucket: BUCKET,
        key: key.as_bytes(),
        query: &[],
    };
    s3.send_request(method, target, HeaderMap::new(), body)
        .await?;
    Ok(())
}

/// Returns a key of 30 bytes. Keys that are created one after the other sort far apart.
fn key(mut nth: u64) -> String {
    format!("data/2026/{:016x}.bin", split_mix(&mut nth))
}

/// Returns the space that a file or directory takes.
fn bytes_in(path: &Path) -> Result<u64> {
    // The coordinator may have deleted a Raft log file since its directory was listed.
    let Ok(found) = path.metadata() else {
        return Ok(0);
    };
    let mut bytes = found.blocks() * 512;
    if found.is_dir() {
        for entry in path.read_dir()? {
            bytes += bytes_in(&entry?.path())?;
        }
    }
    Ok(bytes)
}
