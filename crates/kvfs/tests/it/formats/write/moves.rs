//! Adds moves to the golden store, which all later releases must open. In a move, a bucket takes
//! over the versions of another store first, and their bytes afterwards.

use std::fs;

use admin_api::endpoints::MOVES;
use harness::RoleCluster;
use serde_json::json;

use super::{Request, User, command, run};
use crate::support;

/// The address that the source keeps. Nothing can listen on port 0, so the golden store reaches no
/// program.
const NOWHERE: &str = "s3+http://127.0.0.1:0";

/// The MD5 of `hello`.
const HELLO: &str = "5d41402abc4b2a76b9719d911017c592";

/// Writes a bucket that has moved in, and one whose bytes are still at the source.
pub(super) fn write(store: &RoleCluster) -> Vec<Request> {
    move_in(store);
    fs::write(store.dir.join("source.key"), "id:a-long-secret\n").unwrap();
    let line = format!("target add source {NOWHERE} --key-file source.key");
    run(&store.dir, &line.split(' ').collect::<Vec<_>>());

    let admin = User::create(store, "admin");
    admin.send("PUT arriving", &[], "");
    admin.send("PUT arriving?kvfs-move", &[], r#"{"source":"source"}"#);
    let mark = ("x-amz-kvfs-source", "one");
    let encryption = ("x-amz-server-side-encryption", "AES256");
    for (key, etag, parts) in [
        ("whole", HELLO, json!([])),
        ("parts", "abc-2", json!([{ "size": 3 }, { "size": 2 }])),
    ] {
        let version = json!({
            "key": key, "etag": etag, "size": 5, "modified_ms": 1000, "is_marker": false,
        });
        let content = json!({ "version": version, "parts": parts }).to_string();
        let line = format!("PUT arriving/{key}?kvfs-remote");
        admin.send(&line, &[mark, encryption], &content);
    }

    vec![
        admin.later("GET arriving?versions"),
        admin.later("HEAD arriving/whole"),
        admin.later("HEAD arriving/parts?partNumber=2"),
        // An import may not delete in a bucket that has moved in.
        Request::S3(admin.request("DELETE arrived/k?versionId=null", &[mark], "")),
        admin.later("GET arrived/k"),
        command("target list"),
    ]
}

/// Moves the bucket `arrived` from another store, and allows the deletes there.
fn move_in(store: &RoleCluster) {
    let source = support::up();
    let owner = User::create(&source, "admin");
    owner.send("PUT arrived", &[], "");
    owner.send("PUT arrived/k", &[], "fetched");

    let from = format!("http://{}", source.edge().address);
    for flags in [&["--lazy"][..], &["--free-source", "--yes"][..]] {
        let output = support::kvfs(&store.dir)
            .env("AWS_ACCESS_KEY_ID", &owner.key.0)
            .env("AWS_SECRET_ACCESS_KEY", &owner.key.1)
            .args(["import", "--from", &from, "s3://arrived"])
            .args(flags)
            .output()
            .unwrap();
        assert!(output.status.success(), "{flags:?}: {output:?}");
    }
    support::until("the bytes are fetched", || {
        let moves = support::wait(async { Ok(store.admin().fetch(&MOVES).await?) });
        moves.iter().all(|state| state.remote.count == 0)
    });
}
