//! Connects the endpoints of `admin_api::endpoints` with their handlers, in every role.
//!
//! [`Routes`] parses queries and bodies, and writes JSON. The only way to serve them is
//! [`AdminRouter::guard`], which checks the admin token first. So no endpoint is open by mistake.

use std::marker::PhantomData;
use std::sync::Arc;

use admin_api::endpoints::responses::Failure;
use admin_api::endpoints::{Endpoint, Route};
use admin_api::{AdminCode, AdminError, AdminErrorKind};
use api::ErrorCode;
use axum::body::Bytes;
use axum::extract::{Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, StatusCode, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodFilter, on};
use axum::{Json, Router};
use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use serde::Serialize;
use serde::de::DeserializeOwned;
use subtle::ConstantTimeEq;

use crate::anonymous::mark_caller_known;
use crate::{Secret, bearer, rebinding};

/// The authentication of administrators.
#[derive(Clone)]
pub enum AdminAuth {
    /// Requests must present this bearer token.
    Token(Arc<str>),
    /// No token is configured, so all requests are refused.
    Closed,
    /// No authentication: everyone who reaches the listener may administer
    /// (`KVFS_INSECURE_ADMIN=1`).
    Insecure,
}

impl From<&Secret> for AdminAuth {
    fn from(token: &Secret) -> Self {
        Self::Token(token.expose_text().into())
    }
}

/// The status and the message of a failed request.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
pub struct ErrorResponse {
    status: StatusCode,
    message: String,
    code: Option<AdminCode>,
}

impl ErrorResponse {
    /// Creates a response without a code.
    pub fn new(status: StatusCode, message: String) -> Self {
        Self {
            status,
            message,
            code: None,
        }
    }

    /// Adds a machine-readable code, so that programs need not parse the message.
    #[must_use]
    pub fn with_code(mut self, code: AdminCode) -> Self {
        self.code = Some(code);
        self
    }
}

impl From<AdminError> for ErrorResponse {
    fn from(error: AdminError) -> Self {
        let kind = match error.kind() {
            AdminErrorKind::Invalid => ErrorCode::BadRequest,
            AdminErrorKind::NotFound => ErrorCode::NoSuchKey,
            AdminErrorKind::Conflict => ErrorCode::Conflict,
            AdminErrorKind::Refused => ErrorCode::Forbidden,
            AdminErrorKind::Unavailable => ErrorCode::Unavailable,
        };
        Self {
            status: kind.response().0,
            message: error.to_string(),
            code: error.code(),
        }
    }
}

impl IntoResponse for ErrorResponse {
    fn into_response(self) -> Response {
        let failure = Failure {
            error: self.message,
            code: self.code,
        };
        (self.status, Json(failure)).into_response()
    }
}

/// The handler of an endpoint. It is boxed, so that axum's generic code is compiled once, and not
/// for each endpoint.
type Handler<S> = Arc<dyn Fn(S, String, Bytes) -> BoxFuture<'static, Response> + Send + Sync>;

/// Endpoints with their handlers. Each handler gets a state of type `S`, and fails with an `E`.
pub struct Routes<S, E = AdminError> {
    handlers: Vec<(&'static Route, Handler<S>)>,
    error: PhantomData<E>,
}

impl<S, E> Default for Routes<S, E> {
    fn default() -> Self {
        Self {
            handlers: Vec::new(),
            error: PhantomData,
        }
    }
}

impl<S: Send + 'static, E: Into<ErrorResponse> + 'static> Routes<S, E> {
    /// Serves an endpoint with a function of its query and its body.
    pub fn serve<Q, B, R, F>(
        self,
        endpoint: &'static Endpoint<Q, B, R>,
        handler: fn(S, Q, B) -> F,
    ) -> Self
    where
        Q: DeserializeOwned + Send + 'static,
        B: DeserializeOwned + Send + 'static,
        R: Serialize + 'static,
        F: Future<Output = Result<R, E>> + Send + 'static,
    {
        let route = &endpoint.route;
        self.raw(route, move |state, query, body| async move {
            let handling = handler(state, parse_query(&query)?, parse_body(route, &body)?);
            handling.await.map(Json).map_err(E::into)
        })
    }

    /// Serves an endpoint whose query or response needs its own encoding.
    pub fn raw<F: Future<Output: IntoResponse> + Send + 'static>(
        mut self,
        route: &'static Route,
        handler: impl Fn(S, String, Bytes) -> F + Send + Sync + 'static,
    ) -> Self {
        let boxed = move |state, query, body| {
            handler(state, query, body)
                .map(IntoResponse::into_response)
                .boxed()
        };
        self.handlers.push((route, Arc::new(boxed)));
        self
    }

    /// Returns the paths of the endpoints.
    pub fn paths(&self) -> Vec<&'static str> {
        self.handlers.iter().map(|(route, _)| route.path).collect()
    }

    /// Returns a router whose handlers get what `state_of` returns for their request.
    pub fn bind(
        self,
        state_of: impl Fn(&Parts) -> S + Clone + Send + Sync + 'static,
    ) -> AdminRouter {
        let unknown = || async { failure(ErrorCode::NoSuchRoute, "there is no such admin path") };
        let mut router = Router::new().fallback(unknown);
        for (route, handler) in self.handlers {
            let state_of = state_of.clone();
            let respond = move |parts: Parts, body: Bytes| {
                handler(
                    state_of(&parts),
                    parts.uri.query().unwrap_or_default().into(),
                    body,
                )
            };
            let method = MethodFilter::try_from(route.method.clone()).expect("a standard method");
            router = router.route(route.path, on(method, respond));
        }
        AdminRouter(router)
    }
}

/// Admin routes that have no authentication yet.
pub struct AdminRouter(Router);

impl AdminRouter {
    /// Adds layers or a fallback, which only administrators reach.
    pub fn map(self, change: impl FnOnce(Router) -> Router) -> Self {
        Self(change(self.0))
    }

    /// Returns the router behind the token check. Without the token, unknown and existing paths get
    /// the same response.
    pub fn guard(self, auth: AdminAuth) -> Router {
        self.0.layer(from_fn_with_state(auth, admin_only))
    }
}

/// Returns the JSON of a result.
pub fn render<T: Serialize>(result: Result<T, AdminError>) -> Response {
    result
        .map(Json)
        .map_err(ErrorResponse::from)
        .into_response()
}

/// Returns the response for an error.
pub fn failure(code: ErrorCode, message: &str) -> Response {
    ErrorResponse::new(code.response().0, message.into()).into_response()
}

async fn admin_only(State(auth): State<AdminAuth>, request: Request, next: Next) -> Response {
    match permitted(&auth, request.headers()) {
        Ok(()) => {
            mark_caller_known(request.extensions());
            next.run(request).await
        }
        Err((ErrorCode::Unsigned, why)) => {
            ErrorResponse::new(ErrorCode::Unsigned.response().0, why.into())
                .with_code(AdminCode::WrongToken)
                .into_response()
        }
        Err((situation, why)) => failure(situation, why),
    }
}

fn permitted(auth: &AdminAuth, headers: &HeaderMap) -> Result<(), (ErrorCode, &'static str)> {
    if headers.contains_key(header::ORIGIN) {
        return Err((
            ErrorCode::Forbidden,
            "the admin API does not respond to pages of other origins",
        ));
    }

    let token = match auth {
        AdminAuth::Insecure if rebinding::is_suspicious(headers) => {
            return Err((ErrorCode::Forbidden, rebinding::REFUSAL));
        }
        AdminAuth::Insecure => return Ok(()),
        AdminAuth::Closed => {
            return Err((
                ErrorCode::Forbidden,
                "the admin API is closed: set KVFS_ADMIN_TOKEN, or on loopback \
                KVFS_INSECURE_ADMIN=1",
            ));
        }
        AdminAuth::Token(token) => token,
    };

    let sent = bearer::token(headers).unwrap_or_default();
    if token.as_bytes().ct_eq(sent).into() {
        Ok(())
    } else {
        Err((
            ErrorCode::Unsigned,
            "the admin token is missing or wrong: send `Authorization: Bearer TOKEN`",
        ))
    }
}

fn parse_query<Q: DeserializeOwned>(query: &str) -> Result<Q, AdminError> {
    serde_urlencoded::from_str(query)
        .map_err(|error| AdminError::Invalid(format!("invalid query {query:?}: {error}")))
}

fn parse_body<B: DeserializeOwned>(route: &Route, body: &[u8]) -> Result<B, AdminError> {
    let example = route.example;
    let json: &[u8] = match body {
        _ if example.is_empty() => b"{}",
        // Treat an empty body as `null`, which only an endpoint with an optional body accepts.
        [] => b"null",
        body => body,
    };
    serde_json::from_slice(json).map_err(|error| {
        let why = if body.is_empty() {
            "it is empty".into()
        } else {
            error.to_string()
        };
        AdminError::Invalid(format!("expected a JSON body like {example}: {why}"))
    })
}
