//! Logs and measures each request, and assigns an id to it. The id appears in the response, in the
//! request's log line, and in the logs of all processes that took part in the request.

use std::fmt::Display;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use api::headers::Named;
use api::routes::{
    ADMIN_PREFIX, COORD_RAFT, CallerName, HEADER_LEADER, HEADER_REQUEST_ID, OperationName,
};
use axum::extract::{ConnectInfo, Request};
use axum::response::Response;
use futures_util::future::BoxFuture;
use http::{HeaderMap, HeaderValue, Method, header};
use http_body::Body as _;
use platform::{Clock, Entropy, request_id};
use tracing::{Instrument, Span};

use crate::metrics::{Metrics, operation};
use crate::respond::{Respond, Service};

/// The operation name for a response that refers another server to the leader. The status is 503,
/// but it is counted as a redirect, so that a healthy cluster shows no errors.
const REFERRAL: &str = "referral";

/// The source of request ids. It starts at a random number and needs no system call for an id.
struct Ids(AtomicU64);

/// The increment between two ids. It is odd, so no id repeats before all 2^64 were used.
const ID_STEP: u64 = 0x9E37_79B9_7F4A_7C15;

impl Ids {
    /// Uses the caller's `X-Request-Id` if it has 1 to 64 letters, digits, `-`, `_` or `.`.
    /// Otherwise, creates one of 16 hex digits.
    fn take_or_create(&self, headers: &HeaderMap) -> Arc<str> {
        let sane = |text: &&str| {
            (1..=64).contains(&text.len())
                && text
                    .bytes()
                    .all(|b| b.is_ascii_alphanumeric() || b"-_.".contains(&b))
        };
        let given = headers
            .named(HEADER_REQUEST_ID)
            .and_then(|value| value.to_str().ok())
            .filter(sane);
        if let Some(given) = given {
            return given.into();
        }
        let number = self.0.fetch_add(ID_STEP, Ordering::Relaxed);
        #[cfg(feature = "otlp")]
        if let Some(parent) = crate::traces::traceparent(headers) {
            return format!("{parent}-{:08x}", number as u32).into();
        }
        domain::id::hex(&number.to_be_bytes()).into()
    }
}

/// The requests that a listener logs at the level `info`. All others get `debug`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verbosity {
    /// All requests except Raft messages.
    All,
    /// All requests except Raft messages and health checks.
    NoHealthChecks,
    /// Only requests that are made on behalf of a client, so that an idle cluster logs nothing.
    ForClients,
}

/// Adds the access log to `inner`: one line per request with its operation, caller, address,
/// method, path without query, status, bytes, milliseconds and id.
///
/// Bytes are the announced length of the response, or 0 if it is unknown. The time ends when the
/// body of the response starts.
pub fn log(
    inner: impl Respond,
    metrics: Metrics,
    clock: Arc<dyn Clock>,
    entropy: Arc<dyn Entropy>,
    verbosity: Verbosity,
) -> Service {
    let log = AccessLog {
        metrics,
        clock,
        verbosity,
    };
    Arc::new(Layer {
        log,
        ids: Ids(entropy.u64().into()),
        next: inner.into_service(),
    })
}

struct Layer {
    log: AccessLog,
    ids: Ids,
    next: Service,
}

impl Respond for Layer {
    fn respond(&self, request: Request) -> BoxFuture<'_, Response> {
        Box::pin(line(self, request))
    }
}

/// Logs and measures requests. A request with the header `Upgrade` has this in its extensions, so
/// that its handler can also log what follows on the upgraded connection.
#[derive(Clone)]
pub struct AccessLog {
    verbosity: Verbosity,
    metrics: Metrics,
    clock: Arc<dyn Clock>,
}

/// The description of a request in the log.
pub struct Logged<'a> {
    /// The request id.
    pub id: Arc<str>,
    /// The name of the operation in the metrics, such as `chunk.put`.
    pub operation: &'static str,
    /// The HTTP method.
    pub method: &'a str,
    /// The path, without the query.
    pub path: &'a (dyn Display + Sync),
    /// Whether this is a message that servers send constantly. Such a request is logged only at the
    /// level `debug`.
    pub is_routine: bool,
}

/// The description of a response in the log.
#[derive(Default)]
pub struct LoggedResponse {
    /// The HTTP status code.
    pub status: u16,
    /// The length of the body, or 0 if it is unknown.
    pub bytes: u64,
    /// The operation that the handler has identified. It replaces the one derived from the
    /// request's path.
    pub operation: Option<&'static str>,
    /// The sender, if the handler has verified it.
    pub caller: Option<String>,
    /// The address of the client.
    pub address: Option<IpAddr>,
    /// The length that the request has announced.
    pub bytes_in: Option<u64>,
    /// `true` if the line is of little interest, because the request is a periodic poll of the
    /// console, or because another server logs it too.
    pub is_repeat: bool,
}

impl AccessLog {
    /// Runs `work` as the handling of `request`, then records its metrics and writes its log line.
    /// `outcome` describes the result of `work` for the log.
    pub async fn measure<T>(
        &self,
        request: Logged<'_>,
        work: impl Future<Output = T>,
        outcome: impl FnOnce(&T) -> LoggedResponse,
    ) -> T {
        let Logged {
            id,
            operation,
            method,
            path,
            is_routine,
        } = request;
        let begun = self.clock.monotonic();
        let busy = self.metrics.begin();
        let span = span(&id, operation);
        let work = work.instrument(span.clone());
        let done = request_id::scope(Some(id.clone()), work).await;
        drop(busy);

        let LoggedResponse {
            status,
            bytes,
            operation: found,
            caller,
            address,
            bytes_in,
            is_repeat,
        } = outcome(&done);
        let operation = found.unwrap_or(operation);
        let is_routine = is_routine
            || is_repeat
            || match self.verbosity {
                Verbosity::All => false,
                Verbosity::NoHealthChecks => operation == "health",
                Verbosity::ForClients => id.is_empty(),
            };
        span.record("status", status);
        let took = self.clock.monotonic().saturating_sub(begun);
        let counted = if operation == REFERRAL { 307 } else { status };
        self.metrics.took(operation, counted, took);
        let ms = took.as_micros() as f64 / 1e3;
        let id = &*id;
        let caller = caller.as_deref();
        let address = address.map(|address| {
            let mut text = String::new();
            crate::text::push_address(&mut text, address);
            tracing::field::display(text)
        });
        if is_routine {
            tracing::debug!(
                target: "access",
                operation, caller, address, method, %path, status, bytes, bytes_in, ms, id
            );
        } else {
            tracing::info!(
                target: "access",
                operation, caller, address, method, %path, status, bytes, bytes_in, ms, id
            );
        }
        done
    }
}

async fn line(Layer { log, ids, next }: &Layer, mut request: Request) -> Response {
    let id = ids.take_or_create(request.headers());
    let (method, uri) = (request.method().clone(), request.uri().clone());
    let is_background = log.verbosity == Verbosity::ForClients
        && !request.headers().contains_key(HEADER_REQUEST_ID);
    let logged = Logged {
        id: id.clone(),
        operation: operation(&method, uri.path()),
        method: method.as_str(),
        path: &uri.path(),
        is_routine: is_background || uri.path() == COORD_RAFT,
    };
    if request.headers().contains_key(header::UPGRADE) {
        request.extensions_mut().insert(log.clone());
    }

    let peer = request.extensions().get::<ConnectInfo<SocketAddr>>();
    let address = peer.map(|peer| peer.0.ip());
    let bytes_in = content_length(request.headers()).filter(|bytes| *bytes > 0);
    let is_forwarded =
        log.verbosity == Verbosity::ForClients && uri.path().starts_with(ADMIN_PREFIX);
    let is_console_poll = is_poll(&request);
    let outcome = |response: &Response| {
        let operation = response
            .extensions()
            .get::<OperationName>()
            .map(|name| name.0);
        let is_referral = log.verbosity == Verbosity::ForClients
            && response
                .headers()
                .get(HEADER_LEADER)
                .is_some_and(|leader| !leader.is_empty());
        let length = content_length(response.headers()).or(response.body().size_hint().exact());
        let caller = response.extensions().get::<CallerName>();
        LoggedResponse {
            status: response.status().as_u16(),
            bytes: length.filter(|_| method != Method::HEAD).unwrap_or(0),
            operation: is_referral.then_some(REFERRAL).or(operation),
            caller: caller.map(|caller| caller.0.clone()),
            address,
            bytes_in,
            // A gateway logs each admin request that it forwards here, so this line would repeat
            // it. But a server error must be logged here, because the gateway's retry could hide
            // it.
            is_repeat: (is_forwarded && !response.status().is_server_error())
                || (is_console_poll && response.status().is_success()),
        }
    };
    let work = async { next.respond(request).await };
    let mut response = log.measure(logged, work, outcome).await;
    if let Ok(value) = HeaderValue::from_str(&id) {
        response.headers_mut().insert(
            const { http::HeaderName::from_static(HEADER_REQUEST_ID) },
            value,
        );
    }
    response
}

fn content_length(headers: &HeaderMap) -> Option<u64> {
    headers
        .get(header::CONTENT_LENGTH)?
        .to_str()
        .ok()?
        .parse()
        .ok()
}

/// Returns whether the request is a periodic poll of the console: a read of the admin API, or of a
/// bucket's changes.
fn is_poll(request: &Request) -> bool {
    let token = request.headers().get(header::AUTHORIZATION);
    let uri = request.uri();
    let is_feed = || {
        uri.path().rfind('/') == Some(0)
            && uri
                .query()
                .is_some_and(|query| query.starts_with("changes="))
    };
    token.is_some_and(|token| token.as_bytes().starts_with(b"Bearer kvfs-session."))
        && request.method() == Method::GET
        && (uri.path().starts_with(ADMIN_PREFIX) || is_feed())
}

/// Creates the span of a request. It adds the id to log lines and is part of a trace.
fn span(id: &str, operation: &'static str) -> Span {
    if !crate::logging::HAS_SPANS.load(Ordering::Relaxed) {
        return Span::none();
    }
    let span = tracing::info_span!(
        target: "request", "request", id, otel.name = operation, otel.kind = "server",
        status = tracing::field::Empty
    );
    #[cfg(feature = "otlp")]
    crate::traces::adopt(&span, id);
    span
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{SystemClock, SystemEntropy};
    use axum::Router;
    use axum::body::Body;

    #[tokio::test]
    async fn valid_request_ids_are_kept() {
        for (given, kept) in [
            ("abc-1.2_3", true),
            ("", false),
            ("a b", false),
            ("x\u{7f}", false),
            (&*"x".repeat(65), false),
        ] {
            let router = log(
                Router::new(),
                Metrics::new(),
                Arc::new(SystemClock::new()),
                Arc::new(SystemEntropy),
                Verbosity::All,
            );
            let mut request = Request::new(Body::empty());
            if let Ok(value) = HeaderValue::from_bytes(given.as_bytes()) {
                request.headers_mut().insert(HEADER_REQUEST_ID, value);
            }
            let reply = router.respond(request).await;
            let id = reply.headers()[HEADER_REQUEST_ID].to_str().unwrap();
            assert_eq!(id == given, kept, "{given:?} gave {id:?}");
            assert!(!id.is_empty());
        }
    }

    #[test]
    fn only_reads_of_the_console_are_polls() {
        for (method, uri, token, expected) in [
            ("GET", "/v1/admin/status", "kvfs-session.x", true),
            ("GET", "/b?changes=&after=1", "kvfs-session.x", true),
            ("GET", "/b/key?changes=", "kvfs-session.x", false),
            ("POST", "/v1/admin/keys", "kvfs-session.x", false),
            ("GET", "/v1/admin/status", "token", false),
        ] {
            let request = http::Request::builder()
                .method(method)
                .uri(uri)
                .header(header::AUTHORIZATION, format!("Bearer {token}"));
            let request = request.body(Body::empty()).unwrap();
            assert_eq!(is_poll(&request), expected, "{method} {uri}");
        }
    }
}
