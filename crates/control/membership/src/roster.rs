//! The servers as one of them has seen them in a round of gossip.

use std::collections::{BTreeMap, BTreeSet};

use admin_api::endpoints::responses::Mount;
use admin_api::status::CoordInfo;
use admin_api::status::servers::{ServerRole, ServerState};
use domain::member::DiskId;

use crate::admission::Description;
use crate::gossip::{Gossip, Responses};
use crate::{Report, old_servers};

/// The result of a round, in which a server has contacted each known address once.
#[derive(Default)]
pub struct Roster {
    /// The name of the server that has asked.
    pub own: String,
    /// The servers that have responded and are not shutting down, including this one.
    pub up: BTreeMap<String, Peer>,
    /// The last addresses of all servers.
    pub addresses: BTreeMap<String, String>,
    /// The servers whose gossip messages keep timing out.
    pub timed_out: BTreeSet<String>,
    /// The disks that each server has last reported, even if it is down now.
    pub mounts: BTreeMap<String, Vec<Mount>>,
    /// The servers of a MinIO command line that are running, but cannot gossip because they lack
    /// the cluster secret. They are only looked for while there is no leader.
    pub newcomers: BTreeMap<String, Description>,
}

/// A server that has responded.
#[derive(Default)]
pub struct Peer {
    /// The id of its coordinator, if that belongs to a group.
    pub member: Option<u64>,
    /// The server's report.
    pub report: Report,
    /// The other servers that respond to it.
    pub reaches: BTreeSet<String>,
}

impl Roster {
    /// Takes each server's response from its address in the address book, so that a second process
    /// with the same name is ignored.
    pub fn new(own: &Gossip, addresses: BTreeMap<String, String>, responses: &Responses) -> Self {
        let others = addresses.iter().filter_map(|(name, address)| {
            responses
                .get(address)?
                .as_ref()
                .ok()
                .filter(|gossip| gossip.profile.name == *name)
        });
        let peers = others.chain([own]).map(|gossip| {
            let peer = Peer {
                member: gossip.profile.member,
                report: old_servers::report_of(gossip),
                reaches: gossip
                    .others
                    .iter()
                    .map(|server| server.profile.name.clone())
                    .collect(),
            };
            (gossip.profile.name.clone(), peer)
        });
        Self {
            own: own.profile.name.clone(),
            up: peers.filter(|(_, peer)| !peer.report.is_stopping).collect(),
            addresses,
            ..Self::default()
        }
    }

    /// Returns the number of servers that `name` reaches. A server does not count if its own report
    /// says that it cannot reach `name`.
    pub fn links_of(&self, name: &str) -> usize {
        let reached = self.up.get(name).into_iter().flat_map(|peer| &peer.reaches);
        reached
            .filter(|other| {
                self.up
                    .get(*other)
                    .is_none_or(|peer| peer.reaches.contains(name))
            })
            .count()
    }

    /// Returns the pairs of servers that are up, but do not respond to each other in time.
    pub fn broken_links(&self) -> BTreeSet<[String; 2]> {
        let links = self.up.iter().flat_map(|(name, peer)| {
            let silent = peer
                .report
                .timed_out
                .iter()
                .filter(|other| self.up.contains_key(*other));
            silent.map(move |other| [name.min(other).clone(), name.max(other).clone()])
        });
        links.collect()
    }

    /// Returns whether the server of a member responds, and still has that member's metadata.
    pub fn has(&self, member: &CoordInfo) -> bool {
        let server = member.server().and_then(|name| self.up.get(name));
        server.is_some_and(|peer| peer.member == Some(member.node))
    }

    /// Returns what is known about the disk with this address.
    pub fn mount(&self, address: &str) -> Option<&Mount> {
        let disk = DiskId::from_address(address)?;
        let mounts = self.mounts.get(&disk.server)?;
        mounts.iter().find(|mount| mount.slot == disk.slot)
    }

    /// Returns the name of a disk for people: `a:/mnt/d2`, or `a:disk2` without its path.
    pub fn disk_name(&self, address: &str) -> Option<String> {
        let disk = DiskId::from_address(address)?;
        Some(match self.mount(address) {
            Some(mount) => disk.name_at(&mount.path),
            None => disk.to_string(),
        })
    }

    /// Returns the release of a server and its level, a number that says which commands it knows.
    /// `None` if the server is down.
    pub fn version_of(&self, name: &str) -> Option<String> {
        self.up.get(name)?.report.version.clone()
    }

    /// Returns whether a server has said that an operator must accept its new disks.
    pub fn awaits_acceptance(&self, name: &str) -> bool {
        self.up
            .get(name)
            .is_some_and(|peer| peer.report.awaits_acceptance())
    }

    /// Describes a server for the status.
    pub fn state_of(&self, name: &str, members: &[CoordInfo]) -> ServerState {
        let report = self.up.get(name).map(|peer| &peer.report);
        let own = members
            .iter()
            .filter(|member| member.server() == Some(name));
        ServerState {
            name: name.into(),
            address: self.addresses.get(name).cloned(),
            is_up: report.is_some(),
            role: match own.max_by_key(|member| member.voter) {
                Some(_) if report.is_some_and(|report| report.leads) => ServerRole::Leader,
                Some(member) if member.voter => ServerRole::Voter,
                Some(_) => ServerRole::Learner,
                None => ServerRole::None,
            },
            waits_for: report.and_then(|report| report.unready.clone().or(report.lacks.clone())),
            version: self.version_of(name),
        }
    }
}
