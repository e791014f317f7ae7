//! The copies, connections and memory of a put do not grow with the number of disks, and it waits
//! neither for a stopped server nor for slow clients.

use admin_api::endpoints::PUT_ACCESS_KEY;
use admin_api::keys::NewAccessKey;
use api::ChunkStore;
use bytes::Bytes;
use client::Payload;
use client::s3::S3Path;
use domain::ChunkId;
use futures_util::future::join_all;
use futures_util::{StreamExt, stream};
use http::{HeaderMap, Method, header};
use objects::Objects;
use sim::cluster::on_one_thread;
use sim::configs::SERVER_BUCKET;
use sim::process_id::ProcessId::Server;
use simtest::server_client::ServerClient;
use simtest::site::{Shape, Site};

use crate::support::{MS, SECOND, content, pass, timed, until};

/// The connections that a gateway opens during a pause regardless of the number of puts: for small
/// requests, health probes, gossip and lease renewals.
const SHARED_CONNECTIONS: usize = 20;

/// The files of a metadata backup, which may happen to be written during a pause.
const BACKUP_FILES: usize = 5;

#[test]
fn puts_are_bounded_while_a_follower_is_paused() {
    on_one_thread(check_bounds(&[2; 3]));
    on_one_thread(check_bounds(&[8; 3]));
}

#[test]
fn puts_have_the_same_bounds_on_72_disks() {
    on_one_thread(check_bounds(&[24; 3]));
}

#[test]
fn clean_stop_delays_no_put() {
    // With two servers, a put needs both until one is known to be down.
    for disks in [&[8; 3][..], &[3; 2]] {
        on_one_thread(async {
            let site = start(disks).await;
            let stopped = followers(&site)[0];
            let through = (stopped + 1) % disks.len();
            let puts = async {
                for seed in 0..40 {
                    let body = content(seed, if seed % 10 == 9 { 1100 << 10 } else { 4096 });
                    let took = timed(put(&site, through, &body)).await;
                    assert!(took < SECOND, "{disks:?}, put {seed}: {took:?}");
                    pass(100 * MS).await;
                }
            };
            tokio::join!(site.cluster.stop(Server(stopped)), puts);
        });
    }
}

#[test]
fn slow_uploads_write_shorter_pieces_and_delay_no_fast_one() {
    const BUDGET: usize = 32 << 20;
    // Copies and stripes.
    for disks in [&[1], &[6]] {
        on_one_thread(async {
            let site = Site::start(1, Shape::of(disks)).await.unwrap();
            site.cluster.configure(Server(0), |config| {
                config.objects.as_mut().unwrap().budget_bytes = BUDGET
            });
            site.restart(0).await;
            site.clients[0].until_serving().await.unwrap();
            let alone = timed(put(&site, 0, &content(100, 2 << 20))).await;

            let fast = async {
                pass(10 * SECOND).await;
                let (used, waiting) = gateway(&site, 0).budget_use();
                assert!(used < BUDGET / 3 && waiting == 0, "{used}, {waiting}");
                timed(put(&site, 0, &content(101, 2 << 20))).await
            };
            let slow = join_all((0..16).map(|seed| put_slowly(&site, seed)));
            let (beside, _) = tokio::join!(fast, slow);
            assert!(beside <= 2 * alone + 10 * MS, "{alone:?}, then {beside:?}");
            assert_eq!(gateway(&site, 0).budget_use(), (0, 0));
        });
    }
}

#[test]
fn slowed_uploads_do_not_delay_the_puts_of_another_client() {
    // (disks, uploads, KiB that each sends at once). The budget has 72 first steps.
    for (disks, uploads, burst_kib) in [(&[1], 40, 1536), (&[6], 30, 700), (&[1], 100, 200)] {
        on_one_thread(async {
            let site = Site::start(1, Shape::of(disks)).await.unwrap();
            site.cluster.configure(Server(0), |config| {
                config.objects.as_mut().unwrap().budget_bytes = 32 << 20
            });
            site.restart(0).await;
            site.clients[0].until_serving().await.unwrap();
            let other = another_client(&site).await;

            let slowed = join_all((0..uploads).map(|seed| slow_down(&site, seed, burst_kib << 10)));
            let puts = async {
                for seed in 1000..1004 {
                    pass(500 * MS).await;
                    let body = content(seed, 5 << 20);
                    let sent = other.s3().send_request(
                        Method::PUT,
                        path("other", b"fast"),
                        HeaderMap::new(),
                        body,
                    );
                    let took = timed(async { drop(sent.await.unwrap()) }).await;
                    assert!(took < 3 * SECOND, "beside {uploads}, put {seed}: {took:?}");
                }
            };
            tokio::select! {
                biased;
                _ = slowed => panic!("the slowed uploads have ended"),
                () = puts => {}
            }
        });
    }
}

/// What some puts have needed together.
#[derive(Debug)]
struct Cost {
    files: usize,
    connections: usize,
    /// Peak bytes of object data in the gateway's memory.
    memory: usize,
}

async fn start(disks: &'static [usize]) -> Site {
    let site = Site::start(1, Shape::of(disks)).await.unwrap();
    let is_complete = async || {
        gateway(&site, 0).view().order(&ChunkId::of(b"")).len() == disks.iter().sum::<usize>()
    };
    until("all disks take chunks", is_complete).await;
    pass(5 * SECOND).await;
    site
}

async fn check_bounds(disks: &'static [usize]) {
    const LENGTH: usize = 1536 << 10;
    let site = start(disks).await;
    let scheme = gateway(&site, 0).view().store_scheme().unwrap();
    let max_copies = usize::from(scheme.small_copies()) + 2;

    // A stripe, and the copies to which it may fall back.
    let cost = put_during_pause(&site, &[content(100, LENGTH)]).await;
    println!("{disks:?}, a stripe: {cost:?}");
    let files = scheme.shards() + scheme.parity() + max_copies;
    assert!(cost.files <= files + BACKUP_FILES);
    assert!(cost.connections <= SHARED_CONNECTIONS + files);
    assert!(cost.memory <= LENGTH * 3 / 2);

    pass(5 * SECOND).await;
    let bodies = Vec::from_iter((0..16).map(|seed| content(seed, 4096)));
    let cost = put_during_pause(&site, &bodies).await;
    println!("{disks:?}, small objects: {cost:?}");
    // Each put may need one connection for its commit.
    assert!(cost.connections <= SHARED_CONNECTIONS + bodies.len());
    assert!(cost.memory <= bodies.len() * 4096);
    for body in &bodies {
        let mut copies = 0;
        for node in nodes(&site) {
            copies += node.stat(&[ChunkId::of(body)]).await.unwrap().len();
        }
        assert!((2..=max_copies).contains(&copies), "{copies} copies");
    }
}

/// Sends `bodies` to one follower, while the other one is paused for 4 s.
async fn put_during_pause(site: &Site, bodies: &[Vec<u8>]) -> Cost {
    let [through, paused] = followers(site)[..] else {
        panic!("expected two followers");
    };
    let network = site.cluster.network();
    let count_files = || nodes(site).iter().map(|node| node.pulse().0).sum::<usize>();
    let files = count_files();
    let connections = network.connections_of(Server(through));
    let idle = gateway(site, through).budget_use().0;
    let mut memory = 0_usize;

    network.set_paused(Server(paused), true);
    let pause = async {
        for _ in 0..400 {
            pass(10 * MS).await;
            memory = memory.max(gateway(site, through).budget_use().0 - idle);
        }
        network.set_paused(Server(paused), false);
        pass(SECOND).await;
    };
    tokio::join!(
        pause,
        join_all(bodies.iter().map(|body| put(site, through, body)))
    );
    Cost {
        files: count_files().saturating_sub(files),
        connections: network.connections_of(Server(through)) - connections,
        memory,
    }
}

async fn put(site: &Site, server: usize, body: &[u8]) {
    let key = ChunkId::of(body).to_hex();
    let sent = site.clients[server].send(Method::PUT, key.as_bytes(), body.to_vec().into());
    sent.await.unwrap();
}

/// Sends 1.5 MB at 100 KB/s, and reads them back. Some bodies are encrypted, and some begin fast.
async fn put_slowly(site: &Site, seed: u64) {
    let body = Bytes::from(content(seed, 1_500_000));
    let key = seed.to_string();
    let path = path(SERVER_BUCKET, key.as_bytes());
    let mut headers = HeaderMap::from_iter([(header::CONTENT_LENGTH, body.len().into())]);
    if seed.is_multiple_of(2) {
        headers.insert("x-amz-server-side-encryption", "AES256".parse().unwrap());
    }
    let frames = Vec::from_iter(body.chunks(50_000).map(Bytes::copy_from_slice));
    let frames = stream::iter(frames)
        .enumerate()
        .then(move |(nth, frame)| async move {
            if nth > 5 || !seed.is_multiple_of(3) {
                pass(500 * MS).await;
            }
            std::io::Result::Ok(frame)
        });

    let client = &site.clients[0];
    let sent = client
        .s3()
        .send(Method::PUT, path, headers, Payload::stream(frames));
    let took = timed(async { assert_eq!(sent.await.unwrap().status, 200) }).await;
    assert!(took < 17 * SECOND, "{took:?}");
    assert!(
        client
            .send(Method::GET, path.key, Bytes::new())
            .await
            .unwrap()
            == body
    );
}

/// Sends `burst` bytes of a long upload at once, and then 2 KiB/s.
async fn slow_down(site: &Site, seed: u64, burst: usize) {
    let key = seed.to_string();
    let headers = HeaderMap::from_iter([(header::CONTENT_LENGTH, (64_u64 << 20).into())]);
    let trickle = stream::repeat(()).then(|()| async {
        pass(SECOND).await;
        Bytes::from_static(&[7; 2048])
    });
    let frames = stream::iter([Bytes::from(content(seed, burst))]).chain(trickle);
    let payload = Payload::stream(frames.map(std::io::Result::Ok));
    let s3 = site.clients[0].s3();
    let sent = s3.send(
        Method::PUT,
        path(SERVER_BUCKET, key.as_bytes()),
        headers,
        payload,
    );
    panic!(
        "upload {seed} has ended: {:?}",
        sent.await.map(|response| response.status)
    );
}

fn path<'a>(bucket: &'a str, key: &'a [u8]) -> S3Path<'a> {
    S3Path {
        bucket,
        key,
        query: &[],
    }
}

/// Returns the client of a second account, which owns the bucket `other`.
async fn another_client(site: &Site) -> ServerClient {
    let key = NewAccessKey {
        id: "OTHER".into(),
        secret: "the secret of the other account".into(),
        user: "other".into(),
    };
    let admin = site.clients[0].admin();
    admin.send(&PUT_ACCESS_KEY, &key).await.unwrap();
    let client = ServerClient::with_key(&site.cluster, 0, &key.id, &key.secret);
    let bucket = path("other", b"");
    let created = client
        .s3()
        .send_request(Method::PUT, bucket, HeaderMap::new(), "");
    created.await.unwrap();
    client
}

fn followers(site: &Site) -> Vec<usize> {
    site.running()
        .into_iter()
        .filter(|nth| !site.leads(*nth))
        .collect()
}

fn gateway(site: &Site, nth: usize) -> Objects {
    site.cluster.handle(Server(nth)).unwrap().objects().unwrap()
}

fn nodes(site: &Site) -> Vec<dn::Node> {
    let of_server = |nth| site.cluster.handle(Server(nth)).unwrap().nodes();
    site.running().into_iter().flat_map(of_server).collect()
}
