//! Clients that stop or send a byte a second, together with normal requests.
//!
//! The tests of `bootstrap::heads` and `bootstrap::paced` have idle connections and readers that
//! stop.

use futures_util::future::join_all;
use objects::ObjectError;
use sim::cluster::on_one_thread;
use sim::options::Options;
use simtest::requests::get_bytes;
use tokio::io::AsyncWriteExt;
use tokio::time::{Instant, timeout};

use crate::front::{FIRST_KEY, Front, head, read_status, with_apis};
use crate::support::{SECOND, get_all, pass, put_all, start, timed};

#[test]
fn stalled_requests_end_in_time_and_store_nothing() {
    on_one_thread(async {
        let cluster = start(Options {
            objects: Default::default(),
            ..with_apis()
        })
        .await;
        let front = Front::start_all(&cluster).await.remove(0);
        let whole = head(FIRST_KEY, "PUT", "stalled", "content-length: 1000000\r\n");
        let half = &whole[..whole.len() - 2];

        #[rustfmt::skip]
        let cases = [
            // case          first   each second  status     seconds
            ("silence",      "",     "",          None,      10),
            ("header stops", half,   "",          None,      10),
            ("header drips", half,   "X",         None,      10),
            ("body stops",   &whole, "",          Some(408), 30),
            ("body drips",   &whole, "X",         Some(408), 30),
        ];
        let stalled = cases.map(async |(case, first, more, expected, seconds)| {
            let mut connection = front.send(first).await;
            let begun = Instant::now();
            let found = loop {
                if let Ok(found) = timeout(SECOND, read_status(&mut connection)).await {
                    break found;
                }
                assert!(begun.elapsed().as_secs() <= seconds, "{case}: still open");
                // If the server has closed the connection, the next read shows it.
                connection.write_all(more.as_bytes()).await.ok();
            };
            assert_eq!(
                (found, begun.elapsed().as_secs()),
                (expected, seconds),
                "{case}"
            );
        });
        let normal = async {
            pass(5 * SECOND).await;
            assert!(timed(put_all(&cluster, 0..10)).await < SECOND);
            get_all(&cluster, 0..10).await;
        };
        tokio::join!(join_all(stalled), normal);

        let objects = cluster.objects().unwrap();
        assert_eq!(
            get_bytes(&objects, b"stalled").await,
            Err(ObjectError::NotFound)
        );
        assert_eq!(objects.budget_use(), (0, 0));
    });
}
