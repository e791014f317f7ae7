//! `kvfs bucket rewrite` gives existing objects another redundancy.

use admin_api::endpoints::META_INFO;
use serde_json::Value;

use super::support::{self, noise};

#[test]
fn copies_become_stripes_and_fewer_copies() {
    let variables = [
        ("UP_GC_DELAY", "0s"),
        ("UP_GC_INTERVAL", "100ms"),
        ("UP_REBALANCE_AFTER", "0s"),
    ];
    let store = support::up_in(tempfile::tempdir().unwrap(), &["--nodes", "6"], &variables);
    let kvfs = |line: &str| support::wait(store.kvfs(&line.split(' ').collect::<Vec<_>>()));
    let json = |line: &str| -> Value {
        serde_json::from_str(&kvfs(&format!("{line} --output json"))).unwrap()
    };
    let fetch_info = || support::wait(async { Ok(store.admin().fetch(&META_INFO).await?.info) });
    let until_stored = |bytes: u64| {
        let mut deadline = harness::Deadline::default();
        while fetch_info().stored_bytes != bytes {
            assert!(deadline.pause(), "{bytes}: {}", json("meta info"));
        }
    };
    const LARGE: u64 = 1 << 20;
    let contents = [
        ("b/large", noise(LARGE as usize, 1)),
        ("b/small", noise(100, 2)),
    ];
    for (name, content) in &contents {
        std::fs::write(store.dir.join("file"), content).unwrap();
        kvfs(&format!("put file {name}"));
    }
    until_stored(3 * (LARGE + 100));
    let listed = json("ls b");

    // Policy, the objects that are rewritten, and the bytes on the nodes then.
    for (policy, rewritten, stored) in [
        ("--ec 4+2", 1, LARGE * 6 / 4 + 3 * 100),
        ("--ec 4+2", 0, LARGE * 6 / 4 + 3 * 100),
        ("--copies 4", 2, 4 * (LARGE + 100)),
        ("--copies 2", 2, 2 * (LARGE + 100)),
    ] {
        kvfs(&format!("bucket redundancy b {policy}"));
        let report = json("bucket rewrite b --wait");
        let found = (&report["checked"], &report["rewritten"], &report["failed"]);
        assert_eq!(
            found,
            (&2.into(), &rewritten.into(), &0.into()),
            "{policy}: {report}"
        );
        let text = kvfs("bucket rewrite b --status");
        assert_eq!(text.contains("kvfs meta backup"), rewritten > 0, "{text}");
        until_stored(stored);

        assert_eq!(json("ls b"), listed, "{policy}");
        for (name, content) in &contents {
            kvfs(&format!("get {name} read"));
            assert_eq!(std::fs::read(store.dir.join("read")).unwrap(), *content);
            std::fs::remove_file(store.dir.join("read")).unwrap();
        }
    }
}
