//! `kvfs cluster remove` and `kvfs disk remove`: drain a server or a disk, which moves its data to
//! the other disks, and then remove it.
//!
//! All progress is stored in the cluster, so a repeated command continues an interrupted one.

use std::time::Duration;

use admin_api::endpoints::requests::{NodeDrain, NodeLoss, WhichNode};
use admin_api::endpoints::responses::{Listing, Server};
use admin_api::endpoints::{COLLECT_GARBAGE, DRAIN_NODE, LOSE_NODE, REMOVE_NODE, STATUS};
use admin_api::status::NodeInfo;
use admin_api::status::warning::WarningCode;
use admin_api::{AdminCode, AdminError, AdminErrorKind};
use anyhow::{Result, bail};
use clap::Args;
use client::HttpAdmin;
use domain::view::Health;
use health::advice::removal;
use membership::disk_names;
use serde_json::json;

use super::check::has_all_data;
use super::conversion::{self, Conversion};
use super::disk_name::DiskName;
use super::forecast::{WEAKENS, check_space};
use super::servers::disk_name;
use super::{list, named};
use crate::bucket::rewrite::NEW_BACKUP;
use crate::confirmation::{Ask, Loss};
use crate::output::progress::Progress;
use crate::output::terminal::OneLine;
use crate::output::{human, span};
use crate::session::Session;

/// Interval between polls of a server that is being removed.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Maximum number of polls while waiting for the set of Raft voters to change. The leader needs two
/// rounds of gossip for a change.
const LOOKS_AT_VOTES: usize = 30;

/// Maximum number of garbage collections after a conversion. A read that began before the
/// conversion keeps the old stripes for a few seconds.
const COLLECTIONS: usize = 15;

/// The arguments of `kvfs cluster remove`.
#[derive(Args)]
#[command(
    after_help = "Waits until that is done, and can be interrupted and repeated. \
With fewer than three disks left, each chunk has as many copies as there are disks. \
Chunks of deleted objects are collected at once, if the server has any."
)]
pub struct Remove {
    /// The name of the server.
    name: String,
    /// Remove without asking. The question only appears on a terminal, and only if the removal
    /// lowers the protection of the store.
    #[arg(short, long)]
    yes: bool,
}

/// The arguments of `kvfs disk remove`.
#[derive(Args)]
#[command(after_help = "\
Waits until that is done, and can be interrupted and repeated. The disk may be down. \
If the erasure code needs more disks than would remain, the command shows how it can convert the \
objects first, and asks before it does so. \
With fewer than three disks left, each chunk has as many copies as there are disks. \
Chunks of deleted objects are collected at once, if the removal needs that.

Example: kvfs disk remove a:/mnt/d2")]
pub struct RemoveDisk {
    /// The disk, as `kvfs disk list` shows it.
    #[arg(value_name = "SERVER:PATH", value_parser = DiskName::parse)]
    disk: DiskName,
    /// Remove without asking, even if that lowers the protection of the store, and convert the
    /// objects if the removal needs that. Without a terminal, a conversion requires this option.
    #[arg(short, long)]
    yes: bool,
}

/// The removal of a server, or of one of its disks.
struct Removal {
    /// The name of the server.
    name: String,
    disk: Option<DiskName>,
    has_agreed: bool,
}

impl Remove {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let removal = Removal {
            name: self.name,
            disk: None,
            has_agreed: self.yes,
        };
        removal.run(session).await
    }
}

impl RemoveDisk {
    /// Runs the command.
    pub async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let removal = Removal {
            name: self.disk.server.clone(),
            disk: Some(self.disk),
            has_agreed: self.yes,
        };
        removal.run(session).await
    }
}

impl Removal {
    async fn run(self, session: &mut Session<'_>) -> Result<()> {
        let admin = session.admin()?;
        let listing = list(&admin).await?;
        let all: Vec<_> = listing
            .servers
            .iter()
            .flat_map(|server| server.disks.clone())
            .collect();
        if let Some(absent) = self.absent_voters(&listing) {
            bail!(AdminError::Conflict(format!(
                "the store needs the vote of {} while it lacks {absent}, so nothing was changed. \
                 First start {absent}. If a server is gone for good, remove that server first",
                self.name
            )));
        }
        let disks = self.choose(named(listing, &self.name)?)?;
        let (removed, advice) = match self.disk {
            Some(_) => (
                disk_name(&disks[0]),
                "leave it out at the next start of its server",
            ),
            None => (&*self.name, "it can be switched off"),
        };
        if disks
            .iter()
            .any(|disk| disk.health == Health::Down && disk.copies > 0)
            && !has_all_data(&admin).await?
        {
            bail!(AdminError::Conflict(format!(
                "{removed} may have the last copies of some objects, so nothing was changed: start \
                 all servers with their disks, or delete the objects that `kvfs status` names"
            )));
        }

        let addrs: Vec<_> = disks.iter().map(|disk| disk.addr.as_str()).collect();
        let forecast = check_space(&admin, &addrs).await?;
        let cost = removal::cost(&all, |node| addrs.contains(&node.addr.as_str()));

        let mut loss = Loss::of(match self.disk {
            Some(_) => format!("remove the disk {}", disk_name(&disks[0])),
            None => format!("remove the server {} and its disks", self.name),
        });
        loss.warnings.extend(
            cost.iter()
                .map(|cost| format!("after this removal, {cost}")),
        );
        loss.warnings
            .extend(forecast.weakens.then(|| WEAKENS.to_string()));
        loss.confirm(session, Ask::IfWarned.unless(self.has_agreed))?;

        let mut converted = None;
        if let Some(refusal) = drain_unless_too_wide(&admin, &disks).await? {
            converted = Some(self.convert(session, &disks, &refusal).await?);
        }
        conversion::end_interim_setting(&admin).await?;
        self.wait(&admin, &disks).await?;
        until_votes_are_odd(&admin).await;

        let mut result = json!({ "removed": removed });
        if self.disk.is_some() {
            result["rewritten"] = converted.unwrap_or(0).into();
        }
        session.show(&result, |out, _| {
            writeln!(out, "removed {}; {advice}", OneLine(removed))?;
            if converted.is_some_and(|objects| objects > 0) {
                writeln!(out, "{NEW_BACKUP}")?;
            }
            cost.iter().try_for_each(|cost| writeln!(out, "now {cost}"))
        })
    }

    /// Deals with the `refusal` to drain the disks, because stripes are too wide for the others.
    /// With the user's consent, converts the objects, begins the drain, and returns the number of
    /// rewritten objects. Otherwise fails with the steps that let the removal succeed.
    async fn convert(
        &self,
        session: &Session<'_>,
        disks: &[NodeInfo],
        refusal: &str,
    ) -> Result<u64> {
        let admin = session.admin()?;
        let refuse = |advice: String| AdminError::Conflict(format!("{refusal}. {advice}"));
        let plan = Conversion::plan(&admin, disks).await?.map_err(refuse)?;
        if self.disk.is_none() {
            let command = format!("kvfs cluster remove {}", self.name);
            bail!(refuse(plan.commands(&command)));
        }

        let mut loss = Loss::of("convert the objects, and then remove the disk".into());
        loss.warnings.push(plan.to_string());
        if !loss.offer(session, self.has_agreed)? {
            bail!(refuse(format!(
                "Or convert the objects: {plan}. To do that, run `kvfs disk remove {} --yes`",
                disk_names::argument(&disks[0])
            )));
        }
        // The old stripes cannot be deleted while the store still waits for one of their disks.
        for disk in disks.iter().filter(|disk| is_awaited(disk)) {
            let lose = NodeLoss::new(&disk.addr, false);
            admin.send(&LOSE_NODE, &lose).await?;
        }
        let rewritten = plan.execute(&admin).await?;

        // The objects now take a different amount of space, so the earlier forecast is outdated.
        admin.fetch(&COLLECT_GARBAGE).await?;
        let addrs: Vec<_> = disks.iter().map(|disk| disk.addr.as_str()).collect();
        check_space(&admin, &addrs).await?;
        for _ in 0..COLLECTIONS {
            if drain_unless_too_wide(&admin, disks).await?.is_none() {
                return Ok(rewritten);
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
        bail!(AdminError::Conflict(format!(
            "the objects were converted, but some of the old stripes are still in use, for example \
             by a download. {}Run this command again when they are no longer needed",
            conversion::blocking_uploads(&admin).await
        )))
    }

    /// Names the servers that are down, if the metadata would have no majority after the removal.
    fn absent_voters(&self, listing: &Listing) -> Option<String> {
        let votes = |server: &&Server| {
            server
                .coordinator
                .as_ref()
                .is_some_and(|member| member.voter)
        };
        let (leaving, others): (Vec<_>, Vec<_>) = listing
            .servers
            .iter()
            .partition(|server| server.name == self.name);
        if self.disk.is_some() || !leaving.iter().any(votes) {
            return None;
        }

        // A server that is up and has no vote yet takes over the vote of the one that leaves.
        let (up, down): (Vec<_>, Vec<_>) = others.into_iter().partition(|server| server.is_up);
        let has_successor = !up.iter().all(votes);
        let working = up.into_iter().filter(votes).count() + usize::from(has_successor);
        let has_majority = working > down.iter().copied().filter(votes).count();
        let names: Vec<_> = down.iter().map(|server| server.name.as_str()).collect();
        (!has_majority && !names.is_empty()).then(|| names.join(" and "))
    }

    fn choose(&self, server: Server) -> Result<Vec<NodeInfo>> {
        let Some(wanted) = &self.disk else {
            return Ok(server.disks);
        };
        let found = wanted.node(&server)?;
        if server.disks.len() == 1 {
            bail!(AdminError::Conflict(format!(
                "this is the only disk of its server; to remove the whole server, run `kvfs \
                 cluster remove {}`",
                self.name
            )));
        }
        Ok(vec![found])
    }

    async fn wait(&self, admin: &HttpAdmin, disks: &[NodeInfo]) -> Result<()> {
        let progress = Progress::of_text();
        let is_left = |server: &&Server| {
            let has_disk = || server.disks.iter().any(|disk| disk.id == disks[0].id);
            server.name == self.name && (self.disk.is_none() || has_disk())
        };
        let look = async || {
            step(admin, disks, &progress).await?;
            list(admin).await
        };
        let mut blocked_looks = 0;
        loop {
            match look().await {
                Ok(listing) => {
                    let Some(server) = listing.servers.iter().find(is_left) else {
                        break;
                    };
                    // Another server may have stopped during the drain, so that the store still
                    // needs this server's vote. Give up only after that server has had time to
                    // restart.
                    let absent = self
                        .absent_voters(&listing)
                        .filter(|_| server.disks.is_empty());
                    blocked_looks = absent.as_ref().map_or(0, |_| blocked_looks + 1);
                    if let Some(absent) = absent.filter(|_| blocked_looks > LOOKS_AT_VOTES) {
                        bail!(AdminError::Conflict(format!(
                            "the disks of {name} were removed, but the store needs its vote while \
                             it lacks {absent}. Leave {name} running, and start or remove \
                             {absent}. You can switch {name} off when `kvfs cluster list` no \
                             longer shows it",
                            name = self.name
                        )));
                    }
                }
                // Keep polling while the store is unavailable. The server that gives up its vote
                // may be the leader, which causes an election.
                Err(AdminError::Unavailable(reason)) => {
                    progress.show(format!("waiting   {reason}"))
                }
                Err(error) => return Err(error.into()),
            }
            tokio::time::sleep(LOOK_EVERY).await;
        }
        progress.finish("draining  done");
        Ok(())
    }
}

/// Waits until the number of voters is odd, which the leader achieves by demoting one. With two
/// voters, the failure of either would stop the store. Returns early if a server is down, because
/// the leader then does not change the voters.
async fn until_votes_are_odd(admin: &HttpAdmin) {
    for _ in 0..LOOKS_AT_VOTES {
        // Ignore errors, because the request fails during a change of the leader.
        if let Ok(listing) = list(admin).await {
            let members = listing
                .servers
                .iter()
                .flat_map(|server| &server.coordinator);
            let voters = members.filter(|member| member.voter).count();
            if voters % 2 == 1 || listing.servers.iter().any(|server| !server.is_up) {
                return;
            }
        }
        tokio::time::sleep(LOOK_EVERY).await;
    }
}

/// Drains the disks. If stripes need more disks than would remain, drains none and returns the
/// store's refusal.
async fn drain_unless_too_wide(
    admin: &HttpAdmin,
    disks: &[NodeInfo],
) -> Result<Option<String>, AdminError> {
    match drain(admin, disks).await {
        Err(AdminError::Coded(AdminCode::StripesTooWide, _)) => {}
        drained => return drained.map(|()| None),
    }
    // The store also refuses because of stripes that no object uses any more, so collect the
    // garbage and try again.
    admin.fetch(&COLLECT_GARBAGE).await?;
    match drain(admin, disks).await {
        Err(AdminError::Coded(AdminCode::StripesTooWide, reason)) => Ok(Some(reason)),
        drained => drained.map(|()| None),
    }
}

/// Drains all of the disks, or none.
async fn drain(admin: &HttpAdmin, disks: &[NodeInfo]) -> Result<(), AdminError> {
    for (done, disk) in disks.iter().enumerate() {
        if let Err(error) = admin
            .send(&DRAIN_NODE, &NodeDrain::new(&disk.addr, true))
            .await
        {
            for earlier in &disks[..done] {
                admin
                    .send(&DRAIN_NODE, &NodeDrain::new(&earlier.addr, false))
                    .await?;
            }
            return Err(error);
        }
    }
    Ok(())
}

/// Returns whether a disk is down, and the store still expects it to return.
fn is_awaited(disk: &NodeInfo) -> bool {
    disk.health == Health::Down && !disk.lost
}

/// Advances the removal: removes the disks that are empty, declares those lost that are down, and
/// shows the progress.
async fn step(
    admin: &HttpAdmin,
    disks: &[NodeInfo],
    progress: &Progress,
) -> Result<(), AdminError> {
    let status = admin.fetch(&STATUS).await?;
    let is_own = |node: &&NodeInfo| disks.iter().any(|disk| disk.id == node.id);
    let mut files = 0;
    let mut bytes = 0;
    for disk in status.nodes.iter().filter(is_own) {
        let done = if disk.copies == 0 {
            admin
                .query(&REMOVE_NODE, &WhichNode::new(&disk.addr))
                .await
                .map(drop)
        } else if is_awaited(disk) {
            admin
                .send(&LOSE_NODE, &NodeLoss::new(&disk.addr, false))
                .await
                .map(drop)
        } else {
            Ok(())
        };
        // Ignore a conflict or a missing node, because a file can arrive or the disk can return in
        // the meantime. The next poll tries again.
        if let Err(error) = done
            && !matches!(
                error.kind(),
                AdminErrorKind::Conflict | AdminErrorKind::NotFound
            )
        {
            return Err(error);
        }
        files += disk.copies;
        bytes += disk.copy_bytes;
    }
    if files > 0 && status.garbage > 0 && status.data.copy_bytes == 0 {
        admin.fetch(&COLLECT_GARBAGE).await?;
    }
    let waits = status
        .warnings
        .iter()
        .find(|warning| warning.code == WarningCode::DrainWaits);
    let note = match (waits, status.data.moves_begin_seconds) {
        (Some(warning), _) => format!("; {}", warning.text),
        (None, Some(seconds)) => format!(
            "; kvfs waits for further changes of the disks, and begins to move the files in {}",
            span(seconds)
        ),
        (None, None) => status
            .data
            .reasons
            .first()
            .map_or(String::new(), |text| format!("; {text}")),
    };
    progress.show(format!(
        "draining  {files} files left, {}{note}",
        human(bytes)
    ));
    Ok(())
}
