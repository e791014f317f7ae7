//! The health checks of MinIO, which compose files, load balancers and `mc ready` use.

use axum::Router;
use axum::extract::{Request, State};
use axum::http::{StatusCode, Uri};
use axum::response::{IntoResponse, Response};
use tower::ServiceExt;

/// The paths, and the gateway's own check for each. A gateway is ready if it can write.
pub const PATHS: [(&str, &str); 4] = [
    ("/minio/health/live", "/healthz"),
    ("/minio/health/ready", "/readyz"),
    ("/minio/health/cluster", "/readyz"),
    ("/minio/health/cluster/read", "/readyz"),
];

/// Returns the router for [`PATHS`]. `edge` is that of the native API.
pub fn router(edge: Router) -> Router {
    Router::new().fallback(check).with_state(edge)
}

/// Refuses `maintenance=true`. The caller would take 200 for the promise that this process can
/// stop.
pub fn refuse_maintenance(uri: &Uri) -> Option<Response> {
    let is_asked = |pair: &str| pair.starts_with("maintenance") && pair != "maintenance=false";
    let text = "maintenance=true is not supported; `kvfs status` shows what may fail\n";
    uri.query()?
        .split('&')
        .any(is_asked)
        .then(|| (StatusCode::NOT_IMPLEMENTED, text).into_response())
}

async fn check(State(edge): State<Router>, mut request: Request) -> Response {
    if let Some(refusal) = refuse_maintenance(request.uri()) {
        return refusal;
    }
    let Some((_, own)) = PATHS.iter().find(|it| it.0 == request.uri().path()) else {
        return StatusCode::NOT_FOUND.into_response();
    };
    *request.uri_mut() = Uri::from_static(own);
    edge.oneshot(request).await.into_response()
}
