//! Servers that were started with a MinIO command line replace lost disks and add servers with
//! unchanged settings, unless a safety check refuses that.

use std::path::Path;

use bootstrap::{Secret, SystemEntropy};
use client::Http;
use domain::view::Health;
use membership::admission::{Authentication, Newcomer, RootKey};
use platform::Disk;
use sim::cluster::on_one_thread;
use sim::configs::{ROOT_PASSWORD, ROOT_USER};
use simtest::server_client::ServerClient;
use simtest::site::Machine;

use super::*;

const READY: &str = "/minio/health/ready";
const OTHER_PASSWORD: &str = "another-root-password";

#[test]
fn an_emptied_first_server_joins_and_is_refilled() {
    on_one_thread(async {
        let site = start(listed(&[2; 4])).await;
        site.wipe(0);
        site.switch_on(0);
        site.clients[0].until_serving().await.unwrap();
        until_whole(&site, 8).await;
        read(&site, 0, 0..5).await;
        expect(&site, 1, "kvfs events", 0, "AdmitServer on server1").await;
    })
}

#[test]
fn a_new_pool_joins_only_when_the_cluster_lists_it() {
    on_one_thread(async {
        let mut site = start(listed(&[1; 3])).await;
        site.machines
            .extend([3, 4].map(|nth| (nth, Machine::new(1, None))));
        site.switch_all_on();
        until_refused(&site, 3, "has not contacted this server").await;

        for nth in 0..3 {
            site.restart(nth).await;
        }
        until_whole(&site, 5).await;
        site.clients[4].until_serving().await.unwrap();
        read(&site, 4, 0..5).await;
    })
}

#[test]
fn a_wrong_password_is_refused_and_recorded_once() {
    on_one_thread(async {
        let site = start(listed(&[1; 3])).await;
        site.wipe(2);
        restart_with(&site, 2, OTHER_PASSWORD).await;
        until_refused(&site, 2, "root password differs").await;
        pass(25 * SECOND).await;
        let events = site.run(0, "kvfs events").await.text;
        assert_eq!(events.matches("RefuseServer").count(), 1, "{events}");

        restart_with(&site, 2, ROOT_PASSWORD).await;
        until_whole(&site, 3).await;
    })
}

#[test]
fn a_second_process_with_the_name_of_a_running_server_is_refused() {
    on_one_thread(async {
        let site = start(listed(&[1; 3])).await;
        site.switch_on_with(5, &site.machines[&1], |settings| {
            settings.name = Some("server2".into());
            settings.list.as_mut().unwrap().own = Some(1);
        });
        pass(20 * SECOND).await;
        until_refused(&site, 5, "already running at server2").await;
    })
}

#[test]
fn the_password_admits_nobody_while_a_guard_applies() {
    on_one_thread(async {
        let site = start(listed(&[1; 3])).await;
        site.wipe(2);
        pass(10 * SECOND).await;
        expect(
            &site,
            0,
            "kvfs bucket history data --keep 1d --strict",
            0,
            "",
        )
        .await;
        site.switch_on(2);
        until_refused(&site, 2, "strict history").await;

        // Each of the following safety checks runs before the ones tested earlier, so its reason
        // for the refusal replaces theirs.
        for nth in 0..3 {
            restart_with(&site, nth, "minioadmin").await;
        }
        until_refused(&site, 2, "the public default").await;

        expect(&site, 0, "kvfs keys disable root", 0, "").await;
        until_refused(&site, 2, "is disabled").await;

        let secret = stored_secret(&site, 0);
        site.cluster
            .configure(Server(0), |config| config.secrets.cluster = secret);
        site.restart(0).await;
        until_refused(&site, 2, "KVFS_CLUSTER_SECRET is set").await;
    })
}

#[test]
fn a_waiting_server_limits_exchanges_and_takes_only_the_secret_of_its_cluster() {
    on_one_thread(async {
        let mut site = start(listed(&[1; 3])).await;
        site.machines.insert(3, Machine::new(1, None));
        site.switch_on(3);
        pass(5 * SECOND).await;

        let http = Http::new(site.cluster.connector(), site.cluster.clock().clone(), None);
        let newcomer = Newcomer {
            http: &http,
            address: "server4:9002",
            entropy: &SystemEntropy,
        };
        let wrong = RootKey::new(ROOT_USER, OTHER_PASSWORD.as_bytes());
        let right = RootKey::new(ROOT_USER, ROOT_PASSWORD.as_bytes());
        let first = newcomer.authenticate(&wrong).await;
        assert!(matches!(first, Authentication::Failed));
        let too_soon = newcomer.authenticate(&right).await;
        assert!(matches!(too_soon, Authentication::NoResponse));

        pass(2 * SECOND).await;
        let Authentication::Proven(key) = newcomer.authenticate(&right).await else {
            panic!("the right password should be proven");
        };
        newcomer
            .admit(&key, &Secret::generate(&SystemEntropy))
            .await;
        pass(5 * SECOND).await;
        assert_eq!(stored_secret(&site, 3), None);
    })
}

#[test]
fn an_emptied_majority_creates_no_second_store() {
    on_one_thread(async {
        let site = start(listed(&[1; 3])).await;
        site.wipe(0);
        site.wipe(1);
        site.switch_all_on();
        until_refused(&site, 0, "finds a leader").await;
    })
}

#[test]
fn the_root_key_changes_only_with_a_majority() {
    on_one_thread(async {
        let site = start(listed(&[1; 4])).await;
        for nth in [3, 2] {
            restart_with(&site, nth, OTHER_PASSWORD).await;
            assert_eq!(valid_passwords(&site).await, [ROOT_PASSWORD]);
        }
        until_printed(&site, 0, "its root key differs").await;

        restart_with(&site, 1, OTHER_PASSWORD).await;
        assert_eq!(valid_passwords(&site).await, [OTHER_PASSWORD]);

        // The last server only gets the password that the others already have, so it does not
        // enable the root key again.
        expect(&site, 0, "kvfs keys disable root", 0, "").await;
        restart_with(&site, 0, OTHER_PASSWORD).await;
        assert!(valid_passwords(&site).await.is_empty());

        for nth in 0..3 {
            restart_with(&site, nth, ROOT_PASSWORD).await;
        }
        assert_eq!(valid_passwords(&site).await, [ROOT_PASSWORD]);
    })
}

#[test]
fn a_new_drive_takes_the_slot_of_one_that_had_the_data_directory() {
    on_one_thread(async {
        let site = start(listed(&[2; 3])).await;
        site.take_away(2, "/mnt/d1".as_ref());
        site.take_away(2, SERVER_DIR.as_ref());
        site.switch_on(2);
        site.clients[2].until_serving().await.unwrap();
        until_whole(&site, 6).await;
    })
}

#[test]
fn a_single_server_refills_a_new_drive_and_takes_the_old_one_back() {
    on_one_thread(async {
        let site = start(listed(&[3])).await;
        let old = site.take_away(0, "/mnt/d2".as_ref());
        site.switch_on(0);
        until_whole(&site, 3).await;

        // Now the old drive has the only copies.
        site.bring_back(0, &old);
        site.take_away(0, "/mnt/d1".as_ref());
        site.take_away(0, "/mnt/d3".as_ref());
        site.switch_on(0);
        pass(30 * SECOND).await;
        read(&site, 0, 0..5).await;
    })
}

#[test]
fn no_drive_is_given_up_while_objects_depend_on_it() {
    on_one_thread(async {
        let site = start(listed(&[2])).await;
        let old = ["/mnt/d1", "/mnt/d2"].map(|path| site.take_away(0, path.as_ref()));
        site.switch_on(0);
        pass(30 * SECOND).await;

        old.iter().for_each(|away| site.bring_back(0, away));
        site.switch_on(0);
        until_whole(&site, 2).await;
        assert_nothing_was_replaced(&site).await;
    })
}

#[test]
fn a_server_that_starts_before_its_mounts_gives_up_no_drive() {
    on_one_thread(async {
        let site = start(listed(&[2; 3])).await;
        for paths in [&["/mnt/d2"][..], &["/mnt/d1", "/mnt/d2", SERVER_DIR][..]] {
            let old = Vec::from_iter(paths.iter().map(|path| site.take_away(2, path.as_ref())));
            let drives = paths.iter().filter(|path| **path != SERVER_DIR);
            for drive in drives.clone() {
                site.files(2).unmount(drive.as_ref());
            }
            site.switch_on(2);
            pass(20 * SECOND).await;
            if paths.contains(&SERVER_DIR) {
                until_refused(&site, 2, "do not seem to be mounted").await;
            }

            old.iter().for_each(|away| site.bring_back(2, away));
            drives.for_each(|drive| site.files(2).mount(drive.as_ref(), None));
            site.switch_on(2);
            until_whole(&site, 6).await;
            assert_nothing_was_replaced(&site).await;
        }
    })
}

pub(super) fn listed(disks: &'static [usize]) -> Shape {
    Shape {
        is_listed: true,
        ..Shape::of(disks)
    }
}

async fn restart_with(site: &Site, nth: usize, password: &str) {
    site.cluster.stop(Server(nth)).await;
    site.switch_on_with(nth, &site.machines[&nth], |settings| {
        settings.root.as_mut().unwrap().secret = password.into();
    });
}

/// Returns the passwords with which the root user can read, once all servers have compared theirs.
async fn valid_passwords(site: &Site) -> Vec<&'static str> {
    for nth in site.running() {
        site.clients[nth].until_serving().await.unwrap();
    }
    pass(5 * SECOND).await;
    let mut valid = Vec::new();
    for password in [ROOT_PASSWORD, OTHER_PASSWORD] {
        let client = ServerClient::with_key(&site.cluster, 3, ROOT_USER, password);
        if client.send(Method::GET, b"1", "".into()).await.is_ok() {
            valid.push(password);
        }
    }
    valid
}

/// Waits until the store is safe, and has exactly this many disks, all of them in use.
pub(super) async fn until_whole(site: &Site, disks: usize) {
    // The status must not be from before the last restart.
    pass(10 * SECOND).await;
    until(site, 0, |status| {
        let mut nodes = status.nodes.iter();
        let verdict = status.verdict.as_ref();
        nodes.len() == disks
            && nodes.all(|node| node.health == Health::Up && !node.lost)
            && verdict.is_some_and(|verdict| verdict.code == HealthCode::Safe)
    })
    .await;
}

/// Waits until a server fails its readiness check for this cause. It must not have received the
/// cluster secret.
async fn until_refused(site: &Site, nth: usize, cause: &str) {
    let mut response = Ok(String::new());
    for _ in 0..60 {
        pass(SECOND).await;
        response = site.clients[nth].probe(READY).await;
        assert_eq!(stored_secret(site, nth), None, "{cause}");
        if response.as_ref().is_err_and(|text| text.contains(cause)) {
            return;
        }
    }
    panic!("the check should fail with {cause:?}: {response:?}");
}

fn stored_secret(site: &Site, nth: usize) -> Option<Secret> {
    let files: &dyn Disk = site.files(nth);
    let bytes = platform::disk::read(files, &Path::new(SERVER_DIR).join("secrets/cluster")).ok()?;
    Secret::new(&String::from_utf8_lossy(&bytes)).ok()
}

async fn assert_nothing_was_replaced(site: &Site) {
    let events = site.run(0, "kvfs events --json").await;
    assert_eq!(events.code, 0, "{events:?}");
    assert!(!events.text.contains("node-replaced"), "{}", events.text);
    read(site, 0, 0..5).await;
}
