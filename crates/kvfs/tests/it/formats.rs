//! This version opens what earlier ones have written.
//!
//! `tests/formats` contains golden stores: the directory of a `kvfs up`, a backup of its metadata,
//! its metadata change log, and the responses of the version that wrote it. These files never
//! change. If a test fails after a change of the code, the code must still read the old form (ADR
//! 121).

mod examples;
mod messages;
mod migrate;
mod responses;
pub mod servers;
mod texts;
mod write;

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::process::Output;

use admin_api::endpoints::USAGE;
use harness::RoleCluster;
use tempfile::TempDir;

use super::support::{self, Requests, kvfs, noise};

const STORES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/formats");

/// The directories that Python scripts write and read.
const OF_SCRIPTS: [&str; 5] = ["phases", "restores", "tails", "offsite", "sites"];

/// The store of the first release, which needs `kvfs migrate`.
const FIRST: &str = "1-d6a45aa";

/// An object whose only part is a copy of the multipart object `parts/whole`.
const NESTED: &str = "parts/nested";

/// Objects of each store: their names, lengths, and the arguments with which they were stored.
#[rustfmt::skip]
const OBJECTS: [(&str, usize, &[&str]); 4] = [
    ("b/empty",   0,      &[]),
    ("b/chunks",  10_000, &[]),
    ("b/content", 9_000,  &["--chunk-mode", "cdc"]),
    ("b/shards",  10_000, &["--ec", "2+1"]),
];

/// With `KVFS_GOLDEN=NAME`, first writes a new store. Each new level, which is a set of stored
/// features, needs one.
#[test]
fn opens_what_each_format_has_written() {
    if let Some(name) = std::env::var_os("KVFS_GOLDEN") {
        return write::store(&Path::new(STORES).join(name));
    }

    let newest = format!("5-level-{}", domain::level::LEVEL);
    let special = ["5-dfe7f11", "5-compressing-rewrite", "5-brokers"];
    for name in [FIRST, &newest].into_iter().chain(special) {
        assert!(
            Path::new(STORES).join(name).join(responses::FILE).exists(),
            "the store {name} is missing: see docs/development/formats.md"
        );
    }

    for stored in fs::read_dir(STORES).unwrap() {
        let name = stored.unwrap().file_name().into_string().unwrap();
        if name == servers::DIRECTORY || OF_SCRIPTS.contains(&name.as_str()) {
            continue;
        }
        println!("the store {name}");
        let dir = unpack(&name);
        if name == FIRST {
            migrate::everything(dir.path());
        }
        opens(dir);
    }
}

#[test]
fn parts_of_parts_are_read_and_recovered() {
    let dir = unpack("5-dfe7f11");
    let whole = "x".repeat(5 << 20) + "end";
    let nodes = "kvfs-data/nodes/node-1 kvfs-data/nodes/node-2 kvfs-data/nodes/node-3";
    let recover = format!("recover --meta kvfs-data/backup --to saved --node {nodes}");
    run(dir.path(), &recover.split(' ').collect::<Vec<_>>());
    assert!(fs::read(dir.path().join("saved").join(NESTED)).unwrap() == whole.as_bytes());

    let store = start(dir, &[]);
    assert!(run(&store.dir, &["get", NESTED, "-"]).stdout == whole.as_bytes());
    let target = run(&store.dir, &["sign", "GET", NESTED]).stdout;
    let target = String::from_utf8(target).unwrap();
    let end = store.raw("GET", target.trim(), &[("Range", "bytes=-5")], b"");
    assert_eq!(end.body, b"xxend");
}

/// Checks the store in `dir` with `kvfs fsck`, starts it, and reads everything.
fn opens(dir: TempDir) {
    let nodes = fs::read_dir(dir.path().join("kvfs-data/nodes")).unwrap();
    let nodes = nodes.map(|node| node.unwrap().path());
    let mut fsck = kvfs(dir.path());
    fsck.args("fsck --output json --meta kvfs-data/backup --node".split(' '));
    let found = fsck.args(nodes).output().unwrap();
    let report: serde_json::Value = serde_json::from_slice(&found.stdout).unwrap_or_default();
    let is_moving = found.status.code() == Some(10) && report["verdict"] == "moving";
    assert!(found.status.success() || is_moving, "{found:?}");

    let store = start(dir, &[]);
    let get = |name: &str| store.run(&["get", name, "-"]);
    for (nth, (name, size, _)) in OBJECTS.iter().enumerate() {
        let found = get(name);
        assert!(found.status.success(), "{found:?}");
        assert!(found.stdout == noise(*size, nth as u64), "{name}");
    }
    assert!(!get("b/deleted").status.success());
    responses::check(&store);
    is_counted(&store);

    fs::write(store.dir.join("file"), "new").unwrap();
    run(&store.dir, &["put", "file", "b/chunks"]);
    assert_eq!(get("b/chunks").stdout, b"new");
    support::wait(store.stop());
}

/// Waits until all buckets are counted, and compares the usage of one with its objects.
fn is_counted(store: &RoleCluster) {
    let mut deadline = harness::Deadline::default();
    let buckets = loop {
        let report =
            support::wait(async { Ok(store.admin().query(&USAGE, &Default::default()).await?) });
        if report.buckets.iter().all(|bucket| bucket.is_counted) {
            break report.buckets;
        }
        assert!(deadline.pause(), "{report:?}");
    };
    let listed = run(&store.dir, &["ls", "b", "--output", "json"]).stdout;
    let listed: serde_json::Value = serde_json::from_slice(&listed).unwrap();
    let sizes = listed.as_array().unwrap().iter();
    let bytes: u64 = sizes.map(|version| version["size"].as_u64().unwrap()).sum();
    let usage = buckets.iter().find(|usage| usage.bucket == "b").unwrap();
    assert_eq!(usage.bytes, bytes);
}

/// Starts `kvfs up` with small chunks, so that small objects have several.
fn start(dir: TempDir, variables: &[(&str, &str)]) -> RoleCluster {
    let variables = [variables, &[("UP_CHUNK_SIZE", "4096")]].concat();
    support::up_in(dir, &[], &variables)
}

/// Runs a command that must succeed.
fn run(dir: &Path, arguments: &[&str]) -> Output {
    let output = kvfs(dir).args(arguments).output().unwrap();
    assert!(output.status.success(), "{arguments:?}: {output:?}");
    output
}

/// Returns a directory whose `kvfs-data` is a copy of a golden store.
fn unpack(name: &str) -> TempDir {
    let dir = tempfile::tempdir().unwrap();
    copy(&Path::new(STORES).join(name), &dir.path().join("kvfs-data"));
    dir
}

/// Copies a directory. The copies of files can only be read by their owner, which secrets need and
/// a checkout does not keep.
pub fn copy(from: &Path, to: &Path) {
    fs::create_dir_all(to).unwrap();
    for entry in fs::read_dir(from).unwrap() {
        let entry = entry.unwrap();
        let to = to.join(entry.file_name());
        if entry.file_type().unwrap().is_dir() {
            copy(&entry.path(), &to);
        } else {
            fs::copy(entry.path(), &to).unwrap();
            fs::set_permissions(&to, Permissions::from_mode(0o600)).unwrap();
        }
    }
}
