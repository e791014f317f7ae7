//! The requests that a server answers itself: those of operators about servers, and the calls of
//! other servers.

use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use api::endpoints::responses::{Confirmed, Listing};
use api::endpoints::{CHECK_SERVERS, CONFIRM_SECRET, LOCAL_STATUS, RECOVER, SERVERS, STATUS};
use api::servers::Without;
use axum::body::Bytes;
use axum::extract::{RawQuery, Request};
use axum::http::StatusCode;
use axum::middleware::from_fn_with_state;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router, extract};
use membership::listing;
use membership::losses::UnknownName;
use serde::Serialize;
use serde_json::{Value, json};

use super::calls::{self, Call, Question};
use super::recovery::Recovery;
use super::state::State;
use super::{check, generation, next_start, seed, status};
use crate::gateway::admin::{admin_only, refusal, wrong_body};
use crate::routing::paths::forward;

type Shared<T> = extract::State<Arc<T>>;

/// Returns the administration on the S3 port. It passes other requests on to the leader.
pub fn router(state: &Arc<State>) -> Router {
    Router::new()
        .route(
            SERVERS.route.path,
            get(async |state: Shared<State>| {
                or_why_not(&state, async { respond(list(&state).await) }).await
            }),
        )
        .route(CHECK_SERVERS.route.path, get(check))
        .route(CONFIRM_SECRET.route.path, post(confirm_secret))
        .route_layer(from_fn_with_state(state.keys.admin.clone(), admin_only))
        .fallback(pass_on)
        .with_state(state.clone())
}

/// Returns the endpoints that need no metadata.
pub fn early_router(recovery: &Arc<Recovery>) -> Router {
    Router::new()
        .route(RECOVER.route.path, post(recover))
        .route(
            LOCAL_STATUS.route.path,
            get(async |recovery: Shared<Recovery>| Json(status::local(&recovery.state))),
        )
        .layer(from_fn_with_state(
            recovery.state.keys.admin.clone(),
            admin_only,
        ))
        .with_state(recovery.clone())
}

/// Returns the router for calls. The caller must check the signatures of its requests.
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

async fn pass_on(state: Shared<State>, request: Request) -> Response {
    let is_status = request.uri().path() == STATUS.route.path;
    let router = state.leader.admin_router();
    let response = forward(&router, request);
    if is_status {
        or_why_not(&state, response).await
    } else {
        response.await
    }
}

/// Returns a response that needs the leader, or says why there is none.
async fn or_why_not(state: &State, response: impl Future<Output = Response>) -> Response {
    let unavailable = StatusCode::SERVICE_UNAVAILABLE;
    let response = tokio::select! {
        response = response => response,
        () = status::until_stuck(state) => refusal(unavailable, "no server leads"),
    };
    let why = (response.status() == unavailable)
        .then(|| status::why_leaderless(state))
        .flatten();
    why.map_or(response, |why| refusal(unavailable, &why))
}

async fn check(state: Shared<State>, RawQuery(query): RawQuery) -> Response {
    let names = match serde_urlencoded::from_str::<Without>(&query.unwrap_or_default()) {
        Ok(query) => query.without,
        Err(error) => return refusal(StatusCode::BAD_REQUEST, &format!("invalid query: {error}")),
    };
    let question = Question {
        without: names.split_terminator(',').map(String::from).collect(),
        max_units: check::MAX_UNITS,
    };
    let response = async {
        calls::try_all_starts(&state).await;
        match check::ask(&state, question).await {
            Ok(Ok(check)) => Json(check).into_response(),
            Ok(Err(UnknownName(name))) => refusal(
                StatusCode::NOT_FOUND,
                &format!("there is no server or failure domain {name:?}; see `kvfs status`"),
            ),
            Err(error) => respond(Err::<(), _>(error)),
        }
    };
    or_why_not(&state, response).await
}

async fn list(state: &State) -> Result<Listing> {
    let admin = state.leader.admin();
    let (status, members) = tokio::try_join!(admin.fetch(&STATUS), admin.coordinators())?;
    let mut seen = state.book.all();
    seen[0].address.clone_from(&state.join_address);
    let mut servers = listing::group(status.nodes, members, &seen);
    let mut reports = state.reports();
    for server in &mut servers {
        if let Some(report) = reports.remove(&server.name) {
            server.slots = Some(report.slots);
            server.mounts = report.mounts;
            server.version = report.version;
        }
    }
    Ok(Listing {
        join: state.join_address.clone(),
        servers,
    })
}

async fn confirm_secret(state: Shared<State>) -> Response {
    respond(
        seed::confirm_secret(&state)
            .await
            .map(|changed| Confirmed { changed }),
    )
}

async fn recover(recovery: Shared<Recovery>, body: Bytes) -> Response {
    match serde_json::from_slice(&body) {
        Ok(request) => respond(recovery.route(request).await),
        Err(error) => wrong_body(RECOVER.route.example, &error),
    }
}

async fn respond_to(recovery: &Arc<Recovery>, call: Call) -> Result<Value> {
    let state = &recovery.state;
    ensure!(
        call.run == state.book.own().run,
        "{} has started again",
        state.name
    );
    let leader = || state.leader.own_leader().context("the leader has changed");
    Ok(match call.request {
        calls::Request::Flush => json!(leader()?.flush_backups().await?),
        calls::Request::Backlog(nodes) => json!(leader()?.backlog(&nodes).await?),
        calls::Request::Check(question) => json!(check::answer(state, leader()?, question).await?),
        calls::Request::Local(topic) => state.local.get().context("it starts")?.answer(&topic),
        calls::Request::Choose(chosen) => json!(generation::choose(state, chosen)?),
        calls::Request::TryStart => json!(next_start::try_here(state).await),
        calls::Request::Recover(request) => json!(recovery.step(request).await?),
    })
}

fn respond(result: Result<impl Serialize>) -> Response {
    match result {
        Ok(value) => Json(value).into_response(),
        Err(error) => refusal(StatusCode::SERVICE_UNAVAILABLE, &format!("{error:#}")),
    }
}
