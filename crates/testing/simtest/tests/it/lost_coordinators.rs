//! Two of three coordinators lose their disks, while the gateways and data nodes keep running.
//!
//! The tests of `consensus` cover the group itself, and the replacement of one member.

use admin_api::status::CoordChange;
use sim::cluster::{Cluster, on_one_thread};
use sim::directory::Directory;
use sim::options::Options;
use sim::process_id::ProcessId;
use simtest::requests::put_bytes;
use simtest::stopped_host;
use tokio::time::timeout;

use crate::support::{
    SECOND, gateways, get_all, leader, put_all, start, status, until, until_caught_up, voters,
    with_streams,
};

const SURVIVOR: usize = 2;

#[test]
fn store_is_recovered_from_one_coordinator() {
    on_one_thread(async {
        let cluster = start(Options {
            coordinators: 3,
            gateways: 2,
            ..with_streams()
        })
        .await;
        put_all(&cluster, 0..4).await;
        until_caught_up(&cluster).await;

        for nth in 0..3 {
            cluster.kill(ProcessId::Coordinator(nth));
        }
        recover_survivor(&cluster).await;
        get_all(&cluster, 0..4).await;
        for nth in 0..SURVIVOR {
            add_with_empty_disk(&cluster, nth).await;
        }
        assert_eq!(voters(&cluster).await, 3);

        // The gateways' leases, their permissions to commit changes, date from before the restore.
        // The gateways notice that at their next renewal.
        for gateway in gateways(&cluster) {
            until("the gateway writes again", async || {
                put_bytes(&gateway, b"new", b"x").await.is_ok()
            })
            .await;
        }

        assert!(status(&cluster).await.hold_deletes.is_some());
        let admin = leader(&cluster).await;
        admin.check_inventory().await.unwrap();
        until("the hold is released", async || {
            admin.release_hold(false).await.is_ok()
        })
        .await;
        assert_eq!(status(&cluster).await.hold_deletes, None);
        drop(admin);

        cluster.kill(ProcessId::Coordinator(SURVIVOR));
        put_all(&cluster, 4..8).await;
        get_all(&cluster, 0..8).await;
    });
}

async fn recover_survivor(cluster: &Cluster) {
    let who = ProcessId::Coordinator(SURVIVOR);
    let own_address = Some(Directory::name_of_coordinator(SURVIVOR));
    let recovered = stopped_host::recover_survivor(cluster, SURVIVOR, own_address);
    recovered.await.unwrap();
    cluster.boot(who).await.unwrap();
}

async fn add_with_empty_disk(cluster: &Cluster, nth: usize) {
    let who = ProcessId::Coordinator(nth);
    cluster.power().disk(who).wipe();
    let mut boot = cluster.boot(who);
    assert!(
        timeout(SECOND, &mut boot).await.is_err(),
        "it has joined a group by itself"
    );

    let admin = leader(cluster).await;
    let addr = Directory::name_of_coordinator(nth);
    let members = admin
        .change_coordinators(&CoordChange::Add { addr })
        .await
        .unwrap();
    boot.await.unwrap();
    until_caught_up(cluster).await;
    let node = members.iter().find(|member| !member.voter).unwrap().node;
    admin
        .change_coordinators(&CoordChange::Promote { node })
        .await
        .unwrap();
}
