//! Data nodes whose disks hang: they are reported, and all others are still probed.

use std::time::Duration;

use admin_api::endpoints::ADD_NODE;
use admin_api::endpoints::requests::WhichNode;
use anyhow::{Context, Result, ensure};
use domain::view::Health;
use harness::report::{number, within};
use harness::{DEADLINE, RoleCluster, Stopwatch, scenario};
use needs::Need;

use crate::mount::Mount;
use crate::workload::put;

/// More than the GiB that a node keeps in reserve. The file is sparse.
const DISK_BYTES: u64 = 2 << 30;

/// A node that was killed is down after five seconds of silence. The rest is for a busy machine.
const DOWN_WITHIN: Duration = Duration::from_secs(10);

#[test]
fn hung_disks_are_reported() {
    scenario::run(&[Need::Mounts], run());
}

#[test]
#[ignore = "soak test"]
fn hung_disks_are_reported_timed_soak() {
    scenario::run(&[Need::Mounts], run());
}

/// Needs root, to mount and freeze a file system.
async fn run() -> Result<()> {
    let home = tempfile::tempdir()?;
    let disk = Mount::create(home.path(), "dn3", DISK_BYTES, &[]).await?;
    let mut fleet = RoleCluster::hosted(3).start(home.path()).await?;
    let operator = fleet.operator();
    let added = fleet.start_another().await?;
    let (new, killed) = (fleet.node_addrs[added].clone(), fleet.node_addrs[0].clone());

    disk.freeze().await?;
    fleet.kill_node(0).await?;
    let begun = Stopwatch::start();
    let adding = tokio::time::timeout(
        DEADLINE,
        operator.admin.send(&ADD_NODE, &WhichNode::new(&new)),
    )
    .await;
    let node = adding.context("`node add` waits for a disk that hangs")??;
    ensure!(
        node.node.incarnation.is_none(),
        "a node was stamped on a disk that hangs"
    );
    operator
        .until_node("the killed node is down", &killed, |node| {
            node.health == Health::Down
        })
        .await?;
    within("a killed node is down after", begun.elapsed(), DOWN_WITHIN);
    disk.thaw().await?;
    operator
        .until_node("the new node is up", &new, |node| node.health == Health::Up)
        .await?;
    fleet.restart_node(0).await?;
    operator
        .until_node("the killed node is back", &killed, |node| {
            node.health == Health::Up
        })
        .await?;

    // Some of these replicas belong on the disk that hangs.
    disk.freeze().await?;
    let begun = Stopwatch::start();
    for nth in 0..5 {
        put(fleet.native(), nth)
            .await
            .context("a put while one of four disks hangs")?;
    }

    let hung = |node: &admin_api::status::NodeInfo| node.health != Health::Up;
    let node = operator
        .until_node("the node whose disk hangs is not up", &new, hung)
        .await?;
    number(
        "a node whose disk hangs is reported after",
        format!("{:.1} s", begun.elapsed().as_secs_f64()),
    );
    let problem = node.problem.unwrap_or_default();
    ensure!(problem.contains("hangs"), "its problem is {problem:?}");
    disk.thaw().await?;
    operator
        .until_node("the node is up again", &new, |node| {
            node.health == Health::Up
        })
        .await
        .map(drop)
}
