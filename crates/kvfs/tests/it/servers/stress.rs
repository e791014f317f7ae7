//! Servers with many threads get all kinds of requests, while processes pause and disks stall.
//!
//! The simulator has one thread, so it never sees a deadlock or a blocked worker.

mod requests;
mod stacks;

use std::time::Duration;

use admin_api::endpoints::RUN_REPAIRS;
use anyhow::{Result, ensure};
use harness::report::number;
use harness::{Machine, Scale, Servers, scenario};
use needs::Need;
use rustix::process::Signal;
use tokio::time::sleep;

use self::requests::Requests;
use super::contents::{check, put};
use super::freezes::until_alive;
use crate::s3_load::S3Load;
use crate::stalling::StallingDir;

const NEEDS: &[Need] = &[Need::Fuse, Need::Program("gdb")];

/// Long enough for an election, and for a disk to count as hanging.
const FAULT_LASTS: Duration = Duration::from_secs(4);

#[test]
fn one_server_with_24_disks_survives_stress() {
    scenario::run_isolated(NEEDS, stress(1, 24, Scale::Test));
}

#[test]
#[ignore = "soak test"]
fn one_server_with_24_disks_survives_stress_soak() {
    scenario::run_isolated(NEEDS, stress(1, 24, Scale::Soak));
}

#[test]
#[ignore = "soak test"]
fn three_servers_with_8_disks_survive_stress_soak() {
    scenario::run_isolated(NEEDS, stress(3, 8, Scale::Soak));
}

#[test]
fn three_servers_with_8_disks_survive_stress() {
    scenario::run_isolated(NEEDS, stress(3, 8, Scale::Test));
}

#[test]
#[ignore = "soak test"]
fn repairs_do_not_deadlock_with_changes_of_the_view_soak() {
    scenario::run(&[Need::Program("gdb")], async {
        let mut servers = Servers::new(1, 24)?;
        servers.set("TOKIO_WORKER_THREADS", "16");
        servers.start().await?;
        put(&servers[0], 0..1).await?;

        let _requests = Requests::only_repairs(&servers[0]).await?;
        for round in 1..if Scale::Soak.is_small() { 3 } else { 75 } {
            // waits: for an unlucky order of the threads
            sleep(FAULT_LASTS).await;
            let progress = until_progress(&servers[0], round).await;
            progress.inspect_err(|_| stacks::print(&servers, &[]))?;
        }
        Ok(())
    });
}

async fn stress(count: usize, disks: usize, scale: Scale) -> Result<()> {
    demos::net::create_bridge()?;
    let mut servers = Servers::new(count, disks)?;
    servers.set("TOKIO_WORKER_THREADS", "16");
    servers.set("RUST_BACKTRACE", "1");
    servers.set("KVFS_LOG", "info,access=error");
    if let Some(second) = servers.get_mut(1) {
        // One server uses the scheduler of a build without `tokio_unstable`.
        second.set("TEST_LIFO_SLOT", "1");
    }
    let mut mounts = Vec::new();
    for machine in servers.iter() {
        mounts.push(StallingDir::mount(&machine.data_dir()).await?);
        mounts.push(StallingDir::mount(&machine.disks[0]).await?);
    }
    servers.start().await?;

    let duration = Duration::from_secs(match scale {
        Scale::Test => 60,
        Scale::Soak if scale.is_small() => 2 * 60,
        Scale::Soak => 20 * 60,
    });
    let outcome = run(&servers, &mounts, duration).await;
    outcome.inspect_err(|_| stacks::print(&servers, &mounts))?;

    servers.stop().await?;
    for log in servers.iter().map(Machine::log) {
        // The panic of a request only closes its connection.
        let bug = log.find(" panicked at ").or(log.find("a task is stuck"));
        let lines = bug.map(|at| Vec::from_iter(log[at..].lines().take(60)).join("\n"));
        ensure!(lines.is_none(), "{}", lines.unwrap_or_default());
    }
    Ok(())
}

/// `mounts` has the data directory and one disk of each server.
async fn run(servers: &Servers, mounts: &[StallingDir], duration: Duration) -> Result<()> {
    put(&servers[0], 0..1).await?;
    let mut load = S3Load::start(servers.s3_clients(), 4).await?;
    let requests = Requests::all(servers).await?;

    // waits: this is the length of the test
    let end = tokio::spawn(sleep(duration));
    let mut rounds = 0;
    while !end.is_finished() || rounds < 3 {
        // Each server meets each of the three faults within nine rounds.
        let victim = (rounds + rounds / 3) % servers.len();
        match rounds % 3 {
            2 => pause(&servers[victim]).await?,
            mount => stall(&servers[victim], &mounts[2 * victim + mount]).await?,
        }
        rounds += 1;
        requests.hold_labels(true);
        for (nth, machine) in servers.iter().enumerate() {
            until_progress(machine, rounds * servers.len() + nth).await?;
        }
        requests.hold_labels(false);
        load.go_on(10).await?;
    }

    number("faults", rounds);
    requests.finish().await?;
    load.check().await?;
    check(&servers[0], servers.len()..(rounds + 1) * servers.len()).await
}

async fn pause(machine: &Machine) -> Result<()> {
    let process = machine.running()?;
    process.signal(Signal::STOP)?;
    // waits: the length of the fault
    sleep(FAULT_LASTS).await;
    Ok(process.signal(Signal::CONT)?)
}

async fn stall(machine: &Machine, mount: &StallingDir) -> Result<()> {
    mount.stall()?;
    // waits: the length of the fault
    sleep(FAULT_LASTS).await;
    until_alive(machine).await?;
    mount.resume()
}

/// Waits until a server has written and read the object `nth`, and the repairs have made a pass.
async fn until_progress(machine: &Machine, nth: usize) -> Result<()> {
    put(machine, nth..nth + 1).await?;
    check(machine, nth..nth + 1).await?;
    let admin = machine.admin()?;
    let repair = || async {
        let pass = admin.forward(&RUN_REPAIRS.route, "max=1", Default::default());
        Ok(pass.await.map(drop)?)
    };
    machine.eventually("the repairs run", repair).await
}
