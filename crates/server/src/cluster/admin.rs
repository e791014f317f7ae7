//! The requests that a server answers itself: those of operators about servers, and the calls of
//! other servers.

use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use api::endpoints::responses::{Confirmed, Listing};
use api::endpoints::{CONFIRM_SECRET, RECOVER, SERVERS, STATUS};
use axum::body::Bytes;
use axum::extract::Request;
use axum::http::StatusCode;
use axum::middleware::from_fn_with_state;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Json, Router, extract};
use membership::listing;
use serde::Serialize;
use serde_json::{Value, json};

use super::calls::{self, Call};
use super::recovery::Recovery;
use super::seed;
use super::state::State;
use crate::gateway::admin::{admin_only, refusal, wrong_body};
use crate::routing::paths::forward;

type Shared<T> = extract::State<Arc<T>>;

/// Returns the administration on the S3 port. It passes other requests on to the leader.
pub fn router(state: &Arc<State>) -> Router {
    Router::new()
        .route(
            SERVERS.route.path,
            get(async |state: Shared<State>| respond(list(&state).await)),
        )
        .route(CONFIRM_SECRET.route.path, post(confirm_secret))
        .route_layer(from_fn_with_state(state.keys.admin.clone(), admin_only))
        .fallback(pass_on)
        .with_state(state.clone())
}

/// Returns the endpoint for recoveries, which needs no metadata.
pub fn recovery_router(recovery: &Arc<Recovery>) -> Router {
    Router::new()
        .route(RECOVER.route.path, post(recover))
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
    forward(&state.leader.admin_router(), request).await
}

async fn list(state: &State) -> Result<Listing> {
    let admin = state.leader.admin();
    let (status, members) = tokio::try_join!(admin.fetch(&STATUS), admin.coordinators())?;
    let mut seen = state.book.all();
    seen[0].address.clone_from(&state.join_address);
    let mut servers = listing::group(status.nodes, members, &seen);
    let mut reports = state.reports();
    for server in &mut servers {
        server.slots = reports.remove(&server.name).map(|it| it.slots);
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
        calls::Request::Recover(request) => json!(recovery.step(request).await?),
    })
}

fn respond(result: Result<impl Serialize>) -> Response {
    match result {
        Ok(value) => Json(value).into_response(),
        Err(error) => refusal(StatusCode::SERVICE_UNAVAILABLE, &format!("{error:#}")),
    }
}
