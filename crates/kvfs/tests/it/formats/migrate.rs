//! `kvfs migrate`, on a saved store that the first release has written in format 1.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use bootstrap::RealDisk;
use domain::ChunkId;
use harness::Stopwatch;
use platform::Disk;
use serde_json::{Value, json};

use super::{FIRST, copy, opens, run, start, unpack};
use crate::support::{kvfs, wait};

/// Converts the store in `dir` and its backup.
pub fn everything(dir: &Path) {
    run(dir, &["migrate", "kvfs-data"]);
    run(dir, &["migrate", "kvfs-data/backup"]);
}

/// Runs a command that must fail, and returns its error.
fn error(dir: &Path, line: &str) -> String {
    let output = kvfs(dir).args(line.split(' ')).output().unwrap();
    assert_eq!(output.status.code(), Some(1), "{line}: {output:?}");
    String::from_utf8(output.stderr).unwrap()
}

fn report(dir: &Path, path: &str) -> Value {
    let output = run(dir, &["migrate", path, "--output", "json"]);
    serde_json::from_slice(&output.stdout).unwrap()
}

/// Returns everything below `dir` by its relative path, with the hash of each file.
fn contents(dir: &Path) -> BTreeMap<PathBuf, Option<ChunkId>> {
    let (mut found, mut open) = (BTreeMap::new(), vec![dir.to_path_buf()]);
    while let Some(next) = open.pop() {
        for entry in fs::read_dir(next).unwrap() {
            let path = entry.unwrap().path();
            let hash = fs::read(&path).ok().map(|bytes| ChunkId::of(&bytes));
            found.insert(path.strip_prefix(dir).unwrap().into(), hash);
            open.extend(path.is_dir().then_some(path));
        }
    }
    found
}

#[test]
fn a_start_names_the_command_and_keeps_the_old_log() {
    let dir = unpack(FIRST);
    let log = dir.path().join("kvfs-data/meta/log");
    let before = contents(&log);
    #[rustfmt::skip]
    let cases = [
        ("up --addr 127.0.0.1:0",                                   "kvfs-data`"),
        ("dn --id a --addr 127.0.0.1:0 --data-dir kvfs-data/nodes/node-1", "nodes/node-1`"),
        ("coord --addr 127.0.0.1:0 --dns 127.0.0.1:1 --data-dir kvfs-data/meta", "PATH`"),
        ("meta verify kvfs-data/backup",                            "FILE`"),
        ("meta restore --from kvfs-data/backup --data-dir new",     "FILE`"),
    ];
    for (line, end) in cases {
        let error = error(dir.path(), line);
        let command = error.split_once("`kvfs migrate ").map(|(_, rest)| rest);
        assert!(
            command.is_some_and(|command| command.contains(end)),
            "{line}: {error}"
        );
    }
    assert_eq!(contents(&log), before);
    everything(dir.path());
    opens(dir);
}

#[test]
fn the_old_metadata_is_kept_and_a_second_run_changes_nothing() {
    let dir = unpack(FIRST);
    let data = dir.path().join("kvfs-data");
    let (meta, backup) = (contents(&data.join("meta")), fs::read(data.join("backup")));

    let counts = json!({ "buckets": 4, "objects": 7, "stripes": 5, "nodes": 3 });
    for path in ["kvfs-data", "kvfs-data/backup"] {
        let found = report(dir.path(), path);
        for (name, count) in counts.as_object().unwrap() {
            assert_eq!(found["parts"][0]["contents"][name], *count, "{found}");
        }
    }
    assert_eq!(contents(&data.join("meta/format-1")), meta);
    assert_eq!(fs::read(data.join("backup.format-1")).ok(), backup.ok());

    let converted = contents(&data);
    for path in ["kvfs-data", "kvfs-data/backup"] {
        let found = report(dir.path(), path);
        let parts = found["parts"].as_array().unwrap();
        assert!(
            parts.iter().all(|part| part["converted"] == false),
            "{found}"
        );
    }
    assert_eq!(contents(&data), converted);
}

#[test]
fn a_converted_backup_can_be_restored() {
    let dir = unpack(FIRST);
    fs::remove_dir_all(dir.path().join("kvfs-data/meta")).unwrap();
    everything(dir.path());
    let restore = "meta restore --from kvfs-data/backup --data-dir kvfs-data/meta";
    run(dir.path(), &restore.split(' ').collect::<Vec<_>>());
    opens(dir);
}

/// Auditors replay the entries since the conversion, which follow those of format 1 in one file.
#[test]
fn the_change_log_continues() {
    let dir = unpack(FIRST);
    everything(dir.path());
    let mut store = start(dir, &[("UP_WAL_PATH", "kvfs-data/audit.jsonl")]);
    run(&store.dir, &["meta", "backup", "--out", "after"]);
    run(&store.dir, &["mb", "new"]);
    wait(store.stop_everything());

    let line = "meta replay kvfs-data/audit.jsonl --from after --output json";
    let output = run(&store.dir, &line.split(' ').collect::<Vec<_>>());
    let replayed: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert!(replayed["entries"].as_u64() > Some(0), "{replayed}");
}

/// Changes a bit in each occurrence of `text` in a file.
fn damage(path: &Path, text: &[u8]) {
    let mut bytes = fs::read(path).unwrap();
    let places = 0..bytes.len();
    let places: Vec<_> = places.filter(|at| bytes[*at..].starts_with(text)).collect();
    assert!(!places.is_empty());
    places.into_iter().for_each(|at| bytes[at] ^= 1);
    fs::write(path, bytes).unwrap();
}

#[test]
fn a_refusal_names_its_cause_and_changes_nothing() {
    type Fault = fn(&Path);
    let killed: Fault = |data| {
        fs::remove_dir_all(data.join("meta")).unwrap();
        copy(&data.join("killed"), &data.join("meta"));
    };
    // An operator has gone back by copying the old files over the new ones.
    let mixed: Fault = |data| {
        run(data, &["migrate", "meta"]);
        fs::remove_dir_all(data.join("meta/format-1")).unwrap();
        copy(&data.join("killed"), &data.join("meta"));
    };
    let linked: Fault = |data| {
        fs::rename(data.join("meta/tables.redb"), data.join("tables")).unwrap();
        std::os::unix::fs::symlink("../tables", data.join("meta/tables.redb")).unwrap();
    };
    #[rustfmt::skip]
    let cases: [(&str, Fault, &str); 13] = [
        ("",        mixed,                                                 "not stopped cleanly"),
        ("",        linked,                                                "symbolic link"),
        ("meta/format-1", |dir| drop(run(dir, &["migrate", "meta"])),        "has kept"),
        ("",        killed,                                                "not stopped cleanly"),
        ("",        |dir| fs::remove_dir_all(dir.join("meta/log")).unwrap(), "not belong together"),
        ("",        |dir| damage(&dir.join("meta/tables.redb"), b"a/b"),     "damaged"),
        ("",        |dir| fs::write(dir.join("meta/restoring"), "").unwrap(), "kvfs meta restore"),
        ("",        |dir| fs::write(dir.join("meta/poisoned"), "").unwrap(), "check the disk"),
        ("",        |dir| fs::write(dir.join("nodes/node-3/stamp"), [1]).unwrap(), "node-3"),
        ("backup",  |dir| damage(&dir.join("backup"), b"a/b"),               "checksum"),
        ("backup",  |dir| fs::write(dir.join("backup.format-1"), "").unwrap(), "another backup"),
        ("secrets", |_| {},                                                "nothing to convert"),
        ("client.toml", |_| {},                                            "not a metadata"),
    ];
    for (path, fault, cause) in cases {
        let dir = unpack(FIRST);
        fault(&dir.path().join("kvfs-data"));
        let before = contents(dir.path());
        let error = error(dir.path(), &format!("migrate kvfs-data/{path}"));
        assert!(error.contains(cause), "expected {cause:?}: {error}");
        assert_eq!(contents(dir.path()), before, "{cause}");
    }

    let dir = unpack(FIRST);
    let before = contents(dir.path());
    let _running = RealDisk.lock(&dir.path().join("kvfs-data/nodes/node-3"));
    assert!(error(dir.path(), "migrate kvfs-data").contains("in use by another process"));
    assert_eq!(contents(dir.path()), before);
}

#[test]
fn a_killed_migration_completes_afterwards() {
    const KILLS: u32 = 8;
    let timed = unpack(FIRST);
    let begun = Stopwatch::start();
    run(timed.path(), &["migrate", "kvfs-data"]);
    let mut duration = begun.elapsed();

    let mut killed = 0;
    while killed < KILLS {
        let dir = unpack(FIRST);
        // The second kill interrupts the run that continues the first.
        for _ in 0..2 {
            let mut migrate = kvfs(dir.path());
            let migrate = migrate.args(["migrate", "kvfs-data"]).stdout(Stdio::null());
            let mut migrate = migrate.spawn().unwrap();
            let moment = duration * (killed * 3 % KILLS + 1) / (KILLS + 1);
            // waits: for some moment. The result must be the same for all of them.
            std::thread::sleep(moment);
            migrate.kill().unwrap();
            let status = migrate.wait().unwrap();
            assert!(status.code().is_none_or(|code| code == 0), "{status}");
            killed += u32::from(!status.success());
            // The first run may have been much slower than this one.
            if status.success() {
                duration = duration * 3 / 4;
            }
        }
        everything(dir.path());
        opens(dir);
    }
}
