//! Executes one step of a confirmed removal. No step waits for data to move: it reports the
//! progress, and tells the client when to send the next one.

use admin_api::buckets::storage_policy::RewriteReport;
use admin_api::endpoints::requests::{NodeLoss, WhichNode};
use admin_api::endpoints::{COLLECT_GARBAGE, LOSE_NODE, REMOVE_NODE, SERVERS, STATUS};
use admin_api::removal::{ConversionOffer, RemovalProgress, RemovalStage, RemovalStep};
use admin_api::status::warning::WarningCode;
use admin_api::status::{ClusterStatus, NodeInfo};
use admin_api::{AdminError, AdminErrorKind};
use bootstrap::durations::span;
use bootstrap::sizes::human;
use client::HttpAdmin;
use domain::registry::NodeState;
use domain::view::Health;

use super::conversion::{self, Conversion};
use super::rewrite::Rewrites;
use super::{drain, plan};
use crate::context::Call;

/// Interval between the steps of a stage that waits.
const PAUSE_MS: u64 = 1000;

/// Maximum number of steps that wait for the set of Raft voters to change. The leader needs two
/// rounds of gossip for a change.
const ATTEMPTS_AT_VOTES: u32 = 30;

/// Maximum number of garbage collections after a conversion. A read that began before the
/// conversion keeps the old stripes for a few seconds.
const COLLECTIONS: u32 = 15;

/// The time for which a conversion tolerates a store that does not respond. It covers a reboot.
const BACK_WITHIN_SECONDS: u32 = 600;

type Advanced = Result<RemovalProgress, AdminError>;

struct Removal<'a> {
    call: &'a Call,
    admin: HttpAdmin,
    step: RemovalStep,
}

/// Executes `step`, and returns the next one.
pub async fn advance(call: &Call, step: RemovalStep) -> Advanced {
    let stage = step.stage.clone();
    let mut removal = Removal {
        call,
        admin: call.as_caller(),
        step,
    };
    match stage {
        RemovalStage::Begin { warnings } => removal.begin(&warnings).await,
        RemovalStage::Convert { setting } => removal.convert(setting).await,
        RemovalStage::Rewrite {
            after,
            running,
            finished,
        } => {
            let rewrites = Rewrites {
                after,
                running,
                finished,
            };
            removal.rewrite(rewrites).await
        }
        RemovalStage::Collect { attempts } => removal.collect(attempts).await,
        RemovalStage::Drain { blocked } => removal.drain(blocked).await,
        RemovalStage::Votes { attempts } => Ok(removal.votes(attempts).await),
    }
}

impl Removal<'_> {
    /// Begins the drain, or offers a conversion if the stripes are too wide for the other disks.
    async fn begin(&self, accepted: &[String]) -> Advanced {
        let current = plan::plan(&self.admin, self.step.target.clone()).await?;
        plan::check_accepted(&current.warnings, accepted)?;
        if current.first.disks != self.step.disks {
            return Err(plan::outdated());
        }

        let disks = self.disks().await?;
        let Some(refusal) = drain::begin_unless_too_wide(&self.admin, &disks).await? else {
            return self.drain_has_begun().await;
        };
        // A store of separate roles has no setting that a conversion could change.
        if self.call.others.is_none() {
            return Err(AdminError::Conflict(refusal));
        }
        let refuse = |advice: String| AdminError::Conflict(format!("{refusal}. {advice}"));
        let conversion = Conversion::plan(self.call, &self.admin, &disks).await?;
        let conversion = conversion.map_err(refuse)?;
        if let Some(server) = &self.step.target.server {
            let command = format!("kvfs cluster remove {server}");
            return Err(refuse(conversion.commands(&command)));
        }
        let setting = conversion.setting();
        Ok(RemovalProgress {
            offer: Some(ConversionOffer {
                refusal,
                description: conversion.to_string(),
            }),
            ..self.then(RemovalStage::Convert { setting })
        })
    }

    /// Changes the redundancy of the store, if the conversion is still the accepted one.
    async fn convert(&self, accepted: Option<String>) -> Advanced {
        let disks = self.disks().await?;
        let conversion = Conversion::plan(self.call, &self.admin, &disks).await?;
        let conversion = conversion
            .ok()
            .filter(|conversion| conversion.setting() == accepted && !disks.is_empty())
            .ok_or_else(plan::outdated)?;
        let warning = conversion.change_setting(self.call, &self.admin).await?;

        // The old stripes cannot be deleted while the store still waits for one of their disks.
        for disk in &disks {
            if is_awaited(disk) {
                let lose = NodeLoss::new(&disk.addr, false);
                self.admin.send(&LOSE_NODE, &lose).await?;
            }
        }
        let stage = RemovalStage::Rewrite {
            after: None,
            running: Vec::new(),
            finished: RewriteReport {
                objects: conversion.objects,
                ..RewriteReport::default()
            },
        };
        Ok(RemovalProgress {
            warning,
            ..self.then(stage)
        })
    }

    async fn rewrite(&mut self, mut rewrites: Rewrites) -> Advanced {
        let Some(checked) = rewrites.advance(&self.admin).await? else {
            let bytes = human(rewrites.finished.bytes);
            self.step.rewritten = rewrites.finished.rewritten;
            return Ok(RemovalProgress {
                summary: Some(format!("rewriting done, {bytes}")),
                ..self.then(RemovalStage::Collect { attempts: 0 })
            });
        };
        let text = format!(
            "rewriting {checked} of {} objects",
            rewrites.finished.objects
        );
        let stage = RemovalStage::Rewrite {
            after: rewrites.after,
            running: rewrites.running,
            finished: rewrites.finished,
        };
        Ok(RemovalProgress {
            text: Some(text),
            pause_ms: PAUSE_MS,
            retry_seconds: BACK_WITHIN_SECONDS,
            ..self.then(stage)
        })
    }

    /// Deletes the stripes that the conversion has replaced, and begins the drain.
    async fn collect(&self, attempts: u32) -> Advanced {
        if attempts >= COLLECTIONS {
            return Err(AdminError::Conflict(format!(
                "the objects were converted, but some of the old stripes are still in use, for \
                 example by a download. {}Repeat the removal when they are no longer needed",
                conversion::blocking_uploads(self.call).await
            )));
        }
        let disks = self.disks().await?;
        if attempts == 0 {
            // The objects take a different amount of space, so the earlier forecast is outdated.
            self.admin.fetch(&COLLECT_GARBAGE).await?;
            drain::forecast(&self.admin, &disks).await?;
        }
        let refusal = drain::begin_unless_too_wide(&self.admin, &disks).await?;
        if refusal.is_none() {
            return self.drain_has_begun().await;
        }
        let attempts = attempts + 1;
        Ok(RemovalProgress {
            pause_ms: PAUSE_MS,
            ..self.then(RemovalStage::Collect { attempts })
        })
    }

    async fn drain_has_begun(&self) -> Advanced {
        conversion::end_interim_setting(&self.admin).await?;
        Ok(self.then_drain(0))
    }

    /// Removes the disks that are empty, and gives up those that are down.
    async fn drain(&self, blocked: u32) -> Advanced {
        let status = self.admin.fetch(&STATUS).await?;
        let disks = self.disks_in(&status);
        if let Some(disk) = disks.iter().find(|disk| disk.state == NodeState::In) {
            return Err(AdminError::Conflict(format!(
                "{} is used again, so the removal was stopped",
                disk.display_name()
            )));
        }
        let mut remaining = 0;
        for disk in &disks {
            if !self.release(disk).await? {
                remaining += 1;
            }
        }
        let files: u64 = disks.iter().map(|disk| disk.copies).sum();
        if files > 0 && status.garbage > 0 && status.data.copy_bytes == 0 {
            self.admin.fetch(&COLLECT_GARBAGE).await?;
        }

        let blocked = match &self.step.target.server {
            Some(name) => self.while_listed(name, blocked).await?,
            None => (remaining > 0).then_some(0),
        };
        let Some(blocked) = blocked else {
            return Ok(RemovalProgress {
                summary: Some("draining  done".into()),
                ..self.then_votes(0)
            });
        };
        let bytes = human(disks.iter().map(|disk| disk.copy_bytes).sum());
        let delay = delay(&status).map_or(String::new(), |text| format!("; {text}"));
        Ok(RemovalProgress {
            text: Some(format!("draining  {files} files left, {bytes}{delay}")),
            pause_ms: PAUSE_MS,
            ..self.then_drain(blocked)
        })
    }

    /// Removes a disk if it is empty, or gives it up if it is down. Returns whether it is removed.
    async fn release(&self, disk: &NodeInfo) -> Result<bool, AdminError> {
        let result = if disk.copies == 0 {
            let which = WhichNode::new(&disk.addr);
            self.admin.query(&REMOVE_NODE, &which).await.map(|_| true)
        } else if is_awaited(disk) {
            let lose = NodeLoss::new(&disk.addr, false);
            self.admin.send(&LOSE_NODE, &lose).await.map(|_| false)
        } else {
            Ok(false)
        };
        // A file can arrive or the disk can return in the meantime. The next step tries again.
        result.or_else(|error| match error.kind() {
            AdminErrorKind::Conflict | AdminErrorKind::NotFound => Ok(false),
            _ => Err(error),
        })
    }

    /// Returns for how many steps in a row the store has needed the vote of the server `name`, or
    /// `None` if the server has left.
    async fn while_listed(&self, name: &str, blocked: u32) -> Result<Option<u32>, AdminError> {
        let listing = self.admin.fetch(&SERVERS).await?;
        let Ok(server) = listing.server(name) else {
            return Ok(None);
        };
        // Another server may have stopped during the drain. Give up only after that server has had
        // time to restart.
        match plan::absent_voters(&listing, name).filter(|_| server.disks.is_empty()) {
            None => Ok(Some(0)),
            Some(_) if blocked < ATTEMPTS_AT_VOTES => Ok(Some(blocked + 1)),
            Some(absent) => Err(AdminError::Conflict(format!(
                "the disks of {name} were removed, but the store needs its vote while it lacks \
                 {absent}. Leave {name} running, and start or remove {absent}. You can switch \
                 {name} off when `kvfs cluster list` no longer shows it"
            ))),
        }
    }

    /// Waits until the number of voters is odd, which the leader achieves by demoting one. With two
    /// voters, the failure of either would stop the store. Ends early if a server is down, because
    /// the leader then does not change the voters.
    async fn votes(&self, attempts: u32) -> RemovalProgress {
        // Ignore errors, because the request fails during a change of the leader.
        let is_settled = self.admin.fetch(&SERVERS).await.is_ok_and(|listing| {
            let servers = listing.servers.iter();
            let members = servers.flat_map(|server| &server.coordinator);
            let voters = members.filter(|member| member.voter).count();
            voters % 2 == 1 || listing.servers.iter().any(|server| !server.is_up)
        });
        if is_settled || attempts >= ATTEMPTS_AT_VOTES {
            return self.complete();
        }
        RemovalProgress {
            pause_ms: PAUSE_MS,
            ..self.then_votes(attempts + 1)
        }
    }

    async fn disks(&self) -> Result<Vec<NodeInfo>, AdminError> {
        Ok(self.disks_in(&self.admin.fetch(&STATUS).await?))
    }

    /// Returns the leaving disks that are still registered.
    fn disks_in(&self, status: &ClusterStatus) -> Vec<NodeInfo> {
        let nodes = status.nodes.iter();
        let leaving = nodes.filter(|node| self.step.disks.contains(&node.id));
        leaving.cloned().collect()
    }

    fn then(&self, stage: RemovalStage) -> RemovalProgress {
        RemovalProgress {
            next: Some(RemovalStep {
                stage,
                ..self.step.clone()
            }),
            rewritten: self.step.rewritten,
            ..RemovalProgress::default()
        }
    }

    /// A drain outlasts any outage. The server that gives up its vote may be the leader, which
    /// causes an election.
    fn then_drain(&self, blocked: u32) -> RemovalProgress {
        RemovalProgress {
            retry_seconds: u32::MAX,
            ..self.then(RemovalStage::Drain { blocked })
        }
    }

    /// Only the removal of a server changes the voters.
    fn then_votes(&self, attempts: u32) -> RemovalProgress {
        if self.step.target.server.is_none() {
            return self.complete();
        }
        RemovalProgress {
            is_removed: true,
            retry_seconds: ATTEMPTS_AT_VOTES,
            ..self.then(RemovalStage::Votes { attempts })
        }
    }

    fn complete(&self) -> RemovalProgress {
        RemovalProgress {
            is_removed: true,
            rewritten: self.step.rewritten,
            ..RemovalProgress::default()
        }
    }
}

/// Returns whether a disk is down, and the store still expects it to return.
fn is_awaited(disk: &NodeInfo) -> bool {
    disk.health == Health::Down && !disk.lost
}

/// Returns what delays the drains of the store, if anything does.
fn delay(status: &ClusterStatus) -> Option<String> {
    let mut warnings = status.warnings.iter();
    let waits = warnings.find(|warning| warning.code == WarningCode::DrainWaits);
    match (waits, status.data.moves_begin_seconds) {
        (Some(warning), _) => Some(warning.text.clone()),
        (None, Some(seconds)) => Some(format!(
            "kvfs waits for further changes of the disks, and begins to move the files in {}",
            span(seconds)
        )),
        (None, None) if status.data.are_disks_safe() => None,
        (None, None) => status.data.reasons.first().cloned(),
    }
}
