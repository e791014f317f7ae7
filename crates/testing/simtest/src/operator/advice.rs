//! Follows the next step of `kvfs status`, until the store is as good as its hardware allows.
//!
//! The operator knows what has happened to the machines, and so can evaluate the conditions in a
//! step, such as "if the disk is new". Everything else comes from the output.

use std::collections::BTreeSet;
use std::time::Duration;

use admin_api::status::ClusterStatus;
use admin_api::status::data_health::HealthCode;
use admin_api::status::servers::{LocalStatus, ServerRole};
use admin_api::status::warning::{Step, Warning, WarningCode};
use server::Exit;
use server::config::Flaw;
use sim::process_id::ProcessId::Server;
use tokio::time::Instant;

use super::{Operator, pass};

/// Time in which the advice must lead to the best state.
const BEST_WITHIN: Duration = Duration::from_secs(200);

/// The time limit for a run with the injected bug that the Raft voters never change. Such a run
/// always waits until its limit, so a shorter one saves time. The test
/// `each_rack_may_fail_after_a_join_rack_by_rack` shows that this time suffices without the bug.
const VOTES_MOVE_WITHIN: Duration = Duration::from_secs(70);

impl Operator<'_> {
    /// Returns when the store is in its best state, and has all objects.
    pub(super) async fn follow_advice(&mut self) -> Result<(), String> {
        let limit = if self.shape.flaw == Some(Flaw::VotesStay) {
            VOTES_MOVE_WITHIN
        } else {
            BEST_WITHIN
        };
        let begun = Instant::now();
        while let Some(problem) = self.take_step().await? {
            if begun.elapsed() > limit {
                return Err(format!(
                    "the advice does not lead to the best state: {problem}"
                ));
            }
        }

        self.note("the store is in its best state".into());
        let nth = self.any_running()?;
        self.load.read_all(nth).await?;
        self.load.write_each_size(nth).await
    }

    /// Reads the status after a pause, and takes its next step. Returns the remaining problem, if
    /// any.
    pub(super) async fn take_step(&mut self) -> Result<Option<String>, String> {
        pass(2).await;
        for who in self.site.machines.keys().map(|nth| Server(*nth)) {
            // A server whose disk rejects writes may end with `Exit::Poisoned`. Any other exit that
            // the operator did not ask for is an error.
            let has_bad_disk = self
                .failed
                .as_ref()
                .is_some_and(|(nth, _)| Server(*nth) == who);
            if let Some(exit) = self
                .site
                .cluster
                .exit(who)
                .filter(|exit| *exit != Ok(Exit::Stopped))
                .filter(|exit| *exit != Ok(Exit::Poisoned) || !has_bad_disk)
            {
                return Err(format!("{who} has ended with the right settings: {exit:?}"));
            }
        }

        let Ok(nth) = self.any_running() else {
            self.start_the_living();
            return Ok(Some("no server runs".into()));
        };

        let output = self.site.run(nth, "kvfs status --json").await;
        if output.code != 0 {
            let step = output
                .json::<LocalStatus>()
                .ok()
                .and_then(|status| status.verdict?.next);
            if let Some(step) = step {
                self.without_leader(nth, &step).await?;
            }
            return Ok(Some(format!("{output:?}")));
        }

        let status: ClusterStatus = output.json()?;
        let step = status
            .verdict
            .as_ref()
            .and_then(|verdict| verdict.next.as_ref());
        let warning = status
            .warnings
            .iter()
            .find(|warning| warning.next.as_ref() == step);
        match (step, warning) {
            (Some(step), Some(warning)) => self.act(nth, warning, step).await?,
            (Some(step), None) => self.without_leader(nth, step).await?,
            (None, _) => {}
        }
        Ok(self.shortfall(&status))
    }

    /// Runs a command exactly as the store has printed it. Returns `false` if it says "try again".
    pub(super) async fn command(&mut self, nth: usize, line: &str) -> Result<bool, String> {
        self.note(format!("{}$ {line}", Server(nth)));
        let output = self.site.run(nth, line).await;
        match output.code {
            0 => Ok(true),
            5 => {
                self.note(output.error);
                Ok(false)
            }
            _ => Err(format!(
                "`{line}` has failed: {}{}",
                output.text, output.error
            )),
        }
    }

    async fn without_leader(&mut self, nth: usize, step: &Step) -> Result<(), String> {
        if !self.start_the_living()
            && self.needs_recovery
            && let Some(line) = &step.command
        {
            self.needs_recovery = !self.command(nth, line).await?;
        }
        Ok(())
    }

    async fn act(&mut self, nth: usize, warning: &Warning, step: &Step) -> Result<(), String> {
        let is_named = |nth: &usize| {
            warning
                .subject
                .split('.')
                .any(|word| word == Server(*nth).to_string())
        };
        let subject = self.site.machines.keys().copied().find(is_named);
        let command = step.command.as_deref();
        match (warning.code, subject) {
            (WarningCode::ServerConflict, _) => {
                self.clone.take().inspect(|nth| self.site.wipe(*nth));
                self.load.avoid(None);
            }
            (WarningCode::ServerDown, Some(down)) if self.dead.contains(&down) => {
                if let Some(line) = command {
                    while !self.command(nth, line).await? {
                        self.start_the_living();
                        pass(2).await;
                    }
                    self.site.machines.remove(&down);
                }
                self.dead.remove(&down);
            }
            (WarningCode::ServerDown, Some(down)) if !self.site.runs(down) => {
                self.note(format!("starts {}", Server(down)));
                self.site.switch_on(down);
            }
            (WarningCode::DiskUnused, Some(owner)) => match (self.unmounted.take(), command) {
                (Some(_), Some(_)) => {
                    return Err(format!("a disk is not mounted, but: {}", warning.text));
                }
                (Some((_, away)), None) => {
                    self.note(format!("mounts the disk of {}", Server(owner)));
                    self.site.bring_back(owner, &away);
                    self.site.files(owner).mount(&away.with_extension(""), None);
                    self.site.switch_on(owner);
                }
                // Before each loss, the store has said that the data would survive it. So never run
                // a command with `--force`, which could give up the last copy of a chunk.
                (None, Some(line)) if !line.contains("--force") => {
                    self.command(nth, line).await?;
                }
                (None, _) => {}
            },
            (WarningCode::DiskFailed, Some(_))
                if warning.text.contains("is missing") && self.failed.is_none() =>
            {
                if let Some(line) = command {
                    self.command(nth, line).await?;
                }
            }
            (WarningCode::DiskFailed, Some(_)) => self.retire_failed_disk(nth, command).await?,
            (WarningCode::BuiltInKey, _) => {
                let line = command.ok_or("the warning about the built-in key has no command")?;
                self.mend_built_in_key(nth, line).await?;
            }
            _ => {}
        }
        Ok(())
    }

    /// Removes the disk with the printed command, or mounts a new one.
    async fn retire_failed_disk(
        &mut self,
        nth: usize,
        command: Option<&str>,
    ) -> Result<(), String> {
        let Some((owner, path)) = self.failed.clone() else {
            return Ok(());
        };
        let removal = command.filter(|line| line.starts_with("kvfs disk remove"));
        if let Some(line) = removal.filter(|_| self.keeps_stripes(1) && self.random.chance(500)) {
            if !self.command(nth, line).await? {
                return Ok(());
            }
            self.disks_of(owner).retain(|disk| *disk != path);
        }
        self.note(format!("takes {} out of {}", path.display(), Server(owner)));
        self.failed = None;
        self.site.cluster.kill(Server(owner));
        self.site.mounts(owner).mend();
        self.restart_without(owner, &path);
        Ok(())
    }

    /// Starts the machines that are off. Returns whether there was one.
    pub(super) fn start_the_living(&mut self) -> bool {
        let mut off: Vec<_> = self.site.machines.keys().copied().collect();
        off.retain(|nth| !self.site.runs(*nth) && !self.dead.contains(nth));
        for nth in &off {
            self.note(format!("starts {}", Server(*nth)));
            self.site.switch_on(*nth);
        }
        !off.is_empty()
    }

    /// Describes how the status falls short of what the hardware allows, if it does.
    fn shortfall(&self, status: &ClusterStatus) -> Option<String> {
        let machines = &self.site.machines;
        let disks: usize = machines.values().map(|machine| machine.disks.len()).sum();
        let verdict = status.verdict.clone().unwrap_or_default();
        let best = if disks == 1 {
            HealthCode::Unprotected
        } else {
            HealthCode::Safe
        };
        let voters = status
            .servers
            .iter()
            .filter(|server| matches!(server.role, ServerRole::Leader | ServerRole::Voter))
            .count();
        let warning = status
            .warnings
            .iter()
            .find(|warning| warning.code != WarningCode::SchemeMisfit);
        let unready = status
            .servers
            .iter()
            .find(|server| !server.is_up || server.waits_for.is_some());

        #[rustfmt::skip]
        let table = [
            (verdict.code != best, verdict.headline),
            (warning.is_some(), format!("{warning:?}")),
            (unready.is_some(), format!("{unready:?}")),
            (self.site.running().len() != status.servers.len(), "it has other servers".into()),
            (status.nodes.len() != disks, format!("it does not use {disks} disks")),
            (voters != if machines.len() < 3 { 1 } else { 3 }, format!("{voters} servers vote")),
            (self.failed.is_some(), "a failed disk is unnoticed".into()),
            (self.clone.is_some(), "a clone runs unnoticed".into()),
            (status.data.unconverted > 0, "copies wait to become stripes".into()),
            (status.data.misplaced > 0, "chunks are on the wrong disks".into()),
        ];
        let found = table.into_iter().find(|(holds, _)| *holds);
        found
            .map(|(_, problem)| problem)
            .or_else(|| self.weak_point(status))
    }

    /// Returns a server or rack whose failure the store would not survive, although three failure
    /// domains run.
    pub(super) fn weak_point(&self, status: &ClusterStatus) -> Option<String> {
        let domain = |nth: usize| {
            self.site.machines[&nth]
                .rack
                .clone()
                .unwrap_or(nth.to_string())
        };
        let domains: BTreeSet<_> = self.site.running().into_iter().map(domain).collect();
        if domains.len() < 3
            || status
                .warnings
                .iter()
                .any(|warning| warning.code == WarningCode::SchemeMisfit)
        {
            return None;
        }
        match status
            .losses
            .iter()
            .find(|loss| !loss.failure_forecast.goes_on())
        {
            Some(loss) => Some(format!(
                "{} must not fail: {:?}",
                loss.name, loss.failure_forecast.reasons
            )),
            None => status
                .losses
                .is_empty()
                .then(|| "it is not known what may fail".into()),
        }
    }
}
