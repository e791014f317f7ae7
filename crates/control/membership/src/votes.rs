//! Decides which servers vote on the metadata. The leader makes one change at a time.
//!
//! Two voters fail twice as often as one. So the second server is a learner until a third has
//! caught up. A server that is down keeps its vote, because that may be a restart: its vote moves
//! only after an operator has removed it, or when it returns without its metadata.

use std::collections::BTreeSet;

use api::admin::{CoordChange, CoordInfo};

use crate::{PeerStatus, names};

/// The most entries that a learner may lack when it gets a vote.
const CLOSE: u64 = 1000;

/// Returns the next change, or `None`. `registered` are the servers with a disk in the cluster, and
/// `wanted` is the number of voters. `servers` must have answered after the last change.
pub fn next_change(
    members: &[CoordInfo],
    servers: &[PeerStatus],
    registered: &BTreeSet<&str>,
    wanted: usize,
) -> Option<CoordChange> {
    let name = |member: &CoordInfo| names::server(&member.addr).unwrap_or_default().to_string();
    let up = || servers.iter().filter(|it| it.is_up).map(|it| &it.profile);
    let answer = |member: &CoordInfo| up().find(|it| it.name == name(member));
    let has_left = |member: &&CoordInfo| {
        let is_replaced = answer(member).is_some_and(|it| it.member != Some(member.node));
        is_replaced || !registered.contains(&*name(member))
    };
    let (gone, staying): (Vec<_>, Vec<_>) = members.iter().partition(has_left);
    let (voters, mut learners): (Vec<_>, Vec<_>) = staying.iter().copied().partition(|it| it.voter);
    learners.retain(|it| answer(it).is_some());
    if voters.is_empty() && learners.is_empty() {
        return None;
    }

    if let Some(learner) = gone.iter().find(|it| !it.voter) {
        return Some(CoordChange::Remove { node: learner.node });
    }
    let is_free = |name: &str| {
        registered.contains(name)
            && !staying
                .iter()
                .any(|it| names::server(&it.addr) == Some(name))
    };
    let usable = voters.len() + learners.len();
    if let Some(free) = up()
        .find(|it| is_free(&it.name))
        .filter(|_| usable < wanted)
    {
        return Some(CoordChange::Add {
            addr: names::of_server(&free.name),
        });
    }
    if learners
        .iter()
        .any(|it| it.lag.is_none_or(|lag| lag > CLOSE))
    {
        return None;
    }
    match (gone.first(), learners.first()) {
        (Some(old), Some(new)) => Some(CoordChange::Replace {
            old: old.node,
            new: new.node,
        }),
        (Some(old), None) => Some(CoordChange::Remove { node: old.node }),
        // The largest odd number of voters that is possible.
        (None, Some(new)) if voters.len() < (usable.min(wanted) - 1) | 1 => {
            Some(CoordChange::Promote { node: new.node })
        }
        (None, _) => None,
    }
}

/// Returns why the first of `servers` does not have its final place among the coordinators yet.
/// The arguments are those of [`next_change`].
pub fn pending(
    members: &[CoordInfo],
    servers: &[PeerStatus],
    registered: &BTreeSet<&str>,
    wanted: usize,
) -> Option<&'static str> {
    let own = &servers.first()?.profile;
    let address = names::of_server(&own.name);
    let mut is_member = false;
    for member in members.iter().filter(|it| it.addr == address) {
        if Some(member.node) != own.member {
            return Some("its vote still belongs to its former data directory");
        }
        if member.rolled_back.is_some() {
            return Some(
                "its metadata were rolled back: stop it, and move `meta` out of its data directory",
            );
        }
        if !member.leader && member.lag.is_none_or(|lag| lag > CLOSE) {
            return Some("its metadata have not caught up");
        }
        is_member = true;
    }
    let is_next = match next_change(members, servers, registered, wanted)? {
        CoordChange::Add { .. } => !is_member,
        CoordChange::Promote { .. } | CoordChange::Replace { .. } => {
            members.iter().any(|it| it.addr == address && !it.voter)
        }
        CoordChange::Remove { .. } => false,
    };
    is_next.then_some("it waits for its vote")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Profile;

    /// Servers are words: a name, `V` or `L` for its member, then `?` if it is down, `0` if it has
    /// lost its metadata, or `-` if it was removed. Returns the members after all changes.
    fn settled(words: &str) -> String {
        let (mut members, mut servers, mut registered) = (Vec::new(), Vec::new(), BTreeSet::new());
        let member = |node, addr, voter| CoordInfo {
            node,
            addr,
            voter,
            leader: false,
            lag: Some(0),
            rolled_back: None,
        };
        for (node, word) in (1..).zip(words.split(' ')) {
            let (name, is_member) = (&word[..1], word.contains(['V', 'L']));
            members.extend(
                is_member.then(|| member(node, names::of_server(name), word.contains('V'))),
            );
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
            registered.extend((!word.contains('-')).then_some(name));
        }
        for fresh in 10..20 {
            let (gone, promoted) = match next_change(&members, &servers, &registered, 3) {
                None => {
                    let shown = |it: &CoordInfo| {
                        format!(
                            "{}{}{}",
                            &it.addr[..1],
                            if it.voter { "V" } else { "L" },
                            if it.node < 10 { "" } else { "+" }
                        )
                    };
                    return members.iter().map(shown).collect::<Vec<_>>().join(" ");
                }
                Some(CoordChange::Add { addr }) => {
                    let server = servers.iter_mut().find(|it| it.profile.name == addr[..1]);
                    server.unwrap().profile.member = Some(fresh);
                    members.push(member(fresh, addr, false));
                    (0, 0)
                }
                Some(CoordChange::Promote { node }) => (0, node),
                Some(CoordChange::Remove { node }) => (node, 0),
                Some(CoordChange::Replace { old, new }) => (old, new),
            };
            members.retain(|it| it.node != gone);
            members
                .iter_mut()
                .for_each(|it| it.voter |= it.node == promoted);
        }
        panic!("{words} does not settle");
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
            ("aV bV cV-", "aV bV"),
            ("aV bV c", "aV bV cV+"),
            ("aV bV cV0", "aV bV cV+"),
            ("aV bL0", "aV bL+"),
            ("aV- bL", "bV"),
        ] {
            assert_eq!(settled(servers), expected, "{servers}");
        }
    }
}
