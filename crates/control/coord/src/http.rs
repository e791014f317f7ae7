//! The HTTP interface of the coordinator: the `Metadata` interface for gateways, and the admin API
//! for operators.
//!
//! [`ROUTES`] and `admin_api::endpoints` list the paths. Authentication comes before the path is
//! looked up, so an unknown path and a forbidden one look the same to a stranger.
//!
//! The admin API is served under `/v1/admin/`. It is also served under `/v1/coord/admin/`, in the
//! format of the older Go implementation of kvfs.

use std::sync::Arc;

use admin_api::endpoints::{self, ServedBy};
use api::rpc::{self, MetaReply, MetaRequest};
use api::{ErrorCode, MetaError, Metadata, routes};
use axum::body::{Body, Bytes};
use axum::extract::{Request, State};
use axum::http::{HeaderName, HeaderValue, StatusCode, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use axum::{Extension, Json, Router};
use bootstrap::admin_router::{AdminAuth, failure};
use bootstrap::checked_body::OtherBody;
use bootstrap::frames::accept_calls;
use bootstrap::server::OverTls;
use client::HttpAdmin;
use consensus::Formation;

use crate::admin::{self, forwarding};
use crate::{Coordinator, Leader};

/// The paths apart from the admin API. Those below `/v1/coord/` that do not report the health need
/// a signature with the cluster secret.
pub const ROUTES: [&str; 5] = [
    "/healthz",
    "/readyz",
    "/v1/coord/healthz",
    routes::COORD_RPC,
    routes::COORD_RAFT,
];

/// Maximum size of a gateway's request. Even a command with the longest list of chunks is much
/// smaller.
const MAX_REQUEST: usize = 4 << 20;

/// The largest message between coordinators. It contains some log entries, and the last one may be
/// as large as an entry can be.
const MAX_MESSAGE: usize = 16 << 20;

/// The state of a coordinator, as `/healthz`, `/readyz` and `/v1/coord/healthz` report it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Health {
    /// `true` if it leads.
    pub leads: bool,
    /// The leader's address, if it is known.
    pub leader: Option<String>,
    /// The reason why it cannot serve, if there is one.
    pub not_ready: Option<String>,
}

/// Returns the current state of the coordinator.
pub type HealthCheck = Arc<dyn Fn() -> Health + Send + Sync>;

/// Returns the routes that need no credentials.
pub fn health_router(request: HealthCheck) -> Router {
    Router::new()
        .route(
            "/healthz",
            get(|| async { Json(serde_json::json!({"status": "ok"})) }),
        )
        .route("/readyz", get(ready))
        .route("/v1/coord/healthz", get(health))
        .with_state(request)
}

async fn health(State(ask): State<HealthCheck>, over: Option<Extension<OverTls>>) -> Response {
    let health = ask();
    let role = if health.leads { "leader" } else { "follower" };
    let leader = health
        .leader
        .map(|address| url(&address, over.is_some()))
        .unwrap_or_default();
    Json(serde_json::json!({"status": "ok", "role": role, "leader_url": leader})).into_response()
}

async fn ready(State(ask): State<HealthCheck>) -> Response {
    match ask().not_ready {
        None => Json(serde_json::json!({"status": "ready"})).into_response(),
        Some(why) => failure(ErrorCode::Unavailable, &why),
    }
}

/// Returns the route for messages of other coordinators. It must be wrapped in the peer layer,
/// which authenticates them.
pub fn raft_router(formation: Formation) -> Router {
    Router::new()
        .route(routes::COORD_RAFT, post(message).get(messages))
        .with_state(formation)
}

async fn messages(State(formation): State<Formation>, request: Request) -> Response {
    accept_calls(request, routes::COORD_RAFT, move |call| {
        let formation = formation.clone();
        async move { Some(formation.handle(call).await) }
    })
}

async fn message(State(formation): State<Formation>, body: Body) -> Response {
    match axum::body::to_bytes(body, MAX_MESSAGE).await {
        Ok(bytes) => formation.handle(bytes).await.into_response(),
        Err(error) => unread(error, "a message has at most 16 MiB"),
    }
}

/// Returns the response for a request body that could not be read, because it does not match the
/// request's signature or is too long. `bound` is the message for the latter case.
fn unread(error: axum::Error, bound: &'static str) -> Response {
    // Search the whole chain of causes, because each middleware layer wraps the body's error once
    // more.
    let causes = std::iter::successors(
        Some(&error as &(dyn std::error::Error + 'static)),
        |cause| cause.source(),
    );
    match causes
        .into_iter()
        .find_map(|cause| cause.downcast_ref::<OtherBody>())
    {
        Some(other) => (StatusCode::UNAUTHORIZED, format!("{other}\n")).into_response(),
        None => (StatusCode::PAYLOAD_TOO_LARGE, format!("{bound}\n")).into_response(),
    }
}

async fn at_the_leader(
    State(coordinator): State<Coordinator>,
    request: Request,
    next: Next,
) -> Response {
    let path = request.uri().path();
    let here = path == endpoints::MEMBERS.route.path && request.uri().query() == Some("here=1");
    let is_for_any =
        |route: &&endpoints::Route| route.path == path && route.by == ServedBy::AnyCoordinator;
    let anywhere = request.method() == axum::http::Method::GET
        && (here || endpoints::ALL.iter().any(is_for_any));
    let over_tls = request.extensions().get::<OverTls>().is_some();
    if let Some(reason) = coordinator.refusal() {
        return failure(ErrorCode::Unavailable, &reason);
    }
    match coordinator.leader() {
        Leader::Remote(leader) if !anywhere => not_leader(Some(&leader), over_tls),
        Leader::Unknown if !anywhere => not_leader(None, over_tls),
        _ => next.run(request).await,
    }
}

/// Returns another coordinator's URL. Either all coordinators use TLS, or none does.
fn url(address: &str, over_tls: bool) -> String {
    format!("{}://{address}", if over_tls { "https" } else { "http" })
}

/// Returns the refusal of a coordinator that does not lead. Its header `X-COORD-LEADER` is empty
/// during an election.
fn not_leader(leader: Option<&str>, over_tls: bool) -> Response {
    let error = MetaError::NotLeader {
        leader: leader.map(str::to_string),
    };
    let url = leader.and_then(|leader| HeaderValue::from_str(&url(leader, over_tls)).ok());
    let header = HeaderName::from_static(routes::HEADER_LEADER);
    let mut response = failure(ErrorCode::Unavailable, &error.to_string());
    response
        .headers_mut()
        .insert(header, url.unwrap_or(HeaderValue::from_static("")));
    response
}

/// Returns the router that serves the `Metadata` interface over HTTP. It must be wrapped in the
/// peer layer, which authenticates other processes of the cluster.
pub fn rpc_router(meta: Arc<dyn Metadata>) -> Router {
    Router::new()
        .route(routes::COORD_RPC, post(serve_call).get(serve_calls))
        .with_state(meta)
}

async fn serve_calls(State(meta): State<Arc<dyn Metadata>>, request: Request) -> Response {
    accept_calls(request, routes::COORD_RPC, move |call| {
        let meta = meta.clone();
        async move {
            let request = domain::codec::decode(&call).ok()?;
            Some(domain::codec::encode(&rpc::respond_to(&*meta, request).await).into())
        }
    })
}

async fn serve_call(
    State(meta): State<Arc<dyn Metadata>>,
    over: Option<Extension<OverTls>>,
    body: Body,
) -> Response {
    let body = match axum::body::to_bytes(body, MAX_REQUEST).await {
        Ok(body) => body,
        Err(error) => return unread(error, "a request has at most 4 MiB"),
    };

    let response: Result<MetaReply, MetaError> = match domain::codec::decode::<MetaRequest>(&body) {
        Ok(request) => rpc::respond_to(&*meta, request).await,
        Err(error) => {
            return (
                StatusCode::BAD_REQUEST,
                format!("invalid request: {error}\n"),
            )
                .into_response();
        }
    };

    if let Err(MetaError::NotLeader { leader }) = &response {
        return not_leader(leader.as_deref(), over.is_some());
    }
    let bytes = Bytes::from(domain::codec::encode(&response));
    ([(header::CONTENT_TYPE, "application/octet-stream")], bytes).into_response()
}

/// Returns the admin API of a coordinator. A member of a group responds only while it leads.
/// Otherwise it responds with 503 and names the leader in `X-COORD-LEADER`.
///
/// Every coordinator, whether or not it leads, reports its own role and serves backups. With
/// `?here=1`, it also lists the coordinators, but without their lag, which only the leader knows.
pub fn admin_router(coordinator: Coordinator, auth: AdminAuth) -> Router {
    let mut router = admin::router(coordinator.clone());
    if !coordinator.group().is_alone() {
        router = router.map(|inner| inner.layer(from_fn_with_state(coordinator, at_the_leader)));
    }
    // Add the authentication last, so that it runs first. Otherwise anyone could learn the leader's
    // address from a follower's refusal.
    router.guard(auth)
}

/// Returns the admin API of a gateway, which passes requests on to the coordinators.
pub fn forwarding_router(admin: HttpAdmin, auth: AdminAuth) -> Router {
    forwarding::router(admin).guard(auth)
}
