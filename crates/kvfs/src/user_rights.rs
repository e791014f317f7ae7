//! `GET /v1/admin/rights?user=NAME`: the buckets that belong to a name, or name it in their policy
//! or ACL. `kvfs keys create` warns with it, because a new user gets the rights of an earlier one
//! with the same name. The ACLs of single objects are not searched.
//!
//! The gateway serves this path, because coordinators do not decode the settings of buckets.

use std::sync::Arc;

use api::endpoints::{self, responses::Rights};
use axum::extract::{Request, State};
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use bootstrap::Secret;
use s3::cluster::Cluster;
use s3::wire::query;
use serde_json::json;

use crate::bearer;
use crate::path_router::PathRouter;

/// All paths of the administration give this response, so it does not show which of them exist.
const NO_TOKEN: &str = "the admin token is missing or wrong: send `Authorization: Bearer TOKEN`";

/// Adds the path to a gateway that has an admin token. Call it before the other paths of the
/// administration are added.
pub fn add(front: PathRouter, store: Arc<Cluster>, token: Option<&Secret>) -> PathRouter {
    let Some(token) = token.cloned() else {
        return front;
    };
    let path = endpoints::RIGHTS.route.path;
    let router = Router::new().route(path, get(list));
    front.with(path, router.with_state(Service { store, token }))
}

#[derive(Clone)]
struct Service {
    store: Arc<Cluster>,
    token: Secret,
}

async fn list(State(service): State<Service>, request: Request) -> Response {
    if !bearer::has_token(request.headers(), &service.token) {
        return refusal(StatusCode::UNAUTHORIZED, NO_TOKEN);
    }
    let user = query::raw_pairs(request.uri().query().unwrap_or_default())
        .find_map(|(name, value)| (name == "user").then(|| query::decode(value)));
    let Some(user) = user.and_then(|user| String::from_utf8(user).ok()) else {
        return refusal(StatusCode::BAD_REQUEST, "expected ?user=NAME");
    };

    match service.store.buckets_naming(&user).await {
        Ok(buckets) => Json(Rights { buckets }).into_response(),
        Err(error) => refusal(error.code.status(), &error.message),
    }
}

fn refusal(status: StatusCode, message: &str) -> Response {
    (status, Json(json!({ "error": message }))).into_response()
}
