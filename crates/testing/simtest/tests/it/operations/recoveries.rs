//! A recovery can be repeated after a power failure or a full disk in any of its phases.

use domain::level::LEVEL;
use platform::Disk;
use sim::cluster::on_one_thread;

use super::*;

const RECOVER: &str = "kvfs cluster recover";

#[test]
fn recovery_survives_a_power_failure() {
    cut_the_power(8);
}

#[test]
#[ignore = "soak test"]
fn recovery_survives_a_power_failure_soak() {
    cut_the_power(150);
}

#[test]
fn recovery_without_room_changes_nothing() {
    on_one_thread(async {
        let site = without_metadata().await;
        let files = site.files(0);
        let space = files.space("/".as_ref()).unwrap();
        let leave = |free: u64| files.set_capacity(space.total - space.free + free);
        leave(100);
        expect(&site, 0, RECOVER, 1, "a restore needs about").await;

        // Each attempt has more free space, and so gets further before the disk is full.
        for free in (1..100).map(|steps| steps << 16) {
            leave(free);
            let output = site.run(0, RECOVER).await;
            if !output.error.contains("nothing was changed") {
                assert!(free > 1 << 16, "{output:?}");
                break;
            }
        }
        files.set_capacity(space.total);
        repeat(&site).await;
    })
}

#[test]
fn server_of_the_previous_release_votes_after_a_recovery() {
    on_one_thread(async {
        let mut site = Site::start(1, Shape::of(&[])).await.unwrap();
        let set_level = |site: &Site, nth: usize, level: u32| {
            site.cluster.configure(Server(nth), |config| {
                let group = &mut config.coordinator.as_mut().unwrap().group;
                group.level = level;
                group.minimum_level = LEVEL - 1;
            });
        };
        for nth in 0..3 {
            site.machines
                .insert(nth, simtest::site::Machine::new(1, None));
            set_level(&site, nth, LEVEL - 1);
        }
        site.switch_all_on();
        until_verdict(&site, 0, HealthCode::Safe).await;
        put(&site, 0, 0..5).await;
        pass(10 * SECOND).await;

        lose_data_dirs(&site).await;
        set_level(&site, 0, LEVEL);
        set_level(&site, 1, LEVEL);
        site.switch_all_on();
        pass(15 * SECOND).await;
        expect(&site, 0, RECOVER, 0, "5 objects").await;

        until(&site, 0, |status| {
            with_role(status, ServerRole::Voter).len() == 2
        })
        .await;
        read(&site, 2, 0..5).await;
    })
}

/// Cuts the power at this many moments, which are spread over the writes of a recovery.
fn cut_the_power(moments: u64) {
    let changes = on_one_thread(async {
        let site = without_metadata().await;
        let before = site.files(0).counters().changes;
        expect(&site, 0, RECOVER, 0, "5 objects").await;
        site.files(0).counters().changes - before
    });
    for moment in 0..moments {
        on_one_thread(async {
            let site = without_metadata().await;
            site.cluster
                .power()
                .cut_at_change(&[Server(0)], 3 + changes * moment / (moments + 1));
            site.run(0, RECOVER).await;
            assert!(site.files(0).is_down(), "moment {moment}");
            repeat(&site).await;
        })
    }
}

async fn without_metadata() -> Site {
    let site = start(Shape::of(&[3])).await;
    lose_data_dirs(&site).await;
    site.switch_on(0);
    pass(5 * SECOND).await;
    site
}

async fn repeat(site: &Site) {
    site.cluster.kill(Server(0));
    site.switch_on(0);
    pass(15 * SECOND).await;
    expect(site, 0, RECOVER, 0, "recover").await;
    site.clients[0].until_serving().await.unwrap();
    read(site, 0, 0..5).await;
}
