//! The commands in the status work as they are printed.

use api::servers::LocalStatus;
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
        until_verdict(&site, 0, VerdictCode::Safe).await;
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
        expect(&site, 0, "kvfs status --check", 0, "any disk may fail").await;

        let dead = site.machines.get_mut(&0).unwrap().disks.remove(0);
        site.take_away(0, &dead);
        site.switch_on(0);
        until_warning(&site, 0, WarningCode::DiskFailed).await;
        expect(&site, 0, "kvfs status", 0, "Puts fail: 2 disks are needed").await;
        site.clients[0]
            .probe("/minio/health/cluster/read")
            .await
            .unwrap();

        expect(&site, 0, "kvfs node lose 1.server1.kvfs:9002", 0, "").await;
        pass(SECOND).await;
        put(&site, 0, 5..6).await;

        follow(&site, 0, WarningCode::DiskFailed).await;
        let status = until_verdict(&site, 0, VerdictCode::Unprotected).await;
        assert_eq!(status.verdict.unwrap().copies, Some(1));
        expect(&site, 0, "kvfs status --check", 10, "unprotected").await;
        expect(&site, 0, "kvfs status --check --accept unprotected", 0, "").await;
        read(&site, 0, 0..6).await;
    })
}

#[test]
fn two_servers_shrink_to_one_disk() {
    on_one_thread(async {
        let site = start(Shape::of(&[2, 2])).await;
        site.wipe(1);
        follow(&site, 0, WarningCode::ServerDown).await;
        until_verdict(&site, 0, VerdictCode::Safe).await;

        expect(
            &site,
            0,
            "kvfs cluster remove server1 --disk /mnt/d9",
            3,
            "only server1:/mnt/d1",
        )
        .await;
        expect(
            &site,
            0,
            "kvfs cluster remove server1 --disk /mnt/d1/",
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
        expect(&site, 0, "kvfs cluster remove server1 --disk 3", 0, "").await;
        for path in ["/mnt/d3", "/mnt/d1"] {
            site.take_away(0, path.as_ref());
            site.files(0).mount(path.as_ref(), Some(10 << 40));
            site.switch_on(0);
            follow(&site, 0, WarningCode::DiskUnused).await;
            until_verdict(&site, 0, VerdictCode::Safe).await;
        }
        until(&site, 0, |it| {
            it.nodes.iter().map(|it| it.weight).eq([10240, 1024, 10240])
        })
        .await;
    })
}

#[test]
fn replace_refuses_unmounted_disks_and_the_loss_of_last_copies() {
    on_one_thread(async {
        let site = start(Shape::of(&[3])).await;
        let disks = &site.machines[&0].disks;
        let away: Vec<_> = disks.iter().map(|it| site.take_away(0, it)).collect();
        disks[1..].iter().for_each(|it| site.files(0).unmount(it));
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
        disks.iter().for_each(|it| site.files(0).mount(it, None));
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
        until_verdict(&site, 0, VerdictCode::Safe).await;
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
        site.cluster.kill(Server(2));
        site.files(2).restore(&image);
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

/// Runs the next step of a server without a leader.
async fn recover(site: &Site, server: usize) {
    pass(5 * SECOND).await;
    let local: LocalStatus = site.run(server, "kvfs status --json").await.json().unwrap();
    let command = local.verdict.unwrap().next.unwrap().command.unwrap();
    expect(site, server, &command, 0, "recovered").await;
}
