//! The loops with which the Raft leader changes the set of voters, and hands over its leadership.

use std::sync::Arc;
use std::time::Duration;

use admin_api::AdminError;
use admin_api::status::CoordChange;
use coord::Coordinator;
use domain::member::server_of;
use membership::gossip::Responses;
use membership::votes::{self, Registered, Votes};
use platform::sync::watch;
use tokio::time::Instant;

use crate::config::{ClusterConfig, Flaw};
use crate::peers::leader::ToLeader;
use crate::peers::network::Network;

/// Time for which another voter must be better connected before it gets the leadership. Other
/// servers can take five seconds to notice that a server has started or stopped.
const BETTER_FOR: Duration = Duration::from_secs(5);

/// Chooses the voters and the leader, from the responses of each round of gossip.
pub struct Voting {
    pub settings: Arc<ClusterConfig>,
    pub network: Arc<Network>,
    pub leader: ToLeader,
}

impl Voting {
    /// Adds, promotes and removes members of the Raft group while this server is the leader.
    pub async fn move_votes(self: Arc<Self>, mut responses: watch::Receiver<Responses>) {
        while responses.changed().await.is_ok() {
            let Some(coordinator) = self.leader.own_leader() else {
                continue;
            };
            let latest = responses.get_and_update();
            match self.change_votes(coordinator, &latest).await {
                Ok(false) => continue,
                Ok(true) => self.network.membership_changed.notify_one(),
                Err(error) => {
                    tracing::warn!(%error,
                        "failed to change the set of servers that replicate the metadata, will \
                         retry")
                }
            }
            // Skip the round of gossip in progress, because it began before the change.
            responses.mark_unchanged();
            responses.changed().await.ok();
        }
    }

    /// Makes the next change to the Raft membership. Returns whether one was needed.
    async fn change_votes(
        &self,
        coordinator: &Coordinator,
        responses: &Responses,
    ) -> Result<bool, AdminError> {
        let mut servers = self.network.address_book.all();
        for other in servers.iter_mut().skip(1) {
            other.is_up = responses.get(&other.address).is_some_and(|response| {
                response
                    .as_ref()
                    .is_ok_and(|gossip| gossip.profile == other.profile)
            });
        }
        let members = coordinator.members();
        if servers.len() == 1 && members.len() == 1 {
            return Ok(false);
        }
        let nodes = coordinator.nodes().await?;
        let votes = Votes {
            members: &members,
            servers: &servers,
            registered: registered(
                &self.settings,
                nodes
                    .iter()
                    .map(|node| (&*node.addr, node.incarnation.map(|_| &*node.domain))),
            ),
            wanted: self.settings.voters,
        };
        let Some(change) = votes.next_change() else {
            return Ok(false);
        };
        tracing::info!(?change, "changing the coordinators");
        let own = coordinator.group().node();
        let leaves = match change {
            CoordChange::Remove { node } | CoordChange::Replace { old: node, .. } => node == own,
            CoordChange::Add { .. } | CoordChange::Promote { .. } => false,
        };
        if leaves
            && members
                .iter()
                .any(|member| member.voter && member.node != own)
        {
            coordinator.group().hand_over().await;
        } else {
            coordinator.change_coordinators(&change).await?;
        }
        Ok(true)
    }

    /// Hands the leadership to a voter that more servers can reach, for example when a firewall
    /// cuts some servers off from this one.
    pub async fn move_leadership(self: Arc<Self>, mut responses: watch::Receiver<Responses>) {
        let mut since = None;
        while responses.changed().await.is_ok() {
            let Some((coordinator, node)) = self.better_leader() else {
                since = None;
                continue;
            };
            if since.get_or_insert_with(Instant::now).elapsed() >= BETTER_FOR {
                tracing::warn!(
                    node,
                    "handing over the leadership to a server that more of the other servers can \
                     reach; check the network of this server"
                );
                coordinator.group().hand_over_to(node).await;
                since = None;
            }
        }
    }

    fn better_leader(&self) -> Option<(&Coordinator, u64)> {
        let coordinator = self.leader.own_leader()?;
        let roster = self.network.roster();
        let links = |address: &str| server_of(address).map_or(0, |name| roster.links_of(name));
        let best = coordinator
            .successors()
            .into_iter()
            .max_by_key(|successor| links(&successor.address))?;
        (links(&best.address) > roster.links_of(&self.network.name))
            .then_some((coordinator, best.node))
    }
}

/// Groups nodes by their servers; see [`votes::registered`].
pub fn registered<'a>(
    settings: &ClusterConfig,
    nodes: impl Iterator<Item = (&'a str, Option<&'a str>)>,
) -> Registered<'a> {
    let is_flawed = settings.flaw == Some(Flaw::VotesStay);
    votes::registered(
        nodes.map(|(address, domain)| (address, if is_flawed { Some("") } else { domain })),
    )
}
