//! Tests of the simulated cluster with single scenarios.

use std::time::Duration;

use admin_api::repair::CheckState;
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt};
use meta::Tables;
use objects::GetRequest;
use sim::cluster::{BootError, Cluster, NODE_RESERVE_BYTES, on_one_thread};
use sim::options::{Options, Wiring};
use sim::process_id::ProcessId;
use simtest::requests::{get_bytes as get, name, put_bytes as put, put_request};

/// Objects survive a power failure, with direct calls and over HTTP.
#[test]
fn cluster_survives_power_failure_and_kills() {
    for (nodes_over_http, coordinator_over_http) in
        [(false, false), (true, false), (false, true), (true, true)]
    {
        on_one_thread(async {
            let wiring = Wiring {
                nodes_over_http,
                coordinator_over_http,
            };
            let cluster = Cluster::start(Options {
                wiring,
                ..Options::new(1)
            })
            .await
            .unwrap();
            put(&cluster.objects().unwrap(), b"key", &[7; 5000])
                .await
                .unwrap();

            cluster.power_cut();
            assert_eq!(
                cluster.down().len(),
                5,
                "gateway, coordinator and three nodes"
            );
            cluster.restart().await.unwrap();
            let objects = cluster.objects().unwrap();
            assert_eq!(get(&objects, b"key").await.unwrap(), [7; 5000]);

            // With a dead node and a killed coordinator, requests succeed. The gateway retries
            // until the coordinator is back.
            cluster.kill(ProcessId::Node(0));
            cluster.kill(ProcessId::COORDINATOR);
            let back = tokio::spawn({
                let cluster = cluster.clone();
                async move {
                    // waits: in simulated time; the gateway must retry for this long.
                    tokio::time::sleep(Duration::from_secs(3)).await;
                    cluster.boot(ProcessId::COORDINATOR).await
                }
            });
            put(&objects, b"other", &[8; 3000]).await.unwrap();
            assert_eq!(get(&objects, b"other").await.unwrap(), [8; 3000]);
            back.await.unwrap().unwrap();
            cluster.shut_down().await.unwrap();
            cluster.restart().await.unwrap();
            assert_eq!(
                get(&cluster.objects().unwrap(), b"other").await.unwrap(),
                [8; 3000]
            );
        });
    }
}

/// The power fails at each of the first disk changes in turn, during the first start of a cluster.
/// The cluster always starts afterwards.
#[test]
fn first_start_can_be_interrupted_anywhere() {
    on_one_thread(async {
        for n in (1..60).chain((60..4000).step_by(173)) {
            let cluster = Cluster::new(Options::new(n));
            cluster.power().cut_at_change(&cluster.power().all(), n);
            match cluster.restart().await {
                Ok(()) => cluster.power().disarm(),
                Err(BootError::Cut) => cluster
                    .restart()
                    .await
                    .unwrap_or_else(|error| panic!("cut at {n}: {error}")),
                Err(error) => panic!("cut at {n}: {error}"),
            }
            put(&cluster.objects().unwrap(), b"key", b"bytes")
                .await
                .unwrap();
            assert_eq!(
                get(&cluster.objects().unwrap(), b"key").await.unwrap(),
                b"bytes"
            );
        }
    });
}

/// A slow download continues after its object was deleted. In the meantime, the space of other
/// deleted objects is reclaimed.
#[test]
fn long_read_keeps_its_body_and_stops_no_deletes() {
    on_one_thread(async {
        let cluster = Cluster::start(Options::new(3)).await.unwrap();
        let objects = cluster.objects().unwrap();
        let bytes: Vec<u8> = (0..4 * 1024).map(|at| (at / 1024) as u8).collect();
        // waits: in simulated time; after such a pause, the gateway commits each chunk's reference
        // in a metadata row of its own.
        let pause = || tokio::time::sleep(Duration::from_secs(31));
        let pieces = bytes
            .chunks(1024)
            .map(|piece| Ok::<_, String>(Bytes::copy_from_slice(piece)));
        let body = futures_util::stream::iter(pieces).then(|piece| async {
            pause().await;
            piece
        });
        objects
            .put(put_request(b"long", None), Box::pin(body))
            .await
            .unwrap();
        put(&objects, b"other", &[9; 5000]).await.unwrap();

        let reader = objects
            .open(GetRequest {
                name: name(b"long"),
                read_quorum: 1,
            })
            .await
            .unwrap();
        assert!(
            reader.head().extents >= 3,
            "{} extents",
            reader.head().extents
        );
        let mut body = reader.read(0..bytes.len() as u64).await.unwrap();
        drop(reader);
        let mut found = body.try_next().await.unwrap().unwrap().to_vec();
        objects
            .delete(&name(b"long"), Default::default())
            .await
            .unwrap();
        objects
            .delete(&name(b"other"), Default::default())
            .await
            .unwrap();
        until_chunks(&cluster, 4).await;
        // waits: in simulated time; long enough for garbage collection to delete too much.
        tokio::time::sleep(Duration::from_secs(60)).await;

        let rest: Vec<Bytes> = body.try_collect().await.unwrap();
        found.extend(rest.concat());
        assert!(found == bytes);
        until_chunks(&cluster, 0).await;
    });
}

/// An upload is interrupted while the gateway cannot reach the coordinator for longer than a
/// request is retried. Its chunks become garbage as soon as the coordinator is reachable, without
/// waiting for the gateway's lease to expire.
#[test]
fn interrupted_upload_without_metadata_is_aborted_later() {
    on_one_thread(async {
        let mut options = Options::new(3);
        options.coord.lease_timeout = Duration::from_secs(3600);
        let cluster = Cluster::start(options).await.unwrap();
        let objects = cluster.objects().unwrap();
        let network = cluster.network().clone();
        let body = futures_util::stream::iter(0..3).then(move |nth| {
            let network = network.clone();
            async move {
                if nth == 2 {
                    network.set_cut(ProcessId::GATEWAY, ProcessId::COORDINATOR, true);
                    return Err("the connection broke".to_string());
                }
                // waits: in simulated time; after 30 s, the gateway commits the chunks that it has
                // so far.
                tokio::time::sleep(Duration::from_secs(31)).await;
                Ok(Bytes::from(vec![nth; 1024]))
            }
        });
        objects
            .put(put_request(b"broken", None), Box::pin(body))
            .await
            .unwrap_err();
        // waits: in simulated time; a request gives up after 10 s.
        tokio::time::sleep(Duration::from_secs(60)).await;
        assert_eq!(uploads(&cluster).await, 1);
        cluster.network().mend();
        until_chunks(&cluster, 0).await;
        assert_eq!(uploads(&cluster).await, 0);
    });
}

/// Three copies are wanted, and the third node is full. A check of all data reports the missing
/// copy, and ends instead of waiting for it.
#[test]
fn check_ends_although_a_copy_has_no_place() {
    on_one_thread(async {
        let cluster = Cluster::start(Options::new(3)).await.unwrap();
        cluster.node_disk(2).set_capacity(NODE_RESERVE_BYTES);
        put(&cluster.objects().unwrap(), b"key", &[7; 5000])
            .await
            .unwrap();
        let coordinator = cluster.coordinator().unwrap();
        coordinator.check_data().await.unwrap();

        let deadline = tokio::time::Instant::now() + Duration::from_secs(600);
        let check = loop {
            let check = coordinator.status().await.unwrap().data.check;
            if matches!(check.state, CheckState::Done | CheckState::Failed) {
                break check;
            }
            assert!(tokio::time::Instant::now() < deadline, "{check:?}");
            // waits: between two polls, in simulated time.
            tokio::time::sleep(Duration::from_secs(1)).await;
        };
        assert_eq!(check.state, CheckState::Failed, "{check:?}");
        let failure = check.failure.unwrap_or_default();
        assert!(failure.contains("cannot be created again"), "{failure}");
    });
}

async fn uploads(cluster: &Cluster) -> u64 {
    simtest::checks::tables(cluster)
        .await
        .unwrap()
        .count(meta::Table::Uploads)
        .unwrap()
}

/// Waits until exactly `count` chunks have a record.
async fn until_chunks(cluster: &Cluster, count: usize) {
    let deadline = tokio::time::Instant::now() + Duration::from_secs(120);
    loop {
        let chunks =
            simtest::checks::chunks(&simtest::checks::tables(cluster).await.unwrap()).unwrap();
        if chunks.len() == count {
            return;
        }
        assert!(
            tokio::time::Instant::now() < deadline,
            "{} chunks are left instead of {count}",
            chunks.len()
        );
        // waits: between two checks of the tables, in simulated time.
        tokio::time::sleep(Duration::from_secs(1)).await;
    }
}
