//! Passes the list of servers from a MinIO command line to a kvfs server, and finds that server's
//! own position in the list.
//!
//! With that list, the server itself forms or joins the cluster (see `membership::admission`).

use std::convert::Infallible;
use std::time::Duration;

use anyhow::{Result, bail};
use axum::Router;
use bootstrap::server::ServerOptions;
use http::{StatusCode, Uri};
use platform::retry::retry;
use server::config::{ListedServer, ServerList};
use server::data_dir::DataDir;
use server::{Config, Peers, Platform};

use crate::compatibility::is_early_check;
use crate::folders::has_plain_store;
use crate::launch::Cluster;

/// Pause between two lookups of the listed names.
const RETRY: Duration = Duration::from_millis(500);

/// Time for which the readiness check passes while none of the listed DNS names resolves to this
/// server. Kubernetes may publish the name only after the check has passed, and caches a failed
/// lookup for 30 seconds.
const PUBLISHED_WITHIN: Duration = Duration::from_secs(60);

/// Adds the list of servers to `config`, and gives a new server its name.
///
/// It uses blocking file I/O, so call it before the server starts.
pub async fn run(cluster: &Cluster, config: &mut Config, platform: &Platform) -> Result<()> {
    let Peers::Gossip(settings) = &mut config.peers else {
        return Ok(());
    };
    let has_started = DataDir::real(&config.data_dir).server_file().exists();
    let has_name = has_started || config.disks.iter().any(|disk| has_plain_store(disk));
    let has_secret = has_started || config.secrets.cluster.is_some();

    // Look for this server in DNS only if it lacks its name or the cluster secret. A server that
    // has both must start even if DNS does not work.
    let mut own = None;
    if !has_name || !has_secret {
        let position = find_self(cluster, &config.addr, platform).await?;
        if !has_name {
            settings.name.get_or_insert(cluster.name_of(position));
        }
        own = Some(position);
    }

    let addresses = cluster.addresses().into_iter().enumerate();
    let servers = addresses.map(|(position, address)| ListedServer {
        name: cluster.name_of(position),
        address,
    });
    settings.list = Some(ServerList {
        servers: servers.collect(),
        own,
    });
    Ok(())
}

/// Waits until a listed DNS name resolves to this server, and returns its position in the list.
/// Responds to health checks meanwhile.
async fn find_self(cluster: &Cluster, address: &str, platform: &Platform) -> Result<usize> {
    let begun = tokio::time::Instant::now();
    let checks: Router = Router::new().fallback(async move |uri: Uri| {
        let is_unlisted = begun.elapsed() > PUBLISHED_WITHIN && uri.path().ends_with("/ready");
        let status = if is_early_check(uri.path()) && !is_unlisted {
            StatusCode::OK
        } else {
            StatusCode::SERVICE_UNAVAILABLE
        };
        (status, "none of the listed names leads to this server\n")
    });
    let listener = platform.listeners.bind(address).await?;
    let listener = listener.with_tls(platform.tls.clone());

    let find = || {
        let cluster = cluster.clone();
        async move { tokio::task::spawn_blocking(move || cluster.find_self()).await? }
    };
    let logged = std::sync::Once::new();
    let finding = retry(find, |error: anyhow::Error, _| {
        logged.call_once(|| tracing::warn!("this server is not in the list yet: {error:#}"));
        Ok::<_, Infallible>(RETRY)
    });
    tokio::select! {
        found = finding => Ok(found?),
        () = listener.run(checks, ServerOptions::default(), Default::default()) => {
            bail!("the listener on {address} has ended")
        }
    }
}
