//! `kvfs bucket fork` on three servers. A fork is a new bucket that shares the data of another one.

use admin_api::endpoints::META_INFO;
use client::s3::S3Path;
use http::HeaderMap;
use sim::cluster::on_one_thread;

use super::*;

#[test]
fn fork_of_a_fork_outlives_its_sources_and_a_recovery() {
    on_one_thread(async {
        let site = start(THREE).await;
        #[rustfmt::skip]
        let commands = [
            ("fork absent first",              3, "not found"),
            ("fork data first --snapshot old", 3, "no history"),
            ("fork data first --at @1",        3, "no history"),
            ("fork data First",                2, "only a-z"),
            ("fork data data",                 4, "already exists"),
            ("fork data first",                0, "5 objects"),
            ("fork first second --json",       0, "\"done\""),
            ("forks --cancel second",          3, "no fork"),
            ("forks",                          0, "second: forked from first"),
        ];
        for (line, code, part) in commands {
            expect(&site, 1, &format!("kvfs bucket {line}"), code, part).await;
        }

        pass(30 * SECOND).await;
        lose_data_dirs(&site).await;
        site.switch_all_on();
        pass(15 * SECOND).await;
        expect(&site, 0, "kvfs cluster recover", 0, "recovered").await;
        site.clients[0].until_serving().await.unwrap();

        // The chunk of object 5 is in no fork, so its deletion shows that garbage was collected.
        put(&site, 0, 5..6).await;
        for nth in 0..6 {
            for bucket in ["first", "data"] {
                send(&site, Method::DELETE, bucket, nth).await;
            }
        }
        expect(&site, 0, "kvfs gc --apply", 0, "").await;
        until(&site, 0, |status| {
            status.hold_deletes.is_none() && status.trash + status.garbage == 0
        })
        .await;
        let counts = site.clients[0].admin().fetch(&META_INFO).await.unwrap();
        assert_eq!(counts.info.objects, 5);
        for nth in 0..5 {
            assert!(send(&site, Method::GET, "second", nth).await == body(nth));
        }
    })
}

async fn send(site: &Site, method: Method, bucket: &str, nth: u64) -> Vec<u8> {
    let key = nth.to_string();
    let path = S3Path {
        bucket,
        key: key.as_bytes(),
        query: &[],
    };
    let sent = site.clients[0]
        .s3()
        .send_request(method, path, HeaderMap::new(), "");
    sent.await.unwrap().1.to_vec()
}
