//! Simulations of devices that fail below the file system, while the page cache still responds.
//!
//! Each run stores objects, and then lets one device after the other die, become read-only, flip a
//! bit, or get a bad sector, in any kind of file. Whenever `kvfs status` says that the data is safe
//! again, `fsck` compares the metadata with what the *devices* hold. Finally a bit flips in a file
//! of the coordinator, which must then refuse to serve, or respond correctly.
//!
//! A dead disk must be noticed without a command. Damage inside a file is found only by a check
//! that the test starts, which stands for the scrubbing of a real store.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use admin_api::repair::CheckState;
use platform::Disk;
use sim::cluster::{Cluster, home, on_one_thread};
use sim::options::Options;
use sim::process_id::ProcessId;
use sim::random::Random;
use simio::sim_disk::{Device, SimDisk};
use tokio::time::Instant;

use crate::contents::Contents;
use crate::panics;
use crate::repair_run::{compare_files, is_safe, text, until};
use crate::requests::{get_bytes, put_bytes};

/// Number of data nodes. Each except the last gets one fault. At most two devices are declared
/// lost, so at least three nodes remain for the three copies.
const NODES: usize = 5;

const OBJECTS_PER_FAULT: u64 = 8;

/// Time in which a dead disk must be noticed. A read-only disk is noticed when the leader next
/// updates the counter that it keeps on each disk to detect rollbacks.
const NOTICED_WITHIN: Duration = Duration::from_secs(10);

/// Runs the simulation of `seed`. Returns the faults, or how the status and the devices contradict
/// each other.
pub fn run_disks(seed: u64) -> Result<Vec<String>, String> {
    panics::caught(|| on_one_thread(run(seed))).flatten()
}

struct Run {
    cluster: Cluster,
    random: Random,
    contents: Contents,
    written: Vec<Vec<u8>>,
    /// Nodes that were declared lost, so that the files on their devices are ignored.
    given_up: Vec<usize>,
}

async fn run(seed: u64) -> Result<Vec<String>, String> {
    let mut options = Options::new(seed);
    options.nodes = NODES;
    options.segments = !seed.is_multiple_of(4);
    options.coord.node_backups_every = Duration::from_secs(300);
    // Switch scrubbing off, so that only the check that the test starts can find damage. Otherwise
    // a scrub might repair the damage first, and a bug in that check would go unnoticed.
    options.coord.scrub_period = Duration::ZERO;
    let mut run = Run {
        random: Random::new(seed),
        contents: Contents::new(64, options.objects.chunk_bytes as usize),
        cluster: Cluster::start(options).await.map_err(text)?,
        written: Vec::new(),
        given_up: Vec::new(),
    };

    let mut faults = Vec::new();
    for nth in 0..NODES - 1 {
        run.write().await?;
        let fault = if run.given_up.len() < 2 && run.random.chance(250) {
            run.fail_device(nth).await
        } else {
            run.damage_node(nth).await
        };
        faults.push(fault.map_err(|what| format!("after {faults:?}: {what}"))?);
        let judged = run.judge().await;
        judged.map_err(|what| format!("after {faults:?}: {what}"))?;
    }
    let fault = run.damage_coordinator().await;
    faults.push(fault.map_err(|what| format!("after {faults:?}: {what}"))?);
    Ok(faults)
}

impl Run {
    /// Stores more objects, and reads all of them, so that they are in the page caches.
    async fn write(&mut self) -> Result<(), String> {
        let objects = self.cluster.objects().ok_or("no gateway runs")?;
        for _ in 0..OBJECTS_PER_FAULT {
            let (key, bytes) = (self.written.len(), self.contents.draw(&mut self.random));
            let key = key.to_string();
            put_bytes(&objects, key.as_bytes(), &bytes)
                .await
                .map_err(text)?;
            self.written.push(bytes.to_vec());
        }
        until(&self.cluster, "the new data is safe", is_safe).await?;
        self.read().await
    }

    async fn read(&self) -> Result<(), String> {
        let objects = self.cluster.objects().ok_or("no gateway runs")?;
        for (key, bytes) in self.written.iter().enumerate() {
            let found = get_bytes(&objects, key.to_string().as_bytes()).await;
            if found.map_err(|error| format!("object {key}: {error}"))? != *bytes {
                return Err(format!("object {key} has other bytes"));
            }
        }
        Ok(())
    }

    async fn fail_device(&mut self, nth: usize) -> Result<String, String> {
        let device = *self.random.pick(&[Device::Dead, Device::ReadOnly]);
        self.cluster.node_disk(nth).set_device(device);
        self.given_up.push(nth);
        let mut within = NOTICED_WITHIN;
        if device == Device::ReadOnly {
            within += self.cluster.options().coord.regression_counter_every;
            self.maybe_restart(ProcessId::Node(nth)).await?;
        }

        let begun = Instant::now();
        until(&self.cluster, "the disk is missed", |status| {
            !is_safe(status)
        })
        .await?;
        if begun.elapsed() > within {
            return Err(format!("{device:?} was safe for {:?}", begun.elapsed()));
        }
        Ok(format!("{device:?} device"))
    }

    async fn damage_node(&mut self, nth: usize) -> Result<String, String> {
        let disk = self.cluster.node_disk(nth).clone();
        let (kind, path, offset) = self.place(&disk)?;
        let what = match self.random.below(5) {
            0 => disk.make_unreadable(&path, offset).then_some("bad sector"),
            1 if kind == "segment" => {
                let cut = disk.open(&path).and_then(|file| file.set_len(offset));
                cut.ok().map(|()| "lost end")
            }
            _ => self.rot(&disk, &path, offset).then_some("flipped bit"),
        };
        let fault = format!("{} in {kind}", what.ok_or("nothing was damaged")?);
        let restarted = self.maybe_restart(ProcessId::Node(nth)).await;
        restarted.map_err(|what| format!("{fault}: {what}"))?;

        until(&self.cluster, "the node is back", is_safe).await?;
        let coordinator = self.cluster.coordinator().ok_or("no coordinator runs")?;
        coordinator.check_data().await.map_err(text)?;
        let ended = [CheckState::Done, CheckState::Failed];
        until(&self.cluster, "the check ends", |status| {
            ended.contains(&status.data.check.state)
        })
        .await?;
        Ok(fault)
    }

    /// Flips a bit in a file of the coordinator. After a restart, the coordinator must serve either
    /// nothing or the right objects.
    async fn damage_coordinator(&mut self) -> Result<String, String> {
        let who = ProcessId::COORDINATOR;
        let disk = self.cluster.power().disk(who).clone();
        let (kind, path, offset) = self.place(&disk)?;
        self.rot(&disk, &path, offset);
        self.cluster.cut(&[who]);
        let fault = format!("flipped bit in the coordinator's {kind}");
        let served = async {
            self.cluster.boot(who).await.map_err(text)?;
            self.judge().await
        };
        match served.await {
            Ok(()) => Ok(fault),
            Err(what) if what.contains("kvfs coord members") => Ok(fault + ", reported"),
            Err(_) if disk.len("/meta/damaged".as_ref()).is_ok() => Ok(fault + ", reported"),
            Err(what) => Err(format!("{fault}, byte {offset}: {what}")),
        }
    }

    /// Waits until the status says that the data is safe. Then verifies that claim against the
    /// files on the devices, and by reading all objects.
    async fn judge(&self) -> Result<(), String> {
        until(&self.cluster, "everything is repaired", is_safe).await?;
        let working = (0..NODES).filter(|nth| !self.given_up.contains(nth));
        let device = |nth| {
            let image = Arc::new(self.cluster.node_disk(nth).device_image());
            dn::directory::open(image, &home(nth)).map_err(text)
        };
        compare_files(&self.cluster, working, device).await?;
        self.read().await
    }

    /// Chooses a random place to damage: a kind of file, a file of this kind, and an offset in it.
    /// It prefers nonzero bytes, because some files consist mostly of unused zeros, where damage
    /// has no effect.
    fn place(&mut self, disk: &SimDisk) -> Result<(&'static str, PathBuf, u64), String> {
        disk.write_back();
        let mut kinds = BTreeMap::<_, Vec<_>>::new();
        for path in disk.files() {
            if disk.len(&path).is_ok_and(|length| length > 0) {
                kinds.entry(kind_of(&path)).or_default().push(path);
            }
        }
        let kinds = Vec::from_iter(kinds);
        let (kind, paths) = self.random.pick(&kinds);
        let path = self.random.pick(paths).clone();
        let bytes = platform::disk::read(disk, &path).map_err(text)?;
        let used: Vec<_> = (0..bytes.len()).filter(|at| bytes[*at] != 0).collect();
        let offset = if used.is_empty() || self.random.chance(100) {
            self.random.below(bytes.len() as u64)
        } else {
            *self.random.pick(&used) as u64
        };
        Ok((kind, path, offset))
    }

    fn rot(&mut self, disk: &SimDisk, path: &std::path::Path, offset: u64) -> bool {
        disk.rot(path, offset as usize, self.random.below(8) as u8)
    }

    /// Lets the process run on, kills it, or cuts the power, which also empties the page cache.
    async fn maybe_restart(&mut self, who: ProcessId) -> Result<(), String> {
        match self.random.below(4) {
            0 => self.cluster.kill(who),
            1 => self.cluster.cut(&[who]),
            _ => return Ok(()),
        }
        self.cluster.boot(who).await.map_err(text)?;
        // Wait for a few health probes, so that the coordinator has noticed the restart.
        tokio::time::sleep(3 * self.cluster.options().coord.probe_every).await;
        Ok(())
    }
}

fn kind_of(path: &std::path::Path) -> &'static str {
    let parts = [
        ("/chunks/", "chunk"),
        (".index", "index"),
        ("/segments/0", "segment"),
        ("/stamp", "stamp"),
        ("/backups", "list of backups"),
        (".sums", "checksums"),
        ("tables.redb", "tables"),
        (".log", "log"),
    ];
    let path = path.to_string_lossy();
    let found = parts.into_iter().find(|(part, _)| path.contains(part));
    found.map_or("other file", |(_, kind)| kind)
}
