//! The cost of a page of buckets does not grow with their number.

use client::s3::S3Path;
use http::{HeaderMap, Method};
use sim::cluster::on_one_thread;
use simtest::site::{Shape, Site};

use crate::support::timed;

#[test]
fn a_page_of_buckets_needs_no_more_round_trips_in_a_long_list() {
    on_one_thread(async {
        let site = Site::start(1, Shape::of(&[1; 3])).await.unwrap();
        let follower = site.running().into_iter().find(|nth| !site.leads(*nth));
        let s3 = site.clients[follower.unwrap()].s3();
        let send = async |method, bucket: &str, query: &[(&str, &str)]| {
            let key = b"";
            let sent = s3.send_request(method, S3Path { bucket, key, query }, HeaderMap::new(), "");
            String::from_utf8(sent.await.unwrap().1.to_vec()).unwrap()
        };
        for nth in 0..520 {
            send(Method::PUT, &format!("b-{nth:03}"), &[]).await;
        }
        let whole = timed(async { drop(send(Method::GET, "", &[]).await) }).await;

        let limit = ("max-buckets", "2");
        #[rustfmt::skip]
        let cases = [
            ([limit, ("prefix", "")],                  &["b-000", "b-001"][..]),
            ([limit, ("continuation-token", "b-299")], &["b-300", "b-301"]),
            ([limit, ("prefix", "b-41")],              &["b-410", "b-411"]),
            ([limit, ("prefix", "b-410")],             &["b-410"]),
            ([limit, ("prefix", "b-0x")],              &[]),
        ];
        for (query, expected) in cases {
            let took = timed(async {
                let page = send(Method::GET, "", &query).await;
                let names = page.split("<Name>").skip(1).map(|rest| &rest[..5]);
                assert_eq!(Vec::from_iter(names), expected);
            })
            .await;
            assert!(2 * took < whole, "{query:?}: {took:?} of {whole:?}");
        }
    });
}
