//! The list of servers that operators see.

use std::collections::BTreeMap;

use admin_api::endpoints::responses::Server;
use admin_api::status::{CoordInfo, NodeInfo};

use crate::PeerStatus;

/// Groups nodes and coordinators by their servers.
pub fn group(nodes: Vec<NodeInfo>, members: Vec<CoordInfo>, seen: &[PeerStatus]) -> Vec<Server> {
    let mut servers: BTreeMap<String, Server> = BTreeMap::new();
    for node in nodes {
        if let Some(name) = node.server() {
            servers.entry(name.into()).or_default().disks.push(node);
        }
    }
    for member in members {
        if let Some(name) = member.server().map(str::to_string) {
            servers.entry(name).or_default().coordinator = Some(member);
        }
    }
    let complete = |(name, server): (String, Server)| {
        let seen = seen.iter().find(|known| known.profile.name == name);
        Server {
            address: seen.map(|known| known.address.clone()),
            is_up: seen.is_some_and(|known| known.is_up),
            name,
            ..server
        }
    };
    servers.into_iter().map(complete).collect()
}
