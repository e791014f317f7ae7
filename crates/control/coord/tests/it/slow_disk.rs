//! A disk that does not respond for a while.

use std::sync::Arc;
use std::time::Duration;

use coord::{Coordinator, Settings};
use testkit::clock::SimClock;
use testkit::entropy::SeededEntropy;
use testkit::sim_disk::SimDisk;

use crate::support::{Machines, open_group, until};

#[tokio::test(start_paused = true)]
async fn delays_a_start() {
    let disk = SimDisk::new(1);
    let clock = Arc::new(SimClock::new(1_750_000_000_000));
    let group = open_group(&disk, clock.clone()).await;
    disk.hang();
    let starting = tokio::spawn(Coordinator::start(
        group.clone(),
        Arc::new(Machines::default()),
        clock,
        Arc::new(SeededEntropy::new(1)),
        Settings::default(),
    ));

    until("the coordinator notices it", || group.problem().is_some()).await;
    // waits: paused time makes this a yield, in which the start could fail.
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert!(!starting.is_finished());

    disk.respond();
    let started = starting.await.expect("no panic");
    started.expect("starts");
}
