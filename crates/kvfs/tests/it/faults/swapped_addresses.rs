//! Addresses that change as those of containers do, nodes that share a host, and a node directory
//! that is missing at a start.
//!
//! If another node responds at an address, that only shows who has the address now. It does not
//! prove that the expected node's directory is lost.

use std::time::Duration;

use admin_api::endpoints::requests::{NodeMove, WhichNode};
use admin_api::endpoints::{ADD_NODE, LABEL_NODE, MOVE_NODE};
use admin_api::status::ClusterStatus;
use admin_api::status::warning::WarningCode;
use anyhow::{Context, Result, ensure};
use domain::registry::NodeLabels;
use domain::view::Health;
use harness::report::{number, within};
use harness::{Role, RoleCluster, Shape, eventually, scenario};

use crate::workload::{is_there, put};

const OBJECTS: u64 = 20;

#[test]
fn nodes_keep_their_identity_when_addresses_change() {
    scenario::run(&[], run());
}

#[test]
#[ignore = "soak test"]
fn nodes_keep_their_identity_when_addresses_change_timed_soak() {
    scenario::run(&[], run());
}

async fn run() -> Result<()> {
    changed_addresses().await.context("changed addresses")?;
    shared_hosts().await.context("nodes on two hosts")?;
    missing_directory()
        .await
        .context("a missing directory under `kvfs up`")
}

async fn changed_addresses() -> Result<()> {
    let home = tempfile::tempdir()?;
    let shape = Shape {
        coords: 3,
        edges: 1,
        nodes: 3,
    };
    let mut fleet = RoleCluster::of(shape).start(home.path()).await?;
    for nth in 0..OBJECTS {
        put(fleet.native(), nth).await?;
    }
    // Addresses are recorded with a command that the cluster uses only once it knows that all
    // members support it.
    until_complete(&fleet).await?;

    fleet.stop_everything().await?;
    fleet.coord_addrs.rotate_left(1);
    fleet.node_addrs.rotate_left(1);
    fleet.start_everything().await?;
    until_complete(&fleet)
        .await
        .context("exchanged addresses")?;

    fleet.stop_everything().await?;
    for address in fleet.coord_addrs.iter_mut().chain(&mut fleet.node_addrs) {
        *address = on_host(address, "127.0.0.2");
    }
    fleet.start_everything().await?;
    until_complete(&fleet).await.context("new addresses")?;

    for nth in 0..OBJECTS {
        ensure!(is_there(fleet.native(), nth).await?, "object {nth} is gone");
    }
    put(fleet.native(), OBJECTS).await
}

/// Waits until the cluster has exactly its current addresses, and all nodes are up.
async fn until_complete(fleet: &RoleCluster) -> Result<()> {
    let operator = fleet.operator();
    let is_complete = |status: &ClusterStatus| {
        let nodes = status.nodes.iter().filter(|node| node.health == Health::Up);
        status.nodes.len() == 3 && nodes.map(|node| &node.addr).eq(&fleet.node_addrs)
    };
    operator
        .until("the nodes are up at their addresses", is_complete)
        .await?;
    let mut present = fleet.coord_addrs.clone();
    present.sort();
    eventually(
        "the coordinators are recorded at their addresses",
        || async {
            let members = operator.admin.coordinators().await?;
            let members = members.into_iter().filter(|member| member.lag.is_some());
            let mut recorded: Vec<_> = members.map(|member| member.addr).collect();
            recorded.sort();
            ensure!(recorded == present, "{recorded:?}");
            Ok(())
        },
    )
    .await
}

fn on_host(address: &str, host: &str) -> String {
    let port = address.rsplit(':').next().unwrap_or_default();
    format!("{host}:{port}")
}

async fn shared_hosts() -> Result<()> {
    let home = tempfile::tempdir()?;
    let builder = RoleCluster::hosted(3).variables_of(Role::Node, 2, &[("DN_DOMAIN", "rack-2")]);
    let mut fleet = builder.start(home.path()).await?;
    let operator = fleet.operator();
    let has_domains = |wanted: [&'static str; 3]| {
        move |status: &ClusterStatus| status.nodes.iter().map(|node| &node.domain).eq(wanted)
    };
    operator
        .until("DN_DOMAIN applies", has_domains(["", "", "rack-2"]))
        .await?;
    let other = NodeLabels {
        domain: Some("other".into()),
        ..NodeLabels::default()
    };
    let labelled = operator
        .admin
        .call(&LABEL_NODE, &WhichNode::new(&fleet.node_addrs[2]), &other)
        .await;
    ensure!(labelled.is_err(), "a label has replaced DN_DOMAIN");

    // With a second host, the two nodes on the first one need a common failure domain. They have
    // data by then.
    put(fleet.native(), 0).await?;
    let all_have_data = |status: &ClusterStatus| status.nodes.iter().all(|node| node.copies > 0);
    operator.until("all nodes have data", all_have_data).await?;
    fleet.stop_node(2).await?;
    let before = fleet.node_addrs[2].clone();
    fleet.node_addrs[2] = on_host(&before, "127.0.0.2");
    fleet.restart_node(2).await?;
    operator
        .admin
        .send(&MOVE_NODE, &NodeMove::new(&before, &fleet.node_addrs[2]))
        .await?;
    let warns = |status: &ClusterStatus| {
        status
            .warnings
            .iter()
            .any(|warning| warning.code == WarningCode::SharedHost)
    };
    operator.until("the status warns", warns).await?;

    let new = fleet.start_another().await?;
    let new = &fleet.node_addrs[new];
    operator.admin.send(&ADD_NODE, &WhichNode::new(new)).await?;
    let has_its_host =
        |node: &admin_api::status::NodeInfo| new.starts_with(&format!("{}:", node.domain));
    operator
        .until_node("an empty node gets its host", new, has_its_host)
        .await
        .map(drop)
}

async fn missing_directory() -> Result<()> {
    let home = tempfile::tempdir()?;
    let (node, aside) = (
        home.path().join("kvfs-data/nodes/node-2"),
        home.path().join("dn2"),
    );
    let up = RoleCluster::up().start(home.path()).await?;
    put(up.native(), 0).await?;
    up.stop().await?;

    ensure!(
        node.exists(),
        "{} is where `kvfs up` keeps a node",
        node.display()
    );
    std::fs::rename(&node, &aside)?;
    let up = RoleCluster::up()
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
    let up = RoleCluster::up()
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
