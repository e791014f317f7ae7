//! The speed at which the data of a lost node is created again, compared with loops that only copy
//! chunks and compute shards.

use std::sync::Arc;
use std::time::Duration;

use admin_api::endpoints::requests::NodeLoss;
use admin_api::endpoints::{CHANGE_REPAIRS, LOSE_NODE, STATUS};
use admin_api::repair::RepairChange;
use anyhow::{Context, Result, ensure};
use api::ChunkStore;
use bootstrap::SystemClock;
use bytes::Bytes;
use client::{Http, HttpAdmin, HttpChunkStore, TcpConnector};
use domain::{ChunkId, Crc32c};
use erasure::Codec;
use futures_util::future::try_join_all;
use futures_util::{StreamExt, TryStreamExt, stream};
use harness::content::Content;
use harness::report::{at_most, goal};
use harness::{CLUSTER_SECRET, RoleCluster, Stopwatch, scenario};
use http::{HeaderMap, HeaderName, HeaderValue};

use super::fleet;
use crate::faults::full_file_system::until_response;

const NODES: usize = 8;

const OBJECT_BYTES: u64 = 32 << 20;

/// Size of a shard of a full stripe of 4+2.
const SHARD_BYTES: u64 = 2 << 20;

/// Least speed, as a share of that of the plain loops.
const LEAST_SHARE: f64 = 0.6;

/// Bytes per second that a limited repair may read and write on each disk. The value is low, so
/// that even a slow machine would exceed it if the limit had no effect.
const LIMIT: u64 = 8 << 20;

const REPAIRED_WITHIN: Duration = Duration::from_secs(240);

#[test]
#[ignore = "soak test"]
fn lost_node_is_rebuilt_timed_soak() {
    scenario::run(&[], run());
}

async fn run() -> Result<()> {
    let home = tempfile::tempdir()?;
    let extra = [
        ("EDGE_REPAIR_RATE", "17179869184"),
        // The files of the plain loops have no record, and must stay for some seconds.
        ("EDGE_SWEEP_DELAY", "1h"),
    ];
    let mut store = fleet::start(home.path(), NODES, &extra).await?;
    let objects = 32;
    let mut shards = HeaderMap::new();
    let scheme = HeaderValue::from_static("4+2");
    shards.insert(HeaderName::from_static(api::routes::HEADER_EC), scheme);
    fleet::put_all(store.native(), 0..objects, OBJECT_BYTES, &HeaderMap::new()).await?;
    fleet::put_all(store.native(), objects..2 * objects, OBJECT_BYTES, &shards).await?;
    let admin = store.admin();
    fleet::until_safe(&admin, REPAIRED_WITHIN).await?;

    let copies = plain_copies(&store, 128).await?;
    let shards = plain_shards(&store, 128).await?;
    // Two thirds of a node's bytes are copies, and one third are shards, so weight the two speeds
    // accordingly.
    let plain = 3.0 / (2.0 / copies + 1.0 / shards);
    let speed = lose(&mut store, &admin, 0).await?;
    goal(
        "a lost node is created again",
        format!(
            "{:.0} MiB/s, {:.2} times the plain loops ({:.0} and {:.0} MiB/s)",
            speed / 1048576.0,
            speed / plain,
            copies / 1048576.0,
            shards / 1048576.0
        ),
        format!("at least {LEAST_SHARE}"),
        speed / plain >= LEAST_SHARE,
    );

    let change = RepairChange {
        rate: Some(LIMIT),
        paused: None,
    };
    admin.send(&CHANGE_REPAIRS, &change).await?;
    let speed = lose(&mut store, &admin, 1).await?;
    // Two thirds of the repaired bytes are copies, which are read once and written once. The rest
    // are shards, which take four reads and one write. So each byte causes three bytes of load.
    let share = 3.0 * speed / (NODES - 2) as f64 / LIMIT as f64;
    at_most("the average load of a disk", share, 1.05, "times the limit")?;
    fleet::until_safe(&admin, REPAIRED_WITHIN).await?;
    for nth in 0..2 * objects {
        fleet::get(store.native(), nth, OBJECT_BYTES).await?;
    }
    Ok(())
}

/// Kills a node for good, and returns the bytes that are copied in a second until everything is
/// complete.
async fn lose(store: &mut RoleCluster, admin: &HttpAdmin, node: usize) -> Result<f64> {
    let address = store.node_addrs[node].clone();
    store.kill_node(node).await?;
    let is_down = |status: &admin_api::status::ClusterStatus| {
        let mut nodes = status.nodes.iter();
        nodes.any(|node| node.addr == address && node.health != domain::view::Health::Up)
    };
    fleet::until(admin, "the node is down", REPAIRED_WITHIN, is_down).await?;
    let before = admin.fetch(&STATUS).await?.repair.bytes;
    let begun = Stopwatch::start();
    admin
        .send(&LOSE_NODE, &NodeLoss::new(&address, false))
        .await
        .ok(); // It may count as lost already.
    let is_complete = |status: &admin_api::status::ClusterStatus| {
        status.degraded == 0 && status.repair.bytes > before
    };
    let status = fleet::until(admin, "it is repaired", REPAIRED_WITHIN, is_complete).await?;
    Ok((status.repair.bytes - before) as f64 / begun.elapsed().as_secs_f64())
}

/// Returns direct access to the data nodes.
fn nodes(store: &RoleCluster) -> Vec<HttpChunkStore> {
    let secret = Some(Arc::from(CLUSTER_SECRET.as_bytes()));
    let http = Http::new(Arc::new(TcpConnector), Arc::new(SystemClock::new()), secret);
    let node = |nth: usize| HttpChunkStore::new(http.clone(), store.node_addrs[nth].clone());
    (0..NODES).map(node).collect()
}

/// Creates a shard from four others, four at a time, and returns the bytes of new shards in a
/// second.
async fn plain_shards(store: &RoleCluster, stripes: u64) -> Result<f64> {
    let (nodes, codec) = (nodes(store), Codec::new(4, 2)?);
    let mut written = Vec::new();
    for nth in 0..stripes {
        let data = (0..4).map(|shard| {
            let seed = 2_000_000 + 4 * nth + shard;
            let size = SHARD_BYTES;
            Some(Content { seed, size }.bytes())
        });
        let mut shards: Vec<_> = data.chain([None, None]).collect();
        codec.reconstruct(&mut shards)?;
        let mut files = Vec::new();
        for (node, bytes) in nodes.iter().zip(shards.into_iter().flatten()) {
            let bytes = Bytes::from(bytes);
            let (id, crc) = (ChunkId::of(&bytes), Crc32c::of(&bytes));
            until_response(|| node.put(id, crc, bytes.clone())).await??;
            files.push((id, crc));
        }
        written.push(files);
    }

    let begun = Stopwatch::start();
    let created = stream::iter(written).map(|files| {
        let (nodes, codec) = (&nodes, &codec);
        async move {
            let reads = (1..5).map(|shard| {
                let (node, (id, crc)) = (&nodes[shard], files[shard]);
                until_response(move || node.get(id, Some(crc)))
            });
            let mut shards = vec![None; 6];
            for (nth, read) in (1..).zip(try_join_all(reads).await?) {
                let read = read?;
                ensure!(files[nth].0.names(&read), "another shard");
                shards[nth] = Some(read.to_vec());
            }
            codec.reconstruct(&mut shards)?;
            let bytes = Bytes::from(shards.swap_remove(0).unwrap_or_default());
            let (id, crc) = files[0];
            ensure!(id.names(&bytes), "another shard");
            until_response(|| nodes[6].put(id, crc, bytes.clone())).await??;
            Ok(())
        }
    });
    let created = created.buffer_unordered(4).try_collect::<()>();
    created
        .await
        .context("computing shards without the store")?;
    Ok((stripes * SHARD_BYTES) as f64 / begun.elapsed().as_secs_f64())
}

/// Copies chunks from one node to another, four at a time, and returns the bytes in a second.
async fn plain_copies(store: &RoleCluster, chunks: u64) -> Result<f64> {
    let nodes = nodes(store);
    let (from, to) = (&nodes[2], &nodes[3]);
    let size = 4 << 20;
    let mut copies = Vec::new();
    for seed in 0..chunks {
        let content = Content {
            seed: seed + 1_000_000,
            size,
        };
        let bytes = Bytes::from(content.bytes());
        let (id, crc) = (ChunkId::of(&bytes), Crc32c::of(&bytes));
        until_response(|| from.put(id, crc, bytes.clone())).await??;
        copies.push((id, crc));
    }
    let begun = Stopwatch::start();
    let copied = stream::iter(copies)
        .map(|(id, crc)| async move {
            let bytes = until_response(|| from.get(id, Some(crc))).await??;
            ensure!(id.names(&bytes), "another chunk");
            until_response(|| to.put(id, crc, bytes.clone())).await??;
            Ok(())
        })
        .buffer_unordered(4);
    copied
        .try_collect::<()>()
        .await
        .context("copying without the store")?;
    Ok((chunks * size) as f64 / begun.elapsed().as_secs_f64())
}
