//! Objects in stripes of Reed–Solomon shards, through a real `kvfs up`.

use std::path::{Path, PathBuf};

use harness::RoleCluster;
use serde_json::Value;

use super::support::{self, HttpResponse, Requests, noise, until};

const EC: (&str, &str) = ("X-KVFS-EC", "4+2");

/// Starts a store in which each chunk has a file, so that tests can take single shards away.
fn start(variables: &[(&str, &str)]) -> RoleCluster {
    let variables = [&[("UP_SEGMENTS", "false")], variables].concat();
    support::up_in(tempfile::tempdir().unwrap(), &["--nodes", "6"], &variables)
}

fn put(store: &RoleCluster, key: &str, headers: &[(&str, &str)], body: &[u8]) -> Value {
    let response = store.send_request("PUT", &format!("/v1/o/b/{key}"), headers, body);
    assert_eq!(response.status, 201, "{}", response.error());
    response.json()
}

fn get(store: &RoleCluster, key: &str) -> HttpResponse {
    store.send_request("GET", &format!("/v1/o/b/{key}"), &[], &[])
}

/// Returns the ids of the shards of stripe `index` in a put's response, the data shards first.
fn shards(put: &Value, index: usize) -> Vec<String> {
    let shards = put["stripes"][index]["shards"].as_array().unwrap();
    shards
        .iter()
        .map(|shard| shard["chunk_id"].as_str().unwrap().to_string())
        .collect()
}

/// The files of a chunk, on all nodes.
fn files(store: &RoleCluster, id: &str) -> Vec<PathBuf> {
    let nodes = std::fs::read_dir(store.dir.join("kvfs-data/nodes")).unwrap();
    let file = |node: &Path| node.join("chunks").join(&id[..2]).join(&id[2..]);
    nodes
        .map(|node| file(&node.unwrap().path()))
        .filter(|file| file.exists())
        .collect()
}

/// Moves the files of some shards aside until it is dropped.
struct Away(Vec<PathBuf>);

impl Away {
    fn take(store: &RoleCluster, ids: &[&String]) -> Self {
        let found: Vec<_> = ids.iter().flat_map(|id| files(store, id)).collect();
        assert_eq!(found.len(), ids.len(), "each shard has one copy");
        found
            .iter()
            .for_each(|file| std::fs::rename(file, file.with_extension("away")).unwrap());
        Self(found)
    }
}

impl Drop for Away {
    fn drop(&mut self) {
        self.0
            .iter()
            .for_each(|file| std::fs::rename(file.with_extension("away"), file).unwrap());
    }
}

fn counter(store: &RoleCluster, name: &str) -> u64 {
    let text = String::from_utf8(store.raw("GET", "/metrics", &[], &[]).body).unwrap();
    let line = text
        .lines()
        .find(|line| line.starts_with(&format!("{name}{{}} ")));
    line.map_or(0, |line| line.rsplit(' ').next().unwrap().parse().unwrap())
}

#[test]
fn an_object_in_stripes_from_put_to_delete() {
    let settings = [
        ("UP_CHUNK_SIZE", "16384"),
        ("UP_GC_INTERVAL", "50ms"),
        ("UP_GC_DELAY", "0s"),
    ];
    let store = start(&settings);
    // Two full stripes and a short one of 1,001 bytes.
    let body = noise(2 * 65_536 + 1001, 1);
    let done = put(&store, "key", &[EC, ("Content-Type", "text/x-test")], &body);
    assert_eq!(
        done["ec"],
        serde_json::json!({ "k": 4, "m": 2, "shard_size": 16_384, "data_size": body.len() })
    );
    assert_eq!(
        (&done["num_stripes"], &done["size"], &done["version"]),
        (&3.into(), &body.len().into(), &1.into())
    );
    let lengths: Vec<_> = (0..3)
        .map(|n| {
            (
                &done["stripes"][n]["data_len"],
                &done["stripes"][n]["shards"][5]["size"],
            )
        })
        .collect();
    let (full, last) = ((65_536.into(), 16_384.into()), (1001.into(), 256.into()));
    assert_eq!(
        lengths,
        [(&full.0, &full.1), (&full.0, &full.1), (&last.0, &last.1)]
    );
    for stripe in 0..3 {
        let mut nodes: Vec<_> = shards(&done, stripe)
            .iter()
            .flat_map(|id| files(&store, id))
            .collect();
        nodes
            .iter_mut()
            .for_each(|file| *file = file.ancestors().nth(3).unwrap().to_path_buf());
        nodes.sort();
        nodes.dedup();
        assert_eq!(nodes.len(), 6, "each shard is on a node of its own");
    }

    let expected = [
        ("content-type", "text/x-test".to_string()),
        ("content-length", body.len().to_string()),
        ("x-kvfs-version", "1".into()),
        ("x-kvfs-ec", "4+2".into()),
        ("x-kvfs-stripes", "3".into()),
        ("x-kvfs-chunks", String::new()),
        ("accept-ranges", "bytes".into()),
        ("etag", format!("\"{}\"", done["etag"].as_str().unwrap())),
    ];
    for method in ["GET", "HEAD"] {
        let response = store.send_request(method, "/v1/o/b/key", &[], &[]);
        assert_eq!(response.status, 200);
        assert!(method == "HEAD" || response.body == body);
        expected.iter().for_each(|(name, value)| {
            assert_eq!(response.header(name), *value, "{method}: {name}")
        });
    }

    // Within a shard, across shards, across stripes, all, and the last bytes.
    for (from, to) in [
        (0, 0),
        (5, 16_383),
        (16_000, 17_000),
        (60_000, 70_000),
        (1, 131_071),
        (131_072, 132_072),
        (0, 132_072),
    ] {
        let range = store.send_request(
            "GET",
            "/v1/o/b/key",
            &[("Range", &format!("bytes={from}-{to}"))],
            &[],
        );
        assert!(
            range.status == 206 && range.body == body[from..=to],
            "{from}-{to}: {}",
            range.error()
        );
    }

    let inspected: Value =
        serde_json::from_slice(&store.run(&["inspect", "b/key", "--output", "json"]).stdout)
            .unwrap();
    assert_eq!(
        (
            &inspected["ec"]["k"],
            &inspected["stripes"][2]["shards"].as_array().unwrap().len()
        ),
        (&4.into(), &6)
    );

    // Another object of the same bytes shares the stripes, and keeps them when the first one goes.
    put(&store, "twin", &[EC], &body);
    assert_eq!(
        store.send_request("DELETE", "/v1/o/b/key", &[], &[]).status,
        204
    );
    assert_eq!(get(&store, "twin").body, body);
    assert_eq!(
        store
            .send_request("DELETE", "/v1/o/b/twin", &[], &[])
            .status,
        204
    );
    let mut deadline = harness::Deadline::default();
    let ids: Vec<_> = (0..3).flat_map(|stripe| shards(&done, stripe)).collect();
    while ids.iter().any(|id| !files(&store, id).is_empty()) {
        assert!(deadline.pause(), "shards of no object stay");
    }

    let output = store.run(&["stat", "--output", "json"]);
    let totals: Value = serde_json::from_slice(&output.stdout).unwrap();
    for name in ["logical_bytes", "unique_bytes", "stored_bytes"] {
        assert_eq!(totals[name], 0, "{totals}");
    }
}

#[test]
fn two_lost_shards_are_tolerated_and_three_are_reported() {
    let store = start(&[("UP_CHUNK_SIZE", "16384")]);
    let body = noise(65_536 + 30_000, 2);
    let done = put(&store, "key", &[EC], &body);
    let first = shards(&done, 0);
    let before = counter(&store, "kvfs_ec_degraded_read_total");
    for a in 0..6 {
        for b in a + 1..6 {
            let _away = Away::take(&store, &[&first[a], &first[b]]);
            assert!(get(&store, "key").body == body, "without {a} and {b}");
            let range =
                store.send_request("GET", "/v1/o/b/key", &[("Range", "bytes=20000-50000")], &[]);
            assert!(
                range.status == 206 && range.body == body[20_000..=50_000],
                "without {a} and {b}"
            );
        }
    }

    let degraded = counter(&store, "kvfs_ec_degraded_read_total") - before;
    assert!(
        degraded >= 14,
        "{degraded} reads were degraded, and 14 of 15 pairs have a data shard"
    );
    {
        let _away = Away::take(&store, &[&first[0], &first[4], &first[5]]);
        let response = get(&store, "key");
        assert_eq!(
            (response.status, response.header("content-type").as_str()),
            (503, "application/json"),
            "{response:?}"
        );
        assert!(
            response.error().contains("3 of 4 shards that are needed"),
            "{}",
            response.error()
        );
        assert!(
            response.header("x-kvfs-ec").is_empty(),
            "nothing of the object goes with a refusal"
        );
        let whole =
            store.send_request("GET", "/v1/o/b/key", &[("Range", "bytes=65536-95535")], &[]);
        assert!(
            whole.status == 206 && whole.body == body[65_536..],
            "the other stripe is whole"
        );
    }

    // A damaged shard counts as a lost one.
    let damaged = files(&store, &first[1]).remove(0);
    let mut bytes = std::fs::read(&damaged).unwrap();
    bytes[100] ^= 1;
    std::fs::write(&damaged, &bytes).unwrap();
    let _away = Away::take(&store, &[&first[2]]);
    assert_eq!(get(&store, "key").body, body);

    // The reader reports it in the background, and the repair may already have happened.
    let mut deadline = harness::Deadline::default();
    loop {
        let status = store.run(&["status", "--output", "json"]).stdout;
        let status: Value = serde_json::from_slice(&status).unwrap();
        let is_repaired = std::fs::read(&damaged).is_ok_and(|now| now != bytes);
        if is_repaired || status["degraded"].as_u64() >= Some(1) {
            break;
        }
        assert!(deadline.pause(), "not reported: {status}");
    }
}

#[test]
fn bodies_of_every_length_around_the_borders_come_back() {
    let store = start(&[("UP_CHUNK_SIZE", "16384")]);
    let all = noise(3 * 65_536, 3);
    let (shard, stripe) = (16_384_usize, 65_536_usize);
    for at in [
        stripe,
        stripe + 256,
        stripe + shard,
        stripe + 4 * 64,
        2 * stripe,
    ] {
        for length in [at - 1, at, at + 1] {
            let done = put(&store, "key", &[EC], &all[..length]);
            let small = length <= 65_536;
            assert_eq!(done["chunks"].is_array(), small, "{length}");
            let response = get(&store, "key");
            assert!(
                response.status == 200 && response.body == all[..length],
                "{length}: {}",
                response.error()
            );
            let tail = store.send_request("GET", "/v1/o/b/key", &[("Range", "bytes=-7")], &[]);
            assert_eq!(tail.body, all[length - 7..length], "{length}");
        }
    }

    // Small objects are stored as M + 1 copies.
    let done = put(&store, "small", &[EC], b"hello");
    let copies = done["chunks"][0]["replicas"].as_array().unwrap().len();
    assert!((2..=3).contains(&copies), "{done}");
    assert_eq!(get(&store, "small").header("x-kvfs-chunks"), "1");
    put(&store, "empty", &[EC], b"");
    assert_eq!(get(&store, "empty").header("content-length"), "0");
}

#[test]
fn stripes_can_end_at_content_defined_cuts() {
    let store = start(&[]);
    let old = noise(12 << 20, 4);
    let new = [&[0xAA], &old[..]].concat();
    let cut = [EC, ("X-KVFS-Chunk-Mode", "cdc")];
    let (first, second) = (
        put(&store, "old", &cut, &old),
        put(&store, "new", &cut, &new),
    );
    let stripes = |done: &Value| -> Vec<(String, u64)> {
        let stripe = |stripe: &Value| {
            (
                stripe["stripe_id"].as_str().unwrap().to_string(),
                stripe["data_len"].as_u64().unwrap(),
            )
        };
        done["stripes"]
            .as_array()
            .unwrap()
            .iter()
            .map(stripe)
            .collect()
    };

    let (first, second) = (stripes(&first), stripes(&second));
    assert!(first.len() > 2 && first.len() == second.len(), "{first:?}");
    assert_eq!(
        (&first[1..], first[0].1 + 1),
        (&second[1..], second[0].1),
        "only the first stripe is another"
    );
    assert!(get(&store, "old").body == old && get(&store, "new").body == new);
    let across = first[0].1 as usize - 10;
    let range = store.send_request(
        "GET",
        "/v1/o/b/old",
        &[("Range", &format!("bytes={across}-{}", across + 20))],
        &[],
    );
    assert_eq!(range.body, old[across..=across + 20]);
}

#[test]
fn impossible_redundancy_is_refused_before_the_upload() {
    let store = start(&[("UP_BODY_BUDGET", "33554432")]);
    let table = [
        ("5+2", "EC 5+2 requires 7 DNs, cluster has 6"),
        ("x", "is not of the form K+M"),
        ("0+1", "0+1 is not a valid scheme"),
        (
            "1+5",
            "two stripes of EC 1+5 take 100663296 bytes, and the gateway holds 33554432 at most",
        ),
    ];
    for (scheme, message) in table {
        let response = store.send_request("PUT", "/v1/o/b/key", &[("X-KVFS-EC", scheme)], b"hello");
        assert!(
            response.status == 400 && response.error().contains(message),
            "{scheme}: {response:?}"
        );
    }

    assert_eq!(get(&store, "key").status, 404);
}

#[test]
fn bucket_policy_provides_defaults_for_requests() {
    let store = start(&[]);
    let policy = |flags: &[&str]| {
        let output =
            store.run(&[&["bucket", "redundancy", "b", "--output", "json"], flags].concat());
        assert!(
            output.status.success(),
            "{}",
            String::from_utf8_lossy(&output.stderr)
        );
        serde_json::from_slice::<Value>(&output.stdout).unwrap()
    };

    let missing = store.run(&["bucket", "redundancy", "b", "--ec", "4+2"]);
    assert!(
        !missing.status.success() && String::from_utf8_lossy(&missing.stderr).contains(" it first")
    );
    assert!(store.run(&["mb", "b"]).status.success());
    assert_eq!(policy(&[]), serde_json::json!({}));
    let body = noise(100_000, 5);

    // A gateway learns of a policy a moment later.
    assert_eq!(policy(&["--ec", "4+2"]), serde_json::json!({ "ec": "4+2" }));
    until("stripes by policy", || {
        put(&store, "key", &[], &body)["ec"]["k"] == 4
    });
    let copies = put(
        &store,
        "copies",
        &[("X-KVFS-EC", "none"), ("X-KVFS-W", "3")],
        &body,
    );
    assert_eq!(
        copies["chunks"][0]["replicas"].as_array().unwrap().len(),
        3,
        "a request has the last word"
    );
    assert!(put(&store, "other", &[("X-KVFS-EC", "2+1")], &body)["ec"]["k"] == 2);

    assert_eq!(
        policy(&["--copies", "2", "-W", "2", "-R", "2"])["copies"],
        2
    );
    until("two copies by policy", || {
        put(&store, "two", &[], &body)["chunks"][0]["replicas"]
            .as_array()
            .is_some_and(|on| on.len() == 2)
    });
    assert_eq!(get(&store, "two").body, body);
    let refused = store.send_request("PUT", "/v1/o/b/two", &[("X-KVFS-W", "3")], &body);
    assert!(
        refused.status == 400 && refused.error().contains("exceeds available replicas 2"),
        "{refused:?}"
    );
    // These bytes are in no other object, so there are exactly two copies.
    let body = noise(100_000, 6);
    // The policy's read quorum applies: with one of the two copies damaged, no two copies agree, so
    // the read fails. A request can still ask for a quorum of one.
    let two = put(&store, "two", &[], &body)["chunks"][0]["chunk_id"]
        .as_str()
        .unwrap()
        .to_string();
    let file = files(&store, &two).remove(0);
    let whole = std::fs::read(&file).unwrap();
    std::fs::write(
        &file,
        [&whole[..99], &[whole[99] ^ 1], &whole[100..]].concat(),
    )
    .unwrap();
    assert_eq!(get(&store, "two").status, 502);
    let one = store.send_request("GET", "/v1/o/b/two", &[("X-KVFS-R", "1")], &[]);
    assert!(one.status == 200 && one.body == body, "{}", one.error());
    assert_eq!(policy(&["--reset"]), serde_json::json!({}));
    let three = || {
        store
            .send_request("PUT", "/v1/o/b/three", &[("X-KVFS-W", "3")], &body)
            .status
    };

    until("three copies again", || three() == 201);
}
