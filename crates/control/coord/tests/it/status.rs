//! What `kvfs status` must say, and what it must not.

use std::time::Duration;

use admin_api::repair::{CheckState, DataState, Reason};
use admin_api::status::ClusterStatus;
use admin_api::status::warning::WarningCode;
use api::Metadata;
use coord::Settings;
use domain::NodeId;
use testkit::sim_disk::SimDisk;

use crate::support::{Cluster, addr};

fn is_safe(status: &ClusterStatus) -> bool {
    status.data.state == DataState::Safe
}

fn has(code: WarningCode) -> impl Fn(&ClusterStatus) -> bool {
    move |status| status.warnings.iter().any(|warning| warning.code == code)
}

#[tokio::test(start_paused = true)]
async fn empty_coordinator_creates_no_cluster_over_nodes_with_data() {
    let cluster = Cluster::start().await;
    cluster.write(3).await;
    let empty = cluster.start_image(&SimDisk::new(2)).await;

    let errors = [
        empty.status().await.unwrap_err().to_string(),
        empty.buckets(None, 1).await.unwrap_err().to_string(),
    ];
    for error in errors {
        assert!(error.contains("kvfs meta restore"), "{error}");
    }
}

#[tokio::test(start_paused = true)]
async fn node_of_another_cluster_is_not_safe() {
    let cluster = Cluster::start().await;
    cluster.until_status("it is safe", is_safe).await;
    cluster.run(&addr(4), "4").await;
    cluster.format(&addr(4), 99, NodeId(1)).await;
    let node = cluster.coordinator.add_node(&addr(4)).await.unwrap();
    assert!(node.problem.unwrap().contains("keep it"));

    let only_that = |status: &ClusterStatus| status.data.reason_codes == [Reason::OtherCluster];
    assert!(!is_safe(
        &cluster.until_status("it is named", only_that).await
    ));
}

#[tokio::test(start_paused = true)]
async fn drain_says_what_it_waits_for() {
    let cluster = Cluster::start_with(|settings| Settings {
        repair_rate: Settings::default().repair_rate,
        rebalance_after: Duration::ZERO,
        ..settings
    })
    .await;
    cluster.write(3).await;
    cluster.run_full(&addr(4), "4").await;
    cluster.coordinator.add_node(&addr(4)).await.unwrap();
    cluster
        .until_status("it is full", has(WarningCode::NodeFull))
        .await;
    cluster
        .coordinator
        .drain_node(&addr(3), true)
        .await
        .unwrap();

    let waits = has(WarningCode::DrainWaits);
    let status = cluster.until_status("the drain waits", &waits).await;
    let texts = format!("{:?}", status.warnings);
    assert!(texts.contains("waiting: dn4:8080 is full"), "{texts}");
    cluster.run(&addr(4), "4").await;
    cluster
        .until("it is empty", &addr(3), |node| node.copies == 0)
        .await;
    assert!(!waits(&cluster.coordinator.status().await.unwrap()));
}

#[tokio::test(start_paused = true)]
async fn full_coordinator_is_named() {
    let cluster = Cluster::start_with(|settings| Settings {
        reserve_bytes: u64::MAX,
        ..settings
    });
    let is_full = has(WarningCode::CoordinatorFull);
    cluster.await.until_status("it is full", is_full).await;
}

#[tokio::test(start_paused = true)]
async fn pass_over_an_empty_store_verifies_no_later_bytes() {
    let cluster = Cluster::start_with(|settings| Settings {
        scrub_period: Duration::from_secs(3600),
        ..settings
    })
    .await;
    let is_done = |status: &ClusterStatus| status.data.check.state == CheckState::Done;
    cluster.coordinator.check_data().await.unwrap();
    cluster.until_status("the check ends", is_done).await;
    cluster.write(40).await;
    let status = cluster.coordinator.status().await.unwrap();
    assert!(status.data.verified_percent < 50, "{:?}", status.data);

    cluster.coordinator.check_data().await.unwrap();
    let status = cluster.until_status("the check ends", is_done).await;
    assert_eq!(status.data.verified_percent, 100);
}

#[tokio::test(start_paused = true)]
async fn node_that_responds_is_given_up_only_with_force() {
    let cluster = Cluster::start().await;
    cluster.write(3).await;
    cluster.until_status("it is safe", is_safe).await;
    let lose = async |force| cluster.coordinator.lose_node(&addr(3), force).await;
    lose(false).await.unwrap_err();
    lose(true).await.unwrap();
    cluster.until_counter_advances(&addr(1)).await;
    assert!(cluster.node(&addr(3)).await.lost);

    // A node that has the last copies is never declared lost.
    let is_planned = |status: &ClusterStatus| status.data.disks_may_fail.is_some();
    cluster.until_status("it is planned", is_planned).await;
    cluster.coordinator.lose_node(&addr(2), true).await.unwrap();
    cluster.until_status("it is planned", is_planned).await;
    let refused = cluster.coordinator.lose_node(&addr(1), true).await;
    assert!(refused.unwrap_err().to_string().contains("last copy"));

    cluster.coordinator.replace_node(&addr(2)).await.unwrap();
    cluster.coordinator.replace_node(&addr(3)).await.unwrap();
    cluster.until_status("its files count", is_safe).await;
}
