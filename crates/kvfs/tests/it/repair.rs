//! A node that dies is repaired without an operator, and accepted when it returns.

use std::sync::Arc;

use admin_api::endpoints::STATUS;
use bootstrap::RealDisk;
use harness::{Role, RoleCluster};
use serde_json::Value;

use super::support::{self, Requests, SECRETS, kvfs, noise, wait};

#[rustfmt::skip]
const EAGER: [(&str, &str); 7] = [
    ("EDGE_SCRUB_PERIOD", "4s"),
    ("EDGE_REBALANCE_AFTER", "1s"),
    ("EDGE_REPAIR_AFTER", "1s"),
    ("EDGE_GC_INTERVAL", "250ms"),
    ("EDGE_GC_DELAY", "0s"),
    ("EDGE_SWEEP_INTERVAL", "1s"),
    ("EDGE_SWEEP_DELAY", "0s"),
];

const NODES: usize = 7;

fn content(nth: u64) -> Vec<u8> {
    if nth == 19 {
        vec![0; 200_000]
    } else {
        noise(200_000, nth)
    }
}

/// Starts data nodes, and a gateway with its own coordinator.
fn start() -> RoleCluster {
    let builder = RoleCluster::hosted(NODES).variables(Role::Edge, &EAGER);
    support::cluster(builder, tempfile::tempdir().unwrap())
}

/// Runs a command and returns its output, which must be a success.
fn run(cluster: &RoleCluster, arguments: &[&str]) -> Vec<u8> {
    let mut command = kvfs(&cluster.dir);
    let command = command.args(arguments).envs(SECRETS);
    let output = command
        .args(["--endpoint", &cluster.edge().address])
        .output();
    let output = output.unwrap();
    assert!(output.status.success(), "{arguments:?}: {output:?}");
    output.stdout
}

/// Stores 20 objects, half of them in stripes. All shards of the last one are equal.
fn fill(cluster: &RoleCluster) {
    for nth in 0..20 {
        let scheme = (nth % 2 == 1).then_some(("X-KVFS-EC", "4+2"));
        let path = format!("/v1/o/b/file{nth}");
        let put = cluster.send_request("PUT", &path, scheme.as_slice(), &content(nth));
        assert_eq!(put.status, 201, "{path}: {}", put.error());
    }
}

fn check(cluster: &RoleCluster) {
    for nth in 0..20 {
        let got = cluster.send_request("GET", &format!("/v1/o/b/file{nth}"), &[], b"");
        assert!(got.body == content(nth), "file{nth}: {}", got.error());
    }
}

/// Waits until the status is as expected.
fn until(cluster: &RoleCluster, what: &str, holds: impl Fn(&Value) -> bool) -> Value {
    let mut deadline = harness::Deadline::default();
    loop {
        let status = wait(async { Ok(cluster.admin().fetch(&STATUS).await?) });
        let status = serde_json::to_value(status).unwrap();
        if holds(&status) {
            return status;
        }
        assert!(deadline.pause(), "{what}: {status}");
    }
}

/// Stops everything, and compares all records with all files.
fn fsck(mut cluster: RoleCluster) -> Value {
    run(&cluster, &["meta", "backup", "--out", "backup"]);
    let running = (0..cluster.nodes.len()).filter(|nth| cluster.nodes[*nth].is_some());
    let mut fsck = kvfs(&cluster.dir);
    fsck.args(["fsck", "--meta", "backup", "--output", "json", "--node"]);
    fsck.args(running.map(|nth| cluster.node_dir(nth)));
    wait(cluster.stop_everything());
    let fsck = fsck.output().unwrap();
    assert!(fsck.status.success(), "{fsck:?}");
    serde_json::from_slice(&fsck.stdout).unwrap()
}

fn assert_sound(report: &Value) {
    let counts = ["missing", "damaged_files", "false_records", "wrong_counts"];
    let counts = counts.map(|name| report[name].as_u64());
    assert_eq!(counts, [Some(0); 4], "{report}");
}

#[test]
fn data_of_a_dead_node_is_created_again() {
    let mut cluster = start();
    fill(&cluster);
    let address = cluster.node_addrs[2].clone();
    wait(cluster.kill_node(2));
    until(&cluster, "repaired", |status| {
        let is_lost = |node: &Value| node["addr"] == *address && node["lost"] == true;
        let nodes = status["nodes"].as_array().unwrap();
        // The new replicas are counted a moment after they exist.
        let is_counted = status["repair"]["replicas"].as_u64() > Some(0);
        nodes.iter().any(is_lost) && status["degraded"] == 0 && is_counted
    });

    // Another node may fail now: everything has all its copies without the first one.
    wait(cluster.kill_node(0));
    check(&cluster);

    // Both come back. Their files are used, or removed if others have replaced them.
    wait(cluster.restart_node(2));
    wait(cluster.restart_node(0));
    until(&cluster, "all nodes are back", |status| {
        let is_up = |node: &Value| node["health"] == "Up" && node["lost"] == false;
        let nodes = status["nodes"].as_array().unwrap();
        nodes.iter().all(is_up) && status["degraded"] == 0
    });
    assert_sound(&fsck(cluster));
}

#[test]
fn drained_node_becomes_empty_and_new_node_gets_its_share() {
    let mut cluster = start();
    fill(&cluster);
    let is_settled = |status: &Value| status["misplaced"] == 0 && status["degraded"] == 0;
    let copies = |status: &Value, address: &str| {
        let mut nodes = status["nodes"].as_array().unwrap().iter();
        let node = nodes.find(|node| node["addr"] == address);
        node.map_or(0, |node| node["copies"].as_u64().unwrap())
    };

    let joined = wait(cluster.start_another());
    let new = cluster.node_addrs[joined].clone();
    run(&cluster, &["node", "add", &new]);
    until(&cluster, "the new node has its share", |status| {
        copies(status, &new) >= 5 && is_settled(status)
    });

    let address = cluster.node_addrs[1].clone();
    let drained = run(&cluster, &["node", "drain", &address, "--wait"]);
    assert!(String::from_utf8_lossy(&drained).contains("is empty"));
    check(&cluster);
    run(&cluster, &["node", "remove", &address]);
    wait(cluster.stop_node(1));
    until(&cluster, "everything is in place", is_settled);
    check(&cluster);

    let report = fsck(cluster);
    assert_sound(&report);
    assert_eq!(report["nodes_not_given"], serde_json::json!([]));
}

#[test]
fn damage_that_nobody_reads_is_found_and_repaired() {
    let cluster = start();
    fill(&cluster);
    let open = |nth: usize| {
        let path = cluster.node_dir(nth);
        dn::directory::open(Arc::new(RealDisk), &path).unwrap()
    };
    // A slow node can miss a put. The repairs of those files must not count below.
    until(&cluster, "all files are in place", |status| {
        status["degraded"] == 0 && status["misplaced"] == 0
    });
    check(&cluster);
    let status = until(&cluster, "the status", |_| true);
    let mut expected = status["repair"]["replicas"].as_u64().unwrap();

    // On the first two nodes, one file is damaged and one is removed.
    for directory in [open(0), open(1)] {
        let ids: Vec<_> = (0..=255)
            .flat_map(|first| directory.ids(first).unwrap())
            .collect();
        let mut bytes = directory.read(ids[0]).unwrap().unwrap();
        bytes[100] ^= 1;
        directory.write(ids[0], &bytes).unwrap();
        directory.remove(ids[1]).unwrap();
        expected += 2;
    }
    until(&cluster, "found and repaired", |status| {
        status["repair"]["replicas"].as_u64() >= Some(expected) && status["degraded"] == 0
    });
    assert_sound(&fsck(cluster));
}
