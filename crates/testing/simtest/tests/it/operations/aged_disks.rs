//! Hard disks that need longer to list their files after a restart than the store waits before it
//! repairs an unreachable disk.

use std::path::PathBuf;
use std::time::Duration;

use admin_api::repair::DataState;
use api::pass::PassKind;
use domain::ChunkId;
use domain::view::Health;
use platform::Disk;
use sim::cluster::on_one_thread;
use sim::mounts::MountFault;

use super::*;

/// With longer seeks, a probe would time out behind two steps of the listing: a simulated disk
/// runs whole jobs in turn.
const SEEK_TIME: Duration = Duration::from_millis(50);

/// Shorter than the listing, which takes 256 seeks.
const REPAIR_AFTER: Duration = Duration::from_secs(10);

#[test]
fn rebooted_disk_serves_and_is_neither_down_nor_safe_while_it_is_listed() {
    on_one_thread(async {
        let site = start_aged(THREE).await;
        let begun = tokio::time::Instant::now();
        reboot(&site, 2).await;
        until(&site, 0, is_listing).await;
        read(&site, 2, 0..10).await;
        put(&site, 2, 10..12).await;
        pass(2 * SECOND).await;
        expect(
            &site,
            0,
            "kvfs cluster check --without server1",
            12,
            "% listed",
        )
        .await;

        while let Some(status) = site.status(0).await.ok().filter(is_listing) {
            assert!(
                status
                    .nodes
                    .iter()
                    .all(|node| node.health == Health::Up && !node.lost)
            );
            assert_ne!(status.data.state, DataState::Safe);
            assert!(
                begun.elapsed() < 4 * REPAIR_AFTER,
                "the listing does not end"
            );
            pass(SECOND).await;
        }
        let last = site.run(0, "kvfs status --verbose").await.text;
        assert!(!last.contains("Suspect"), "{last}");
        assert!(begun.elapsed() > REPAIR_AFTER, "{last}");
        let status = until_verdict(&site, 0, HealthCode::Safe).await;
        assert!(
            status.repair.replicas < 5,
            "only missed writes are copied: {:?}",
            status.repair
        );
    })
}

#[test]
fn disk_that_hangs_during_its_listing_is_found_and_lost() {
    on_one_thread(async {
        let site = start_aged(Shape::of(&[3])).await;
        reboot(&site, 0).await;
        until(&site, 0, is_listing).await;
        site.mounts(0).fail("/mnt/d2".as_ref(), MountFault::Hanging);
        pass(api::chunk_store::HUNG_DISK + 8 * SECOND).await;
        assert_eq!(site.status(0).await.unwrap().nodes[1].health, Health::Down);
        until(&site, 0, |status| status.nodes[1].lost).await;
    })
}

#[test]
fn missing_file_is_repaired_before_safe_and_a_short_one_after_the_lengths() {
    on_one_thread(async {
        let site = start_aged(Shape::of(&[3])).await;
        let path = |nth| {
            let name = ChunkId::of(&body(nth)).to_hex();
            PathBuf::from(format!("/mnt/d2/kvfs/chunks/{}/{}", &name[..2], &name[2..]))
        };
        let files = site.files(0);
        files.remove(&path(5)).unwrap();
        files.open(&path(6)).unwrap().set_len(1).unwrap();
        reboot(&site, 0).await;

        until_verdict(&site, 0, HealthCode::Safe).await;
        assert!(files.exists(&path(5)));
        until(&site, 0, |_| files.len(&path(6)).unwrap() == 100).await;
    })
}

#[test]
fn recovery_waits_for_the_listing() {
    on_one_thread(async {
        let site = start_aged(Shape::of(&[3])).await;
        lose_data_dirs(&site).await;
        reboot(&site, 0).await;
        // The disks miss probes now and then.
        let power = site.cluster.power();
        power.set_seek_time(Server(0), Duration::from_millis(130));
        expect(&site, 0, "kvfs cluster recover", 0, "recovered;").await;
        until_verdict(&site, 0, HealthCode::Safe).await;
        read(&site, 0, 0..10).await;
    })
}

/// Starts a store on slow hard disks. The chunks of objects 5 to 9 have files of their own.
async fn start_aged(shape: Shape) -> Site {
    let site = start(Shape {
        is_aged: true,
        ..shape
    })
    .await;
    for nth in site.running() {
        site.cluster.configure(Server(nth), |config| {
            config.coordinator.as_mut().unwrap().loops.repair_after = REPAIR_AFTER;
        });
    }
    store_chunks_as_files(&site).await;
    put(&site, 0, 5..10).await;
    pass(10 * SECOND).await;
    site
}

async fn reboot(site: &Site, nth: usize) {
    // A full disk has all directories, and each costs a seek.
    for disk in &site.machines[&nth].disks {
        for bucket in 0..=u8::MAX {
            let dir = disk.join(format!("kvfs/chunks/{bucket:02x}"));
            site.files(nth).create_dir_all(&dir).unwrap();
        }
    }
    site.files(nth).write_back();
    site.cluster.power().set_seek_time(Server(nth), SEEK_TIME);
    site.cluster.kill(Server(nth));
    site.switch_on(nth);
    pass(2 * SECOND).await;
}

fn is_listing(status: &ClusterStatus) -> bool {
    status
        .data
        .passes
        .iter()
        .any(|pass| pass.kind == PassKind::Listing)
}
