//! The header `Date` has the time of the clock that checks signatures, because SDKs adopt it.

use client::s3::S3Path;
use domain::timestamp::rfc3339;
use http::{HeaderMap, Method, header};
use sim::cluster::{Cluster, on_one_thread};
use sim::options::Options;
use simtest::server_client::ServerClient;

const HOUR_MS: i64 = 3600 * 1000;

#[test]
fn date_follows_a_clock_that_is_set_back() {
    on_one_thread(async {
        let cluster = Cluster::start(Options::servers(1, 1)).await.unwrap();
        let client = ServerClient::new(&cluster, 0);
        client.until_serving().await.unwrap();
        let time_of_day = || rfc3339(cluster.clock().wall_ms())[11..19].to_string();

        for skew_ms in [2 * HOUR_MS, 0, -1000] {
            cluster.set_skew_ms(skew_ms);
            let before = time_of_day();
            let s3 = client.s3();
            let list = s3.send_request(Method::GET, S3Path::default(), HeaderMap::new(), "");
            let (headers, _) = list.await.unwrap();
            let date = headers[header::DATE].to_str().unwrap();
            let is_right = |time: &String| date.ends_with(&format!(" {time} GMT"));
            assert!(
                [&before, &time_of_day()].into_iter().any(is_right),
                "{date} at {before}"
            );
        }
    });
}
