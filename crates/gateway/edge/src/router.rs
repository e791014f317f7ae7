//! Authenticates requests and passes them to the handler for their path and method.

use api::{ErrorCode, routes};
use axum::body::Body;
use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderName, HeaderValue, Method, header};
use axum::response::{IntoResponse, Response};
use axum::{Json, Router};
use bootstrap::anonymous::mark_caller_known;
use bootstrap::audit::{Action, reserve, to_its_end};
use bootstrap::rebinding;

use crate::auth::Auth;
use crate::path::{self, Resource};
use crate::reply::Failure;
use crate::state::Edge;
use crate::{audit, buckets, get, list, put};

/// Paths and methods of all routes. Only the two health checks need no signature.
pub const ROUTES: &[(&str, &str)] = &[
    ("/healthz", "GET, HEAD"),
    ("/readyz", "GET, HEAD"),
    ("/v1/o/{bucket}/{key}", "DELETE, GET, HEAD, PUT"),
    ("/v1/list/{bucket}", "GET"),
    ("/v1/b/{bucket}", "DELETE, PUT"),
    ("/v1/b", "GET"),
];

/// Returns the router of the native API.
pub fn router(edge: Edge) -> Router {
    Router::new().fallback(accept).with_state(edge)
}

async fn accept(State(edge): State<Edge>, request: Request) -> Response {
    if edge.audit.is_none() {
        return handle(edge, request).await;
    }
    to_its_end(handle(edge, request)).await
}

async fn handle(edge: Edge, request: Request) -> Response {
    let (parts, body) = request.into_parts();
    let action = edge.audit.as_ref().and_then(|_| audit::action(&parts));
    let log = edge.audit.as_ref().filter(|_| action.is_some());
    let mut signature = "";
    let (line, result) = match reserve(log, &edge.clock) {
        Ok(line) => (line, dispatch(&edge, &parts, body, &mut signature).await),
        Err(why) => (
            None,
            Err(Failure::new(ErrorCode::Unavailable, why.to_string())),
        ),
    };

    let mut response = result.unwrap_or_else(Failure::into_response);
    if parts.method == Method::HEAD && !response.status().is_success() {
        response = response.map(|_| Body::empty());
    }
    match line.zip(action) {
        Some((line, action)) => line.follow(
            &parts,
            Action {
                signature,
                ..action
            },
            response,
        ),
        None => response,
    }
}

/// Handles a request. Sets `signature` if the request is validly signed.
async fn dispatch(
    edge: &Edge,
    parts: &Parts,
    body: Body,
    signature: &mut &'static str,
) -> Result<Response, Failure> {
    let target = path::parse(parts.uri.path());
    match (&target, parts.method.as_str()) {
        (Ok(Resource::Health), "GET" | "HEAD") => return Ok(health(edge)),
        (Ok(Resource::Ready), "GET" | "HEAD") => return ready(edge),
        (Ok(Resource::Health | Resource::Ready), _) => return Ok(not_allowed("GET, HEAD")),
        _ => {}
    }

    if matches!(edge.auth, Auth::Skip) && rebinding::is_suspicious(&parts.headers) {
        return Err(Failure::new(ErrorCode::Forbidden, rebinding::REFUSAL));
    }
    let check = edge.auth.check(parts, &*edge.clock, &edge.objects).await?;
    if check.is_some() {
        *signature = "native";
    }
    debug_assert!(
        check.is_some() || matches!(edge.auth, Auth::Skip),
        "no path is looked up before the signature is checked"
    );
    mark_caller_known(&parts.extensions);
    let response = std::pin::pin!(execute(edge, target?, parts, body));
    match check {
        Some(check) => check.scope(response).await,
        None => response.await,
    }
}

async fn execute(
    edge: &Edge,
    target: Resource,
    parts: &Parts,
    body: Body,
) -> Result<Response, Failure> {
    let writes = matches!(parts.method.as_str(), "PUT" | "DELETE")
        && !matches!(target, Resource::List(_) | Resource::Buckets);
    if let (true, Some(primary)) = (writes, &edge.writes_go_to) {
        return Ok(elsewhere(primary));
    }
    match (target, parts.method.as_str()) {
        (Resource::Object(name), "PUT") => put::put(edge, name, parts, body).await,
        (Resource::Object(name), "GET" | "HEAD") => get::get(edge, name, parts).await,
        (Resource::Object(name), "DELETE") => put::delete(edge, name, parts).await,
        (Resource::Object(_), _) => Ok(not_allowed("DELETE, GET, HEAD, PUT")),
        (Resource::List(bucket), "GET") => list::list(edge, bucket, parts).await,
        (Resource::List(_), _) => Ok(not_allowed("GET")),
        (Resource::Bucket(bucket), "PUT") => buckets::create(edge, bucket).await,
        (Resource::Bucket(bucket), "DELETE") => buckets::remove(edge, bucket).await,
        (Resource::Bucket(_), _) => Ok(not_allowed("DELETE, PUT")),
        (Resource::Buckets, "GET") => buckets::list(edge, parts).await,
        (Resource::Buckets, _) => Ok(not_allowed("GET")),
        (Resource::Health | Resource::Ready, _) => Ok(not_allowed("GET, HEAD")),
    }
}

fn health(edge: &Edge) -> Response {
    let view = edge.objects.view();
    let dns: Vec<_> = view.nodes.iter().map(|node| node.addr.as_str()).collect();
    Json(serde_json::json!({ "status": "ok", "dns": dns })).into_response()
}

fn ready(edge: &Edge) -> Result<Response, Failure> {
    let missing_key = edge.auth.not_ready().map(str::to_string);
    match edge.objects.not_ready().or(missing_key) {
        None => Ok(Json(serde_json::json!({ "status": "ready" })).into_response()),
        Some(why) => Err(Failure::new(ErrorCode::Unavailable, why)),
    }
}

/// Returns the response to a write at a read-only gateway.
fn elsewhere(primary: &HeaderValue) -> Response {
    let why = "this gateway is read-only (EDGE_ROLE=follower): \
               send writes to the gateway in X-KVFS-Primary";
    let mut response = Failure::new(ErrorCode::Unavailable, why).into_response();
    response.headers_mut().insert(
        HeaderName::from_static(routes::HEADER_PRIMARY),
        primary.clone(),
    );
    response
}

fn not_allowed(methods: &'static str) -> Response {
    let failure = Failure::new(
        ErrorCode::MethodNotAllowed,
        format!("this path supports only {methods}"),
    );
    let mut response = failure.into_response();
    response
        .headers_mut()
        .insert(header::ALLOW, HeaderValue::from_static(methods));
    response
}
