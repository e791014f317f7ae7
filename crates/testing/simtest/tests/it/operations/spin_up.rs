//! Requests to a single server succeed while its data disks spin up from standby.

use std::time::Duration;

use admin_api::endpoints::PUT_ACCESS_KEY;
use admin_api::keys::NewAccessKey;
use api::log_replica::LogReplicaState;
use sim::cluster::on_one_thread;
use sim::mounts::MountFault;

use super::log_replicas::{COMPLETE, RECOVER, delete, lose_data_dir, replica_disks, until_state};
use super::*;

const SPIN_UP: Duration = Duration::from_secs(12);

#[test]
fn changes_survive_disks_that_spin_up() {
    for shape in [Shape::of(&[2]), Shape::of(&[8])] {
        on_one_thread(async {
            let site = start(shape).await;
            let key = NewAccessKey {
                id: "NAME00000000000000000001".into(),
                secret: "NAME00000000000000000001".into(),
                user: "admin".into(),
            };
            let admin = site.clients[0].admin();
            let changes = async {
                let (_, added) = tokio::join!(delete(&site, 4), admin.send(&PUT_ACCESS_KEY, &key));
                added.unwrap();
            };
            while_spinning_up(&site, changes).await;

            until_state(&site, LogReplicaState::OtherDevice).await;
            assert_deleted(&site, 4).await;
            read(&site, 0, 0..4).await;
        })
    }
}

/// The timeouts of the two log replicas end at different moments, as they do on real disks. The
/// disk that has timed out first is then due for a new attempt just when degraded mode should
/// begin.
#[test]
fn delete_passes_when_the_first_disk_wakes() {
    on_one_thread(async {
        let site = start(Shape::of(&[2])).await;
        let first = &replica_disks(&site).await[0];
        site.mounts(0).fail(first, MountFault::Hanging);
        delete(&site, 4).await;
        pass(SECOND / 10).await;

        let waited = while_spinning_up(&site, delete(&site, 3)).await;
        assert!((SPIN_UP..17 * SECOND).contains(&waited), "{waited:?}");
        until_state(&site, LogReplicaState::OtherDevice).await;
        assert_deleted(&site, 3).await;
    })
}

/// The server loses its power and its data directory as soon as it has acknowledged the delete.
#[test]
fn complete_recovery_keeps_a_delete_from_a_spin_up() {
    for shape in [Shape::of(&[2]), Shape::of(&[8])] {
        on_one_thread(async {
            let site = start(shape).await;
            let delete_and_fail = async {
                let waited = delete(&site, 4).await;
                site.cluster.power_cut();
                waited
            };
            let waited = while_spinning_up(&site, delete_and_fail).await;
            assert!(waited >= SPIN_UP, "{waited:?}");

            lose_data_dir(&site).await;
            let output = site.run(0, RECOVER).await;
            let proof = if output.text.contains(COMPLETE) {
                " 4 objects"
            } else {
                "may lack"
            };
            assert!(output.text.contains(proof), "{output:?}");
        })
    }
}

#[test]
fn put_and_get_survive_disks_that_spin_up() {
    on_one_thread(async {
        let site = start(Shape::of(&[2])).await;
        while_spinning_up(&site, read(&site, 0, 0..1)).await;
        until_verdict(&site, 0, HealthCode::Safe).await;
        while_spinning_up(&site, put(&site, 0, 5..6)).await;
        read(&site, 0, 0..6).await;
    })
}

/// Runs `requests` while no data disk responds for [`SPIN_UP`]. Returns when both have ended.
async fn while_spinning_up<T>(site: &Site, requests: impl Future<Output = T>) -> T {
    for disk in &site.machines[&0].disks {
        site.mounts(0).fail(disk, MountFault::Hanging);
    }
    let spin_up = async {
        pass(SPIN_UP).await;
        site.mounts(0).mend();
    };
    tokio::join!(requests, spin_up).0
}

async fn assert_deleted(site: &Site, nth: u64) {
    let key = nth.to_string();
    let found = site.clients[0].send(Method::GET, key.as_bytes(), "".into());
    let error = found.await.unwrap_err().to_string();
    assert!(error.contains("NoSuchKey"), "{error}");
}
