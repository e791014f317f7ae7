//! Tries what the store says is impossible on full disks, and compares the result.

use admin_api::endpoints::START_REWRITE;
use admin_api::endpoints::requests::WhichBucket;
use sim::cluster::on_one_thread;
use sim::mounts::MountFault;
use sim::random::Random;
use simtest::site::RESERVE_BYTES;

use super::*;
use crate::support::seeds;

#[test]
fn puts_work_while_one_of_three_wide_servers_is_full() {
    assert!(compare_puts(&[6, 6, 6], &[0, 0, 6]));
}

#[test]
fn puts_fail_while_two_of_three_servers_are_full() {
    assert!(!compare_puts(&[2, 2, 2], &[0, 2, 2]));
}

#[test]
fn full_store_can_rewrite_its_copies_as_stripes() {
    assert!(compare_rewrite(&[5; 6]));
}

#[test]
#[ignore = "soak test"]
fn predictions_of_puts_hold_on_drawn_layouts_soak() {
    for seed in seeds(40) {
        let random = &mut Random::new(seed);
        let disks = Vec::from_iter((0..=random.below(4)).map(|_| 1 + random.below(7) as usize));
        let full = Vec::from_iter(disks.iter().map(|all| *random.pick(&[0, all - 1, *all])));
        compare_puts(disks.leak(), &full);
    }
}

#[test]
#[ignore = "soak test"]
fn predictions_of_rewrites_hold_on_drawn_layouts_soak() {
    for seed in seeds(12) {
        let random = &mut Random::new(seed);
        compare_rewrite(&Vec::from_iter(
            (0..6 + random.below(3)).map(|_| 4 + random.below(5)),
        ));
    }
}

/// Fills the first `full` disks of each server, and returns whether puts of both sizes work.
fn compare_puts(disks: &'static [usize], full: &[usize]) -> bool {
    println!("of {disks:?} disks, {full:?} are full");
    on_one_thread(async {
        let site = start(Shape::of(disks)).await;
        for (nth, machine) in &site.machines {
            for disk in &machine.disks[..full[*nth]] {
                site.mounts(*nth)
                    .fail(disk, MountFault::Full(RESERVE_BYTES));
            }
        }
        pass(5 * SECOND).await;
        let failure_forecast = site.check(0, &[]).await.unwrap().failure_forecast;
        let status = site.run(0, "kvfs status").await.text;

        let small = site.clients[0].send(Method::PUT, b"small", body(9).into());
        let works = small.await.is_ok() && put_large(&site, 0).await;
        assert_eq!(failure_forecast.can_write, works, "{status}");
        assert_eq!(status.contains("cannot write"), !works, "{status}");
        works
    })
}

/// Fills one server with copies until it refuses a put, and returns whether they become stripes.
fn compare_rewrite(disks_mib: &[u64]) -> bool {
    println!("the disks have {disks_mib:?} MiB");
    on_one_thread(async {
        let site = start(Shape::of(vec![disks_mib.len()].leak())).await;
        store_chunks_as_files(&site).await;
        expect(&site, 0, "kvfs cluster redundancy copies", 0, "").await;
        for (disk, mib) in site.machines[&0].disks.iter().zip(disks_mib) {
            site.mounts(0)
                .fail(disk, MountFault::Small(RESERVE_BYTES + (mib << 20)));
        }
        pass(3 * SECOND).await;
        let mut count = 0;
        while put_large(&site, count).await {
            count += 1;
        }
        expect(&site, 0, "kvfs cluster redundancy auto", 0, "").await;
        pass(3 * SECOND).await;

        let rewrite = site.run(0, "kvfs bucket rewrite --all --wait").await;
        let is_refused = rewrite.code == 4;
        if is_refused {
            let which = WhichBucket {
                bucket: "data".into(),
            };
            site.clients[0]
                .admin()
                .query(&START_REWRITE, &which)
                .await
                .unwrap();
            pass(300 * SECOND).await;
        }
        let progress = site.run(0, "kvfs bucket rewrite data --status").await.text;
        let works = progress.contains(&format!(" {count} rewritten"));
        assert_eq!(
            works, !is_refused,
            "{count} objects: {rewrite:?}\n{progress}"
        );
        read_large(&site, 0, 0..count).await;
        works
    })
}
