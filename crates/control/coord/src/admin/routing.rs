//! Connects declared endpoints with their handlers: parses queries and bodies, and writes JSON.

use api::endpoints::responses::Failure;
use api::endpoints::{Endpoint, Route};
use api::{AdminError, ErrorCode};
use axum::body::{Body, Bytes};
use axum::extract::{RawQuery, State};
use axum::handler::Handler;
use axum::http::header;
use axum::response::{IntoResponse, Response};
use axum::routing::{MethodFilter, on};
use axum::{Json, Router};
use futures_util::{Stream, TryStreamExt};
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::service::Coordinator;

/// The result of a handler.
pub(super) type Outcome<T> = Result<T, AdminError>;

/// A router that takes declared endpoints. Their handlers get an `S`.
pub(super) struct Routes<S = Coordinator>(Router<S>);

impl<S: Clone + Send + Sync + 'static> Routes<S> {
    pub fn new() -> Self {
        Self(Router::new())
    }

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
        F: Future<Output = Outcome<R>> + Send + 'static,
    {
        let route = &endpoint.route;
        let typed = move |State(state): State<S>, RawQuery(query), body: Bytes| async move {
            let outcome = async {
                let query = parse_query(query)?;
                handler(state, query, parse_body(route, &body)?).await
            };
            render(outcome.await)
        };
        self.raw(route, typed)
    }

    /// Serves an endpoint whose query or response is not what serde makes of it.
    pub fn raw<T: 'static>(self, route: &Route, handler: impl Handler<T, S>) -> Self {
        let method = MethodFilter::try_from(route.method.clone()).expect("a standard method");
        Self(self.0.route(route.path, on(method, handler)))
    }

    /// Returns the router. It responds to other paths with an error in JSON.
    pub fn into_router(self, state: S) -> Router {
        let unknown = || async { failure(ErrorCode::NoSuchRoute, "there is no such admin path") };
        self.0.fallback(unknown).with_state(state)
    }
}

/// Returns the JSON of a result.
pub fn render<T: Serialize>(outcome: Outcome<T>) -> Response {
    let (situation, error) = match outcome {
        Ok(value) => return Json(value).into_response(),
        Err(error @ AdminError::Invalid(_)) => (ErrorCode::BadRequest, error),
        Err(error @ AdminError::NotFound(_)) => (ErrorCode::NoSuchKey, error),
        Err(error @ AdminError::Conflict(_)) => (ErrorCode::Conflict, error),
        Err(error @ AdminError::Refused(_)) => (ErrorCode::Forbidden, error),
        Err(error @ AdminError::Unavailable(_)) => (ErrorCode::Unavailable, error),
    };
    failure(situation, &error.to_string())
}

/// Returns the response with the pieces of a backup.
pub(super) fn render_backup(
    backup: Outcome<impl Stream<Item = Outcome<Bytes>> + Send + 'static>,
) -> Response {
    let pieces = match backup {
        Ok(pieces) => pieces.inspect_err(|error| tracing::warn!(%error, "a backup broke off")),
        Err(error) => return render::<()>(Err(error)),
    };
    let headers = [
        (header::CONTENT_TYPE, "application/octet-stream"),
        (
            header::CONTENT_DISPOSITION,
            "attachment; filename=\"kvfs-meta-snapshot.kvfs\"",
        ),
    ];
    (headers, Body::from_stream(pieces)).into_response()
}

/// Returns the response for an error.
pub(crate) fn failure(situation: ErrorCode, message: &str) -> Response {
    let error = message.to_string();
    (situation.response().0, Json(Failure { error })).into_response()
}

/// Returns a parameter, or an error if it is empty.
pub(super) fn required<'a>(name: &str, value: &'a str) -> Outcome<&'a str> {
    if value.is_empty() {
        return Err(AdminError::Invalid(format!("missing {name}")));
    }
    Ok(value)
}

fn parse_query<Q: DeserializeOwned>(query: Option<String>) -> Outcome<Q> {
    let query = query.unwrap_or_default();
    serde_urlencoded::from_str(&query)
        .map_err(|error| AdminError::Invalid(format!("invalid query {query:?}: {error}")))
}

fn parse_body<B: DeserializeOwned>(route: &Route, body: &[u8]) -> Outcome<B> {
    let example = route.example;
    let json: &[u8] = match body {
        _ if example.is_empty() => b"{}",
        // Only an optional body accepts this.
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
