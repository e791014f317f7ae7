//! Rewrites of buckets on full disks, and the garbage that they leave.

use api::disk::Disk;
use sim::cluster::on_one_thread;

use super::*;

const REWRITE: &str = "kvfs bucket rewrite data --wait";

#[test]
fn rewrite_waits_for_the_room_that_it_frees() {
    on_one_thread(async {
        let site = start(Shape::of(&[6])).await;
        for nth in 10..50 {
            let key = nth.to_string();
            let bytes = content(nth, 300 << 10);
            site.clients[0]
                .send(Method::PUT, key.as_bytes(), bytes.into())
                .await
                .unwrap();
        }

        // The stripes need 18 MiB.
        let space = site.files(0).space("/mnt/d1".as_ref()).unwrap();
        let size = space.total - space.free + (6 << 20);
        for disk in &site.machines[&0].disks {
            site.files(0).mount(disk, Some(size));
        }
        pass(3 * SECOND).await;

        expect(&site, 0, "kvfs bucket redundancy data --ec 4+2", 0, "").await;
        expect(&site, 0, REWRITE, 0, "41 rewritten").await;
        read(&site, 0, 0..5).await;
    })
}

#[test]
fn rewrite_does_not_exchange_copies_for_five_shards() {
    on_one_thread(async {
        let site = start(Shape::of(&[2, 2, 2])).await;
        site.files(2).mount("/mnt/d2".as_ref(), Some(1));
        expect(&site, 0, "kvfs bucket redundancy data --ec 4+2", 0, "").await;
        pass(3 * SECOND).await;
        expect(&site, 0, "kvfs bucket rewrite data", 0, "").await;
        pass(10 * SECOND).await;
        expect(&site, 0, "kvfs cluster check --without server2", 0, "").await;
        expect(&site, 0, "kvfs bucket rewrite data --status", 0, "waits").await;

        site.files(2).mount("/mnt/d2".as_ref(), None);
        expect(&site, 0, REWRITE, 0, "").await;
    })
}

#[test]
fn only_stripes_in_use_block_a_removal() {
    on_one_thread(async {
        let site = start(Shape {
            scheme: Some("4+2"),
            ..Shape::of(&[2, 2, 2])
        })
        .await;
        let remove = "kvfs cluster remove server3";
        let refused = site.run(0, remove).await;
        assert!(
            refused.error.contains("stripes have 6 shards"),
            "{refused:?}"
        );

        expect(&site, 0, "kvfs bucket redundancy data --copies 3", 0, "").await;
        expect(&site, 0, REWRITE, 0, "").await;
        expect(&site, 0, remove, 0, "removed").await;
        read(&site, 0, 0..5).await;
    })
}
