//! Metadata that is older than the data nodes: a restored disk image, or a second copy that runs at
//! the same time.
//!
//! For such a coordinator, acknowledged chunks have no record. It must not delete them. It must
//! refuse changes and report the reason. It detects the situation by the regression counters, which
//! the leader regularly advances both in the metadata and on each node.

use std::path::Path;
use std::sync::Arc;

use admin_api::endpoints::STATUS;
use anyhow::{Context, Result, ensure};
use api::ChunkStore;
use bootstrap::SystemClock;
use client::{Http, HttpChunkStore, TcpConnector};
use harness::report::number;
use harness::{
    ADMIN_TOKEN, CLUSTER_SECRET, Operator, Role, RoleCluster, Shape, binary, eventually, scenario,
};
use tokio::process::Command;

use super::full_file_system::until_response;
use crate::files::{chunks, copy_dir};
use crate::workload::{is_there, put, put_all};

/// Settings with which garbage and files without a record are deleted in each pass, several times a
/// second.
pub const EAGER: [(&str, &str); 5] = [
    ("EDGE_GC_INTERVAL", "100ms"),
    ("EDGE_GC_DELAY", "0s"),
    ("EDGE_SWEEP_INTERVAL", "100ms"),
    ("EDGE_SWEEP_DELAY", "0s"),
    ("EDGE_SNAPSHOT_DIR", ""),
];

/// Passes of the garbage collector that must go by before "nothing was deleted" means something.
const PASSES: u64 = 5;

#[test]
fn outdated_metadata_deletes_no_chunks() {
    scenario::run(&[], run());
}

async fn run() -> Result<()> {
    let home = tempfile::tempdir()?;
    let dir = home.path();
    let each = 20;
    let (metadata, image, newest) = (
        dir.join("edge"),
        dir.join("edge.image"),
        dir.join("edge.newest"),
    );
    let mut fleet = RoleCluster::hosted(3)
        .variables(Role::Edge, &EAGER)
        .start(dir)
        .await?;

    put_range(&fleet, 0..each).await?;
    fleet.stop_edge(0).await?;
    copy_dir(&metadata, &image)?;
    fleet.start_edge(0).await?;
    put_range(&fleet, each..2 * each).await?;
    let before = copies(&fleet)?;

    twin(&fleet, dir, &image)
        .await
        .context("a second copy of the coordinator")?;
    ensure!(
        copies(&fleet)? == before,
        "the copy of the coordinator deleted acknowledged chunks"
    );

    fleet.stop_edge(0).await?;
    std::fs::rename(&metadata, &newest)?;
    copy_dir(&image, &metadata)?;
    fleet.start_edge(0).await?;
    fleet.operator().until_collected(PASSES).await?;
    let left = copies(&fleet)?;
    ensure!(
        left == before,
        "{} of {before} acknowledged copies were deleted",
        before - left
    );
    number(
        "copies deleted by a coordinator of an old image",
        format!("{} of {before}", before - left),
    );
    let status = fleet.admin().fetch(&STATUS).await?;
    let reason = status
        .outdated
        .context("the status does not say that the metadata is outdated")?;
    ensure!(status.hold_deletes.is_some(), "deletes are not on hold");
    number("it says", reason.split(':').next().unwrap_or_default());
    let refused = put(fleet.native(), 2 * each)
        .await
        .err()
        .context("a change was accepted by outdated metadata")?;
    ensure!(
        format!("{refused:#}").contains("accepts no changes"),
        "the refusal says {refused:#}"
    );
    ensure!(
        is_there(fleet.native(), 0).await?,
        "old objects can be read"
    );

    // The newest metadata is put back, and it knows all objects.
    fleet.stop_edge(0).await?;
    std::fs::remove_dir_all(&metadata)?;
    std::fs::rename(&newest, &metadata)?;
    fleet.start_edge(0).await?;
    for nth in 0..2 * each {
        ensure!(is_there(fleet.native(), nth).await?, "object {nth} is gone");
    }
    put(fleet.native(), 2 * each)
        .await
        .context("the newest metadata accept changes")?;

    // The newest metadata is lost, and the operator decides to continue with the older image.
    fleet.stop_edge(0).await?;
    std::fs::remove_dir_all(&metadata)?;
    std::fs::rename(&image, &metadata)?;
    recover(dir).await?;
    fleet.start_edge(0).await?;
    fleet.operator().until_collected(PASSES).await?;
    put(fleet.native(), 2 * each)
        .await
        .context("recovered metadata accept changes")?;
    ensure!(
        copies(&fleet)? >= before,
        "chunks were deleted before the hold was released"
    );
    number(
        "after `coord members recover`",
        "changes are accepted, deletes are on hold",
    );
    restored_member()
        .await
        .context("one of three coordinators restored while another is down")
}

/// Runs a second coordinator on an older copy of the first one's directory, over the same nodes.
async fn twin(fleet: &RoleCluster, dir: &Path, image: &Path) -> Result<()> {
    let copy = dir.join("twin");
    copy_dir(image, &copy)?;
    let nodes: Vec<_> = (0..3)
        .map(|index| fleet.node_addrs[index].clone())
        .collect();
    let mut variables = vec![
        (
            "KVFS_CLUSTER_SECRET".to_string(),
            CLUSTER_SECRET.to_string(),
        ),
        ("KVFS_ADMIN_TOKEN".to_string(), ADMIN_TOKEN.to_string()),
        ("COORD_ADDR".to_string(), "127.0.0.1:0".to_string()),
        ("COORD_DATA_DIR".to_string(), "twin".to_string()),
        ("COORD_DNS".to_string(), nodes.join(",")),
    ];
    variables.extend(EAGER.map(|(name, value)| (name.replace("EDGE", "COORD"), value.to_string())));
    let variables: Vec<_> = variables
        .iter()
        .map(|(name, value)| (name.as_str(), value.as_str()))
        .collect();
    let twin = harness::start(dir, "twin", &["coord"], &variables).await?;
    Operator::new(&twin.address, ADMIN_TOKEN)
        .until_collected(PASSES)
        .await?;
    Ok(twin.stop().await?)
}

/// Coordinator 2 lacks what the other two acknowledge. Then coordinator 1 is restored from an
/// image, and coordinator 0 is down. So the remaining two lack acknowledged changes.
async fn restored_member() -> Result<()> {
    let home = tempfile::tempdir()?;
    let mut group = RoleCluster::of(Shape {
        coords: 3,
        edges: 1,
        nodes: 3,
    })
    .start(home.path())
    .await?;
    let (member, image) = (home.path().join("coord1"), home.path().join("coord1.image"));
    put_all(&group, 0..50).await?;
    group.stop_coord(1).await?;
    copy_dir(&member, &image)?;
    group.restart_coord(1).await?;
    group.until_led().await?;
    group.stop_coord(2).await?;
    put_all(&group, 50..100).await?;
    let before = regression_counters(&group).await?;
    // A new leader writes new regression counters to the nodes, but not before it accepts changes.
    let leader = group.until_led().await?;
    group.stop_coord(leader).await?;
    group.restart_coord(leader).await?;
    group.until_led().await?;
    put_all(&group, 100..101).await?;
    eventually("the nodes have new witnesses", || async {
        let now = regression_counters(&group).await?;
        ensure!(!now.iter().any(|item| before.contains(item)), "{now:?}");
        Ok(())
    })
    .await?;

    group.stop_coord(0).await?;
    group.stop_coord(1).await?;
    std::fs::remove_dir_all(&member)?;
    std::fs::rename(&image, &member)?;
    group.spawn_again(1)?;
    group.spawn_again(2)?;
    ensure!(
        put_all(&group, 101..102).await.is_err(),
        "a group that has lost acknowledged entries accepts changes"
    );
    number("a group that lost acknowledged entries", "refuses changes");
    Ok(())
}

/// Returns the regression counter of each node.
async fn regression_counters(group: &RoleCluster) -> Result<Vec<u64>> {
    let secret = Some(Arc::from(CLUSTER_SECRET.as_bytes()));
    let http = Http::new(Arc::new(TcpConnector), Arc::new(SystemClock::new()), secret);
    let mut regression_counters = Vec::new();
    for address in &group.node_addrs {
        let node = HttpChunkStore::new(http.clone(), address);
        let identity = until_response(|| node.status()).await??.identity;
        regression_counters.push(
            identity
                .context("the node has no identity")?
                .regression_counter,
        );
    }
    Ok(regression_counters)
}

async fn recover(dir: &Path) -> Result<()> {
    let arguments = [
        "coord",
        "members",
        "recover",
        "--data-dir",
        "edge",
        "--accept-loss",
    ];
    let output = Command::new(binary()?)
        .args(arguments)
        .current_dir(dir)
        .output()
        .await?;
    ensure!(
        output.status.success(),
        "kvfs coord members recover: {}",
        String::from_utf8_lossy(&output.stderr).trim()
    );
    Ok(())
}

async fn put_range(fleet: &RoleCluster, which: std::ops::Range<u64>) -> Result<()> {
    for nth in which {
        put(fleet.native(), nth).await?;
    }
    Ok(())
}

/// Returns the number of chunks on all nodes.
fn copies(fleet: &RoleCluster) -> Result<usize> {
    let mut copies = 0;
    for index in 0..3 {
        copies += chunks(&fleet.node_dir(index))?.len();
    }
    Ok(copies)
}
