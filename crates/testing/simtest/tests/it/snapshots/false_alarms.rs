//! The detection of regressions costs a store without a regression nothing.
//!
//! After each of these tests, the simulator checks that no member has withdrawn.

use consensus::Group;
use http::Method;
use sim::cluster::on_one_thread;
use sim::process_id::ProcessId::Server;
use simtest::site::{Shape, Site};

use crate::support::{MS, SECOND, pass, timed, until};

const MINUTE_MS: u64 = 60_000;

#[test]
fn any_two_of_three_servers_serve_within_seconds_of_a_power_cut() {
    for missing in 0..3 {
        on_one_thread(async {
            let (site, servers) = start(u64::MAX).await;
            site.cluster.power_cut();
            let remaining = [1, 2].map(|step| servers[(missing + step) % 3]);
            remaining.iter().for_each(|server| site.switch_on(*server));
            let took = timed(async {
                for server in remaining {
                    until_put(&site, server, "after").await;
                    read(&site, server, "before").await;
                }
            });
            let took = took.await;
            assert!(took < 5 * SECOND, "{took:?}");
        });
    }
}

#[test]
fn restart_of_a_follower_causes_no_election() {
    on_one_thread(async {
        let (site, [leader, follower, _]) = start(u64::MAX).await;
        let before = group(&site, leader).leadership();
        for way in ["stopped", "killed", "without power"] {
            match way {
                "stopped" => drop(site.cluster.stop(Server(follower)).await),
                "killed" => site.cluster.kill(Server(follower)),
                _ => site.cluster.cut(&[Server(follower)]),
            }
            until_put(&site, leader, way).await;
            site.switch_on(follower);
            pass(5 * SECOND).await;
            read(&site, follower, way).await;
            assert_eq!(group(&site, leader).leadership(), before, "{way}");
        }
    });
}

#[test]
fn entry_costs_each_member_one_sync() {
    on_one_thread(async {
        let (site, servers) = start(u64::MAX).await;
        let syncs = || servers.map(|server| site.files(server).counters().syncs);
        let before = syncs();
        for _ in 0..200 {
            let leader = group(&site, servers[0]);
            leader.propose(Vec::new()).await.unwrap();
        }
        // The margin is for the periodic work, such as checkpoints.
        for (before, after) in before.into_iter().zip(syncs()) {
            assert!((200..220).contains(&(after - before)), "{before}, {after}");
        }
    });
}

#[test]
fn servers_serve_after_a_year_without_power_and_with_wrong_clocks() {
    on_one_thread(async {
        let (site, [leader, follower, _]) = start(u64::MAX).await;
        let year_ms = 365 * 24 * 60 * MINUTE_MS as i64;
        for (key, skew_ms) in [("a year later", year_ms), ("a year earlier", 0)] {
            site.cluster.power_cut();
            site.cluster.set_skew_ms(skew_ms);
            let now_ms = site.cluster.clock().wall_ms();
            site.cluster.set_clock(Server(leader), now_ms - MINUTE_MS);
            site.cluster.set_clock(Server(follower), now_ms + MINUTE_MS);
            site.switch_all_on();
            until_put(&site, leader, key).await;
            read_everywhere(&site, key).await;
        }
    });
}

#[test]
fn follower_stays_if_the_leader_has_purged_its_position() {
    on_one_thread(async {
        let (site, [leader, follower, third]) = start(4).await;
        let position = group(&site, follower).status().last_log;
        site.cluster.kill(Server(follower));
        put_many(&site, leader).await;
        site.restart(leader).await;
        until("the position is purged", async || {
            until_put(&site, third, "purged").await;
            let is_purged = |server| group(&site, server).status().purged > position;
            is_purged(third) && is_purged(leader)
        })
        .await;

        site.switch_on(follower);
        read_everywhere(&site, "purged").await;
    });
}

#[test]
fn follower_stays_if_it_has_purged_more_than_the_leader() {
    on_one_thread(async {
        let (site, [leader, follower, third]) = start(u64::MAX).await;
        site.cluster.configure(Server(follower), |config| {
            config.coordinator.as_mut().unwrap().group.log_keep_entries = 0;
        });
        site.restart(follower).await;
        put_many(&site, leader).await;
        until("the follower purges", async || {
            until_put(&site, follower, "purged").await;
            group(&site, follower).status().purged > 0
        })
        .await;

        group(&site, leader)
            .hand_over_to(group(&site, third).node())
            .await;
        until("the third server leads", async || site.leads(third)).await;
        read_everywhere(&site, "purged").await;
    });
}

#[test]
fn delayed_messages_are_no_rollback() {
    for (is_response, has_election) in [(false, false), (false, true), (true, false), (true, true)]
    {
        on_one_thread(async {
            let (site, [leader, follower, third]) = start(u64::MAX).await;
            let sender = Server(if is_response { follower } else { leader });
            let receiver = Server(if is_response { leader } else { follower });
            let network = site.cluster.network();
            network.hold(move |message| {
                (message.from, message.to, message.is_response) == (sender, receiver, is_response)
            });
            put_many(&site, leader).await;
            if has_election {
                group(&site, leader)
                    .hand_over_to(group(&site, third).node())
                    .await;
                until("the third server leads", async || site.leads(third)).await;
            }
            put_many(&site, third).await;
            until_put(&site, third, "delayed").await;

            network.release();
            read_everywhere(&site, "delayed").await;
        });
    }
}

#[test]
fn deposed_leader_stays_although_it_has_entries_of_its_own() {
    on_one_thread(async {
        let (site, [leader, follower, _]) = start(u64::MAX).await;
        let deposed = group(&site, leader);
        site.isolate(leader);
        let proposal = tokio::time::timeout(100 * MS, deposed.propose(Vec::new()));
        assert!(proposal.await.is_err());
        assert!(deposed.status().last_log > deposed.status().applied);
        until_put(&site, follower, "meanwhile").await;

        site.cluster.network().mend();
        read_everywhere(&site, "meanwhile").await;
    });
}

/// Starts three servers that keep this many applied entries. Returns them with the leader first.
async fn start(entries: u64) -> (Site, [usize; 3]) {
    let site = Site::start_with(1, Shape::of(&[1; 3]), |options| {
        options.log_keep_entries = entries;
    });
    let site = site.await.unwrap();
    until_put(&site, 0, "before").await;
    pass(3 * SECOND).await;
    let mut servers = [0, 1, 2];
    servers.sort_by_key(|server| !site.leads(*server));
    (site, servers)
}

pub(super) fn group(site: &Site, server: usize) -> Group {
    let handle = site.cluster.handle(Server(server));
    handle.unwrap().group().unwrap()
}

pub(super) async fn until_put(site: &Site, server: usize, key: &'static str) {
    let client = &site.clients[server];
    until("a put succeeds", async || {
        let put = client.send(Method::PUT, key.as_bytes(), key.into());
        put.await.is_ok()
    })
    .await;
}

async fn put_many(site: &Site, server: usize) {
    for _ in 0..20 {
        until_put(site, server, "one of many").await;
    }
}

pub(super) async fn read(site: &Site, server: usize, key: &str) {
    let get = site.clients[server].send(Method::GET, key.as_bytes(), "".into());
    assert_eq!(get.await.unwrap(), key);
}

/// Leaves the members time to withdraw, and then reads an object through each server.
async fn read_everywhere(site: &Site, key: &str) {
    pass(8 * SECOND).await;
    for server in 0..3 {
        read(site, server, key).await;
    }
}
