//! The path `/metrics` of a listener, and who may read it.
//!
//! Metrics contain no object names, but they can still leak data. A user can upload guessed
//! content, and see from the deduplication totals whether another user has already stored it.

use std::sync::Arc;

use axum::extract::{Request, State};
use axum::http::{StatusCode, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use bootstrap::Secret;
use bootstrap::bearer;
use bootstrap::metrics::Metrics;
use bootstrap::respond::Respond;

use crate::config::MetricsAccess;
use crate::process::routing::paths::PathRouter;

/// Adds `/metrics` to `inner`. Requests for S3 still go to `inner`, because for them the path names
/// a bucket or a key.
pub fn serve(
    metrics: &Metrics,
    inner: impl Respond,
    access: &MetricsAccess,
    domain: Option<&str>,
) -> PathRouter {
    let guard = from_fn_with_state(Arc::new(access.clone()), check);
    let own = metrics.router(access.is_served).route_layer(guard);
    PathRouter::gateway(inner, domain).with("/metrics", own)
}

/// Derives from `first` a token that allows only reading the metrics. A scraper should not get
/// `first` itself, which may be the admin token.
pub fn scrape_token(first: &Secret) -> Secret {
    membership::trust::derive(first, "scrape token")
}

async fn check(State(access): State<Arc<MetricsAccess>>, request: Request, next: Next) -> Response {
    let headers = request.headers();
    let has = |token: &Secret| bearer::has_token(headers, token);
    match &access.token {
        Some(token) if !has(token) && !has(&scrape_token(token)) => {
            let challenge = [(header::WWW_AUTHENTICATE, "Bearer")];
            let text = "send KVFS_METRICS_TOKEN as `Authorization: Bearer TOKEN`\n";
            (StatusCode::UNAUTHORIZED, challenge, text).into_response()
        }
        _ => next.run(request).await,
    }
}
