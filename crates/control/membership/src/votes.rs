//! Decides which servers vote on the metadata. The leader makes one change at a time.
//!
//! - The number of voters is odd. Two voters need each other for a majority, so they fail twice as
//!   often as one. The second server is therefore a learner until a third has caught up, and again
//!   after the third has left.
//! - A server that is down keeps its vote, because it may only be restarting. The vote moves when
//!   the server's disks are declared lost, when the server is removed, or when it returns without
//!   its metadata.
//! - A vote moves to another failure domain if that leaves fewer domains whose loss alone would end
//!   the majority.
//! - No change leaves less than a majority that is up. So a removed server keeps its vote for as
//!   long as the store needs it in place of a server that is down.
//!
//! A server that loses its vote stays in the group as a learner, so that its copy of the metadata
//! does not become stale.

use std::collections::{BTreeMap, BTreeSet};

use admin_api::status::{CoordChange, CoordInfo};
use domain::failure_forecast::{Store, Voter};
use domain::member::{server_address, server_of};

use crate::{PeerStatus, Profile};

/// Maximum number of entries that a learner may lack when it gets a vote.
const CLOSE: u64 = 1000;

/// The servers with a disk in the cluster, and the failure domain of each. The domain is `None` if
/// all disks of the server are lost.
pub type Registered<'a> = BTreeMap<&'a str, Option<&'a str>>;

/// The facts for the choice of voters.
pub struct Votes<'a> {
    /// The members, as the leader lists them.
    pub members: &'a [CoordInfo],
    /// The servers according to gossip. Their responses must be newer than the last change of the
    /// members.
    pub servers: &'a [PeerStatus],
    /// The servers that have a disk in the cluster, with their failure domains.
    pub registered: Registered<'a>,
    /// The number of voters in the settings.
    pub wanted: usize,
}

/// Rates a set of voters. Less is better, and the first field matters most.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Risk {
    /// Voters that have been down for so long that their disks are lost.
    lost: usize,
    /// Failure domains whose loss ends the majority.
    needed_domains: usize,
    /// Number of voters that share a failure domain with another voter, not counting the first in
    /// each domain.
    shared: usize,
}

/// Groups data nodes by their servers. Each node is given as its address and its failure domain,
/// which is `None` for a lost node.
pub fn registered<'a>(nodes: impl Iterator<Item = (&'a str, Option<&'a str>)>) -> Registered<'a> {
    let mut servers = Registered::new();
    for (address, domain) in nodes {
        if let Some(name) = server_of(address) {
            let known = servers.entry(name).or_default();
            *known = known.or(domain.map(|label| if label.is_empty() { name } else { label }));
        }
    }
    servers
}

/// Returns the largest odd number of voters that these servers and the setting `wanted` allow.
pub fn possible(servers: usize, wanted: usize) -> usize {
    servers.min(wanted).saturating_sub(1) | 1
}

impl Votes<'_> {
    /// Returns the next change, or `None`.
    pub fn next_change(&self) -> Option<CoordChange> {
        let change = self
            .best_change()
            .filter(|change| self.keeps_majority(change))?;
        if let CoordChange::Promote { node: new } | CoordChange::Replace { new, .. } = change {
            debug_assert!(
                self.is_ready_learner(new),
                "only a learner that is up and has caught up gets a vote"
            );
        }
        Some(change)
    }

    /// Returns whether `node` is a learner that responds, and lacks only a few entries.
    fn is_ready_learner(&self, node: u64) -> bool {
        let learners = self.members.iter().filter(|member| !member.voter);
        learners
            .filter(|learner| learner.node == node && self.is_up(learner))
            .any(|learner| learner.lag.is_some_and(|lag| lag <= CLOSE))
    }

    /// Returns whether more than half of the voters are up after a change.
    fn keeps_majority(&self, change: &CoordChange) -> bool {
        let will_vote = |member: &&CoordInfo| match *change {
            CoordChange::Add { .. } => member.voter,
            CoordChange::Promote { node } => member.voter || member.node == node,
            CoordChange::Remove { node } => member.voter && member.node != node,
            CoordChange::Replace { old, new } => {
                member.voter && member.node != old || member.node == new
            }
        };
        let voters = self.members.iter().filter(will_vote);
        2 * voters.clone().filter(|voter| self.is_up(voter)).count() > voters.count()
    }

    /// Returns whether the server of a member responds, and still has the metadata of that member.
    fn is_up(&self, member: &CoordInfo) -> bool {
        self.profile_if_up(name(member))
            .is_some_and(|profile| profile.member == Some(member.node))
    }

    fn best_change(&self) -> Option<CoordChange> {
        let has_left = |member: &&CoordInfo| {
            let is_replaced = self
                .profile_if_up(name(member))
                .is_some_and(|profile| profile.member != Some(member.node));
            is_replaced || !self.registered.contains_key(name(member))
        };
        let (mut gone, staying): (Vec<_>, Vec<_>) = self.members.iter().partition(has_left);
        // Remove the members that are down first, because the members that are still up may be
        // needed for the majority that commits this change.
        gone.sort_by_key(|member| self.is_up(member));
        let (voters, mut learners): (Vec<_>, Vec<_>) =
            staying.iter().copied().partition(|member| member.voter);
        learners.retain(|learner| self.profile_if_up(name(learner)).is_some());
        if voters.is_empty() && learners.is_empty() {
            return None;
        }
        if let Some(learner) = gone.iter().find(|member| !member.voter) {
            return Some(CoordChange::Remove { node: learner.node });
        }

        // The best candidates come first.
        let shared_with = |known: &[&CoordInfo], new: &str| {
            self.risk(known.iter().map(|member| name(member)).chain([new]))
                .shared
        };
        let mut free: Vec<_> = self
            .registered
            .keys()
            .filter_map(|server| self.profile_if_up(server))
            .collect();
        free.retain(|server| staying.iter().all(|member| name(member) != server.name));
        free.sort_by_cached_key(|server| shared_with(&staying, &server.name));
        learners.sort_by_cached_key(|learner| shared_with(&voters, name(learner)));

        let usable = voters.len() + learners.len();
        if let Some(new) = free
            .iter()
            .find(|server| usable < self.wanted || server.member.is_some())
        {
            return Some(add(&new.name));
        }
        if learners
            .iter()
            .any(|learner| learner.lag.is_none_or(|lag| lag > CLOSE))
        {
            return None;
        }

        match (gone.first(), learners.first()) {
            (Some(old), Some(new)) => Some(CoordChange::Replace {
                old: old.node,
                new: new.node,
            }),
            (Some(old), None) => Some(CoordChange::Remove { node: old.node }),
            (None, Some(new)) if voters.len() < possible(usable, self.wanted) => {
                Some(CoordChange::Promote { node: new.node })
            }
            (None, _) => self
                .demotion(&voters)
                .or_else(|| self.exchange(&voters, &learners, &free)),
        }
    }

    /// Returns why this server, the first of `servers`, has not yet become the voter or learner
    /// that it is meant to be.
    pub fn pending(&self) -> Option<&'static str> {
        let own = &self.servers.first()?.profile;
        let mut own_member = None;
        for member in self
            .members
            .iter()
            .filter(|member| name(member) == own.name)
        {
            if Some(member.node) != own.member {
                return Some("its vote still belongs to its former data directory");
            }
            if member.rolled_back.is_some() {
                return Some("its metadata differs after a rollback, and is about to be replaced");
            }
            if !member.leader && member.lag.is_none_or(|lag| lag > CLOSE) {
                return Some("its metadata has not caught up");
            }
            own_member = Some(member);
        }

        let has_no_vote = own_member.is_none_or(|member| !member.voter);
        let is_next = match self.best_change() {
            Some(CoordChange::Add { .. }) => own_member.is_none(),
            Some(CoordChange::Promote { .. } | CoordChange::Replace { .. }) => has_no_vote,
            Some(CoordChange::Remove { .. }) | None => false,
        };
        // A server without a vote also waits if the group has too few voters. It may be due for a
        // vote even if that is not the next change, because another server is being added or is
        // catching up.
        (is_next || has_no_vote && self.lacks_voters()).then_some("it is waiting to become a voter")
    }

    fn lacks_voters(&self) -> bool {
        let up = self
            .registered
            .keys()
            .filter_map(|server| self.profile_if_up(server));
        let voters = self.members.iter().filter(|member| member.voter);
        voters.count() < possible(up.count(), self.wanted)
    }

    /// Removes one voter if their number is even, because the extra vote tolerates no further
    /// failure. Does nothing while a server is down, because that server may become a voter when it
    /// returns, which makes the number odd again.
    fn demotion(&self, voters: &[&CoordInfo]) -> Option<CoordChange> {
        let is_final = self
            .registered
            .keys()
            .all(|server| self.profile_if_up(server).is_some());
        if !voters.len().is_multiple_of(2) || !is_final {
            return None;
        }
        let old = voters
            .iter()
            .min_by_key(|old| (self.risk(others(voters, old)), old.leader))?;
        Some(CoordChange::Remove { node: old.node })
    }

    /// Finds the move of a vote to another server that lowers the risk most, and returns its next
    /// step.
    fn exchange(
        &self,
        voters: &[&CoordInfo],
        learners: &[&CoordInfo],
        free: &[&Profile],
    ) -> Option<CoordChange> {
        let learners = learners
            .iter()
            .map(|learner| (name(learner), Some(learner.node)));
        let candidates = learners.chain(free.iter().map(|server| (&*server.name, None)));
        let moves = candidates
            .filter(|(new, _)| self.domain(new).is_some())
            .flat_map(|new| voters.iter().map(move |old| (*old, new)));
        let risk_after = |old, new| self.risk(others(voters, old).chain([new]));
        let (old, (new, learner)) =
            moves.min_by_key(|(old, (new, _))| (risk_after(old, new), old.leader))?;

        let is_better = risk_after(old, new) < self.risk(voters.iter().map(|voter| name(voter)));
        is_better
            .then(|| learner.map_or(add(new), |new| CoordChange::Replace { old: old.node, new }))
    }

    fn risk<'n>(&self, voters: impl Iterator<Item = &'n str>) -> Risk {
        let voter = |server: &str| Voter {
            works: self.profile_if_up(server).is_some() || self.domain(server).is_some(),
            server: server.into(),
            has_space: true,
        };
        let store = Store {
            voters: voters.map(voter).collect(),
            ..Store::default()
        };
        let domain = |server: &str| self.domain(server).unwrap_or(server).to_string();
        let domains: BTreeSet<_> = store
            .voters
            .iter()
            .map(|voter| domain(&voter.server))
            .collect();
        let is_needed = |lost: &&String| {
            store
                .without(|server| domain(server) == **lost)
                .spare_votes
                .is_none()
        };
        Risk {
            lost: store.voters.iter().filter(|voter| !voter.works).count(),
            needed_domains: domains.iter().filter(is_needed).count(),
            shared: store.voters.len() - domains.len(),
        }
    }

    fn domain(&self, server: &str) -> Option<&str> {
        *self.registered.get(server)?
    }

    fn profile_if_up(&self, server: &str) -> Option<&Profile> {
        let found = self
            .servers
            .iter()
            .find(|known| known.is_up && known.profile.name == server);
        found.map(|known| &known.profile)
    }
}

fn name(member: &CoordInfo) -> &str {
    member.server().unwrap_or_default()
}

fn others<'a>(voters: &'a [&CoordInfo], old: &'a CoordInfo) -> impl Iterator<Item = &'a str> {
    voters
        .iter()
        .filter(|voter| voter.node != old.node)
        .map(|voter| name(voter))
}

fn add(server: &str) -> CoordChange {
    CoordChange::Add {
        addr: server_address(server),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn member(node: u64, addr: String, voter: bool) -> CoordInfo {
        CoordInfo {
            node,
            addr,
            voter,
            leader: node == 1,
            lag: Some(0),
            rolled_back: None,
        }
    }

    /// Builds a cluster from a text with one word for each server. A word has the server's name,
    /// then `V` for a voter or `L` for a learner. Then follow `?` if the server is down, `!` if its
    /// disks are lost, `0` if it has lost its metadata, `-` if it was removed, and `/` with its
    /// rack. The first server leads.
    fn cluster(words: &str) -> (Vec<CoordInfo>, Vec<PeerStatus>, Registered<'_>) {
        let (mut members, mut servers, mut registered) =
            (Vec::new(), Vec::new(), Registered::new());
        for (node, word) in (1..).zip(words.split(' ')) {
            let (name, is_member) = (&word[..1], word.contains(['V', 'L']));
            members
                .extend(is_member.then(|| member(node, server_address(name), word.contains('V'))));
            let id = (is_member && !word.contains('0')).then_some(node);
            let profile = Profile {
                name: name.into(),
                member: id,
                ..Profile::default()
            };
            servers.push(PeerStatus {
                profile,
                address: String::new(),
                is_up: !word.contains('?'),
            });
            let domain = (!word.contains('!')).then(|| word.split('/').nth(1).unwrap_or(name));
            registered.extend((!word.contains('-')).then_some((name, domain)));
        }
        (members, servers, registered)
    }

    /// Returns the members after all changes.
    fn settled(words: &str) -> String {
        let (mut members, mut servers, registered) = cluster(words);
        for fresh in 10..20 {
            let votes = Votes {
                members: &members,
                servers: &servers,
                registered: registered.clone(),
                wanted: 3,
            };
            let (gone, promoted) = match votes.next_change() {
                None => {
                    let shown = |member: &CoordInfo| {
                        format!(
                            "{}{}{}",
                            &member.addr[..1],
                            if member.voter { "V" } else { "L" },
                            if member.node < 10 { "" } else { "+" }
                        )
                    };
                    return members.iter().map(shown).collect::<Vec<_>>().join(" ");
                }
                Some(CoordChange::Add { addr }) => {
                    let server = servers
                        .iter_mut()
                        .find(|server| server.profile.name == addr[..1]);
                    server.unwrap().profile.member = Some(fresh);
                    members.push(member(fresh, addr, false));
                    (0, 0)
                }
                Some(CoordChange::Promote { node }) => (0, node),
                Some(CoordChange::Remove { node }) => (node, 0),
                Some(CoordChange::Replace { old, new }) => (old, new),
            };
            members.retain(|member| member.node != gone);
            members
                .iter_mut()
                .for_each(|member| member.voter |= member.node == promoted);
        }
        panic!("{words} does not settle");
    }

    #[test]
    fn learner_waits_while_the_third_server_joins() {
        for (words, b_waits) in [
            ("aV bL", false),
            ("aV bL c?", false),
            ("aV bL c", true),
            ("aV bL cL", true),
            ("aV bV cL", false),
            ("aV bL cV dV", false),
        ] {
            let (members, mut servers, registered) = cluster(words);
            servers.swap(0, 1);
            let votes = Votes {
                members: &members,
                servers: &servers,
                registered,
                wanted: 3,
            };
            assert_eq!(votes.pending().is_some(), b_waits, "{words}");
        }
    }

    #[test]
    fn votes_settle() {
        for (servers, expected) in [
            ("aV-", "aV"),
            ("aV b", "aV bL+"),
            ("aV b c d", "aV bV+ cV+"),
            ("aV bL? c", "aV bL cL+"),
            ("aV bL? c d", "aV bL cV+ dV+"),
            ("aV bV cV? d", "aV bV cV"),
            ("aV bV cV?- d", "aV bV dV+"),
            ("aV bV cV-", "aV bL+"),
            ("aV bV c?", "aV bV"),
            ("aV bV cV?! d e", "aV bV dV+"),
            ("aV bV cV?!", "aV bV cV"),
            ("aV/1 bV/1 cV/2 d/2", "aV bV cV"),
            ("aV/1 bV/1 cV/2 d/2 e/3 f/3", "aV cV eV+ bL+"),
            ("aV/1 b/1 c/2 d/2 e/3 f/3", "aV cV+ eV+"),
            ("aV/1 bV/2 cV?!/3 d/1 e/3", "aV bV eV+"),
            ("aV bV c", "aV bV cV+"),
            ("aV bV cV0", "aV bV cV+"),
            ("aV bL0", "aV bL+"),
            ("aV- bL", "bV"),
            ("aV bV- cV?", "aV bV cV"),
            ("aV bV- cV?!", "aV bV cV"),
            ("aV bV- cV?-", "aV"),
            ("aV bV- cV? d", "aV cV dV+"),
            ("aV bV cV- dV? eV?", "aV bV cV dV eV"),
        ] {
            assert_eq!(settled(servers), expected, "{servers}");
        }
    }
}
