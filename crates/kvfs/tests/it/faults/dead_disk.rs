//! File systems fail below data nodes whose processes keep running. The kernel still knows names,
//! lengths and free space, so only I/O with the device shows it.

use std::time::Duration;

use admin_api::repair::DataState;
use admin_api::status::{ClusterStatus, NodeInfo};
use anyhow::{Result, ensure};
use domain::view::Health;
use harness::report::{number, within};
use harness::{Role, RoleCluster, Scale, Stopwatch, scenario};
use needs::Need;

use crate::files::chunks;
use crate::mount::Mount;
use crate::workload::{get_all, put_all};

const NODES: usize = 4;

/// Time in which a node with a dead disk must be down.
const DOWN_WITHIN: Duration = Duration::from_secs(10);

#[test]
fn node_with_a_failed_file_system_is_marked_down() {
    let needs = [Need::Mounts, Need::Program("python3")];
    scenario::run(&needs, run(Scale::Test));
}

#[test]
#[ignore = "soak test"]
fn node_with_a_failed_file_system_is_marked_down_timed_soak() {
    let needs = [Need::Mounts, Need::Program("python3")];
    scenario::run(&needs, run(Scale::Soak));
}

async fn run(scale: Scale) -> Result<()> {
    let objects = if scale.is_small() { 40 } else { 2_000 };
    let home = tempfile::tempdir()?;
    let mut disks = Vec::new();
    for nth in 0..NODES {
        disks.push(Mount::create(home.path(), &format!("dn{nth}"), 512 << 20, &[]).await?);
    }
    let cluster = RoleCluster::hosted(NODES)
        .variables(Role::Edge, &[("EDGE_REPAIR_AFTER", "8s")])
        .start(home.path())
        .await?;
    let operator = cluster.operator();
    let is_safe = |status: &ClusterStatus| status.data.state == DataState::Safe;
    let is_complete = |status: &ClusterStatus| is_safe(status) && status.data.arriving == 0;
    put_all(&cluster, 0..objects).await?;
    operator.until("the data is safe", is_complete).await?;

    // One disk dies, and no client uses it.
    disks[0].shut_down().await?;
    let died = Stopwatch::start();
    let is_down = |node: &NodeInfo| node.health == Health::Down;
    let address = &cluster.node_addrs[0];
    let node = operator.until_node("it is down", address, is_down).await?;
    within("time until the node is down", died.elapsed(), DOWN_WITHIN);
    let problem = node.problem.unwrap_or_default();
    ensure!(problem.contains("disk"), "the status says {problem:?}");
    ensure!(node.copies > 0, "the dead disk had no copies");
    number("it says", problem);

    operator.until("the data is repaired", is_safe).await?;
    number("time until it is safe", format!("{:.1?}", died.elapsed()));
    for nth in 1..NODES {
        let found = chunks(&cluster.node_dir(nth))?.len() as u64;
        ensure!(found == objects, "node {nth} has {found} of {objects}");
    }
    get_all(&cluster, 0..objects).await?;

    // The others die, too.
    for disk in &disks[1..] {
        disk.shut_down().await?;
    }
    let died = Stopwatch::start();
    let is_unreadable = |status: &ClusterStatus| status.data.state == DataState::Unreadable;
    operator.until("it is unreadable", is_unreadable).await?;
    within("time until all are down", died.elapsed(), DOWN_WITHIN);
    Ok(())
}
