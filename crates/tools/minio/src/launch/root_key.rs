//! Finds the root key of a server under the name `minio`, if no variable names one.
//!
//! Everybody knows MinIO's default key, so a new store gets it only if no other machine can reach
//! the server.

use std::net::SocketAddr;
use std::path::Path;

use anyhow::{Result, bail, ensure};

use super::{SECRETS, Variables};
use crate::compatibility::DEFAULT_KEY;
use crate::variables::{ALIASES, is_on};

/// Where the root key of a store comes from, if the settings have none.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Origin {
    /// The store exists, is restored, or runs on other servers, and so has its keys.
    Store,
    /// The store is a new copy of MinIO's drives, which do not record their root key.
    Volume,
    /// The store is new and empty.
    Nowhere,
}

impl Variables {
    /// Returns where the root key comes from. Call it before the servers of a command line are
    /// filled in as peers, because only a server with the cluster secret counts as joining them.
    pub(super) fn key_origin(&self, has_store: bool, is_listed: bool, has_volume: bool) -> Origin {
        let joins = self.has("KVFS_JOIN") || (is_listed && self.has_cluster_secret());
        let awaits_restore = self.peek("KVFS_AWAIT_RESTORE");
        if has_store || joins || awaits_restore.is_some_and(|value| is_on(&value)) {
            Origin::Store
        } else if has_volume {
            Origin::Volume
        } else {
            Origin::Nowhere
        }
    }

    /// Fails if a new store would lack a root key of its own. Call [`Self::listeners`] first.
    pub(super) fn root_key(&mut self, origin: Origin) -> Result<()> {
        let names = ALIASES[..2]
            .iter()
            .flat_map(|(own, others)| std::iter::once(own).chain(*others));
        let names: Vec<_> = names
            .flat_map(|name| [name.to_string(), format!("{name}_FILE")])
            .collect();
        if names.iter().any(|name| self.has(name)) {
            return Ok(());
        }
        // MinIO's image looks for secrets with these names.
        if Path::new(SECRETS).join("access_key").exists() {
            self.set("MINIO_ROOT_USER_FILE", format!("{SECRETS}/access_key"));
            self.set("MINIO_ROOT_PASSWORD_FILE", format!("{SECRETS}/secret_key"));
            return Ok(());
        }
        if let Some(empty) = names.iter().find(|name| self.0.contains_key(*name)) {
            bail!("{empty} is empty; give it a value, or remove it");
        }
        if origin == Origin::Store {
            return Ok(());
        }

        ensure!(
            origin != Origin::Volume,
            "set MINIO_ROOT_USER and MINIO_ROOT_PASSWORD: MinIO's volume does not say which key \
             has protected it. If MinIO had none, set both to {DEFAULT_KEY}"
        );
        // The console's address serves S3 too.
        let is_local = self
            .peek("KVFS_ADDR")
            .is_some_and(|address| is_loopback(&address))
            && self
                .peek("KVFS_UI_ADDR")
                .is_none_or(|address| is_loopback(&address));
        ensure!(
            is_local,
            "set MINIO_ROOT_USER and MINIO_ROOT_PASSWORD: other machines can reach this new \
             store, and everybody knows the default key {DEFAULT_KEY}. A server needs neither \
             variable if --address and any --console-address are on 127.0.0.1"
        );
        self.set("KVFS_ROOT_USER", DEFAULT_KEY);
        self.set("KVFS_ROOT_PASSWORD", DEFAULT_KEY);
        Ok(())
    }
}

fn is_loopback(address: &str) -> bool {
    let socket = address.parse::<SocketAddr>();
    address.starts_with("localhost:") || socket.is_ok_and(|socket| socket.ip().is_loopback())
}
