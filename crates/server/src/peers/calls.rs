//! Requests from one server to another, on the cluster port.

use std::collections::BTreeMap;
use std::time::Duration;

use admin::{OtherServers, Topic};
use admin_api::endpoints::requests::WhichDisk;
use admin_api::recovery::RecoveryRequest;
use admin_api::status::CoordInfo;
use admin_api::status::warning::Warning;
use anyhow::{Context, Result, anyhow, bail, ensure};
use api::chunk_store::NodeIdentity;
use client::HttpRequest;
use domain::NodeId;
use domain::member::{server_address, server_of};
use futures_util::future::join_all;
use http::Method;
use membership::LogEnd;
use membership::generations::Promise;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use crate::config::ClusterConfig;
use crate::peers::leader::ToLeader;
use crate::peers::network::Network;
use crate::process::Process;
use crate::process::data_nodes::Disks;

/// The path of all calls.
pub const PATH: &str = "/v1/servers/call";

/// Timeout of a call. It is long, because `Request::Backlog` may have to scan all queued repairs.
const TIMEOUT: Duration = Duration::from_secs(300);

/// Timeout of a call that only writes a small file, or contacts a key service such as Vault.
pub const SHORT_TIMEOUT: Duration = Duration::from_secs(6);

/// Time that a stopping server allows for backing up the last metadata changes to the data disks.
/// Docker kills a container after ten seconds.
const FLUSH_WITHIN: Duration = Duration::from_secs(7);

/// Time that a stopping server allows for telling the leader about its stop. It is long enough for
/// a handover of the leadership.
const ANNOUNCE_WITHIN: Duration = Duration::from_secs(1);

/// Pause between two attempts of a flush or an announcement.
const RETRY: Duration = Duration::from_millis(100);

/// A request to another server. The response is a JSON `Result` whose error is a string.
#[derive(Serialize, Deserialize)]
pub struct Call {
    /// The id of the receiving process. A server name is not enough, because two clusters can have
    /// the same secret and the same names.
    pub run: u64,
    /// What that process is asked to do.
    pub request: Request,
}

/// A request to check whether servers may stop.
#[derive(Serialize, Deserialize)]
pub struct StopQuery {
    /// The servers or failure domains that would stop.
    pub without: Vec<String>,
    /// Maximum number of chunk and stripe records that the leader may read to get an exact result.
    pub max_units: u64,
}

/// The kinds of request.
#[derive(Serialize, Deserialize)]
pub enum Request {
    /// The leader writes all metadata changes to the metadata backup on the data disks.
    Flush,
    /// The leader returns the work that is still pending for these disks, as an `Option<String>`.
    Backlog(Vec<NodeId>),
    /// The server takes a step of a recovery, and returns a `RecoveryState`.
    Recover(RecoveryRequest),
    /// The leader says whether servers may stop, as a `Result<Check, UnknownName>`.
    Check(StopQuery),
    /// The server returns diagnostics that only its own gateway has.
    Local(Topic),
    /// Tells the server which generation of the metadata the operator has chosen. The server
    /// returns whether it has acted on the choice. Each recovery or restore starts a new
    /// generation.
    Choose(u64),
    /// The server checks whether a restart would succeed, and returns its warnings. It also looks
    /// at the paths of its disks, so that the caller's next step sees a mount from a moment ago.
    TryStart,
    /// Announces that these disks are down, because their server stops. Only the leader returns
    /// `true`.
    Stopping(Vec<NodeIdentity>),
    /// The leader returns the `Check` for the case that the disk with this address stops.
    CheckDisk(String),
    /// The server detaches one of its disks, and returns the `DiskChange` or why it refuses.
    Detach(WhichDisk),
    /// The server attaches one of its disks, and returns the `DiskChange` or why it refuses.
    Attach(WhichDisk),
    /// The server stops serving until it knows the outcome of a restore.
    Promise(Promise),
    /// The server returns the free bytes of each file system that has one of its disks.
    FreeSpace,
    /// The server returns a part of the changes that it has saved after a regression, in
    /// hexadecimal. The arguments are the last entry of the file, and the offset of the part.
    ReadSavedChanges(LogEnd, u64),
    /// The server stops offering the saved changes that end at this entry, and stops warning of
    /// them.
    GiveUpSavedChanges(LogEnd),
}

#[async_trait::async_trait]
impl OtherServers for Network {
    fn names(&self) -> (String, Vec<String>) {
        let others = self
            .gossiper
            .report
            .lock()
            .expects
            .iter()
            .cloned()
            .collect();
        (self.name.clone(), others)
    }

    fn host_of(&self, name: &str) -> Option<String> {
        // For this server, prefer the address at which its peers see it. Its own host name may be
        // unknown to other machines, and missing from its certificate.
        let own =
            (name == self.name).then(|| membership::gossip::seen_at(&self.responses.get(), name));
        let address = own
            .flatten()
            .or_else(|| self.roster().addresses.remove(name))?;
        Some(address.rsplit_once(':')?.0.into())
    }

    async fn try_starts(&self) -> BTreeMap<String, Vec<Warning>> {
        try_all_starts(self).await
    }

    async fn ask(&self, name: &str, topic: Topic) -> Option<serde_json::Value> {
        send(self, name, Request::Local(topic)).await.ok()
    }
}

/// Sends a request to a server, which can be this one.
pub async fn send<T: DeserializeOwned>(
    network: &Network,
    server: &str,
    request: Request,
) -> Result<T> {
    let known = network
        .address_book
        .all()
        .into_iter()
        .find(|known| known.profile.name == server);
    let run = known
        .with_context(|| format!("there is no server {server:?}"))?
        .profile
        .run;
    send_to(network, &server_address(server), run, request).await
}

/// Sends a request to the process `run` at an address.
pub async fn send_to<T: DeserializeOwned>(
    network: &Network,
    address: &str,
    run: u64,
    request: Request,
) -> Result<T> {
    let server = server_of(address).unwrap_or(address);
    let ask = HttpRequest::new(Method::POST, PATH)
        .header("content-type", "application/json")
        .body(serde_json::to_vec(&Call { run, request })?)
        .timeout(TIMEOUT);
    let reply = network.gossiper.http.send(address, &ask).await?;
    ensure!(reply.status.is_success(), "{server}: {}", reply.text());
    serde_json::from_slice::<Result<T, String>>(&reply.body)?.map_err(|error| anyhow!(error))
}

/// Asks the leader to back up the last changes to the data disks, so that the disks alone are
/// enough for a recovery after this stop.
///
/// Every stopping server asks. It would not be enough for the leader to back up at its own stop,
/// because it may stop last, when no majority is left. Returns `false` if too few servers or disks
/// remain for a backup.
pub async fn flush_backups(
    process: &Process,
    settings: &ClusterConfig,
    network: &Network,
    leader: &ToLeader,
) -> Result<bool> {
    let flush = async {
        // An attempt fails while the leader changes, so retry.
        while flush_once(network, leader).await.is_err() {
            tokio::time::sleep(RETRY).await;
        }
    };
    tokio::select! {
        () = flush => Ok(true),
        () = until_writes_end(process, settings, network, leader) => Ok(false),
        () = tokio::time::sleep(FLUSH_WITHIN) => bail!("that took more than {FLUSH_WITHIN:?}"),
    }
}

/// Asks the leader once to write the last changes to the disks.
pub async fn flush_once(network: &Network, leader: &ToLeader) -> Result<()> {
    let (server, _) = &find_leader(leader).await?;
    send(network, server, Request::Flush).await
}

/// Tells the leader that the disks of this server are down, so that no write waits for them. Asks
/// all servers, because the leadership may be moving.
pub async fn announce_stop(process: &Process, network: &Network, data_nodes: &Disks) {
    if !process.ready.initialized() {
        return;
    }
    let disks = Vec::from_iter(data_nodes.nodes().iter().filter_map(dn::Node::identity));
    let mut others = network.roster().up;
    others.remove(&network.name);

    let announce = async {
        loop {
            let calls = others
                .keys()
                .map(|name| send::<bool>(network, name, Request::Stopping(disks.clone())));
            let leads = Vec::from_iter(join_all(calls).await.into_iter().flatten());
            if leads.is_empty() || leads.contains(&true) {
                return;
            }
            tokio::time::sleep(RETRY).await;
        }
    };
    // If the announcement fails, the leader's periodic probes of the disks notice the stop instead.
    tokio::time::timeout(ANNOUNCE_WITHIN, announce).await.ok();
}

/// Returns the name of the leader, and its list of the members.
pub async fn find_leader(leader: &ToLeader) -> Result<(String, Vec<CoordInfo>)> {
    let members = leader.admin().coordinators().await?;
    let server = members
        .iter()
        .find(|member| member.leader)
        .and_then(|member| member.server());
    Ok((
        server
            .context("no server is the leader at the moment; `kvfs status` shows why")?
            .into(),
        members,
    ))
}

/// Waits until too few voters or disks are left for a flush. In that case, the servers that stopped
/// earlier have already flushed.
async fn until_writes_end(
    process: &Process,
    settings: &ClusterConfig,
    network: &Network,
    leader: &ToLeader,
) {
    let voters = leader.local_coordinator().map(|own| {
        own.group()
            .members()
            .iter()
            .filter(|member| member.voter)
            .count()
    });
    let majority = voters.unwrap_or(settings.voters.min(3)) / 2 + 1;
    loop {
        tokio::time::sleep(RETRY).await;
        let responses = network.gossiper.round().await;
        let own = network.address_book.own();
        let up: Vec<_> = responses
            .values()
            .flatten()
            .map(|gossip| &gossip.profile)
            .chain([&own])
            .collect();
        let mut members: std::collections::BTreeSet<_> =
            up.iter().filter_map(|profile| profile.member).collect();
        if let Some(own) = leader.local_coordinator() {
            members.retain(|id| {
                own.group()
                    .members()
                    .iter()
                    .any(|member| member.node == *id && member.voter)
            });
        }
        let Some(view) = process.objects.get().map(|objects| objects.view()) else {
            return;
        };
        let disks = view.nodes.iter().filter(|node| node.incarnation.is_some());
        let usable = disks.clone().filter(|node| {
            node.health != domain::view::Health::Down
                && up
                    .iter()
                    .any(|profile| node.server() == Some(&profile.name))
        });
        if members.len() < majority || usable.count() < disks.count().clamp(1, 2) {
            return;
        }
    }
}

/// Asks all running servers to check whether they could restart. Returns the warnings of each
/// server that has responded.
pub async fn try_all_starts(network: &Network) -> BTreeMap<String, Vec<Warning>> {
    let trials = network.roster().up.into_keys().map(|name| async move {
        let call = send(network, &name, Request::TryStart);
        // For a server that is too slow, the result of its last check is used.
        let warnings = tokio::time::timeout(SHORT_TIMEOUT, call).await.ok()?.ok()?;
        Some((name, warnings))
    });
    join_all(trials).await.into_iter().flatten().collect()
}
