//! Tests data directories of nodes that have changed. A directory that has regressed or formatted
//! again is lost, and its replicas count as missing. If a different directory responds, the node is
//! down until the right directory is back.

use admin_api::AdminError;
use admin_api::status::{NodeInfo, WrongDirectory};
use domain::view::Health;

use crate::support::{Cluster, addr};

const CHUNKS: u32 = 40;

/// Starts three nodes with forty chunks each, and waits until the leader has advanced the second
/// node's regression counter, which reveals older copies of its directory.
async fn cluster() -> Cluster {
    let cluster = Cluster::start().await;
    cluster.write(CHUNKS).await;
    cluster.until_degraded(0).await;
    cluster
}

/// Checks that the second node is lost for `reason`, and that `kvfs node replace` makes it usable
/// again. `intact` of its chunks are still in its directory, and become valid replicas again.
async fn lost_and_replaced(cluster: &Cluster, reason: &str, intact: u32) {
    let node = cluster
        .until("the loss is noticed", &addr(2), |node| node.lost)
        .await;
    says(&node, reason);
    says(&node, "kvfs node replace dn2:8080");
    assert_eq!(node.incarnation, None, "its responses count no more");
    cluster.until_degraded(u64::from(CHUNKS)).await;
    replaced(cluster, intact).await;
}

/// Replaces the second node's directory.
async fn replaced(cluster: &Cluster, intact: u32) {
    cluster
        .until("it is down", &addr(2), |node| node.health != Health::Up)
        .await;
    let replaced = cluster
        .coordinator
        .replace_node(&addr(2))
        .await
        .expect("accepted");
    assert!(
        !replaced.lost && replaced.incarnation.is_some(),
        "{replaced:?}"
    );
    cluster
        .until("it is up", &addr(2), |node| {
            node.health == Health::Up && node.problem.is_none()
        })
        .await;
    cluster.until_degraded(u64::from(CHUNKS - intact)).await;
    let again = cluster.coordinator.replace_node(&addr(2)).await;
    assert!(
        matches!(&again, Err(AdminError::Conflict(why)) if why.contains("nothing to replace")),
        "{again:?}"
    );

    cluster.write(CHUNKS).await;
    cluster.until_degraded(0).await;
}

/// Checks that the second node is down for `reason` and not lost.
async fn down(cluster: &Cluster, reason: &str) {
    let node = cluster
        .until("it is down", &addr(2), |node| node.health == Health::Down)
        .await;
    says(&node, reason);
    assert!(
        !node.lost && node.incarnation.is_some(),
        "a response from elsewhere proves no loss: {node:?}"
    );
    let status = cluster.coordinator.status().await.unwrap();
    assert_eq!(
        (status.degraded, status.unreachable),
        (u64::from(CHUNKS), u64::from(CHUNKS))
    );
}

fn says(node: &NodeInfo, text: &str) {
    assert!(
        node.problem.as_deref().unwrap_or_default().contains(text),
        "{node:?}, expected {text:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn empty_directory_is_down_until_the_right_one_returns() {
    let cluster = cluster().await;
    cluster.stop(&addr(2));
    cluster.run(&addr(2), "empty").await;
    down(&cluster, "its directory has no stamp").await;
    let directory = cluster.node(&addr(2)).await.directory;
    assert_eq!(directory, Some(WrongDirectory::Empty));
    cluster.stop(&addr(2));
    cluster.run(&addr(2), "2").await;
    let node = cluster
        .until("it is back", &addr(2), |node| node.health == Health::Up)
        .await;
    assert_eq!(node.directory, None);
    cluster.until_degraded(0).await;

    cluster.stop(&addr(2));
    cluster.run(&addr(2), "empty").await;
    replaced(&cluster, 0).await;
}

#[tokio::test(start_paused = true)]
async fn nodes_are_found_at_exchanged_addresses() {
    let cluster = cluster().await;
    for directories in [["2", "3", "1"], ["1", "3", "2"], ["1", "2", "3"]] {
        for nth in 1..=3 {
            cluster.stop(&addr(nth));
        }
        for (nth, directory) in (1..).zip(directories) {
            cluster.until_unused(directory).await;
            cluster.run(&addr(nth), directory).await;
        }
        for (nth, directory) in (1..).zip(directories) {
            let name = addr(directory.parse().unwrap());
            let is_there =
                |node: &admin_api::status::NodeInfo| node.health == Health::Up && node.name == name;
            cluster.until("it is found", &addr(nth), is_there).await;
        }
        cluster.until_degraded(0).await;
    }
}

#[tokio::test(start_paused = true)]
async fn chunks_count_again_after_the_disk_header_was_lost() {
    let cluster = cluster().await;
    cluster.stop(&addr(2));
    cluster.until_unused("2").await;
    cluster
        .files()
        .remove(&cluster.directory("2").join("stamp"))
        .expect("it had a stamp");
    cluster.run(&addr(2), "2").await;
    down(&cluster, "its directory has no stamp").await;
    replaced(&cluster, CHUNKS).await;
}

#[tokio::test(start_paused = true)]
async fn directory_with_chunks_and_no_disk_header_is_not_adopted() {
    let (cluster, other) = (Cluster::start().await, Cluster::start().await);
    other.write(CHUNKS).await;
    other.stop(&addr(1));
    other.until_unused("1").await;
    other
        .files()
        .remove(&other.directory("1").join("stamp"))
        .expect("it had a stamp");
    cluster.copy_from(&other, "1", "foreign");

    cluster.run("dn4:8080", "foreign").await;
    let added = cluster
        .coordinator
        .add_node("dn4:8080")
        .await
        .expect("registered");
    says(&added, "contains 40 chunk files and no stamp");
    says(&added, "keep it, and give this node another directory");
    assert_eq!(added.incarnation, None);
    cluster.coordinator.delete_garbage().await;
    assert_eq!(
        chunk_files(&cluster, "foreign"),
        CHUNKS as usize,
        "nothing was deleted"
    );
}

fn chunk_files(cluster: &Cluster, name: &str) -> usize {
    let chunks = cluster.directory(name).join("chunks");
    let buckets = cluster.files().list(&chunks).expect("chunk directories");
    buckets
        .iter()
        .map(|bucket| cluster.files().list(&chunks.join(bucket)).unwrap().len())
        .sum()
}

#[tokio::test(start_paused = true)]
async fn a_directory_of_another_incarnation() {
    let cluster = cluster().await;
    cluster.stop(&addr(2));
    // Use a directory that was formatted for this same node, as an earlier disk of the node would
    // be.
    let status = cluster.coordinator.status().await.unwrap();
    let cluster_id = u128::from_str_radix(&status.cluster_id, 16).unwrap();
    cluster.run("elsewhere:1", "earlier").await;
    cluster
        .format("elsewhere:1", cluster_id, cluster.node(&addr(2)).await.id)
        .await;
    cluster.stop("elsewhere:1");
    cluster.run(&addr(2), "earlier").await;
    lost_and_replaced(&cluster, "not the registered one", 0).await;
}

#[tokio::test(start_paused = true)]
async fn a_directory_that_was_rolled_back() {
    let cluster = Cluster::start().await;
    for nth in 1..=3 {
        cluster
            .until("it is in", &addr(nth), |node| node.health == Health::Up)
            .await;
    }
    // Copy the running directory, like a snapshot of its disk. The regression counter of the
    // original continues to advance.
    cluster.copy("2", "snapshot");
    cluster.write(CHUNKS).await;
    cluster.until_degraded(0).await;
    cluster.until_counter_advances(&addr(2)).await;
    cluster.stop(&addr(2));
    cluster.run(&addr(2), "snapshot").await;
    lost_and_replaced(
        &cluster,
        "its directory was rolled back: it shows witness",
        0,
    )
    .await;
}

#[tokio::test(start_paused = true)]
async fn a_directory_opened_less_often_than_is_known() {
    let cluster = cluster().await;
    cluster.stop(&addr(2));
    cluster.copy("2", "before");
    for _ in 0..3 {
        cluster.run(&addr(2), "2").await;
        cluster.until_counter_advances(&addr(2)).await;
    }

    cluster.stop(&addr(2));
    cluster.run(&addr(2), "before").await;
    lost_and_replaced(
        &cluster,
        "its directory was rolled back: it shows boot",
        CHUNKS,
    )
    .await;
}

#[tokio::test(start_paused = true)]
async fn directories_of_others_cannot_replace() {
    let (cluster, other) = (cluster().await, Cluster::start().await);
    cluster.stop(&addr(2));
    cluster.stop(&addr(3));
    cluster.until_unused("3").await;
    cluster.copy("3", "old copy");
    cluster.run(&addr(3), "3").await;
    cluster.until_counter_advances(&addr(3)).await;
    // The node is unreachable, but an old copy of its directory at another address must not count
    // as a move.
    cluster.stop(&addr(3));
    cluster.run(&addr(2), "old copy").await;
    let is_another = |node: &admin_api::status::NodeInfo| node.directory.is_some();
    let node = cluster.until("it is another's", &addr(2), is_another).await;
    assert_eq!(node.name, addr(2));
    let taken = cluster.coordinator.replace_node(&addr(2)).await;
    assert!(
        matches!(&taken, Err(AdminError::Conflict(why)) if why.contains("belongs to node")),
        "{taken:?}"
    );

    other
        .until("it is stamped", &addr(1), |node| node.incarnation.is_some())
        .await;
    other.stop(&addr(1));
    cluster.copy_from(&other, "1", "foreign");
    cluster.stop(&addr(2));
    cluster.run(&addr(2), "foreign").await;
    cluster
        .until("it is another's", &addr(2), |node| {
            node.problem
                .as_deref()
                .is_some_and(|problem| problem.contains("belongs to another cluster"))
        })
        .await;
    let taken = cluster.coordinator.replace_node(&addr(2)).await;
    assert!(
        matches!(&taken, Err(AdminError::Conflict(why)) if why.contains("another cluster")),
        "{taken:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn nothing_is_collected_from_a_foreign_directory() {
    let (cluster, other) = (Cluster::start().await, Cluster::start().await);
    other.write(CHUNKS).await;
    other.stop(&addr(1));
    cluster.copy_from(&other, "1", "foreign");
    cluster.stop(&addr(2));
    cluster.run(&addr(2), "foreign").await;
    cluster
        .until("it is reported", &addr(2), |node| {
            node.health == Health::Down
        })
        .await;
    // This cluster has no record of any of these files.
    let report = cluster.coordinator.delete_garbage().await;
    assert_eq!(
        (report.copies, cluster.chunks(&addr(2))),
        (0, CHUNKS as usize),
        "{report:?}"
    );
}

#[tokio::test(start_paused = true)]
async fn a_coordinator_that_takes_over_goes_on() {
    let cluster = Cluster::start().await;
    for nth in 1..=3 {
        cluster
            .until("it is in", &addr(nth), |node| node.health == Health::Up)
            .await;
    }
    cluster.copy("2", "snapshot");
    cluster.write(CHUNKS).await;
    cluster.until_degraded(0).await;
    cluster.until_counter_advances(&addr(2)).await;
    cluster.stop(&addr(2));
    cluster.run(&addr(2), "snapshot").await;
    cluster
        .until("the loss is noticed", &addr(2), |node| node.lost)
        .await;
    let cluster = cluster.restart_coordinator(|settings| settings).await;
    cluster.until_degraded(u64::from(CHUNKS)).await;
    says(
        &cluster.node(&addr(2)).await,
        "its directory was rolled back",
    );
}

#[tokio::test(start_paused = true)]
async fn returning_node_keeps_its_identity() {
    let cluster = cluster().await;
    cluster.stop(&addr(2));
    cluster
        .until("it is missed", &addr(2), |node| node.problem.is_some())
        .await;
    cluster.run(&addr(2), "2").await;
    let node = cluster
        .until("it is back", &addr(2), |node| node.health == Health::Up)
        .await;
    assert!(!node.lost, "{node:?}");
    cluster.until_degraded(0).await;
}
