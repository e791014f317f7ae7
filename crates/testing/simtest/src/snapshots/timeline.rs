//! The events of a run, from the start of the store until the victim is set back.

use std::collections::BTreeMap;
use std::time::Duration;

use consensus::snapshot::state_hash;
use sim::agreement::Expected;
use sim::configs::SERVER_DIR;
use sim::process_id::ProcessId::Server;
use sim::random::Random;
use simio::sim_disk::SimDisk;
use tokio::time::timeout;

use super::clients::{ATTEMPTS, Ledger};
use super::{Accident, Plan, Run, Snapshot, seconds};
use crate::notes::Notes;
use crate::site::{Machine, Shape, Site};

/// Everything but the victim, at the moment of the regression.
pub(super) struct Others {
    images: BTreeMap<usize, SimDisk>,
    running: Vec<usize>,
    machines: BTreeMap<usize, Machine>,
    absent: Option<usize>,
    ledger: Ledger,
    wall_ms: u64,
}

impl<'a> Run<'a> {
    /// Starts a store, and runs it until the moment of the snapshot.
    pub(super) async fn prepare(
        seed: u64,
        plan: Plan,
        notes: &'a mut Notes,
    ) -> Result<Self, String> {
        let disks: &[usize] = match plan.accident {
            // One server must have enough disks to accept puts without the other.
            Accident::RepeatedTerm { servers: 2 } => &[2, 2],
            accident => &[1, 1, 1][..accident.servers()],
        };
        let site = Site::start_with(seed, Shape::of(disks), |options| {
            options.log_keep_entries = plan.kept_entries();
        });
        let mut run = Self {
            site: site.await?,
            plan,
            notes,
            victim: 0,
            absent: None,
            ledger: Ledger::default(),
            broken: BTreeMap::new(),
            roles: BTreeMap::new(),
        };
        run.put(0, 3).await?;
        // The random part moves the snapshot relative to the periodic work of the servers.
        let offset = Duration::from_millis(Random::new(seed).below(4000));
        run.pass(seconds(3) + offset).await;

        run.victim = run.until_led().await?;
        match plan.accident {
            Accident::Follower => run.victim = run.others()[0],
            Accident::LeaderWithoutThird | Accident::LaggingMajority => run.stop_third().await?,
            Accident::RepeatedTerm { servers: 3 } => run.give_victim_the_longest_log().await?,
            _ => {}
        }
        run.note(format!("a snapshot of {} is taken", Server(run.victim)));
        Ok(run)
    }

    /// Returns values that differ unless two runs have brought the victim to the same state.
    pub(super) fn victim_state(&self) -> Result<(Duration, u64, [u8; 32]), String> {
        let group = self.group(self.victim).ok_or("the victim does not run")?;
        let tables = group.stale_read().map_err(|error| error.to_string())?;
        let hash = state_hash(&tables).map_err(|error| error.to_string())?;
        let now = self.site.cluster.clock().monotonic();
        Ok((now, group.status().last_log, hash))
    }

    /// Lets the store acknowledge changes that the snapshot lacks, and then kills the victim.
    pub(super) async fn continue_after_snapshot(&mut self) -> Result<(), String> {
        let accident = self.plan.accident;
        match accident {
            Accident::RepeatedTerm { servers: 3 } => self.elect_victim().await?,
            // After the regression, the start of the only voter begins this term again.
            Accident::RepeatedTerm { .. } if self.plan.snapshot != Snapshot::Memory => {
                self.restart_leader().await?;
            }
            Accident::BeforeGrowth { .. } | Accident::Removed { .. } => {
                self.put(self.victim, 2).await?;
                self.grow().await?;
            }
            _ => {}
        }
        let other = self.others()[0];
        self.put(other, 6).await?;
        self.delete_first(other).await?;
        match accident {
            Accident::Removed { .. } => self.remove(self.victim).await?,
            Accident::BeforeShrinking => self.remove(self.others()[1]).await?,
            _ => {}
        }
        self.pass(seconds(self.plan.age_seconds)).await;
        self.put(other, 2).await?;

        if accident.has_two_histories() {
            // The pause lets the other server apply the last put.
            self.pass(seconds(1)).await;
            self.site.cluster.kill(Server(other));
            self.absent = Some(other);
        } else if self.plan.has_election {
            self.restart_leader().await?;
            if self.plan.leads_again {
                self.hand_over_to_victim().await?;
            } else if accident.has_sole_voter() {
                // A sole voter begins a term at its start, so it would catch up with one election.
                self.restart_leader().await?;
            }
            self.put(other, 1).await?;
        }
        self.site.cluster.kill(Server(self.victim));
        self.note(format!("{} is killed", Server(self.victim)));
        if self.plan.downtime_seconds > 0 {
            self.pass(seconds(self.plan.downtime_seconds)).await;
            if self.others().iter().any(|server| self.site.leads(*server)) {
                self.put(other, 2).await?;
            }
        }
        Ok(())
    }

    /// Sets the victim back to an image of its disks, and starts it.
    pub(super) fn restore_disks(&mut self, image: &SimDisk) {
        image.crash();
        image.restart();
        if self.plan.snapshot == Snapshot::DataDirectory {
            self.site.set_back(self.victim, SERVER_DIR.as_ref(), image);
        } else {
            self.site.restore(self.victim, image);
        }
        self.begin_rollback();
        self.site.switch_on(self.victim);
    }

    /// Ends the first run of a snapshot with memory.
    pub(super) fn into_others(self) -> Others {
        let servers = (0..3).filter(|server| *server != self.victim);
        Others {
            images: servers
                .map(|server| (server, self.site.files(server).image()))
                .collect(),
            running: self.others(),
            machines: self.site.machines.clone(),
            absent: self.absent,
            wall_ms: self.site.cluster.clock().wall_ms(),
            ledger: self.ledger,
        }
    }

    /// Lets the victim continue, and replaces all other servers by their later states.
    pub(super) fn resume_among(&mut self, others: Others) {
        let cluster = self.site.cluster.clone();
        self.site.machines = others.machines;
        (self.absent, self.ledger) = (others.absent, others.ledger);
        // The other servers must not generate the ids of the first run again.
        cluster.reseed_entropy(others.wall_ms);
        for (server, image) in &others.images {
            cluster.kill(Server(*server));
            self.site.files(*server).restore(image);
            cluster.set_clock(Server(*server), others.wall_ms);
        }
        if !self.plan.keeps_clock {
            cluster.set_skew_ms((others.wall_ms - cluster.clock().wall_ms()) as i64);
        }
        self.begin_rollback();
        for server in others.running {
            self.site.switch_on(server);
        }

        // A leader appends entries as long as its lease lasts, for example to renew the leases of
        // the gateways. Here it always does, so that the accident does not depend on chance.
        if let Some(group) = self.group(self.victim) {
            tokio::spawn(async move { timeout(seconds(1), group.propose(Vec::new())).await });
        }
    }

    /// Restarts the leader, and waits until there is one again.
    pub(super) async fn restart_leader(&mut self) -> Result<(), String> {
        let leader = self.until_led().await?;
        self.note(format!("the leader {} restarts", Server(leader)));
        self.site.restart(leader).await;
        self.pass(seconds(2)).await;
        self.until_led().await.map(drop)
    }

    pub(super) async fn until_led(&mut self) -> Result<usize, String> {
        for _ in 0..2 * ATTEMPTS {
            if let Some(leader) = self.leader() {
                return Ok(leader);
            }
            self.pass(seconds(1)).await;
        }
        Err("the store has no single leader".into())
    }

    /// Lets the victim lead, if it is still a member.
    async fn hand_over_to_victim(&mut self) -> Result<(), String> {
        let leader = self.until_led().await?;
        if let Some((leader, victim)) = self.group(leader).zip(self.group(self.victim)) {
            leader.hand_over_to(victim.node()).await;
            self.pass(seconds(1)).await;
        }
        Ok(())
    }

    fn begin_rollback(&mut self) {
        self.site.cluster.agreement().expect(Expected::Rollback);
        self.notes.counts.faults += 1;
        self.note(format!("{} is set back", Server(self.victim)));
        if self.plan.link_delay_seconds > 0 || self.plan.restarts {
            self.site.isolate(self.victim);
        }
    }

    /// Kills a follower, and lets it fall behind.
    async fn stop_third(&mut self) -> Result<(), String> {
        let third = self.others()[1];
        self.site.cluster.kill(Server(third));
        self.absent = Some(third);
        self.note(format!("{} is killed", Server(third)));
        self.put(self.victim, 2).await
    }

    /// Kills all servers in such a way that the victim wins an election with either of the others.
    async fn give_victim_the_longest_log(&mut self) -> Result<(), String> {
        self.stop_third().await?;
        self.site.cluster.kill(Server(self.others()[0]));
        let group = self.group(self.victim).ok_or("the victim does not run")?;
        // The entry stays in the log, although no majority can commit it.
        timeout(seconds(1), group.propose(Vec::new())).await.ok();
        self.site.cluster.kill(Server(self.victim));
        Ok(())
    }

    /// Starts all servers but the absent one, and waits until the victim leads them.
    async fn elect_victim(&mut self) -> Result<(), String> {
        for server in (0..3).filter(|server| Some(*server) != self.absent) {
            self.site.switch_on(server);
        }
        let is_elected = self.until_led().await? == self.victim;
        Ok(is_elected.then_some(()).ok_or("the victim does not lead")?)
    }

    /// Adds servers until there are three, which all vote.
    async fn grow(&mut self) -> Result<(), String> {
        for server in self.site.machines.len()..3 {
            self.site.machines.insert(server, Machine::new(1, None));
        }
        self.site.switch_all_on();
        for client in &self.site.clients[..3] {
            client.until_serving().await?;
        }
        self.until_voters(3).await
    }

    /// Removes one of three servers from the store, and switches it off.
    async fn remove(&mut self, server: usize) -> Result<(), String> {
        let line = format!("kvfs cluster remove {}", Server(server));
        let output = self.site.run((server + 1) % 3, &line).await;
        if output.code != 0 {
            return Err(format!("`{line}` has failed: {}", output.error));
        }
        self.site.cluster.kill(Server(server));
        self.note(format!("{} is removed", Server(server)));
        self.until_voters(1).await
    }

    async fn until_voters(&mut self, count: usize) -> Result<(), String> {
        for _ in 0..6 * ATTEMPTS {
            let leader = self.leader().and_then(|leader| self.group(leader));
            let members = leader.map(|group| group.members()).unwrap_or_default();
            if members.iter().filter(|member| member.voter).count() == count {
                return Ok(());
            }
            self.pass(seconds(1)).await;
        }
        Err(format!("the store does not get {count} voters"))
    }
}
