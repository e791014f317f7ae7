//! The list of servers that operators see.

use std::collections::BTreeMap;

use api::admin::{CoordInfo, NodeInfo};
use serde::{Deserialize, Serialize};

use crate::{Sighting, names};

/// The path of the list. It needs the admin token.
pub const PATH: &str = "/v1/admin/servers";

/// The response of [`PATH`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Listing {
    /// The address for `--join` of the server that responds.
    pub join: String,
    /// The servers that have a disk or a coordinator in the cluster, by name.
    pub servers: Vec<Server>,
}

/// A server.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Server {
    /// Its name.
    pub name: String,
    /// The address at which it was last seen.
    pub address: Option<String>,
    /// Whether it answers.
    pub is_up: bool,
    /// Its coordinator, if that belongs to the group.
    pub coordinator: Option<CoordInfo>,
    /// Its data nodes.
    pub disks: Vec<NodeInfo>,
}

/// Groups nodes and coordinators by their servers.
pub fn group(nodes: Vec<NodeInfo>, members: Vec<CoordInfo>, seen: &[Sighting]) -> Vec<Server> {
    let mut servers: BTreeMap<String, Server> = BTreeMap::new();
    for node in nodes {
        if let Some(name) = names::server(&node.addr) {
            servers.entry(name.into()).or_default().disks.push(node);
        }
    }
    for member in members {
        if let Some(name) = names::server(&member.addr).map(str::to_string) {
            servers.entry(name).or_default().coordinator = Some(member);
        }
    }
    let complete = |(name, server): (String, Server)| {
        let seen = seen.iter().find(|it| it.profile.name == name);
        Server {
            address: seen.map(|it| it.address.clone()),
            is_up: seen.is_some_and(|it| it.is_up),
            name,
            ..server
        }
    };
    servers.into_iter().map(complete).collect()
}
