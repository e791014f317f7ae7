//! Upgrades of stores in which a server or the metadata is below the minimum level.

use std::cell::Cell;
use std::fs;

use anyhow::{Context, Result, ensure};
use domain::level::{MINIMUM_LEVEL, UPGRADE_RULE};
use futures_util::future::join_all;
use harness::{Machine, Servers, scenario};
use http::{HeaderMap, Method};

use super::contents::{self, check, get, put};
use super::upgrade::command_key;
use crate::formats::copy;
use crate::formats::servers::{files, recorded_level};
use crate::releases::{LAST_RELEASE, RELEASE_0_8, Release};

/// Number of clients that write during a rolling upgrade.
const WRITERS: usize = 4;

#[test]
#[ignore = "soak test"]
fn new_server_beside_an_old_one_exits_and_changes_nothing_soak() {
    scenario::run(&[RELEASE_0_8.need()], async {
        let mut servers = store_of(RELEASE_0_8, 3).await?;
        servers[2].stop().await?;
        servers[2].binary = harness::binary()?;
        expect_refusal(&mut servers[2]).await?;
        let empty = servers.add("d", 1)?;
        empty.binary = harness::binary()?;
        expect_refusal(empty).await?;

        // The operator can go back.
        servers[2].binary = RELEASE_0_8.binary()?;
        servers[2].start().await?;
        put(&servers[2], 10..15).await?;
        check(&servers[2], 0..15).await?;

        // The operator follows the rule, but forgets the third server until the store is upgraded.
        for machine in &mut servers[..3] {
            machine.stop().await?;
        }
        start_with(&mut servers[..2], harness::binary()?).await?;
        servers[2].spawn()?;
        let is_refused = || async {
            ensure!(servers[2].log().contains("upgrade this gateway"));
            Ok(())
        };
        servers[2]
            .eventually("it gets no lease", is_refused)
            .await?;
        let is_named = servers[0].until("the status says to upgrade it", |status| {
            let mut steps = status.warnings.iter().flat_map(|warning| &warning.next);
            steps.any(|step| step.text.contains("upgrade c"))
        });
        is_named.await?;

        // That server does not keep the others from restarting, even if they have no metadata.
        servers[1].kill();
        servers[1].start().await?;
        servers[3].start().await?;
        check(&servers[1], 0..15).await
    });
}

#[test]
#[ignore = "soak test"]
fn rolling_upgrade_works_while_a_voter_holds_the_level_down_soak() {
    scenario::run(&[RELEASE_0_8.need(), LAST_RELEASE.need()], async {
        let mut servers = store_of(RELEASE_0_8, 3).await?;
        servers.stop().await?;
        start_with(&mut servers[..2], LAST_RELEASE.binary()?).await?;
        let leader = servers.until_led().await?;
        let follower = 1 - leader;
        servers[follower].stop().await?;
        ensure!(recorded_level(&servers[follower])? == MINIMUM_LEVEL - 1);

        // These puts keep the leader's log ahead. They may fail, because there is no majority
        // while a second voter restarts.
        let (s3, is_over) = (servers[leader].s3(), Cell::new(false));
        let write = async |_| {
            while !is_over.get() {
                let target = contents::target("load");
                s3.send_request(Method::PUT, target, HeaderMap::new(), "")
                    .await
                    .ok();
            }
        };
        let upgrade = async {
            let started = start_with(&mut servers[follower..=follower], harness::binary()?).await;
            is_over.set(true);
            started
        };
        tokio::join!(upgrade, join_all((0..WRITERS).map(write))).0?;
        put(&servers[leader], 10..15).await?;
        check(&servers[follower], 0..15).await?;

        servers[leader].stop().await?;
        ensure!(recorded_level(&servers[leader])? >= MINIMUM_LEVEL);
        start_with(&mut servers[leader..=leader], harness::binary()?).await?;
        start_with(&mut servers[2..], harness::binary()?).await?;
        check(&servers[2], 0..15).await
    });
}

#[test]
#[ignore = "soak test"]
fn upgraded_store_with_outdated_metadata_serves_reads_soak() {
    scenario::run(&[LAST_RELEASE.need()], async {
        let mut servers = store_of(LAST_RELEASE, 1).await?;
        let machine = &mut servers[0];
        // Outdated metadata cannot tell which keys are valid, so it accepts only this one.
        let s3 = command_key(machine).await?;
        let old_copy = machine.dir.join("old-copy");
        machine.stop().await?;
        copy(&machine.data_dir(), &old_copy);
        machine.start().await?;
        put(machine, 10..15).await?;
        machine.stop().await?;

        // The last release notices the old copy, and records that.
        fs::remove_dir_all(machine.data_dir())?;
        fs::rename(&old_copy, machine.data_dir())?;
        machine.spawn()?;
        let outdated = machine.until("it is outdated", |status| status.outdated.is_some());
        outdated.await?;
        machine.kill();

        machine.binary = harness::binary()?;
        machine.spawn()?;
        for nth in 0..10 {
            machine
                .eventually("an object is read", || get(&s3, nth))
                .await?;
        }
        let written = s3.send_request(Method::PUT, contents::target("new"), HeaderMap::new(), "");
        let error = written.await.err().context("the store accepts a write")?;
        ensure!(error.to_string().contains("accepts no changes"), "{error}");
        Ok(())
    });
}

/// Returns `count` running servers of a release, with three disks in all, and the objects 0 to 9.
async fn store_of(release: Release, count: usize) -> Result<Servers> {
    let mut servers = Servers::new(count, 3 / count)?;
    start_with(&mut servers, release.binary()?).await?;
    put(&servers[0], 0..10).await?;
    servers.until_safe().await?;
    Ok(servers)
}

/// Starts stopped servers with a binary, and waits until they are ready.
async fn start_with(machines: &mut [Machine], binary: std::path::PathBuf) -> Result<()> {
    for machine in machines.iter_mut() {
        machine.binary.clone_from(&binary);
        machine.spawn()?;
    }
    for machine in machines {
        machine.until_ready().await?;
    }
    Ok(())
}

async fn expect_refusal(machine: &mut Machine) -> Result<()> {
    let before = files(&machine.dir)?;
    let output = machine.refused_start().await?;
    ensure!(output.contains(UPGRADE_RULE), "{output}");
    ensure!(files(&machine.dir)? == before, "files have changed");
    Ok(())
}
