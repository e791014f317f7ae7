//! Chunks move when a node joins and when one is drained, while a client reads.

use domain::registry::NodeLabels;
use sim::cluster::{Cluster, on_one_thread};
use sim::directory::Directory;
use sim::options::Options;
use simtest::requests::put_bytes;

use crate::support::{
    MS, assert_stored, content, leader, pass, start, status, timed, until, until_safe,
    until_status, with_calls,
};

#[test]
fn moves_copy_only_what_placement_requires() {
    on_one_thread(async {
        let mut options = Options {
            nodes: 6,
            ..with_calls()
        };
        options.coord.nodes = (0..5).map(Directory::name).collect();
        let cluster = start(options).await;
        let objects = cluster.objects().unwrap();
        let bytes = content(1, 60 << 10);
        put_bytes(&objects, b"key", &bytes).await.unwrap();

        let read = || timed(assert_stored(&objects, b"key", &bytes));
        let idle = read().await;
        let reads = async {
            loop {
                let took = read().await;
                assert!(took <= 3 * idle, "{took:?}, and {idle:?} before");
                pass(500 * MS).await;
            }
        };
        tokio::select! {
            biased;
            () = add_and_drain(&cluster) => {}
            _ = reads => {}
        }
        until_safe(&cluster).await;
        read().await;
    });
}

async fn add_and_drain(cluster: &Cluster) {
    let admin = leader(cluster).await;
    let new = Directory::name(5);
    admin.add_node(&new).await.unwrap();
    let labels = NodeLabels {
        weight: Some(2),
        ..NodeLabels::default()
    };
    admin.label_node(&new, &labels).await.unwrap();
    until_moved_as_planned(cluster).await;

    let old = Directory::name(0);
    admin.drain_node(&old, true).await.unwrap();
    until_moved_as_planned(cluster).await;
    until("the drained node is empty", async || {
        cluster.chunks_on(0).is_empty()
    })
    .await;
    admin.remove_node(&old).await.unwrap();
}

async fn until_moved_as_planned(cluster: &Cluster) {
    let plan = leader(cluster)
        .await
        .plan_repairs(&Default::default())
        .await
        .unwrap();
    let before = status(cluster).await.repair.bytes;
    until_status(cluster, "all chunks have moved", |status| {
        status.misplaced + status.degraded == 0 && status.repair.bytes > before
    })
    .await;
    assert_eq!(status(cluster).await.repair.bytes - before, plan.copy_bytes);
}
