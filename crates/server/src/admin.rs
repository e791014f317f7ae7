//! The admin requests that a server handles itself instead of forwarding them to the Raft leader:
//! operators' requests about servers, and calls from other servers.

pub mod check;
pub mod detach;
pub mod offsite;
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
use anyhow::{Context, Result, ensure};
use api::ErrorCode;
use axum::body::Bytes;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::response::Response;
use axum::routing::post;
use axum::{Json, Router, extract};
use bootstrap::admin_router::{Routes, failure, render};
use bootstrap::respond::forward;
use domain::view::Health;
use futures_util::future::join;
use membership::listing;
use membership::losses::UnknownName;
use membership::secret::fingerprint;
use serde_json::{Value, json};

use crate::admin::{check, detach};
use crate::disks::redundancy;
use crate::peers::calls::{self, Call, StopQuery};
use crate::recovery::rebuild::Recovery;
use crate::recovery::{generation, promise, restore_plan, saved_changes};
use crate::secrets::{credentials, seed};
use crate::start::state::State;
use crate::status;
use crate::status::{next_start, report};

const NO_LEADER: &str = "no server is the leader at the moment; `kvfs status` shows why";

type Outcome<T> = Result<T, AdminError>;
type Shared<T> = extract::State<Arc<T>>;

/// Returns the admin API of the S3 port. Requests that this server does not handle itself are
/// forwarded to the leader.
pub fn router(state: &Arc<State>) -> Router {
    let for_handlers = state.clone();
    let for_others = state.clone();
    Routes::<Arc<State>>::default()
        .serve(&SERVERS, |state, _, _| async move {
            with_leader(&state, list(&state)).await
        })
        .serve(&CHECK_SERVERS, check)
        .serve(&CONFIRM_SECRET, confirm_secret)
        .raw(&ROTATE, rotate_credentials)
        .raw(&PROGRESS, |state: Arc<State>, _, _| async move {
            render(Ok(credentials::progress(&state)))
        })
        .serve(&DETACH_DISK, detach::detach)
        .serve(&ATTACH_DISK, detach::attach)
        .serve(&STORE_REDUNDANCY, redundancy::show)
        .serve(&SET_STORE_REDUNDANCY, redundancy::set)
        .bind(move |_| for_handlers.clone())
        .map(|own| own.fallback(move |request: Request| pass_on(for_others, request)))
        .guard((&state.keys.admin).into())
}

/// Returns the endpoints that need no metadata.
pub fn early_router(recovery: &Arc<Recovery>) -> Router {
    let for_handlers = recovery.clone();
    Routes::<Arc<Recovery>>::default()
        .serve(&RECOVER, |recovery, _, request| async move {
            recovery.route(request).await.map_err(unavailable)
        })
        .serve(&ATTACH_DISK, |recovery, query, disk| {
            detach::attach(recovery.state.clone(), query, disk)
        })
        .serve(&LOCAL_STATUS, |recovery, _, _| async move {
            Ok(status::local(&recovery.state))
        })
        .serve(&SERVER_SETTINGS, |recovery, _, _| async move {
            sealed_settings(&recovery.state)
        })
        .bind(move |_| for_handlers.clone())
        .guard((&recovery.state.keys.admin).into())
}

/// Returns the router for calls from other servers. The router does not verify signatures, so the
/// caller must add that check.
pub fn calls_router(recovery: &Arc<Recovery>) -> Router {
    let handler = async |recovery: Shared<Recovery>, Json(call): Json<Call>| {
        Json(
            respond_to(&recovery, call)
                .await
                .map_err(|error| format!("{error:#}")),
        )
    };
    Router::new()
        .route(calls::PATH, post(handler))
        .with_state(recovery.clone())
}

async fn pass_on(state: Arc<State>, request: Request) -> Response {
    let is_status = request.uri().path() == STATUS.route.path;
    let router = state.leader.admin_router();
    let response = forward(&router, request);
    if !is_status {
        return response.await;
    }
    let response = tokio::select! {
        response = response => response,
        () = status::until_stuck(&state) => failure(ErrorCode::Unavailable, NO_LEADER),
    };
    if response.status() == StatusCode::SERVICE_UNAVAILABLE
        && let Some(why) = status::why_leaderless(&state)
    {
        return failure(ErrorCode::Unavailable, &why);
    }
    response
}

/// Waits for `result`, which needs a leader. If there is no leader, fails with the reason.
async fn with_leader<T>(state: &State, result: impl Future<Output = Result<T>>) -> Outcome<T> {
    let result = tokio::select! {
        result = result => result.map_err(unavailable),
        () = status::until_stuck(state) => Err(AdminError::Unavailable(NO_LEADER.into())),
    };
    result.map_err(|error| status::why_leaderless(state).map_or(error, AdminError::Unavailable))
}

async fn check(state: Arc<State>, query: Without, _: Nothing) -> Outcome<Check> {
    let names = query.without;
    let stop_query = StopQuery {
        without: names.split_terminator(',').map(String::from).collect(),
        max_units: check::MAX_UNITS,
    };
    let response = async {
        calls::try_all_starts(&state).await;
        check::ask(&state, stop_query).await
    };
    with_leader(&state, response)
        .await?
        .map_err(|UnknownName(name)| {
            AdminError::NotFound(format!(
                "there is no server or failure domain {name:?}; see `kvfs disk list`"
            ))
        })
}

async fn list(state: &State) -> Result<Listing> {
    let admin = state.leader.admin();
    let (status, members) = tokio::try_join!(admin.fetch(&STATUS), admin.coordinators())?;
    let mut seen = state.network.address_book.all();
    seen[0].address.clone_from(&state.at_start.join_address);
    // `kvfs disk replace` decides on this list, and may run right after a mount. So do not rely on
    // the last round of gossip while a disk is out of service.
    let mut reports = state.reports();
    let is_unused = |node: &NodeInfo| {
        node.health != Health::Up && node.server().is_some_and(|name| reports.contains_key(name))
    };
    if status.nodes.iter().any(is_unused) {
        reports = state.reports_of(&state.network.gossiper.round().await);
    }
    let mut servers = listing::group(status.nodes, members, &seen);
    let roster = state.roster();
    for server in &mut servers {
        if let Some(report) = reports.remove(&server.name) {
            server.slots = Some(report.slots);
            server.mounts = report.mounts;
        }
        server.version = roster.version_of(&server.name);
    }
    Ok(Listing {
        join: state.at_start.join_address.clone(),
        servers,
    })
}

/// Returns the settings of this server, with its name, and with its own address in the join list.
fn sealed_settings(state: &State) -> Outcome<SealedSettings> {
    let Some(mut given) = state.settings.given.clone() else {
        let why = "this server runs with MinIO's command line, which lists all servers. Start the \
            new machine with the same command line and the same variables";
        return Err(AdminError::Conflict(why.into()));
    };
    let mut join = state.settings.join.clone();
    join.push(state.at_start.join_address.clone());
    given.0.insert("KVFS_JOIN".into(), join.join(","));
    given.0.insert("KVFS_NAME".into(), state.name.clone());
    given
        .seal(&state.keys.sealer(), &*state.machine.entropy)
        .map_err(|error| AdminError::Unavailable(error.to_string()))
}

async fn confirm_secret(state: Arc<State>, copy: WhichSecret, _: Nothing) -> Outcome<Confirmed> {
    let mut own = state.keys.given.forms.iter().map(fingerprint);
    if let Some(copy) = copy.fingerprint
        && !own.any(|own| own == copy)
    {
        let why = "this is not the secret of the store, so nothing was confirmed. Compare your \
            copy with KVFS_CLUSTER_SECRET in the settings of a server or, if kvfs has generated \
            the secret, with the output of `kvfs cluster secret` there";
        return Err(AdminError::Conflict(why.into()));
    }
    let changed = seed::confirm_secret(&state).await.map_err(unavailable)?;
    Ok(Confirmed { changed })
}

async fn rotate_credentials(state: Arc<State>, query: String, body: Bytes) -> Response {
    if let Err(error) = state.secret_proofs.verify(&ROTATE, &query, &body) {
        return render::<()>(Err(error));
    }
    render(credentials::rotate(&state).await)
}

async fn respond_to(recovery: &Arc<Recovery>, call: Call) -> Result<Value> {
    let state = &recovery.state;
    ensure!(
        call.run == state.network.address_book.own().run,
        "{} has started again",
        state.name
    );
    let leader = || state.leader.own_leader().context("the leader has changed");
    Ok(match call.request {
        calls::Request::Flush => json!(leader()?.flush_backups().await?),
        calls::Request::Backlog(nodes) => json!(leader()?.backlog(&nodes).await?),
        calls::Request::Check(stop_query) => {
            json!(check::respond(state, leader()?, stop_query, None).await?)
        }
        calls::Request::CheckDisk(address) => {
            let stop_query = StopQuery {
                without: Vec::new(),
                max_units: check::MAX_UNITS,
            };
            json!(check::respond(state, leader()?, stop_query, Some(&address)).await?)
        }
        calls::Request::Detach(disk) => json!(detach::detach_own(state, disk).await?),
        calls::Request::Attach(disk) => json!(detach::attach_own(state, disk).await?),
        calls::Request::Local(topic) => {
            state.local.get().context("it is starting")?.respond(&topic)
        }
        calls::Request::Choose(chosen) => json!(generation::choose(state, chosen)?),
        calls::Request::Stopping(disks) => match leader() {
            Ok(leader) => json!(leader.mark_stopped(disks).await.is_ok()),
            Err(_) => json!(false),
        },
        calls::Request::TryStart => {
            let (warnings, ()) = join(next_start::check_now(state), state.slots.look_again()).await;
            report::refresh(state);
            json!(warnings)
        }
        calls::Request::ReadSavedChanges(end, offset) => {
            json!(saved_changes::read_part(state, end, offset)?)
        }
        calls::Request::GiveUpSavedChanges(end) => {
            saved_changes::rename_settled(state, |saved| saved == end)?;
            Value::Null
        }
        calls::Request::Promise(made) => json!(promise::store_and_restart(state, made)?),
        calls::Request::FreeSpace => json!(restore_plan::free_space(state).await),
        calls::Request::Recover(request) => json!(recovery.step(request).await?),
    })
}

fn unavailable(error: anyhow::Error) -> AdminError {
    match error.downcast_ref() {
        Some(coded @ AdminError::Coded(..)) => coded.clone(),
        _ => AdminError::Unavailable(format!("{error:#}")),
    }
}
