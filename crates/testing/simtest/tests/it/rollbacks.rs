//! Servers whose metadata is set back to an earlier copy.

use std::path::{Path, PathBuf};

use admin_api::endpoints::STATUS;
use admin_api::status::warning::WarningCode;
use consensus::{Group, LOST_CHANGES_FILE};
use http::Method;
use platform::Disk;
use sim::agreement::Expected;
use sim::cluster::{Cluster, on_one_thread};
use sim::configs::SERVER_DIR;
use sim::options::Options;
use sim::process_id::ProcessId::Server;
use simtest::server_client::ServerClient;

use crate::support::{SECOND, pass, until};

#[test]
fn server_with_old_metadata_gets_its_vote_back() {
    on_one_thread(async {
        let (cluster, [leader, old, _]) = start().await;
        let member = group(&cluster, old).node();
        let copy = copy_metadata(&cluster, old);
        put(&cluster, leader, "after the copy").await;
        pass(SECOND).await;

        cluster.kill(Server(old));
        set_back(&cluster, old, copy);
        cluster.spawn(Server(old)).unwrap();
        until_replaced(&cluster, leader, member).await;

        let client = ServerClient::new(&cluster, old);
        client.until_serving().await.unwrap();
        cluster.kill(Server(leader));
        until("its vote counts", async || {
            client
                .send(Method::GET, b"after the copy", "".into())
                .await
                .is_ok()
        })
        .await;
    });
}

#[test]
fn status_warns_of_lost_changes_until_their_backup_is_removed() {
    on_one_thread(async {
        let (cluster, [regression_counter, old, off]) = start().await;
        let member = group(&cluster, regression_counter).node();
        cluster.kill(Server(off));
        let copy = copy_metadata(&cluster, old);
        put(&cluster, regression_counter, "lost").await;

        cluster.kill(Server(regression_counter));
        cluster.kill(Server(old));
        set_back(&cluster, old, copy);
        cluster.boot_all(&[old, off].map(Server)).await.unwrap();
        cluster.spawn(Server(regression_counter)).unwrap();
        until_replaced(&cluster, off, member).await;

        let disk = cluster.power().disk(Server(regression_counter));
        let file = disk
            .files()
            .into_iter()
            .find(|path| path.ends_with(LOST_CHANGES_FILE))
            .unwrap();
        let client = ServerClient::new(&cluster, off);
        let status = async || client.admin().fetch(&STATUS).await.unwrap();
        let warns = async || {
            status().await.warnings.iter().any(|warning| {
                warning.code == WarningCode::ChangesLost
                    && warning.text.contains(file.to_str().unwrap())
            })
        };
        until("the status warns", &warns).await;
        assert!(status().await.hold_deletes.is_some());

        disk.remove(&file).unwrap();
        until("the warning ends", async || !warns().await).await;
    });
}

/// Returns three servers, with the leader first.
async fn start() -> (Cluster, [usize; 3]) {
    let cluster = Cluster::start(Options::servers(1, 3)).await.unwrap();
    for nth in 0..3 {
        ServerClient::new(&cluster, nth)
            .until_serving()
            .await
            .unwrap();
    }
    put(&cluster, 0, "first").await;
    pass(2 * SECOND).await;
    let mut servers = [0, 1, 2];
    servers.sort_by_key(|nth| !group(&cluster, *nth).leads_a_majority());
    (cluster, servers)
}

fn group(cluster: &Cluster, nth: usize) -> Group {
    cluster.handle(Server(nth)).unwrap().group().unwrap()
}

async fn put(cluster: &Cluster, nth: usize, key: &'static str) {
    ServerClient::new(cluster, nth)
        .send(Method::PUT, key.as_bytes(), key.into())
        .await
        .unwrap();
}

/// Waits until server `nth` knows three voters without `member`.
async fn until_replaced(cluster: &Cluster, nth: usize, member: u64) {
    until("a new member has the vote", async || {
        let members = group(cluster, nth).members();
        members.len() == 3
            && members
                .iter()
                .all(|other| other.voter && other.node != member)
    })
    .await;
}

fn copy_metadata(cluster: &Cluster, nth: usize) -> Vec<(PathBuf, Vec<u8>)> {
    let disk = cluster.power().disk(Server(nth));
    let files = disk
        .files()
        .into_iter()
        .filter(|path| path.starts_with(Path::new(SERVER_DIR).join("meta")));
    files
        .map(|path| (path.clone(), platform::disk::read(disk, &path).unwrap()))
        .collect()
}

fn set_back(cluster: &Cluster, nth: usize, copy: Vec<(PathBuf, Vec<u8>)>) {
    cluster.agreement().expect(Expected::Rollback);
    let disk = cluster.power().disk(Server(nth));
    disk.remove_all(&Path::new(SERVER_DIR).join("meta"))
        .unwrap();
    for (path, bytes) in copy {
        platform::disk::replace(disk, &path, &bytes).unwrap();
    }
}
