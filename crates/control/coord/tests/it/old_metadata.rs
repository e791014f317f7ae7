//! If the metadata is older than the data nodes, or runs in two copies, nothing is deleted and no
//! change is accepted. Both cases show in the *regression counters*, which the leader advances in
//! the metadata and on each node.

use api::Metadata;
use coord::Coordinator;
use domain::level::holder;
use domain::view::Health;

use crate::support::{Cluster, addr, until};

const CHUNKS: u32 = 40;

/// Checks that `coordinator` refuses changes, says why, and deletes nothing.
async fn refuses(cluster: &Cluster, coordinator: &Coordinator) {
    until("it notices newer metadata", || {
        coordinator.outdated().is_some()
    })
    .await;
    let status = coordinator.status().await.expect("status");
    let reason = status.outdated.expect("a reason");
    assert!(
        reason.contains("was used with newer metadata than this"),
        "{reason}"
    );
    assert!(status.hold_deletes.is_some(), "deletes are on hold");

    // Collect garbage before opening the lease, because deletes would wait for that lease.
    coordinator.delete_garbage().await;
    for nth in 1..=3 {
        assert_eq!(
            cluster.chunks(&addr(nth)),
            CHUNKS as usize,
            "node {nth} has all chunks"
        );
    }

    let lease = coordinator
        .open_lease(&holder("test"))
        .await
        .expect("reads still work")
        .lease;
    let refused = cluster.create_bucket(coordinator, lease).await;
    assert!(refused.is_err_and(|error| error.to_string().contains("newer metadata")));
    coordinator.close_lease(lease).await.expect("closed");
}

#[tokio::test(start_paused = true)]
async fn restored_image_deletes_nothing() {
    let cluster = Cluster::start().await;
    cluster
        .until("it is in", &addr(1), |node| node.health == Health::Up)
        .await;
    let image = cluster.image();
    cluster.write(CHUNKS).await;
    cluster.until_counter_advances(&addr(1)).await;
    cluster.coordinator.group().shutdown().await.expect("saves");

    let restored = cluster.start_image(&image).await;
    refuses(&cluster, &restored).await;
    // The next leader knows from the tables that they are outdated, even if no node is there to
    // show it.
    restored.group().shutdown().await.expect("saves");
    drop(restored);
    let again = cluster.start_image(&image).await;
    refuses(&cluster, &again).await;
}

#[tokio::test(start_paused = true)]
async fn two_copies_of_a_coordinator_notice_each_other() {
    let cluster = Cluster::start().await;
    cluster.write(CHUNKS).await;
    cluster.until_degraded(0).await;
    let copy = cluster.start_image(&cluster.image()).await;
    // Each node keeps the larger of the two regression counters. At least one of the two
    // coordinators then sees a value that it did not issue.
    let noticed = || cluster.coordinator.outdated().is_some() || copy.outdated().is_some();
    until("one of them notices", noticed).await;
}

#[tokio::test(start_paused = true)]
async fn slow_nodes_raise_no_alarm() {
    let cluster = Cluster::start().await;
    cluster.write(CHUNKS).await;
    for _ in 0..20 {
        cluster.until_counter_advances(&addr(1)).await;
        // Responses of earlier rounds arrive late, and nodes restart between two steps of their
        // regression counters.
        cluster.run(&addr(2), "2").await;
    }
    assert_eq!(cluster.coordinator.outdated(), None);
    let cluster = cluster.restart_coordinator(|settings| settings).await;
    cluster.until_counter_advances(&addr(1)).await;
    assert_eq!(cluster.coordinator.outdated(), None);
    assert!(cluster.coordinator.view(0).await.is_ok());
}

#[tokio::test(start_paused = true)]
async fn image_from_before_all_nodes_were_replaced_deletes_nothing() {
    let cluster = Cluster::start().await;
    for nth in 1..=3 {
        cluster.until_counter_advances(&addr(nth)).await;
    }
    let image = cluster.image();
    for nth in 1..=3 {
        cluster.stop(&addr(nth));
        cluster.run(&addr(nth), &format!("new {nth}")).await;
        let replaced = cluster.coordinator.replace_node(&addr(nth)).await;
        replaced.expect("an empty directory is accepted");
    }

    cluster.write(CHUNKS).await;
    cluster.until_counter_advances(&addr(1)).await;
    cluster.coordinator.group().shutdown().await.expect("saves");

    let restored = cluster.start_image(&image).await;
    refuses(&cluster, &restored).await;
}
