//! Each recovery starts a new generation of a store's metadata. Here two generations meet: after a
//! drill, in which the operator practises a recovery on a copy of a server, and after a real
//! recovery.

use sim::cluster::on_one_thread;

use super::*;

/// The machine of the drill.
const COPY: usize = 5;

#[test]
fn store_refuses_a_copy_for_good() {
    on_one_thread(async {
        let site = drill().await;
        site.cluster.network().mend();
        for nth in 10..40 {
            pass(SECOND / 2).await;
            put(&site, nth as usize % 3, nth..nth + 1).await;
        }
        until_printed(&site, 0, "a copy of this store").await;

        // Restart the servers one by one. At first, neither a majority nor the copied disk is
        // available to prove again that the other generation is a copy.
        site.cluster.cut(&[0, 1, 2].map(Server));
        site.switch_on(0);
        pass(20 * SECOND).await;
        site.switch_on(1);
        pass(20 * SECOND).await;
        read(&site, 0, 0..40).await;

        site.switch_on(2);
        site.clients[2].until_serving().await.unwrap();
        expect(&site, 0, "kvfs cluster recover", 0, "nothing to recover").await;
        read(&site, 2, 0..40).await;
        read(&site, COPY, 0..5).await;
    })
}

#[test]
fn store_waits_beside_a_copy_until_the_copied_disk_returns() {
    on_one_thread(async {
        let site = drill().await;
        site.cluster.kill(Server(2));
        site.cluster.network().mend();
        until_printed(&site, 0, "kvfs cluster choose").await;
        site.wipe(COPY);

        site.switch_on(2);
        until_verdict(&site, 0, HealthCode::Safe).await;
        site.clients[0].until_serving().await.unwrap();
        read(&site, 0, 0..10).await;
    })
}

#[test]
fn idle_store_does_not_join_a_copy_while_the_copied_server_restarts() {
    on_one_thread(async {
        let site = idle_drill().await;
        site.clients[COPY].until_serving().await.unwrap();
        site.clients[COPY]
            .send(Method::DELETE, b"1", "".into())
            .await
            .unwrap();
        site.cluster.kill(Server(2));
        pass(10 * SECOND).await;
        site.cluster.network().mend();
        pass(20 * SECOND).await;

        site.switch_on(2);
        until_printed(&site, 0, "a copy of this store").await;
        site.clients[0].until_serving().await.unwrap();
        read(&site, 0, 0..5).await;
    })
}

#[test]
fn recovered_store_does_not_join_a_later_recovery_of_older_disks() {
    on_one_thread(async {
        let site = start(Shape::of(&[2, 2])).await;
        pass(15 * SECOND).await;
        site.cluster.kill(Server(0));
        pass(15 * SECOND).await;
        expect(
            &site,
            1,
            "kvfs cluster recover --lost server1",
            0,
            "recovered;",
        )
        .await;
        site.clients[1].until_serving().await.unwrap();
        put(&site, 1, 5..6).await;

        site.cluster.kill(Server(1));
        site.start_copy(0, COPY, false);
        pass(15 * SECOND).await;
        expect(
            &site,
            COPY,
            "kvfs cluster recover --lost server2",
            0,
            "recovered;",
        )
        .await;
        site.cluster.network().mend();
        site.switch_on(1);

        let printed = until_printed(&site, 1, "kvfs cluster choose").await;
        let keep = printed
            .split('`')
            .find(|part| part.starts_with("kvfs cluster choose"));
        expect(&site, 1, keep.unwrap(), 0, "").await;
        pass(20 * SECOND).await;
        read(&site, 1, 0..6).await;
    })
}

#[test]
fn operator_keeps_the_recovered_store() {
    on_one_thread(async {
        let (site, commands) = sole_voter_goes_on().await;
        assert_eq!(commands[1], "kvfs cluster choose recovered");
        expect(&site, 1, &commands[1], 0, "").await;
        site.clients[0].until_serving().await.unwrap();
        expect(&site, 0, &commands[0], 4, "no responding server is waiting").await;
        read(&site, 0, 0..5).await;
        read(&site, 0, 20..21).await;
        until_verdict(&site, 1, HealthCode::Safe).await;
    })
}

#[test]
fn operator_keeps_the_old_store() {
    on_one_thread(async {
        let (site, commands) = sole_voter_goes_on().await;
        expect(
            &site,
            0,
            "kvfs cluster choose 77",
            4,
            "not seen generation 77",
        )
        .await;
        expect(&site, 0, &commands[0], 0, "").await;
        pass(20 * SECOND).await;
        read(&site, 0, 0..6).await;
        put(&site, 0, 6..7).await;
        read(&site, 1, 20..21).await;

        // The disks of the refused generation do not make the chosen one outdated.
        site.take_away(1, sim::configs::SERVER_DIR.as_ref());
        site.switch_on(1);
        pass(30 * SECOND).await;
        put(&site, 0, 7..8).await;
        until_printed(&site, 0, "first erase").await;
    })
}

#[test]
fn all_servers_follow_a_recovery_of_an_entry_under_load() {
    on_one_thread(async {
        let site = start(THREE).await;
        pass(15 * SECOND).await;
        let backups = site.clients[0]
            .admin()
            .fetch(&admin_api::endpoints::BACKUP_HISTORY)
            .await;
        let entry = backups.unwrap().on_nodes.unwrap().history[0].index;
        let line = format!("kvfs cluster recover --force --entry {entry}");
        let load = async {
            loop {
                pass(SECOND / 5).await;
                // The servers start again meanwhile.
                site.clients[1]
                    .send(Method::PUT, b"later", "x".into())
                    .await
                    .ok();
            }
        };
        tokio::select! {
            () = expect(&site, 0, &line, 0, "recovered;") => {}
            () = load => {}
        }
        for nth in 0..3 {
            site.clients[nth].until_serving().await.unwrap();
            let undone = site.clients[nth].send(Method::GET, b"4", "".into()).await;
            assert!(undone.unwrap_err().to_string().contains("NoSuchKey"));
        }
    })
}

#[test]
fn recovery_of_an_older_generation_works_with_a_clock_that_is_behind() {
    on_one_thread(async {
        let site = start(Shape::of(&[3])).await;
        let lose_metadata = async || {
            lose_data_dirs(&site).await;
            site.switch_on(0);
            pass(15 * SECOND).await;
        };
        pass(15 * SECOND).await;
        let backups = site.clients[0].admin();
        let backups = backups.fetch(&admin_api::endpoints::BACKUP_HISTORY).await;
        let entry = backups.unwrap().on_nodes.unwrap().history[0].index;
        lose_metadata().await;
        expect(&site, 0, "kvfs cluster recover", 0, "recovered;").await;
        site.clients[0].until_serving().await.unwrap();
        put(&site, 0, 5..6).await;
        pass(15 * SECOND).await;

        site.cluster.set_skew_ms(-3_600_000);
        lose_metadata().await;
        let line = format!("kvfs cluster recover --force --entry {entry}");
        expect(&site, 0, &line, 0, "recovered;").await;
        site.clients[0].until_serving().await.unwrap();
        put(&site, 0, 6..7).await;
        read(&site, 0, 6..7).await;
    })
}

/// After [`idle_drill`], the store gets the objects 5 to 9.
async fn drill() -> Site {
    let site = idle_drill().await;
    put(&site, 0, 5..10).await;
    site
}

/// Recovers a copy of the third disk without a network.
async fn idle_drill() -> Site {
    let site = start(THREE).await;
    pass(15 * SECOND).await;
    site.start_copy(2, COPY, false);
    pass(15 * SECOND).await;
    let line = "kvfs cluster recover --lost server1,server2";
    expect(&site, COPY, line, 0, "recovered;").await;
    site
}

/// Behind a partition, the only voter stores object 5, and the recovered server object 20. Returns
/// the commands that the status then offers.
async fn sole_voter_goes_on() -> (Site, Vec<String>) {
    let site = start(Shape::of(&[2, 2])).await;
    site.isolate(0);
    pass(15 * SECOND).await;
    expect(
        &site,
        1,
        "kvfs cluster recover --lost server1",
        0,
        "recovered;",
    )
    .await;
    site.clients[1].until_serving().await.unwrap();
    put(&site, 0, 5..6).await;
    put(&site, 1, 20..21).await;

    site.cluster.network().mend();
    for side in [0, 1] {
        until_printed(&site, side, "the original store on server1").await;
        until_printed(&site, side, "the recovered store on server2").await;
    }
    put(&site, 1, 21..22).await;

    // The old generation stays stopped without the new one, and after a restart.
    site.isolate(0);
    site.restart(0).await;
    let printed = until_printed(&site, 0, "kvfs cluster choose").await;
    pass(20 * SECOND).await;
    for method in [Method::PUT, Method::DELETE] {
        assert!(site.clients[0].send(method, b"1", "".into()).await.is_err());
    }
    site.cluster.network().mend();
    pass(10 * SECOND).await;

    let commands = printed
        .split('`')
        .filter(|part| part.starts_with("kvfs cluster choose"));
    (site, commands.map(String::from).collect())
}
