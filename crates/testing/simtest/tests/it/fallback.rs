//! Puts with 4+2 fall back to copies while servers are missing, and become stripes later.

use admin_api::endpoints::REPAIRS;
use admin_api::endpoints::requests::Nothing;
use admin_api::repair::DataReport;
use bytes::Bytes;
use client::s3::S3Path;
use domain::change::{Change, PutObject};
use domain::encryption::{ClientKey, Encryption};
use domain::record::ObjectName;
use domain::stripe::{ClassUnit, Unit};
use domain::{BucketName, ObjectKey};
use futures_util::{StreamExt, TryStreamExt, stream};
use http::{HeaderMap, Method};
use meta::{backups, consistency, conversions, query};
use objects::{BodyRequest, GetRequest, ObjectReader, Objects, StoredBody};
use sim::cluster::{Cluster, on_one_thread};
use sim::configs::SERVER_BUCKET;
use sim::injected_bug::InjectedBug;
use sim::options::Options;
use sim::process_id::ProcessId::Server;
use simtest::server_client::ServerClient;
use simtest::site::{Shape, Site};

use crate::support::{SECOND, content, pass, put_as, stripes, timed, until};

const SHARD_BYTES: u32 = 8 << 10;

/// Three full stripes and a short one.
const LENGTH: usize = 100_000;

#[test]
fn puts_parts_and_copies_go_on_without_a_server_and_become_stripes() {
    on_one_thread(async {
        let (cluster, client) = start(3, 2).await;
        put(&client, "before", 0).await;
        assert_eq!(report(&client).await.unconverted, 0);

        // During the first put, the gateway does not know of the failure yet.
        cluster.kill(Server(2));
        put(&client, "early", 1).await;
        pass(10 * SECOND).await;
        let encrypted = [("x-amz-server-side-encryption", "AES256")];
        send(&client, "PUT late", &encrypted, content(2, LENGTH)).await;
        let source = ("x-amz-copy-source", "/data/early");
        send(&client, "PUT shared", &[source], "").await;
        send(&client, "PUT copied", &[source, encrypted[0]], "").await;
        let (_, begun) = send(&client, "POST parts?uploads=", &[], "").await;
        let id = begun
            .split("UploadId>")
            .nth(1)
            .unwrap()
            .trim_end_matches("</");
        let line = format!("PUT parts?partNumber=1&uploadId={id}");
        let (part, _) = send(&client, &line, &[], content(3, LENGTH)).await;

        check(&client, "early", 1).await;
        assert_eq!(report(&client).await.unconverted, 4);
        let (_, listed) = send(&client, "GET ?versions=", &[], "").await;
        cluster.boot(Server(2)).await.unwrap();
        until_converted(&cluster, &client).await;
        assert_eq!(send(&client, "GET ?versions=", &[], "").await.1, listed);

        let etag = part["etag"].to_str().unwrap();
        let part = format!("<Part><PartNumber>1</PartNumber><ETag>{etag}</ETag></Part>");
        let parts = format!("<CompleteMultipartUpload>{part}</CompleteMultipartUpload>");
        send(&client, &format!("POST parts?uploadId={id}"), &[], parts).await;
        cluster.kill(Server(1));
        for (key, seed) in [
            ("early", 1),
            ("late", 2),
            ("shared", 1),
            ("copied", 1),
            ("parts", 3),
        ] {
            check(&client, key, seed).await;
            assert_eq!(shape(&cluster, key), "SSSS", "{key}");
        }
    })
}

#[test]
fn body_falls_back_in_its_middle_and_a_read_outlasts_the_copies() {
    on_one_thread(async {
        let (cluster, client) = start(3, 2).await;
        // The object has more chunks than fit into one metadata row.
        let bytes = Bytes::from(content(1, 13 * LENGTH));
        let rest = stream::once(async {
            pass(SECOND).await;
            cluster.network().set_paused(Server(2), true);
            bytes.slice(LENGTH..)
        });
        let body = stream::iter([bytes.slice(..LENGTH)])
            .chain(rest)
            .map(Ok::<_, String>);
        let key = ClientKey([7; 32]);
        let request = BodyRequest {
            hash: None,
            api: objects::Api::S3,
            bucket: name("k").bucket,
            length: None,
            keep: Default::default(),
            write_quorum: None,
            chunk_mode: None,
            encryption: Some(Encryption::Client(key.clone())),
        };
        let objects = objects(&cluster);
        objects
            .put_body(request, body.boxed(), publish)
            .await
            .unwrap();
        let mixed = shape(&cluster, "k");
        assert!(
            mixed.starts_with('S') && mixed.ends_with(&"c".repeat(33)),
            "{mixed}"
        );
        assert!(read(&open(&cluster, "k").await.with_key(key.clone())).await == bytes);

        // This reader opens the object before the conversion, so it knows only the copies.
        put(&client, "read", 2).await;
        let reader = open(&cluster, "read").await;
        let chunk = units(&cluster, "read")[0];
        cluster.network().set_paused(Server(2), false);
        until_converted(&cluster, &client).await;
        let converted = *conversions::kept_copies(&tables(&cluster), 9)
            .unwrap()
            .last()
            .unwrap();
        let record = || query::unit(&tables(&cluster), chunk).unwrap();
        until("the copies are garbage", async || {
            record().is_none_or(|config| config.count == 0)
        })
        .await;
        let backup = backups::newest_restorable(&tables(&cluster))
            .unwrap()
            .unwrap();
        assert!(backup.index >= converted.index());
        until("the copies are deleted", async || record().is_none()).await;
        pass(SECOND).await;

        assert!(read(&reader).await == content(2, LENGTH));
        assert_eq!(shape(&cluster, "k"), "S".repeat(mixed.len()));
        assert!(read(&open(&cluster, "k").await.with_key(key)).await == bytes);
    })
}

#[test]
fn wide_code_has_fewer_files_and_rows_through_s3_and_after_a_conversion() {
    on_one_thread(async {
        let mut options = Options::servers(1, 3);
        options.objects.keep = stripes("6+3");
        options.objects.budget_bytes = 256 << 20;
        let (cluster, client) = start_with(options, 3).await;
        let bytes = Bytes::from(content(1, 9 << 20));
        let files_of_rows = |key| -> Vec<usize> {
            let row = |unit| query::unit(&tables(&cluster), unit).unwrap().unwrap();
            units(&cluster, key)
                .into_iter()
                .map(|unit| row(unit).files.len())
                .collect()
        };

        send(&client, "PUT s3", &[], bytes.clone()).await;
        let native = objects::PutRequest {
            name: name("native"),
            length: None,
            content_type: "a/b".into(),
            user_metadata: Vec::new(),
            when: Default::default(),
            keep: Default::default(),
            accepts_store_scheme: false,
            write_quorum: None,
            chunk_mode: None,
            make_bucket: false,
        };
        let body = stream::iter([Ok::<_, String>(bytes.clone())]);
        objects(&cluster).put(native, body).await.unwrap();

        cluster.kill(Server(2));
        pass(10 * SECOND).await;
        send(&client, "PUT converted", &[], bytes.clone()).await;
        assert_eq!(shape(&cluster, "converted"), "c");
        cluster.boot(Server(2)).await.unwrap();
        until_converted(&cluster, &client).await;

        assert_eq!(files_of_rows("s3"), [9]);
        assert_eq!(files_of_rows("native"), [9, 9]);
        assert_eq!(units(&cluster, "converted"), units(&cluster, "s3"));
        assert!(read(&open(&cluster, "s3").await).await == bytes);
    })
}

#[test]
fn put_does_not_wait_for_a_server_behind_a_cut_link() {
    on_one_thread(async {
        let (cluster, _) = start(3, 2).await;
        let leads = |nth: &usize| {
            cluster
                .handle(Server(*nth))
                .unwrap()
                .group()
                .unwrap()
                .leads_a_majority()
        };
        let followers: Vec<_> = (0..3).filter(|nth| !leads(nth)).collect();
        cluster
            .network()
            .set_cut(Server(followers[0]), Server(followers[1]), true);

        let client = ServerClient::new(&cluster, followers[0]);
        let took = timed(put(&client, "k", 1)).await;
        assert!(took < 4 * SECOND, "{took:?}");
        check(&client, "k", 1).await;
    })
}

#[test]
fn store_with_too_few_disks_takes_objects_of_any_size() {
    for (servers, disks) in [(1, 1), (2, 2), (1, 5)] {
        on_one_thread(async {
            let (cluster, client) = start(servers, disks).await;
            send(&client, "PUT small", &[], "small").await;
            put(&client, "large", 1).await;
            pass(5 * SECOND).await;
            check(&client, "large", 1).await;
            let report = report(&client).await;
            assert_eq!(
                (report.unconverted, report.unconverted_bytes),
                (1, LENGTH as u64)
            );

            send(&client, "DELETE large", &[], "").await;
            until_converted(&cluster, &client).await;
        })
    }
}

#[test]
fn no_stripe_is_acknowledged_that_one_server_can_destroy() {
    // With three disks each, the two other servers could take all six shards.
    for disks in [2, 3] {
        on_one_thread(async {
            let (cluster, client) = start(3, disks).await;
            cluster.kill(Server(2));
            let bytes = content(9, LENGTH);
            for seed in 0..2 {
                put(&client, "k", seed).await;
                assert_eq!(shape(&cluster, "k"), "cccc");
                let explicit = put_as(&objects(&cluster), b"k", &bytes, stripes("4+2")).await;
                assert!(
                    explicit
                        .unwrap_err()
                        .to_string()
                        .contains("quorum not reached")
                );
                pass(8 * SECOND).await;
            }

            cluster.plant(Some(InjectedBug::NoFallback));
            client
                .send(Method::PUT, b"k", bytes.into())
                .await
                .unwrap_err();
        })
    }
}

#[test]
fn puts_beside_a_full_disk_get_copies_until_it_has_room() {
    for (servers, disks) in [(3, 2), (1, 6)] {
        on_one_thread(async {
            let (cluster, client) = start(servers, disks).await;
            put(&client, "before", 0).await;
            let files = cluster.power().disk(Server(servers - 1));
            files.mount("/mnt/d2".as_ref(), Some(1));
            pass(3 * SECOND).await;

            for seed in 1..3 {
                put(&client, "k", seed).await;
                assert_eq!(shape(&cluster, "k"), "cccc");
            }
            let bytes = content(9, LENGTH);
            put_as(&objects(&cluster), b"named", &bytes, stripes("4+2"))
                .await
                .unwrap();
            pass(40 * SECOND).await;
            assert_eq!(shape(&cluster, "k"), "cccc");

            files.mount("/mnt/d2".as_ref(), None);
            // No attempt has failed, so the conversion does not back off.
            assert!(timed(until_converted(&cluster, &client)).await < 8 * SECOND);
            assert_eq!(shape(&cluster, "k"), "SSSS");
            check(&client, "k", 2).await;
        })
    }
}

#[test]
fn put_beside_a_missing_disk_survives_another_server() {
    on_one_thread(async {
        let shape = Shape {
            scheme: Some("4+2"),
            ..Shape::of(&[2, 2, 2])
        };
        let site = Site::start(1, shape).await.unwrap();
        pass(10 * SECOND).await;
        site.exchange_for_used_disk(2, "/mnt/d2".as_ref());
        site.switch_on(2);
        pass(10 * SECOND).await;

        put(&site.clients[0], "k", 1).await;
        site.cluster.kill(Server(1));
        pass(3 * SECOND).await;
        check(&site.clients[0], "k", 1).await;
    })
}

/// Starts servers with 4+2, and returns a client of the first.
async fn start(servers: usize, disks: usize) -> (Cluster, ServerClient) {
    let mut options = Options::servers(1, servers);
    options.objects.keep = stripes("4+2");
    options.objects.shard_bytes = Some(SHARD_BYTES);
    start_with(options, disks).await
}

async fn start_with(mut options: Options, disks: usize) -> (Cluster, ServerClient) {
    let servers = options.servers;
    options.coord.gc_delay = SECOND;
    let cluster = Cluster::new(options);
    for nth in 0..servers {
        cluster.configure(Server(nth), |pair| {
            pair.disks = (1..=disks)
                .map(|disk| format!("/mnt/d{disk}").into())
                .collect();
        });
    }
    cluster.restart().await.unwrap();
    for nth in 0..servers {
        ServerClient::new(&cluster, nth)
            .until_serving()
            .await
            .unwrap();
    }
    let client = ServerClient::new(&cluster, 0);
    (cluster, client)
}

/// Sends a request such as `PUT key?a=b`, which must succeed.
async fn send(
    client: &ServerClient,
    line: &str,
    headers: &[(&str, &str)],
    body: impl Into<Bytes>,
) -> (HeaderMap, String) {
    let (method, rest) = line.split_once(' ').unwrap();
    let (key, query) = rest.split_once('?').unwrap_or((rest, ""));
    let query: Vec<_> = query
        .split('&')
        .filter_map(|tables| tables.split_once('='))
        .collect();
    let target = S3Path {
        bucket: SERVER_BUCKET,
        key: key.as_bytes(),
        query: &query,
    };
    let headers = headers
        .iter()
        .map(|(name, value)| (name.parse().unwrap(), value.parse().unwrap()));
    let sent = client
        .s3()
        .send_request(method.parse().unwrap(), target, headers.collect(), body);
    let (headers, body) = sent.await.expect(line);
    (headers, String::from_utf8_lossy(&body).into())
}

async fn put(client: &ServerClient, key: &str, seed: u64) {
    send(client, &format!("PUT {key}"), &[], content(seed, LENGTH)).await;
}

async fn check(client: &ServerClient, key: &str, seed: u64) {
    let found = client.send(Method::GET, key.as_bytes(), "".into()).await;
    assert!(
        found.unwrap() == content(seed, LENGTH),
        "{key} has other bytes"
    );
}

async fn report(client: &ServerClient) -> DataReport {
    client
        .admin()
        .call(&REPAIRS, &Nothing {}, &Nothing {})
        .await
        .unwrap()
}

async fn until_converted(cluster: &Cluster, client: &ServerClient) {
    until("nothing is marked", async || {
        conversions::marks(&tables(cluster), None, 1)
            .unwrap()
            .is_empty()
    })
    .await;
    assert_eq!(report(client).await.unconverted_bytes, 0);
    assert_eq!(consistency::check(&tables(cluster)), Ok(Vec::new()));
}

/// Returns the newest tables that a server has.
fn tables(cluster: &Cluster) -> consensus::Snapshot {
    let of = |nth| cluster.handle(Server(nth))?.group()?.stale_read().ok();
    (0..cluster.options().servers)
        .filter_map(of)
        .max_by_key(|shard| shard.index())
        .unwrap()
}

fn units(cluster: &Cluster, key: &str) -> Vec<ClassUnit> {
    let tables = tables(cluster);
    let (_, row) = query::object(&tables, &name(key)).unwrap().unwrap();
    query::units_of_body(&tables, row.body).unwrap()
}

/// Returns an `S` for each stripe of an object, and a `c` for each chunk.
fn shape(cluster: &Cluster, key: &str) -> String {
    let letter = |(_, unit)| match unit {
        Unit::Stripe(_) => 'S',
        Unit::Chunk(_) => 'c',
    };
    units(cluster, key).into_iter().map(letter).collect()
}

pub fn name(key: &str) -> ObjectName {
    ObjectName {
        bucket: BucketName::parse(SERVER_BUCKET).unwrap(),
        key: ObjectKey::parse(key.as_bytes()).unwrap(),
    }
}

pub fn objects(cluster: &Cluster) -> Objects {
    cluster.handle(Server(0)).unwrap().objects().unwrap()
}

fn publish(stored: &StoredBody) -> Change {
    Change::PutObject(PutObject {
        name: name("k"),
        make_bucket: false,
        when: Default::default(),
        body: stored.body.clone(),
        size: stored.size,
        etag: stored.etag.clone(),
        content_type: "a/b".into(),
        user_metadata: Vec::new(),
    })
}

async fn open(cluster: &Cluster, key: &str) -> ObjectReader {
    let request = GetRequest {
        name: name(key),
        read_quorum: 1,
    };
    objects(cluster).open(request).await.unwrap()
}

pub async fn read(reader: &ObjectReader) -> Vec<u8> {
    let body = reader.read(0..reader.head().row.size).await.unwrap();
    body.try_collect::<Vec<_>>().await.unwrap().concat()
}
