//! Puts to three servers with many disks: during a pause, a stop and an overload.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use admin_api::endpoints::{STATUS, STORE_REDUNDANCY};
use anyhow::{Result, ensure};
use bootstrap::RealDisk;
use client::S3;
use domain::view::Health;
use domain::{ChunkId, Scheme};
use futures_util::future::{join_all, try_join_all};
use harness::report::{at_most, goal, number, within};
use harness::{Scale, Servers, Stopwatch, scenario};
use http::{HeaderMap, Method};
use rustix::process::Signal;
use tokio::time::{sleep, timeout};

use super::contents::{put, target};
use crate::support::{chunks, noise};

const SMALL_BYTES: usize = 4096;
const SECOND: Duration = Duration::from_secs(1);

#[test]
fn pause_of_a_follower_adds_at_most_two_copies() {
    scenario::run(&[], pause());
}

#[test]
fn clean_stop_delays_no_put() {
    scenario::run(&[], stops(Scale::Test));
}

#[test]
#[ignore = "soak test"]
fn clean_stop_delays_no_put_timed_soak() {
    scenario::run(&[], stops(Scale::Soak));
}

#[test]
#[ignore = "soak test"]
fn sixty_disks_keep_a_third_of_the_rate_timed_soak() {
    scenario::run(&[], async {
        let few = count_puts(2).await?;
        let many = count_puts(60).await?;
        let ratio = many as f64 / few.max(1) as f64;
        goal(
            "3 × 60 against 3 × 2",
            format!("{ratio:.2}"),
            "at least a third",
            3 * many >= few,
        );
        ensure!(few > 0 && many > 0, "no put has succeeded");
        Ok(())
    });
}

async fn pause() -> Result<()> {
    const OBJECTS: u64 = 16;
    let mut servers = start(8).await?;
    let leader = servers.until_led().await?;
    let follower = &servers[(leader + 1) % 3];
    let report = servers[leader].admin()?.fetch(&STORE_REDUNDANCY).await?;
    let scheme: Scheme = report.ec.unwrap_or_default().parse()?;

    let s3 = servers[leader].s3();
    follower.running()?.signal(Signal::STOP)?;
    let resume = async {
        // waits: the length of the fault
        sleep(4 * SECOND).await;
        // Surplus copies may be deleted soon after the pause.
        let files = list_files(&servers);
        follower.running()?.signal(Signal::CONT)?;
        files
    };
    let puts = (0..OBJECTS).map(|seed| put_noise(&s3, seed, SMALL_BYTES));
    let (_, mut files) = tokio::try_join!(try_join_all(puts), resume)?;
    // Meanwhile the follower stores the chunks that have waited in its sockets.
    put(follower, 1..2).await?;
    servers.kill();

    files.extend(list_files(&servers)?);
    let ids = (0..OBJECTS).map(|seed| ChunkId::of(&noise(SMALL_BYTES, seed)));
    let counts = ids.map(|id| files.iter().filter(|(_, found)| *found == id).count());
    at_most(
        "a small object has",
        counts.max().unwrap_or(0),
        usize::from(scheme.small_copies()) + 2,
        "copies",
    )
}

/// Returns the chunks of all disks, each with the index of its disk.
fn list_files(servers: &Servers) -> Result<BTreeSet<(usize, ChunkId)>> {
    let mut directories = Vec::new();
    for disk in servers.iter().flat_map(|machine| &machine.disks) {
        directories.push(dn::directory::open(Arc::new(RealDisk), &disk.join("kvfs"))?);
    }
    Ok(chunks(&directories).into_iter().collect())
}

async fn stops(scale: Scale) -> Result<()> {
    let mut servers = start(8).await?;
    let mut seed = 0;
    for _ in 0..if scale.is_small() { 1 } else { 5 } {
        servers.start().await?;
        let leader = servers.until_led().await?;
        let s3 = servers[(leader + 2) % 3].s3();
        let mut longest = Duration::ZERO;
        let puts = async {
            // Keep sending puts for as long as the probes would need to notice the stop.
            let begun = Stopwatch::start();
            while !begun.has_lasted(6 * SECOND) {
                seed += 1;
                let length = if seed % 20 == 0 {
                    1100 << 10
                } else {
                    SMALL_BYTES
                };
                let sent = Stopwatch::start();
                put_noise(&s3, seed, length).await?;
                longest = longest.max(sent.elapsed());
            }
            Ok(())
        };
        tokio::try_join!(servers[(leader + 1) % 3].stop(), puts)?;
        within("the longest put", longest, SECOND);
    }
    Ok(())
}

/// Returns the number of small puts that 128 clients complete in 15 s.
async fn count_puts(disks: usize) -> Result<u64> {
    let servers = start(disks).await?;
    let admin = servers[0].admin()?;
    let term = || async { Ok(admin.fetch(&STATUS).await?.consensus.term) };
    let before = servers[0].eventually("a server leads", term).await?;

    let clients = servers.s3_clients();
    let writers = (0..128)
        .zip(clients.iter().cycle())
        .map(|(first, s3)| async move {
            let mut done = 0;
            let puts = async {
                for seed in (first..u64::MAX).step_by(128) {
                    done += u64::from(put_noise(s3, seed, SMALL_BYTES).await.is_ok());
                }
            };
            // Only the timeout ends the puts.
            timeout(15 * SECOND, puts).await.ok();
            done
        });
    let done = join_all(writers).await.into_iter().sum();
    number(&format!("puts on 3 × {disks}"), done);

    let elections = servers[0].eventually("a server leads", term).await? - before;
    goal("elections", elections, 0, elections == 0);
    Ok(done)
}

async fn start(disks: usize) -> Result<Servers> {
    let mut servers = Servers::new(3, disks)?;
    servers.set("KVFS_LOG", "info,access=error");
    servers.spawn()?;
    let all_up = || async {
        // waits: the status of many disks would take much of the processor
        sleep(SECOND).await;
        let nodes = servers[0].admin()?.fetch(&STATUS).await?.nodes;
        let up = nodes
            .iter()
            .filter(|node| node.health == Health::Up)
            .count();
        ensure!(up == 3 * disks, "{up} disks are up");
        Ok(())
    };
    // The disks are registered one after the other.
    harness::eventually_within(5 * harness::DEADLINE, "all disks are up", all_up).await?;
    servers.start().await?;
    put(&servers[0], 0..1).await?;
    Ok(servers)
}

async fn put_noise(s3: &S3, seed: u64, length: usize) -> Result<()> {
    let key = format!("noise-{seed}");
    s3.send_request(
        Method::PUT,
        target(&key),
        HeaderMap::new(),
        noise(length, seed),
    )
    .await?;
    Ok(())
}
