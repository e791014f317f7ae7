//! The file system of the leading coordinator hangs: another one leads, and reads and writes
//! continue.

use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use harness::{Cluster, Shape};

use crate::mount::Mount;
use crate::report::{number, within};
use crate::workload;

/// The most time without a successful put or get. Detection alone takes up to 2.75 s.
const MOST_WITHOUT_SERVICE: Duration = Duration::from_secs(5);

/// Time after which a store that does not serve fails the section, however busy the machine is.
const DEADLINE: Duration = Duration::from_secs(30);

/// Runs the section.
pub fn prove(quick: bool) -> Result<()> {
    super::run(section(Duration::from_secs(if quick { 4 } else { 20 })))
}

async fn section(frozen_for: Duration) -> Result<()> {
    let home = tempfile::tempdir()?;
    let mut disks = Vec::new();
    for nth in 0..3 {
        disks.push(Mount::create(home.path(), &format!("coord{nth}"), 512 << 20, &[]).await?);
    }
    // Declared after the disks, so that its processes are killed before the file systems go.
    let group = Cluster::of(Shape {
        coords: 3,
        edges: 1,
        nodes: 3,
    })
    .start(home.path())
    .await?;
    workload::put(&group.natives[0], 0).await?;

    let leader = group.until_led().await?;
    disks[leader].freeze().await?;
    let outcome = load(&group, leader, frozen_for).await;
    // A process that waits for a frozen file system cannot be stopped.
    disks[leader].thaw().await?;
    let written = outcome?;

    let thawed = Instant::now();
    while group.ready(leader).await.is_err() {
        ensure!(
            thawed.elapsed() < Duration::from_secs(10),
            "the former leader is not ready 10 s after its disk responds"
        );
        tokio::time::sleep(Duration::from_millis(20)).await;
    }

    number(
        "former leader ready again after its disk responded",
        format!("{:.2?}", thawed.elapsed()),
    );
    workload::get_all(&group, 0..written)
        .await
        .context("reading everything that was acknowledged")
}

/// Puts and gets without a pause while the disk of `leader` hangs. Returns how many objects were
/// put.
async fn load(group: &Cluster, leader: usize, length: Duration) -> Result<u64> {
    let native = &group.natives[0];
    let begun = Instant::now();
    let (mut last_put, mut last_get) = (begun, begun);
    let (mut without_puts, mut without_gets) = (Duration::ZERO, Duration::ZERO);
    let mut next = 1;
    let mut reported = false;
    let mut is_served = false;
    while begun.elapsed() < length || (!is_served && begun.elapsed() < length + DEADLINE) {
        let (round, timeout) = (Instant::now(), Duration::from_secs(1));
        if let Ok(Ok(())) = tokio::time::timeout(timeout, workload::put(native, next)).await {
            next += 1;
            without_puts = without_puts.max(last_put.elapsed());
            last_put = Instant::now();
        }
        if let Ok(Ok(true)) = tokio::time::timeout(timeout, workload::is_there(native, 0)).await {
            without_gets = without_gets.max(last_get.elapsed());
            last_get = Instant::now();
        }
        reported |= group.ready(leader).await.is_err();
        is_served = reported && last_put > round && last_get > round;
    }

    let (without_puts, without_gets) = (
        without_puts.max(last_put.elapsed()),
        without_gets.max(last_get.elapsed()),
    );
    number("objects put while the disk hung", next - 1);
    ensure!(
        reported,
        "the coordinator whose disk hangs says that it is ready"
    );
    ensure!(is_served, "reads or writes stopped until the disk responds");
    within(
        "longest time without a successful put",
        without_puts,
        MOST_WITHOUT_SERVICE,
    );
    within(
        "longest time without a successful get",
        without_gets,
        MOST_WITHOUT_SERVICE,
    );

    Ok(next)
}
