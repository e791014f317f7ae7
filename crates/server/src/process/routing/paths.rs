//! Routes the paths of one listener to its services.

use api::routes;
use axum::Router;
use axum::extract::Request;
use axum::response::Response;
use bootstrap::respond::{Respond, Service};
use futures_util::future::BoxFuture;
use s3::service::is_for_bucket;

use crate::process::routing::minio_health;

/// The services of a listener, and their paths. Each service authenticates its own callers.
#[derive(Clone)]
pub struct PathRouter {
    /// Services by path; the first match wins. A path with a slash at its end also stands for
    /// everything below it.
    by_prefix: Vec<(&'static str, Router)>,
    /// Service for all other paths.
    rest: Service,
    /// The domain whose subdomains are buckets. All their paths go to `rest`.
    domain: Option<String>,
}

impl PathRouter {
    /// Creates a router that sends all paths to `rest`.
    pub fn new(rest: impl Respond) -> Self {
        Self {
            by_prefix: Vec::new(),
            rest: rest.into_service(),
            domain: None,
        }
    }

    /// Creates the router of a gateway. `s3` gets all paths without another service, and all
    /// requests to the subdomains of `domain`.
    pub fn gateway(s3: impl Respond, domain: Option<&str>) -> Self {
        Self {
            domain: domain.map(str::to_string),
            ..Self::new(s3)
        }
    }

    /// Adds the admin API, at its own paths and at those of the older Go program of the same name.
    pub fn with_admin(self, admin: Router) -> Self {
        self.with(routes::ADMIN_PREFIX, admin.clone())
            .with(routes::COORD_ADMIN_PREFIX, admin)
    }

    /// Adds the health endpoints of a gateway. `edge` is the router of its native API.
    pub fn with_gateway_health(self, edge: &Router) -> Self {
        let own = self
            .with("/healthz", edge.clone())
            .with("/readyz", edge.clone());
        let minio = minio_health::router(edge.clone());
        let paths = minio_health::PATHS.into_iter();
        paths.fold(own, |router, (path, _)| router.with(path, minio.clone()))
    }

    /// Adds a service for all paths with `prefix`; the first match wins.
    pub fn with(mut self, prefix: &'static str, router: Router) -> Self {
        self.by_prefix.push((prefix, router));
        self
    }

    /// Adds a service that comes before all others.
    pub fn with_first(mut self, prefix: &'static str, router: Router) -> Self {
        self.by_prefix.insert(0, (prefix, router));
        self
    }

    /// Returns the router of the listener.
    pub fn router(self) -> Router {
        self.into_router()
    }
}

impl Respond for PathRouter {
    fn respond(&self, request: Request) -> BoxFuture<'_, Response> {
        if is_for_bucket(&request, self.domain.as_deref()) {
            return self.rest.respond(request);
        }
        let path = request.uri().path();
        // A prefix without a trailing slash must match the whole path. Otherwise `/readyz` would
        // capture the S3 object `/readyzone/key`.
        let matches = |prefix: &str| {
            if prefix.ends_with('/') {
                path.starts_with(prefix)
            } else {
                path == prefix
            }
        };
        match self.by_prefix.iter().find(|(prefix, _)| matches(prefix)) {
            Some((_, router)) => router.respond(request),
            None => self.rest.respond(request),
        }
    }
}
