//! The health checks of MinIO, which compose files, load balancers and `mc ready` use.

use api::query::raw_pairs;
use axum::Router;
use axum::extract::{Request, State};
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use tower::ServiceExt;

/// Each of MinIO's paths, with the path of the gateway's equivalent check. A gateway is ready if it
/// can write.
pub const PATHS: [(&str, &str); 4] = [
    ("/minio/health/live", "/healthz"),
    ("/minio/health/ready", "/readyz"),
    ("/minio/health/cluster", "/readyz"),
    ("/minio/health/cluster/read", "/readyz"),
];

/// Returns the router for [`PATHS`]. `edge` is the router of the native API, which has the
/// gateway's own checks.
pub fn router(edge: Router) -> Router {
    Router::new().fallback(check).with_state(edge)
}

/// Returns whether the query has MinIO's `maintenance` parameter, which asks whether this process
/// may stop. The caller would take a 200 as permission to stop it.
pub fn asks_to_stop(uri: &Uri) -> bool {
    let mut pairs = raw_pairs(uri.query().unwrap_or_default());
    pairs.any(|pair| pair.0.starts_with("maintenance") && pair != ("maintenance", "false"))
}

async fn check(State(edge): State<Router>, mut request: Request) -> Response {
    if asks_to_stop(request.uri()) {
        let text = "maintenance=true needs `kvfs server`; `kvfs status` shows what may fail\n";
        return (StatusCode::NOT_IMPLEMENTED, text).into_response();
    }
    let Some((_, own)) = PATHS.iter().find(|entry| entry.0 == request.uri().path()) else {
        return StatusCode::NOT_FOUND.into_response();
    };
    *request.uri_mut() = Uri::from_static(own);
    edge.oneshot(request).await.into_response()
}
