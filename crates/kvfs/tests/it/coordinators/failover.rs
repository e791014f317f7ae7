//! The leader of separate coordinators is killed again and again, and clients notice nothing.

use std::time::Duration;

use anyhow::{Result, ensure};
use harness::report::{number, within};
use harness::{Role, RoleCluster, Scale, Stopwatch, USUAL, scenario};

use crate::s3_load::S3Load;
use crate::workload::{get_all, put};

const WRITERS: u64 = 4;

#[test]
fn clients_do_not_notice_a_killed_leader() {
    scenario::run(&[], run(Scale::Test));
}

#[test]
#[ignore = "soak test"]
fn clients_do_not_notice_a_killed_leader_timed_soak() {
    scenario::run(&[], run(Scale::Soak));
}

async fn run(scale: Scale) -> Result<()> {
    let kills = if scale.is_small() { 2 } else { 120 };
    let home = tempfile::tempdir()?;
    // Garbage is collected meanwhile. Under kills, it must delete nothing that an object needs.
    let builder = RoleCluster::of(USUAL).variables(Role::Coord, &[("COORD_GC_DELAY", "5s")]);
    let mut group = builder.start(home.path()).await?;
    let mut load = S3Load::start(group.s3_clients().await?, WRITERS).await?;

    let mut gaps = Vec::new();
    for nth in 0..kills {
        load.go_on(30).await?;
        let leader = group.until_led().await?;
        group.kill_coord(leader).await?;
        let killed = Stopwatch::start();
        put(group.native(), nth).await?;
        gaps.push(killed.elapsed());
        // In every second round, the killed coordinator misses more entries.
        load.go_on(nth % 2 * 30).await?;
        group.restart_coord(leader).await?;
    }

    let failed = load.check().await?;
    ensure!(
        failed == 0,
        "{failed} S3 operations failed in spite of retries"
    );
    gaps.sort();
    let at = |percent: usize| gaps[gaps.len() * percent / 100];
    number("leaders killed", kills);
    number("first put after a kill: median", format!("{:.2?}", at(50)));
    within(
        "first put after a kill: p99",
        at(99),
        Duration::from_millis(2_500),
    );
    get_all(&group, 0..kills).await
}
