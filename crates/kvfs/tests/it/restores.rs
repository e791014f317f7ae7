//! A restore never destroys the only copy of what is newer than its backup.

use admin_api::endpoints::STATUS;
use harness::{Role, RoleCluster};
use serde_json::Value;

use super::support::{self, Requests, SECRETS, kvfs, wait};

fn start(variables: &[(&str, &str)]) -> RoleCluster {
    let builder = RoleCluster::hosted(3).variables(Role::Edge, variables);
    support::cluster(builder, tempfile::tempdir().unwrap())
}

/// Runs a command. Returns its exit code and its JSON.
fn run(cluster: &RoleCluster, line: &str) -> (Option<i32>, Value) {
    let mut command = kvfs(&cluster.dir);
    command.args(line.split(' ')).args(["--output", "json"]);
    command.env("KVFS_ENDPOINT", &cluster.edge().address);
    let output = command.envs(SECRETS).output().unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr);
    let value = serde_json::from_slice(&output.stdout).unwrap_or_else(|_| stderr.into());
    (output.status.code(), value)
}

#[track_caller]
fn succeed(cluster: &RoleCluster, line: &str) -> Value {
    let (code, value) = run(cluster, line);
    assert_eq!(code, Some(0), "{line}: {value}");
    value
}

fn put(cluster: &RoleCluster, key: &str) {
    let path = format!("/v1/o/b/{key}");
    let put = cluster.send_request("PUT", &path, &[("X-KVFS-W", "3")], key.as_bytes());
    assert_eq!(put.status, 201, "{}", put.error());
}

fn get(cluster: &RoleCluster, key: &str) -> u16 {
    cluster
        .send_request("GET", &format!("/v1/o/b/{key}"), &[], b"")
        .status
}

/// Waits until all nodes know a backup with everything up to now.
fn until_backed_up(cluster: &RoleCluster) {
    let now = succeed(cluster, "meta hash")["index"].as_u64();
    let mut deadline = harness::Deadline::default();
    loop {
        let history = succeed(cluster, "meta history");
        let newest = &history["on_nodes"]["history"][0];
        if newest["index"].as_u64() >= now && newest["nodes"] == 3 {
            return;
        }
        assert!(deadline.pause(), "{now:?}: {history}");
    }
}

/// Kills the coordinator, and gives it a new file system.
fn lose_metadata(cluster: &mut RoleCluster) {
    wait(cluster.kill_edge(0));
    std::fs::remove_dir_all(cluster.dir.join("edge")).unwrap();
    std::fs::create_dir_all(cluster.dir.join("edge/lost+found")).unwrap();
}

#[test]
fn restore_of_an_old_file_keeps_the_newer_backups() {
    let mut cluster = start(&[("EDGE_NODE_BACKUPS", "100ms")]);
    put(&cluster, "old");
    succeed(&cluster, "meta backup --out old.kvfs");
    put(&cluster, "new");
    until_backed_up(&cluster);

    lose_metadata(&mut cluster);
    let restored = succeed(&cluster, "meta restore --from old.kvfs --data-dir edge");
    let newer = restored["other_backups"][0].as_u64();
    let newer = newer.unwrap_or_else(|| panic!("{restored}"));
    wait(cluster.start_edge(0));
    until_backed_up(&cluster);
    until_backed_up(&cluster);
    assert_eq!((get(&cluster, "old"), get(&cluster, "new")), (200, 404));
    let (code, inventory) = run(&cluster, "meta release-hold");
    assert_eq!(code, Some(4), "{inventory}");

    lose_metadata(&mut cluster);
    let nodes = cluster.node_addrs.join(" ");
    let line = format!("meta restore --data-dir edge --entry {newer} --from-nodes {nodes}");
    succeed(&cluster, &line);
    wait(cluster.start_edge(0));
    assert_eq!((get(&cluster, "old"), get(&cluster, "new")), (200, 200));
}

#[test]
fn nodes_that_are_newer_than_the_backup_keep_their_numbers() {
    let mut cluster = start(&[]);
    succeed(&cluster, "meta backup --out old.kvfs");
    let add = |cluster: &RoleCluster, nth: usize| {
        let address = &cluster.node_addrs[nth];
        succeed(cluster, &format!("node add {address}"));
        let is_formatted = |node: &admin_api::status::NodeInfo| node.incarnation.is_some();
        let operator = cluster.operator();
        wait(operator.until_node("it has joined", address, is_formatted)).id
    };
    let [first, second] = [(); 2].map(|()| wait(cluster.start_another()));
    let numbers = (add(&cluster, first), add(&cluster, second));

    lose_metadata(&mut cluster);
    succeed(&cluster, "meta restore --from old.kvfs --data-dir edge");
    wait(cluster.start_edge(0));
    let again = (add(&cluster, second), add(&cluster, first));

    assert_eq!((again.1, again.0), numbers);
    let status = wait(async { Ok(cluster.admin().fetch(&STATUS).await?) });
    assert_eq!(status.nodes.len(), 5, "{status:?}");
}
