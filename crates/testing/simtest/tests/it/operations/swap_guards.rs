//! A running server takes a disk into service by itself only if that can do no harm.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use admin_api::status::NodeInfo;
use domain::view::Health;
use platform::Disk;
use sim::cluster::on_one_thread;
use sim::mounts::MountFault;
use simio::sim_disk::SimDisk;
use simtest::site::REPAIR_AFTER;

use super::*;

/// The mount point at which the tests exchange disks, on the first server.
const POINT: &str = "/mnt/d2";
const OTHER_POINT: &str = "/mnt/d1";

const REPLACE: &str = "kvfs disk replace server1:/mnt/d2";
const FORCED_REPLACE: &str = "kvfs disk replace server1:/mnt/d2 --force";
const DETACH: &str = "kvfs disk detach server1:/mnt/d2";
const ATTACH: &str = "kvfs disk attach server1:/mnt/d2";

/// `kvfs server` and the name `minio` have the same guards.
const BOTH_KINDS: [Shape; 2] = [
    Shape::of(&[3]),
    Shape {
        is_listed: true,
        ..Shape::of(&[3])
    },
];

/// The contents of each file below a directory. A directory has `None`.
type Tree = BTreeMap<PathBuf, Option<Vec<u8>>>;

#[test]
fn bare_mount_point_is_left_alone() {
    for shape in BOTH_KINDS {
        on_one_thread(async {
            let site = start(shape).await;
            let before = node(&site).await;
            let away = pull(&site, POINT);
            stays_untouched(&site).await;
            expect(&site, 0, REPLACE, 4, "mount").await;
            site.restart(0).await;
            stays_untouched(&site).await;
            assert_eq!(tree(site.files(0), POINT), Tree::new());

            // The disk returns even after the store has declared it lost.
            pass(REPAIR_AFTER).await;
            put_back(&site, POINT, &away);
            assert_eq!(until_used(&site).await.incarnation, before.incarnation);
        })
    }
}

#[test]
fn disk_with_other_files_needs_the_command() {
    for shape in BOTH_KINDS {
        on_one_thread(async {
            let site = start(shape).await;
            pull(&site, POINT);
            mount_new(&site, POINT);
            let photo = Path::new(POINT).join("holidays.jpg");
            platform::disk::replace(site.files(0), &photo, b"a photo").unwrap();
            stays_untouched(&site).await;
            site.restart(0).await;
            stays_untouched(&site).await;

            let process = site.cluster.power().process(Server(0));
            until_printed(&site, 0, &format!("`{REPLACE}`")).await;
            expect(&site, 0, REPLACE, 0, "").await;
            until_used(&site).await;
            assert!(!process.is_over(), "the server has restarted");
            assert_eq!(
                platform::disk::read(site.files(0), &photo).unwrap(),
                b"a photo"
            );
        })
    }
}

#[test]
fn disk_of_another_server_is_never_accepted() {
    on_one_thread(async {
        let site = start(Shape::of(&[2, 2])).await;
        let foreign = site.files(1).image();
        refuses_for_good(&site, &foreign).await;
    })
}

#[test]
fn disk_of_another_cluster_is_never_accepted() {
    for shape in BOTH_KINDS {
        on_one_thread(async {
            let foreign = disks_of_another_cluster().await;
            refuses_for_good(&start(shape).await, &foreign).await;
        })
    }
}

#[test]
fn new_disk_waits_while_objects_depend_on_the_old_one() {
    on_one_thread(async {
        let site = start(Shape::of(&[2])).await;
        let other = pull(&site, OTHER_POINT);
        pull(&site, POINT);
        mount_new(&site, POINT);
        stays_untouched(&site).await;
        expect(&site, 0, REPLACE, 4, "last copies").await;
        stays_untouched(&site).await;

        // Once the other disk is back, nothing depends on the old one.
        put_back(&site, OTHER_POINT, &other);
        until_used(&site).await;
    })
}

#[test]
fn force_gives_up_a_disk_on_which_objects_depend() {
    on_one_thread(async {
        let site = start(Shape::of(&[2])).await;
        let before = node(&site).await;
        let other = pull(&site, OTHER_POINT);
        pull(&site, POINT);
        mount_new(&site, POINT);
        stays_untouched(&site).await;
        expect(&site, 0, FORCED_REPLACE, 0, "").await;
        assert_ne!(node(&site).await.incarnation, before.incarnation);

        put_back(&site, OTHER_POINT, &other);
        until_used(&site).await;
    })
}

#[test]
fn replace_refuses_a_disk_that_has_failed() {
    on_one_thread(async {
        let site = start(Shape::of(&[3])).await;
        site.mounts(0).fail(POINT.as_ref(), MountFault::Dead);
        until_printed(&site, 0, "`umount /mnt/d2`").await;
        for line in [REPLACE, FORCED_REPLACE] {
            expect(&site, 0, line, 5, "a new disk").await;
        }
    })
}

#[test]
fn replace_succeeds_on_a_disk_that_is_already_accepted() {
    // Older scripts restart the server first, and the command can come at any moment after that.
    for (restarts, seconds) in [(false, 0), (false, 20), (true, 0), (true, 3), (true, 20)] {
        println!("restarts: {restarts}, after {seconds} s");
        on_one_thread(async {
            let site = start(Shape::of(&[3])).await;
            let before = node(&site).await;
            pull(&site, POINT);
            mount_new(&site, POINT);
            if restarts {
                site.restart(0).await;
                until(&site, 0, |_| true).await;
            }
            pass(seconds * SECOND).await;
            expect(&site, 0, REPLACE, 0, "").await;
            let accepted = until_used(&site).await.incarnation;
            assert_ne!(accepted, before.incarnation);

            for line in [REPLACE, "kvfs cluster replace server1"] {
                expect(&site, 0, line, 0, "").await;
                assert_eq!(node(&site).await.incarnation, accepted, "{line}");
            }
        })
    }
}

#[test]
fn late_operations_of_a_hanging_disk_do_not_reach_the_next_disk() {
    on_one_thread(async {
        let foreign = disks_of_another_cluster().await;
        let site = start(Shape::of(&[3])).await;
        site.mounts(0).fail(POINT.as_ref(), MountFault::Hanging);
        put(&site, 0, 5..7).await;
        assert!(put_large(&site, 0).await);
        until_printed(&site, 0, "`umount -l /mnt/d2`").await;
        assert!(unmount(&site).is_err(), "no operation is waiting");

        // The next disk has the same directories, so the late operations would succeed there.
        let away = pull(&site, POINT);
        mount_copy(&site, &foreign);
        let before = tree(site.files(0), POINT);
        site.mounts(0).mend_at(&away);
        stays_untouched(&site).await;
        assert!(tree(site.files(0), POINT) == before);
    })
}

#[test]
fn hanging_disk_does_not_delay_the_swap_of_another() {
    on_one_thread(async {
        let site = start(Shape::of(&[4])).await;
        let before = node(&site).await.incarnation;
        site.mounts(0)
            .fail(OTHER_POINT.as_ref(), MountFault::Hanging);
        put(&site, 0, 5..7).await;
        pull(&site, POINT);
        mount_new(&site, POINT);
        until(&site, 0, |status| {
            is_used(node_in(status)) && node_in(status).incarnation != before
        })
        .await;
        read(&site, 0, 0..7).await;
    })
}

#[test]
fn detach_is_refused_while_objects_depend_on_the_disk() {
    on_one_thread(async {
        let site = start(Shape::of(&[2])).await;
        pull(&site, OTHER_POINT);
        until_warning(&site, 0, WarningCode::DiskUnused).await;
        expect(&site, 0, DETACH, 4, "").await;
        assert!(unmount(&site).is_err());
        read(&site, 0, 0..5).await;
    })
}

#[test]
fn detached_disk_waits_for_the_command() {
    on_one_thread(async {
        let site = start(Shape::of(&[3])).await;
        let before = node(&site).await;
        expect(&site, 0, DETACH, 0, "umount /mnt/d2").await;
        let away = unmount(&site).unwrap();
        pass(5 * SECOND).await;
        put_back(&site, POINT, &away);
        stays_untouched(&site).await;
        site.restart(0).await;
        stays_untouched(&site).await;
        assert_eq!(attach(&site).await.incarnation, before.incarnation);
    })
}

#[test]
fn disk_that_fails_again_after_its_return_waits_for_the_command() {
    on_one_thread(async {
        let site = start(Shape::of(&[3])).await;
        let fail_for_a_while = async || {
            site.mounts(0).fail(POINT.as_ref(), MountFault::Dead);
            until_printed(&site, 0, "`umount /mnt/d2`").await;
            site.mounts(0).mend();
        };
        fail_for_a_while().await;
        until_used(&site).await;
        fail_for_a_while().await;
        stays_untouched(&site).await;
        attach(&site).await;
    })
}

#[test]
fn disk_with_a_failed_sync_returns_only_after_an_unmount_and_the_command() {
    on_one_thread(async {
        let site = start(Shape::of(&[3])).await;
        site.mounts(0).fail(POINT.as_ref(), MountFault::FailsSyncs);
        put(&site, 0, 5..7).await;
        until_printed(&site, 0, "`umount /mnt/d2`").await;
        site.mounts(0).mend();
        stays_untouched(&site).await;
        expect(&site, 0, ATTACH, 4, "").await;

        let away = unmount(&site).unwrap();
        pass(5 * SECOND).await;
        put_back(&site, POINT, &away);
        stays_untouched(&site).await;
        attach(&site).await;
    })
}

#[test]
fn disk_that_is_detached_while_it_is_away_stays_out() {
    on_one_thread(async {
        let site = start(Shape::of(&[3])).await;
        let away = pull(&site, POINT);
        stays_untouched(&site).await;
        expect(&site, 0, DETACH, 0, "detached server1:/mnt/d2").await;
        put_back(&site, POINT, &away);
        stays_untouched(&site).await;
        attach(&site).await;
    })
}

#[test]
fn disk_is_attached_without_a_leader() {
    on_one_thread(async {
        let site = start(Shape::of(&[2, 2, 2])).await;
        expect(&site, 0, DETACH, 0, "").await;
        site.cluster.kill(Server(1));
        site.cluster.kill(Server(2));
        pass(30 * SECOND).await;
        expect(&site, 0, ATTACH, 0, "attached server1:/mnt/d2").await;
    })
}

#[test]
fn removed_disk_is_detached_and_unmounted() {
    on_one_thread(async {
        let site = start(Shape::of(&[4])).await;
        expect(&site, 0, "kvfs disk remove server1:/mnt/d2", 0, "removed").await;
        pass(15 * SECOND).await;
        expect(&site, 0, DETACH, 0, "`umount /mnt/d2`").await;
        unmount(&site).unwrap();
    })
}

#[test]
fn closed_disk_with_a_failed_sync_serves_reads_once_it_is_needed() {
    on_one_thread(async {
        let site = start(Shape::of(&[2])).await;
        site.cluster.stop(Server(0)).await;
        site.switch_on(0);
        // A marker is what a failed sync leaves behind. The simulator removes all markers when it
        // switches a machine on, but the new process does not run before the next `await`.
        let marker = platform::poison::Marker::of(&Path::new(POINT).join("kvfs"));
        platform::disk::replace(site.files(0), marker.path(), b"a sync has failed").unwrap();
        until_printed(&site, 0, "`umount /mnt/d2`").await;

        pull(&site, OTHER_POINT);
        until_printed(&site, 0, &format!("read from it with `{ATTACH}`")).await;
        expect(&site, 0, ATTACH, 0, "only for reads").await;
        pass(15 * SECOND).await;
        read(&site, 0, 0..5).await;
        assert!(site.files(0).exists(marker.path()));
    })
}

#[test]
fn given_up_disk_stays_out_after_an_earlier_automatic_replacement() {
    on_one_thread(async {
        let site = start(Shape::of(&[3])).await;
        pull(&site, POINT);
        mount_new(&site, POINT);
        pass(20 * SECOND).await;
        until_used(&site).await;

        pull(&site, POINT);
        mount_new(&site, POINT);
        platform::disk::replace(site.files(0), &Path::new(POINT).join("notes"), b"").unwrap();
        stays_untouched(&site).await;
        expect(&site, 0, REPLACE, 0, "").await;
        until_used(&site).await;
        pass(15 * SECOND).await;

        expect(&site, 0, "kvfs disk lose server1:/mnt/d2 --force", 0, "").await;
        pass(30 * SECOND).await;
        assert!(!is_used(&node(&site).await));
        expect(&site, 0, ATTACH, 4, "`kvfs disk replace`").await;
    })
}

/// Checks that not even `--force` takes the disk that `foreign` has at [`POINT`], and that the
/// right disk then returns by itself.
async fn refuses_for_good(site: &Site, foreign: &SimDisk) {
    let before = node(site).await;
    let away = pull(site, POINT);
    mount_copy(site, foreign);
    let files = tree(site.files(0), POINT);
    stays_untouched(site).await;
    for line in [REPLACE, FORCED_REPLACE, ATTACH] {
        let output = site.run(0, line).await;
        assert!(matches!(output.code, 4 | 5), "{line}: {output:?}");
    }
    assert!(tree(site.files(0), POINT) == files, "a command has written");

    unmount(site).unwrap();
    put_back(site, POINT, &away);
    assert_eq!(until_used(site).await.incarnation, before.incarnation);
}

/// Returns the files of a server with the same name and mount points as the first server.
async fn disks_of_another_cluster() -> SimDisk {
    let other = Site::start(2, Shape::of(&[3])).await.unwrap();
    put(&other, 0, 10..12).await;
    assert!(put_large(&other, 10).await);
    other.cluster.stop(Server(0)).await;
    other.files(0).image()
}

/// Checks that the server neither uses nor changes what is at [`POINT`], and warns about it.
async fn stays_untouched(site: &Site) {
    let before = tree(site.files(0), POINT);
    pass(15 * SECOND).await;
    // The put only has to try all disks. It fails if too few of them are left.
    let request = site.clients[0].send(Method::PUT, b"probe", body(1).into());
    request.await.ok();
    pass(10 * SECOND).await;

    let status = site.status(0).await.unwrap();
    let node = node_in(&status);
    assert!(!is_used(node), "{node:?}");
    let mut warnings = status.warnings.iter();
    assert!(warnings.any(|warning| warning.subject == node.addr));
    let after = tree(site.files(0), POINT);
    assert!(after == before, "{:?}", after.keys());
}

/// Runs `kvfs disk attach` once the status advises it.
async fn attach(site: &Site) -> NodeInfo {
    until_printed(site, 0, &format!("`{ATTACH}`")).await;
    expect(site, 0, ATTACH, 0, "").await;
    until_used(site).await
}

/// Waits until all disks are in use and the data is safe. Returns the node at [`POINT`].
async fn until_used(site: &Site) -> NodeInfo {
    until(site, 0, |status| status.nodes.iter().all(is_used)).await;
    let status = until_verdict(site, 0, HealthCode::Safe).await;
    read(site, 0, 0..5).await;
    node_in(&status).clone()
}

async fn node(site: &Site) -> NodeInfo {
    node_in(&site.status(0).await.unwrap()).clone()
}

fn node_in(status: &ClusterStatus) -> &NodeInfo {
    let mut nodes = status.nodes.iter();
    let found = nodes.find(|node| node.disk.as_deref() == Some("server1:/mnt/d2"));
    found.expect("the status names the disk")
}

fn is_used(node: &NodeInfo) -> bool {
    node.health == Health::Up && !node.lost
}

fn unmount(site: &Site) -> std::io::Result<PathBuf> {
    site.cluster.power().unmount(Server(0), Path::new(POINT))
}

/// Runs `umount -l`, and returns where the disk is then.
fn pull(site: &Site, point: &str) -> PathBuf {
    let power = site.cluster.power();
    power.unmount_lazily(Server(0), Path::new(point))
}

fn put_back(site: &Site, point: &str, away: &Path) {
    let power = site.cluster.power();
    power.mount(Server(0), Path::new(point), away);
}

fn mount_new(site: &Site, point: &str) {
    site.cluster.power().mount_new(Server(0), Path::new(point));
}

/// Mounts a copy of the disk that another machine has at [`POINT`].
fn mount_copy(site: &Site, machine: &SimDisk) {
    mount_new(site, POINT);
    // The order of the paths puts each directory before its entries.
    for (path, contents) in tree(machine, POINT) {
        let copied = match contents {
            Some(bytes) => platform::disk::replace(site.files(0), &path, &bytes),
            None => platform::disk::make_dir(site.files(0), &path),
        };
        copied.unwrap();
    }
}

fn tree(disk: &SimDisk, directory: &str) -> Tree {
    let mut found = Tree::new();
    let mut open = vec![PathBuf::from(directory)];
    while let Some(parent) = open.pop() {
        for name in disk.list(&parent).unwrap() {
            let path = parent.join(name);
            if disk.list(&path).is_ok() {
                open.push(path.clone());
                found.insert(path, None);
            } else {
                let bytes = platform::disk::read(disk, &path).unwrap();
                found.insert(path, Some(bytes));
            }
        }
    }
    found
}
