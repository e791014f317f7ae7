//! Adds a replication target, and a rule with its progress and a failed key, to the golden store,
//! which is saved so that all later releases must open it.

use std::fs;

use harness::RoleCluster;

use super::{Request, User, command, run};

/// Replicates a bucket to another bucket of the same store, and then disables the rule, so that
/// the golden store calls no address.
pub(super) fn write(store: &RoleCluster) -> Vec<Request> {
    let kvfs = |line: &str| run(&store.dir, &line.split(' ').collect::<Vec<_>>());
    let admin = User::create(store, "admin");
    fs::write(
        store.dir.join("file"),
        format!("{}:{}", admin.key.0, admin.key.1),
    )
    .unwrap();
    let address = &store.edge().address;
    kvfs(&format!(
        "target add site s3+http://{address}/rule-target --key-file file"
    ));
    for line in [
        "mb rule-source",
        "mb rule-target",
        "bucket versions rule-source on",
    ] {
        kvfs(line);
    }
    admin.send("PUT rule-source/in/copied", &[], "copied");
    kvfs("bucket replicate rule-source --to site --prefix in/ --wait 1m");

    kvfs("bucket quota rule-target --objects 1");
    admin.send("PUT rule-source/in/refused", &[], "refused");
    let has_failed = || {
        String::from_utf8_lossy(&kvfs("bucket replicate rule-source").stdout).contains("in/refused")
    };
    assert!(
        (0..2000).any(|_| has_failed()),
        "the quota of the target has refused nothing"
    );

    let disabled = "<ReplicationConfiguration><Rule><Status>Disabled</Status><Prefix>in/</Prefix>\
        <Destination><Bucket>arn:kvfs:s3:::site</Bucket></Destination></Rule>\
        </ReplicationConfiguration>";
    admin.send("PUT rule-source?replication", &[], disabled);
    vec![
        admin.later("GET rule-source?replication"),
        admin.later("GET rule-target/in/copied"),
        command("bucket replicate rule-source"),
    ]
}
