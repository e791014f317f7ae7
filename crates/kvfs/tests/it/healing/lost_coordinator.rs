//! The only coordinator dies under load, and its disk with it. The metadata is restored from the
//! data nodes. It must have everything up to the last backup, and `kvfs fsck` must find the store
//! complete.

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use admin_api::endpoints::BACKUP_HISTORY;
use admin_api::recovery::meta_admin::NodeBackup;
use anyhow::{Context, Result, bail, ensure};
use bootstrap::SystemClock;
use client::Native;
use futures_util::{StreamExt, TryStreamExt, stream};
use harness::report::number;
use harness::{Role, RoleCluster, Scale, Shape, Stopwatch, eventually, scenario, until_counted};
use platform::Clock;

use crate::workload::{BUCKET, is_there, key, put, put_all};

/// With five nodes, each part of a metadata backup is on only some of them.
const SHAPE: Shape = Shape {
    coords: 1,
    edges: 1,
    nodes: 5,
};

const SETTINGS: [(&str, &str); 5] = [
    ("COORD_NODE_BACKUPS", "1s"),
    ("COORD_REPAIR_AFTER", "3s"),
    ("COORD_GC_INTERVAL", "200ms"),
    ("COORD_GC_DELAY", "0s"),
    ("COORD_SWEEP_INTERVAL", "1s"),
];

/// Every object with a number that is divisible by this one is deleted before the loss.
const DELETED: u64 = 7;

/// Writes during the last moments, before the coordinator dies.
const LATE: u64 = 200;

#[test]
#[ignore = "soak test"]
fn metadata_is_restored_from_the_data_nodes_soak() {
    scenario::run(&[], run(Scale::Soak));
}

/// Loses the coordinator once.
async fn run(scale: Scale) -> Result<()> {
    let objects = if scale.is_small() { 300 } else { 20_000 };
    let home = tempfile::tempdir()?;
    let builder = RoleCluster::of(SHAPE).variables(Role::Coord, &SETTINGS);
    let mut group = builder.start(home.path()).await?;
    put_all(&group, 0..objects).await?;
    delete_some(&group, objects).await?;
    let backup = until_backed_up(&group).await?;
    number("objects before the last awaited backup", objects);
    number("bytes of the newest full backup", backup.size_bytes);

    let acknowledged = die_under_load(&mut group, objects).await?;
    std::fs::remove_dir_all(group.dir.join("coord0"))?;
    // One of the nodes is unreachable, too.
    group.nodes[2].take().context("it runs")?.kill().await?;
    let begun = Stopwatch::start();
    restore(&group).await?;
    group.restart_coord(0).await?;
    let present = check(&group, objects, acknowledged).await?;
    number("time until everything was readable again", seconds(begun));
    number(
        "acknowledged writes since the backup that are lost",
        format!("{} of {}", acknowledged - present, acknowledged),
    );

    group.restart_node(2).await?;
    let begun = Stopwatch::start();
    complete(&mut group, home.path()).await?;
    number("time until fsck finds nothing missing", seconds(begun));
    Ok(())
}

fn seconds(since: Stopwatch) -> String {
    format!("{:.1} s", since.elapsed().as_secs_f64())
}

async fn delete_some(group: &RoleCluster, objects: u64) -> Result<()> {
    let delete = |nth: u64| {
        let native = &group.natives[0];
        async move { native.delete(BUCKET, key(nth).as_bytes()).await }
    };
    let deleted = (0..objects).filter(|nth| nth % DELETED == 0);
    stream::iter(deleted.map(delete).collect::<Vec<_>>())
        .buffer_unordered(8)
        .try_collect::<()>()
        .await?;
    Ok(())
}

/// Waits until a restore would have everything up to now, and returns the newest full backup. That
/// can be older, because a large store sends only its log.
async fn until_backed_up(group: &RoleCluster) -> Result<NodeBackup> {
    let now = domain::timestamp::rfc3339(SystemClock::new().wall_ms());
    eventually(&format!("the nodes have the state of {now}"), || async {
        let history = group.admin().fetch(&BACKUP_HISTORY).await?.on_nodes;
        let history = history.context("backups to the nodes are switched on")?;
        let newest = history
            .history
            .first()
            .filter(|backup| backup.nodes > 0 && history.log_time.as_ref() > Some(&now));
        newest.cloned().with_context(|| format!("{history:?}"))
    })
    .await
}

/// Writes more objects, and kills the coordinator meanwhile. Returns how many were acknowledged.
async fn die_under_load(group: &mut RoleCluster, objects: u64) -> Result<u64> {
    let acknowledged = Arc::new(AtomicU64::new(0));
    let writer = {
        let (native, acknowledged) = (group.natives[0].clone(), acknowledged.clone());
        tokio::spawn(async move {
            for nth in objects.. {
                if put(&native, nth).await.is_err() {
                    return;
                }
                acknowledged.store(nth + 1 - objects, Ordering::Relaxed);
            }
        })
    };

    until_counted("puts succeed", &acknowledged, LATE).await?;
    group.kill_coord(0).await?;
    writer.await?;
    Ok(acknowledged.load(Ordering::Relaxed))
}

async fn restore(group: &RoleCluster) -> Result<()> {
    let own = &group.coord_addrs[0];
    let mut command = vec!["meta", "restore", "--data-dir", "coord0", "--self-url", own];
    command.push("--from-nodes");
    command.extend(group.node_addrs.iter().map(String::as_str));
    group.kvfs(&command).await.map(drop)
}

/// Checks that all objects of the backup exist, and that the surviving later objects are a prefix
/// of those written. Returns the length of that prefix.
async fn check(group: &RoleCluster, objects: u64, acknowledged: u64) -> Result<u64> {
    let native = &group.natives[0];
    let told = |nth: u64| async move { Ok::<_, anyhow::Error>((nth, told(native, nth).await?)) };
    let all = 0..objects + acknowledged;
    let mut found: Vec<_> = stream::iter(all.map(told).collect::<Vec<_>>())
        .buffer_unordered(8)
        .try_collect()
        .await?;
    found.sort_unstable();

    let (before, later) = found.split_at(objects as usize);
    for (nth, is_there) in before {
        let expected = nth % DELETED != 0;
        ensure!(*is_there == expected, "object {nth}: {is_there}");
    }
    let present = later.iter().take_while(|(_, is_there)| *is_there).count();
    if let Some((nth, _)) = later[present..].iter().find(|(_, is_there)| *is_there) {
        bail!("object {nth} is there, and an earlier one is not");
    }
    Ok(present as u64)
}

/// Returns whether object `nth` is there. It retries, because the gateway must first register with
/// the restored metadata.
async fn told(native: &Native, nth: u64) -> Result<bool> {
    eventually("the gateway responds", || is_there(native, nth)).await
}

/// Allows deletes again, waits until nothing is missing, and compares the newest backup in the
/// nodes' directories with their files.
async fn complete(group: &mut RoleCluster, home: &Path) -> Result<()> {
    let own = group.coord_addrs[0].clone();
    // The chunks that were written after the backup have no record, so allowing deletes may need
    // `--force`. No other reason for a refusal is allowed.
    let release = ["meta", "release-hold", "--coord", &own];
    eventually("the hold is released", || async {
        match group.kvfs(&release).await {
            Err(error) if error.to_string().contains("to no object of this metadata") => {
                group.kvfs(&[&release[..], &["--force"]].concat()).await
            }
            released => released,
        }
    })
    .await?;
    group
        .operator()
        .until("nothing is missing", |status| {
            status.degraded + status.misplaced == 0 && status.nodes.iter().all(|node| !node.lost)
        })
        .await?;
    until_backed_up(group).await?;

    group.stop_everything().await?;
    let nodes = (0..SHAPE.nodes).map(|nth| home.join(format!("dn{nth}")).display().to_string());
    let nodes: Vec<_> = nodes.collect();
    let mut fsck = vec!["fsck", "--node"];
    fsck.extend(nodes.iter().map(String::as_str));
    // This fails if anything is missing.
    group.kvfs(&fsck).await.map(drop)
}
