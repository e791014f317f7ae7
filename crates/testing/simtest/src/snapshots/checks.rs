//! The events of a run after the regression, and the checks of the promises.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use admin_api::status::ClusterStatus;
use admin_api::status::data_health::HealthCode;
use admin_api::status::warning::WarningCode;
use consensus::LOST_CHANGES_FILE;
use consensus::snapshot::{Reader, state_hash};
use platform::Disk;
use sim::process_id::ProcessId::Server;
use simio::sim_disk::SimDisk;
use tokio::time::Instant;

use super::clients::{ATTEMPTS, Object};
use super::{Accident, Promise, Run, Snapshot, seconds};

/// Time in which a sole voter must have heard from the others, once it can reach them.
const NOTICE_WITHIN: Duration = seconds(5);

/// Maximum time for which clients use the victim before its link comes up.
const USE_ALONE_FOR: Duration = seconds(8);

/// Minimum time for which the clients watch the store after all servers have met.
const WATCH_FOR: Duration = seconds(12);

/// Time in which the victim must rejoin, and in which the store must become safe.
const HEAL_WITHIN: Duration = seconds(60);

/// The regression counter of a disk advances every ten seconds, so it reveals a snapshot of this
/// age.
const NOTICED_AGE_SECONDS: u64 = 25;

/// The number of objects that a frequent read covers. They include the first ones after the
/// snapshot, whose log ids the victim may have used again.
const SAMPLE: usize = 8;

impl Run<'_> {
    /// Checks an accident in which a server with all acknowledged changes runs all the time.
    pub(super) async fn check_one_history(&mut self) -> Result<(), String> {
        let accident = self.plan.accident;
        let is_removed = matches!(accident, Accident::Removed { .. });
        self.stay_unreachable().await;
        if self.must_have_written_alone() && self.ledger.alone.is_empty() {
            return Err("the victim has acknowledged no write, so it has nothing to save".into());
        }
        if accident.has_sole_voter() {
            self.write_through_others().await;
            self.pass(NOTICE_WITHIN).await;
        }
        if let Some(absent) = self.absent {
            self.watch(false).await;
            self.note(format!("{} returns", Server(absent)));
            self.site.switch_on(absent);
        }

        // If the only voter of two servers was set back, the store may have to wait for a recovery.
        let must_work = accident != Accident::BeforeShrinking;
        self.watch(must_work).await;
        if must_work && !is_removed {
            self.until_rejoined().await;
        }
        for server in self.others() {
            self.read_all(server, must_work).await;
        }
        if self.is_victim_judged() {
            self.read_all(self.victim, must_work && !is_removed).await;
        } else {
            // Two sole voters cannot tell which of them is the snapshot.
            self.site.cluster.kill(Server(self.victim));
        }

        self.check_withdrawals();
        self.check_entries(!accident.has_sole_voter());
        if !must_work {
            return Ok(());
        }
        let status = self.status().await?;
        if let Some(why) = &status.outdated {
            let how = format!("the metadata is marked as outdated: {why}");
            self.report(Promise::HealthyWrite, how);
        }
        if is_removed {
            self.check_tables(self.others()).await;
        } else if !self.broken.contains_key(&Promise::Rejoins) {
            self.check_tables(self.site.running()).await;
            self.check_saved(&self.ledger.alone.clone());
            self.check_status(&status);
            self.replace_disks().await?;
            self.check_withdrawals();
        }
        Ok(())
    }

    /// Checks an accident in which the victim continues while the server that knows better is off.
    pub(super) async fn check_two_histories(&mut self) -> Result<(), String> {
        let absent = self.absent.ok_or("no server is off")?;
        for server in self.site.machines.keys() {
            if *server != absent && !self.site.runs(*server) {
                self.site.switch_on(*server);
            }
        }
        self.stay_unreachable().await;
        // The ids alone would reveal a second history that is shorter than the first.
        let count = if self.plan.writes_alone { 60 } else { 5 };
        self.put(self.victim, count).await?;
        if self.plan.has_election {
            self.restart_leader().await?;
        }
        self.note(format!("{} returns", Server(absent)));
        self.site.switch_on(absent);

        let end = Instant::now() + WATCH_FOR;
        while Instant::now() < end {
            self.pass(seconds(1)).await;
            self.compare_with_leader().await;
        }
        let leader = self.until_led().await?;
        let listed = self.list(leader).await.ok_or("the leader lists nothing")?;
        self.check_entries(false);
        self.check_tables(self.participants().into_keys().collect())
            .await;
        // A member whose position the leader has purged gets a snapshot, and can compare nothing.
        if !self.plan.purges {
            let objects = self.ledger.exists.iter();
            let lost = objects.filter(|(object, exists)| **exists && !listed.contains(object));
            self.check_saved(&lost.map(|(object, _)| *object).collect());
        }
        Ok(())
    }

    /// Lets clients use the victim until its link comes up.
    async fn stay_unreachable(&mut self) {
        let (victim, accident) = (self.victim, self.plan.accident);
        let link_up = Instant::now() + seconds(self.plan.link_delay_seconds);
        let end_of_use = link_up.min(Instant::now() + USE_ALONE_FOR);
        while Instant::now() < end_of_use {
            if self.plan.writes_alone
                && let Ok(object) = self.try_put(victim).await
                && accident.has_sole_voter()
                && !accident.has_two_histories()
            {
                self.note(format!("{} alone acknowledges {object}", Server(victim)));
                self.ledger.exists.remove(&object);
                self.ledger.alone.insert(object);
            }
            if !accident.has_sole_voter() {
                self.read(victim, SAMPLE).await.ok();
            }
            self.pass(seconds(1) / 2).await;
        }
        self.pass(link_up.saturating_duration_since(Instant::now()))
            .await;
        if self.plan.restarts {
            self.note(format!("{} restarts", Server(victim)));
            self.site.cluster.kill(Server(victim));
            self.site.switch_on(victim);
            self.pass(seconds(3)).await;
        }
        self.note(format!("{} can reach the others", Server(victim)));
        self.site.cluster.network().mend();
    }

    /// Returns whether a single server had time to accept puts, and no way to notice its
    /// regression.
    fn must_have_written_alone(&self) -> bool {
        let plan = self.plan;
        plan.accident.servers() == 1
            && plan.snapshot != Snapshot::DataDirectory
            && plan.writes_alone
            && seconds(plan.link_delay_seconds) >= USE_ALONE_FOR
    }

    /// Returns `false` for a removed sole voter, which can remain a store of its own.
    fn is_victim_judged(&self) -> bool {
        self.plan.accident != Accident::Removed { servers: 1 }
    }

    async fn watch(&mut self, must_work: bool) {
        let end = Instant::now() + WATCH_FOR;
        while Instant::now() < end {
            self.use_store(must_work).await;
        }
    }

    /// Reads and writes through the victim and through another server, and then waits a second.
    async fn use_store(&mut self, must_work: bool) {
        if self.is_victim_judged() && self.read(self.victim, SAMPLE).await.is_ok() {
            self.try_put(self.victim).await.ok();
        }
        if must_work {
            self.write_through_others().await;
        }
        for server in self.others() {
            self.read(server, 1).await.ok();
        }
        self.pass(seconds(1)).await;
    }

    async fn write_through_others(&mut self) {
        // One of two consecutive objects has content, and needs the data disks.
        if !self.broken.contains_key(&Promise::HealthyWrite)
            && let Some(&server) = self.others().first()
            && let Err(how) = self.put(server, 2).await
        {
            self.report(Promise::HealthyWrite, how);
        }
    }

    async fn until_rejoined(&mut self) {
        let deadline = Instant::now() + HEAL_WITHIN;
        while !self.has_rejoined() {
            if Instant::now() > deadline {
                let how = format!("the store has no three voters: {:#?}", self.roles.values());
                return self.report(Promise::Rejoins, how);
            }
            self.use_store(true).await;
        }
    }

    /// Returns whether all three servers take part, and are the voters of one leader.
    fn has_rejoined(&self) -> bool {
        let Some(leader) = self.leader().and_then(|leader| self.group(leader)) else {
            return false;
        };
        let voters = leader.members().into_iter().filter(|member| member.voter);
        let voters = BTreeSet::from_iter(voters.map(|member| member.node));
        let participants = self.participants().into_values();
        let following =
            participants.filter(|group| group.leadership().leader == leader.leadership().leader);
        voters.len() == 3 && voters == following.map(|group| group.node()).collect()
    }

    async fn read_all(&mut self, server: usize, must_work: bool) {
        for attempt in 1..=ATTEMPTS {
            match self.read(server, usize::MAX).await {
                Err(_) if must_work && attempt < ATTEMPTS => self.pass(seconds(1)).await,
                Err(error) if must_work => {
                    self.report(Promise::RightResponses, format!("reads fail: {error}"));
                }
                _ => return,
            }
        }
    }

    /// Compares the listing of each server, and some of its objects, with the leader's listing.
    async fn compare_with_leader(&mut self) {
        let Some(leader) = self.leader() else { return };
        let Some(listed) = self.list(leader).await else {
            return;
        };
        let objects = Vec::from_iter(self.ledger.exists.keys().copied());
        let sample = Vec::from_iter(objects.iter().step_by(objects.len().div_ceil(SAMPLE)));
        let mut differences = Vec::new();
        for server in self.site.running() {
            if let Some(own) = self.list(server).await {
                let differing = own.symmetric_difference(&listed);
                differences.extend(differing.map(|object| (server, *object)));
            }
            for object in &sample {
                match self.has(server, **object).await {
                    Ok(has) if has != listed.contains(*object) => {
                        differences.push((server, **object));
                    }
                    _ => {}
                }
            }
        }
        // A new leader may have the other history.
        if let Some((server, object)) = differences.first()
            && self.leader() == Some(leader)
        {
            let (server, leader) = (Server(*server), Server(leader));
            let how = format!("{server} and its leader {leader} disagree about {object}");
            self.report(Promise::FollowsLeader, how);
        }
    }

    fn check_withdrawals(&mut self) {
        for (who, why) in self.site.cluster.agreement().withdrawals() {
            if who != Server(self.victim) {
                self.report(Promise::HealthyStay, format!("{who} has withdrawn: {why}"));
            }
        }
    }

    /// Compares the entries of the members that take part. `is_strict` also includes the entries of
    /// members that have withdrawn or restarted since.
    fn check_entries(&mut self, is_strict: bool) {
        let agreement = self.site.cluster.agreement();
        let conflict = if is_strict {
            agreement.first_conflict()
        } else {
            agreement.current_conflict()
        };
        if let Some(how) = conflict {
            self.report(Promise::EqualMetadata, how);
        }
    }

    /// Waits until these servers have applied equally many entries, and compares their tables.
    async fn check_tables(&mut self, servers: Vec<usize>) {
        for _ in 0..200 {
            let groups = Vec::from_iter(servers.iter().filter_map(|server| self.group(*server)));
            let applied = BTreeSet::from_iter(groups.iter().map(|group| group.status().applied));
            if applied.len() == 1 {
                let tables = groups.iter().filter_map(|group| group.stale_read().ok());
                let hashes = BTreeSet::from_iter(tables.map(|tables| state_hash(&tables).ok()));
                if hashes.len() > 1 {
                    let how = format!("the tables differ after entry {applied:?}");
                    self.report(Promise::EqualMetadata, how);
                }
                return;
            }
            self.pass(Duration::from_millis(50)).await;
        }
        let how = "the members do not reach the same entry".into();
        self.report(Promise::EqualMetadata, how);
    }

    /// Checks that each of these objects is in a complete file with lost changes, on any server.
    fn check_saved(&mut self, objects: &BTreeSet<Object>) {
        let mut keys = String::new();
        for (files, path) in self.saved_files() {
            let bytes = platform::disk::read(files, &path).unwrap_or_default();
            keys += &keys_in_backup(&bytes).unwrap_or_default();
        }
        let mut objects = objects.iter();
        if let Some(object) = objects.find(|object| !keys.contains(&object.to_string())) {
            let how = format!("the leader lacks {object}, and no server has saved it");
            self.report(Promise::SavesChanges, how);
        }
    }

    /// Returns whether the regression counters of the victim's disks must reveal the snapshot.
    fn are_disks_noticeably_old(&self) -> bool {
        self.plan.snapshot != Snapshot::DataDirectory
            && self.plan.age_seconds >= NOTICED_AGE_SECONDS
    }

    fn check_status(&mut self, status: &ClusterStatus) {
        let victim = Server(self.victim);
        let warnings = status.warnings.iter();
        let warnings = warnings.filter(|warning| warning.code != WarningCode::ClockSkew);
        let mut texts = warnings.map(|warning| &warning.text).chain(&status.notes);
        // A member that merely lags catches up as after any outage, so nobody can notice that.
        let has_withdrawn = self
            .site
            .cluster
            .agreement()
            .withdrawals()
            .contains_key(&victim);
        if (has_withdrawn || self.are_disks_noticeably_old())
            && !texts.any(|text| text.contains(&victim.to_string()))
        {
            let how = format!("no warning or note names {victim}");
            self.report(Promise::StatusTells, how);
        }

        // To prove that it has no changes of its own, the victim needs its log since the
        // regression. If it has resumed from its memory, the leader needs those entries too.
        let has_proof = !self.plan.purges
            || self.plan.snapshot != Snapshot::Memory && self.plan.kept_entries() >= 40;
        let mut warnings = status.warnings.iter();
        if !self.plan.writes_alone
            && has_proof
            && let Some(warning) = warnings.find(|warning| warning.code == WarningCode::ChangesLost)
        {
            let how = format!("no change was lost, but the status says: {}", warning.text);
            self.report(Promise::Rejoins, how);
        }
    }

    /// Runs `kvfs cluster replace` if the status advises it, gives up the saved changes, and waits
    /// until the store is safe.
    async fn replace_disks(&mut self) -> Result<(), String> {
        let victim = Server(self.victim);
        let line = format!("kvfs cluster replace {victim}");
        let mut is_replaced = false;
        let deadline = Instant::now() + HEAL_WITHIN;
        while Instant::now() < deadline {
            let status = self.status().await?;
            let health = status.verdict.ok_or("the status has no verdict")?;
            // For a server with one disk, the status advises `kvfs disk replace`, which is equal.
            let steps = status.warnings.iter().flat_map(|warning| &warning.next);
            let mut commands = steps.flat_map(|step| &step.command);
            if commands.any(|command| command.contains(&format!(" replace {victim}"))) {
                is_replaced |= self.command(&line).await;
            }
            if !self.saved_files().is_empty() {
                self.note("the operator gives up the saved changes".into());
                for (files, path) in self.saved_files() {
                    files.remove(&path).map_err(|error| error.to_string())?;
                }
            } else if status.hold_deletes.is_some() {
                if let Some(command) = health.next.and_then(|step| step.command) {
                    is_replaced |= self.command(&command).await && command.contains(" replace ");
                }
            } else if health.code == HealthCode::Safe && status.nodes.iter().all(|node| !node.lost)
            {
                if !is_replaced && self.are_disks_noticeably_old() {
                    let how = format!("the status has not asked for `{line}`");
                    self.report(Promise::DisksAreReplaced, how);
                }
                self.read_all(self.victim, true).await;
                return Ok(());
            }
            self.pass(seconds(2)).await;
        }
        let status = self.site.run(self.others()[0], "kvfs status").await;
        let how = format!("the store does not become safe:\n{}", status.text);
        self.report(Promise::DisksAreReplaced, how);
        Ok(())
    }

    /// Runs a command on a server that was not set back, and returns whether it has succeeded.
    async fn command(&mut self, line: &str) -> bool {
        let output = self.site.run(self.others()[0], line).await;
        let (code, error) = (output.code, output.error);
        self.note(format!("$ {line}: exit code {code} {error}"));
        code == 0
    }

    /// Returns the files with lost changes, each with the disk of its machine.
    fn saved_files(&self) -> Vec<(&SimDisk, PathBuf)> {
        let disks = self.site.machines.keys().map(|nth| self.site.files(*nth));
        disks
            .flat_map(|disk| disk.files().into_iter().map(move |path| (disk, path)))
            .filter(|(_, path)| path.ends_with(LOST_CHANGES_FILE))
            .collect()
    }

    /// Returns the status on a server that was not set back.
    async fn status(&mut self) -> Result<ClusterStatus, String> {
        let mut problem = String::new();
        for _ in 0..ATTEMPTS {
            for server in self.others() {
                match self.site.status(server).await {
                    Ok(status) => return Ok(status),
                    Err(error) => problem = error,
                }
            }
            self.pass(seconds(1)).await;
        }
        Err(format!("there is no status: {problem}"))
    }
}

/// Returns the keys of all rows in a backup of the metadata, or `None` if it is not complete.
fn keys_in_backup(bytes: &[u8]) -> Option<String> {
    let (mut reader, mut keys) = (Reader::new(), String::new());
    let pushed = reader.push(bytes, &mut |block| {
        keys.extend(block.rows().map(|(key, _)| String::from_utf8_lossy(key)));
        Ok(())
    });
    pushed.ok()?;
    reader.finish().ok().map(|_| keys)
}
