//! Tests inventory checks (which compare a node's file names with the metadata), complete checks
//! (which also read the files) and returning nodes, in combination with a second fault.

use std::path::Path;
use std::time::Duration;

use admin_api::repair::CheckState;
use admin_api::status::{ClusterStatus, WrongDirectory};
use api::Metadata;
use bytes::Bytes;
use coord::Settings;
use datapath::Connect;
use domain::{ChunkId, Crc32c};
use platform::Disk;

use crate::support::{Cluster, addr};

pub const CHUNKS: u32 = 40;

/// Returns settings that run inventory checks continuously, and soon declare silent nodes lost.
fn eager(settings: Settings) -> Settings {
    Settings {
        sweep_every: Duration::from_millis(500),
        repair_after: Duration::from_millis(50),
        ..settings
    }
}

pub fn contents() -> impl Iterator<Item = (ChunkId, Bytes)> {
    let contents = (0..CHUNKS).map(|nth| Bytes::from(format!("chunk {nth}")));
    contents.map(|bytes| (ChunkId::of(&bytes), bytes))
}

/// Calls `change` with each file in directory `name`.
pub fn each_file(cluster: &Cluster, name: &str, change: impl Fn(&dyn Disk, &Path)) {
    for (id, _) in contents() {
        let hex = id.to_hex();
        let (first, rest) = hex.split_at(2);
        change(
            cluster.files(),
            &cluster
                .directory(name)
                .join("chunks")
                .join(first)
                .join(rest),
        );
    }
}

/// Changes the bytes of a file, but not its length.
pub fn damage(disk: &dyn Disk, file: &Path) {
    let bytes = vec![b'x'; disk.len(file).unwrap() as usize];
    platform::disk::replace(disk, file, &bytes).unwrap();
}

pub fn remove(disk: &dyn Disk, file: &Path) {
    disk.remove(file).unwrap();
}

pub async fn status(cluster: &Cluster) -> ClusterStatus {
    cluster.coordinator.status().await.unwrap()
}

#[tokio::test(start_paused = true)]
async fn a_file_without_a_record_stays_if_the_recorded_ones_are_damaged() {
    let cluster = Cluster::start().await;
    cluster.write(CHUNKS).await;
    cluster.until_degraded(0).await;
    cluster.run(&addr(4), "4").await;
    cluster.coordinator.add_node(&addr(4)).await.unwrap();
    let is_in = |node: &admin_api::status::NodeInfo| node.incarnation.is_some();
    cluster.until("it has a directory", &addr(4), is_in).await;

    // Damage the recorded copies first. The new node's first inventory check may still be running,
    // and it rightly deletes a file without a record while the recorded copies are good.
    for name in ["1", "2", "3"] {
        each_file(&cluster, name, damage);
    }
    let view = cluster.coordinator.view(0).await.unwrap();
    let fourth = view.nodes.iter().find(|node| node.addr == addr(4)).unwrap();
    let store = cluster.machines.connect(fourth);
    for (id, bytes) in contents() {
        store.put(id, Crc32c::of(&bytes), bytes).await.unwrap();
    }

    // Collect twice, because the second pass would delete what the first pass has found.
    cluster.coordinator.delete_garbage().await;
    cluster.coordinator.delete_garbage().await;
    assert_eq!(cluster.chunks(&addr(4)), CHUNKS as usize);
}

#[tokio::test(start_paused = true)]
async fn failed_inventory_check_does_not_block_other_nodes() {
    let cluster = Cluster::start_with(eager).await;
    cluster.write(CHUNKS).await;
    cluster.until_degraded(0).await;
    let broken = cluster.directory("1").join("chunks/00");
    cluster
        .files()
        .rename(&broken, Path::new("/removed"))
        .unwrap();
    platform::disk::replace(cluster.files(), &broken, b"not a directory").unwrap();
    each_file(&cluster, "2", remove);

    cluster.until_degraded(u64::from(CHUNKS)).await;
    let says_why = |status: &ClusterStatus| {
        let mut reasons = status.data.reasons.iter();
        reasons.any(|reason| reason.contains("could not be compared"))
    };
    cluster
        .until_status("the other node is reported", says_why)
        .await;
}

#[tokio::test(start_paused = true)]
async fn a_check_says_that_a_node_did_not_respond_and_reports_what_it_found() {
    let cluster = Cluster::start().await;
    cluster.write(CHUNKS).await;
    cluster.until_degraded(0).await;
    each_file(&cluster, "1", damage);
    cluster.stop(&addr(3));

    cluster.coordinator.check_data().await.unwrap();
    let is_over = |state| matches!(state, CheckState::Done | CheckState::Failed);
    let found = cluster
        .until_status("the check ends", |status| is_over(status.data.check.state))
        .await;
    let failure = found.data.check.failure.clone().unwrap_or_default();
    assert!(failure.contains("did not respond"), "{failure}");
    let reported = found.data.critical + found.data.reduced;
    assert_eq!(reported, u64::from(CHUNKS), "{:?}", found.data);
}

#[tokio::test(start_paused = true)]
async fn a_lost_node_that_returns_with_a_bad_disk_stays_lost() {
    let cluster = Cluster::start_with(eager).await;
    cluster.write(CHUNKS).await;
    cluster.until_degraded(0).await;
    cluster.stop(&addr(2));
    let is_lost = |node: &admin_api::status::NodeInfo| node.lost;
    cluster.until("it is lost", &addr(2), is_lost).await;
    cluster.until_unused("2").await;
    let marker = cluster.directory("2").join("poisoned");
    platform::disk::replace(cluster.files(), &marker, b"a failed sync").unwrap();
    cluster.run(&addr(2), "2").await;
    let says_why = |node: &admin_api::status::NodeInfo| {
        let problem = node.problem.as_deref().unwrap_or_default();
        problem.contains("serves reads only")
    };
    cluster.until("it says why", &addr(2), says_why).await;

    let epoch = status(&cluster).await.epoch;
    for _ in 0..10 {
        cluster.until_counter_advances(&addr(1)).await;
    }
    let now = status(&cluster).await;
    assert_eq!(now.epoch, epoch, "the node comes and goes");
    assert!(cluster.node(&addr(2)).await.lost);
}

/// The status distinguishes a new disk from the old disk, whose replicas become valid again.
#[tokio::test(start_paused = true)]
async fn a_lost_node_returns_with_a_new_disk_or_the_old_one() {
    let cluster = Cluster::start_with(eager).await;
    cluster.write(CHUNKS).await;
    cluster.until_degraded(0).await;
    cluster.stop(&addr(2));
    let is_lost = |node: &admin_api::status::NodeInfo| node.lost;
    cluster.until("it is lost", &addr(2), is_lost).await;
    cluster.run(&addr(2), "empty").await;
    let has_new = |node: &admin_api::status::NodeInfo| node.directory == Some(WrongDirectory::New);
    cluster.until("it says so", &addr(2), has_new).await;

    cluster.stop(&addr(2));
    let is_silent = |node: &admin_api::status::NodeInfo| node.directory.is_none();
    cluster.until("it is silent", &addr(2), is_silent).await;
    cluster.run(&addr(2), "2").await;
    let is_back = |node: &admin_api::status::NodeInfo| {
        assert_eq!(node.directory, None, "it is the old one");
        !node.lost
    };
    cluster.until("it is back", &addr(2), is_back).await;
}
