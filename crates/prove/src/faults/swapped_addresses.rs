//! Two data nodes whose addresses are swapped for a moment, and a node directory that is missing at
//! a start.
//!
//! A wrong answer says who answered. It is no evidence that the right directory is lost.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use api::admin::ClusterStatus;
use domain::view::Health;
use harness::Cluster;

use crate::coordinators::objects::{is_there, put};
use crate::report::{number, within};

const OBJECTS: u64 = 20;

/// Runs the section.
pub async fn run(_quick: bool) -> Result<()> {
    swapped().await.context("two swapped addresses")?;
    missing_directory()
        .await
        .context("a missing directory under `kvfs up`")
}

async fn swapped() -> Result<()> {
    let home = tempfile::tempdir()?;
    let mut fleet = Cluster::hosted(3).start(home.path()).await?;
    let operator = fleet.operator();
    for nth in 0..OBJECTS {
        put(fleet.native(), nth).await?;
    }

    swap(&mut fleet, [1, 0]).await?;
    for index in [0, 1] {
        let addr = fleet.node_addrs[index].clone();
        let node = operator
            .until_node("it is down", &addr, |node| node.health == Health::Down)
            .await?;
        ensure!(!node.lost, "{addr} counts as lost: {:?}", node.problem);
    }

    swap(&mut fleet, [0, 1]).await?;
    let begun = Instant::now();
    for index in [0, 1] {
        let addr = fleet.node_addrs[index].clone();
        operator
            .until_node("it is up again", &addr, |node| node.health == Health::Up)
            .await?;
    }

    number(
        "both nodes are used again after",
        format!("{:.1} s", begun.elapsed().as_secs_f64()),
    );
    for nth in 0..OBJECTS {
        ensure!(is_there(fleet.native(), nth).await?, "object {nth} is gone");
    }
    put(fleet.native(), OBJECTS).await
}

/// Restarts nodes 0 and 1 on these directories.
async fn swap(fleet: &mut Cluster, directories: [usize; 2]) -> Result<()> {
    fleet.kill_node(0).await?;
    fleet.kill_node(1).await?;
    fleet.start_node_on(0, directories[0]).await?;
    fleet.start_node_on(1, directories[1]).await
}

async fn missing_directory() -> Result<()> {
    let home = tempfile::tempdir()?;
    let (node, aside) = (
        home.path().join("kvfs-data/nodes/node-2"),
        home.path().join("dn2"),
    );
    let up = Cluster::up().start(home.path()).await?;
    put(up.native(), 0).await?;
    up.stop().await?;

    ensure!(
        node.exists(),
        "{} is where `kvfs up` keeps a node",
        node.display()
    );
    std::fs::rename(&node, &aside)?;
    let up = Cluster::up()
        .start(home.path())
        .await
        .context("starting without the directory")?;
    within(
        "start without the directory of a node",
        up.edge().started_in,
        Duration::from_secs(10),
    );
    ensure!(is_there(up.native(), 0).await?, "the object is gone");
    put(up.native(), 1).await?;
    up.stop().await?;

    std::fs::remove_dir_all(&node)?;
    std::fs::rename(&aside, &node)?;
    let up = Cluster::up()
        .start(home.path())
        .await
        .context("starting with the directory again")?;
    let all_up = |status: &ClusterStatus| status.nodes.iter().all(|node| node.health == Health::Up);
    up.operator().until("all nodes are up", all_up).await?;
    number(
        "`kvfs up` without one of three directories",
        "starts, and accepts the directory when it is back",
    );
    up.stop().await
}
