//! While a node is down, `kvfs status` counts the chunks that have a replica on it.

use admin_api::endpoints::STATUS;
use anyhow::{Result, ensure};
use domain::view::Health;
use harness::report::number;
use harness::{RoleCluster, scenario};

use crate::files::chunks;
use crate::workload::put;

#[test]
fn status_counts_the_chunks_of_a_down_node() {
    scenario::run(&[], run());
}

async fn run() -> Result<()> {
    let home = tempfile::tempdir()?;
    let mut fleet = RoleCluster::hosted(4).start(home.path()).await?;
    let operator = fleet.operator();
    for nth in 0..12 {
        put(fleet.native(), nth).await?;
    }
    operator
        .until("all replicas are confirmed", |status| status.degraded == 0)
        .await?;

    let (addr, held) = (
        fleet.node_addrs[0].clone(),
        chunks(&fleet.node_dir(0))?.len() as u64,
    );
    ensure!(
        held > 0,
        "the node holds nothing, so its loss shows nothing"
    );
    fleet.kill_node(0).await?;
    operator
        .until_node("the node is not up", &addr, |node| {
            node.health != Health::Up
        })
        .await?;
    let status = operator.admin.fetch(&STATUS).await?;
    let reported = status.degraded;
    ensure!(
        reported >= held,
        "{held} chunks lack a replica, and the status says {reported}"
    );
    number(
        "chunks with a replica on the killed node, and reported",
        format!("{held}, {reported}"),
    );

    fleet.restart_node(0).await?;
    operator
        .until("the node is back", |status| status.degraded == 0)
        .await
        .map(drop)
}
