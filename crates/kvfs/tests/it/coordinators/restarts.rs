//! Restarts of all processes, one after the other and all at once, and data nodes whose data
//! directory was emptied, rolled back or swapped.

use admin_api::endpoints::{CHANGE_REPAIRS, STATUS};
use admin_api::repair::RepairChange;
use admin_api::status::{ClusterStatus, NodeInfo};
use anyhow::{Context, Result, ensure};
use domain::record::Paused;
use harness::report::number;
use harness::{RoleCluster, Scale, Shape, scenario};

use crate::files::copy_dir;
use crate::workload::{get_all, put_all};

#[test]
fn objects_survive_restarts_of_all_processes() {
    scenario::run(&[], run(Scale::Test));
}

#[test]
#[ignore = "soak test"]
fn objects_survive_restarts_of_all_processes_soak() {
    scenario::run(&[], run(Scale::Soak));
}

async fn run(scale: Scale) -> Result<()> {
    let objects = if scale.is_small() { 60 } else { 1_000 };
    let home = tempfile::tempdir()?;
    let mut group = RoleCluster::of(Shape {
        coords: 3,
        edges: 2,
        nodes: 4,
    })
    .start(home.path())
    .await?;
    put_all(&group, 0..objects).await?;
    let before = group.admin().fetch(&STATUS).await?;
    rolling(&mut group, objects)
        .await
        .context("a rolling restart")?;
    same(&before, &group.admin().fetch(&STATUS).await?)?;
    all_at_once(&mut group, objects)
        .await
        .context("a full stop and start")?;
    same(&before, &group.admin().fetch(&STATUS).await?)?;
    number(
        "objects after a rolling restart and a full one",
        format!("{objects}, all there"),
    );
    drop(group);
    // At a small scale, skip the changed directories, which the tests of `coord` also cover.
    if scale.is_small() {
        return Ok(());
    }
    for damage in [Damage::Wiped, Damage::RolledBack, Damage::AnotherNodes] {
        directory(damage, objects / 4)
            .await
            .with_context(|| format!("a directory: {damage:?}"))?;
    }

    Ok(())
}

async fn rolling(group: &mut RoleCluster, objects: u64) -> Result<()> {
    for nth in 0..group.coords.len() {
        group.stop_coord(nth).await?;
        group.restart_coord(nth).await?;
        group.until_led().await?;
        get_all(group, 0..objects.min(20)).await?;
    }

    for nth in 0..group.nodes.len() {
        group.stop_node(nth).await?;
        group.restart_node(nth).await?;
        group.until_up(nth).await?;
    }

    for nth in 0..group.edges.len() {
        group.restart_edge(nth).await?;
    }
    get_all(group, 0..objects).await
}

async fn all_at_once(group: &mut RoleCluster, objects: u64) -> Result<()> {
    group.stop_everything().await?;
    group.start_everything().await?;
    group.until_led().await?;
    get_all(group, 0..objects).await
}

/// Checks that the cluster, its nodes and their names are unchanged.
fn same(before: &ClusterStatus, after: &ClusterStatus) -> Result<()> {
    let nodes = |status: &ClusterStatus| -> Vec<_> {
        status
            .nodes
            .iter()
            .map(|node| (node.id, node.name.clone(), node.addr.clone()))
            .collect()
    };

    ensure!(
        before.cluster_id == after.cluster_id,
        "the cluster's id changed"
    );
    ensure!(
        nodes(before) == nodes(after),
        "the nodes changed: {:?}, {:?}",
        nodes(before),
        nodes(after)
    );
    Ok(())
}

/// What happened to a data node's directory.
#[derive(Clone, Copy, Debug)]
enum Damage {
    Wiped,
    RolledBack,
    AnotherNodes,
}

/// Checks that a wiped directory, a rolled-back one, or that of another node is refused with the
/// right reason. Each case gets its own cluster, in which all chunks are healthy at first.
async fn directory(damage: Damage, objects: u64) -> Result<()> {
    let home = tempfile::tempdir()?;
    let mut group = RoleCluster::of(Shape {
        coords: 3,
        edges: 1,
        nodes: 4,
    })
    .start(home.path())
    .await?;
    let (dir, old) = (home.path().join("dn0"), home.path().join("dn0.old"));
    put_all(&group, 0..objects).await?;
    let has_copies = |node: &NodeInfo| node.copies > 0;
    group
        .operator()
        .until_node("node 0 has copies", &group.node_addrs[0], has_copies)
        .await?;
    match damage {
        Damage::Wiped => {
            group.stop_node(0).await?;
            std::fs::remove_dir_all(&dir)?;
            refused(&mut group, "its directory has no stamp").await?;
            let (addr, coords) = (group.node_addrs[0].clone(), group.coords_list());
            group
                .kvfs(&["node", "replace", &addr, "--coord", &coords])
                .await?;
            group
                .until_up(0)
                .await
                .context("a node that was replaced")?;
            put_all(&group, objects..objects + 20).await
        }
        Damage::RolledBack => {
            group.stop_node(0).await?;
            copy_dir(&dir, &old)?;
            group.restart_node(0).await?;
            group.until_up(0).await?;
            let held = chunks(&group).await?;
            put_all(&group, objects..objects + 40).await?;
            // The leader must have probed the node at least once since its start.
            let has_more = |node: &NodeInfo| node.chunks > Some(held);
            group
                .operator()
                .until_node(
                    "a probe sees the new chunks",
                    &group.node_addrs[0],
                    has_more,
                )
                .await?;
            group.stop_node(0).await?;
            std::fs::remove_dir_all(&dir)?;
            std::fs::rename(&old, &dir)?;
            refused(&mut group, "rolled back").await
        }
        Damage::AnotherNodes => {
            group.stop_node(0).await?;
            group.stop_node(1).await?;
            std::fs::remove_dir_all(&dir)?;
            copy_dir(&home.path().join("dn1"), &dir)?;
            group.restart_node(1).await?;
            group.until_up(1).await?;
            refused(&mut group, "belongs to node").await
        }
    }
}

/// Starts node 0 on its current directory. Checks that it is refused with a reason that contains
/// `why`, and that its copies count as missing.
async fn refused(group: &mut RoleCluster, why: &str) -> Result<()> {
    // Without the pause, the repair could replace all copies between two polls of the status.
    pause_repairs(group, Paused::All).await?;
    group.restart_node(0).await?;
    let is_refused = |status: &ClusterStatus| {
        find(status, &group.node_addrs[0]).is_ok_and(|node| {
            let problem = node.problem.as_ref();
            problem.is_some_and(|problem| problem.contains(why)) && status.degraded > 0
        })
    };
    let status = group.operator().until(why, is_refused).await?;
    number(
        &format!("refused: {why}"),
        format!("{} chunks short of copies", status.degraded),
    );
    pause_repairs(group, Paused::Nothing).await
}

async fn pause_repairs(group: &RoleCluster, paused: Paused) -> Result<()> {
    let change = RepairChange {
        paused: Some(paused),
        rate: None,
    };
    group.admin().send(&CHANGE_REPAIRS, &change).await?;
    Ok(())
}

/// Returns the number of chunks that node 0 reported at its last probe.
async fn chunks(group: &RoleCluster) -> Result<u64> {
    Ok(
        find(&group.admin().fetch(&STATUS).await?, &group.node_addrs[0])?
            .chunks
            .unwrap_or(0),
    )
}

fn find<'a>(status: &'a ClusterStatus, addr: &str) -> Result<&'a NodeInfo> {
    status
        .nodes
        .iter()
        .find(|node| node.addr == addr)
        .with_context(|| format!("{addr} is not registered"))
}
