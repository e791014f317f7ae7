//! Readiness stops a rolling restart that would destroy data, and never makes the servers wait for
//! each other forever.

use std::path::Path;

use anyhow::{Result, ensure};
use api::routes::SERVING;
use futures_util::future::try_join_all;
use harness::{Machine, Servers, scenario};

use super::contents::{BUCKET, check, put};

#[test]
fn machines_are_replaced_one_by_one() {
    scenario::run(&[], exchange());
}

#[test]
#[ignore = "soak test"]
fn clusters_become_ready_after_a_cold_start_soak() {
    scenario::run(&[], cold_starts());
}

#[test]
fn server_with_the_last_disk_stays_in_service() {
    scenario::run(&[], reads_only());
}

/// Each machine is destroyed as soon as the one before is ready. The last gets fewer disks.
async fn exchange() -> Result<()> {
    let mut servers = Servers::started(3, 2).await?;
    put(&servers[0], 0..30).await?;
    servers.until_safe().await?;
    servers[2].disks.pop();
    for machine in servers.iter_mut() {
        machine.exchange()?;
        machine.spawn()?;
        until_passes(machine, "/readyz").await?;
        ensure!(
            machine.kvfs(&["ready"]).await.is_err(),
            "an empty machine is ready"
        );
        machine
            .until_unready(
                SERVING,
                &format!("`kvfs cluster replace {}`", machine.name()),
            )
            .await?;

        machine.kill();
        replace(machine).await?;
    }
    // The last server is ready, so it has a copy of everything, and is a Raft voter.
    servers[0].kill();
    check(&servers[2], 0..30).await?;
    servers[2]
        .until("the missing disk is removed", |status| {
            status.nodes.len() == 5
        })
        .await
        .map(drop)
}

/// A first install, a cold start, and one without a server that has the only copy of some objects.
async fn cold_starts() -> Result<()> {
    let run = async |count| {
        let mut servers = Servers::started(count, 1).await?;
        put(&servers[0], 0..10).await?;
        servers[0]
            .kvfs(&["bucket", "redundancy", BUCKET, "--copies", "1"])
            .await?;
        put(&servers[0], 10..40).await?;
        servers.kill();
        servers.start().await?;
        check(&servers[count - 1], 0..40).await?;
        if count < 5 {
            return Ok(());
        }

        servers.kill();
        let mut lost = servers.remove(0);
        servers.start().await?;
        lost.exchange()?;
        lost.spawn()?;
        let command = ["cluster", "replace", "a", "--force"];
        lost.eventually("its last copies are given up", || lost.kvfs(&command))
            .await?;
        lost.until_ready().await?;
        check(&lost, 0..10).await
    };
    try_join_all([1, 2, 5].map(run)).await.map(drop)
}

/// Two of three disks are lost. That ends writes, and is not a fault of the third server.
async fn reads_only() -> Result<()> {
    let mut servers = Servers::started(3, 1).await?;
    put(&servers[0], 0..10).await?;
    servers.until_safe().await?;
    servers.kill();
    for machine in &servers[1..] {
        empty(&machine.disks[0])?;
    }
    servers.spawn()?;
    until_passes(&servers[0], SERVING).await?;
    servers[0].until_unready("/readyz", "are needed").await?;
    servers[1]
        .until_unready(SERVING, "cluster replace b")
        .await?;
    until_passes(&servers[1], "/minio/health/cluster/read").await?;
    check(&servers[0], 0..10).await?;

    // Registering the new disk is not enough while that disk lacks the second copy of the data.
    servers[1].kvfs(&["repair", "pause", "--all"]).await?;
    servers[1].kvfs(&["cluster", "replace", "b"]).await?;
    servers[1]
        .until_unready(SERVING, "their share of the data")
        .await?;
    servers[1].kvfs(&["repair", "resume"]).await?;
    servers[1].until_ready().await
}

/// Starts a machine with new disks, tells the store from there to use them in place of the old
/// ones, and waits for `kvfs ready`.
pub async fn replace(machine: &mut Machine) -> Result<()> {
    machine.spawn()?;
    let command = ["cluster", "replace", &machine.name()];
    machine
        .eventually("its disks are accepted", || machine.kvfs(&command))
        .await?;
    machine.until_ready().await
}

/// Exchanges a disk for an empty one.
pub fn empty(disk: &Path) -> Result<()> {
    std::fs::remove_dir_all(disk)?;
    Ok(std::fs::create_dir(disk)?)
}

async fn until_passes(machine: &Machine, path: &str) -> Result<()> {
    machine
        .eventually(path, || async {
            let (status, text) = machine.probe(path).await?;
            ensure!(status.is_success(), "{text}");
            Ok(())
        })
        .await
}
