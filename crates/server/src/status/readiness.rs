//! Readiness: decides whether a server has caught up, so that a rolling update may stop the next
//! one.
//!
//! A server is ready when the cluster accepts its disks, when these disks hold the copies that are
//! assigned to them, and when its coordinator has caught up as a voter or learner. From then on,
//! only the server's own faults make it unready. Otherwise the failure of one server would take all
//! others out of a load balancer.
//!
//! No internal work waits for readiness: joining, repair and administration also work on a server
//! that is not ready.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use domain::view::{ClusterView, NodeView};
use membership::disks::readiness::{self, DiskState};
use membership::votes::Votes;
use platform::sync::Mutex;

use crate::config::{ClusterConfig, Flaw};
use crate::disks::LocalDisks;
use crate::identity::ServerIdentity;
use crate::peers::calls::{self, Request};
use crate::peers::leader::ToLeader;
use crate::peers::network::Network;
use crate::peers::voting;
use crate::process::Process;

/// Polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The readiness of this server.
pub struct Readiness {
    process: Arc<Process>,
    settings: Arc<ClusterConfig>,
    identity: Arc<ServerIdentity>,
    network: Arc<Network>,
    leader: ToLeader,
    local_disks: Arc<LocalDisks>,
    /// The disks that the cluster accepted when the server caught up, or else what the server is
    /// still waiting for.
    caught_up: Mutex<Result<Vec<NodeView>, String>>,
}

/// The server has disks that an operator must accept before it can catch up.
#[derive(Debug)]
struct NotAccepted(String);

impl fmt::Display for NotAccepted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl std::error::Error for NotAccepted {}

impl Readiness {
    pub fn new(
        process: Arc<Process>,
        settings: Arc<ClusterConfig>,
        identity: Arc<ServerIdentity>,
        network: Arc<Network>,
        leader: ToLeader,
        local_disks: Arc<LocalDisks>,
    ) -> Self {
        Self {
            process,
            settings,
            identity,
            network,
            leader,
            local_disks,
            caught_up: Mutex::new(Err("the server is starting".into())),
        }
    }

    /// Returns why the server is not ready, or `None` if it is ready.
    pub fn problem(&self) -> Option<String> {
        if self.settings.flaw == Some(Flaw::ReadyWithoutCopies) {
            return None;
        }

        let view = self
            .process
            .objects
            .get()
            .map(|objects| objects.view())
            .unwrap_or_default();
        let is_alone = self.network.gossiper.report.lock().expects.is_empty();
        let mut disks = match &*self.caught_up.lock() {
            Ok(disks) => disks.clone(),
            Err(reason) => return Some(reason.clone()),
        };
        disks.retain(|disk| !is_detached(&self.identity, disk, &view));
        if readiness::has_lost_disk(&disks, &view, is_alone) {
            return Some("it has lost a disk".into());
        }
        self.leader.local_coordinator()?.group().problem()
    }

    /// Keeps the readiness up to date, until the future is dropped.
    pub async fn follow(self: Arc<Self>) {
        loop {
            let mut lacks_acceptance = false;
            if self.problem().is_some() {
                let caught_up = catch_up(&self).await;
                lacks_acceptance = matches!(&caught_up, Err(error) if error.is::<NotAccepted>());
                *self.caught_up.lock() = caught_up.map_err(|error| format!("{error:#}"));
            }
            let problem = self.problem();
            {
                let mut report = self.network.gossiper.report.lock();
                report.lacks = problem;
                report.lacks_acceptance = Some(lacks_acceptance);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// Returns this server's accepted disks if it has caught up. Otherwise fails with the reason.
async fn catch_up(readiness: &Readiness) -> Result<Vec<NodeView>> {
    let view = readiness
        .process
        .objects
        .get()
        .context("the server is starting")?
        .view();
    let registered = voting::registered(
        &readiness.settings,
        view.nodes
            .iter()
            .map(|node| (&*node.addr, node.incarnation.map(|_| &*node.domain))),
    );
    // A single server need not catch up: no other server will be stopped next, and no other server
    // could take its clients.
    let is_alone = registered.len() == 1;
    let disks = accepted_disks(readiness, &view, is_alone)?;
    if is_alone {
        return Ok(disks);
    }

    let (leader, members) = &calls::find_leader(&readiness.leader).await?;
    // Use the leader's setting for the number of voters. The servers disagree while that setting is
    // being changed.
    let voters = readiness
        .network
        .reports()
        .get(leader)
        .map_or(readiness.settings.voters, |report| report.voters);
    let votes = Votes {
        members,
        servers: &readiness.network.address_book.all(),
        registered,
        wanted: voters,
    };
    if let Some(reason) = votes.pending() {
        bail!(reason);
    }

    let own = own_nodes(&readiness.identity, &view)
        .map(|node| node.id)
        .collect();
    let backlog: Option<String> =
        calls::send(&readiness.network, leader, Request::Backlog(own)).await?;
    backlog.map_or(Ok(disks), |reason| Err(anyhow::anyhow!(reason)))
}

/// Returns the disks of this server that the cluster accepts. Fails if there are none, or if the
/// cluster relies on a disk that does not work.
fn accepted_disks(
    readiness: &Readiness,
    view: &ClusterView,
    is_alone: bool,
) -> Result<Vec<NodeView>> {
    // A leader of release 0.9 recognizes this advice by its second command.
    let not_accepted = |problem: &str, disk: &str| {
        NotAccepted(format!(
            "{problem}: mount it, accept a new disk with `kvfs disk replace {disk}`, or accept a \
             whole new machine with `kvfs cluster replace {}`",
            readiness.identity.name
        ))
    };
    let mut accepted = Vec::new();
    for node in own_nodes(&readiness.identity, view).filter(|node| node.incarnation.is_some()) {
        let name = || {
            readiness
                .network
                .roster()
                .disk_name(&node.addr)
                .unwrap_or(node.addr.clone())
        };
        match readiness::state_of(node, readiness.local_disks.local_node(&node.addr)) {
            DiskState::Works => accepted.push(node.clone()),
            _ if is_detached(&readiness.identity, node, view) => accepted.push(node.clone()),
            _ if is_alone => {}
            DiskState::NotUp => bail!("the disk {} is not up; `kvfs status` shows why", name()),
            DiskState::Missing => {
                let disk = name();
                bail!(not_accepted(
                    &format!("the disk {disk} is empty or missing"),
                    &disk
                ))
            }
        }
    }
    if accepted.is_empty() {
        let disk = format!("{}:PATH", readiness.identity.name);
        bail!(not_accepted(
            "the cluster uses no disk of this server",
            &disk
        ));
    }
    Ok(accepted)
}

fn is_detached(identity: &ServerIdentity, node: &NodeView, view: &ClusterView) -> bool {
    let detached = node
        .disk_id()
        .and_then(|disk| identity.disk(disk.slot)?.detached);
    readiness::is_detached(node, view, detached.as_deref())
}

fn own_nodes<'a>(
    identity: &'a ServerIdentity,
    view: &'a ClusterView,
) -> impl Iterator<Item = &'a NodeView> {
    view.nodes
        .iter()
        .filter(|node| node.server() == Some(&identity.name))
}
