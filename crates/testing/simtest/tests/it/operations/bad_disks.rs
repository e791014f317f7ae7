//! Tests each kind of disk fault with a server's start, `kvfs cluster replace` and `kvfs cluster
//! recover`.

use std::path::{Path, PathBuf};

use platform::Disk;
use sim::cluster::on_one_thread;
use sim::mounts::MountFault;

use super::*;

const BAD: &str = "/mnt/d2";

#[derive(Clone, Copy, Debug)]
enum Fault {
    Mount(MountFault),
    Empty,
    NotMounted,
}

/// An exit code, and a part of the output.
type Outcome = (u8, &'static str);

#[rustfmt::skip]
const TABLE: [(Fault, &str, Outcome, Outcome); 5] = [
    // fault                             status        replace              recover
    (Fault::Mount(MountFault::ReadOnly), "read-only",  (0, "a new disk"),   (0, "is read-only")),
    (Fault::Mount(MountFault::Dead),     "has failed", (5, "a new disk"),   (0, "has failed")),
    (Fault::Mount(MountFault::Hanging),  "hangs",      (5, "a new disk"),   (0, "hangs")),
    (Fault::Empty,                       "is empty",   (0, "accepted 1"),   (0, "recovered;")),
    (Fault::NotMounted,                  "mount its",  (4, "mount the"),    (4, "not mounted")),
];

#[test]
fn server_starts_without_a_bad_disk_and_replace_names_the_next_step() {
    for (fault, problem, (code, part), _) in TABLE {
        println!("{fault:?}");
        on_one_thread(async {
            let site = start(Shape::of(&[3])).await;
            site.cluster.stop(Server(0)).await;
            let away = start_with(&site, fault).await;
            read(&site, 0, 0..5).await;
            put(&site, 0, 5..6).await;
            until_printed(&site, 0, problem).await;
            expect(&site, 0, "kvfs cluster replace server1", code, part).await;

            match fault {
                Fault::Empty => {}
                Fault::NotMounted => mount_again(&site, &away),
                Fault::Mount(_) => {
                    site.cluster.kill(Server(0));
                    site.mounts(0).mend();
                    start_with(&site, Fault::Empty).await;
                    follow(&site, 0, WarningCode::DiskUnused).await;
                }
            }
            let status = until_verdict(&site, 0, HealthCode::Safe).await;
            assert_eq!(status.nodes.len(), 3);
        })
    }
}

#[test]
fn recovery_completes_without_a_bad_disk() {
    for (fault, _, _, (code, part)) in TABLE {
        println!("{fault:?}");
        on_one_thread(async {
            let site = start(Shape::of(&[3])).await;
            lose_data_dirs(&site).await;
            let away = start_with(&site, fault).await;
            expect(&site, 0, "kvfs cluster recover", code, part).await;

            if let Fault::NotMounted = fault {
                expect(&site, 0, "kvfs cluster recover --force", 0, "recovered;").await;
                site.restart(0).await;
                pass(30 * SECOND).await;
                assert!(site.files(0).list(BAD.as_ref()).unwrap().is_empty());
                mount_again(&site, &away);
            } else if let Fault::Mount(_) = fault {
                pass(10 * SECOND).await;
                follow(&site, 0, WarningCode::DiskFailed).await;
                // A read-only disk cannot record its removal.
                site.restart(0).await;
            }
            pass(30 * SECOND).await;
            let status = until_verdict(&site, 0, HealthCode::Safe).await;
            let disks = if let Fault::Mount(_) = fault { 2 } else { 3 };
            assert_eq!((status.nodes.len(), status.hold_deletes), (disks, None));
            read(&site, 0, 0..5).await;
        })
    }
}

#[test]
fn survivor_recovers_while_one_of_its_disks_fails() {
    for fault in [MountFault::Dead, MountFault::Hanging, MountFault::ReadOnly] {
        println!("{fault:?}");
        on_one_thread(async {
            let site = start(Shape::of(&[1, 3])).await;
            site.wipe(0);
            site.mounts(1).fail(BAD.as_ref(), fault);
            pass(10 * SECOND).await;
            let line = "kvfs cluster recover --lost server1,server2";
            expect(&site, 1, line, 0, "recovered;").await;
            let status = site.status(1).await.unwrap();
            assert!(status.hold_deletes.is_none() && status.nodes[0].lost);
            read(&site, 1, 0..5).await;
        })
    }
}

#[test]
fn recovery_completes_without_a_disk_that_freezes_after_the_plan() {
    on_one_thread(async {
        let site = start(Shape::of(&[4])).await;
        lose_data_dirs(&site).await;
        site.switch_all_on();
        pass(15 * SECOND).await;

        // The server starts again with the restored metadata, and then opens its disks again.
        let freeze = async {
            let restored = Path::new(SERVER_DIR).join("meta.next");
            while !site.files(0).exists(&restored) {
                pass(crate::support::MS).await;
            }
            site.mounts(0)
                .fail(&Path::new(BAD).join("kvfs"), MountFault::Frozen);
            std::future::pending::<()>().await;
        };
        tokio::select! {
            () = expect(&site, 0, "kvfs cluster recover", 0, "server1:/mnt/d2 hangs") => {}
            () = freeze => {}
        }
        let status = site.status(0).await.unwrap();
        assert_eq!(status.hold_deletes, None);
        assert_eq!(status.nodes.iter().filter(|node| node.lost).count(), 1);
        read(&site, 0, 0..5).await;

        site.mounts(0).mend();
        until(&site, 0, |status| {
            status
                .warnings
                .iter()
                .all(|warning| warning.code != WarningCode::DiskFailed)
        })
        .await;
    })
}

#[test]
fn recovery_refuses_the_unmounted_only_disk_of_a_server() {
    on_one_thread(async {
        let site = start(THREE).await;
        lose_data_dirs(&site).await;
        site.take_away(1, "/mnt/d1".as_ref());
        site.files(1).unmount("/mnt/d1".as_ref());
        site.switch_all_on();
        pass(15 * SECOND).await;
        expect(
            &site,
            0,
            "kvfs cluster recover",
            4,
            "server2:/mnt/d1 is not mounted",
        )
        .await;
    })
}

#[test]
fn unreadable_disks_never_begin_a_new_store() {
    for fault in [MountFault::Dead, MountFault::Hanging] {
        on_one_thread(async {
            let site = start(Shape::of(&[1])).await;
            lose_data_dirs(&site).await;
            site.mounts(0).fail("/mnt/d1".as_ref(), fault);
            let error = site.cluster.boot(Server(0)).await.unwrap_err().to_string();
            assert!(error.contains("/mnt/d1"), "{error}");
        })
    }
}

#[test]
fn disk_that_hung_at_the_start_is_used_when_it_responds() {
    on_one_thread(async {
        let site = start(Shape::of(&[3])).await;
        site.cluster.stop(Server(0)).await;
        start_with(&site, Fault::Mount(MountFault::Hanging)).await;
        put(&site, 0, 5..6).await;
        site.mounts(0).mend();
        until_verdict(&site, 0, HealthCode::Safe).await;
        until(&site, 0, |status| status.warnings.is_empty()).await;
    })
}

#[test]
fn removed_directories_are_created_again() {
    on_one_thread(async {
        let site = start(Shape::of(&[1])).await;
        for name in ["tmp", "chunks"] {
            let path = Path::new("/mnt/d1/kvfs").join(name);
            site.files(0)
                .rename(&path, &Path::new("/").join(name))
                .unwrap();
        }
        put_large(&site).await;
        site.cluster.cut(&[Server(0)]);
        site.cluster.boot(Server(0)).await.unwrap();
        let found = site.clients[0].send(Method::GET, b"large", "".into()).await;
        assert!(found.unwrap() == content(9, 2 << 20));
    })
}

#[test]
fn disk_that_refuses_large_chunks_has_failed() {
    on_one_thread(async {
        let site = start(Shape::of(&[3])).await;
        site.mounts(0)
            .fail(BAD.as_ref(), MountFault::LargestFile(1 << 20));
        put_large(&site).await;
        until_warning(&site, 0, WarningCode::DiskFailed).await;
        until(&site, 0, |status| {
            format!("{:?}", status.nodes).contains("/mnt/d2/kvfs/chunks")
        })
        .await;
        expect(&site, 0, "kvfs status --verbose", 0, "/mnt/d2/kvfs/chunks").await;
        site.mounts(0).mend();
        until_verdict(&site, 0, HealthCode::Safe).await;
    })
}

async fn put_large(site: &Site) {
    let put = site.clients[0].send(Method::PUT, b"large", content(9, 2 << 20).into());
    put.await.unwrap();
}

/// Starts the first server with a bad disk. Returns where the contents of that disk are.
async fn start_with(site: &Site, fault: Fault) -> PathBuf {
    let mut place = PathBuf::from(BAD);
    match fault {
        Fault::Mount(fault) => site.mounts(0).fail(&place, fault),
        Fault::Empty => place = site.exchange_for_used_disk(0, &place),
        Fault::NotMounted => {
            site.files(0).unmount(&place);
            place = site.take_away(0, &place);
        }
    }
    site.switch_on(0);
    pass(25 * SECOND).await;
    place
}

fn mount_again(site: &Site, away: &Path) {
    site.bring_back(0, away);
    site.files(0).mount(BAD.as_ref(), None);
    site.switch_on(0);
}

#[test]
fn recovery_asks_the_disks_of_a_server_that_starts_meanwhile() {
    on_one_thread(async {
        let site = start(Shape::of(&[2, 2, 2])).await;
        lose_data_dirs(&site).await;
        site.switch_on(1);
        site.switch_on(2);
        pass(10 * SECOND).await;
        // This hanging disk delays the recovery while it inspects the disks of all servers.
        site.mounts(1).fail("/mnt/d2".as_ref(), MountFault::Hanging);
        let late_start = async {
            pass(8 * SECOND).await;
            site.switch_on(0);
        };
        tokio::join!(
            expect(
                &site,
                2,
                "kvfs cluster recover --dry-run --force",
                0,
                "on 5 disks"
            ),
            late_start
        );
    })
}
