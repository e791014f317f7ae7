//! Objects are overwritten, removed and abandoned, while gateways lose their leases, coordinators
//! are killed and nodes are drained. Many files are deleted, and never one that an object needs.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use api::admin::ClusterStatus;
use api::{Admin, NodeAdmin};
use bytes::Bytes;
use client::{Native, NativeError};
use futures_util::{StreamExt, stream};
use harness::{Cluster, Role, Shape};
use http::{HeaderMap, StatusCode};
use rustix::process::Signal;
use testkit::entropy::split_mix;

use super::fleet::{self, BUCKET};
use crate::content::Content;
use crate::report::number;

const SHAPE: Shape = Shape {
    coords: 3,
    edges: 2,
    nodes: 5,
};

const EAGER: [(&str, &str); 6] = [
    ("COORD_REPAIR_AFTER", "10s"),
    ("COORD_REBALANCE_AFTER", "1s"),
    ("COORD_GC_INTERVAL", "100ms"),
    ("COORD_GC_DELAY", "0s"),
    ("COORD_SWEEP_INTERVAL", "2s"),
    ("COORD_SWEEP_DELAY", "0s"),
];

/// Contents that uploads share. The same chunks are removed and written again all the time.
const CONTENTS: u64 = 4000;

const UPLOADERS: u64 = 16;

/// Keys of each uploader.
const KEYS: u64 = 20;

/// A lease that is not renewed ends after a minute.
const PAST_LEASE: Duration = Duration::from_secs(65);

/// Runs the section.
pub async fn run(quick: bool) -> Result<()> {
    let (duration, least) = if quick { (12, 100) } else { (240, 50_000) };
    let home = tempfile::tempdir()?;
    let builder = Cluster::of(SHAPE).variables(Role::Coord, &EAGER);
    let mut group = builder.start(home.path()).await?;
    let is_over = Arc::new(AtomicBool::new(false));
    let uploaders: Vec<_> = (0..UPLOADERS)
        .map(|nth| {
            let native = group.natives[nth as usize % SHAPE.edges].clone();
            tokio::spawn(upload(native, nth, is_over.clone()))
        })
        .collect();

    let begun = Instant::now();
    let (mut deleted, mut last, mut round) = (0, 0, 0);
    while begun.elapsed() < Duration::from_secs(duration) {
        round += 1;
        disturb(&mut group, round, quick).await?;
        // waits: for uploads between two disturbances.
        tokio::time::sleep(Duration::from_secs(if quick { 2 } else { 5 })).await;
        let Ok(status) = group.admin().status().await else {
            continue;
        };
        // A new leader counts from 0.
        let copies = status.gc.copies;
        deleted += if copies >= last {
            copies - last
        } else {
            copies
        };
        last = copies;
    }
    is_over.store(true, Ordering::Relaxed);

    // Let the last garbage be deleted, too.
    let is_clean = |status: &ClusterStatus| status.trash + status.garbage == 0;
    let admin = group.admin();
    let status = fleet::until(
        &admin,
        "garbage is collected",
        fleet::SETTLED_WITHIN * 2,
        is_clean,
    );
    deleted += status.await?.gc.copies.saturating_sub(last);

    let mut objects = 0;
    for (nth, uploader) in uploaders.into_iter().enumerate() {
        let known = uploader.await??;
        for (key, possible) in known {
            objects += 1;
            let native = &group.natives[nth % SHAPE.edges];
            check(native, &key, &possible)
                .await
                .with_context(|| format!("object {key}"))?;
        }
    }
    number("files deleted", deleted);
    number("objects as acknowledged", objects);
    ensure!(deleted >= least, "only {deleted} files were deleted");
    group.stop_everything().await
}

/// Kills the leader, stops a gateway past its lease, or drains a node and takes it back.
async fn disturb(group: &mut Cluster, round: usize, quick: bool) -> Result<()> {
    let node = group.node_addrs[round % SHAPE.nodes].clone();
    match round % 4 {
        0 => {
            let leader = group.until_led().await?;
            group.kill_coord(leader).await?;
            group.restart_coord(leader).await?;
        }
        1 if !quick && round == 1 => {
            group.edges[1].signal(Signal::STOP)?;
            // waits: until the lease of the gateway has ended.
            tokio::time::sleep(PAST_LEASE).await;
            group.edges[1].signal(Signal::CONT)?;
        }
        // An election may refuse it. The next round tries another node.
        2 => drop(group.admin().drain_node(&node, true).await),
        _ => {
            for node in &group.node_addrs {
                group.admin().drain_node(node, false).await.ok(); // It may not be draining.
            }
        }
    }
    Ok(())
}

/// The contents that an object can have. `None` stands for no object.
type Possible = Vec<Option<u64>>;

/// Writes, removes and abandons objects until `is_over`. Returns what each object can be.
async fn upload(
    native: Native,
    nth: u64,
    is_over: Arc<AtomicBool>,
) -> Result<BTreeMap<String, Possible>> {
    let (mut random, mut known) = (nth + 1, BTreeMap::<String, Possible>::new());
    while !is_over.load(Ordering::Relaxed) {
        let key = format!("{nth}-{}", split_mix(&mut random) % KEYS);
        let seed = split_mix(&mut random) % CONTENTS;
        let possible = known.entry(key.clone()).or_insert_with(|| vec![None]);
        let (result, outcome) = match split_mix(&mut random) % 10 {
            0 => {
                abandon(&native, &key, seed).await;
                continue;
            }
            1 => {
                let deleted = native.delete(BUCKET, key.as_bytes()).await;
                (deleted.map(drop), None)
            }
            _ => {
                let content = content(seed);
                let (size, body) = (Some(content.size), content.body());
                let put = native.put(BUCKET, key.as_bytes(), size, HeaderMap::new(), body);
                (put.await.map(drop), Some(seed))
            }
        };
        match result {
            Ok(()) => *possible = vec![outcome],
            Err(NativeError::Refused {
                status: StatusCode::NOT_FOUND,
                ..
            }) => *possible = vec![None],
            // It may have happened or not.
            Err(_) => possible.push(outcome),
        }
    }
    Ok(known)
}

fn content(seed: u64) -> Content {
    let size = 2000 + seed % 300 * 13;
    Content { seed, size }
}

/// Sends half of an object, and gives up.
async fn abandon(native: &Native, key: &str, seed: u64) {
    let half = Bytes::from(content(seed).bytes()).slice(..1000);
    let body = stream::iter([Ok::<_, std::io::Error>(half)]).chain(stream::pending());
    let put = native.put(
        BUCKET,
        key.as_bytes(),
        Some(1 << 20),
        HeaderMap::new(),
        body,
    );
    tokio::time::timeout(Duration::from_millis(20), put)
        .await
        .ok();
}

async fn check(native: &Native, key: &str, possible: &Possible) -> Result<()> {
    let begun = Instant::now();
    let found = loop {
        match native.get(BUCKET, key.as_bytes(), HeaderMap::new()).await {
            Err(NativeError::Refused {
                status: StatusCode::NOT_FOUND,
                ..
            }) => break None,
            Ok(found) => break Some(crate::content::digest(found).await?),
            // The last disturbance may not be over.
            Err(error) => ensure!(begun.elapsed() < fleet::SETTLED_WITHIN, "{error}"),
        }
        tokio::time::sleep(Duration::from_millis(100)).await;
    };
    for outcome in possible {
        let expected = outcome.map(|seed| sha2(&content(seed).bytes()));
        if found == expected {
            return Ok(());
        }
    }
    bail!("it is none of the {} possible versions", possible.len())
}

fn sha2(bytes: &[u8]) -> [u8; 32] {
    *domain::ChunkId::of(bytes).as_bytes()
}
