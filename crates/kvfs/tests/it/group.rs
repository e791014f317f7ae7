//! Changes by operators survive the failure of the leader.

use std::path::Path;

use harness::{Role, RoleCluster, Shape};

use super::support::{self, SECRETS, kvfs};

/// Runs an operator's command until it succeeds, because electing a new leader takes a moment.
fn until_done(dir: &Path, arguments: &[&str]) -> String {
    let mut deadline = harness::Deadline::default();
    loop {
        let output = kvfs(dir).args(arguments).envs(SECRETS).output().unwrap();
        if output.status.success() {
            return String::from_utf8(output.stdout).unwrap();
        }
        assert!(deadline.pause(), "{arguments:?}: {output:?}");
    }
}

#[test]
fn keys_and_labels_outlive_the_leader() {
    let builder = RoleCluster::of(Shape {
        coords: 3,
        edges: 1,
        nodes: 1,
    })
    .variables(Role::Edge, &[("EDGE_REPLICAS", "1")])
    .variables(Role::Edge, &SECRETS);
    let mut cluster = support::cluster(builder, tempfile::tempdir().unwrap());
    let dir = cluster.dir.as_path();
    let edge = &cluster.edges[0];
    let addresses = &cluster.coord_addrs;
    std::fs::write(dir.join("file"), b"kept").unwrap();
    until_done(dir, &["put", "file", "b/k", "--endpoint", &edge.address]);

    let rotate = [
        "urlkey",
        "rotate",
        "--kid",
        "v2",
        "--secret-file",
        "v2.key",
        "--coord",
        &addresses[1],
    ];
    assert!(
        until_done(dir, &rotate).contains("* v2"),
        "any member asks the leader"
    );
    until_done(
        dir,
        &[
            "node",
            "relabel",
            &cluster.node_addrs[0],
            "--domain",
            "rack-1",
            "--coord",
            &addresses[2],
        ],
    );
    let role = |address: &str| until_done(dir, &["role", "--coord", address]);
    let leader = (0..3)
        .find(|&nth| role(&addresses[nth]).trim() == "primary")
        .expect("one leads");
    assert!(
        role(&addresses[(leader + 1) % 3]).contains(&addresses[leader]),
        "the others say who"
    );
    for address in addresses {
        let listed = until_done(
            dir,
            &[
                "coord", "members", "list", "--output", "json", "--coord", address,
            ],
        );
        let listed: serde_json::Value = serde_json::from_str(&listed).unwrap();
        let lags: Vec<_> = listed
            .as_array()
            .unwrap()
            .iter()
            .map(|one| one["lag"].is_u64())
            .collect();
        assert_eq!(
            lags, [true; 3],
            "only the leader knows what the others lack, and any member asks it: {listed}"
        );
    }

    drop(cluster.coords[leader].take());

    let other = &addresses[(leader + 1) % 3];
    assert!(until_done(dir, &["node", "list", "--coord", other]).contains("rack-1"));
    assert!(until_done(dir, &["urlkey", "remove", "v1", "--coord", other]).contains("* v2"));
    // Only the new key is left. The coordinator that encrypted it is gone, so the gateway can only
    // have got the key from another coordinator.
    let secret = std::fs::read_to_string(dir.join("v2.key")).unwrap();
    let with_new = || {
        let key = [
            ("EDGE_URLKEY_SECRET", secret.as_str()),
            ("EDGE_URLKEY_PRIMARY_KID", "v2"),
        ];
        kvfs(dir)
            .args(["get", "b/k", "-", "--endpoint", &edge.address])
            .envs(key)
            .output()
            .unwrap()
    };

    let with_old = || {
        kvfs(dir)
            .args(["get", "b/k", "-", "--endpoint", &edge.address])
            .envs(SECRETS)
            .output()
            .unwrap()
    };

    let mut deadline = harness::Deadline::default();
    while with_old().status.success() {
        assert!(deadline.pause(), "the gateway still takes the old key");
    }

    let got = with_new();
    assert_eq!(
        (got.status.code(), got.stdout.as_slice()),
        (Some(0), &b"kept"[..]),
        "{got:?}"
    );
}
