//! The file system of the leading coordinator hangs: another one leads, and reads and writes
//! continue.

use std::time::Duration;

use anyhow::{Context, Result};
use harness::report::{number, within};
use harness::{Role, RoleCluster, Scale, Shape, Stopwatch, eventually, scenario};
use needs::Need;

use crate::mount::Mount;
use crate::workload;

/// Maximum time without a successful put or get. Detection alone takes up to 2.75 s.
const MOST_WITHOUT_SERVICE: Duration = Duration::from_secs(5);

#[test]
fn leader_with_a_hung_disk_is_replaced() {
    scenario::run(&[Need::Mounts], run(Scale::Test));
}

#[test]
#[ignore = "soak test"]
fn leader_with_a_hung_disk_is_replaced_timed_soak() {
    scenario::run(&[Need::Mounts], run(Scale::Soak));
}

async fn run(scale: Scale) -> Result<()> {
    let objects: u64 = if scale.is_small() { 20 } else { 5_000 };
    let home = tempfile::tempdir()?;
    let mut disks = Vec::new();
    for nth in 0..3 {
        disks.push(Mount::create(home.path(), &format!("coord{nth}"), 512 << 20, &[]).await?);
    }
    // Declared after the disks, so that its processes are killed before the file systems go.
    let group = RoleCluster::of(Shape {
        coords: 3,
        edges: 1,
        nodes: 1,
    })
    .variables(Role::Edge, &[("EDGE_REPLICAS", "1")])
    .start(home.path())
    .await?;
    workload::put(&group.natives[0], 0).await?;

    let leader = group.until_led().await?;
    disks[leader].freeze().await?;
    let outcome = load(&group, leader, objects).await;
    // A process that waits for a frozen file system cannot be stopped.
    disks[leader].thaw().await?;
    outcome?;

    let thawed = Stopwatch::start();
    eventually("the former leader is ready", || group.ready(leader)).await?;
    number(
        "former leader ready again after its disk responded",
        format!("{:.2?}", thawed.elapsed()),
    );
    workload::get_all(&group, 0..objects)
        .await
        .context("reading everything that was acknowledged")
}

/// Puts and gets while the disk of `leader` hangs.
async fn load(group: &RoleCluster, leader: usize, objects: u64) -> Result<()> {
    let frozen = Stopwatch::start();
    eventually("a put succeeds", || workload::put(group.native(), 1)).await?;
    eventually("a get succeeds", || workload::get_all(group, 0..2)).await?;
    within(
        "time until a put and a get",
        frozen.elapsed(),
        MOST_WITHOUT_SERVICE,
    );
    group.until_waiting(leader, "").await?;
    workload::put_all(group, 2..objects).await
}
