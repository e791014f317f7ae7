//! Finds the data node of a disk with a name such as `a:/mnt/d2`.

use std::fmt;
use std::path::Path;

use admin_api::endpoints::responses::Server;
use admin_api::status::NodeInfo;
use anyhow::{Result, bail};
use client::HttpAdmin;
use domain::member::{DiskId, DiskNames};
use membership::disk_names;

use super::servers::disk_name;
use super::{list, named};
use crate::errors::NotFound;

/// The name of a server, and the mount point or the number of one of its disks.
#[derive(Clone)]
pub struct DiskName {
    pub(super) server: String,
    pub(super) path: String,
}

/// Returns the address of a node, which is given as `SERVER:PATH` or as that address.
pub(super) async fn address_of(admin: &HttpAdmin, text: &str) -> Result<String> {
    match DiskName::parse(text) {
        // An address has a colon too, but that is followed by a port or by the `//` of a URL. Only
        // a single slash begins a disk's path.
        Ok(disk) if disk.path.starts_with('/') && !disk.path.starts_with("//") => {
            disk.address(&named(list(admin).await?, &disk.server)?)
        }
        _ => Ok(text.into()),
    }
}

/// Fetches the names of all disks. A store that runs as separate `dn` and `coord` processes has no
/// list of servers, and a caller may lack the permission to read that list. The output is still
/// useful without the names, so errors are ignored.
pub(super) async fn all(admin: &HttpAdmin) -> DiskNames {
    let servers = list(admin)
        .await
        .map(|listing| listing.servers)
        .unwrap_or_default();
    let disks: Vec<_> = servers
        .into_iter()
        .flat_map(|server| server.disks)
        .collect();
    disk_names::of_nodes(&disks)
}

impl DiskName {
    /// Parses `SERVER:PATH`. The address of a disk, which alerts and JSON contain, works too.
    pub(super) fn parse(text: &str) -> Result<Self, &'static str> {
        if let Some(DiskId { server, slot }) = DiskId::from_address(text) {
            return Ok(Self {
                server,
                path: format!("disk{slot}"),
            });
        }
        let (server, path) = text
            .split_once(':')
            .filter(|(server, path)| !server.is_empty() && !path.is_empty())
            .ok_or("expected a name such as a:/mnt/d2, as `kvfs disk list` shows it")?;
        Ok(Self {
            server: server.into(),
            path: path.into(),
        })
    }

    /// Fetches the disk's data node.
    pub(super) async fn fetch(&self, admin: &HttpAdmin) -> Result<NodeInfo> {
        self.node(&named(list(admin).await?, &self.server)?)
    }

    /// Returns the disk's data node.
    pub(super) fn node(&self, server: &Server) -> Result<NodeInfo> {
        let address = self.address(server)?;
        let found = server.disks.iter().find(|disk| disk.addr == address);
        let unused = || {
            NotFound(format!(
                "the store does not use {self}; see `kvfs disk list`"
            ))
        };
        Ok(found.ok_or_else(unused)?.clone())
    }

    /// Returns the address of the disk's data node, which need not be registered yet.
    pub(super) fn address(&self, server: &Server) -> Result<String> {
        let name = self.to_string();
        // The status calls a disk `a:disk2` while it does not know the path.
        let number = self.path.strip_prefix("disk").unwrap_or(&self.path);
        let is_named = |node: &&NodeInfo| {
            Path::new(disk_name(node)) == Path::new(&name)
                || node
                    .disk_id()
                    .is_some_and(|disk| number.parse() == Ok(disk.slot))
        };
        if let Some(disk) = server.disks.iter().find(is_named) {
            return Ok(disk.addr.clone());
        }

        // Also search the mounts, because a new disk at the path of a removed one has no data node
        // yet.
        let mount = server.mounts.iter().find(|mount| {
            Path::new(&mount.path) == Path::new(&self.path)
                || mount.slot > 0 && number.parse() == Ok(mount.slot)
        });
        let Some(mount) = mount else {
            let known: Vec<_> = server.disks.iter().map(disk_name).collect();
            let others = if known.is_empty() {
                String::new()
            } else {
                format!(", only {}", known.join(", "))
            };
            bail!(NotFound(format!(
                "there is no disk {name:?}{others}; see `kvfs disk list`"
            )));
        };
        Ok(DiskId::new(&server.name, mount.slot).address())
    }
}

impl fmt::Display for DiskName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.server, self.path)
    }
}
