//! The only coordinator loses its disk, and its metadata comes back from the data nodes.

use std::collections::BTreeMap;
use std::process::Output;

use admin_api::endpoints::{BACKUP_HISTORY, STATUS};
use domain::backup::{BackupRef, decode_list};
use domain::record::ChunkRef;
use harness::{Role, RoleCluster, Shape};
use needs::Need;
use serde_json::Value;

use super::support::{self, FAKETIME, Requests, SECRETS, kvfs, noise, wait};

/// Starts three data nodes, a coordinator without a group, and a gateway.
fn start() -> RoleCluster {
    start_with("100ms")
}

/// Does the same with this interval between full backups.
fn start_with(interval: &str) -> RoleCluster {
    let shape = Shape {
        coords: 1,
        edges: 1,
        nodes: 3,
    };
    let variables = [
        ("COORD_PEERS", ""),
        ("COORD_SELF_URL", ""),
        ("COORD_DATA_DIR", "meta"),
        ("COORD_NODE_BACKUPS", interval),
        ("COORD_GC_INTERVAL", "100ms"),
        ("COORD_GC_DELAY", "0s"),
    ];
    let builder = RoleCluster::of(shape).variables(Role::Coord, &variables);
    // Each chunk is a file, so that a test can remove it.
    let builder = builder.variables(Role::Node, &[("DN_SEGMENTS", "false")]);
    support::cluster(builder, tempfile::tempdir().unwrap())
}

/// Starts three data nodes and a gateway that hosts the coordinator, without a cluster secret.
fn start_open() -> RoleCluster {
    let no_secret = (SECRETS[0].0, "");
    let variables = [
        no_secret,
        ("EDGE_DATA_DIR", "meta"),
        ("EDGE_NODE_BACKUPS", "100ms"),
        ("EDGE_GC_INTERVAL", "100ms"),
        ("EDGE_GC_DELAY", "0s"),
    ];
    let builder = RoleCluster::hosted(3).variables(Role::Node, &[no_secret]);
    support::cluster(
        builder.variables(Role::Edge, &variables),
        tempfile::tempdir().unwrap(),
    )
}

/// Returns the address of the process with the coordinator.
fn host(cluster: &RoleCluster) -> &str {
    cluster
        .coord_addrs
        .first()
        .unwrap_or_else(|| &cluster.edge().address)
}

/// Runs a command without an address.
fn offline(cluster: &RoleCluster, arguments: &[&str]) -> Output {
    let is_open = cluster.coords.is_empty();
    let secrets = if is_open { &SECRETS[1..] } else { &SECRETS };
    let mut command = kvfs(&cluster.dir);
    command.args(arguments).envs(secrets.iter().copied());
    command.output().unwrap()
}

/// Asks the coordinator for a JSON value.
fn send_request(cluster: &RoleCluster, arguments: &[&str]) -> Value {
    let more = ["--output", "json", "--coord", host(cluster)];
    json(&offline(cluster, &[arguments, &more].concat()))
}

/// Returns the backups on the nodes. It starts no process, because tests poll it.
fn history(cluster: &RoleCluster) -> Value {
    let history = wait(async { Ok(cluster.admin().fetch(&BACKUP_HISTORY).await?) });
    serde_json::to_value(history.on_nodes).unwrap()
}

/// Waits until all nodes know a backup with everything up to now.
fn until_backed_up(cluster: &RoleCluster) {
    let now = send_request(cluster, &["meta", "hash"])["index"].as_u64();
    let mut deadline = harness::Deadline::default();
    loop {
        let history = history(cluster);
        let newest = &history["history"][0];
        if newest["index"].as_u64() >= now && newest["nodes"] == 3 {
            return;
        }
        assert!(deadline.pause(), "{now:?}: {history}");
    }
}

fn restore(cluster: &RoleCluster, nodes: &[&str]) -> Output {
    let mut arguments = vec!["meta", "restore", "--data-dir", "meta", "--output", "json"];
    arguments.push("--from-nodes");
    arguments.extend(nodes);
    offline(cluster, &arguments)
}

fn json(output: &Output) -> Value {
    assert!(output.status.success(), "{output:?}");
    serde_json::from_slice(&output.stdout).unwrap()
}

fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[test]
fn lost_coordinator_is_restored_from_the_nodes() {
    let mut cluster = start();
    let dir = cluster.dir.clone();
    let endpoint = cluster.edge().address.clone();
    let run = |arguments: &[&str]| {
        let mut command = kvfs(&dir);
        command.args(arguments).envs(SECRETS);
        command.args(["--endpoint", &endpoint]).output().unwrap()
    };

    // Objects are written, overwritten and deleted, while backups are made.
    let mut written = BTreeMap::new();
    for nth in 0..20 {
        let (key, bytes) = (format!("b/{}", nth % 12), noise(10_000, nth));
        std::fs::write(cluster.dir.join("file"), &bytes).unwrap();
        assert!(run(&["put", "file", &key]).status.success());
        written.insert(key, bytes);
    }
    for key in ["b/0", "b/11"] {
        assert!(run(&["rm", key]).status.success());
        written.remove(key);
    }
    until_backed_up(&cluster);
    let metrics = support::exchange(host(&cluster), "GET", "/metrics", &[], b"").body;
    let metrics = String::from_utf8(metrics).unwrap();
    let mut lines = metrics.lines();
    let age = lines.find_map(|line| line.strip_prefix("kvfs_node_backup_age_seconds "));
    assert!(age.is_some_and(|age| age != "-1"), "{metrics}");
    std::fs::write(cluster.dir.join("file"), "perhaps too late").unwrap();
    assert!(run(&["put", "file", "b/late"]).status.success());

    wait(cluster.kill_coord(0));
    std::fs::remove_dir_all(cluster.dir.join("meta")).unwrap();
    let nodes: Vec<_> = cluster.node_addrs.iter().map(String::as_str).collect();
    let restored = json(&restore(&cluster, &nodes));
    assert!(restored["generation"].as_u64() > Some(1), "{restored}");
    let expected = (Some(3), serde_json::json!([]));
    let found = (
        restored["from_nodes"].as_u64(),
        restored["lost_keys"].clone(),
    );
    assert_eq!(found, expected, "{restored}");
    assert!(!cluster.dir.join("meta.from-nodes").exists());

    wait(cluster.restart_coord(0));
    let mut deadline = harness::Deadline::default();
    for (key, bytes) in &written {
        // The gateway needs a moment to register with the restored metadata.
        while run(&["get", key, "-"]).stdout != *bytes {
            assert!(deadline.pause(), "{key}: {:?}", run(&["get", key]));
        }
    }
    let listed = String::from_utf8(run(&["ls", "b"]).stdout).unwrap();
    let expected = written.len();
    let count = listed
        .lines()
        .filter(|line| !line.ends_with("late"))
        .count();
    assert_eq!(count, expected, "{listed}");
    let late = run(&["get", "b/late", "-"]);
    assert!(late.status.code() == Some(3) || late.stdout == b"perhaps too late");

    // Deletes are allowed again, and nothing is missing.
    let released = send_request(&cluster, &["meta", "release-hold", "--force"]);
    assert_eq!(released["objects_hurt"], 0, "{released}");
    while send_request(&cluster, &["status"])["degraded"] != 0 {
        assert!(deadline.pause(), "{}", send_request(&cluster, &["status"]));
    }
    until_backed_up(&cluster);
    wait(cluster.stop_everything());

    // The directories contain everything that is needed to check them, and to save the objects.
    let directories = ["--node", "dn0", "dn1", "dn2"];
    let fsck = offline(
        &cluster,
        &[&["fsck", "--output", "json"], &directories[..]].concat(),
    );
    assert_eq!(json(&fsck)["verdict"], "complete", "{fsck:?}");
    let recover = [&["recover", "--to", "saved"], &directories[..]].concat();
    let recovered = offline(&cluster, &recover);
    assert!(recovered.status.success(), "{recovered:?}");
    for (key, bytes) in &written {
        assert_eq!(
            std::fs::read(cluster.dir.join("saved").join(key)).unwrap(),
            *bytes
        );
    }

    // Without the secret, the backup cannot be read.
    for (secret, code, says) in [
        ("", 2, "set KVFS_CLUSTER_SECRET"),
        (
            "the secret of another cluster",
            1,
            "not the secret of this cluster",
        ),
    ] {
        let mut fsck = kvfs(&cluster.dir);
        fsck.arg("fsck").args(directories).env(SECRETS[0].0, secret);
        let refused = fsck.output().unwrap();
        let text = stderr(&refused);
        assert!(
            refused.status.code() == Some(code) && text.contains(says),
            "{text}"
        );
    }
}

/// Without a cluster secret, the keys that sign URLs are encrypted with a file that is lost with
/// the coordinator. The first key is registered again.
#[test]
fn restore_without_a_cluster_secret_renews_the_keys() {
    let mut cluster = start_open();
    let run = |cluster: &RoleCluster, arguments: &[&str]| {
        let endpoint = ["--endpoint", host(cluster)];
        offline(cluster, &[arguments, &endpoint].concat())
    };
    std::fs::write(cluster.dir.join("file"), "hello").unwrap();
    assert!(run(&cluster, &["put", "file", "b/k"]).status.success());
    until_backed_up(&cluster);

    let nothing = restore(&cluster, &["127.0.0.1:1"]);
    let text = stderr(&nothing);
    assert!(
        nothing.status.code() == Some(5) && text.contains("no data node"),
        "{text}"
    );
    wait(cluster.kill_edge(0));
    std::fs::remove_dir_all(cluster.dir.join("meta")).unwrap();
    // Running nodes and directories can be mixed. One of them is enough to find the backup.
    let first = cluster.node_addrs[0].clone();
    let restored = json(&restore(&cluster, &[&first, "dn1", "dn2"]));
    assert_eq!(
        restored["lost_keys"],
        serde_json::json!(["v1"]),
        "{restored}"
    );

    wait(cluster.start_edge(0));
    let got = run(&cluster, &["get", "b/k", "-"]);
    assert_eq!(got.stdout, b"hello", "{got:?}");
}

/// A store that began with one disk must not keep a backup that only this disk has.
#[test]
fn new_nodes_replace_backups_with_too_few_copies() {
    let variables = [("EDGE_NODE_BACKUPS", "1h"), ("EDGE_REPLICAS", "1")];
    let builder = RoleCluster::hosted(1).variables(Role::Edge, &variables);
    let mut cluster = support::cluster(builder, tempfile::tempdir().unwrap());
    let until_listed_on = |cluster: &RoleCluster, expected: &[u64]| {
        let mut deadline = harness::Deadline::default();
        loop {
            let history = send_request(cluster, &["meta", "history"]);
            let listed = history["on_nodes"]["history"]
                .as_array()
                .into_iter()
                .flatten();
            if listed.map(|backup| &backup["nodes"]).eq(expected) {
                return;
            }
            assert!(deadline.pause(), "{expected:?}: {history}");
        }
    };
    until_listed_on(&cluster, &[1]);

    let nth = wait(cluster.start_another());
    let address = cluster.node(nth).unwrap().address.clone();
    send_request(&cluster, &["node", "add", &address]);
    until_listed_on(&cluster, &[2, 2]);
}

/// The second full backup is an hour away, so only the log has the objects.
#[test]
fn log_on_the_nodes_restores_what_no_full_backup_has() {
    let mut cluster = start_with("1h");
    let endpoint = cluster.edge().address.clone();
    let run = |cluster: &RoleCluster, arguments: &[&str]| {
        offline(cluster, &[arguments, &["--endpoint", &endpoint]].concat())
    };
    let mut deadline = harness::Deadline::default();
    while history(&cluster)["history"][0]["nodes"].as_u64() < Some(1) {
        assert!(deadline.pause(), "there is no first backup");
    }

    // Each object is in a different part of the backed-up log.
    for key in ["b/first", "b/second"] {
        std::fs::write(cluster.dir.join("file"), key).unwrap();
        assert!(run(&cluster, &["put", "file", key]).status.success());
        let now =
            domain::timestamp::rfc3339(platform::Clock::wall_ms(&bootstrap::SystemClock::new()));
        while history(&cluster)["log_time"].as_str() < Some(&now) {
            assert!(deadline.pause(), "{now}: {}", history(&cluster));
            let filler = cluster.send_request("PUT", "/v1/o/b/filler", &[], key.as_bytes());
            assert_eq!(filler.status, 201, "{filler:?}");
        }
    }
    let full = history(&cluster)["history"].clone();
    assert_eq!(full.as_array().unwrap().len(), 1, "{full}");

    wait(cluster.kill_coord(0));
    std::fs::remove_dir_all(cluster.dir.join("meta")).unwrap();
    let nodes: Vec<_> = cluster.node_addrs.iter().map(String::as_str).collect();
    let restored = json(&restore(&cluster, &nodes));
    assert!(
        restored["entry"].as_u64() > full[0]["index"].as_u64(),
        "{restored}"
    );
    assert_eq!(restored["skipped"], serde_json::json!([]));
    assert_eq!(restored["nodes_not_asked"], 0);
    let from = ["--from-nodes", nodes[0], "mistyped", "--output", "json"];
    let partial = json(&offline(
        &cluster,
        &[&["meta", "restore", "--data-dir", "other"], &from[..]].concat(),
    ));
    assert_eq!(partial["nodes_not_asked"], 2);
    assert!(
        partial["silent_nodes"][0].to_string().contains("mistyped"),
        "{partial}"
    );
    wait(cluster.restart_coord(0));
    for key in ["b/first", "b/second"] {
        // The gateway needs a moment to register with the restored metadata.
        while run(&cluster, &["get", key, "-"]).stdout != key.as_bytes() {
            assert!(deadline.pause(), "{:?}", run(&cluster, &["get", key]));
        }
    }
}

/// The number of a generation comes from the clock, and the nodes refuse an older generation.
#[test]
#[ignore = "soak test"]
fn second_restore_works_with_a_clock_that_is_behind_soak() {
    let test = "node_backups::second_restore_works_with_a_clock_that_is_behind_soak";
    if needs::skip_if_missing(test, &[Need::File(FAKETIME, "faketime")]).unwrap() {
        return;
    }
    let mut cluster = start_with("1h");
    backup_with_log(&cluster);
    wait(cluster.kill_coord(0));
    std::fs::remove_dir_all(cluster.dir.join("meta")).unwrap();
    let nodes: Vec<_> = cluster.node_addrs.iter().map(String::as_str).collect();
    let first = json(&restore(&cluster, &nodes));
    wait(cluster.restart_coord(0));
    support::until("the new generation has a backup", || {
        listed(&cluster, 0).is_some_and(|backup| first["generation"] == backup.info.generation)
    });
    wait(cluster.stop_everything());

    let entry = first["entry"].to_string();
    let mut again = kvfs(&cluster.dir);
    again
        .args(["meta", "restore", "--data-dir", "again", "--output", "json"])
        .args(["--entry", &entry, "--from-nodes", "dn0", "dn1", "dn2"])
        .envs(SECRETS)
        .envs([("LD_PRELOAD", FAKETIME), ("FAKETIME", "-1h")])
        .env("FAKETIME_DONT_FAKE_MONOTONIC", "1");
    let second = json(&again.output().unwrap());
    for field in ["generation", "index"] {
        assert!(
            second[field].as_u64() > first[field].as_u64(),
            "{first} {second}"
        );
    }
}

/// Changes the metadata until the first node lists a backup with a log, and returns that backup.
fn backup_with_log(cluster: &RoleCluster) -> BackupRef {
    let mut deadline = harness::Deadline::default();
    loop {
        for method in ["PUT", "DELETE"] {
            cluster.send_request(method, "/v1/b/b", &[], b"");
        }
        if let Some(backup) =
            listed(cluster, 0).filter(|backup| backup.state_after_replay() != backup.info)
        {
            return backup;
        }
        assert!(deadline.pause(), "there is no piece of the log");
    }
}

/// Returns the newest backup in the list of a node.
fn listed(cluster: &RoleCluster, node: usize) -> Option<BackupRef> {
    let list = std::fs::read(cluster.node_dir(node).join("backups")).ok()?;
    decode_list(&list).ok()?.into_iter().next()
}

/// Removes all three copies of a chunk.
fn lose(cluster: &RoleCluster, chunk: ChunkRef) {
    let id = chunk.id.to_string();
    for nth in 0..3 {
        let file = cluster.node_dir(nth).join("chunks");
        let file = file.join(&id[..2]).join(&id[2..]);
        super::support::until("the copy arrives", || std::fs::remove_file(&file).is_ok());
    }
}

/// Loses a chunk of the only backup, although no further full backup is due for an hour.
fn assert_replaced(lost: fn(&BackupRef) -> ChunkRef) {
    let cluster = start_with("1h");
    let backup = backup_with_log(&cluster);
    lose(&cluster, lost(&backup));

    offline(&cluster, &["repair", "check", "--coord", host(&cluster)]);
    let mut deadline = harness::Deadline::default();
    loop {
        let history = history(&cluster);
        let is_replaced =
            history["history"][1]["index"].as_u64() >= Some(backup.state_after_replay().index);
        let status = wait(async { Ok(cluster.admin().fetch(&STATUS).await?) });
        let status = serde_json::to_value(status).unwrap();
        if is_replaced && status["data"]["state"] == "safe" {
            break assert!(
                !status["warnings"].to_string().contains("backup"),
                "{status}"
            );
        }
        assert!(deadline.pause(), "{history} {status}");
    }
}

#[test]
fn lost_segment_of_the_log_is_replaced_by_full_backups() {
    assert_replaced(|backup| backup.log[0].chunk);
}

#[test]
fn lost_chunk_of_a_full_backup_is_replaced() {
    assert_replaced(|backup| backup.chunks[0]);
}

#[test]
fn fsck_and_recover_fail_if_the_log_is_cut() {
    let mut cluster = start_with("1h");
    let backup = backup_with_log(&cluster);
    wait(cluster.stop_everything());
    let run = |verb: &[&str]| offline(&cluster, &[verb, &["--node", "dn0", "dn1", "dn2"]].concat());
    let whole = run(&["recover", "--to", "whole"]);
    assert!(whole.status.success(), "{whole:?}");

    lose(&cluster, backup.log[0].chunk);
    for verb in [&["fsck"][..], &["recover", "--to", "cut"]] {
        let cut = run(verb);
        assert_eq!(cut.status.code(), Some(11), "{cut:?}");
        assert!(stderr(&cut).contains("not used: the log after"), "{cut:?}");
    }
}
