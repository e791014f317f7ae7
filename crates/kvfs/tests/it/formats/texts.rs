//! The JSON that servers send to each other, and the text files that a server keeps.

use std::path::Path;

use admin_api::endpoints::requests::WhichDisk;
use admin_api::recovery::{RecoveryOptions, RecoveryRequest};
use domain::NodeId;
use membership::LogEnd;
use membership::generations::Promise;
use serde_json::json;
use server::data_dir::DataDir;
use server::formats::{Call, Request, ServerFile, StopQuery, Topic, inspect};

/// Servers of two versions call each other during an upgrade.
#[test]
fn calls_keep_their_json() {
    let plan = RecoveryRequest::Plan(RecoveryOptions::default());
    let end = LogEnd {
        generation: 1,
        term: 2,
        index: 3,
    };
    let end_json = json!({"generation": 1, "term": 2, "index": 3});
    for request in [
        Request::Promise(Promise::default()),
        Request::FreeSpace,
        Request::ReadSavedChanges(end, 4),
        Request::GiveUpSavedChanges(end),
        Request::Flush,
        Request::Backlog(vec![NodeId(3)]),
        Request::Recover(plan),
        Request::Choose(5),
        Request::TryStart,
        Request::Stopping(Vec::new()),
        Request::CheckDisk("x".into()),
        Request::Detach(WhichDisk::default()),
        Request::Attach(WhichDisk::default()),
        Request::Local(Topic::Traffic),
        Request::Check(StopQuery {
            without: vec!["b".into()],
            max_units: 9,
        }),
    ] {
        let expected = match request {
            Request::Local(_) => json!({"Local": "Traffic"}),
            Request::Promise(_) => json!({"Promise": {
                "server": "", "job": "", "replaced": 0, "generation": 0
            }}),
            Request::FreeSpace => json!("FreeSpace"),
            Request::ReadSavedChanges(..) => json!({"ReadSavedChanges": [end_json, 4]}),
            Request::GiveUpSavedChanges(_) => json!({"GiveUpSavedChanges": end_json}),
            Request::Flush => json!("Flush"),
            Request::Choose(_) => json!({"Choose": 5}),
            Request::Stopping(_) => json!({"Stopping": []}),
            Request::CheckDisk(_) => json!({"CheckDisk": "x"}),
            Request::Detach(_) => json!({"Detach": {"addr": "", "force": false}}),
            Request::Attach(_) => json!({"Attach": {"addr": "", "force": false}}),
            Request::TryStart => json!("TryStart"),
            Request::Check(_) => json!({"Check": {"without": ["b"], "max_units": 9}}),
            Request::Backlog(_) => json!({"Backlog": [3]}),
            Request::Recover(_) => json!({"Recover": {
                "action": "plan", "dry_run": false, "force": false, "entry": null, "lost": []
            }}),
        };
        let call = serde_json::to_value(Call { run: 7, request }).unwrap();
        assert_eq!(call, json!({"run": 7, "request": expected}));
    }
}

/// This text never changes, because later versions must read it.
#[test]
fn the_first_format_of_the_label_is_read() {
    let disk = tempfile::tempdir().unwrap();
    std::fs::write(disk.path().join("kvfs.label"), "a/4\n").unwrap();
    let found = inspect(&DataDir::real(disk.path()), &[]).unwrap();
    assert_eq!(found.label, Some(("a".into(), 4)));
}

/// These texts never change, because later versions must read them.
#[test]
fn the_first_format_of_the_file_is_read() {
    let file = r#"
        name = "a"
        cluster = "0123"
        root_key = "app"
        servers = { b = "10.0.0.2:9002" }
        disks = [
            { slot = 1, is_registered = true },
            { slot = 4, path = "/mnt/d", is_registered = false },
        ]
    "#;
    let server_file: ServerFile = toml::from_str(file).unwrap();
    let ids = [
        server_file.cluster.as_deref(),
        server_file.root_key.as_deref(),
    ];
    assert_eq!(
        (&*server_file.name, ids),
        ("a", [Some("0123"), Some("app")])
    );
    assert_eq!(server_file.servers["b"], "10.0.0.2:9002");
    let disks = server_file
        .disks
        .iter()
        .map(|disk| (disk.slot, disk.path.as_deref(), disk.is_registered));
    assert!(disks.eq([(1, None, true), (4, Some(Path::new("/mnt/d")), false)]));
}
