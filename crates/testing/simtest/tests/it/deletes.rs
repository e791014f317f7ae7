//! Objects are overwritten, removed and abandoned, while a gateway loses its lease, the leader is
//! killed and a node is drained. Many files are deleted, and never one that an object needs.

use std::cell::Cell;
use std::time::Duration;

use futures_util::future::join_all;
use objects::{ObjectError, Objects, ReadError};
use sim::cluster::{Cluster, on_one_thread};
use sim::directory::Directory;
use sim::options::Options;
use sim::process_id::ProcessId;
use sim::random::Random;
use simtest::requests::{get_bytes, name};
use tokio::time::timeout;

use crate::support::{
    MS, SECOND, content, gateways, kill_leader, leader, pass, put_with_pause, start, status,
    until_status, with_calls,
};

const CLIENTS: u64 = 8;

/// With this many contents, a chunk is often written again while it is being deleted.
const CONTENTS: u64 = 80;

/// The contents that an object can have. `None` stands for no object.
type Possible = Vec<Option<Vec<u8>>>;

#[test]
fn collection_under_faults_deletes_no_needed_file() {
    on_one_thread(async {
        let cluster = start(Options {
            coordinators: 3,
            gateways: 2,
            nodes: 5,
            ..with_calls()
        })
        .await;
        let gateways = gateways(&cluster);
        let is_over = Cell::new(false);
        let clients = (0..CLIENTS)
            .zip(gateways.iter().cycle())
            .map(|(nth, objects)| write(objects, nth, &is_over));
        let (outcomes, ()) = tokio::join!(join_all(clients), async {
            disturb(&cluster).await;
            is_over.set(true);
        });

        until_status(&cluster, "all garbage is collected", |row| {
            row.trash + row.garbage == 0
        })
        .await;
        let deleted = status(&cluster).await.gc.copies;
        assert!(deleted >= 100, "only {deleted} files were deleted");
        for (nth, possible) in outcomes.iter().enumerate() {
            check(&gateways[0], nth.to_string().as_bytes(), possible)
                .await
                .unwrap();
        }
    });
}

async fn disturb(cluster: &Cluster) {
    pass(8 * SECOND).await;
    kill_leader(cluster).await;
    cluster.restart().await.unwrap();
    pass(3 * SECOND).await;

    let node = Directory::name(0);
    leader(cluster).await.drain_node(&node, true).await.unwrap();
    let paused = cluster.gateway(1).unwrap();
    let lease = paused.lease();
    cluster.network().set_paused(ProcessId::Gateway(1), true);
    pass(cluster.options().coord.lease_timeout + 5 * SECOND).await;
    cluster.network().set_paused(ProcessId::Gateway(1), false);

    leader(cluster)
        .await
        .drain_node(&node, false)
        .await
        .unwrap();
    pass(15 * SECOND).await;
    assert_ne!(paused.lease(), lease);
}

/// Changes one object again and again, and reads it after each change.
async fn write(objects: &Objects, nth: u64, is_over: &Cell<bool>) -> Possible {
    let key = nth.to_string().into_bytes();
    let mut random = Random::new(nth);
    let mut possible = vec![None];
    while !is_over.get() {
        pass(200 * MS).await;
        let bytes = content(random.below(CONTENTS), 1025);
        let pause = Duration::from_millis(100 + random.below(2500));
        let put = put_with_pause(objects, &key, &bytes, pass(pause));
        let (result, outcome) = match random.below(10) {
            0 => {
                assert!(!matches!(timeout(pause / 2, put).await, Ok(Ok(()))));
                continue;
            }
            1 => (objects.delete(&name(&key), Default::default()).await, None),
            _ => (put.await, Some(bytes.clone())),
        };
        if result.is_ok() {
            possible.clear();
        }
        possible.push(outcome);

        // A paused gateway reaches nothing, so other errors are expected.
        let read = check(objects, &key, &possible).await;
        assert!(
            !matches!(read, Err(ObjectError::Read(ReadError::AllMissing { .. }))),
            "{read:?}"
        );
    }
    possible
}

async fn check(objects: &Objects, key: &[u8], possible: &Possible) -> Result<(), ObjectError> {
    let found = match get_bytes(objects, key).await {
        Err(ObjectError::NotFound) => None,
        found => Some(found?),
    };
    assert!(
        possible.contains(&found),
        "{} has other bytes",
        key.escape_ascii()
    );
    Ok(())
}
