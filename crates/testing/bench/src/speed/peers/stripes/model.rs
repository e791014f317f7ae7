//! The servers of the scale model, and what its directory remembers between two runs.

use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use admin_api::endpoints::META_INFO;
use admin_api::status::MetaInfo;
use anyhow::{Context, Result, ensure};
use futures_util::future::join_all;
use harness::Machine;
use harness::report::number;
use http::Method;

use crate::speed::peers::connection::{Endpoint, Payload};
use crate::speed::peers::kept::{self, each_once, limit};
use crate::speed::peers::limits::compare;
use crate::speed::peers::load::{BUCKET, Load, Operation};
use crate::speed::peers::stores::kib_of;

/// Length of a shard.
pub const SHARD: u64 = 2048;

/// Number of stripes in an object.
pub const STRIPES_PER_OBJECT: u64 = 10;

/// Length of an object. Each of its stripes has four data shards.
pub const OBJECT: u64 = STRIPES_PER_OBJECT * 4 * SHARD;

/// Pause between two attempts to read from a store that is starting.
pub const POLL: Duration = Duration::from_millis(100);

/// Settings that one phase needs.
pub type Settings = &'static [(&'static str, &'static str)];

/// A store of one size.
pub struct Model {
    /// The directory with the machines, their logs and the backup target.
    pub home: PathBuf,
    /// The number of stripes in the filled store.
    pub stripes: u64,
    pub machines: Vec<Machine>,
    settings: Settings,
}

impl Model {
    /// Opens or creates the store of this size in `parent`. Its servers are off.
    pub fn open(parent: &Path, stripes: u64, servers: usize) -> Result<Self> {
        let home = parent.join(stripes.to_string());
        let mut machines = kept::machines(&home, servers, 8_usize.div_ceil(servers))?;
        let chosen = std::env::var("BENCH_SETTINGS").unwrap_or_default();
        for machine in &mut machines {
            machine.binary = std::path::absolute(&machine.binary)?;
            machine.set("KVFS_REPLICAS", "");
            machine.set("KVFS_CHUNK_SIZE", &SHARD.to_string());
            for (name, value) in chosen.split(' ').filter_map(|pair| pair.split_once('=')) {
                machine.set(name, value);
            }
        }
        Ok(Self {
            home,
            stripes,
            machines,
            settings: &[],
        })
    }

    /// Returns the number of objects that have been uploaded, and not deleted.
    pub fn objects(&self) -> Result<u64> {
        let text = std::fs::read_to_string(self.home.join("objects"));
        Ok(text.map_or(Ok(0), |text| text.parse())?)
    }

    pub fn set_objects(&self, objects: u64) -> Result<()> {
        Ok(std::fs::write(
            self.home.join("objects"),
            objects.to_string(),
        )?)
    }

    /// Returns the number of objects that were written directly, or `None` for a filled store.
    pub fn written_objects(&self) -> Result<Option<u64>> {
        let text = std::fs::read_to_string(self.home.join("written")).ok();
        Ok(text.map(|text| text.parse::<u64>()).transpose()?)
    }

    pub fn set_written_objects(&self, objects: u64) -> Result<()> {
        let file = self.home.join("written");
        Ok(std::fs::write(file, objects.to_string())?)
    }

    /// Makes sure that the servers run with these settings, and are ready. A new store gets its
    /// bucket.
    pub async fn run_with(&mut self, settings: Settings) -> Result<()> {
        if settings != self.settings {
            self.stop().await;
        }
        if self.machines[0].process.is_none() {
            self.spawn(settings)?;
        }
        for machine in &self.machines {
            let ready = ["ready", "--wait", "10s", "--endpoint", &machine.address];
            let begun = std::time::Instant::now();
            while let Err(error) = machine.kvfs(&ready).await {
                ensure!(begun.elapsed() < limit()?, "it is not ready: {error:#}");
                self.sum("status", "VmHWM:").context("a server has ended")?;
                // waits: between two attempts
                tokio::time::sleep(POLL).await;
            }
        }
        if self.objects()? == 0 {
            let mut connection = self.endpoint().connect(0).await?;
            let created = connection.send(Method::PUT, (BUCKET, &[]), Payload::default());
            let created = created.await;
            // This also succeeds if an interrupted run has created the bucket.
            let policy = ["bucket", "redundancy", &BUCKET[1..], "--ec", "4+2"];
            let set = self.machines[0].kvfs(&policy).await;
            set.with_context(|| format!("creating the bucket: {:?}", created.err()))?;
        }
        Ok(())
    }

    /// Starts the servers without waiting.
    pub fn spawn(&mut self, settings: Settings) -> Result<()> {
        for machine in &mut self.machines {
            for (name, _) in self.settings {
                machine.set(name, "");
            }
            for (name, value) in settings {
                machine.set(name, value);
            }
            machine.spawn()?;
        }
        self.settings = settings;
        Ok(())
    }

    pub async fn stop(&mut self) {
        let running = self.machines.iter_mut();
        let running = running.filter(|machine| machine.process.is_some());
        join_all(running.map(kept::stop)).await;
    }

    pub fn kill(&mut self) {
        self.machines.iter_mut().for_each(Machine::kill);
    }

    /// Returns the S3 ports of all servers.
    pub fn endpoint(&self) -> Endpoint {
        let addresses = self.machines.iter().map(|machine| machine.address.clone());
        Endpoint {
            addresses: addresses.collect(),
            ..kept::endpoint(&self.machines[0])
        }
    }

    /// Waits until the store returns its first object.
    pub async fn until_it_serves(&self) -> Result<()> {
        let (endpoint, begun) = (self.endpoint(), std::time::Instant::now());
        loop {
            let get = Load {
                size: OBJECT,
                ..each_once(Operation::Get, 0..1, 1)
            };
            let Err(error) = get.run(&endpoint).await else {
                return Ok(());
            };
            ensure!(begun.elapsed() < limit()?, "it does not serve: {error:#}");
            // A process that has ended has no memory.
            self.sum("status", "VmHWM:").context("a server has ended")?;
            // waits: between two attempts
            tokio::time::sleep(POLL).await;
        }
    }

    /// Returns the numbers of rows in the metadata.
    pub async fn counts(&self) -> Result<MetaInfo> {
        Ok(self.machines[0].admin()?.fetch(&META_INFO).await?.info)
    }

    /// Returns the space that the first server's metadata file takes, in MiB.
    pub fn table_mib(&self) -> Result<u64> {
        let file = self.machines[0].data_dir().join("meta/tables.redb");
        Ok((file.metadata()?.blocks() * 512) >> 20)
    }

    /// Returns the bytes that the servers have sent to the device since their start.
    pub fn written_bytes(&self) -> Result<f64> {
        self.sum("io", "write_bytes:")
    }

    /// Prints the mean memory of the servers, and its peak since their start.
    pub fn show_memory(&self) -> Result<()> {
        let divisor = 1024.0 * self.machines.len() as f64;
        let now = self.sum("status", "VmRSS:")? / divisor;
        let peak = self.sum("status", "VmHWM:")? / divisor;
        number(
            "memory of a server",
            format!("{now:.0} MiB, at most {peak:.0} MiB"),
        );
        Ok(())
    }

    /// Remembers a figure, and compares it with that of the store of a tenth of this size, if that
    /// has been measured.
    pub fn compare_with_tenth(&self, name: &str, value: f64, unit: &str, goal: f64) -> Result<()> {
        let file = name.replace(' ', "-");
        std::fs::write(self.home.join(&file), value.to_string())?;
        let tenth = self.home.with_file_name((self.stripes / 10).to_string());
        if let Ok(text) = std::fs::read_to_string(tenth.join(file)) {
            let name = format!("{name}, against a tenth of the size");
            compare(&name, [value, text.parse()?], unit, goal);
        }
        Ok(())
    }

    /// Adds up a line of a file in `/proc` for all servers.
    fn sum(&self, file: &str, label: &str) -> Result<f64> {
        let of_server = |machine: &Machine| -> Result<f64> {
            let path = format!("/proc/{}/{file}", machine.running()?.id());
            let text = std::fs::read_to_string(&path)?;
            kib_of(&text, label).with_context(|| format!("{path} has no line {label}"))
        };
        self.machines.iter().map(of_server).sum()
    }
}
