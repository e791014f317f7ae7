//! A store with the default settings chooses its erasure code.

use domain::policy::Redundancy;
use domain::redundancy::COPIED_BYTES;
use sim::cluster::on_one_thread;
use sim::mounts::MountFault;
use simtest::operator::Task;
use simtest::run_seed::run_growth;

use super::*;
use crate::support::seeds;

const SHOW: &str = "kvfs cluster redundancy";
const CODED: &str = "auto: new objects get 4+2";
const SIX_DISKS: [Shape; 2] = [Shape::of(&[6]), Shape::of(&[2, 2, 2])];

/// The shortest object that gets a stripe.
const LARGE: usize = COPIED_BYTES as usize + 1;

#[test]
fn large_objects_take_one_and_a_half_times_their_size() {
    for shape in SIX_DISKS {
        on_one_thread(async {
            let site = start(shape).await;
            expect(&site, 0, SHOW, 0, CODED).await;
            assert_eq!(stored_tenths(&site, 10, LARGE).await, 15);
            assert_eq!(stored_tenths(&site, 11, LARGE - 1).await, 30);
        })
    }
}

#[test]
fn any_server_may_stop_right_after_a_put() {
    on_one_thread(async {
        let site = start(SIX_DISKS[1]).await;
        for nth in 0..3 {
            let other = (nth + 1) % 3;
            let number = 10 + 2 * nth as u64;
            put_sized(&site, other, number, LARGE).await;
            site.cluster.kill(Server(nth));
            pass(10 * SECOND).await;

            put_sized(&site, other, number + 1, LARGE).await;
            read_large(&site, other, 10..number + 2).await;
            expect(&site, other, SHOW, 0, CODED).await;
            site.switch_on(nth);
            site.clients[nth].until_serving().await.unwrap();
            until_verdict(&site, other, HealthCode::Safe).await;
        }
    })
}

#[test]
fn two_disks_may_fail() {
    fail_two_disks(SIX_DISKS[0], [0, 1]);
    fail_two_disks(SIX_DISKS[1], [1, 4]);
}

#[test]
#[ignore = "soak test"]
fn two_disks_may_fail_soak() {
    for shape in SIX_DISKS {
        for second in 1..6 {
            (0..second).for_each(|first| fail_two_disks(shape, [first, second]));
        }
    }
}

#[test]
fn existing_store_keeps_copies_until_it_is_told() {
    on_one_thread(async {
        // With a scheme in its settings, a new store records nothing.
        let site = start(Shape {
            scheme: Some("2+1"),
            ..SIX_DISKS[0]
        })
        .await;
        expect(&site, 0, SHOW, 0, "override").await;
        site.cluster.configure(Server(0), |config| {
            config.objects.as_mut().unwrap().keep = Redundancy::AsConfigured;
        });
        site.restart(0).await;
        site.clients[0].until_serving().await.unwrap();
        pass(10 * SECOND).await;
        assert_eq!(stored_tenths(&site, 10, LARGE).await, 30);

        expect(&site, 0, "kvfs cluster redundancy auto", 0, CODED).await;
        assert_eq!(stored_tenths(&site, 11, LARGE).await, 15);
        expect(&site, 0, "kvfs bucket redundancy data -W 3", 0, "").await;
        pass(SECOND).await;
        assert_eq!(stored_tenths(&site, 12, LARGE).await, 30);
    })
}

#[test]
fn backups_of_the_metadata_get_as_many_copies_as_small_objects() {
    on_one_thread(async {
        let site = start(Shape::of(&[8])).await;
        for (setting, copies) in [("auto", 3), ("EC:4", 5)] {
            expect(&site, 0, &format!("{SHOW} {setting}"), 0, setting).await;
            let has_copies = |found: Vec<usize>| found.iter().min() == Some(&copies);
            until(&site, 0, |_| has_copies(copies_of_backups(&site))).await;
        }
    })
}

/// Returns for each listed backup the number of copies of its first segment.
fn copies_of_backups(site: &Site) -> Vec<usize> {
    let handle = site.cluster.handle(Server(0)).unwrap();
    let tables = handle.group().unwrap().stale_read().unwrap();
    let copies = |body| {
        let segments = meta::backups::chunks(&tables, body, 0..1).unwrap();
        let row = meta::query::chunk(&tables, domain::ClassId::default(), &segments[0].id);
        usize::from(row.unwrap().unwrap().copies)
    };
    let listed = meta::backups::list(&tables).unwrap();
    listed.iter().map(|backup| copies(backup.body)).collect()
}

#[test]
fn choice_survives_a_recovery() {
    for (setting, tenths) in [("auto", 15), ("EC:3", 20), ("copies", 30)] {
        on_one_thread(async {
            let site = start(SIX_DISKS[0]).await;
            expect(&site, 0, &format!("{SHOW} {setting}"), 0, setting).await;
            put_sized(&site, 0, 10, LARGE).await;
            lose_data_dirs(&site).await;
            site.switch_all_on();
            pass(15 * SECOND).await;
            expect(&site, 0, "kvfs cluster recover", 0, "").await;
            site.clients[0].until_serving().await.unwrap();
            pass(10 * SECOND).await;

            assert_eq!(stored_tenths(&site, 11, LARGE).await, tenths);
            read_large(&site, 0, 10..12).await;
        })
    }
}

#[test]
fn operator_grows_and_shrinks_a_store() {
    let layouts = [vec![8], vec![8; 3], vec![8; 2], vec![6], vec![5]];
    let summary = run_growth(1, &layouts, &[Task::ReplaceDisk]);
    let summary = summary.unwrap_or_else(|finding| panic!("{finding}"));
    assert!(summary.counts.faults > 0, "{summary:?}");
}

/// Goes from 1 to 24 disks and back, one at a time: server by server, or in turns.
#[test]
#[ignore = "soak test"]
fn operator_grows_and_shrinks_a_store_soak() {
    let faults = [
        Task::ReplaceDisk,
        Task::LoseDataDirectory,
        Task::Unmount,
        Task::LoseMetadata,
    ];
    for seed in seeds(4) {
        let layout = |disks: usize| {
            let mut servers = vec![0; 3];
            for disk in 0..disks {
                servers[if seed % 2 == 1 { disk / 8 } else { disk % 3 }] += 1;
            }
            servers.retain(|count| *count > 0);
            servers
        };
        let layouts: Vec<Vec<usize>> = (2..=24).chain((1..24).rev()).map(layout).collect();
        run_growth(seed, &layouts, &faults).unwrap_or_else(|finding| panic!("{finding}"));
    }
}

fn fail_two_disks(shape: Shape, disks: [usize; 2]) {
    on_one_thread(async {
        let site = start(shape).await;
        assert_eq!(stored_tenths(&site, 10, LARGE).await, 15);
        for disk in disks {
            let server = disk / shape.disks[0];
            let path = &site.machines[&server].disks[disk % shape.disks[0]];
            site.mounts(server).fail(path, MountFault::Dead);
        }
        pass(15 * SECOND).await;

        put(&site, 0, 5..6).await;
        put_sized(&site, 0, 11, LARGE).await;
        read(&site, 0, 0..6).await;
        read_large(&site, 0, 10..12).await;
    })
}

/// Puts an object, and returns the space that it takes on the disks, in tenths of its length.
async fn stored_tenths(site: &Site, number: u64, length: usize) -> u64 {
    let stored = async || {
        let nodes = site.status(0).await.unwrap().nodes;
        nodes.iter().map(|node| node.copy_bytes).sum::<u64>()
    };
    let before = stored().await;
    put_sized(site, 0, number, length).await;
    pass(3 * SECOND).await;
    // Backups of the metadata come and go meanwhile, so this rounds.
    let length = length as u64;
    ((stored().await - before) * 10 + length / 2) / length
}

async fn put_sized(site: &Site, server: usize, number: u64, length: usize) {
    let key = number.to_string();
    let bytes = content(number, length);
    site.clients[server]
        .send(Method::PUT, key.as_bytes(), bytes.into())
        .await
        .unwrap();
}

async fn read_large(site: &Site, server: usize, numbers: Range<u64>) {
    for number in numbers {
        let key = number.to_string();
        let found = site.clients[server]
            .send(Method::GET, key.as_bytes(), "".into())
            .await;
        assert!(
            found.unwrap() == content(number, LARGE),
            "object {number} has other bytes"
        );
    }
}
