//! `kvfs status` and the other real commands, while servers and disks fail.

mod advice;
mod aged_disks;
mod backups;
mod bad_disks;
mod brokers;
mod capacity;
mod classes;
mod compressing_rewrites;
mod disk_advice;
mod disk_commands;
mod disk_plans;
mod forks;
mod full_disks;
mod generations;
mod gray_disks;
mod levels;
mod links;
mod listed_servers;
mod log_replicas;
mod master_keys;
mod memory;
mod metadata_drives;
mod moved_disks;
mod moving_in;
mod outdated_metadata;
mod phases;
mod possible_losses;
mod predictions;
mod recoveries;
mod redundancy;
mod removals;
mod repairs;
mod rewrites;
mod situations;
mod slowness;
mod spin_up;
mod status;
mod swap_guards;
mod votes;

use std::ops::Range;

use admin_api::status::ClusterStatus;
use admin_api::status::data_health::HealthCode;
use admin_api::status::servers::ServerRole;
use admin_api::status::warning::{Warning, WarningCode};
use http::Method;
use sim::configs::SERVER_DIR;
use sim::process_id::ProcessId::Server;
use simtest::site::{Shape, Site};

use crate::support::{SECOND, content, pass};

const ONE: Shape = Shape::of(&[1]);

const THREE: Shape = Shape::of(&[1, 1, 1]);

const LARGE_BYTES: usize = domain::redundancy::COPIED_BYTES as usize + 1;

/// Starts servers that have the objects 0 to 4, with all their copies.
async fn start(shape: Shape) -> Site {
    let site = Site::start(1, shape).await.unwrap();
    put(&site, 0, 0..5).await;
    pass(10 * SECOND).await;
    site
}

async fn store_chunks_as_files(site: &Site) {
    for nth in site.running() {
        site.cluster
            .configure(Server(nth), |config| config.nodes.segments = None);
        site.restart(nth).await;
        until_verdict(site, 0, HealthCode::Safe).await;
    }
}

async fn switch_log_replicas_off(site: &Site) {
    site.cluster.configure(Server(0), |config| {
        config.coordinator.as_mut().unwrap().loops.log_replicas = Some(false);
    });
    site.restart(0).await;
    site.clients[0].until_serving().await.unwrap();
}

async fn put(site: &Site, server: usize, numbers: Range<u64>) {
    for nth in numbers {
        site.clients[server]
            .send(Method::PUT, nth.to_string().as_bytes(), body(nth).into())
            .await
            .unwrap();
    }
}

async fn read(site: &Site, server: usize, numbers: Range<u64>) {
    for nth in numbers {
        let found = site.clients[server]
            .send(Method::GET, nth.to_string().as_bytes(), "".into())
            .await;
        assert!(found.unwrap() == body(nth), "object {nth} has other bytes");
    }
}

/// Puts an object that is long enough for the erasure code of the store, and returns whether the
/// store has accepted it.
async fn put_large(site: &Site, nth: u64) -> bool {
    let key = format!("large-{nth}");
    let put = site.clients[0].send(
        Method::PUT,
        key.as_bytes(),
        content(nth, LARGE_BYTES).into(),
    );
    put.await.is_ok()
}

async fn read_large(site: &Site, server: usize, numbers: Range<u64>) {
    for nth in numbers {
        let key = format!("large-{nth}");
        let found = site.clients[server].send(Method::GET, key.as_bytes(), "".into());
        assert!(
            found.await.unwrap() == content(nth, LARGE_BYTES),
            "{key} has other bytes"
        );
    }
}

/// Returns the content of object `nth`. The first object is large enough for a stripe.
fn body(nth: u64) -> Vec<u8> {
    content(nth, if nth == 0 { 70_000 } else { 100 })
}

async fn until(
    site: &Site,
    server: usize,
    holds: impl Fn(&ClusterStatus) -> bool,
) -> ClusterStatus {
    for _ in 0..150 {
        pass(SECOND).await;
        if let Some(status) = site.status(server).await.ok().filter(&holds) {
            return status;
        }
    }
    let status = site.run(server, "kvfs status --verbose").await;
    panic!("timed out:\n{}{}", status.text, status.error);
}

async fn until_verdict(site: &Site, server: usize, code: HealthCode) -> ClusterStatus {
    until(site, server, |status| {
        status
            .verdict
            .as_ref()
            .is_some_and(|verdict| verdict.code == code)
    })
    .await
}

async fn until_warning(site: &Site, server: usize, code: WarningCode) -> Warning {
    let find = |status: &ClusterStatus| {
        status
            .warnings
            .iter()
            .find(|warning| warning.code == code)
            .cloned()
    };
    find(&until(site, server, |status| find(status).is_some()).await).unwrap()
}

/// Waits until a warning offers a command, and runs that command as it is printed.
async fn follow(site: &Site, server: usize, code: WarningCode) {
    let command_in = |status: &ClusterStatus| {
        let warning = status
            .warnings
            .iter()
            .find(|warning| warning.code == code)?;
        warning.next.clone()?.command
    };
    let status = until(site, server, |status| command_in(status).is_some()).await;
    let command = command_in(&status).unwrap();
    expect(site, server, "kvfs status", 0, &format!("`{command}`")).await;
    expect(site, server, &command, 0, "").await;
}

/// Runs a command, which must have this exit code and print `part`.
async fn expect(site: &Site, server: usize, line: &str, code: u8, part: &str) {
    let output = site.run(server, line).await;
    let printed = output.text + &output.error;
    assert!(
        output.code == code && printed.contains(part),
        "`{line}` has ended with {}, and should print {part:?}:\n{printed}",
        output.code
    );
}

/// Waits until `kvfs status` prints `part`, with or without a leader. Returns all of its output.
async fn until_printed(site: &Site, server: usize, part: &str) -> String {
    let mut printed = String::new();
    for _ in 0..90 {
        pass(SECOND).await;
        let output = site.run(server, "kvfs status").await;
        printed = output.text + &output.error;
        if printed.contains(part) {
            return printed;
        }
    }
    panic!("the status should print {part:?}:\n{printed}");
}

/// Stops all servers gracefully, and empties their data directories.
async fn lose_data_dirs(site: &Site) {
    for nth in site.machines.keys() {
        site.cluster.stop(Server(*nth)).await;
        site.take_away(*nth, SERVER_DIR.as_ref());
    }
}

/// Returns the positions of the servers with a role.
fn with_role(status: &ClusterStatus, role: ServerRole) -> Vec<usize> {
    (0..status.servers.len())
        .filter(|nth| status.servers[*nth].role == role)
        .collect()
}
