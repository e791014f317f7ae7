//! A data node that is started on a directory with chunk files but no disk header, which is the
//! file that says which node and store the directory belongs to.
//!
//! The files may be another store's, so the node is not accepted and none of them is deleted. If
//! the node has lost its own disk header, `kvfs node replace` makes the store use its files again.

use admin_api::endpoints::requests::WhichNode;
use admin_api::endpoints::{ADD_NODE, REPLACE_NODE};
use anyhow::{Result, ensure};
use domain::ChunkId;
use domain::view::Health;
use harness::report::number;
use harness::{Role, RoleCluster, scenario};

use super::restored_metadata::EAGER;
use crate::files::chunks;
use crate::workload::{is_there, put};

#[test]
fn directory_without_a_disk_header_keeps_its_chunks() {
    scenario::run(&[], run());
}

async fn run() -> Result<()> {
    let home = tempfile::tempdir()?;
    let dir = home.path();
    let objects = 30;
    let mut fleet = RoleCluster::hosted(3)
        .variables(Role::Edge, &EAGER)
        .start(dir)
        .await?;
    let operator = fleet.operator();
    for nth in 0..objects {
        put(fleet.native(), nth).await?;
    }

    // The chunks of another store: their names mean nothing to this one.
    let foreign = dir.join("dn3");
    for nth in 0..objects {
        let bytes = format!("chunk {nth} of another store");
        let name = ChunkId::of(bytes.as_bytes()).to_hex();
        let bucket = foreign.join("chunks").join(&name[..2]);
        std::fs::create_dir_all(&bucket)?;
        std::fs::write(bucket.join(&name[2..]), bytes)?;
    }

    let files = chunks(&foreign)?.len();
    let added = fleet.start_another().await?;
    let node = operator
        .admin
        .send(&ADD_NODE, &WhichNode::new(&fleet.node_addrs[added]))
        .await?
        .node;
    operator.until_collected(5).await?;
    let left = chunks(&foreign)?.len();
    ensure!(
        left == files,
        "{} of {files} files of another store were deleted",
        files - left
    );
    let problem = node.problem.unwrap_or_default();
    ensure!(
        problem.contains("no stamp") && problem.contains("another directory"),
        "`node add` says {problem:?}"
    );
    number(
        "files of another store after `node add`",
        format!("{left} of {files}"),
    );

    // The node's own disk header is lost.
    let addr = fleet.node_addrs[0].clone();
    fleet.kill_node(0).await?;
    std::fs::remove_file(dir.join("dn0/stamp"))?;
    fleet.restart_node(0).await?;
    operator
        .until_node("the node without a stamp is down", &addr, |node| {
            node.health == Health::Down
        })
        .await?;
    operator
        .admin
        .send(&REPLACE_NODE, &WhichNode::new(&addr))
        .await?;
    operator
        .until("its chunks count again", |status| status.degraded == 0)
        .await?;
    fleet.kill_node(1).await?;
    fleet.kill_node(2).await?;
    for nth in 0..objects {
        ensure!(
            is_there(fleet.native(), nth).await?,
            "object {nth} cannot be read from the replaced node"
        );
    }

    number(
        "objects read from the node that had lost its stamp",
        objects,
    );
    Ok(())
}
