//! Partitions, a paused leader, wrong clocks and bad links between three servers. What S3 clients
//! see is linearizable, and no acknowledged version is lost.
//!
//! Unless its cable is pulled, the clients still reach a server that is cut off from the other
//! servers. That server has its own copy of the tables, and must not serve reads from it.

use std::time::Duration;

use anyhow::{Context, Result};
use demos::net;
use harness::proxy::{LinkFaults, Proxy};
use harness::report::number;
use harness::{Scale, Servers, scenario};
use needs::Need;
use rustix::process::Signal;
use testkit::entropy::first_seed;

use super::registers::Registers;
use crate::s3_load::S3Load;
use crate::support::FAKETIME;

const ALL: [usize; 3] = [0, 1, 2];

/// A fault of one server.
#[derive(Clone, Copy, Debug)]
enum Fault {
    CutOff,
    /// The other two are cut off from each other, too.
    FullSplit,
    Unplugged,
    Paused,
    /// The server's clock is wrong by this many seconds. With more than 15 minutes, S3 would refuse
    /// the clients' signatures.
    Clock(i32),
    SlowLink,
    RequestsLost,
    ResponsesLost,
}

#[derive(Clone, Copy, Debug)]
enum Who {
    Leader,
    Follower,
}

#[test]
fn requests_are_linearizable_during_partitions() {
    scenario::run_isolated(&[], run("partitions", Scale::Test));
}

#[test]
#[ignore = "soak test"]
fn requests_are_linearizable_during_partitions_soak() {
    scenario::run_isolated(&[], run("partitions", Scale::Soak));
}

#[test]
#[ignore = "soak test"]
fn requests_are_linearizable_over_bad_links_soak() {
    scenario::run_isolated(&[], run("links", Scale::Soak));
}

#[test]
#[ignore = "soak test"]
fn requests_are_linearizable_when_clocks_jump_soak() {
    let needs = [Need::File(FAKETIME, "faketime")];
    scenario::run_isolated(&needs, run("clocks", Scale::Soak));
}

/// Runs a test inside of its namespaces: `partitions`, `links` or `clocks`.
async fn run(name: &str, scale: Scale) -> Result<()> {
    net::create_bridge()?;
    let mut servers = Servers::new(3, 1)?;
    ALL.into_iter()
        .for_each(|nth| servers[nth].move_to_network(nth));
    servers.set("KVFS_JOIN", &servers.join_list());
    let mut proxies = Vec::new();
    let faults: &[Fault] = match name {
        "links" => {
            proxies = behind_proxies(&mut servers).await?;
            &[Fault::SlowLink, Fault::RequestsLost, Fault::ResponsesLost]
        }
        "clocks" => {
            with_settable_clocks(&mut servers)?;
            &[Fault::Clock(600), Fault::Clock(-600)]
        }
        _ if scale.is_small() => &[Fault::CutOff],
        _ => &[
            Fault::CutOff,
            Fault::FullSplit,
            Fault::Unplugged,
            Fault::Paused,
        ],
    };
    servers.start().await?;
    servers.until_led().await?;

    let load = S3Load::start(servers.s3_clients(), 2).await?;
    let writes = if scale.is_small() { 15 } else { 200 };
    let runs = faults
        .iter()
        .flat_map(|fault| [(*fault, Who::Follower), (*fault, Who::Leader)]);
    for (seed, (fault, who)) in (first_seed()..).zip(runs) {
        let run = async {
            let registers = Registers::start(&servers.s3_clients(), seed).await?;
            registers.go_on(&ALL, writes).await?;
            let victim = (servers.until_led().await? + who as usize) % 3;
            switch(&servers, &proxies, fault, victim, true)?;
            if writable(fault, victim).is_empty() {
                // waits: for the length of a fault in which no progress is promised
                tokio::time::sleep(Duration::from_secs(4)).await;
            }
            registers
                .go_on(&writable(fault, victim), writes)
                .await
                .context("during the fault")?;
            switch(&servers, &proxies, fault, victim, false)?;
            registers.go_on(&ALL, writes).await?;
            registers.check().await
        };
        let what = format!("{who:?}: {fault:?}");
        number(&what, run.await.context(what.clone())?);
    }
    load.check().await.map(drop)
}

/// Returns the servers that must accept writes during a fault.
fn writable(fault: Fault, victim: usize) -> Vec<usize> {
    match fault {
        Fault::CutOff | Fault::Unplugged | Fault::Paused => others(victim),
        Fault::Clock(_) | Fault::SlowLink => ALL.into(),
        // A leader whose heartbeats arrive stays the leader, although no other server reaches it.
        Fault::FullSplit | Fault::RequestsLost | Fault::ResponsesLost => Vec::new(),
    }
}

fn others(nth: usize) -> Vec<usize> {
    vec![(nth + 1) % 3, (nth + 2) % 3]
}

/// Begins or ends a fault.
fn switch(
    servers: &Servers,
    proxies: &[Proxy],
    fault: Fault,
    victim: usize,
    on: bool,
) -> Result<()> {
    let process = |nth: usize| servers[nth].process.as_ref().context("it is off");
    let cut_off = |nth: usize| anyhow::Ok(net::blackhole(process(nth)?.id(), &others(nth), on)?);
    let mut link = LinkFaults::default();
    match fault {
        Fault::CutOff => cut_off(victim)?,
        Fault::FullSplit => ALL.into_iter().try_for_each(cut_off)?,
        Fault::Unplugged => net::cable(victim, !on)?,
        Fault::Paused => process(victim)?.signal(if on { Signal::STOP } else { Signal::CONT })?,
        Fault::Clock(seconds) => set_clock(servers, victim, if on { seconds } else { 0 })?,
        Fault::SlowLink => link.delay = Duration::from_millis(if on { 40 } else { 0 }),
        Fault::RequestsLost => link.lose_requests = on,
        Fault::ResponsesLost => link.lose_responses = on,
    }
    if let Some(proxy) = proxies.get(victim) {
        proxy.set(link);
    }
    Ok(())
}

async fn behind_proxies(servers: &mut Servers) -> Result<Vec<Proxy>> {
    let mut proxies = Vec::new();
    for machine in servers.iter_mut() {
        let proxy = Proxy::start(&net::hub(), machine.cluster_address.clone()).await?;
        machine.set("KVFS_ADVERTISE", &proxy.address);
        proxies.push(proxy);
    }
    // A server would keep using an address from this list.
    let addresses: Vec<_> = proxies.iter().map(|proxy| &*proxy.address).collect();
    servers.set("KVFS_JOIN", &addresses.join(","));
    Ok(proxies)
}

fn with_settable_clocks(servers: &mut Servers) -> Result<()> {
    servers.set("LD_PRELOAD", FAKETIME);
    servers.set("FAKETIME_TIMESTAMP_FILE", "clock");
    servers.set("FAKETIME_NO_CACHE", "1");
    servers.set("FAKETIME_DONT_FAKE_MONOTONIC", "1");
    ALL.into_iter()
        .try_for_each(|nth| set_clock(servers, nth, 0))
}

fn set_clock(servers: &Servers, nth: usize, seconds: i32) -> Result<()> {
    let dir = &servers[nth].dir;
    // The server must never read an empty file.
    std::fs::write(dir.join("clock.new"), format!("{seconds:+}\n"))?;
    Ok(std::fs::rename(dir.join("clock.new"), dir.join("clock"))?)
}
