//! Adds sign-ins and administration to the audit log.
//!
//! This layer wraps all routes, so a new route needs no audit code. Even if the audit log is
//! mandatory and cannot be written, it lets requests through, because an operator must be able to
//! diagnose that failure.

use std::sync::Arc;

use admin_api::caller::{AdminPermission, UsedKey};
use admin_api::endpoints::{self, Route};
use api::routes::{ADMIN_PREFIX, COORD_ADMIN_PREFIX, CallerName};
use axum::extract::Request;
use axum::http::{Method, StatusCode};
use axum::response::Response;
use bootstrap::audit::{Action, Audit, reserve, to_its_end};
use bootstrap::respond::{Respond, Service};
use futures_util::future::BoxFuture;
use platform::Clock;

use crate::access_check::Subject;
use crate::steps::only_sends_steps;

/// Maximum number of characters of a path in an audit line. All routes are shorter.
const MAX_PATH: usize = 200;

/// The routes of a gateway that has an audit log.
#[derive(Clone)]
#[expect(missing_docs)]
pub struct Audited {
    pub next: Service,
    pub audit: Audit,
    pub clock: Arc<dyn Clock>,
}

/// A response extension that keeps an allowed request out of the audit log, because the request
/// changes nothing although its method is POST.
#[derive(Clone, Copy)]
pub struct Routine;

impl Respond for Audited {
    fn respond(&self, request: Request) -> BoxFuture<'_, Response> {
        let Some(operation) = operation(request.method(), request.uri().path()) else {
            return self.next.respond(request);
        };
        let is_read = request.method().is_safe();
        let recorded = self.clone().record(operation, request);
        if is_read {
            return Box::pin(recorded);
        }
        Box::pin(to_its_end(recorded))
    }
}

impl Audited {
    async fn record(self, operation: &'static str, request: Request) -> Response {
        let line = reserve(Some(&self.audit), &self.clock);
        let (parts, body) = request.into_parts();
        let request = Request::from_parts(parts.clone(), body);
        let response = self.next.respond(request).await;
        if response.extensions().get::<Routine>().is_some()
            || response.status().is_success() && only_sends_steps(parts.uri.path())
            || is_routine(&parts.method, parts.uri.path(), response.status())
        {
            return response;
        }

        let path: String = parts.uri.path().chars().take(MAX_PATH).collect();
        let Ok(Some(line)) = line else {
            tracing::warn!(operation, path, "a request is missing in the audit log");
            return response;
        };
        let caller = response.extensions().get::<CallerName>();
        let subject = response.extensions().get::<Subject>();
        let action = Action {
            operation,
            resource: Some(format!("{} {path}", parts.method)),
            access_key: response
                .extensions()
                .get::<UsedKey>()
                .map(|used| used.0.clone()),
            caller: caller.map(|name| name.0.clone()),
            subject: subject.map(|subject| subject.0.clone()),
            ..Action::default()
        };
        line.follow(&parts, action, response)
    }
}

/// Returns the operation's name in the audit log. `None` for S3 and the native API, which write
/// their own lines.
fn operation(method: &Method, path: &str) -> Option<&'static str> {
    match path {
        web::SESSION if method == Method::DELETE => Some("console.SignOut"),
        web::SESSION | web::PROVIDER => Some("console.SignIn"),
        web::LINK => Some("console.CreateLink"),
        _ if path.starts_with(web::SESSION) => Some("console.Request"),
        _ if path.starts_with(ADMIN_PREFIX) || path.starts_with(COORD_ADMIN_PREFIX) => {
            Some("admin.Request")
        }
        _ => None,
    }
}

/// Returns whether the request is an allowed read of the kind that the web console repeats every
/// few seconds. Such reads are not logged, because they would flood the audit log.
fn is_routine(method: &Method, path: &str, status: StatusCode) -> bool {
    let is_for_root = |route: &Route| {
        route.path == path && route.method == *method && route.needs == AdminPermission::Root
    };
    method.is_safe()
        && !matches!(status, StatusCode::UNAUTHORIZED | StatusCode::FORBIDDEN)
        && !endpoints::ALL.iter().copied().any(is_for_root)
}
