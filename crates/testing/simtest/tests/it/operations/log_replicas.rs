//! A store of one or two servers loses no acknowledged change when one device fails. It has only
//! one Raft voter, so it keeps log replicas: copies of the recent log on its data disks.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use admin_api::endpoints::requests::WhichAccessKey;
use admin_api::endpoints::{PUT_ACCESS_KEY, REMOVE_ACCESS_KEY};
use admin_api::keys::NewAccessKey;
use api::log_replica::LogReplicaState;
use futures_util::future::join_all;
use sim::cluster::on_one_thread;
use sim::mounts::{MountFault, used_bytes};
use sim::random::Random;
use simtest::server_client::ServerClient;
use simtest::site::RESERVE_BYTES;
use tokio::time::{Instant, timeout};

use super::*;
use crate::support::seeds;

pub(super) const RECOVER: &str = "kvfs cluster recover";
pub(super) const COMPLETE: &str = "every acknowledged change";

#[test]
fn any_one_device_may_be_lost() {
    draw(8);
}

#[test]
#[ignore = "soak test"]
fn any_one_device_may_be_lost_soak() {
    draw(120);
}

#[test]
fn changes_are_lost_if_responses_do_not_wait() {
    let mut runs = (0..20).map(|seed| on_one_thread(lose_a_device(seed, false)));
    assert!(runs.any(|lost| !lost.is_empty()));
}

#[test]
fn one_faulty_log_replica_delays_nothing() {
    for fault in [MountFault::Hanging, MountFault::Dead, MountFault::ReadOnly] {
        on_one_thread(async {
            let site = start(Shape::of(&[4])).await;
            let before = replica_disks(&site).await;
            site.mounts(0).fail(&before[0], fault);
            assert!(delete(&site, 4).await < SECOND, "{fault:?}");
            pass(5 * SECOND).await;
            let after = replica_disks(&site).await;
            assert!(after.len() == 2 && !after.contains(&before[0]), "{after:?}");

            delete(&site, 3).await;
            lose_data_dir(&site).await;
            expect(&site, 0, &format!("{RECOVER} --dry-run"), 0, COMPLETE).await;
            expect(&site, 0, RECOVER, 0, "3 objects").await;
        })
    }
}

#[test]
fn hanging_disks_delay_requests_once() {
    // If all disks hang, the request first gives them the time to spin up.
    for (hanging, state, delay) in [
        (2, LogReplicaState::OtherDevice, SECOND..9 * SECOND),
        (4, LogReplicaState::Degraded, 15 * SECOND..19 * SECOND),
    ] {
        on_one_thread(async {
            let site = start(Shape::of(&[4])).await;
            let log_replicas = replica_disks(&site).await;
            let mut disks = site.machines[&0].disks.clone();
            disks.sort_by_key(|disk| !log_replicas.contains(disk));
            for disk in &disks[..hanging] {
                site.mounts(0).fail(disk, MountFault::Hanging);
            }
            let waited = delete(&site, 4).await;
            assert!(delay.contains(&waited), "{waited:?}");
            assert!(delete(&site, 3).await < SECOND);
            assert_eq!(
                site.status(0).await.unwrap().log_replicas.unwrap().state,
                state
            );

            site.mounts(0).mend();
            until_state(&site, LogReplicaState::OtherDevice).await;
            lose_data_dir(&site).await;
            expect(&site, 0, RECOVER, 0, "3 objects").await;
        })
    }
}

#[test]
fn full_store_deletes_and_a_recovery_knows_of_degraded_mode() {
    for (free, verdict) in [(RESERVE_BYTES, COMPLETE), (0, "may lack  the last")] {
        on_one_thread(async {
            let site = start(Shape::of(&[3])).await;
            for disk in &site.machines[&0].disks {
                site.mounts(0).fail(disk, MountFault::Full(free));
            }
            // These deletes need more space than the preallocated files of the log replicas have.
            for nth in 0..100 {
                let key = format!("{nth:01000}");
                let sent = site.clients[0].send(Method::DELETE, key.as_bytes(), "".into());
                timeout(3 * SECOND, sent).await.unwrap().unwrap();
            }
            let status = site.run(0, "kvfs status").await.text;
            let first = status.lines().next().unwrap();
            assert_eq!(first.contains("only in the data"), free == 0, "{status}");

            lose_data_dir(&site).await;
            expect(&site, 0, &format!("{RECOVER} --dry-run"), 0, verdict).await;
        })
    }
}

#[test]
fn recovery_without_a_log_replica_is_not_complete() {
    on_one_thread(async {
        let site = start(Shape::of(&[4])).await;
        site.take_away(0, &replica_disks(&site).await[0]);
        lose_data_dir(&site).await;
        expect(&site, 0, RECOVER, 0, "may lack  the last changes").await;
    })
}

#[test]
fn old_data_directory_replaces_no_log_replica() {
    on_one_thread(async {
        let site = start(Shape::of(&[3])).await;
        let old = site.files(0).image();
        put(&site, 0, 5..9).await;
        site.set_back(0, SERVER_DIR.as_ref(), &old);
        site.switch_on(0);

        until(&site, 0, |status| status.outdated.is_some()).await;
        expect(&site, 0, &format!("{RECOVER} --dry-run"), 0, COMPLETE).await;
        assert!(change(&site.clients[0], 5, true).await);
        expect(&site, 0, RECOVER, 0, "outdated data directory has accepted").await;
        site.clients[0].until_serving().await.unwrap();
        read(&site, 0, 0..9).await;
    })
}

#[test]
fn log_replicas_follow_the_servers() {
    on_one_thread(async {
        let mut site = start(Shape::of(&[2, 2])).await;
        until_state(&site, LogReplicaState::OtherServer).await;
        site.cluster.kill(Server(1));
        assert!(delete(&site, 4).await < 9 * SECOND);
        until_state(&site, LogReplicaState::OtherDevice).await;
        until_warning(&site, 0, WarningCode::LogReplicaDegraded).await;
        site.switch_on(1);
        until_state(&site, LogReplicaState::OtherServer).await;

        site.machines.insert(2, site.machines[&0].clone());
        site.switch_on(2);
        until(&site, 0, |status| status.log_replicas.is_none()).await;
        put(&site, 0, 5..9).await;
        pass(20 * SECOND).await;
        for (nth, machine) in &site.machines {
            for disk in &machine.disks {
                let bytes = used_bytes(site.files(*nth), &disk.join("kvfs/tail"));
                assert!(bytes < 1000, "only a marker is left, not {bytes} bytes");
            }
        }
        lose_data_dirs(&site).await;
        site.switch_all_on();
        pass(10 * SECOND).await;
        expect(&site, 0, RECOVER, 0, "may lack  the last changes").await;
    })
}

fn draw(count: u64) {
    for seed in seeds(count) {
        let lost = on_one_thread(lose_a_device(seed, true));
        assert!(lost.is_empty(), "seed {seed} loses {lost:?}");
    }
}

/// Returns the acknowledged changes that are gone.
async fn lose_a_device(seed: u64, has_log_replicas: bool) -> Vec<u64> {
    let random = &mut Random::new(seed);
    let counts = Vec::from_iter((0..=random.below(2)).map(|_| 1 + random.below(7) as usize));
    let counts = &*counts.leak();
    let site = Site::start(seed, Shape::of(counts)).await.unwrap();
    if !has_log_replicas {
        switch_log_replicas_off(&site).await;
    }
    for nth in site.running() {
        let time = Duration::from_millis(*random.pick(&[1, 5, 30]));
        site.cluster.power().set_disk_time(Server(nth), time);
    }
    // The first copy of the backup reaches a second server only after the join.
    let until_protected = || {
        until(&site, 0, |status| {
            let is_whole = counts.len() == 1
                || status.data.critical + status.data.reduced == 0
                || counts == [1, 1];
            is_whole
                && status
                    .log_replicas
                    .as_ref()
                    .is_some_and(|log_replicas| log_replicas.problem.is_none())
        })
    };
    until_protected().await;

    let load = Load::default();
    if random.chance(300) {
        load.run(&site, random).await;
        site.cluster.power_cut();
        site.switch_all_on();
        until_protected().await;
    }
    load.run(&site, random).await;
    if random.chance(500) {
        site.cluster.power_cut();
    }

    // A restore blocks the only thread until its syncs are done.
    for nth in site.machines.keys() {
        site.cluster
            .power()
            .set_disk_time(Server(*nth), Duration::ZERO);
    }

    let server = random.below(counts.len() as u64) as usize;
    let disk = random.pick(&site.machines[&server].disks).clone();
    let kind = random.below(5);
    println!("seed {seed}: disks {counts:?}, loss {kind}");
    let mut reader = 0;
    match kind {
        0 if counts != [1] => {
            site.mounts(server).fail(&disk, MountFault::Dead);
            site.switch_all_on();
        }
        1 | 2 if counts.len() == 2 => {
            site.wipe(0);
            reader = 1;
            if !site.runs(1) {
                site.switch_on(1);
            }
            pass(10 * SECOND).await;
            expect(
                &site,
                1,
                &format!("{RECOVER} --lost {}", Server(0)),
                0,
                "may lack",
            )
            .await;
        }
        _ => {
            lose_data_dir(&site).await;
            expect(
                &site,
                0,
                RECOVER,
                0,
                if has_log_replicas {
                    COMPLETE
                } else {
                    "may lack"
                },
            )
            .await;
        }
    }
    pass(15 * SECOND).await;
    load.lost(&site, reader).await
}

/// Records for each object and access key whether it must exist. `None` while a request is pending.
#[derive(Default)]
struct Load(RefCell<BTreeMap<u64, Option<bool>>>);

impl Load {
    /// Sends requests, and stops at a random moment while some of them are pending.
    async fn run(&self, site: &Site, random: &mut Random) {
        let ms = *random.pick(&[600, 3000, 15_000]);
        let write = async |client: &ServerClient| {
            loop {
                let nth = self.0.borrow().len() as u64 + 1;
                for exists in [true, false].into_iter().take(1 + nth as usize % 2) {
                    self.0.borrow_mut().insert(nth, None);
                    if !change(client, nth, exists).await {
                        break;
                    }
                    self.0.borrow_mut().insert(nth, Some(exists));
                }
                pass(Duration::from_millis(ms / 30)).await;
            }
        };
        let writers = (0..3).map(|nth| write(&site.clients[nth % site.machines.len()]));
        let time = Duration::from_millis(ms + random.below(ms));
        timeout(time, join_all(writers)).await.ok();
    }

    async fn lost(self, site: &Site, server: usize) -> Vec<u64> {
        let mut lost = Vec::new();
        let mut all = self.0.into_inner();
        all.retain(|_, exists| exists.is_some());
        assert!(!all.is_empty(), "no change was acknowledged");
        for (nth, expected) in all {
            let name = name(nth);
            let own = ServerClient::with_key(&site.cluster, server, &name, &name);
            let client = if is_key(nth) {
                &own
            } else {
                &site.clients[server]
            };
            let exists = match client.send(Method::GET, name.as_bytes(), "".into()).await {
                Ok(bytes) => bytes == body(nth),
                Err(error) if error.to_string().contains("NoSuchKey") => is_key(nth),
                Err(error) if error.to_string().contains("InvalidAccessKeyId") => false,
                Err(error) => panic!("reading {nth}: {error}"),
            };
            lost.extend((Some(exists) != expected).then_some(nth));
        }
        lost
    }
}

fn is_key(nth: u64) -> bool {
    nth.is_multiple_of(5)
}

fn name(nth: u64) -> String {
    format!("NAME{nth:020}")
}

/// Creates or removes an object or a key. Returns whether that was acknowledged.
async fn change(client: &ServerClient, nth: u64, exists: bool) -> bool {
    let name = name(nth);
    let key = NewAccessKey {
        id: name.clone(),
        secret: name.clone(),
        user: "admin".into(),
    };
    let admin = client.admin();
    match (is_key(nth), exists) {
        (true, true) => admin.send(&PUT_ACCESS_KEY, &key).await.is_ok(),
        (true, false) => admin
            .query(&REMOVE_ACCESS_KEY, &WhichAccessKey::new(&name))
            .await
            .is_ok(),
        (false, true) => client
            .send(Method::PUT, name.as_bytes(), body(nth).into())
            .await
            .is_ok(),
        (false, false) => client
            .send(Method::DELETE, name.as_bytes(), "".into())
            .await
            .is_ok(),
    }
}

/// Deletes an object, and returns how long that took.
pub(super) async fn delete(site: &Site, nth: u64) -> Duration {
    let begun = Instant::now();
    let key = nth.to_string();
    site.clients[0]
        .send(Method::DELETE, key.as_bytes(), "".into())
        .await
        .unwrap();
    begun.elapsed()
}

pub(super) async fn lose_data_dir(site: &Site) {
    site.take_away(0, SERVER_DIR.as_ref());
    site.switch_all_on();
    pass(15 * SECOND).await;
}

pub(super) async fn replica_disks(site: &Site) -> Vec<PathBuf> {
    let names = site.status(0).await.unwrap().log_replicas.unwrap().disks;
    Vec::from_iter(
        names
            .iter()
            .map(|name| name.split_once(':').unwrap().1.into()),
    )
}

pub(super) async fn until_state(site: &Site, state: LogReplicaState) {
    until(site, 0, |status| {
        status
            .log_replicas
            .as_ref()
            .is_some_and(|log_replicas| log_replicas.state == state)
    })
    .await;
}
