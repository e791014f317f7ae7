//! A rolling upgrade from the last release, with elections, transfers of the leadership and Raft
//! snapshots in both directions.

use std::cell::Cell;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use futures_util::future::try_join_all;
use harness::report::number;
use harness::{Machine, Servers, Stopwatch, scenario};

use super::contents::{check, lose_data_dirs, put, recover};
use super::upgrade::{read, work};
use crate::releases::LAST_RELEASE;
use crate::s3_load::retry::Gateways;

/// A command that needs the level of the last release. An upgrade must not take a feature away, so
/// every server of a mixed cluster must accept it. No rule uses the target that it adds, so that
/// target need not exist.
#[rustfmt::skip]
const RELEASED_FEATURE: &[&str] = &[
    "target", "add", "orders", "kafka://127.0.0.1:1/uploads",
];

/// Restarts in which a server must get the leadership, or a snapshot. Both depend on chance.
const ATTEMPTS: usize = 20;

#[test]
#[ignore = "soak test"]
fn old_and_new_servers_exchange_leadership_and_snapshots_soak() {
    scenario::run(&[LAST_RELEASE.need()], roll());
}

/// Upgrades three servers while clients write and read, and then recovers them from their disks.
async fn roll() -> Result<()> {
    let old = LAST_RELEASE.binary()?;
    let mut servers = Servers::new(3, 1)?;
    for machine in servers.iter_mut() {
        machine.binary.clone_from(&old);
    }
    // With any other value, a new leader would keep its log for the stopped server.
    servers.set("KVFS_LOG_KEEP", "0s");
    servers.set("KVFS_LOG", "info,access=warn");
    servers.start().await?;
    put(&servers[0], 0..5).await?;
    servers.until_safe().await?;

    let members = member_ids(&servers).await?;
    let gateways = Gateways::connect(servers.s3_clients()).await?;
    let is_over = Cell::new(false);
    let mut roll = Roll {
        servers,
        gateways: &gateways,
    };
    let steps = async {
        roll.run().await?;
        is_over.set(true);
        Ok(())
    };
    let load = try_join_all((0..2).map(|writer| work(&gateways, writer, &is_over)));
    let ((), written) = tokio::try_join!(steps, load)?;

    let written = written.concat();
    number("objects written meanwhile", written.len());
    number("attempts that were repeated", gateways.retries());
    for key in &written {
        read(&gateways, key).await?;
    }
    let mut servers = roll.servers;
    servers.until_safe().await?;
    check(&servers[0], 0..5).await?;
    // A member that distrusts its log joins again under a new id, which clients would not notice.
    let now = member_ids(&servers).await?;
    ensure!(now == members, "the members {members:?} are now {now:?}");

    // Both versions have written the metadata backups that this recovery finds on the disks.
    servers.stop().await?;
    lose_data_dirs(&mut servers).await?;
    recover(&servers[0], &[]).await?;
    servers.start().await?;
    for key in &written {
        read(&gateways, key).await?;
    }
    check(&servers[0], 0..5).await
}

/// Returns the ids of the members of the Raft group.
async fn member_ids(servers: &Servers) -> Result<Vec<u64>> {
    let leader = servers.until_led().await?;
    let members = servers[leader].admin()?.coordinators().await?;
    Ok(members.iter().map(|member| member.node).collect())
}

/// The way in which a server ends.
#[derive(Clone, Copy, Debug)]
enum Exit {
    /// The server gets SIGTERM. A leader then hands over to a follower of its choice.
    Stop,
    /// The server is killed. If it has led, the others time out and hold an election.
    Crash,
}

struct Roll<'a> {
    servers: Servers,
    gateways: &'a Gateways,
}

impl Roll<'_> {
    async fn run(&mut self) -> Result<()> {
        let new = (self.servers.until_led().await? + 2) % 3;
        let old = [(new + 1) % 3, (new + 2) % 3];
        self.servers[new].binary = harness::binary()?;
        self.force_snapshot(new).await.context("from old to new")?;
        self.check_released_feature().await?;

        self.make_leader(new, Exit::Stop).await?;
        self.force_snapshot(old[0])
            .await
            .context("from new to old")?;
        self.restart_leader(Exit::Stop).await?;

        self.make_leader(new, Exit::Crash)
            .await
            .context("a new leader of old followers")?;
        self.check_released_feature().await?;

        self.upgrade(old[0]).await?;
        self.make_leader(old[1], Exit::Crash)
            .await
            .context("an old leader of new followers")?;
        self.check_released_feature().await?;

        self.upgrade(old[1]).await?;
        self.check_released_feature().await
    }

    async fn check_released_feature(&self) -> Result<()> {
        for machine in self.servers.iter() {
            machine
                .eventually("the feature is accepted", || machine.kvfs(RELEASED_FEATURE))
                .await?;
        }
        Ok(())
    }

    /// Stops a follower until the leader has purged the entries that it needs.
    async fn force_snapshot(&mut self, nth: usize) -> Result<()> {
        let installed = |machine: &Machine| -> Result<usize> {
            let log = std::fs::read_to_string(machine.dir.with_extension("log"))?;
            Ok(log.matches("snapshot installed").count())
        };
        let before = installed(&self.servers[nth])?;
        for _ in 0..ATTEMPTS {
            self.end(nth, Exit::Stop).await?;
            // waits: for a few checkpoints. If they have purged too little, the loop repeats it.
            tokio::time::sleep(Duration::from_secs(12)).await;
            self.start(nth).await?;
            if installed(&self.servers[nth])? > before {
                return Ok(());
            }
        }
        bail!("{} has got no snapshot", self.servers[nth].name())
    }

    async fn make_leader(&mut self, nth: usize, exit: Exit) -> Result<()> {
        for _ in 0..ATTEMPTS {
            if self.restart_leader(exit).await? == nth {
                return Ok(());
            }
        }
        bail!("{} has not become the leader", self.servers[nth].name())
    }

    /// Restarts the leader, and returns its successor.
    async fn restart_leader(&mut self, exit: Exit) -> Result<usize> {
        let leader = self.servers.until_led().await?;
        let begun = Stopwatch::start();
        self.end(leader, exit).await?;
        let has_changed = || async {
            let next = self.servers.until_led().await?;
            ensure!(next != leader, "the stopped server counts as the leader");
            Ok(next)
        };
        let next = harness::eventually("another server leads", has_changed).await?;

        let new = harness::binary()?;
        let age = |nth: usize| {
            if self.servers[nth].binary == new {
                "new"
            } else {
                "old"
            }
        };
        let what = format!("{exit:?} of the leader, {} to {}", age(leader), age(next));
        number(&what, format!("{:.0?}", begun.elapsed()));
        self.start(leader).await?;
        Ok(next)
    }

    async fn upgrade(&mut self, nth: usize) -> Result<()> {
        self.end(nth, Exit::Stop).await?;
        self.servers[nth].binary = harness::binary()?;
        self.start(nth).await
    }

    /// Starts a server, and adds it to the load balancer when it is ready.
    async fn start(&mut self, nth: usize) -> Result<()> {
        self.servers[nth].start().await?;
        self.gateways.replace(self.servers.s3_clients());
        Ok(())
    }

    /// Takes a server out of the load balancer, and ends it.
    async fn end(&mut self, nth: usize, exit: Exit) -> Result<()> {
        let mut others = self.servers.s3_clients();
        others.remove(nth);
        self.gateways.replace(others);
        match exit {
            Exit::Stop => self.servers[nth].stop().await?,
            Exit::Crash => self.servers[nth].kill(),
        }
        Ok(())
    }
}
