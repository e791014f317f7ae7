//! Random faults under load. When a complete check says that the data is safe, `fsck` must agree.
//! If too much was lost, both must name the same objects.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use admin_api::endpoints::requests::WhichNode;
use admin_api::endpoints::{REPLACE_NODE, STATUS};
use admin_api::repair::DataState;
use admin_api::status::ClusterStatus;
use anyhow::{Context, Result, ensure};
use bootstrap::RealDisk;
use client::Native;
use fsck::{Nodes, Records, Verdict};
use harness::content::Content;
use harness::report::number;
use harness::{Role, RoleCluster, Scale, Shape, Stopwatch, eventually, scenario};
use http::{HeaderMap, HeaderName, HeaderValue};
use rustix::process::Signal;
use testkit::entropy::{first_seed, split_mix};
use tokio::task::JoinHandle;

use super::fleet;
use crate::files::{copy_dir, damage};
use crate::workload::BUCKET;

/// Eight nodes, so that a stripe of 4+2 shards is complete without two of them.
const SHAPE: Shape = Shape {
    coords: 3,
    edges: 1,
    nodes: 8,
};

/// Short times, so that a run takes seconds.
const EAGER: [(&str, &str); 6] = [
    ("COORD_REPAIR_AFTER", "3s"),
    ("COORD_REBALANCE_AFTER", "1s"),
    ("COORD_GC_INTERVAL", "200ms"),
    ("COORD_GC_DELAY", "0s"),
    ("COORD_SWEEP_INTERVAL", "1s"),
    ("COORD_SWEEP_DELAY", "0s"),
];

/// Objects at the beginning of a run.
const OBJECTS: u64 = 200;

/// Time in which the store must repair everything.
const REPAIRED_WITHIN: Duration = Duration::from_secs(120);

/// Nodes that lose everything at once in a run beyond the tolerance.
const TOO_MANY: usize = 3;

/// A fault that the store must survive.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fault {
    /// A node is killed and starts again after some writes and deletes.
    Restart,
    /// A node is unreachable until its copies were created again.
    Away,
    /// A node does not respond for some seconds.
    Stopped,
    /// The disk of a node is full for some seconds.
    FullDisk,
    /// The leader is killed and starts again.
    Leader,
    /// A node gets a new, empty disk.
    NewDisk,
    /// A node gets an older copy of its disk.
    OldDisk,
    /// Files on a node disappear, and others change.
    BadFiles,
}

/// Faults after which all files are still there.
const HARMLESS: [Fault; 5] = [
    Fault::Restart,
    Fault::Away,
    Fault::Stopped,
    Fault::FullDisk,
    Fault::Leader,
];

/// Faults that destroy files on one node.
const DESTRUCTIVE: [Fault; 3] = [Fault::NewDisk, Fault::OldDisk, Fault::BadFiles];

#[test]
#[ignore = "soak test"]
fn fsck_confirms_a_safe_status_after_random_faults_soak() {
    scenario::run(&[], run(Scale::Soak));
}

/// Runs clusters with one to three faults each, and some that lose too much. The variable
/// `KVFS_RUNS` sets their number.
async fn run(scale: Scale) -> Result<()> {
    let runs = match std::env::var("KVFS_RUNS") {
        Ok(runs) => runs.parse().context("KVFS_RUNS is not a number")?,
        Err(_) if scale.is_small() => 1,
        Err(_) => 40,
    };
    let mut times = Vec::new();
    for seed in first_seed()..first_seed() + runs {
        let took = within_tolerance(seed).await;
        times.push(took.with_context(|| format!("run {seed}"))?);
    }
    times.sort();
    let share = |percent: usize| {
        let time = times[(times.len() - 1) * percent / 100];
        format!("{:.1} s", time.as_secs_f64())
    };
    number("runs, and wrong reports", format!("{runs}, 0"));
    number("time until safe, median", share(50));
    number("99 % of them", share(99));

    let (runs, mut lost) = (if scale.is_small() { 1 } else { 10 }, 0);
    for seed in first_seed()..first_seed() + runs {
        let found = beyond_tolerance(seed).await;
        lost += found.with_context(|| format!("run {seed} that loses too much"))?;
    }
    let text = format!("{runs}, {lost} objects, each named by the status and fsck");
    number("runs that lose too much", text);
    Ok(())
}

async fn start(home: &Path) -> Result<RoleCluster> {
    RoleCluster::of(SHAPE)
        .variables(Role::Coord, &EAGER)
        .start(home)
        .await
}

/// Causes faults one after the other, without waiting for the repairs. Returns the time from the
/// last one until everything was repaired.
async fn within_tolerance(seed: u64) -> Result<Duration> {
    let home = tempfile::tempdir()?;
    let mut group = start(home.path()).await?;
    let load = Load::start(&group.natives[0]);
    load.until(OBJECTS).await?;

    let mut random = seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1;
    let count = 1 + seed as usize % 3;
    let mut faults: Vec<_> = (1..count).map(|_| pick(&HARMLESS, &mut random)).collect();
    let destructive = pick(&DESTRUCTIVE, &mut random);
    faults.insert(split_mix(&mut random) as usize % count, destructive);
    let story = format!("{faults:?}");
    for fault in faults {
        let node = split_mix(&mut random) as usize % SHAPE.nodes;
        let caused = cause(&mut group, &load, fault, node).await;
        caused.with_context(|| format!("{fault:?} on node {node}"))?;
    }

    let begun = Stopwatch::start();
    until_safe(&group).await.context(story.clone())?;
    let took = begun.elapsed();
    let written = load.stop().await.context(story.clone())?;
    // The last writes may have been confirmed before all copies were stored. And chunks must not
    // move while the records and the files are compared.
    let settled = fleet::until_safe(&group.admin(), REPAIRED_WITHIN).await;
    settled.context(story.clone())?;
    for (key, content) in &written {
        content.check(group.native(), BUCKET, key).await?;
    }

    let report = check_files(&mut group).await?;
    let (verdict, problems) = (report.verdict, report.problems.join("; "));
    let is_complete = verdict == Verdict::Complete;
    ensure!(
        is_complete,
        "{story}: wrong report: fsck says {verdict:?}: {problems}"
    );
    Ok(took)
}

/// Empties more nodes at once than the data can survive. Returns the number of lost objects.
async fn beyond_tolerance(seed: u64) -> Result<usize> {
    let home = tempfile::tempdir()?;
    let mut group = start(home.path()).await?;
    let load = Load::start(&group.natives[0]);
    load.until(OBJECTS).await?;
    load.stop().await?;
    until_safe(&group).await?;

    let nodes = (0..TOO_MANY).map(|nth| (seed as usize + nth * 2) % SHAPE.nodes);
    let nodes: Vec<_> = nodes.collect();
    for node in &nodes {
        group.kill_node(*node).await?;
    }
    for node in &nodes {
        std::fs::remove_dir_all(group.dir.join(format!("dn{node}")))?;
        group.restart_node(*node).await?;
    }
    let is_final = |status: &ClusterStatus| {
        let data = &status.data;
        let is_incomplete = data.critical + data.reduced + data.waiting + status.unreachable > 0;
        let is_known = data.unreadable_objects.is_some();
        !is_incomplete && is_known && data.state == DataState::Unreadable
    };
    let status = eventually("the status names the loss", || async {
        follow_instructions(&group).await;
        let status = group.admin().fetch(&STATUS).await?;
        ensure!(is_final(&status), "{status:?}");
        Ok(status)
    })
    .await?;

    let report = check_files(&mut group).await?;
    let by_fsck: BTreeSet<_> = report.unreadable.into_iter().collect();
    let by_status: BTreeSet<_> = status.data.unreadable_names.into_iter().collect();
    let difference: Vec<_> = by_fsck.symmetric_difference(&by_status).collect();
    ensure!(difference.is_empty(), "only one names {difference:?}");
    Ok(by_fsck.len())
}

fn pick(faults: &[Fault], random: &mut u64) -> Fault {
    faults[split_mix(random) as usize % faults.len()]
}

/// Writes and deletes objects all the time. Every second one is stored in stripes. No request may
/// fail.
struct Load {
    is_over: Arc<AtomicBool>,
    written: platform::sync::watch::Receiver<u64>,
    task: JoinHandle<Result<BTreeMap<String, Content>>>,
}

impl Load {
    fn start(native: &Native) -> Self {
        let (native, is_over) = (native.clone(), Arc::new(AtomicBool::new(false)));
        let (progress, written) = platform::sync::watch::channel(0);
        let over = is_over.clone();
        let task = tokio::spawn(async move {
            let (mut objects, mut nth) = (BTreeMap::new(), 0);
            while !over.load(Ordering::Relaxed) {
                let (key, content) = write(&native, nth).await?;
                objects.insert(key, content);
                if nth % 7 == 6 {
                    let old = format!("{:06}", nth / 2);
                    if objects.remove(&old).is_some() {
                        let deleted = native.delete(BUCKET, old.as_bytes()).await;
                        deleted.with_context(|| format!("deleting {old}"))?;
                    }
                }
                nth += 1;
                progress.send_replace(nth);
                if nth > OBJECTS {
                    // waits: to leave time for the repairs.
                    tokio::time::sleep(Duration::from_millis(30)).await;
                }
            }
            Ok(objects)
        });
        Self {
            is_over,
            written,
            task,
        }
    }

    /// Waits until this number of objects was written.
    async fn until(&self, count: u64) -> Result<()> {
        let mut written = self.written.clone();
        let enough = written.wait_for(|written| *written >= count);
        let enough = tokio::time::timeout(REPAIRED_WITHIN, enough).await;
        enough.context("the writes take too long")?.ok(); // `stop` returns the error of a write.
        Ok(())
    }

    /// Waits until more objects were written.
    async fn go_on(&self) -> Result<()> {
        let now = self.written.get();
        self.until(now + 10).await
    }

    /// Returns the objects.
    async fn stop(self) -> Result<BTreeMap<String, Content>> {
        self.is_over.store(true, Ordering::Relaxed);
        self.task.await?
    }
}

async fn write(native: &Native, nth: u64) -> Result<(String, Content)> {
    let (key, size) = (format!("{nth:06}"), 1_000 + nth * 7_919 % 100_000);
    let content = Content { seed: nth, size };
    let mut headers = HeaderMap::new();
    if nth % 2 == 1 {
        let scheme = HeaderValue::from_static("4+2");
        headers.insert(HeaderName::from_static(api::routes::HEADER_EC), scheme);
    }
    let put = native.put(BUCKET, key.as_bytes(), Some(size), headers, content.body());
    put.await.with_context(|| format!("writing {key}"))?;
    Ok((key, content))
}

async fn cause(group: &mut RoleCluster, load: &Load, fault: Fault, node: usize) -> Result<()> {
    let directory = group.dir.join(format!("dn{node}"));
    match fault {
        Fault::Restart => {
            group.kill_node(node).await?;
            load.go_on().await?;
            group.restart_node(node).await?;
        }
        Fault::Away => {
            group.kill_node(node).await?;
            let address = group.node_addrs[node].clone();
            let is_lost = |status: &ClusterStatus| {
                let mut nodes = status.nodes.iter();
                nodes.any(|node| node.addr == address && node.lost)
            };
            let what = "a node that is away counts as lost";
            fleet::until(&group.admin(), what, REPAIRED_WITHIN, is_lost).await?;
            until_safe(group).await?;
            group.restart_node(node).await?;
        }
        Fault::Stopped => {
            let process = group.nodes[node].as_ref().context("the node runs")?;
            process.signal(Signal::STOP)?;
            let written = load.go_on().await;
            process.signal(Signal::CONT)?;
            written?;
        }
        Fault::FullDisk => {
            group.stop_node(node).await?;
            group.restart_full_node(node).await?;
            load.go_on().await?;
            group.stop_node(node).await?;
            group.restart_node(node).await?;
        }
        Fault::Leader => {
            let leader = group.until_led().await?;
            group.kill_coord(leader).await?;
            load.go_on().await?;
            group.restart_coord(leader).await?;
        }
        Fault::NewDisk => {
            group.kill_node(node).await?;
            std::fs::remove_dir_all(&directory)?;
            group.restart_node(node).await?;
        }
        Fault::OldDisk => {
            let old = group.dir.join("old");
            group.stop_node(node).await?;
            copy_dir(&directory, &old)?;
            group.restart_node(node).await?;
            load.go_on().await?;
            group.kill_node(node).await?;
            std::fs::remove_dir_all(&directory)?;
            std::fs::rename(old, directory)?;
            group.restart_node(node).await?;
        }
        Fault::BadFiles => drop(damage(&directory, 3)?),
    }
    Ok(())
}

/// Does what `kvfs status` asks an operator to do.
async fn follow_instructions(group: &RoleCluster) {
    let admin = group.admin();
    let Ok(status) = admin.fetch(&STATUS).await else {
        return;
    };
    for node in status.nodes {
        if node.directory.is_some() {
            // An election may refuse it; the next call repeats it.
            admin
                .send(&REPLACE_NODE, &WhichNode::new(&node.addr))
                .await
                .ok();
        }
    }
}

/// Waits until a complete check says that the data is safe.
async fn until_safe(group: &RoleCluster) -> Result<()> {
    eventually("the data is safe", || async {
        follow_instructions(group).await;
        let report = fleet::check(&group.admin(), REPAIRED_WITHIN).await?;
        ensure!(
            report.state == DataState::Safe && report.arriving == 0,
            "{report:?}"
        );
        Ok(())
    })
    .await
}

/// Takes a backup, stops everything, and compares all records with all files.
async fn check_files(group: &mut RoleCluster) -> Result<fsck::Report> {
    let coordinators = group.coords_list();
    let backup = [
        "meta",
        "backup",
        "--out",
        "backup",
        "--coord",
        &coordinators,
    ];
    group.kvfs(&backup).await?;
    group.stop_everything().await?;

    let records = Records::read(&mut File::open(group.dir.join("backup"))?)?;
    let mut nodes = Nodes::new();
    for nth in 0..SHAPE.nodes {
        let name = format!("dn{nth}");
        let directory = dn::directory::open(Arc::new(RealDisk), &group.dir.join(&name))?;
        // Skip a disk that was never formatted. That happens to a new disk if its node was declared
        // lost before the disk arrived.
        if directory.identity().is_some() {
            nodes.insert(records.owner(&*directory, &name)?, directory);
        }
    }
    Ok(fsck::check(&records, &nodes)?)
}
