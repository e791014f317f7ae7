//! The path `/metrics` of a listener, and who may read it.
//!
//! Metrics contain no names, but they are not harmless: a user who stores a guess can see in the
//! totals of deduplication whether another user has the same content.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::{StatusCode, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use bootstrap::Secret;
use bootstrap::bearer;
use bootstrap::metrics::Metrics;
use bootstrap::respond::forward;
use s3::front::is_for_bucket;

use crate::config::MetricsAccess;

/// Adds `/metrics` to `inner`. In requests for S3, that path is a bucket or a key.
pub fn serve(
    metrics: &Metrics,
    inner: Router,
    access: &MetricsAccess,
    domain: Option<&str>,
) -> Router {
    let guard = Guard {
        access: access.clone(),
        domain: domain.map(str::to_string),
        inner: inner.clone(),
    };
    let router = metrics.router(access.is_served);
    router
        .route_layer(from_fn_with_state(Arc::new(guard), check))
        .merge(inner)
}

/// Returns a second token for the metrics. The first one can be the admin token, and this one
/// allows nothing else.
pub fn scrape_token(first: &Secret) -> Secret {
    membership::trust::derive(first, "scrape token")
}

struct Guard {
    access: MetricsAccess,
    domain: Option<String>,
    inner: Router,
}

async fn check(State(guard): State<Arc<Guard>>, request: Request, next: Next) -> Response {
    if is_for_bucket(&request, guard.domain.as_deref()) {
        return forward(&guard.inner, request).await;
    }
    let headers = request.headers();
    let has = |token: &Secret| bearer::has_token(headers, token);
    match &guard.access.token {
        Some(token) if !has(token) && !has(&scrape_token(token)) => {
            let challenge = [(header::WWW_AUTHENTICATE, "Bearer")];
            let text = "send KVFS_METRICS_TOKEN as `Authorization: Bearer TOKEN`\n";
            (StatusCode::UNAUTHORIZED, challenge, text).into_response()
        }
        _ => next.run(request).await,
    }
}
