//! Chunks move when a node joins and when one is drained: no more than placement requires, and
//! without disturbing clients.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use api::repair::WhatIf;
use api::{Admin, NodeAdmin, RepairAdmin};
use client::{HttpAdmin, Native};
use domain::registry::NodeLabels;
use http::HeaderMap;
use tokio::task::JoinHandle;

use super::fleet;
use crate::report::{goal, number};

const CHUNK_BYTES: u64 = 16 << 10;

/// Chunks in one object. A large store has more chunks than objects.
const CHUNKS: u64 = 50;

/// Bytes that may be copied, as a multiple of what placement requires.
const MOST_COPIED: f64 = 1.05;

/// Duration of a read while chunks move, as a multiple of the duration before.
const SLOWEST_READS: f64 = 3.0;

const MOVED_WITHIN: Duration = Duration::from_secs(240);

/// Runs the section.
pub async fn run(quick: bool) -> Result<()> {
    let home = tempfile::tempdir()?;
    let objects = if quick { 20 } else { 1000 };
    let chunk_bytes = CHUNK_BYTES.to_string();
    let extra = [("EDGE_CHUNK_SIZE", chunk_bytes.as_str())];
    let mut store = fleet::start(home.path(), 5, &extra).await?;
    let size = CHUNK_BYTES * CHUNKS;
    fleet::put_all(store.native(), 0..objects, size, &HeaderMap::new()).await?;
    let admin = store.admin();
    fleet::until_safe(&admin, MOVED_WITHIN).await?;
    let idle = Readers::start(store.native(), objects, size);
    // waits: to measure reads while nothing moves.
    tokio::time::sleep(Duration::from_secs(if quick { 1 } else { 10 })).await;
    let idle = idle.stop().await?;

    let new = store.start_another().await?;
    let address = store.node_addrs[new].clone();
    admin.add_node(&address).await?;
    let labels = NodeLabels {
        weight: Some(2),
        ..NodeLabels::default()
    };
    admin.label_node(&address, &labels).await?;
    let reads = Readers::start(store.native(), objects, size);
    settle(&admin, "a node of weight 2 joins").await?;
    admin.drain_node(&store.node_addrs[0], true).await?;
    settle(&admin, "a node is drained").await?;
    let busy = reads.stop().await?;

    let status = admin.status().await?;
    let drained = store.node_addrs[0].clone();
    let node = status.nodes.iter().find(|node| node.addr == drained);
    let left = node.context("it is registered")?.copies;
    ensure!(left == 0, "{left} files are left on the drained node");
    admin.remove_node(&drained).await?;
    goal(
        "99 % of the reads while chunks move, compared with before",
        format!("{:.2} times {:.1} ms", busy / idle, idle * 1000.0),
        format!("at most {SLOWEST_READS}"),
        busy / idle <= SLOWEST_READS,
    );
    fleet::until_safe(&admin, MOVED_WITHIN).await?;
    for nth in (0..objects).step_by(7) {
        fleet::get(store.native(), nth, size).await?;
    }
    Ok(())
}

/// Waits until everything has moved, and compares the copied bytes with the plan.
async fn settle(admin: &HttpAdmin, what: &str) -> Result<()> {
    let plan = admin.plan_repairs(&WhatIf::default()).await?;
    let before = admin.status().await?.repair.bytes;
    let begun = Instant::now();
    let is_settled = |status: &api::admin::ClusterStatus| {
        status.misplaced + status.degraded == 0 && status.repair.bytes > before
    };
    let status = fleet::until(admin, what, MOVED_WITHIN, is_settled).await?;
    let copied = status.repair.bytes - before;
    let ratio = copied as f64 / plan.copy_bytes.max(1) as f64;
    number(
        what,
        format!(
            "{} MiB copied in {:.1} s, {ratio:.3} times the plan",
            copied >> 20,
            begun.elapsed().as_secs_f64()
        ),
    );
    ensure!(ratio <= MOST_COPIED, "{ratio:.3} times the plan was copied");
    Ok(())
}

/// Reads objects one after the other, and measures each.
struct Readers {
    is_over: Arc<AtomicBool>,
    task: JoinHandle<Result<Vec<f64>>>,
}

impl Readers {
    fn start(native: &Native, objects: u64, size: u64) -> Self {
        let (native, is_over) = (native.clone(), Arc::new(AtomicBool::new(false)));
        let over = is_over.clone();
        let task = tokio::spawn(async move {
            let (mut times, mut nth) = (Vec::new(), 0);
            while !over.load(Ordering::Relaxed) {
                nth = (nth + 17) % objects;
                let begun = Instant::now();
                fleet::get(&native, nth, size).await?;
                times.push(begun.elapsed().as_secs_f64());
                // waits: a client that reads a hundred objects in a second leaves time for others.
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
            Ok(times)
        });
        Self { is_over, task }
    }

    /// Returns the time within which 99 % of the reads ended, in seconds. Fails if one has failed.
    async fn stop(self) -> Result<f64> {
        self.is_over.store(true, Ordering::Relaxed);
        let mut times = self.task.await??;
        times.sort_by(f64::total_cmp);
        let last = times.len().saturating_sub(1);
        times
            .get(last * 99 / 100)
            .copied()
            .context("nothing was read")
    }
}
