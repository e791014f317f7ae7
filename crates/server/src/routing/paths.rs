//! Routes the paths of one listener to its services.

use std::sync::Arc;

use api::routes;
use axum::Router;
use axum::extract::{Request, State};
use axum::http::{Method, header};
use axum::response::Response;
use futures_util::future::BoxFuture;
use s3::wire::{address, query};
use tower::ServiceExt;

use crate::routing::bearer;
use crate::routing::minio_health;

/// Responds to requests. Each [`Router`] on the way costs a small request 3 % of its time, so the
/// layers in front of S3 implement this instead.
pub trait Respond: Send + Sync + 'static {
    /// Returns the response.
    fn respond(&self, request: Request) -> BoxFuture<'_, Response>;

    /// Returns a router that sends all requests here.
    fn into_router(self) -> Router
    where
        Self: Sized,
    {
        let respond =
            async |State(own): State<Arc<Self>>, request: Request| own.respond(request).await;
        Router::new().fallback(respond).with_state(Arc::new(self))
    }
}

impl Respond for Router {
    fn respond(&self, request: Request) -> BoxFuture<'_, Response> {
        Box::pin(forward(self, request))
    }
}

/// The services of a listener, and their paths. Each service authenticates its own callers.
#[derive(Clone)]
pub struct PathRouter {
    /// Services by path; the first match wins. A path with a slash at its end also stands for
    /// everything below it.
    by_prefix: Vec<(&'static str, Router)>,
    /// Service for all other paths.
    rest: Arc<dyn Respond>,
    /// The domain whose subdomains are buckets. All their paths go to `rest`.
    domain: Option<String>,
}

impl PathRouter {
    /// Creates a listener that sends all paths to `rest`.
    pub fn new(rest: impl Respond) -> Self {
        Self {
            by_prefix: Vec::new(),
            rest: Arc::new(rest),
            domain: None,
        }
    }

    /// Creates the listener of a gateway. `s3` gets all paths without another service, and all
    /// requests to the subdomains of `domain`.
    pub fn gateway(s3: impl Respond, domain: Option<&str>) -> Self {
        Self {
            domain: domain.map(str::to_string),
            ..Self::new(s3)
        }
    }

    /// Adds the administration, with our paths and those of the Go version.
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
        paths.fold(own, |front, (path, _)| front.with(path, minio.clone()))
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

/// Returns whether a request is for S3, whatever its path is: it has a signature of S3, is a form,
/// or is for the subdomain of a bucket.
///
/// A gateway can have a name below `domain` too. So requests with a token, the cluster's signature
/// or that of a URL key are not: S3 would refuse them anyway.
pub fn is_for_bucket(request: &Request, domain: Option<&str>) -> bool {
    let headers = request.headers();
    let begins = |name, start: &[u8]| {
        let value = headers.get(name);
        value.is_some_and(|value| value.as_bytes().starts_with(start))
    };
    let query = request.uri().query().unwrap_or_default();
    let signs = |(name, _)| name == "X-Amz-Signature" || name == "AWSAccessKeyId";
    let is_form = request.method() == Method::POST && begins(header::CONTENT_TYPE, b"multipart/");
    if begins(header::AUTHORIZATION, b"AWS") || query::raw_pairs(query).any(signs) || is_form {
        return true;
    }

    let Some(domain) = domain else {
        return false;
    };
    let host = headers.get(header::HOST).and_then(|it| it.to_str().ok());
    let mut parameters = query::raw_pairs(query);
    address::bucket_in(host.unwrap_or_default(), domain).is_some()
        && bearer::token(headers).is_none()
        && !headers.contains_key(routes::HEADER_AUTH)
        && !parameters.any(|(name, _)| name == "sig")
}

/// Lets `router` respond to a request.
pub async fn forward(router: &Router, request: Request) -> Response {
    match router.clone().oneshot(request).await {
        Ok(response) => response,
        Err(never) => match never {},
    }
}

impl Respond for PathRouter {
    fn respond(&self, request: Request) -> BoxFuture<'_, Response> {
        if is_for_bucket(&request, self.domain.as_deref()) {
            return self.rest.respond(request);
        }
        let path = request.uri().path();
        // A prefix without a slash is a whole path: `/readyzone/key` is an object of S3.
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
