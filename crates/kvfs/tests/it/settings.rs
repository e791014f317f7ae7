//! No setting is silently ignored: each has an effect, or gets a warning or an error.

use std::collections::BTreeMap;

use crate::support::{self, SECRETS, kvfs};

type Variables<'a> = &'a [(&'a str, &'a str)];

/// All variables of the servers of the older Go program that is also called kvfs.
const GO_VARIABLES: &str = "
    COORD_ADDR COORD_ANTI_ENTROPY_INTERVAL COORD_AUTO_REPAIR_CONCURRENCY COORD_AUTO_REPAIR_INTERVAL
    COORD_AUTO_REPAIR_MAX COORD_DATA_DIR COORD_DNS COORD_DN_IO COORD_METRICS COORD_PEERS
    COORD_SELF_URL COORD_TRANSACTIONAL_RAFT COORD_WAL_PATH
    DN_ADDR DN_DATA_DIR DN_ID DN_SCRUB_INTERVAL DN_TLS_CERT DN_TLS_CLIENT_CA DN_TLS_KEY
    EDGE_ADDR EDGE_AUTO EDGE_AUTO_CONCURRENCY EDGE_AUTO_GC_INTERVAL EDGE_AUTO_GC_MIN_AGE
    EDGE_AUTO_REBALANCE_INTERVAL EDGE_CHUNKER_POOL_CAP_BYTES EDGE_CHUNK_MODE EDGE_CHUNK_SIZE
    EDGE_COORD_LOOKUP_CACHE_TTL EDGE_COORD_URL EDGE_COORD_URLKEY_POLL_INTERVAL EDGE_DATA_DIR
    EDGE_DNS EDGE_DNS_RESET EDGE_DN_TLS_CA EDGE_DN_TLS_CLIENT_CERT EDGE_DN_TLS_CLIENT_KEY
    EDGE_ELECTION_HB_INTERVAL EDGE_ELECTION_TIMEOUT_MAX EDGE_ELECTION_TIMEOUT_MIN
    EDGE_FOLLOWER_PULL_INTERVAL EDGE_HEARTBEAT_FAIL_THRESHOLD EDGE_HEARTBEAT_INTERVAL EDGE_METRICS
    EDGE_PEERS EDGE_PLACEMENT_PREFER EDGE_PRIMARY_URL EDGE_QUORUM_WRITE EDGE_ROLE
    EDGE_S3_ACCESS_KEY EDGE_S3_REGION EDGE_S3_SECRET_KEY EDGE_SELF_URL EDGE_SKIP_AUTH
    EDGE_SNAPSHOT_DIR EDGE_SNAPSHOT_INTERVAL EDGE_SNAPSHOT_KEEP EDGE_STRICT_REPL EDGE_TLS_CERT
    EDGE_TLS_KEY EDGE_TRANSACTIONAL_RAFT EDGE_URLKEY_PRIMARY_KID EDGE_URLKEY_SECRET
    EDGE_WAL_BATCH_INTERVAL EDGE_WAL_DIR EDGE_WAL_PATH";

/// Makes a coordinator or a gateway a member of a group.
const IN_GROUP: Variables = &[
    SECRETS[0],
    ("COORD_SELF_URL", "127.0.0.1:9000"),
    ("EDGE_SELF_URL", "127.0.0.1:8000"),
];

/// The result of `kvfs config show`.
#[derive(Debug)]
struct Shown {
    code: Option<i32>,
    /// The settings in force.
    values: BTreeMap<String, String>,
    /// Warnings and errors.
    log: String,
}

/// Shows the settings of the role that `variable` belongs to.
fn show(variable: &str, variables: Variables) -> Shown {
    let role = variable.split('_').next().unwrap().to_lowercase();
    let output = kvfs(&std::env::temp_dir())
        .args(["--output", "json", "config", "show", &role])
        .envs([("DN_ID", "dn1"), ("DN_DATA_DIR", "dn1")])
        .envs(variables.iter().copied())
        .output()
        .unwrap();

    // After an error, nothing is printed.
    let rows: Vec<BTreeMap<String, String>> =
        serde_json::from_slice(&output.stdout).unwrap_or_default();
    let pair = |row: &BTreeMap<String, String>| (row["name"].clone(), row["value"].clone());
    Shown {
        code: output.status.code(),
        values: rows.iter().map(pair).collect(),
        log: String::from_utf8(output.stderr).unwrap(),
    }
}

#[test]
fn sizes_and_durations_have_units() {
    for (role, name, text, value) in [
        ("SERVER", "KVFS_SCRUB_PERIOD", "14d", "336h"),
        ("SERVER", "KVFS_REPAIR_RATE", "32MiB", "33554432"),
        ("SERVER", "KVFS_REPAIR_RATE", "50 MB/s", "50000000"),
        ("SERVER", "KVFS_CHUNK_SIZE", "1 MiB", "1048576"),
        ("SERVER", "KVFS_BODY_BUDGET", "1.5GiB", "1610612736"),
        ("SERVER", "KVFS_TABLE_CACHE_BYTES", "64Mi", "64Mi"),
        ("SERVER", "KVFS_RESERVE_BYTES", "10GB", "10000000000"),
        ("SERVER", "KVFS_RESERVE_BYTES", "-1", "-1"),
        ("DN", "DN_QUEUE_BYTES", "32M", "33554432"),
    ] {
        let shown = show(role, &[(name, text)]);
        assert_eq!(shown.code, Some(0), "{shown:?}");
        assert_eq!(shown.values[name], value, "{name}={text}");
    }
}

#[test]
fn an_origin_that_no_browser_sends_gets_a_warning() {
    for (origin, warns) in [
        ("https://App.example.org:443/", false),
        ("https://bücher.example", true),
        ("'https://app.example.org'", true),
    ] {
        let shown = show("SERVER", &[("KVFS_CORS_ORIGINS", origin)]);
        assert_eq!(shown.code, Some(0), "{shown:?}");
        assert_eq!(shown.log.contains("KVFS_CORS_ORIGINS"), warns, "{shown:?}");
    }
}

#[test]
fn each_variable_of_the_go_version_is_read_or_reported() {
    for name in GO_VARIABLES.split_whitespace() {
        let unset = show(name, &[]);
        let set = show(name, &[(name, "7h")]);
        assert!(!set.log.contains("unknown setting"), "{set:?}");
        assert!(
            set.log.contains(name) || (set.code == Some(0) && set.values != unset.values),
            "{name} is silently ignored: {set:?}"
        );
    }
}

#[test]
fn go_settings_pass_safe_values_to_their_counterparts() {
    #[rustfmt::skip]
    let cases = [
        // variable                       value   counterpart                   result warns
        ("COORD_ANTI_ENTROPY_INTERVAL",   "2h",   "COORD_SWEEP_INTERVAL",       "2h",  false),
        ("COORD_ANTI_ENTROPY_INTERVAL",   "0",    "COORD_SWEEP_INTERVAL",       "10m", true),
        ("COORD_ANTI_ENTROPY_INTERVAL",   "-1s",  "COORD_SWEEP_INTERVAL",       "10m", true),
        ("COORD_AUTO_REPAIR_CONCURRENCY", "16",   "COORD_REPAIR_CONCURRENCY",   "16",  false),
        ("COORD_AUTO_REPAIR_CONCURRENCY", "0",    "COORD_REPAIR_CONCURRENCY",   "1",   false),
        ("COORD_AUTO_REPAIR_CONCURRENCY", "999",  "COORD_REPAIR_CONCURRENCY",   "8",   true),
        ("COORD_AUTO_REPAIR_INTERVAL",    "0",    "COORD_REPAIR_AFTER",         "15m", true),
        ("EDGE_AUTO_CONCURRENCY",         "-1",   "EDGE_REBALANCE_CONCURRENCY", "4",   false),
        ("EDGE_AUTO_CONCURRENCY",         "many", "EDGE_REBALANCE_CONCURRENCY", "2",   true),
        ("EDGE_AUTO_GC_INTERVAL",         "15m",  "EDGE_GC_INTERVAL",           "15m", false),
        ("EDGE_AUTO_GC_INTERVAL",         "soon", "EDGE_GC_INTERVAL",           "5s",  true),
        ("EDGE_AUTO_GC_MIN_AGE",          "3h",   "EDGE_GC_DELAY",              "3h",  false),
        ("EDGE_AUTO_GC_MIN_AGE",          "3h",   "EDGE_SWEEP_DELAY",           "3h",  false),
        ("EDGE_AUTO_GC_MIN_AGE",          "60s",  "EDGE_GC_DELAY",              "1h",  true),
        ("EDGE_AUTO_GC_MIN_AGE",          "0",    "EDGE_SWEEP_DELAY",           "1h",  true),
        ("EDGE_AUTO_REBALANCE_INTERVAL",  "5m",   "EDGE_REBALANCE_AFTER",       "5m",  false),
    ];
    for (name, value, counterpart, result, warns) in cases {
        let shown = show(name, &[(name, value)]);
        assert_eq!(shown.code, Some(0), "{name}={value}: {shown:?}");
        assert_eq!(shown.values[counterpart], result, "{name}={value}");
        assert_eq!(shown.log.contains(name), warns, "{name}={value}: {shown:?}");
    }
}

#[test]
fn counterpart_overrides_the_go_setting() {
    let both = [("EDGE_AUTO_GC_INTERVAL", "15m"), ("EDGE_GC_INTERVAL", "7s")];
    let shown = show("EDGE", &both);
    assert_eq!(shown.values["EDGE_GC_INTERVAL"], "7s");
    assert!(shown.log.contains("EDGE_AUTO_GC_INTERVAL"), "{shown:?}");
}

#[test]
fn gateway_without_a_coordinator_warns_about_its_settings() {
    let remote = ("EDGE_COORD_URL", "127.0.0.1:9000");
    assert_eq!(show("EDGE", &[remote]).log, "");
    for name in [
        "EDGE_SNAPSHOT_DIR",
        "EDGE_AUTO_GC_INTERVAL",
        "EDGE_ELECTION_HB_INTERVAL",
    ] {
        let shown = show(name, &[remote, (name, "1s")]);
        assert!(
            shown.code == Some(0) && shown.log.contains(name),
            "{shown:?}"
        );
    }
}

#[test]
fn invalid_timers_stop_a_coordinator_and_are_replaced_in_a_gateway() {
    let timers = ["HB_INTERVAL", "TIMEOUT_MIN", "TIMEOUT_MAX"];
    #[rustfmt::skip]
    let cases = [
        // given                   in force                     invalid
        (["", "", ""],             ["100ms", "300ms", "600ms"], None),
        (["1s", "", ""],           ["1s", "3s", "6s"],          None),
        (["", "2s", ""],           ["100ms", "2s", "4s"],       None),
        (["50ms", "150ms", "1s"],  ["50ms", "150ms", "1s"],     None),
        (["0", "", ""],            ["100ms", "300ms", "600ms"], Some("HB_INTERVAL")),
        (["fast", "", ""],         ["100ms", "300ms", "600ms"], Some("HB_INTERVAL")),
        (["1s", "1s", ""],         ["1s", "3s", "6s"],          Some("TIMEOUT_MIN")),
        (["", "2s", "2s"],         ["100ms", "2s", "4s"],       Some("TIMEOUT_MAX")),
        (["", "", "1h"],           ["100ms", "300ms", "600ms"], Some("TIMEOUT_MAX")),
    ];
    for role in ["COORD", "EDGE"] {
        let names = timers.map(|timer| format!("{role}_ELECTION_{timer}"));
        for (given, in_force, invalid) in cases {
            let mut variables = IN_GROUP.to_vec();
            variables.extend(names.iter().map(String::as_str).zip(given));
            let shown = show(role, &variables);

            match invalid {
                Some(timer) => assert!(shown.log.contains(timer), "{given:?}: {shown:?}"),
                None => assert_eq!(shown.log, "", "{given:?}"),
            }
            if role == "COORD" && invalid.is_some() {
                assert_eq!(shown.code, Some(2), "{given:?}");
            } else {
                assert_eq!(names.each_ref().map(|name| &shown.values[name]), in_force);
            }
        }
    }
}

#[test]
fn concurrency_of_zero_is_refused() {
    for name in ["COORD_REPAIR_CONCURRENCY", "UP_REBALANCE_CONCURRENCY"] {
        let shown = show(name, &[(name, "0")]);
        assert!(
            shown.code == Some(2) && shown.log.contains(name),
            "{shown:?}"
        );
    }
}

#[test]
fn misspelled_variable_gets_the_nearest_name_but_its_value_is_not_logged() {
    for (wrong, right) in [
        ("COORD_REPAIR_AFTR", "COORD_REPAIR_AFTER"),
        ("DN_DATADIR", "DN_DATA_DIR"),
        ("EDGE_DN_TLS_CLEINT_KEY", "EDGE_DN_TLS_CLIENT_KEY"),
        ("UP_nodes", "UP_NODES"),
        ("KVFS_CLUSTER_SECERT", "KVFS_CLUSTER_SECRET"),
        ("KVFS_ENDPIONT", "KVFS_ENDPOINT"),
    ] {
        let Shown { code, log, .. } = show("COORD", &[(wrong, "hunter2")]);
        assert_eq!(code, Some(0));
        assert!(log.contains(wrong) && log.contains(right), "{log}");
        assert!(!log.contains("hunter2"), "{log}");
    }
}

#[test]
fn variables_of_other_roles_commands_and_kubernetes_get_no_warning() {
    let variables = [
        ("EDGE_AUTO", "1"),
        ("EDGE_COORD_TLS_CLIENT_KEY", "key.pem"),
        ("UP_NODES", "5"),
        ("KVFS_ENDPOINT", "127.0.0.1:8000"),
        ("KVFS_SECRET_ACCESS_KEY", "secret"),
        ("EDGE_URLKEY_PRIMARY_KID", "v2"),
        ("KVFS_SUPERVISED", "1"),
        ("KVFS_SERVICE_HOST", "127.0.0.1"),
        ("KVFS_EDGE_SERVICE_PORT_HTTP", "8000"),
        ("COORD_PORT", "tcp://127.0.0.1:9000"),
        ("COORD_PORT_9000_TCP", "tcp://127.0.0.1:9000"),
        ("DN_PORT_8080_TCP_ADDR", "127.0.0.1"),
        ("COORD_UNSET", ""),
        ("UPSTREAM", "other"),
    ];
    assert_eq!(show("COORD", &variables).log, "");
    let mistake = show("COORD", &[("COORD_PORT", "9000")]);
    assert!(mistake.log.contains("COORD_PORT"), "{mistake:?}");
}

#[test]
fn up_shows_the_warning_and_its_processes_add_none() {
    let variables = [("UP_REPAIR_AFTR", "1m")];
    let store = support::up_in(tempfile::tempdir().unwrap(), &["--processes"], &variables);
    let log = |path: &str| std::fs::read_to_string(store.dir.join(path)).unwrap();

    assert!(
        log("up.log").contains("UP_REPAIR_AFTER"),
        "{}",
        log("up.log")
    );
    for name in ["node-1", "coordinator", "gateway"] {
        let log = log(&format!("kvfs-data/logs/{name}.log"));
        assert!(!log.contains("setting"), "{name}: {log}");
    }
}

#[test]
fn server_names_its_setting_for_variables_of_other_roles_and_of_minio() {
    let quiet = [
        ("MINIO_PORT", "tcp://127.0.0.1:9000"),
        ("MINIO_REGION", "eu-west-1"),
    ];
    assert!(!show("SERVER", &quiet).log.contains("MINIO"));
    for (ignored, right) in [
        ("COORD_SNAPSHOT_DIR", "KVFS_SNAPSHOT_DIR"),
        ("MINIO_KMS_SECRET_KEY", "KVFS_MASTER_KEY_FILE"),
    ] {
        let log = show("SERVER", &[(ignored, "hunter2")]).log;
        assert!(log.contains(&format!("{ignored}; use {right}")), "{log}");
        assert!(!log.contains("hunter2"), "{log}");
    }
}

#[test]
fn public_key_is_reported_wherever_a_key_file_is_read() {
    let store = support::up();
    let path = store.dir.join("id.pub");
    std::fs::write(&path, "ssh-ed25519 AAAAC3NzaC1lZDI1NTE5AAAAIB7x ann\n").unwrap();
    for (role, name) in [
        ("SERVER", "KVFS_CLUSTER_SECRET_FILE"),
        ("SERVER", "KVFS_MASTER_KEY_FILE"),
        ("UP", "UP_MASTER_KEY_FILE"),
    ] {
        let shown = show(role, &[(name, path.to_str().unwrap())]);
        assert!(
            shown.code == Some(0) && shown.log.contains("a public"),
            "{name}: {shown:?}"
        );
    }
    for line in [
        "meta backup --key-file id.pub",
        "keys create ann --id ann --secret-file id.pub",
    ] {
        let output = kvfs(&store.dir).args(line.split(' ')).output().unwrap();
        let error = String::from_utf8(output.stderr).unwrap();
        assert!(
            !output.status.success() && error.contains("a public"),
            "{line}: {error}"
        );
    }
}

#[test]
fn a_tilde_in_a_path_is_refused() {
    for (name, value) in [("KVFS_DATA_DIR", "~/store"), ("KVFS_S3_AUDIT_LOG", "~/log")] {
        let home = tempfile::tempdir().unwrap();
        let output = crate::support::kvfs(home.path())
            .args(["config", "show", "server"])
            .env(name, value)
            .output()
            .unwrap();
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(error.contains("only a shell expands ~"), "{name}: {error}");
    }
}

#[test]
fn warnings_have_a_priority_only_in_the_journal() {
    use std::os::unix::fs::MetadataExt;

    for (offset, has_priority) in [(0, true), (1, false)] {
        let log = tempfile::NamedTempFile::new().unwrap();
        let file = log.as_file().metadata().unwrap();
        let home = tempfile::tempdir().unwrap();
        // It warns about the first variable, and then exits because of the second.
        kvfs(home.path())
            .arg("edge")
            .envs([
                ("EDGE_CHUNKER_POOL_CAP_BYTES", "1"),
                ("EDGE_BODY_BUDGET", "1"),
            ])
            .env(
                "JOURNAL_STREAM",
                format!("{}:{}", file.dev(), file.ino() + offset),
            )
            .stderr(log.reopen().unwrap())
            .status()
            .unwrap();
        let text = std::fs::read_to_string(log.path()).unwrap();
        let warning = text.lines().find(|line| line.contains(" WARN "));
        assert_eq!(
            warning.map(|line| line.starts_with("<4>")),
            Some(has_priority),
            "{text}"
        );
    }
}
