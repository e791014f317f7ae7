//! Simulations of damage that needs repairs, in which `fsck` decides whether `kvfs status` is
//! right.
//!
//! Each run stores some objects and damages one node. As soon as the status says that the data is
//! safe, all records are compared with all files. Without a bug, they agree. With one of
//! [`InjectedBug::REPAIRS`], the store says that it is safe and is not, or it is never safe.

use std::time::Duration;

use admin_api::repair::DataState;
use admin_api::status::ClusterStatus;
use api::NodeDirectory;
use domain::ChunkId;
use fsck::{Nodes, RecordsReader, Verdict};
use sim::cluster::{Cluster, on_one_thread};
use sim::directory::Directory;
use sim::injected_bug::{Damage, InjectedBug};
use sim::options::Options;
use sim::process_id::ProcessId;
use sim::random::Random;

use crate::contents::Contents;
use crate::panics;
use crate::requests::{get_bytes, put_bytes};

const NODES: usize = 5;

const OBJECTS: u64 = 40;

/// One file of this many is damaged.
const SHARE: usize = 3;

/// Simulated time in which the store must notice the damage, and in which it must repair it.
const WITHIN: Duration = Duration::from_secs(600);

/// Runs the simulation of `seed`. Returns how the status, the files and the objects contradict each
/// other, if they do.
pub fn run_repairs(seed: u64, damage: Damage, bug: Option<InjectedBug>) -> Result<(), String> {
    panics::caught(|| on_one_thread(run(seed, damage, bug))).flatten()
}

async fn run(seed: u64, damage: Damage, bug: Option<InjectedBug>) -> Result<(), String> {
    let mut random = Random::new(seed);
    let options = Options {
        nodes: NODES,
        // Store each chunk in its own file, so that the test can remove or rename it. A chunk in a
        // shared file could only be corrupted.
        segments: false,
        ..Options::new(seed)
    };
    let contents = Contents::new(OBJECTS, options.objects.chunk_bytes as usize);
    let cluster = Cluster::start(options).await.map_err(text)?;
    let objects = cluster.objects().ok_or("no gateway runs")?;
    let mut written = Vec::new();
    for nth in 0..OBJECTS {
        let (key, bytes) = (format!("{nth:02}"), contents.draw(&mut random));
        let put = put_bytes(&objects, key.as_bytes(), &bytes);
        put.await.map_err(text)?;
        written.push((key, bytes));
    }
    until(&cluster, "the new data is safe", is_safe).await?;

    cluster.plant(bug);
    cause(&cluster, damage, random.below(NODES as u64) as usize).await?;
    until(&cluster, "everything is repaired", is_safe).await?;
    let running = (0..NODES).filter(|nth| cluster.node(*nth).is_some());
    compare_files(&cluster, running, |nth| Ok(cluster.node_directory(nth))).await?;
    for (key, bytes) in &written {
        let found = get_bytes(&objects, key.as_bytes()).await.map_err(text)?;
        if found != *bytes {
            return Err(format!("{key} has other bytes"));
        }
    }
    Ok(())
}

pub(crate) fn text(error: impl std::fmt::Display) -> String {
    error.to_string()
}

pub(crate) fn is_safe(status: &ClusterStatus) -> bool {
    status.data.state == DataState::Safe && status.misplaced + status.data.arriving == 0
}

/// Waits until `holds` is true for the status.
pub(crate) async fn until(
    cluster: &Cluster,
    what: &str,
    holds: impl Fn(&ClusterStatus) -> bool,
) -> Result<(), String> {
    let deadline = tokio::time::Instant::now() + WITHIN;
    loop {
        let coordinator = cluster.coordinator().ok_or("no coordinator runs")?;
        let status = coordinator.status().await.map_err(text)?;
        if holds(&status) {
            return Ok(());
        }
        if tokio::time::Instant::now() >= deadline {
            return Err(format!("timed out: {what}: {:?}", status.data));
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
}

async fn cause(cluster: &Cluster, damage: Damage, nth: usize) -> Result<(), String> {
    if damage == Damage::Drained {
        damage_other_copies(cluster, nth).map_err(text)?;
        let coordinator = cluster.coordinator().ok_or("no coordinator runs")?;
        let drained = coordinator.drain_node(&Directory::name(nth), true).await;
        return drained.map(drop).map_err(text);
    }

    cluster.kill(ProcessId::Node(nth));
    until(cluster, "the node is missed", |status| !is_safe(status)).await?;
    if damage == Damage::Lost {
        return Ok(());
    }
    damage_files(cluster, nth, damage == Damage::RenamedFiles).map_err(text)?;
    cluster.boot(ProcessId::Node(nth)).await.map_err(text)
}

/// Renames or removes some files on a node.
fn damage_files(cluster: &Cluster, nth: usize, rename: bool) -> std::io::Result<()> {
    let directory = cluster.node_directory(nth);
    for id in chunks_on(cluster, nth)?.into_iter().step_by(SHARE) {
        if rename && let Some(bytes) = directory.read(id)? {
            let mut other = *id.as_bytes();
            other[31] ^= 1;
            directory.write(ChunkId::from_bytes(other), &bytes)?;
        }
        directory.remove(id)?;
    }
    Ok(())
}

/// For some chunks of node `nth`, damages the copies on all other nodes.
fn damage_other_copies(cluster: &Cluster, nth: usize) -> std::io::Result<()> {
    for id in chunks_on(cluster, nth)?.into_iter().step_by(SHARE) {
        for other in (0..NODES).filter(|other| *other != nth) {
            let directory = cluster.node_directory(other);
            if let Some(mut bytes) = directory.read(id)?
                && let Some(first) = bytes.first_mut()
            {
                *first ^= 1;
                directory.write(id, &bytes)?;
            }
        }
    }
    Ok(())
}

fn chunks_on(cluster: &Cluster, nth: usize) -> std::io::Result<Vec<ChunkId>> {
    let directory = cluster.node_directory(nth);
    let parts = (0..=u8::MAX).map(|first| directory.ids(first));
    Ok(parts.collect::<Result<Vec<_>, _>>()?.concat())
}

/// Fails unless `fsck` finds all files of a cluster that runs.
pub fn fsck_agrees(
    cluster: &Cluster,
) -> futures_util::future::LocalBoxFuture<'_, Result<(), String>> {
    let disks = crate::disks::all(cluster);
    let numbers = 0..disks.len();
    let open = move |nth: usize| Ok(disks[nth].directory(cluster));
    Box::pin(compare_files(cluster, numbers, open))
}

/// Compares the metadata with the directories that `open` returns for these nodes.
pub(crate) async fn compare_files(
    cluster: &Cluster,
    numbers: impl Iterator<Item = usize>,
    open: impl Fn(usize) -> Result<Box<dyn NodeDirectory>, String>,
) -> Result<(), String> {
    let coordinator = cluster.coordinator().ok_or("no coordinator runs")?;
    let mut backup = coordinator.backup().await.map_err(text)?;
    let mut reader = RecordsReader::default();
    while let Some(bytes) = backup.next().await.map_err(text)? {
        reader.push(&bytes).map_err(text)?;
    }
    let records = reader.finish().map_err(text)?;

    let mut nodes = Nodes::new();
    for nth in numbers {
        let directory = open(nth)?;
        let owner = records.owner(&*directory, &Directory::name(nth));
        nodes.insert(owner.map_err(text)?, directory);
    }
    let report = fsck::check(&records, &nodes).map_err(text)?;
    if report.verdict == Verdict::Complete {
        return Ok(());
    }
    let problems = report.problems.join("; ");
    Err(format!("the status says safe, and fsck says: {problems}"))
}
