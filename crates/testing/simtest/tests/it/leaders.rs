//! What several coordinators tell about each other, and what an election must not change.

use std::time::Duration;

use admin_api::repair::DataState;
use admin_api::status::ClusterStatus;
use admin_api::status::warning::WarningCode;
use coord::{Coordinator, Leader};
use sim::cluster::{Cluster, on_one_thread};
use sim::directory::Directory;
use sim::options::Options;
use sim::process_id::ProcessId;
use simtest::requests::put_bytes;

async fn pass(seconds: u64) {
    // waits: the clock is paused.
    tokio::time::sleep(Duration::from_secs(seconds)).await;
}

fn leader(cluster: &Cluster) -> (usize, Coordinator) {
    let mut all = (0..3).filter_map(|nth| Some((nth, cluster.coordinator_at(nth)?)));
    all.find(|(_, coordinator)| coordinator.leader() == Leader::Local)
        .expect("one leads")
}

async fn status(cluster: &Cluster) -> ClusterStatus {
    leader(cluster).1.status().await.unwrap()
}

async fn three(options: Options) -> Cluster {
    let options = Options {
        coordinators: 3,
        nodes: 4,
        ..options
    };
    let cluster = Cluster::start(options).await.unwrap();
    pass(10).await;
    cluster
}

#[test]
fn status_names_a_dead_and_a_full_follower() {
    on_one_thread(async {
        let cluster = three(Options::new(1)).await;
        let healthy = status(&cluster).await;
        assert_eq!(
            (healthy.warnings, healthy.data.coordinators_may_fail),
            (vec![], Some(1))
        );

        let nth = (leader(&cluster).0 + 1) % 3;
        let (who, name) = (
            ProcessId::Coordinator(nth),
            Directory::name_of_coordinator(nth),
        );
        let warned = async || {
            pass(11).await;
            let all = status(&cluster).await.warnings.into_iter();
            Vec::from_iter(all.map(|warning| (warning.code, warning.subject)))
        };
        cluster.power().disk(who).set_capacity(64 << 20);
        assert_eq!(
            warned().await,
            [(WarningCode::CoordinatorFull, name.clone())]
        );
        cluster.kill(who);
        assert_eq!(warned().await, [(WarningCode::CoordinatorDown, name)]);
        assert_eq!(status(&cluster).await.data.coordinators_may_fail, Some(0));
    });
}

#[test]
fn election_keeps_removed_nodes_out_and_garbage_its_age() {
    on_one_thread(async {
        let mut options = Options::new(1);
        options.coord.gc_delay = Duration::from_secs(100);
        let cluster = three(options).await;
        leader(&cluster)
            .1
            .remove_node(&Directory::name(3))
            .await
            .unwrap();
        let objects = cluster.objects().unwrap();
        for bytes in [b"old", b"new"] {
            put_bytes(&objects, b"key", bytes).await.unwrap();
        }
        pass(80).await;
        assert_eq!(status(&cluster).await.garbage, 1);

        cluster.kill(ProcessId::Coordinator(leader(&cluster).0));
        pass(70).await;
        let status = status(&cluster).await;
        assert_eq!((status.nodes.len(), status.garbage), (3, 0));
    });
}

#[test]
fn late_third_copy_is_reduced_only_after_some_seconds() {
    on_one_thread(async {
        let cluster = Cluster::start(Options::new(1)).await.unwrap();
        pass(10).await;
        let (gateway, node) = (ProcessId::GATEWAY, ProcessId::Node(0));
        cluster.network().set_cut(gateway, node, true);
        let pause = admin_api::repair::RepairChange {
            paused: Some(domain::record::Paused::All),
            rate: None,
        };
        let coordinator = cluster.coordinator().unwrap();
        coordinator.change_repairs(&pause).await.unwrap();
        put_bytes(&cluster.objects().unwrap(), b"key", b"bytes")
            .await
            .unwrap();

        let data = coordinator.status().await.unwrap().data;
        assert_eq!(
            (data.state, data.arriving, data.disks_may_fail),
            (DataState::Safe, 1, Some(1))
        );
        pass(6).await;
        let data = coordinator.status().await.unwrap().data;
        assert_eq!((data.state, data.reduced), (DataState::Reduced, 1));
    });
}
