//! `kill -9` of three servers under S3 writers, again and again: of all at once, of the leader, or
//! of a majority. No acknowledged version may be lost, and no deleted one may return.

use anyhow::{Context, Result};
use harness::report::number;
use harness::{Scale, Servers, scenario};
use testkit::entropy::{first_seed, split_mix};

use crate::s3_load::S3Load;

const WRITERS: u64 = 8;

/// The numbers of killed servers, in turn. The leader is always among them.
const VICTIMS: [usize; 4] = [3, 1, 3, 2];

#[test]
fn acknowledged_writes_survive_sigkill() {
    scenario::run(&[], run(Scale::Test));
}

#[test]
#[ignore = "soak test"]
fn acknowledged_writes_survive_sigkill_soak() {
    scenario::run(&[], run(Scale::Soak));
}

async fn run(scale: Scale) -> Result<()> {
    let kills = if scale.is_small() { VICTIMS.len() } else { 100 };
    let mut random = first_seed();
    let mut servers = Servers::three().await?;
    let mut load = S3Load::start(servers.s3_clients(), WRITERS).await?;
    // From the first restart on, kills also hit the garbage collector. By default, it waits for
    // longer than the test runs.
    servers.set("KVFS_GC_DELAY", "1s");
    servers.set("KVFS_GC_INTERVAL", "500ms");
    for (round, victims) in (1..=kills).zip(VICTIMS.into_iter().cycle()) {
        let operations = 10 + split_mix(&mut random) % 60;
        let crashed = crash(&mut servers, &mut load, operations, victims).await;
        crashed.with_context(|| format!("kill {round}, of {victims} servers"))?;
    }
    number("kills", kills);
    load.check().await?;
    servers.until_safe().await
}

async fn crash(
    servers: &mut Servers,
    load: &mut S3Load,
    operations: u64,
    victims: usize,
) -> Result<()> {
    let leader = load.throttled(servers.until_led()).await?;
    load.go_on(operations).await?;
    for nth in 0..victims {
        servers[(leader + nth) % 3].kill();
    }
    if victims == 1 {
        load.go_on(20).await.context("without the leader")?;
    }
    load.throttled(servers.start()).await
}
