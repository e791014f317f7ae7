//! Finds out what runs at each server address of a MinIO command line. The probing server need not
//! be a member of the cluster.

use std::io::ErrorKind;
use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use bootstrap::Secret;
use client::Connector;
use futures_util::future::join_all;
use membership::admission::Newcomer;
use membership::admission::rules::Presence;
use membership::{Profile, gossip};

use crate::config::{ClusterConfig, ServerList};
use crate::identity::ServerIdentity;
use crate::identity::server_file::ServerFile;
use crate::peers::links::Links;
use crate::peers::network::Network;
use crate::process::environment::Platform;

/// Time within which a running cluster should admit a new server. It is longer than an election,
/// and longer than the pause between the leader's attempts to admit a server.
pub const ADMITTED_WITHIN: Duration = Duration::from_secs(15);

/// Timeout for a connection and its TLS handshake. Gossip uses the same value.
const CONNECT_WITHIN: Duration = Duration::from_secs(2);

/// Returns what runs at each listed address, in the order of the list.
pub async fn survey(
    machine: &Platform,
    settings: &ClusterConfig,
    list: &ServerList,
    secret: &Secret,
) -> Result<Vec<Presence>> {
    let server_file = ServerFile {
        name: "new".into(),
        ..ServerFile::default()
    };
    let links = Links::new(
        machine,
        settings,
        &server_file,
        &Profile::default(),
        secret,
        "",
    )?;
    let http = machine.http_to_coords(None);

    let mut probes = Vec::new();
    for server in &list.servers {
        let newcomer = Newcomer {
            http: &http,
            address: &server.address,
            entropy: &*machine.entropy,
        };
        probes.push(probe(newcomer, &*links.platform.to_coords));
    }
    Ok(join_all(probes).await)
}

/// Returns whether this server has a cluster secret that no other running server of its list has.
pub async fn has_wrong_secret(
    settings: &ClusterConfig,
    machine: &Platform,
    identity: &ServerIdentity,
    network: &Network,
) -> Result<bool> {
    let Some(list) = &settings.list else {
        return Ok(false);
    };
    if network.started_at.elapsed() < ADMITTED_WITHIN || network.reports().len() > 1 {
        return Ok(false);
    }
    let found = survey(machine, settings, list, &identity.keys.cluster).await?;
    Ok(found.iter().any(Presence::has_other_secret))
}

/// Looks for listed servers that wait for the cluster secret while no leader can send it. They do
/// not gossip, so the status would otherwise advise to start them. Dropping the future stops the
/// loop.
pub async fn watch_newcomers(
    settings: Arc<ClusterConfig>,
    machine: Platform,
    network: Arc<Network>,
) {
    let Some(list) = &settings.list else {
        return;
    };
    let http = machine.http_to_coords(None);
    loop {
        tokio::time::sleep(gossip::EVERY).await;
        let reports = network.reports();
        let has_leader = reports.values().any(|report| report.leads);
        let mut probes = Vec::new();
        for server in &list.servers {
            if has_leader || reports.contains_key(&server.name) {
                continue;
            }
            let newcomer = Newcomer {
                http: &http,
                address: &server.address,
                entropy: &*machine.entropy,
            };
            probes.push(async move { Some((server.name.clone(), newcomer.describe().await?)) });
        }
        let found = join_all(probes).await;
        *network.newcomers.lock() = found.into_iter().flatten().collect();
    }
}

async fn probe(newcomer: Newcomer<'_>, tls: &dyn Connector) -> Presence {
    if let Some(description) = newcomer.describe().await {
        return Presence::Waiting(description);
    }
    // An open port alone proves nothing, because a proxy may accept connections for a server that
    // is down. Only a handshake that gets a response counts.
    match tokio::time::timeout(CONNECT_WITHIN, tls.connect(newcomer.address)).await {
        Ok(Ok(_)) => Presence::SameSecret,
        Ok(Err(error)) if error.kind() == ErrorKind::InvalidData => Presence::OtherSecret,
        _ => Presence::Absent,
    }
}
