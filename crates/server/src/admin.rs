//! The admin requests that a server handles itself instead of forwarding them to the Raft leader.
//! This module has those of operators, and [`peer_calls`] those of other servers.

pub mod check;
pub mod detach;
pub mod offsite;
pub mod peer_calls;
pub mod refill;

use std::sync::Arc;

use admin_api::AdminError;
use admin_api::endpoints::requests::{Nothing, WhichSecret};
use admin_api::endpoints::responses::{Confirmed, Listing, SealedSettings};
use admin_api::endpoints::{
    ATTACH_DISK, CHECK_SERVERS, CONFIRM_SECRET, DETACH_DISK, LOCAL_STATUS, RECOVER,
    SERVER_SETTINGS, SERVERS, SET_STORE_REDUNDANCY, STATUS, STORE_REDUNDANCY,
};
use admin_api::keys::credentials::{PROGRESS, ROTATE};
use admin_api::status::NodeInfo;
use admin_api::status::servers::{Check, Without};
use anyhow::Result;
use api::ErrorCode;
use axum::Router;
use axum::body::Bytes;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::response::Response;
use bootstrap::admin_router::{Routes, failure, render};
use bootstrap::respond::forward;
use domain::view::Health;
use membership::listing;
use membership::losses::UnknownName;
use membership::secret::fingerprint;
use recovery::running::Jobs;

use crate::config::ClusterConfig;
use crate::disks::redundancy;
use crate::identity::ServerIdentity;
use crate::peers::calls::{self, StopQuery};
use crate::peers::leader::ToLeader;
use crate::peers::network::Network;
use crate::process::Process;
use crate::process::environment::Platform;
use crate::secrets::{Secrets, credentials, seed};
use crate::status;

const NO_LEADER: &str = "no server is the leader at the moment; `kvfs status` shows why";

type Outcome<T> = Result<T, AdminError>;

/// The state of the handlers.
pub struct AdminApi {
    pub process: Arc<Process>,
    pub settings: Arc<ClusterConfig>,
    pub machine: Platform,
    pub identity: Arc<ServerIdentity>,
    pub network: Arc<Network>,
    pub leader: ToLeader,
    pub secrets: Arc<Secrets>,
    pub recovery: Arc<Jobs>,
}

/// Returns the admin API of the S3 port. Requests that this server does not handle itself are
/// forwarded to the leader.
pub fn router(admin_api: &Arc<AdminApi>) -> Router {
    let for_handlers = admin_api.clone();
    let for_others = admin_api.clone();
    Routes::<Arc<AdminApi>>::default()
        .serve(&SERVERS, |admin_api, _, _| async move {
            with_leader(
                &admin_api.network,
                list(&admin_api.network, &admin_api.leader),
            )
            .await
        })
        .serve(&CHECK_SERVERS, check)
        .serve(&CONFIRM_SECRET, confirm_secret)
        .raw(&ROTATE, rotate_credentials)
        .raw(&PROGRESS, |admin_api: Arc<AdminApi>, _, _| async move {
            render(Ok(credentials::progress(&admin_api.network)))
        })
        .serve(&DETACH_DISK, |admin_api, _, disk| async move {
            detach::detach(&admin_api.network, disk).await
        })
        .serve(&ATTACH_DISK, |admin_api, _, disk| async move {
            detach::attach(&admin_api.network, disk).await
        })
        .serve(&STORE_REDUNDANCY, |admin_api, _, _| async move {
            redundancy::show(&admin_api.process, &admin_api.leader).await
        })
        .serve(&SET_STORE_REDUNDANCY, |admin_api, _, new| async move {
            redundancy::set(&admin_api.process, &admin_api.leader, new).await
        })
        .bind(move |_| for_handlers.clone())
        .map(|own| own.fallback(move |request: Request| forward_to_leader(for_others, request)))
        .guard((&admin_api.identity.keys.admin).into())
}

/// Returns the endpoints that need no metadata.
pub fn early_router(admin_api: &Arc<AdminApi>) -> Router {
    let for_handlers = admin_api.clone();
    Routes::<Arc<AdminApi>>::default()
        .serve(&RECOVER, |admin_api, _, request| async move {
            admin_api.recovery.route(request).await.map_err(unavailable)
        })
        .serve(&ATTACH_DISK, |admin_api, _, disk| async move {
            detach::attach(&admin_api.network, disk).await
        })
        .serve(&LOCAL_STATUS, |admin_api, _, _| async move {
            Ok(status::local(&admin_api.network))
        })
        .serve(&SERVER_SETTINGS, |admin_api, _, _| async move {
            sealed_settings(&admin_api)
        })
        .bind(move |_| for_handlers.clone())
        .guard((&admin_api.identity.keys.admin).into())
}

async fn forward_to_leader(admin_api: Arc<AdminApi>, request: Request) -> Response {
    let is_status = request.uri().path() == STATUS.route.path;
    let router = admin_api.leader.admin_router();
    let response = forward(&router, request);
    if !is_status {
        return response.await;
    }
    let response = tokio::select! {
        response = response => response,
        () = status::until_stuck(&admin_api.network) => failure(ErrorCode::Unavailable, NO_LEADER),
    };
    if response.status() == StatusCode::SERVICE_UNAVAILABLE
        && let Some(why) = status::why_leaderless(&admin_api.network)
    {
        return failure(ErrorCode::Unavailable, &why);
    }
    response
}

/// Waits for `result`, which needs a leader. If there is no leader, fails with the reason.
async fn with_leader<T>(network: &Network, result: impl Future<Output = Result<T>>) -> Outcome<T> {
    let result = tokio::select! {
        result = result => result.map_err(unavailable),
        () = status::until_stuck(network) => Err(AdminError::Unavailable(NO_LEADER.into())),
    };
    result.map_err(|error| status::why_leaderless(network).map_or(error, AdminError::Unavailable))
}

async fn check(admin_api: Arc<AdminApi>, query: Without, _: Nothing) -> Outcome<Check> {
    let names = query.without;
    let stop_query = StopQuery {
        without: names.split_terminator(',').map(String::from).collect(),
        max_units: check::MAX_UNITS,
    };
    let response = async {
        calls::try_all_starts(&admin_api.network).await;
        check::ask(&admin_api.network, &admin_api.leader, stop_query).await
    };
    with_leader(&admin_api.network, response)
        .await?
        .map_err(|UnknownName(name)| {
            AdminError::NotFound(format!(
                "there is no server or failure domain {name:?}; see `kvfs disk list`"
            ))
        })
}

async fn list(network: &Network, leader: &ToLeader) -> Result<Listing> {
    let admin = leader.admin();
    let (status, members) = tokio::try_join!(admin.fetch(&STATUS), admin.coordinators())?;
    let mut seen = network.address_book.all();
    seen[0].address.clone_from(&network.join_address);
    // `kvfs disk replace` decides on this list, and may run right after a mount. So do not rely on
    // the last round of gossip while a disk is out of service.
    let mut reports = network.reports();
    let is_unused = |node: &NodeInfo| {
        node.health != Health::Up && node.server().is_some_and(|name| reports.contains_key(name))
    };
    if status.nodes.iter().any(is_unused) {
        reports = network.reports_of(&network.gossiper.round().await);
    }
    let mut servers = listing::group(status.nodes, members, &seen);
    let roster = network.roster();
    for server in &mut servers {
        if let Some(report) = reports.remove(&server.name) {
            server.slots = Some(report.slots);
            server.mounts = report.mounts;
        }
        server.version = roster.version_of(&server.name);
    }
    Ok(Listing {
        join: network.join_address.clone(),
        servers,
    })
}

/// Returns the settings of this server, with its name, and with its own address in the join list.
fn sealed_settings(admin_api: &AdminApi) -> Outcome<SealedSettings> {
    let Some(mut given) = admin_api.settings.given.clone() else {
        let why = "this server runs with MinIO's command line, which lists all servers. Start the \
            new machine with the same command line and the same variables";
        return Err(AdminError::Conflict(why.into()));
    };
    let mut join = admin_api.settings.join.clone();
    join.push(admin_api.network.join_address.clone());
    given.0.insert("KVFS_JOIN".into(), join.join(","));
    given
        .0
        .insert("KVFS_NAME".into(), admin_api.identity.name.clone());
    given
        .seal(
            &admin_api.identity.keys.sealer(),
            &*admin_api.machine.entropy,
        )
        .map_err(|error| AdminError::Unavailable(error.to_string()))
}

async fn confirm_secret(
    admin_api: Arc<AdminApi>,
    copy: WhichSecret,
    _: Nothing,
) -> Outcome<Confirmed> {
    let mut own = admin_api.identity.keys.given.forms.iter().map(fingerprint);
    if let Some(copy) = copy.fingerprint
        && !own.any(|own| own == copy)
    {
        let why = "this is not the secret of the store, so nothing was confirmed. Compare your \
            copy with KVFS_CLUSTER_SECRET in the settings of a server or, if kvfs has generated \
            the secret, with the output of `kvfs cluster secret` there";
        return Err(AdminError::Conflict(why.into()));
    }
    let changed = seed::confirm_secret(&admin_api.identity, &admin_api.leader)
        .await
        .map_err(unavailable)?;
    Ok(Confirmed { changed })
}

async fn rotate_credentials(admin_api: Arc<AdminApi>, query: String, body: Bytes) -> Response {
    if let Err(error) = admin_api
        .identity
        .secret_proofs
        .verify(&ROTATE, &query, &body)
    {
        return render::<()>(Err(error));
    }
    render(credentials::rotate(&admin_api.secrets).await)
}

fn unavailable(error: anyhow::Error) -> AdminError {
    match error.downcast_ref() {
        Some(coded @ AdminError::Coded(..)) => coded.clone(),
        _ => AdminError::Unavailable(format!("{error:#}")),
    }
}
