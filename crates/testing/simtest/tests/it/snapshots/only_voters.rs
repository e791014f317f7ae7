//! An only voter meets several voters, and one side is a snapshot. The random plans do not draw
//! these cases, because each needs a second accident.

use std::time::Duration;

use admin_api::status::ClusterStatus;
use admin_api::status::warning::WarningCode;
use client::NativeError;
use http::{Method, StatusCode};
use sim::cluster::on_one_thread;
use sim::process_id::ProcessId::Server;
use simio::sim_disk::SimDisk;
use simtest::site::{Machine, Shape, Site};

use super::false_alarms::{group, read, until_put};
use crate::support::{SECOND, logging, pass, until};

#[test]
fn former_only_voter_withdraws_although_the_others_cannot_elect_a_leader() {
    on_one_thread(async {
        let (site, image) = grown_store(&[1]).await;
        site.cluster.kill(Server(2));
        run_alone(&site, &image, 60 * SECOND).await;
        site.cluster.network().mend();

        for _ in 0..10 {
            assert!(!denies(&site, 1, "after the snapshot").await);
            pass(SECOND).await;
        }
        assert!(group(&site, 0).must_be_replaced());
        assert!(!denies(&site, 0, "after the snapshot").await);

        site.switch_on(2);
        until_put(&site, 1, "at last").await;
        read(&site, 1, "after the snapshot").await;
    });
}

#[test]
fn disk_of_a_former_only_voter_that_returns_late_does_not_stop_the_store() {
    on_one_thread(async {
        let (site, image) = grown_store(&[2]).await;
        run_alone(&site, &image, 60 * SECOND).await;
        // The disk in its place is not empty, so the server does not accept that one instead.
        let away = site.exchange_for_used_disk(0, "/mnt/d2".as_ref());
        site.switch_on(0);
        site.cluster.network().mend();
        pass(30 * SECOND).await;

        site.bring_back(0, &away);
        site.switch_on(0);
        pass(10 * SECOND).await;
        assert_eq!(status(&site, 1).await.outdated, None);
        until_put(&site, 1, "afterwards").await;
    });
}

#[test]
fn former_only_voter_with_a_long_purged_log_does_not_expel_its_former_learner() {
    on_one_thread(former_only_voter_returns_with_a_purged_log(false));
}

#[test]
fn former_only_voter_that_has_removed_its_learner_is_not_taken_for_a_shrunken_store() {
    on_one_thread(former_only_voter_returns_with_a_purged_log(true));
}

async fn former_only_voter_returns_with_a_purged_log(removes_its_learner: bool) {
    let _logging = logging();
    let site = Site::start_with(1, Shape::of(&[2, 2]), |options| {
        options.log_keep_entries = 4;
    });
    let (site, image) = grow(site.await.unwrap()).await;
    let ids = [0, 1, 2].map(|server| group(&site, server).node());
    run_alone(&site, &image, 10 * SECOND).await;
    if removes_its_learner {
        group(&site, 0).remove_member(ids[1]).await.unwrap();
    }
    for _ in 0..300 {
        group(&site, 0).propose(Vec::new()).await.unwrap();
    }
    pass(40 * SECOND).await;
    // Each start begins a term, so the others would take this server for a newer leader.
    for _ in 0..3 {
        site.restart(0).await;
        pass(10 * SECOND).await;
    }
    site.cluster.network().mend();

    pass(20 * SECOND).await;
    let former = group(&site, 0);
    assert!(former.must_be_replaced() || former.node() != ids[0]);
    for server in [1, 2] {
        assert_eq!(group(&site, server).problem(), None);
        assert_eq!(group(&site, server).node(), ids[server]);
        read(&site, server, "after the snapshot").await;
    }
    until_put(&site, 1, "afterwards").await;
}

#[test]
fn only_voter_of_a_shrunken_store_stays_when_the_removed_servers_return() {
    on_one_thread(async {
        let site = Site::start(1, Shape::of(&[3, 1, 1])).await.unwrap();
        until_put(&site, 0, "before").await;
        until_voters(&site, 3).await;
        let images = [1, 2].map(|server| (server, site.files(server).image()));
        for server in [2, 1] {
            let line = format!("kvfs cluster remove {}", Server(server));
            let output = site.run(0, &line).await;
            assert_eq!(output.code, 0, "{output:?}");
            site.cluster.kill(Server(server));
            pass(5 * SECOND).await;
        }
        until_put(&site, 0, "after the removal").await;
        pass(25 * SECOND).await;

        for (server, image) in &images {
            site.restore(*server, image);
            site.switch_on(*server);
        }
        pass(20 * SECOND).await;
        assert_eq!(group(&site, 0).problem(), None);
        read(&site, 0, "after the removal").await;
        let warnings = status(&site, 0).await.warnings;
        let mut codes = warnings.iter().map(|warning| warning.code);
        assert!(!codes.any(|code| code == WarningCode::ChangesLost));

        // The two snapshots are a store of their own, with other entries.
        site.cluster.kill(Server(1));
        site.cluster.kill(Server(2));
    });
}

/// Returns a store of three servers, and an image of the first one from the time when it was alone.
async fn grown_store(disks: &'static [usize]) -> (Site, SimDisk) {
    grow(Site::start(1, Shape::of(disks)).await.unwrap()).await
}

/// Grows a store to three servers. Also returns an image of the first server from before that.
async fn grow(mut site: Site) -> (Site, SimDisk) {
    until_put(&site, 0, "before").await;
    pass(3 * SECOND).await;
    let image = site.files(0).image();
    for server in site.machines.len()..3 {
        site.machines.insert(server, Machine::new(2, None));
    }
    site.switch_all_on();
    until_voters(&site, 3).await;
    until_put(&site, 1, "after the snapshot").await;
    pass(3 * SECOND).await;
    (site, image)
}

/// Sets the first server back, and lets it run until its log and its disks are ahead of the others.
async fn run_alone(site: &Site, image: &SimDisk, time: Duration) {
    site.restore(0, image);
    site.isolate(0);
    site.switch_on(0);
    pass(time).await;
    while group(site, 0).status().applied <= group(site, 1).status().applied {
        group(site, 0).propose(Vec::new()).await.unwrap();
    }
}

async fn until_voters(site: &Site, count: usize) {
    until("all servers vote", async || {
        let members = group(site, 0).members();
        members.iter().filter(|member| member.voter).count() == count
    })
    .await;
}

async fn denies(site: &Site, server: usize, key: &str) -> bool {
    let get = site.clients[server].send(Method::GET, key.as_bytes(), "".into());
    let response = tokio::time::timeout(2 * SECOND, get).await;
    let Ok(Err(NativeError::Refused { status, .. })) = response else {
        return false;
    };
    status == StatusCode::NOT_FOUND
}

async fn status(site: &Site, server: usize) -> ClusterStatus {
    site.status(server).await.unwrap()
}
