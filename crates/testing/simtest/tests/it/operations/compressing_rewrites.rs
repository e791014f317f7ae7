//! `kvfs bucket rewrite` with compressed objects, and with the option `--compress`.

use admin_api::status::space::RewritePlan;
use api::Query;
use client::s3::S3Path;
use domain::compression::Encoding;
use domain::id::hex;
use domain::record::ObjectName;
use domain::stripe::ClassUnit;
use domain::{BucketName, LogPosition, ObjectKey, Scheme};
use futures_util::TryStreamExt;
use http::HeaderMap;
use meta::{Table, holders, query};
use sim::cluster::on_one_thread;
use simtest::checks;

use super::rewrites::{fill_to, send};
use super::*;

const REWRITE: &str = "kvfs bucket rewrite data --wait";

/// A log of this length gets stripes, although it shrinks to less than 1 MiB.
const LOG_BYTES: usize = 2 << 20;

#[test]
fn rewrite_gives_a_compressed_object_the_stripes_of_an_upload() {
    on_one_thread(async {
        let site = start(Shape::of(&[6])).await;
        set(&site, "kvfs cluster compression on").await;
        set(&site, "kvfs cluster redundancy copies").await;
        send(&site, Method::PUT, "data/log", log(1)).await;
        let (encoding, _) = stored(&site, "data/log").await;
        let length = encoding.compressed.unwrap().length.0;
        assert!((100 << 10..1 << 20).contains(&length), "{length}");

        // A rewrite does not decompress, even if compression is off.
        set(&site, "kvfs cluster compression off").await;
        for scheme in ["4+2", "3+2"] {
            set(&site, &format!("kvfs cluster redundancy {scheme}")).await;
            expect(&site, 0, REWRITE, 0, "0 failed").await;
            let query = Query::redundancy(body_of(&site, "data/log").await);
            let objects = site.cluster.gateway(0).unwrap();
            let found = objects.query(query).await.unwrap();
            assert_eq!(found.schemes, [scheme.parse::<Scheme>().unwrap()]);
            assert_eq!(stored(&site, "data/log").await.0, encoding);
            expect(&site, 0, REWRITE, 0, " 0 rewritten").await;
        }
        assert!(send(&site, Method::GET, "data/log", Vec::new()).await == log(1));
    })
}

#[test]
fn rewrite_of_a_compressed_bucket_starts_if_its_stored_bytes_fit() {
    on_one_thread(async {
        let site = start(Shape::of(&[6])).await;
        set(&site, "kvfs cluster compression on").await;
        send(&site, Method::PUT, "other/", Vec::new()).await;
        for nth in 10..16 {
            send(&site, Method::PUT, &format!("data/{nth}"), log(nth)).await;
            let random = content(nth, LOG_BYTES);
            send(&site, Method::PUT, &format!("other/{nth}"), random).await;
        }
        fill_to(&site, 72);
        set(&site, "kvfs bucket redundancy data --copies 3").await;

        let plan = plan(&site, "data").await;
        assert_eq!(plan.lacking_bytes, 0, "{plan:?}");
        assert!(plan.possibly_lacking_bytes > 0, "{plan:?}");
        expect(&site, 0, REWRITE, 0, "0 failed").await;
    })
}

#[test]
fn copies_are_compressed_even_on_full_disks() {
    on_one_thread(async {
        let site = start(Shape::of(&[6])).await;
        set(&site, "kvfs cluster compression off").await;
        set(&site, "kvfs bucket redundancy data --copies 3").await;
        expect(&site, 0, REWRITE, 0, "0 failed").await;
        send(&site, Method::PUT, "data/log", log(1)).await;
        set(&site, "kvfs cluster compression on").await;
        site.run(0, "kvfs gc --apply").await;
        fill_to(&site, 100);
        pass(3 * SECOND).await;

        let line = "kvfs bucket rewrite data --compress --wait";
        expect(&site, 0, line, 0, " 1 rewritten").await;
        assert!(stored(&site, "data/log").await.0.compressed.is_some());
        assert!(send(&site, Method::GET, "data/log", Vec::new()).await == log(1));
    })
}

#[test]
fn one_side_of_a_fork_gets_a_warning_and_no_reserved_space() {
    on_one_thread(async {
        let site = start(Shape::of(&[6])).await;
        set(&site, "kvfs cluster compression off").await;
        set(&site, "kvfs bucket redundancy data --copies 3").await;
        expect(&site, 0, REWRITE, 0, "0 failed").await;
        send(&site, Method::PUT, "data/log", log(1)).await;
        set(&site, "kvfs bucket fork data other").await;
        set(&site, "kvfs bucket redundancy other --copies 3").await;
        set(&site, "kvfs cluster compression on").await;
        site.run(0, "kvfs gc --apply").await;
        fill_to(&site, 100);
        pass(3 * SECOND).await;

        let line = "kvfs bucket rewrite data --compress";
        let dry_run = format!("{line} --dry-run");
        expect(&site, 0, &dry_run, 0, "the store can grow").await;
        set(&site, line).await;
        pass(120 * SECOND).await;
        assert!(stored(&site, "data/log").await.0.compressed.is_none());

        set(&site, "kvfs bucket rewrite data --stop").await;
        let all = "kvfs bucket rewrite --all --compress --wait";
        expect(&site, 0, all, 0, "0 failed").await;
        for path in ["data/log", "other/log"] {
            assert!(stored(&site, path).await.0.compressed.is_some(), "{path}");
        }
    })
}

#[test]
fn compression_of_existing_objects_keeps_them_shared_and_readable() {
    on_one_thread(async {
        let site = start(Shape::of(&[6])).await;
        set(&site, "kvfs cluster compression off").await;
        set(&site, "kvfs bucket history data --keep 7d").await;
        send(&site, Method::PUT, "data/log", log(1)).await;
        send(&site, Method::PUT, "data/gone", log(2)).await;
        put_with(
            &site,
            "copy",
            ("x-amz-copy-source", "/data/log"),
            Vec::new(),
        )
        .await;
        let encrypted = ("x-amz-server-side-encryption", "AES256");
        put_with(&site, "secret", encrypted, log(3)).await;
        send(&site, Method::DELETE, "data/gone", Vec::new()).await;
        set(&site, "kvfs bucket fork data other").await;

        let all = "kvfs bucket rewrite --all --compress --wait";
        expect(&site, 0, all, 4, "compression is off").await;
        set(&site, "kvfs cluster compression with-encryption").await;

        let secret = stored(&site, "data/secret").await;
        let usage = site.run(0, "kvfs usage data --json").await.text;
        let objects = site.cluster.gateway(0).unwrap();
        let opened = objects.open_version(&name("data/log"), None, None).await;
        let reader = opened.unwrap().version.unwrap().reader;
        let mut running = reader.read(0..LOG_BYTES as u64).await.unwrap();
        expect(&site, 0, all, 0, "0 failed").await;

        let mut bytes = Vec::new();
        while let Some(frame) = running.try_next().await.unwrap() {
            bytes.extend_from_slice(&frame);
        }
        assert!(bytes == log(1));
        let compressed = stored(&site, "data/log").await;
        assert!(compressed.0.compressed.is_some());
        for path in ["data/copy", "other/log", "other/copy"] {
            assert_eq!(stored(&site, path).await, compressed, "{path}");
            assert!(send(&site, Method::GET, path, Vec::new()).await == log(1));
        }
        assert_eq!(stored(&site, "data/secret").await, secret);
        expect(&site, 0, "kvfs usage data --json", 0, &usage).await;
        expect(&site, 0, all, 0, " 0 rewritten").await;

        // A new copy shares the compressed body.
        put_with(
            &site,
            "late",
            ("x-amz-copy-source", "/data/log"),
            Vec::new(),
        )
        .await;
        let late = body_of(&site, "data/late").await;
        assert_eq!(late, body_of(&site, "data/log").await);

        // The deleted object in the history is compressed too.
        let tables = checks::tables(&site.cluster).await.unwrap();
        let (kept, _) = holders::page(&tables, Table::Changes, None, 100).unwrap();
        let gone = kept.iter().find(|(name, _)| name.starts_with("data/gone"));
        let encoding = query::encoding(&tables, gone.unwrap().1).unwrap();
        assert!(encoding.compressed.is_some());
    })
}

#[test]
fn plan_says_how_much_the_next_backup_copies() {
    on_one_thread(async {
        let site = start(Shape::of(&[6])).await;
        set(&site, "kvfs cluster compression off").await;
        send(&site, Method::PUT, "data/log", log(1)).await;
        send(&site, Method::PUT, "data/random", content(9, LOG_BYTES)).await;
        set(&site, "kvfs cluster compression on").await;
        assert_eq!(plan(&site, "data").await.compressible_bytes, 0);
        expect(&site, 0, "kvfs bucket rewrite none --dry-run", 3, "").await;

        let planned = plan(&site, "data --compress").await;
        let line = "kvfs bucket rewrite data --compress --dry-run";
        expect(&site, 0, line, 0, "`kvfs backup` copies about").await;
        expect(&site, 0, line, 0, "unless other buckets share").await;
        let status = "kvfs bucket rewrite data --status";
        expect(&site, 0, status, 0, "no rewrite").await;

        let line = "kvfs bucket rewrite data --compress --wait";
        expect(&site, 0, line, 0, " 1 rewritten").await;
        let (encoding, _) = stored(&site, "data/log").await;
        let written = encoding.compressed.unwrap().length.0;
        let error = planned.backup_bytes.abs_diff(written);
        assert!(error < written / 5, "{planned:?}, {written}");
    })
}

/// Returns a log that shrinks to about a sixth.
fn log(seed: u64) -> Vec<u8> {
    let line = |id: &[u8]| format!("{} GET /index.html was served from the cache\n", hex(id));
    let text: String = content(seed, LOG_BYTES / 8).chunks(6).map(line).collect();
    text.as_bytes()[..LOG_BYTES].to_vec()
}

/// Runs a command, and waits until the gateway knows its effect.
async fn set(site: &Site, line: &str) {
    expect(site, 0, line, 0, "").await;
    pass(3 * SECOND).await;
}

async fn plan(site: &Site, arguments: &str) -> RewritePlan {
    let line = format!("kvfs bucket rewrite {arguments} --dry-run --json");
    site.run(0, &line).await.json().unwrap()
}

async fn put_with(site: &Site, key: &str, header: (&'static str, &str), body: Vec<u8>) {
    let target = S3Path {
        bucket: "data",
        key: key.as_bytes(),
        query: &[],
    };
    let mut headers = HeaderMap::new();
    headers.insert(header.0, header.1.parse().unwrap());
    let s3 = site.clients[0].s3();
    let sent = s3.send_request(Method::PUT, target, headers, body);
    sent.await.unwrap();
}

fn name(path: &str) -> ObjectName {
    let (bucket, key) = path.split_once('/').unwrap();
    ObjectName {
        bucket: BucketName::parse(bucket).unwrap(),
        key: ObjectKey::parse(key.as_bytes()).unwrap(),
    }
}

async fn body_of(site: &Site, path: &str) -> LogPosition {
    let tables = checks::tables(&site.cluster).await.unwrap();
    query::object(&tables, &name(path)).unwrap().unwrap().1.body
}

/// Returns the encoding of an object, and the hashes of its chunks or stripes.
async fn stored(site: &Site, path: &str) -> (Encoding, Vec<ClassUnit>) {
    let body = body_of(site, path).await;
    let tables = checks::tables(&site.cluster).await.unwrap();
    let encoding = query::encoding(&tables, body).unwrap();
    (encoding, query::units_of_body(&tables, body).unwrap())
}
