//! Handles the web console's own requests, and translates those that carry a session.
//!
//! A *session* is a bearer token that the page sends in place of a secret, and its *subject* is the
//! identity that has signed in. Translating replaces the session with credentials that the admin
//! API or S3 can check.

mod archive;
mod guesses;
mod sign_in;
mod single_sign_on;
#[cfg(test)]
mod tests;

use std::collections::VecDeque;
use std::sync::Arc;

use admin_api::caller::WithAdminToken;
use admin_api::keys::sign_on::{REVOCATION_MARK, SignOn};
use api::ErrorCode;
use api::query::raw_pairs;
use api::reads::Credential;
use api::routes::{FromSession, OperationName};
use axum::Json;
use axum::body::Body;
use axum::extract::Request;
use axum::http::request::Parts;
use axum::http::uri::PathAndQuery;
use axum::http::{HeaderMap, HeaderValue, Method, StatusCode, Uri, header};
use axum::response::{IntoResponse, Response};
use bootstrap::browsers::{link_type, sandbox};
use bootstrap::respond::{Respond, Service};
use bootstrap::short_body;
use domain::sigv4::{AccessKey, Unsigned};
use futures_util::future::BoxFuture;
use platform::Clock;
use platform::shares::Shares;
use platform::sync::{Mutex, watch};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::json;

use crate::files;
use crate::session::Subject;

/// Signs a person in: POST with `{"token": "…"}`, or with the `id` and `secret` of an access key.
/// `time_s` and a [`signature`](admin_api::keys::sign_on::sign_in_signature) can replace the
/// secret. With `"wants_link": true`, it returns a short-lived sign-in link instead of a session.
/// POST with `{"link": "…"}` exchanges that link for a session. DELETE with a session revokes that
/// session.
pub const SESSION: &str = "/v1/session";

/// Creates a link to an object: POST with its `path`, a `query`, and the `seconds` of its validity.
pub const LINK: &str = "/v1/session/link";

/// Streams objects as a ZIP file: POST with a form that has the `session`, a `bucket`, a `prefix`,
/// and a `name` for each object or folder below that. It takes a form, because a browser streams
/// the response to a form into a file, whereas a script would have to buffer it.
pub const ZIP: &str = "/v1/session/zip";

/// Single sign-on. GET lists the issuers, and says whether `plain_http` is allowed. POST with an
/// [`Attempt`](admin_api::keys::sign_on::Attempt) returns the `url` of the provider's sign-in page.
/// A second POST, which also has the provider's authorization `code`, returns a session for each
/// role that the person may assume.
pub const PROVIDER: &str = "/v1/session/provider";

/// The path prefix of the console's page and its files.
const PAGE: &str = "/ui/";

/// Maximum size of a body of the requests above, in bytes. The path of an object has up to 3 KiB.
const MOST_BYTES: usize = 16 << 10;

/// The validity of a signature on a request that is sent at once, in seconds.
const AT_ONCE_S: u32 = 60;

/// The longest validity of a link in seconds. S3 allows no more.
const MOST_SECONDS: u32 = 7 * 24 * 3600;

/// What the console needs to know about its gateway.
pub struct Console {
    /// The admin token. Without one, nobody can sign in as an administrator.
    pub admin_token: Option<Arc<str>>,
    /// The S3 user as whom administrators act.
    pub admin_user: &'static str,
    /// The id of the root key, an access key that signs in as the administrator.
    pub root_key: Option<String>,
    /// The URL of the store in links for other people.
    pub public_url: Option<String>,
    /// Whether the page lets people enter their secrets over a connection without TLS.
    pub allows_plain_http: bool,
    /// The access keys of accounts.
    pub access_keys: watch::Receiver<Arc<Vec<Credential>>>,
    /// Looks up the access keys of IAM users, and performs single sign-on.
    pub sign_on: Option<Arc<dyn SignOn>>,
    /// The region for S3.
    pub region: String,
    /// The domain whose subdomains are buckets. The console does not respond there.
    pub domain: Option<String>,
    /// Clock for the validity of sessions and links.
    pub clock: Arc<dyn Clock>,
}

/// Adds the console to the routes of a gateway.
pub fn in_front_of(next: impl Respond, console: Console) -> Service {
    let server = Server {
        guesses: guesses::Guesses::default(),
        console,
        archives: Shares::new(archive::MAX_AT_ONCE),
        used_links: Mutex::default(),
    };
    Arc::new(Layer {
        server: Arc::new(server),
        next: next.into_service(),
    })
}

struct Layer {
    server: Arc<Server>,
    next: Service,
}

impl Respond for Layer {
    fn respond(&self, request: Request) -> BoxFuture<'_, Response> {
        if self.server.is_bucket(request.headers()) {
            return self.next.respond(request);
        }
        let path = request.uri().path();
        if matches!(path, "/ui" | SESSION | LINK | ZIP | PROVIDER)
            || path.starts_with(PAGE)
            || path == "/" && is_opened_in_browser(&request)
        {
            return Box::pin(handle(self, request));
        }
        Box::pin(pass_on(self, request))
    }
}

struct Server {
    guesses: guesses::Guesses,
    console: Console,
    /// Limits the ZIP files that are sent at the same time.
    archives: Shares,
    /// The sign-in links of `kvfs ui` that were used at this gateway, oldest first. They are
    /// refused a second time even if storing their revocation has failed.
    used_links: Mutex<VecDeque<String>>,
}

/// Passes a request on to the APIs, after replacing its session with the credentials that the
/// session stands for.
async fn pass_on(Layer { server, next }: &Layer, mut request: Request) -> Response {
    let is_api = request.uri().path().starts_with("/v1/");
    let has_session = match server.translate(&mut request, is_api).await {
        Ok(has_session) => has_session,
        Err(refusal) => return refusal.into_response(),
    };
    if has_session && !is_api {
        request.extensions_mut().insert(FromSession);
    }
    let mut response = next.respond(request).await;
    if has_session {
        // Forbid caching, so that after a sign-out the next person at this browser cannot see the
        // response.
        let no_store = HeaderValue::from_static("no-store");
        response
            .headers_mut()
            .insert(header::CACHE_CONTROL, no_store);
    }
    if !is_api {
        sandbox::isolate(response.status(), response.headers_mut());
    }
    response
}

/// Responds to a path of the console.
async fn handle(Layer { server, next }: &Layer, request: Request) -> Response {
    let mut own = match request.uri().path() {
        "/ui" | "/" => redirect(),
        SESSION if request.method() == Method::DELETE => {
            let headers = request.headers();
            server.sign_out(headers).await.into_response()
        }
        SESSION => server.sign_in(request).await.into_response(),
        LINK => server.link(request, next).await.into_response(),
        ZIP => archive::respond(server.clone(), request, next.clone()).await,
        PROVIDER => server.single_sign_on(request).await.into_response(),
        _ => page(&request).into_response(),
    };
    own.extensions_mut().insert(OperationName("console"));
    own
}

/// Returns a file of the page. Other methods than reads fail, so that a client that writes to a
/// bucket named `ui` does not get a false success.
fn page(request: &Request) -> Result<Response, Refusal> {
    if ![Method::GET, Method::HEAD].contains(request.method()) {
        let why = "paths below /ui/ belong to the console; S3 allows no bucket with this name";
        return Err(Refusal::new(ErrorCode::MethodNotAllowed, why));
    }
    let name = request.uri().path().strip_prefix(PAGE).unwrap_or_default();
    Ok(files::response(name, request.headers()))
}

fn redirect() -> Response {
    let headers = [(header::LOCATION, PAGE)];
    (StatusCode::TEMPORARY_REDIRECT, headers).into_response()
}

/// Returns whether a person has opened the address of the gateway. Clients of S3 sign their
/// requests, and do not want a page.
fn is_opened_in_browser(request: &Request) -> bool {
    let headers = request.headers();
    let accepted = headers.get(header::ACCEPT);
    let accepted = accepted.and_then(|accepted| accepted.to_str().ok());
    request.method() == Method::GET
        && request.uri().query().is_none()
        && !headers.contains_key(header::AUTHORIZATION)
        && accepted.is_some_and(|accepted| accepted.contains("text/html"))
}

/// Why a request was refused.
struct Refusal(ErrorCode, String);

impl Refusal {
    fn new(code: ErrorCode, message: impl Into<String>) -> Self {
        Self(code, message.into())
    }
}

impl IntoResponse for Refusal {
    fn into_response(self) -> Response {
        let Self(code, message) = self;
        (code.response().0, Json(json!({ "error": message }))).into_response()
    }
}

/// An object to link to.
#[derive(Deserialize)]
struct LinkedObject {
    /// Its path for S3, percent-encoded.
    path: String,
    /// Further parameters, percent-encoded.
    #[serde(default)]
    query: String,
    /// The time for which the link is valid.
    seconds: u32,
    /// Whether the link is for other people. It then uses the public URL of the store, if there is
    /// one, and the type with which their browsers show the object.
    #[serde(default)]
    is_shared: bool,
}

impl LinkedObject {
    /// Returns whether the link only reads an object. No other request may be signed, because it
    /// could be an STS request that returns credentials.
    fn is_read(&self) -> bool {
        let names = self
            .path
            .strip_prefix('/')
            .and_then(|rest| rest.split_once('/'));
        let is_allowed = |name: &str| {
            matches!(name, "" | "versionId" | "partNumber") || name.starts_with("response-")
        };
        names.is_some_and(|(bucket, key)| !bucket.is_empty() && !key.is_empty())
            && !self.path.contains(['?', '#'])
            && raw_pairs(&self.query).all(|(name, _)| is_allowed(name))
    }
}

/// A request for S3 without a signature.
struct ToSign<'a> {
    method: &'a Method,
    host: &'a str,
    /// Percent-encoded, like the query.
    path: &'a str,
    query: &'a str,
    headers: &'a HeaderMap,
}

impl Server {
    /// Returns whether the request is for the subdomain of a bucket. Such a request is never for
    /// the console, because a bucket can have a folder `ui`.
    fn is_bucket(&self, headers: &HeaderMap) -> bool {
        let Some(domain) = &self.console.domain else {
            return false;
        };
        let host = host(headers).to_ascii_lowercase();
        let name = host.rsplit_once(':').map_or(&*host, |(name, _)| name);
        let domains = domain.to_ascii_lowercase();
        let services: Vec<_> = domains
            .split(',')
            .filter_map(|domain| name.strip_suffix(domain))
            .collect();
        !services.contains(&"") && services.iter().any(|s3_service| s3_service.ends_with('.'))
    }

    async fn link(&self, request: Request, next: &Service) -> Result<Response, Refusal> {
        let host = host(request.headers());
        let subject = self.subject(request.headers()).await?;
        let subject = subject.ok_or_else(|| {
            let why = "send the token of a session: `Authorization: Bearer TOKEN`";
            Refusal::new(ErrorCode::Unsigned, why)
        })?;
        let expected = "{\"path\": \"/photos/cat.jpg\", \"seconds\": 60}";
        let (parts, body) = request.into_parts();
        let request = Request::from_parts(parts.clone(), body);
        let mut target: LinkedObject = read(request, expected).await?;
        if !(1..=MOST_SECONDS).contains(&target.seconds) || !target.path.starts_with('/') {
            let why = format!("expected {expected}, with 1 to {MOST_SECONDS} seconds");
            return Err(Refusal::new(ErrorCode::BadRequest, why));
        }
        if !target.is_read() {
            let why = "a link can only read an object: expected the path /BUCKET/KEY, and no \
                       parameters except versionId, partNumber and response-…";
            return Err(Refusal::new(ErrorCode::BadRequest, why));
        }

        if target.is_shared
            && !raw_pairs(&target.query).any(|(name, _)| name == link_type::PARAMETER)
            && let Some(parameter) = self.type_parameter(&parts, &target, next).await
        {
            target.query += &format!("&{parameter}");
        }
        if let (Subject::Key(id), Some(sign_on)) = (&subject, &self.console.sign_on)
            && let Some(mark) = sign_on.revocation_mark(id)
        {
            target.query += &format!("&{REVOCATION_MARK}={mark}");
        }
        // Check the session again. The link contains the user's current revocation mark, a value
        // that changes with each revocation and so invalidates older links. If the user was revoked
        // while this request's body arrived, the link would have the new mark, and would survive
        // that revocation.
        self.known_subject(&parts.headers)?;

        let public = self
            .console
            .public_url
            .as_ref()
            .filter(|_| target.is_shared);
        let request = ToSign {
            method: &Method::GET,
            host: public
                .and_then(|url| url.rsplit('/').next())
                .unwrap_or(&host),
            path: &target.path,
            query: &target.query,
            headers: &HeaderMap::new(),
        };
        let url = self.sign(&subject, &request, target.seconds)?;
        let mut response = Json(json!({ "url": url.as_str() })).into_response();
        self.name_caller(&subject, &mut response);
        Ok(response)
    }

    /// Returns the parameter with which a browser shows the object correctly, if it needs one. An
    /// object that is empty or cannot be read needs none, and the link itself reports any error.
    async fn type_parameter(
        &self,
        parts: &Parts,
        target: &LinkedObject,
        next: &Service,
    ) -> Option<String> {
        // Such a path belongs to another API than S3.
        if target.path.starts_with("/v1/") {
            return None;
        }
        let uri = format!("{}?{}", target.path, target.query).parse().ok()?;
        let mut request = read_for(parts, uri);
        let range = HeaderValue::from_static(link_type::SAMPLE_RANGE);
        request.headers_mut().insert(header::RANGE, range);
        self.translate(&mut request, false).await.ok()?;

        let (head, body) = next.respond(request).await.into_parts();
        if !head.status.is_success() {
            return None;
        }
        let sample = short_body::read(body, link_type::SAMPLE_BYTES).await?;
        let needed = link_type::needed(&head.headers, &sample)?;
        Some(format!(
            "{}={}",
            link_type::PARAMETER,
            archive::encode(needed.as_bytes())
        ))
    }

    /// Replaces the session of a request with the credentials that the receiving API checks.
    /// Returns whether the request had a session.
    async fn translate(&self, request: &mut Request, is_api: bool) -> Result<bool, Refusal> {
        let Some(subject) = self.subject(request.headers()).await? else {
            return Ok(false);
        };
        request.headers_mut().remove(header::AUTHORIZATION);
        if !is_api {
            let to_sign = ToSign {
                method: request.method(),
                host: &host(request.headers()),
                path: request.uri().path(),
                query: request.uri().query().unwrap_or_default(),
                headers: request.headers(),
            };
            let signed = self.sign(&subject, &to_sign, AT_ONCE_S)?;
            *request.uri_mut() = Uri::from(signed);
            if subject == Subject::Admin {
                request.extensions_mut().insert(WithAdminToken);
            }
            return Ok(true);
        }

        let path = request.uri().path();
        if let Some(key) = self.signed_in(&subject)
            && self.console.admin_token.is_some()
            && path.starts_with(api::routes::ADMIN_PREFIX)
        {
            request.extensions_mut().insert(key);
            return Ok(true);
        }

        let token = self.console.admin_token.as_deref();
        let token = token.filter(|_| matches!(subject, Subject::Admin | Subject::Root));
        let bearer = token.map(|token| format!("Bearer {token}"));
        let token = bearer.and_then(|bearer| HeaderValue::from_bytes(bearer.as_bytes()).ok());
        let Some(mut token) = token else {
            let why = "only administrators may do this: sign in with the admin token";
            return Err(Refusal::new(ErrorCode::Forbidden, why));
        };
        token.set_sensitive(true);
        let headers = request.headers_mut();
        headers.insert(header::AUTHORIZATION, token);
        // The admin API refuses requests with an `Origin` header, to keep out the pages of other
        // sites. This request has a valid session, which such pages cannot have, so remove the
        // header.
        headers.remove(header::ORIGIN);
        Ok(true)
    }

    /// Signs a request for S3 with an access key of the subject. Returns its path and query.
    fn sign(
        &self,
        subject: &Subject,
        request: &ToSign<'_>,
        seconds: u32,
    ) -> Result<PathAndQuery, Refusal> {
        let user = self.console.admin_user;
        let keys = self.console.access_keys.get();
        let key = match subject {
            Subject::Admin => {
                let key = keys.iter().find(|key| key.user == user);
                key.map(|key| (key.id.clone(), key.secret.clone()))
            }
            // Sign with the root key itself, so that the links of this session become invalid
            // together with the session when that key is changed or removed.
            Subject::Root => self.root_key(),
            Subject::Key(id) | Subject::Temporary { id, .. } => {
                self.secret_of(subject).map(|secret| (id.clone(), secret))
            }
        };
        let (id, secret) = key.ok_or_else(|| {
            let why = format!(
                "the user {user} has no access key: create one. If the built-in key of a `kvfs \
                 server` was removed, `kvfs cluster rotate-credentials` replaces it"
            );
            Refusal::new(ErrorCode::Conflict, why)
        })?;
        let key = AccessKey {
            id,
            secret,
            region: self.console.region.clone(),
        };

        let pairs = raw_pairs(request.query).map(|(name, value)| format!("{name}={value}"));
        // A session token has only characters that a query need not encode.
        let pairs = pairs.chain(match subject {
            Subject::Temporary { token, .. } => Some(format!("X-Amz-Security-Token={token}")),
            Subject::Admin | Subject::Root | Subject::Key(_) => None,
        });
        let headers = request.headers.iter().filter_map(|(name, value)| {
            let name = name.as_str();
            let value = value.to_str().ok()?.to_string();
            name.starts_with("x-amz-").then_some((name, value))
        });
        let unsigned = Unsigned {
            method: request.method.as_str(),
            host: request.host,
            path: request.path,
            query: &pairs.collect::<Vec<_>>(),
            headers: &headers.collect::<Vec<_>>(),
            payload: None,
        };
        let query = key.presign(&unsigned, self.console.clock.wall_ms(), seconds);
        PathAndQuery::try_from(format!("{}?{query}", request.path)).map_err(|error| {
            let why = format!("the path or the query is invalid: {error}");
            Refusal::new(ErrorCode::BadRequest, why)
        })
    }
}

/// Returns a GET on behalf of another request, with the same connection and session.
fn read_for(parts: &Parts, uri: Uri) -> Request {
    let kept = [
        header::AUTHORIZATION,
        header::HOST,
        header::REFERER,
        header::USER_AGENT,
    ];
    let mut request = Request::from_parts(parts.clone(), Body::empty());
    *request.method_mut() = Method::GET;
    *request.uri_mut() = uri;
    *request.headers_mut() = kept
        .into_iter()
        .filter_map(|name| Some((name.clone(), parts.headers.get(name)?.clone())))
        .collect();
    request
}

fn host(headers: &HeaderMap) -> String {
    let host = headers.get(header::HOST);
    let host = host.and_then(|host| host.to_str().ok());
    host.unwrap_or_default().to_string()
}

/// Reads the body of a POST as JSON. Errors do not quote the body, because it can contain a secret.
async fn read<T: DeserializeOwned>(request: Request<Body>, expected: &str) -> Result<T, Refusal> {
    if request.method() != Method::POST {
        let why = "this path supports only POST";
        return Err(Refusal::new(ErrorCode::MethodNotAllowed, why));
    }
    let body = short_body::read(request.into_body(), MOST_BYTES).await;
    let value = body.and_then(|body| serde_json::from_slice(&body).ok());
    value.ok_or_else(|| {
        let why = format!("expected a JSON body like {expected}");
        Refusal::new(ErrorCode::BadRequest, why)
    })
}
