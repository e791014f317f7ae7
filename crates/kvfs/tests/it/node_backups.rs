//! The only coordinator loses its disk, and its metadata comes back from the data nodes.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::Output;
use std::time::{Duration, Instant};

use bootstrap::Process;
use serde_json::Value;
use tempfile::TempDir;

use super::support::{self, SECRETS, kvfs, noise, stop};

/// Variables without a cluster secret.
const OPEN: [(&str, &str); 2] = [SECRETS[1], SECRETS[2]];

/// Three data nodes, and a process that hosts the coordinator.
struct Cluster {
    home: TempDir,
    secrets: Vec<(&'static str, &'static str)>,
    nodes: Vec<Process>,
    /// Role of the process with the coordinator: `coord` or `edge`.
    role: &'static str,
    host: Option<Process>,
}

impl Cluster {
    fn start(role: &'static str, secrets: &[(&'static str, &'static str)]) -> Self {
        let home = tempfile::tempdir().unwrap();
        let node = |name: &&str| {
            #[rustfmt::skip]
            let own = [
                ("DN_ID", *name),
                ("DN_DATA_DIR", name),
                ("DN_ADDR", "127.0.0.1:0"),
                ("DN_RESERVE_BYTES", "0"),
            ];
            support::start(home.path(), name, &["dn"], &[secrets, &own].concat())
        };
        let nodes = ["dn1", "dn2", "dn3"].iter().map(node).collect();
        let mut cluster = Self {
            home,
            secrets: secrets.to_vec(),
            nodes,
            role,
            host: None,
        };
        cluster.host = Some(cluster.start_host("127.0.0.1:0"));
        cluster
    }

    fn start_host(&self, address: &str) -> Process {
        let dns: Vec<_> = self.nodes.iter().map(|node| &*node.address).collect();
        let prefix = self.role.to_uppercase();
        let own = [
            ("ADDR", address),
            ("DNS", &dns.join(",")),
            ("DATA_DIR", "meta"),
            ("NODE_BACKUPS", "100ms"),
            ("GC_INTERVAL", "100ms"),
            ("GC_DELAY", "0s"),
        ];
        let own = own.map(|(name, value)| (format!("{prefix}_{name}"), value));
        let own = own.iter().map(|(name, value)| (&**name, *value));
        let variables: Vec<_> = self.secrets.iter().copied().chain(own).collect();
        support::start(self.dir(), "host", &[self.role], &variables)
    }

    fn dir(&self) -> &Path {
        self.home.path()
    }

    fn address(&self) -> &str {
        &self.host.as_ref().unwrap().address
    }

    /// Runs a command without an address.
    fn offline(&self, arguments: &[&str]) -> Output {
        let mut command = kvfs(self.dir());
        command.args(arguments).envs(self.secrets.iter().copied());
        command.output().unwrap()
    }

    /// Asks the coordinator for a JSON value.
    fn ask(&self, arguments: &[&str]) -> Value {
        let more = ["--output", "json", "--coord", self.address()];
        json(&self.offline(&[arguments, &more].concat()))
    }

    /// Waits until all nodes know a backup with everything up to now.
    fn until_backed_up(&self) {
        let now = self.ask(&["meta", "hash"])["index"].as_u64();
        let deadline = Instant::now() + Duration::from_secs(60);
        loop {
            let history = self.ask(&["meta", "history"]);
            let newest = &history["on_nodes"]["history"][0];
            if newest["index"].as_u64() >= now && newest["nodes"] == 3 {
                return;
            }
            assert!(Instant::now() < deadline, "{now:?}: {history}");
        }
    }

    /// Kills the coordinator and deletes its directory. Returns its address.
    fn lose_coordinator(&mut self) -> String {
        let address = self.address().to_string();
        drop(self.host.take());
        std::fs::remove_dir_all(self.dir().join("meta")).unwrap();
        address
    }

    fn restore(&self, nodes: &[&str]) -> Output {
        let mut arguments = vec!["meta", "restore", "--data-dir", "meta", "--output", "json"];
        arguments.push("--from-nodes");
        arguments.extend(nodes);
        self.offline(&arguments)
    }
}

fn json(output: &Output) -> Value {
    assert!(output.status.success(), "{output:?}");
    serde_json::from_slice(&output.stdout).unwrap()
}

fn stderr(output: &Output) -> String {
    String::from_utf8_lossy(&output.stderr).into_owned()
}

#[test]
fn lost_coordinator_is_restored_from_the_nodes() {
    let mut cluster = Cluster::start("coord", &SECRETS);
    let url = format!("http://{}", cluster.address());
    let own = [("EDGE_ADDR", "127.0.0.1:0"), ("EDGE_COORD_URL", &*url)];
    let variables = [&SECRETS[..], &own].concat();
    let edge = support::start(cluster.dir(), "edge", &["edge"], &variables);
    let (dir, endpoint) = (cluster.dir().to_path_buf(), edge.address.clone());
    let run = |arguments: &[&str]| {
        let mut command = kvfs(&dir);
        command.args(arguments).envs(SECRETS);
        command.args(["--endpoint", &endpoint]).output().unwrap()
    };

    // Objects are written, overwritten and deleted, while backups are made.
    let mut written = BTreeMap::new();
    for nth in 0..20 {
        let (key, bytes) = (format!("b/{}", nth % 12), noise(10_000, nth));
        std::fs::write(cluster.dir().join("file"), &bytes).unwrap();
        assert!(run(&["put", "file", &key]).status.success());
        written.insert(key, bytes);
    }
    for key in ["b/0", "b/11"] {
        assert!(run(&["rm", key]).status.success());
        written.remove(key);
    }
    cluster.until_backed_up();
    let metrics = support::exchange(cluster.address(), "GET", "/metrics", &[], b"").body;
    let metrics = String::from_utf8(metrics).unwrap();
    let mut lines = metrics.lines();
    let age = lines.find_map(|line| line.strip_prefix("kvfs_node_backup_age_seconds "));
    assert!(age.is_some_and(|age| age != "-1"), "{metrics}");
    std::fs::write(cluster.dir().join("file"), "perhaps too late").unwrap();
    assert!(run(&["put", "file", "b/late"]).status.success());

    let address = cluster.lose_coordinator();
    let nodes: Vec<_> = cluster.nodes.iter().map(|node| &*node.address).collect();
    let restored = json(&cluster.restore(&nodes));
    assert!(restored["generation"].as_u64() > Some(1), "{restored}");
    let expected = (Some(3), serde_json::json!([]));
    let found = (
        restored["from_nodes"].as_u64(),
        restored["lost_keys"].clone(),
    );
    assert_eq!(found, expected, "{restored}");
    assert!(!cluster.dir().join("meta.from-nodes").exists());

    cluster.host = Some(cluster.start_host(&address));
    let deadline = Instant::now() + Duration::from_secs(60);
    for (key, bytes) in &written {
        // The gateway needs a moment to get a new lease.
        while run(&["get", key, "-"]).stdout != *bytes {
            assert!(Instant::now() < deadline, "{key}: {:?}", run(&["get", key]));
        }
    }
    let listed = String::from_utf8(run(&["ls", "b"]).stdout).unwrap();
    let expected = written.len();
    let count = listed
        .lines()
        .filter(|line| !line.ends_with("late"))
        .count();
    assert_eq!(count, expected, "{listed}");
    let late = run(&["get", "b/late", "-"]);
    assert!(late.status.code() == Some(3) || late.stdout == b"perhaps too late");

    // Deletes are allowed again, and nothing is missing.
    let released = cluster.ask(&["meta", "release-hold"]);
    assert_eq!(released["objects_hurt"], 0, "{released}");
    while cluster.ask(&["status"])["degraded"] != 0 {
        assert!(Instant::now() < deadline, "{}", cluster.ask(&["status"]));
    }
    cluster.until_backed_up();
    stop(edge);
    stop(cluster.host.take().unwrap());
    cluster.nodes.drain(..).for_each(stop);

    // The directories contain everything that is needed to check them, and to save the objects.
    let directories = ["--node", "dn1", "dn2", "dn3"];
    let fsck = cluster.offline(&[&["fsck", "--output", "json"], &directories[..]].concat());
    assert_eq!(json(&fsck)["verdict"], "complete", "{fsck:?}");
    let recover = [&["recover", "--to", "saved"], &directories[..]].concat();
    let recovered = cluster.offline(&recover);
    assert!(recovered.status.success(), "{recovered:?}");
    for (key, bytes) in &written {
        assert_eq!(
            std::fs::read(cluster.dir().join("saved").join(key)).unwrap(),
            *bytes
        );
    }

    // Without the secret, the backup cannot be read.
    for (secret, code, says) in [
        ("", 2, "set KVFS_CLUSTER_SECRET"),
        (
            "the secret of another cluster",
            1,
            "not the secret of this cluster",
        ),
    ] {
        let mut fsck = kvfs(cluster.dir());
        fsck.arg("fsck").args(directories).env(SECRETS[0].0, secret);
        let refused = fsck.output().unwrap();
        let text = stderr(&refused);
        assert!(
            refused.status.code() == Some(code) && text.contains(says),
            "{text}"
        );
    }
}

/// Without a cluster secret, the URL keys are encrypted with a file that is lost with the
/// coordinator. The first key is registered again.
#[test]
fn restore_without_a_cluster_secret_renews_the_keys() {
    let mut cluster = Cluster::start("edge", &OPEN);
    let run = |cluster: &Cluster, arguments: &[&str]| {
        let endpoint = ["--endpoint", cluster.address()];
        cluster.offline(&[arguments, &endpoint].concat())
    };
    std::fs::write(cluster.dir().join("file"), "hello").unwrap();
    assert!(run(&cluster, &["put", "file", "b/k"]).status.success());
    cluster.until_backed_up();

    let nothing = cluster.restore(&["127.0.0.1:1"]);
    let text = stderr(&nothing);
    assert!(
        nothing.status.code() == Some(5) && text.contains("no data node"),
        "{text}"
    );
    let address = cluster.lose_coordinator();
    // Running nodes and directories can be mixed. One of them is enough to find the backup.
    let first = cluster.nodes[0].address.clone();
    let restored = json(&cluster.restore(&[&first, "dn2", "dn3"]));
    assert_eq!(
        restored["lost_keys"],
        serde_json::json!(["v1"]),
        "{restored}"
    );

    cluster.host = Some(cluster.start_host(&address));
    let got = run(&cluster, &["get", "b/k", "-"]);
    assert_eq!(got.stdout, b"hello", "{got:?}");
}
