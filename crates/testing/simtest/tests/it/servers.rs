//! The starts, stops and recoveries of `kvfs server`.

use std::ops::Range;

use admin_api::endpoints::RECOVER;
use admin_api::endpoints::requests::Nothing;
use admin_api::recovery::{RecoveryOptions, RecoveryPlan, RecoveryRequest, RecoverySource};
use bootstrap::Secret;
use http::Method;
use platform::Disk;
use server::config::ClusterConfig;
use server::{Exit, Peers};
use sim::cluster::{Cluster, on_one_thread};
use sim::configs::SERVER_DIR;
use sim::options::Options;
use sim::process_id::ProcessId::Server;
use simtest::server_client::ServerClient;

use crate::support::{MS, SECOND, content, pass, until};

#[test]
fn servers_become_ready_after_a_power_failure_without_the_first_one() {
    on_one_thread(async {
        let (cluster, clients) = start(5).await;
        assert_eq!(voters(&cluster), 3);

        cluster.power_cut();
        cluster.boot_all(&[1, 2, 3, 4].map(Server)).await.unwrap();
        for client in &clients[1..] {
            client.until_serving().await.unwrap();
        }
        check(&clients[4], 0..5).await;
    })
}

#[test]
fn cut_off_server_returns_no_old_object() {
    on_one_thread(async {
        let (cluster, clients) = start(3).await;
        // One of them is the leader.
        for cut in 0..3 {
            let other = (cut + 1) % 3;
            check(&clients[cut], 3..5).await;
            for nth in [other, (cut + 2) % 3] {
                cluster.network().set_cut(Server(cut), Server(nth), true);
            }

            let key = cut.to_string();
            until("the others take a put", async || {
                clients[other]
                    .send(Method::PUT, key.as_bytes(), "new".into())
                    .await
                    .is_ok()
            })
            .await;
            let read = clients[cut]
                .send(Method::GET, key.as_bytes(), "".into())
                .await;
            assert!(read.is_err(), "{read:?}");

            cluster.network().mend();
            until_serving(&clients).await;
        }
    })
}

#[test]
fn empty_first_server_gives_way_to_its_cluster() {
    on_one_thread(async {
        let (cluster, clients) = start(3).await;
        cluster.power_cut();
        cluster.power().disk(Server(0)).wipe();
        configure(&cluster, 0, |config| config.join.clear());
        cluster.boot(Server(0)).await.unwrap();

        cluster.restart().await.unwrap();
        check(&clients[1], 0..5).await;
        until("the second store ends", async || {
            cluster.exit(Server(0)).is_some()
        })
        .await;
        refused(&cluster, 0, "would be a second store").await;
    })
}

#[test]
fn second_machine_with_a_name_waits_and_writes_nothing() {
    on_one_thread(async {
        let cluster = Cluster::new(Options::servers(1, 2));
        for nth in 0..2 {
            configure(&cluster, nth, |config| {
                config.join.truncate(1);
                config.name = Some("a".into());
            });
        }
        cluster.boot(Server(0)).await.unwrap();

        cluster.spawn(Server(1)).unwrap();
        let client = ServerClient::new(&cluster, 1);
        until_unready(&client, "KVFS_NAME").await;
        assert_eq!(cluster.stop(Server(1)).await, Some(Ok(Exit::Stopped)));
        assert!(cluster.power().disk(Server(1)).files().is_empty());

        configure(&cluster, 1, |config| config.name = Some("b".into()));
        cluster.boot(Server(1)).await.unwrap();
        put(&client, 0..1).await;
    })
}

#[test]
fn start_with_another_secret_changes_nothing() {
    on_one_thread(async {
        let (cluster, _) = start(1).await;
        cluster.power_cut();
        cluster.configure(Server(0), |config| {
            config.secrets.cluster = Secret::new(&"ab".repeat(32)).ok()
        });
        refused(&cluster, 0, "is not the secret of this store").await;
    })
}

#[test]
fn disks_alone_bring_back_a_store_that_was_stopped() {
    on_one_thread(async {
        let (cluster, clients) = start(3).await;
        put(&clients[1], 5..8).await;
        cluster.shut_down().await.unwrap();
        for who in cluster.power().all() {
            cluster
                .power()
                .disk(who)
                .remove_all(SERVER_DIR.as_ref())
                .unwrap();
            cluster.spawn(who).unwrap();
        }

        let plan = recover(&clients[2], &[]).await;
        assert_eq!((plan.source, plan.objects), (RecoverySource::Backup, 8));
        until_serving(&clients).await;
        check(&clients[0], 0..8).await;
    })
}

#[test]
fn survivor_of_a_lost_majority_has_all_objects() {
    on_one_thread(async {
        let (cluster, clients) = start(3).await;
        for who in [Server(0), Server(1)] {
            cluster.kill(who);
            cluster.power().disk(who).wipe();
            cluster.spawn(who).unwrap();
        }

        // The recovery is refused, because the disks of the other servers might only be unmounted.
        let refused = recover(&clients[0], &[]).await;
        assert!(
            refused
                .blockers
                .concat()
                .contains("disks of server1,server2 are absent"),
            "{refused:?}"
        );

        let plan = recover(&clients[0], &["server1", "server2"]).await;
        assert_eq!(plan.source, RecoverySource::Survivor);
        pass(SECOND).await;
        until("reads work", async || {
            clients[2].probe("/minio/health/cluster/read").await.is_ok()
        })
        .await;
        check(&clients[2], 0..5).await;
    })
}

#[test]
fn leader_hands_over_when_it_stops() {
    on_one_thread(async {
        let (cluster, _) = start(3).await;
        let old = leader(&cluster).unwrap();
        assert_eq!(cluster.stop(Server(old)).await, Some(Ok(Exit::Stopped)));
        // An election would take 300 ms.
        pass(100 * MS).await;
        assert!(leader(&cluster).is_some());
    })
}

#[test]
fn metrics_show_a_start_that_waits() {
    on_one_thread(async {
        let cluster = Cluster::new(Options::servers(1, 2));
        let client = ServerClient::new(&cluster, 0);
        cluster.spawn(Server(0)).unwrap();
        until_unready(&client, "server2").await;
        assert!(
            client
                .probe("/metrics")
                .await
                .unwrap()
                .contains("\nkvfs_ready 0\n")
        );

        cluster.boot(Server(1)).await.unwrap();
        client.until_serving().await.unwrap();
        assert!(
            client
                .probe("/metrics")
                .await
                .unwrap()
                .contains("\nkvfs_ready 1\n")
        );
    })
}

#[test]
fn idle_servers_count_no_errors() {
    on_one_thread(async {
        let (_cluster, clients) = start(3).await;
        let errors = async || {
            let mut all = Vec::new();
            for client in &clients {
                let metrics = client.probe("/metrics").await.unwrap();
                all.extend(
                    metrics
                        .lines()
                        .filter(|line| line.contains("5xx"))
                        .map(String::from),
                );
            }
            all
        };

        let before = errors().await;
        pass(12 * SECOND).await;
        assert_eq!(errors().await, before);
    })
}

/// Starts servers that have the objects 0 to 4, with all their copies.
async fn start(count: usize) -> (Cluster, Vec<ServerClient>) {
    let cluster = Cluster::start(Options::servers(1, count)).await.unwrap();
    let clients: Vec<_> = (0..count)
        .map(|nth| ServerClient::new(&cluster, nth))
        .collect();
    until_serving(&clients).await;
    put(&clients[0], 0..5).await;
    pass(2 * SECOND).await;
    (cluster, clients)
}

fn configure(cluster: &Cluster, nth: usize, change: impl FnOnce(&mut ClusterConfig)) {
    cluster.configure(Server(nth), |config| match &mut config.peers {
        Peers::Gossip(settings) => change(settings),
        Peers::Fixed(_) => panic!("this is no server"),
    });
}

fn group(cluster: &Cluster, nth: usize) -> Option<consensus::Group> {
    cluster.handle(Server(nth))?.group()
}

fn leader(cluster: &Cluster) -> Option<usize> {
    (0..cluster.options().servers)
        .find(|nth| group(cluster, *nth).is_some_and(|group| group.leads_a_majority()))
}

fn voters(cluster: &Cluster) -> usize {
    group(cluster, 0)
        .unwrap()
        .members()
        .iter()
        .filter(|member| member.voter)
        .count()
}

async fn until_serving(clients: &[ServerClient]) {
    for client in clients {
        client.until_serving().await.unwrap();
    }
}

async fn until_unready(client: &ServerClient, why: &str) {
    until(why, async || {
        client
            .probe("/readyz")
            .await
            .is_err_and(|error| error.contains(why))
    })
    .await;
}

/// Starts a server, which must say `why` it refuses, and write nothing.
async fn refused(cluster: &Cluster, nth: usize, why: &str) {
    let changes = || cluster.power().disk(Server(nth)).counters().changes;
    let before = changes();
    let error = cluster.boot(Server(nth)).await.unwrap_err().to_string();
    assert!(error.contains(why), "{error}");
    assert_eq!(changes(), before);
}

/// Plans a recovery, and applies the plan if nothing in it blocks the recovery.
async fn recover(client: &ServerClient, lost: &[&str]) -> RecoveryPlan {
    until_unready(client, "kvfs cluster recover").await;
    let call = async |request| {
        client
            .admin()
            .call(&RECOVER, &Nothing {}, &request)
            .await
            .unwrap()
    };

    let mut state = call(RecoveryRequest::Plan(RecoveryOptions {
        lost: lost.iter().map(|name| name.to_string()).collect(),
        ..RecoveryOptions::default()
    }))
    .await;
    while state.plan.is_none() {
        assert_eq!(state.failure, None);
        pass(250 * MS).await;
        state = call(RecoveryRequest::Show(state.job)).await;
    }

    let plan = state.plan.unwrap();
    if plan.blockers.is_empty() {
        call(RecoveryRequest::Apply(state.job)).await;
    }
    plan
}

async fn put(client: &ServerClient, numbers: Range<u64>) {
    for nth in numbers {
        client
            .send(
                Method::PUT,
                nth.to_string().as_bytes(),
                content(nth, 2000).into(),
            )
            .await
            .unwrap();
    }
}

async fn check(client: &ServerClient, numbers: Range<u64>) {
    for nth in numbers {
        let found = client
            .send(Method::GET, nth.to_string().as_bytes(), "".into())
            .await
            .unwrap();
        assert!(found == content(nth, 2000), "object {nth} has other bytes");
    }
}
