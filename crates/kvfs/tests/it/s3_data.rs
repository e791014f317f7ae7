//! What S3 stores is as well protected as other objects: copies, and old versions.

use serde_json::Value;

use super::s3_guards::User;
use super::support::{self, Requests, kvfs, stop};

const VERSIONING: &str =
    "<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>";

#[test]
fn copy_onto_itself_follows_a_new_policy() {
    let store = support::up();
    let admin = User::admin(&store);
    assert_eq!(admin.send_request("PUT /docs", &[], "").status, 200);
    let body = "long enough for a stripe ".repeat(4_000);
    assert_eq!(admin.send_request("PUT /docs/a", &[], &body).status, 200);

    let policy = store.run(&["bucket", "redundancy", "docs", "--ec", "2+1"]);
    assert!(policy.status.success(), "{policy:?}");
    let headers = [
        ("x-amz-copy-source", "docs/a"),
        ("x-amz-metadata-directive", "REPLACE"),
    ];
    assert_eq!(admin.send_request("PUT /docs/a", &headers, "").status, 200);

    let inspected = store.run(&["inspect", "docs/a", "--output", "json"]);
    let inspected: Value = serde_json::from_slice(&inspected.stdout).unwrap();
    assert_eq!(inspected["ec"]["k"], 2, "{inspected}");
    assert_eq!(
        admin.send_request("GET /docs/a", &[], "").body,
        body.as_bytes()
    );
}

#[test]
fn recover_saves_versions_behind_a_delete_marker() {
    let store = support::up();
    let admin = User::admin(&store);
    assert_eq!(admin.send_request("PUT /docs", &[], "").status, 200);
    let enabled = admin.send_request("PUT /docs?versioning=", &[], VERSIONING);
    assert_eq!(enabled.status, 200);
    let versions = ["first", "second"].map(|body| {
        let put = admin.send_request("PUT /docs/a", &[], body);
        (put.header("x-amz-version-id"), body)
    });
    assert_eq!(admin.send_request("DELETE /docs/a", &[], "").status, 204);
    let backup = store.run(&["meta", "backup", "--out", "backup"]);
    assert!(backup.status.success(), "{backup:?}");
    let (home, up) = support::take_apart(store);
    stop(up);

    let mut recover = kvfs(home.path());
    recover.args(["recover", "--meta", "backup", "--to", "saved", "--node"]);
    recover.args([1, 2, 3].map(|nth| format!("kvfs-data/nodes/node-{nth}")));
    let recovered = recover.output().unwrap();
    assert!(recovered.status.success(), "{recovered:?}");
    for (id, body) in versions {
        let file = home.path().join(format!("saved/_versions/{id}/docs/a"));
        assert_eq!(std::fs::read_to_string(file).unwrap(), body);
    }
    assert!(!home.path().join("saved/docs/a").exists());
}
