//! What the status and the commands say about a disk is true, and leads to a store that is safe.

use std::path::Path;

use domain::view::Health;
use platform::Disk;
use sim::cluster::on_one_thread;
use sim::mounts::MountFault;

use super::*;

const POINT: &str = "/mnt/d2";

#[test]
fn each_step_for_a_needed_disk_says_so() {
    on_one_thread(async {
        let site = start(Shape::of(&[3])).await;
        let power = site.cluster.power();
        site.mounts(0).fail("/mnt/d3".as_ref(), MountFault::Dead);
        for point in ["/mnt/d1", POINT] {
            power.unmount_lazily(Server(0), point.as_ref());
        }
        pass(15 * SECOND).await;
        power.mount_new(Server(0), "/mnt/d1".as_ref());
        pass(15 * SECOND).await;

        let status = site.status(0).await.unwrap();
        for node in &status.nodes {
            let mut warnings = status.warnings.iter();
            let warning = warnings.find(|warning| warning.subject == node.addr);
            let step = warning.unwrap().next.as_ref().unwrap();
            let disk = node.disk.as_ref().unwrap();
            let reason = format!("bring {disk} back, because it may have the last copies");
            assert!(step.text.starts_with(&reason), "{step:?}");
            assert_eq!(step.command, None);
        }
    })
}

#[test]
fn recovery_refuses_a_bare_mount_point_on_another_partition() {
    on_one_thread(async {
        let site = start(Shape::of(&[3])).await;
        lose_data_dirs(&site).await;
        site.take_away(0, POINT.as_ref());
        site.files(0).unmount(POINT.as_ref());
        site.files(0).mount("/mnt".as_ref(), None);
        for _ in 0..2 {
            site.restart(0).await;
            pass(15 * SECOND).await;
            let blocker = "server1:/mnt/d2 is not mounted: mount its disk, and restart server1. If \
                           it never had a disk of its own, set KVFS_ALLOW_SHARED_DISK=true";
            expect(&site, 0, "kvfs cluster recover", 4, blocker).await;
            assert!(site.files(0).list(POINT.as_ref()).unwrap().is_empty());
        }

        site.cluster.stop(Server(0)).await;
        site.switch_on_with(0, &site.machines[&0], |config| {
            config.allows_shared_disk = true
        });
        pass(15 * SECOND).await;
        expect(&site, 0, "kvfs cluster recover", 0, "recovered;").await;
        until_all_are_used(&site, 3).await;
    })
}

#[test]
fn new_disk_takes_the_place_of_the_one_that_was_lost_with_the_data_directory() {
    on_one_thread(async {
        let site = start(Shape::of(&[2, 2, 2])).await;
        let weight = |status: &ClusterStatus| {
            let mut nodes = status.nodes.iter();
            nodes
                .find(|node| node.addr == "1.server2.kvfs:9002")
                .unwrap()
                .weight
        };
        let of_size = weight(&site.status(0).await.unwrap());
        expect(
            &site,
            0,
            "kvfs disk relabel server2:/mnt/d1 --weight 7",
            0,
            "",
        )
        .await;
        site.take_away(1, SERVER_DIR.as_ref());
        site.take_away(1, "/mnt/d1".as_ref());
        site.switch_on(1);

        until_printed(&site, 0, "server2:/mnt/d1 is empty or new").await;
        pass(10 * SECOND).await;
        assert_eq!(weight(&site.status(0).await.unwrap()), 7);
        follow(&site, 0, WarningCode::DiskUnused).await;
        until_all_are_used(&site, 6).await;
        until(&site, 0, |status| weight(status) == of_size).await;
    })
}

#[test]
fn failed_disk_with_another_folder_is_released_and_its_mount_point_is_named() {
    on_one_thread(async {
        let site = start_with_a_folder_beside_the_disk(false).await;
        site.mounts(0).fail(POINT.as_ref(), MountFault::Dead);
        let step = "the other files on /mnt/d2, then run `umount /mnt/d2` on server1, mount a new \
                    disk at /mnt/d2,";
        let printed = until_printed(&site, 0, step).await;
        assert!(
            printed.contains("has failed, with the error \""),
            "{printed}"
        );
        assert!(printed.contains("Input/output error"), "{printed}");

        let power = site.cluster.power();
        power.unmount(Server(0), POINT.as_ref()).unwrap();
        until_printed(&site, 0, "or a new disk at /mnt/d2 on server1").await;
        power.mount_new(Server(0), POINT.as_ref());
        pass(20 * SECOND).await;
        follow(&site, 0, WarningCode::DiskUnused).await;
        until_all_are_used(&site, 3).await;
    })
}

#[test]
fn file_system_with_the_data_directory_gets_no_unmount() {
    on_one_thread(async {
        let site = start_with_a_folder_beside_the_disk(true).await;
        site.mounts(0)
            .fail("/mnt/d2/store".as_ref(), MountFault::ReadOnly);
        until_printed(&site, 0, "has failed").await;
        pass(20 * SECOND).await;
        let printed = until_printed(&site, 0, "has failed").await;
        assert!(!printed.contains("umount"), "{printed}");
    })
}

#[test]
fn list_shows_what_a_new_disk_really_stores() {
    on_one_thread(async {
        let site = start(Shape::of(&[3])).await;
        let stores_nothing = async || {
            let list = site.run(0, "kvfs disk list").await.text;
            let line = list.lines().find(|line| line.contains(POINT));
            line.unwrap().contains(" 0 B ")
        };
        expect(&site, 0, "kvfs repair pause", 0, "").await;
        swap(&site).await;
        assert!(stores_nothing().await);

        expect(&site, 0, "kvfs repair resume", 0, "").await;
        until_all_are_used(&site, 3).await;
        assert!(!stores_nothing().await);
    })
}

#[test]
fn detach_returns_when_the_status_counts_the_disk_as_down() {
    on_one_thread(async {
        let site = start(Shape::of(&[2, 2, 2])).await;
        for (nth, options) in [(1, ""), (2, " --force")] {
            let disk = format!("{}:{POINT}", Server(nth));
            expect(
                &site,
                0,
                &format!("kvfs disk detach {disk}{options}"),
                0,
                "",
            )
            .await;
            let status = site.status(0).await.unwrap();
            let mut nodes = status.nodes.iter();
            let node = nodes.find(|node| node.disk.as_ref() == Some(&disk));
            assert_eq!(node.unwrap().health, Health::Down, "{disk}");
        }
    })
}

/// Starts a server whose second disk is `/mnt/d2/store`, beside another folder.
async fn start_with_a_folder_beside_the_disk(has_data_dir: bool) -> Site {
    let mut site = start(Shape::of(&[3])).await;
    site.cluster.stop(Server(0)).await;
    let point = Path::new(POINT);
    let store = point.join("store");
    for directory in [&store, &point.join("photos")] {
        platform::disk::make_dir(site.files(0), directory).unwrap();
    }
    for name in ["kvfs", "kvfs.label"] {
        site.files(0)
            .rename(&point.join(name), &store.join(name))
            .unwrap();
    }
    for directory in [point, &store] {
        site.files(0).sync_dir(directory).unwrap();
    }
    if has_data_dir {
        site.move_data_dir(0, &point.join("data"));
    }
    site.machines.get_mut(&0).unwrap().disks[1] = store;
    site.switch_on(0);
    until_all_are_used(&site, 3).await;
    site
}

/// Puts a new disk at [`POINT`], and waits until it is accepted.
async fn swap(site: &Site) {
    let before = site.status(0).await.unwrap().nodes[1].incarnation.clone();
    let power = site.cluster.power();
    power.unmount_lazily(Server(0), POINT.as_ref());
    power.mount_new(Server(0), POINT.as_ref());
    until(site, 0, |status| {
        status.nodes[1].health == Health::Up && status.nodes[1].incarnation != before
    })
    .await;
}

async fn until_all_are_used(site: &Site, disks: usize) {
    until(site, 0, |status| {
        status.nodes.iter().all(|node| node.health == Health::Up)
    })
    .await;
    let status = until_verdict(site, 0, HealthCode::Safe).await;
    assert_eq!(status.nodes.len(), disks);
    read(site, 0, 0..5).await;
}
