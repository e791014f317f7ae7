//! The commands that `kvfs status` advises work exactly as they are printed.

use admin_api::status::servers::LocalStatus;
use platform::Disk;
use sim::cluster::on_one_thread;
use sim::process_id::ProcessId::Server;

use super::*;

#[test]
fn printed_recovery_brings_back_a_lost_majority() {
    on_one_thread(async {
        let site = start(THREE).await;
        site.wipe(0);
        site.wipe(1);
        site.switch_all_on();
        pass(10 * SECOND).await;
        expect(&site, 0, "kvfs status", 5, "server1 has lost its metadata").await;
        recover(&site, 0).await;
        site.clients[0].until_serving().await.unwrap();
        until_verdict(&site, 0, HealthCode::Safe).await;
        read(&site, 0, 0..5).await;
    })
}

#[test]
fn server_that_was_given_up_returns_no_old_object() {
    on_one_thread(async {
        let site = start(Shape::of(&[2, 2])).await;
        site.cluster.kill(Server(0));
        recover(&site, 1).await;
        site.clients[1].until_serving().await.unwrap();
        site.clients[1]
            .send(Method::PUT, b"1", "new".into())
            .await
            .unwrap();

        site.switch_on(0);
        for _ in 0..6000 {
            if let Ok(found) = site.clients[0].send(Method::GET, b"1", "".into()).await {
                return assert_eq!(found, "new");
            }
            pass(SECOND / 100).await;
        }
        panic!("it does not serve again");
    })
}

#[test]
fn two_disks_are_safe_and_can_become_one() {
    on_one_thread(async {
        let mut site = start(Shape::of(&[2])).await;
        expect(
            &site,
            0,
            "kvfs status --check",
            0,
            "survives the loss of any one disk",
        )
        .await;

        let dead = site.machines.get_mut(&0).unwrap().disks.remove(0);
        site.take_away(0, &dead);
        site.switch_on(0);
        until_warning(&site, 0, WarningCode::DiskFailed).await;
        expect(
            &site,
            0,
            "kvfs status",
            0,
            "cannot write: 2 disks are needed",
        )
        .await;
        site.clients[0]
            .probe("/minio/health/cluster/read")
            .await
            .unwrap();

        expect(&site, 0, "kvfs node lose 1.server1.kvfs:9002", 0, "").await;
        pass(SECOND).await;
        put(&site, 0, 5..6).await;

        follow(&site, 0, WarningCode::DiskFailed).await;
        let status = until_verdict(&site, 0, HealthCode::Unprotected).await;
        assert_eq!(status.verdict.unwrap().copies, Some(1));
        expect(&site, 0, "kvfs status --check", 10, "unprotected").await;
        expect(&site, 0, "kvfs status --check --accept unprotected", 0, "").await;
        read(&site, 0, 0..6).await;
    })
}

#[test]
fn one_disk_fails_the_check_with_and_without_objects() {
    on_one_thread(async {
        let site = Site::start(1, Shape::of(&[1])).await.unwrap();
        for objects in [0..0, 0..1] {
            put(&site, 0, objects).await;
            pass(30 * SECOND).await;
            for line in ["kvfs status --check", "kvfs repair check"] {
                let output = site.run(0, line).await;
                assert_eq!(output.code, 10, "{line}: {output:?}");
                assert!(output.error.contains("only one disk"), "{line}: {output:?}");
            }
            expect(&site, 0, "kvfs status --check --accept unprotected", 0, "").await;
        }
    })
}

#[test]
fn two_servers_shrink_to_one_disk() {
    on_one_thread(async {
        let site = start(Shape::of(&[2, 2])).await;
        site.wipe(1);
        pass(5 * SECOND).await;
        expect(
            &site,
            0,
            "kvfs cluster replace server2",
            5,
            "server2 does not respond",
        )
        .await;
        follow(&site, 0, WarningCode::ServerDown).await;
        until_verdict(&site, 0, HealthCode::Safe).await;

        expect(
            &site,
            0,
            "kvfs disk remove server1:/mnt/d9",
            3,
            "only server1:/mnt/d1",
        )
        .await;
        expect(
            &site,
            0,
            "kvfs disk remove server1:/mnt/d1/",
            0,
            "one disk is left",
        )
        .await;
        expect(&site, 0, "kvfs cluster remove server1", 4, "").await;
        put(&site, 0, 5..6).await;
        read(&site, 0, 0..6).await;
    })
}

#[test]
fn new_disk_is_used_with_its_own_size() {
    on_one_thread(async {
        let site = start(Shape::of(&[3])).await;
        expect(&site, 0, "kvfs disk remove server1:3", 0, "").await;
        for path in ["/mnt/d3", "/mnt/d1"] {
            site.exchange_for_used_disk(0, path.as_ref());
            site.files(0).mount(path.as_ref(), Some(10 << 40));
            site.switch_on(0);
            follow(&site, 0, WarningCode::DiskUnused).await;
            until_verdict(&site, 0, HealthCode::Safe).await;
        }
        until(&site, 0, |status| {
            status
                .nodes
                .iter()
                .map(|node| node.weight)
                .eq([10240, 1024, 10240])
        })
        .await;
    })
}

#[test]
fn replace_refuses_unmounted_disks_and_the_loss_of_last_copies() {
    on_one_thread(async {
        let site = start(Shape::of(&[3])).await;
        let disks = &site.machines[&0].disks;
        let away: Vec<_> = disks
            .iter()
            .map(|disk| site.exchange_for_used_disk(0, disk))
            .collect();
        disks[1..]
            .iter()
            .for_each(|disk| site.files(0).unmount(disk));
        site.switch_on(0);
        assert_eq!(
            until_warning(&site, 0, WarningCode::DiskUnused)
                .await
                .next
                .unwrap()
                .command,
            None
        );
        expect(
            &site,
            0,
            "kvfs cluster replace server1",
            4,
            "/mnt/d2 is no longer a mount point",
        )
        .await;

        site.cluster.kill(Server(0));
        disks
            .iter()
            .for_each(|disk| site.files(0).mount(disk, None));
        site.switch_on(0);
        until_warning(&site, 0, WarningCode::DiskUnused).await;
        expect(
            &site,
            0,
            "kvfs cluster replace server1",
            4,
            "the last copies",
        )
        .await;

        site.bring_back(0, &away[2]);
        site.switch_on(0);
        follow(&site, 0, WarningCode::DiskUnused).await;
        until_verdict(&site, 0, HealthCode::Safe).await;
        read(&site, 0, 0..5).await;
    })
}

#[test]
fn server_that_was_set_back_to_a_snapshot_needs_one_command() {
    on_one_thread(async {
        let site = start(THREE).await;
        let image = site.files(2).image();
        put(&site, 0, 5..10).await;
        pass(25 * SECOND).await;
        site.restore(2, &image);
        site.switch_on(2);
        pass(10 * SECOND).await;

        follow(&site, 0, WarningCode::DiskUnused).await;
        expect(
            &site,
            0,
            "kvfs cluster check --without server1 --wait 1m",
            0,
            "may stop",
        )
        .await;
        site.cluster.kill(Server(0));
        pass(3 * SECOND).await;
        read(&site, 2, 0..10).await;
    })
}

#[test]
fn advice_works_after_the_file_with_lost_changes_was_moved_away() {
    on_one_thread(async {
        // After 25 seconds, the disks of the first server prove the loss as well.
        for seconds in [0, 25] {
            let site = start(THREE).await;
            site.cluster.kill(Server(2));
            let image = site.files(1).image();
            put(&site, 0, 5..8).await;
            pass(seconds * SECOND).await;
            site.cluster.kill(Server(0));
            site.restore(1, &image);
            site.switch_on(1);
            site.switch_on(2);
            pass(10 * SECOND).await;
            site.switch_on(0);
            pass(15 * SECOND).await;

            let warning = until_warning(&site, 1, WarningCode::ChangesLost).await;
            let status = site.status(1).await.unwrap();
            assert_eq!(status.verdict.unwrap().next, warning.next);
            assert_eq!(status.outdated.is_some(), seconds > 0);
            assert_eq!(
                site.check(1, &[]).await.unwrap().failure_forecast.can_write,
                seconds == 0
            );

            // Moving the file away gives the changes up.
            let file = site
                .files(0)
                .files()
                .into_iter()
                .find(|path| path.ends_with(consensus::LOST_CHANGES_FILE));
            site.files(0).remove(&file.unwrap()).unwrap();
            follow_next(&site, 1).await;
            site.clients[0].until_serving().await.unwrap();
            put(&site, 0, 8..9).await;
            read(&site, 0, 0..5).await;
        }
    })
}

#[test]
fn interrupted_removal_is_the_next_step() {
    on_one_thread(async {
        let site = start(Shape::of(&[4])).await;
        expect(&site, 0, "kvfs node drain 2.server1.kvfs:9002", 0, "").await;
        follow_next(&site, 0).await;
        assert_eq!(site.status(0).await.unwrap().nodes.len(), 3);
    })
}

#[test]
fn no_removal_is_advised_that_would_wait_for_another_server() {
    on_one_thread(async {
        let site = start(Shape::of(&[1; 4])).await;
        let status = site.status(0).await.unwrap();
        let [leader, dead, off] = [ServerRole::Leader, ServerRole::Voter, ServerRole::None]
            .map(|role| with_role(&status, role)[0]);
        site.cluster.cut(&[Server(dead), Server(off)]);
        pass(simtest::site::REPAIR_AFTER + 10 * SECOND).await;
        assert_eq!(
            until_warning(&site, leader, WarningCode::ServerDown)
                .await
                .next
                .unwrap()
                .command,
            None
        );

        site.switch_on(off);
        follow_next(&site, leader).await;
        read(&site, off, 0..5).await;
    })
}

/// Runs the command of each next step, until the store is safe and has none.
async fn follow_next(site: &Site, server: usize) {
    let command = |status: &ClusterStatus| status.verdict.clone()?.next?.command;
    let is_safe = |status: &ClusterStatus| {
        status
            .verdict
            .as_ref()
            .is_some_and(|verdict| verdict.code == HealthCode::Safe && verdict.next.is_none())
    };
    for _ in 0..5 {
        pass(10 * SECOND).await;
        let Some(line) = command(
            &until(site, server, |status| {
                is_safe(status) || command(status).is_some()
            })
            .await,
        ) else {
            return;
        };
        expect(site, server, &line, 0, "").await;
    }
    panic!("the steps do not end");
}

/// Runs the recovery that the status of a server without a leader advises.
async fn recover(site: &Site, server: usize) {
    pass(5 * SECOND).await;
    let local: LocalStatus = site.run(server, "kvfs status --json").await.json().unwrap();
    let command = local.verdict.unwrap().next.unwrap().command.unwrap();
    expect(site, server, &command, 0, "recovered").await;
}

#[test]
fn server_in_two_failure_domains_gets_a_warning() {
    on_one_thread(async {
        let site = start(Shape::of(&[2, 1])).await;
        expect(
            &site,
            0,
            "kvfs node relabel server1:/mnt/d2 --domain shelf",
            0,
            "",
        )
        .await;
        follow(&site, 0, WarningCode::SharedHost).await;
        until(&site, 0, |status| status.warnings.is_empty()).await;
    })
}
