//! A store below the minimum level reaches that level before its gateways serve.

use std::cell::Cell;

use admin_api::buckets::history::{NewTarget, Target};
use admin_api::endpoints::{PUT_TARGET, TARGETS};
use api::MetaError;
use domain::level::{LEVEL, MINIMUM_LEVEL, MOVING_LEVEL};
use futures_util::future::{join, join_all};
use meta::query;
use sim::cluster::{Cluster, on_one_thread};
use sim::options::Options;
use sim::process_id::ProcessId;

use super::*;

const OLD_LEVEL: u32 = MINIMUM_LEVEL - 1;

/// Number of clients that write during a rolling upgrade.
const WRITERS: u64 = 4;

#[test]
fn new_gateway_waits_for_the_coordinators_which_then_lock_out_old_gateways() {
    on_one_thread(async {
        let cluster = Cluster::new(Options::new(1));
        let coordinators = (0..cluster.options().coordinators).map(ProcessId::Coordinator);
        for who in coordinators.clone() {
            set_release(&cluster, who, OLD_LEVEL, OLD_LEVEL);
        }
        for who in cluster.options().machines() {
            cluster.spawn(who).unwrap();
        }
        pass(30 * SECOND).await;
        let objects = cluster.objects().unwrap();
        assert_eq!(objects.lease(), None);
        let reason = objects.not_ready().unwrap();
        assert!(reason.contains("upgrade the leader"), "{reason}");

        // An old gateway has a lease, which lasts for a minute.
        let old_holder = format!("edge (level {OLD_LEVEL})");
        let metadata = cluster.metadata(0);
        let old = metadata.open_lease(&old_holder).await.unwrap().lease;
        for who in coordinators.clone() {
            cluster.stop(who).await;
        }
        for who in coordinators {
            set_release(&cluster, who, LEVEL, MINIMUM_LEVEL);
            cluster.spawn(who).unwrap();
        }
        pass(10 * SECOND).await;
        assert_eq!(objects.not_ready(), None);

        let leader = cluster.coordinator_at(cluster.leader().unwrap()).unwrap();
        let leases = query::leases(&leader.group().read().await.unwrap()).unwrap();
        assert!(leases.iter().all(|(lease, _)| *lease != old), "{leases:?}");
        let refusal = metadata.open_lease(&old_holder).await.unwrap_err();
        assert!(matches!(refusal, MetaError::Refused { .. }), "{refusal}");
    })
}

/// The last release asks every voter before it raises the level, so its store stays at the old
/// level while one is down. The first upgraded server must become ready under such a leader.
#[test]
fn upgraded_voter_replaces_a_leader_that_waits_for_a_silent_voter() {
    for seed in 1..=2 {
        on_one_thread(async {
            let site = old_store(seed).await;
            for nth in 0..2 {
                set_release(&site.cluster, Server(nth), LEVEL, OLD_LEVEL);
                site.switch_on(nth);
            }
            for nth in 0..2 {
                site.clients[nth].until_serving().await.unwrap();
            }
            pass(10 * SECOND).await;
            let (leader, follower) = if site.leads(0) { (0, 1) } else { (1, 0) };
            assert_eq!(recorded_level(&site, leader), OLD_LEVEL);

            let is_over = Cell::new(false);
            let upgrade = async {
                site.cluster.stop(Server(follower)).await;
                set_release(&site.cluster, Server(follower), LEVEL, MINIMUM_LEVEL);
                site.switch_on(follower);
                for _ in 0..20 {
                    if recorded_level(&site, leader) == OLD_LEVEL {
                        pass(SECOND).await;
                    }
                }
                is_over.set(true);
            };
            let writers = (0..WRITERS).map(|writer| write_until(&site, leader, writer, &is_over));
            join(upgrade, join_all(writers)).await;

            // A higher level still waits for the silent voter.
            assert_eq!(recorded_level(&site, leader), MINIMUM_LEVEL, "seed {seed}");
            site.clients[follower].until_serving().await.unwrap();
            read(&site, follower, 0..5).await;
        })
    }
}

/// A lazy import stores its source before it changes anything else.
#[test]
fn the_source_of_a_move_is_refused_until_the_upgrade_has_ended() {
    on_one_thread(async {
        let mut site = Site::start(1, Shape::of(&[])).await.unwrap();
        for nth in 0..3 {
            site.machines
                .insert(nth, simtest::site::Machine::new(1, None));
            set_release(&site.cluster, Server(nth), MOVING_LEVEL - 1, MINIMUM_LEVEL);
        }
        site.switch_all_on();
        until_verdict(&site, 0, HealthCode::Safe).await;

        let source = NewTarget {
            target: Target {
                name: "source".into(),
                url: "s3+http://minio:9000".into(),
                accounts: Vec::new(),
                bandwidth: None,
            },
            token: Some("reader:a-long-secret".into()),
            ca: None,
        };
        let admin = site.clients[0].admin();
        for nth in 0..3 {
            let refusal = admin.send(&PUT_TARGET, &source).await.unwrap_err();
            assert!(refusal.to_string().contains("Upgrade all"), "{refusal}");
            assert!(admin.fetch(&TARGETS).await.unwrap().is_empty());

            site.cluster.stop(Server(nth)).await;
            set_release(&site.cluster, Server(nth), LEVEL, MINIMUM_LEVEL);
            site.switch_on(nth);
            site.clients[nth].until_serving().await.unwrap();
            pass(10 * SECOND).await;
        }
        assert_eq!(admin.send(&PUT_TARGET, &source).await.unwrap().len(), 1);
    })
}

/// Returns three stopped servers whose store has the old level, and the objects 0 to 4.
async fn old_store(seed: u64) -> Site {
    let mut site = Site::start(seed, Shape::of(&[])).await.unwrap();
    for nth in 0..3 {
        site.machines
            .insert(nth, simtest::site::Machine::new(1, None));
        set_release(&site.cluster, Server(nth), OLD_LEVEL, OLD_LEVEL);
    }
    site.switch_all_on();
    until_verdict(&site, 0, HealthCode::Safe).await;
    put(&site, 0, 0..5).await;
    for nth in 0..3 {
        site.cluster.stop(Server(nth)).await;
    }
    site
}

/// Lets a process act like a release that knows `level`, and works with others from `minimum` on.
fn set_release(cluster: &Cluster, who: ProcessId, level: u32, minimum: u32) {
    cluster.configure(who, |config| {
        let group = &mut config.coordinator.as_mut().unwrap().group;
        group.level = level;
        group.minimum_level = minimum;
    });
}

fn recorded_level(site: &Site, server: usize) -> u32 {
    let coordinator = site.cluster.coordinator_at(server).unwrap();
    query::level(&coordinator.group().stale_read().unwrap()).unwrap()
}

/// Keeps the leader's log growing. Puts may fail, because a restart takes the majority away.
async fn write_until(site: &Site, server: usize, writer: u64, is_over: &Cell<bool>) {
    let key = format!("load-{writer}");
    while !is_over.get() {
        let put = site.clients[server].send(Method::PUT, key.as_bytes(), "".into());
        put.await.ok();
        pass(SECOND / 200).await;
    }
}
