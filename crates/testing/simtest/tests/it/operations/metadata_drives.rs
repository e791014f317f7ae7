//! Servers with MinIO's settings keep their metadata on one of their drives, and lose that drive.
//!
//! The binary chooses the data directory and starts the automatic recovery. These tests do both in
//! its place, and `minio_cluster.py` tests the binary.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use admin_api::status::servers::LocalStatus;
use admin_api::status::warning::Step;
use domain::hold::HoldCause;
use domain::view::Health;
use server::data_dir::DataDir;
use sim::cluster::on_one_thread;
use tokio::time::timeout;

use super::listed_servers::{listed, until_whole};
use super::*;

const FIRST_PLACE: &str = "/mnt/d1/.kvfs";
const SECOND_PLACE: &str = "/mnt/d2/.kvfs";
const ALL_DIRECTORIES: [&str; 3] = ["/mnt/d1", "/mnt/d2", SERVER_DIR];

#[test]
fn the_only_voter_of_two_servers_recovers_by_itself() {
    on_one_thread(async {
        let site = start_on_first_drives(&[4, 4]).await;
        put(&site, 1, 5..9).await;
        let old = replace_first_drive(&site, 0);

        // The voter makes no plan while the other server is off.
        site.cluster.kill(Server(1));
        site.switch_on(0);
        let waited = recover_by_itself(&site, 0, 20 * SECOND).await;
        assert_eq!(waited, (None, Vec::new()));
        let (outcome, reasons) = recover_by_itself(&site, 0, 70 * SECOND).await;
        assert_eq!((outcome, reasons.len()), (None, 1), "{reasons:?}");
        assert!(reasons[0].contains("another server"), "{reasons:?}");

        site.switch_on(1);
        let recovered = recover_by_itself(&site, 0, 200 * SECOND).await;
        assert_eq!(recovered, (Some(true), Vec::new()));
        until_whole(&site, 8).await;
        assert_eq!(site.status(0).await.unwrap().hold_deletes, None);
        read(&site, 0, 0..9).await;

        // The other server has run the recovery, but this one can put its old metadata aside.
        let data_dir = |path: PathBuf| DataDir {
            disk: Arc::new(site.files(0).clone()),
            path,
        };
        assert!(data_dir(old.join(".kvfs")).is_replaced_by(&data_dir(SECOND_PLACE.into())));
    })
}

#[test]
fn the_status_advises_to_complete_an_interrupted_automatic_recovery() {
    on_one_thread(async {
        let site = start_on_first_drives(&[3, 3]).await;
        replace_first_drive(&site, 0);
        site.switch_on(0);
        // Interrupt the recovery as soon as a server has the recovered metadata.
        let is_on_hold = |nth: usize| {
            let group = site.cluster.handle(Server(nth))?.group()?;
            let tables = group.stale_read().ok()?;
            meta::query::cluster(&tables).ok()??.hold_deletes
        };
        let until_on_hold = async {
            while is_on_hold(0).or_else(|| is_on_hold(1)).is_none() {
                pass(Duration::from_millis(5)).await;
            }
        };
        tokio::select! {
            biased;
            () = until_on_hold => {}
            ended = recover_by_itself(&site, 0, 200 * SECOND) => panic!("{ended:?}"),
        }

        let warning = until_warning(&site, 1, WarningCode::DiskUnused).await;
        let command = warning.next.unwrap().command;
        assert_eq!(command.as_deref(), Some("kvfs cluster recover"));
        pass(30 * SECOND).await;
        let status = site.status(1).await.unwrap();
        assert_eq!(status.verdict.unwrap().next.unwrap().command, command);
        expect(&site, 1, "kvfs cluster recover", 0, "recovered").await;
        until_whole(&site, 6).await;
        assert_eq!(site.status(1).await.unwrap().hold_deletes, None);
        read(&site, 0, 0..5).await;
    })
}

#[test]
fn an_automatic_recovery_accepts_no_drive_with_other_files() {
    on_one_thread(async {
        let site = start_on_first_drives(&[3, 3]).await;
        replace_first_drive(&site, 0);
        platform::disk::replace(site.files(0), "/mnt/d1/notes.txt".as_ref(), b"").unwrap();
        site.switch_on(0);
        let recovered = recover_by_itself(&site, 0, 200 * SECOND).await;
        assert_eq!(recovered, (Some(true), Vec::new()));

        pass(30 * SECOND).await;
        let nodes = site.status(1).await.unwrap().nodes;
        let unused = nodes.iter().filter(|node| node.health != Health::Up);
        let unused = Vec::from_iter(unused.map(|node| node.disk.as_deref()));
        assert_eq!(unused, [Some("server1:/mnt/d1")]);
        read(&site, 0, 0..5).await;
    })
}

#[test]
fn the_learner_of_two_servers_needs_no_recovery() {
    on_one_thread(async {
        let site = start_on_first_drives(&[2, 2]).await;
        replace_first_drive(&site, 1);
        site.switch_on(1);
        let joined = recover_by_itself(&site, 1, 60 * SECOND).await;
        assert_eq!(joined, (Some(false), Vec::new()));
        site.clients[1].until_serving().await.unwrap();
        read(&site, 1, 0..5).await;
    })
}

#[test]
fn an_automatic_recovery_waits_for_a_further_absent_drive() {
    on_one_thread(async {
        let site = start_on_first_drives(&[3, 3]).await;
        replace_first_drive(&site, 0);
        let away = site.take_away(1, "/mnt/d3".as_ref());
        site.switch_all_on();

        let bring_back = async {
            pass(60 * SECOND).await;
            assert!(!site.leads(0) && !site.leads(1));
            site.bring_back(1, &away);
            pass(5 * SECOND).await;
            site.switch_on(1);
        };
        let recovery = recover_by_itself(&site, 0, 260 * SECOND);
        let ((outcome, reasons), ()) = tokio::join!(recovery, bring_back);
        assert_eq!((outcome, reasons.len()), (Some(true), 1), "{reasons:?}");
        assert!(reasons[0].contains("may lack"), "{reasons:?}");
        site.clients[0].until_serving().await.unwrap();
        read(&site, 0, 0..5).await;
    })
}

#[test]
fn no_store_recovers_by_itself_while_deletes_are_on_hold() {
    for disks in [&[4][..], &[3, 3][..]] {
        on_one_thread(async {
            let site = start_on_first_drives(disks).await;
            let group = site.cluster.handle(Server(0)).unwrap().group().unwrap();
            let reason = Some("the reference counts are wrong".into());
            let hold = meta::Command::HoldDeletes { reason };
            group.propose(vec![hold]).await.unwrap();
            drop(group);
            put(&site, 0, 5..6).await;

            replace_first_drive(&site, 0);
            site.switch_on(0);
            let (outcome, reasons) = recover_by_itself(&site, 0, 60 * SECOND).await;
            assert_eq!((outcome, reasons.len()), (None, 1), "{reasons:?}");
            assert!(reasons[0].contains("deletes are on hold"), "{reasons:?}");
            expect(&site, 0, "kvfs cluster recover", 0, "ends that hold").await;
            site.clients[0].until_serving().await.unwrap();
            read(&site, 0, 0..6).await;
        })
    }
}

#[test]
fn automatic_recovery_keeps_the_hold_of_a_rollback() {
    on_one_thread(async {
        let site = start_on_first_drives(&[4]).await;
        let group = site.cluster.handle(Server(0)).unwrap().group().unwrap();
        let cause = HoldCause::ClusterRestore { point_ms: 1_000 };
        let hold = meta::Command::PlaceHold {
            cause: cause.clone(),
        };
        group.propose(vec![hold]).await.unwrap();
        drop(group);
        put(&site, 0, 5..6).await;

        replace_first_drive(&site, 0);
        site.switch_on(0);
        let recovered = recover_by_itself(&site, 0, 200 * SECOND).await;
        assert_eq!(recovered, (Some(true), Vec::new()));
        assert_eq!(until(&site, 0, |_| true).await.hold().unwrap().cause, cause);
    })
}

#[test]
fn one_printed_command_recovers_from_the_first_drives_of_two_voters() {
    on_one_thread(async {
        let site = start_on_first_drives(&[2; 4]).await;
        let servers = site.status(0).await.unwrap().servers;
        let votes = |nth: &usize| {
            let name = Server(*nth).to_string();
            let server = servers.iter().find(|server| server.name == name).unwrap();
            matches!(server.role, ServerRole::Voter | ServerRole::Leader)
        };
        let voters = Vec::from_iter((0..4).filter(votes));
        let [one, other, _] = voters[..] else {
            panic!("there should be three voters: {servers:?}");
        };
        replace_first_drive(&site, one);
        replace_first_drive(&site, other);
        pass(5 * SECOND).await;
        site.switch_all_on();
        let waited = recover_by_itself(&site, one, 20 * SECOND).await;
        assert_eq!(waited, (None, Vec::new()));

        // The plan still asks about the old drives, and each needs its own confirmation.
        let disks = [one, other].map(|nth| format!("{}:/mnt/d1", Server(nth)));
        let command = format!("kvfs cluster recover --lost {}", disks.join(","));
        let partial = format!("kvfs cluster recover --lost {}", disks[0]);
        expect(&site, one, &partial, 4, &format!("`{command}`")).await;

        let step = next_step(&site, one).await;
        assert_eq!(step.command.as_ref(), Some(&command));
        assert!(step.text.contains("one server at a time"), "{step:?}");
        expect(&site, one, &command, 0, "recovered;").await;
        until_whole(&site, 8).await;
        read(&site, one, 0..5).await;
    })
}

#[test]
fn emptied_voters_get_the_secret_after_the_printed_recovery() {
    on_one_thread(async {
        let site = start(listed(&[1; 3])).await;
        site.wipe(0);
        site.wipe(1);
        site.switch_all_on();
        pass(10 * SECOND).await;
        let printed = until_printed(&site, 2, "server2 has lost its metadata").await;
        assert!(!printed.contains("start the other servers"), "{printed}");

        let command = next_step(&site, 2).await.command.unwrap();
        expect(&site, 2, &command, 0, "recovered;").await;
        until_whole(&site, 3).await;
        read(&site, 0, 0..5).await;
    })
}

#[test]
fn old_drives_that_return_one_server_at_a_time_need_no_recovery() {
    on_one_thread(async {
        let (site, old) = replace_three_servers().await;
        for (nth, directories) in old.iter().enumerate() {
            directories
                .iter()
                .for_each(|away| site.bring_back(nth, away));
            site.switch_on(nth);
            until_whole(&site, 8).await;
        }
        read(&site, 0, 0..5).await;
    })
}

#[test]
fn old_drives_that_return_together_need_one_printed_command() {
    on_one_thread(async {
        let (site, old) = replace_three_servers().await;
        for (nth, directories) in old.iter().enumerate() {
            directories
                .iter()
                .for_each(|away| site.bring_back(nth, away));
        }
        site.switch_all_on();
        pass(15 * SECOND).await;

        let step = next_step(&site, 3).await;
        assert!(!step.gives_up_data, "{step:?}");
        expect(&site, 3, &step.command.unwrap(), 0, "recovered;").await;
        site.clients[0].until_serving().await.unwrap();
        read(&site, 0, 0..5).await;
    })
}

/// Starts listed servers, each of which has its data directory on its first drive.
async fn start_on_first_drives(disks: &'static [usize]) -> Site {
    let site = start(listed(disks)).await;
    for nth in 0..disks.len() {
        site.cluster.stop(Server(nth)).await;
        site.move_data_dir(nth, FIRST_PLACE.as_ref());
    }
    site.switch_all_on();
    for nth in 0..disks.len() {
        site.clients[nth].until_serving().await.unwrap();
    }
    until_whole(&site, disks.iter().sum()).await;
    site
}

/// Kills a server, and gives it an empty first drive. Its next start puts the data directory on its
/// second drive. Returns where the files of the old drive are now.
fn replace_first_drive(site: &Site, nth: usize) -> PathBuf {
    let old = site.take_away(nth, "/mnt/d1".as_ref());
    site.cluster.configure(Server(nth), |config| {
        config.data_dir = SECOND_PLACE.into();
        config.coordinator.as_mut().unwrap().group.dir = Path::new(SECOND_PLACE).join("meta");
    });
    old
}

/// Replaces all drives of three of four servers, one server after the other. Returns where their
/// old directories are.
async fn replace_three_servers() -> (Site, Vec<[PathBuf; 3]>) {
    // The metadata backups that are written meanwhile have three copies. With this seed, the fourth
    // server gets one copy of each, so that none is lost with the new drives.
    let site = Site::start(2, listed(&[2; 4])).await.unwrap();
    put(&site, 0, 0..5).await;
    pass(10 * SECOND).await;
    let mut old = Vec::new();
    for nth in 0..3 {
        old.push(ALL_DIRECTORIES.map(|path| site.take_away(nth, path.as_ref())));
        site.switch_on(nth);
        site.clients[nth].until_serving().await.unwrap();
        until_whole(&site, 8).await;
    }
    (site, old)
}

/// Runs the automatic recovery of a server. Returns whether it has recovered the store, or `None`
/// if it still waits after `limit`, and the reasons that it has reported.
async fn recover_by_itself(
    site: &Site,
    nth: usize,
    limit: Duration,
) -> (Option<bool>, Vec<String>) {
    let store = cli::ClientOptions {
        admin: Some(cli::GivenAdmin(site.clients[nth].admin())),
        ..cli::ClientOptions::default()
    };
    let mut reasons = Vec::new();
    let report = |why: &str| reasons.push(why.to_string());
    let recovery = cli::recover_if_complete(&store, site.machines.len() == 1, report);
    let outcome = timeout(limit, Box::pin(recovery)).await;
    (outcome.ok().transpose().unwrap(), reasons)
}

/// Returns the next step of a server without a leader.
async fn next_step(site: &Site, nth: usize) -> Step {
    let local: LocalStatus = site.run(nth, "kvfs status --json").await.json().unwrap();
    local.verdict.unwrap().next.unwrap()
}
