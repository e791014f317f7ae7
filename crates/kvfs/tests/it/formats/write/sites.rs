//! Adds the records of replication between sites to the golden store, which all later releases must
//! open: the tombstone of a removed version, the result of a resync (a comparison of all keys), and
//! the access key and target entry of a site.

use std::fs;

use harness::RoleCluster;

use super::{Request, User, command, run};

/// Lets a resync find a version that only the target still has. Then disables the rule, so that the
/// golden store calls no address.
pub(super) fn write(store: &RoleCluster) -> Vec<Request> {
    let kvfs = |line: &str| run(&store.dir, &line.split(' ').collect::<Vec<_>>());
    let admin = User::create(store, "admin");
    let key = format!("{}:{}", admin.key.0, admin.key.1);
    fs::write(store.dir.join("file"), key).unwrap();
    let url = format!("s3+http://{}", store.edge().address);
    for line in [
        &format!("target add whole {url} --key-file file --bandwidth 10MiB"),
        &format!("target add copy {url}/site-copy --key-file file"),
        "mb site-source",
        "mb site-copy",
        "bucket versions site-copy on",
        "user add from-site --replicate-site",
        "user add from-site --replicate site-copy",
    ] {
        kvfs(line);
    }
    admin.send("PUT site-source/removed", &[], "removed");
    kvfs("bucket versions site-source on");
    kvfs("bucket replicate site-source --to copy --wait 1m");
    admin.send("DELETE site-source/removed?versionId=null", &[], "");
    let report = kvfs("bucket replicate site-source --to copy --resync --wait 1m").stdout;
    assert!(String::from_utf8_lossy(&report).contains("removed   1 version"));

    let disabled = "<ReplicationConfiguration><Rule><Status>Disabled</Status><Prefix></Prefix>\
        <Destination><Bucket>arn:kvfs:s3:::copy</Bucket></Destination></Rule>\
        </ReplicationConfiguration>";
    admin.send("PUT site-source?replication", &[], disabled);
    vec![
        admin.later("GET site-copy/removed"),
        command("bucket replicate site-source"),
        command("target list"),
    ]
}
