//! Repairs over HTTP.

use std::sync::Arc;

use api::admin::Admin;
use api::repair::{RepairChange, WhatIf};
use api::{AdminError, routes};
use axum::Router;
use axum::body::Bytes;
use axum::extract::{Query, State};
use axum::response::Response;
use axum::routing::{get, post};
use serde::Deserialize;
use serde_json::json;

use super::nodes::{NodeQuery, parse};
use super::render;

type Shared = State<Arc<dyn Admin>>;

/// The routes.
pub(super) fn router() -> Router<Arc<dyn Admin>> {
    Router::new()
        .route(routes::ADMIN_REPAIR_PLAN, post(plan))
        .route(routes::ADMIN_REPAIR, get(report).post(change))
        .route(routes::ADMIN_REPAIR_RUN, post(run))
        .route(routes::ADMIN_REPAIR_CHECK, post(check))
        .route(routes::ADMIN_GC_RUN, post(collect_garbage))
        .route(routes::ADMIN_NODE_LOSE, post(lose))
}

/// Without a body, plans for the present nodes.
async fn plan(State(admin): Shared, body: Bytes) -> Response {
    let plan = async {
        let what_if = if body.is_empty() {
            WhatIf::default()
        } else {
            parse(
                &body,
                "{\"drain\": [\"host:port\"], \"lose\": [], \"add\": []}",
            )?
        };
        admin.plan_repairs(&what_if).await
    };
    render(plan.await)
}

async fn report(State(admin): Shared) -> Response {
    render(admin.status().await.map(|status| status.data))
}

async fn change(State(admin): Shared, body: Bytes) -> Response {
    let change = async {
        let change: RepairChange = parse(&body, "{\"paused\": \"most\", \"rate\": 1048576}")?;
        admin.change_repairs(&change).await
    };
    render(change.await)
}

#[derive(Deserialize)]
struct Run {
    max: Option<u64>,
}

async fn run(State(admin): Shared, Query(run): Query<Run>) -> Response {
    render(admin.run_repairs(run.max).await)
}

async fn check(State(admin): Shared) -> Response {
    render(admin.check_data().await)
}

async fn collect_garbage(State(admin): Shared) -> Response {
    render(admin.collect_garbage().await)
}

async fn lose(State(admin): Shared, body: Bytes) -> Response {
    let lose = async {
        let query: NodeQuery = parse(&body, "{\"addr\": \"host:port\"}")?;
        let options: serde_json::Value = parse(&body, "{\"force\": true}")?;
        admin
            .lose_node(query.addr()?, options["force"] == true)
            .await?;
        Ok::<_, AdminError>(json!({ "lost": query.addr()? }))
    };
    render(lose.await)
}
