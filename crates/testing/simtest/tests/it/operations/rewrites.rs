//! `kvfs bucket rewrite`, which stores existing objects again with the bucket's current redundancy,
//! on full disks. Also tests the garbage that it leaves.

use admin_api::endpoints::START_REWRITE;
use admin_api::endpoints::requests::WhichBucket;
use client::s3::S3Path;
use http::HeaderMap;
use platform::disk::Disk;
use sim::cluster::on_one_thread;
use sim::mounts::{MountFault, used_bytes};
use simtest::site::RESERVE_BYTES;

use super::*;

const REWRITE: &str = "kvfs bucket rewrite data --wait";

/// A length that gets stripes only in a bucket with a scheme of its own.
const LARGE: usize = 400 << 10;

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
        expect(&site, 0, REWRITE, 4, "lack room").await;
        let which = WhichBucket {
            bucket: "data".into(),
        };
        site.clients[0]
            .admin()
            .query(&START_REWRITE, &which)
            .await
            .unwrap();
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

#[test]
fn rewrite_of_all_buckets_survives_restarts_at_90_percent() {
    on_one_thread(async {
        let site = start(Shape::of(&[2, 2, 2])).await;
        send(&site, Method::PUT, "other/", Vec::new()).await;
        let path = |nth: u64| format!("{}/{nth}", if nth < 70 { "data" } else { "other" });
        set_redundancy(&site, "--copies 3").await;
        for nth in 10..130 {
            send(&site, Method::PUT, &path(nth), content(nth, 160 << 10)).await;
        }
        let before = used(&site);
        fill_to(&site, 90);

        set_redundancy(&site, "--ec 4+2").await;
        expect(&site, 0, "kvfs bucket rewrite --all", 0, "all buckets").await;
        pass(3 * SECOND).await;
        expect(&site, 0, "kvfs bucket rewrite --all --status", 0, "runs").await;
        let restarts = async {
            pass(SECOND).await;
            site.cluster.power_cut();
            site.switch_all_on();
            pass(80 * SECOND).await;
            site.restart(1).await;
        };
        let wait = "kvfs bucket rewrite --all --status --wait";
        tokio::join!(expect(&site, 0, wait, 0, "is done; 125 of 125"), restarts);

        expect(
            &site,
            0,
            "kvfs bucket rewrite --all --wait",
            0,
            " 0 rewritten",
        )
        .await;
        site.run(0, "kvfs gc --apply").await;
        until(&site, 0, |_| used(&site) < before / 10 * 7).await;
        for nth in 10..130 {
            let found = send(&site, Method::GET, &path(nth), Vec::new()).await;
            assert!(found == content(nth, 160 << 10), "object {nth}");
        }
    })
}

#[test]
fn doctor_predicts_a_rewrite_and_copies_stay_shared() {
    on_one_thread(async {
        let site = start(Shape::of(&[6])).await;
        send(&site, Method::PUT, "other/", Vec::new()).await;
        set_redundancy(&site, "--copies 3").await;
        send(&site, Method::PUT, "data/large", content(9, 7 << 20)).await;
        let copy = S3Path {
            bucket: "other",
            key: b"copy",
            query: &[],
        };
        let mut headers = HeaderMap::new();
        headers.insert("x-amz-copy-source", "/data/large".parse().unwrap());
        site.clients[0]
            .s3()
            .send_request(Method::PUT, copy, headers, "")
            .await
            .unwrap();
        let advises = async || site.run(0, "kvfs doctor").await.text.contains("would free");
        assert!(!advises().await);

        set_redundancy(&site, "--ec 4+2").await;
        expect(&site, 0, "kvfs doctor", 0, "would free about 10.").await;
        let before = used(&site);
        expect(
            &site,
            0,
            "kvfs bucket rewrite --all --wait",
            0,
            "3 rewritten",
        )
        .await;
        expect(&site, 0, "kvfs gc --apply", 0, "").await;
        until(&site, 0, |_| used(&site) + (9 << 20) < before).await;
        assert!(!advises().await);
    })
}

#[test]
fn forks_and_copies_need_no_double_room_at_95_percent() {
    on_one_thread(async {
        let site = start(Shape::of(&[6])).await;
        put_large(&site, 10..70).await;
        for nth in 10..70 {
            let key = format!("copy-{}", 99 - nth);
            let copy = S3Path {
                bucket: "data",
                key: key.as_bytes(),
                query: &[],
            };
            let mut headers = HeaderMap::new();
            headers.insert("x-amz-copy-source", format!("/data/{nth}").parse().unwrap());
            site.clients[0]
                .s3()
                .send_request(Method::PUT, copy, headers, "")
                .await
                .unwrap();
        }
        expect(&site, 0, "kvfs bucket fork data other", 0, "").await;
        fill_to(&site, 95);
        set_redundancy(&site, "--ec 4+2").await;

        expect(&site, 0, REWRITE, 4, "rewrite --all").await;
        expect(&site, 0, "kvfs bucket compression data on", 0, "").await;
        let compress = "kvfs bucket rewrite data --compress";
        expect(&site, 0, compress, 4, "rewrite --all --compress").await;
        expect(&site, 0, "kvfs doctor", 0, "would free").await;
        expect(&site, 0, "kvfs bucket rewrite --all", 0, "").await;
        pass(3 * SECOND).await;
        let early = site.run(0, "kvfs bucket rewrite data --status").await.text;
        assert!(
            early.contains("runs") && !early.contains(" 0 rewritten"),
            "{early}"
        );

        let wait = "kvfs bucket rewrite --all --status --wait";
        expect(
            &site,
            0,
            wait,
            0,
            "250 of 250 objects checked, 242 rewritten",
        )
        .await;
        for nth in 10..70 {
            let found = send(&site, Method::GET, &format!("other/{nth}"), Vec::new()).await;
            assert!(found == content(nth, LARGE), "object {nth}");
        }
    })
}

#[test]
fn rewrite_that_cannot_fit_is_refused() {
    on_one_thread(async {
        let site = start(Shape::of(&[6])).await;
        send(&site, Method::PUT, "other/", Vec::new()).await;
        set_redundancy(&site, "--ec 4+2").await;
        put_large(&site, 10..40).await;
        fill_to(&site, 60);
        site.mounts(0).fail("/mnt/d6".as_ref(), MountFault::Dead);
        until_warning(&site, 0, WarningCode::DiskFailed).await;

        set_redundancy(&site, "--copies 3").await;
        expect(&site, 0, REWRITE, 4, "lack room for about").await;
        expect(
            &site,
            0,
            "kvfs bucket rewrite data --status",
            0,
            "no rewrite",
        )
        .await;
        set_redundancy(&site, "--ec 3+2").await;
        expect(&site, 0, REWRITE, 0, "31 rewritten").await;
    })
}

#[test]
fn doctor_advises_no_rewrite_for_the_copies_of_a_fallback() {
    on_one_thread(async {
        let site = start(Shape::of(&[6])).await;
        expect(&site, 0, "kvfs repair pause", 0, "").await;
        for disk in ["/mnt/d5", "/mnt/d6"] {
            site.mounts(0)
                .fail(disk.as_ref(), MountFault::Full(RESERVE_BYTES));
        }
        pass(3 * SECOND).await;
        send(&site, Method::PUT, "data/large", content(9, 8 << 20)).await;
        site.mounts(0).mend();
        pass(5 * SECOND).await;
        until(&site, 0, |status| status.data.unconverted > 0).await;
        let text = site.run(0, "kvfs doctor").await.text;
        assert!(!text.contains("would free"), "{text}");
    })
}

#[test]
fn refused_removal_names_an_unfinished_upload() {
    on_one_thread(async {
        let site = start(Shape::of(&[6])).await;
        let call = async |method, query: &[(&str, &str)], body: Vec<u8>| {
            let path = S3Path {
                bucket: "data",
                key: b"left",
                query,
            };
            let sent = site.clients[0]
                .s3()
                .send_request(method, path, HeaderMap::new(), body);
            String::from_utf8(sent.await.unwrap().1.to_vec()).unwrap()
        };
        let begun = call(Method::POST, &[("uploads", "")], Vec::new()).await;
        let id = begun
            .split("UploadId>")
            .nth(1)
            .unwrap()
            .trim_end_matches("</");
        call(
            Method::PUT,
            &[("partNumber", "1"), ("uploadId", id)],
            content(9, 2 << 20),
        )
        .await;

        let remove = "kvfs disk remove server1:6";
        expect(&site, 0, remove, 4, "data/left (4+2)").await;
        call(Method::DELETE, &[("uploadId", id)], Vec::new()).await;
        expect(&site, 0, remove, 0, "removed").await;
    })
}

async fn put_large(site: &Site, numbers: Range<u64>) {
    for nth in numbers {
        send(
            site,
            Method::PUT,
            &format!("data/{nth}"),
            content(nth, LARGE),
        )
        .await;
    }
}

/// Shrinks each disk until its files take this part of the space above its reserve.
pub(super) fn fill_to(site: &Site, percent: u64) {
    for (nth, machine) in &site.machines {
        for disk in &machine.disks {
            let size = used_bytes(site.files(*nth), disk) * 100 / percent + RESERVE_BYTES;
            site.mounts(*nth).fail(disk, MountFault::Small(size));
        }
    }
}

pub(super) async fn send(site: &Site, method: Method, path: &str, body: Vec<u8>) -> Vec<u8> {
    let (bucket, key) = path.split_once('/').unwrap();
    let target = S3Path {
        bucket,
        key: key.as_bytes(),
        query: &[],
    };
    let sent = site.clients[0]
        .s3()
        .send_request(method, target, HeaderMap::new(), body);
    sent.await.unwrap().1.to_vec()
}

async fn set_redundancy(site: &Site, flags: &str) {
    for bucket in ["data", "other"] {
        let line = format!("kvfs bucket redundancy {bucket} {flags}");
        expect(site, 0, &line, 0, "").await;
    }
    pass(3 * SECOND).await;
}

/// Returns the bytes on all disks.
fn used(site: &Site) -> u64 {
    site.machines
        .keys()
        .map(|nth| used_bytes(site.files(*nth), "/mnt".as_ref()))
        .sum()
}
