//! The disk space of an object, in copies and in stripes.

use domain::policy::Redundancy;
use sim::cluster::{Cluster, on_one_thread};
use sim::options::Options;
use sim::process_id::ProcessId;
use simtest::requests::put_bytes;
use tokio::time::timeout;

use crate::support::{
    MS, SECOND, assert_stored, content, pass, put_as, start, stripes, until_status, with_calls,
};

/// Whole stripes of both schemes.
const LENGTH: usize = 160 << 10;

#[test]
fn objects_take_the_space_of_their_scheme() {
    on_one_thread(async {
        let cluster = start_nodes(14).await;
        let objects = cluster.objects().unwrap();
        let cases = [
            (Redundancy::Copies(3), 300),
            (stripes("4+2"), 150),
            (stripes("10+4"), 140),
        ];
        let mut expected = 0;
        for (seed, (keep, percent)) in (0_u64..).zip(cases) {
            let key = seed.to_string();
            put_as(&objects, key.as_bytes(), &content(seed, LENGTH), keep)
                .await
                .unwrap();
            expected += LENGTH * percent / 100;
            assert_eq!(bytes_on_disks(&cluster), expected, "{keep:?}");
        }
    });
}

#[test]
fn surplus_copies_of_a_slow_put_are_removed() {
    on_one_thread(async {
        let cluster = start_nodes(5).await;
        let objects = cluster.objects().unwrap();
        let bytes = content(1, LENGTH);

        // After half a second without a quorum, a put asks further nodes.
        cluster
            .network()
            .hold(|message| message.to == ProcessId::GATEWAY);
        let mut put = Box::pin(put_bytes(&objects, b"key", &bytes));
        timeout(700 * MS, &mut put).await.unwrap_err();
        cluster.network().release();
        put.await.unwrap();
        assert!(bytes_on_disks(&cluster) > 3 * LENGTH);

        until_status(&cluster, "nothing is misplaced", |status| {
            status.misplaced == 0
        })
        .await;
        pass(SECOND).await;
        assert_eq!(bytes_on_disks(&cluster), 3 * LENGTH);
        assert_stored(&objects, b"key", &bytes).await;
    });
}

async fn start_nodes(nodes: usize) -> Cluster {
    let mut options = Options {
        nodes,
        segments: false,
        ..with_calls()
    };
    options.objects.chunk_bytes = 32 << 10;
    options.objects.shard_bytes = Some(8 << 10);
    start(options).await
}

fn bytes_on_disks(cluster: &Cluster) -> usize {
    let mut bytes = 0;
    for nth in 0..cluster.options().nodes {
        let directory = cluster.node_directory(nth);
        for chunk in cluster.chunks_on(nth) {
            bytes += directory.read(chunk).unwrap().unwrap().len();
        }
    }
    bytes
}
