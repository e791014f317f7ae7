//! Lets access keys call the admin API.
//!
//! All handlers check only the admin token, a secret that grants full access. This layer verifies a
//! signature or a session of the web console, compares the caller's permission with the one that
//! the endpoint declares, and only then adds the token.

use admin_api::caller::{AdminPermission, HEADER_ADMIN_TOKEN, SignedIn, UsedKey, WithAdminToken};
use admin_api::diagnostics::Authorship;
use admin_api::endpoints::requests::NodeDrain;
use admin_api::endpoints::{
    self, DRAIN_NODE, PLAN_REPAIRS, RECOVER, REMOVE_ACCESS_KEY, Route, STATUS, SWITCH_ACCESS_KEY,
};
use admin_api::{AdminCode, AdminError};
use api::routes::{ADMIN_PREFIX, CallerName};
use axum::body::Bytes;
use axum::extract::Request;
use axum::http::request::Parts;
use axum::http::{HeaderValue, Method, StatusCode, header};
use axum::response::{IntoResponse, Response};
use bootstrap::admin_router::ErrorResponse;
use bootstrap::anonymous::mark_caller_known;
use bootstrap::bearer::has_token;
use bootstrap::respond::Respond;
use bootstrap::{Secret, short_body};
use futures_util::future::BoxFuture;
use health::facts::GatewayFacts;
use platform::shares::Shares;
use s3::service::{AdminCaller, S3Service, author, is_for_bucket, name_in_logs};
use s3_wire::error::Code;
use s3_wire::{address, query};
use subtle::ConstantTimeEq;

use crate::named_keys::KeyService;
use crate::steps::StepOf;

/// Maximum size of a request body. It is small, because the body is read before the signature is
/// checked.
const MAX_BODY: usize = 128 << 10;

/// The request fields that name the *subject* of a change, such as its bucket or user, for the
/// audit log. None of them is secret.
const SUBJECTS: [&str; 8] = [
    "bucket", "source", "addr", "id", "kid", "user", "name", "action",
];

/// Maximum number of characters of each such field in the audit log. A user's name fits.
const MAX_FIELD: usize = 128;

/// Maximum number of concurrent requests by *tenants*, the callers whose access keys have no admin
/// permission. One account gets at most half of this number.
const MAX_TENANT_REQUESTS: usize = 256;

/// Authorizes admin requests before they reach `next`. Other requests pass unchanged.
pub struct AccessCheck {
    next: Box<dyn Respond>,
    s3_service: S3Service,
    named_keys: KeyService,
    token: Secret,
    tenants: Shares,
}

/// A response extension that passes the subject of the request to the audit log.
#[derive(Clone)]
pub struct Subject(pub String);

impl Respond for AccessCheck {
    fn respond(&self, mut request: Request) -> BoxFuture<'_, Response> {
        if request.uri().path() == "/" {
            let sent = request.headers().get(HEADER_ADMIN_TOKEN);
            if sent.is_some_and(|token| token.as_bytes().ct_eq(self.token.expose()).into()) {
                request.extensions_mut().insert(WithAdminToken);
            }
        }
        let Some(route) = self.route_of(&request) else {
            return self.next.respond(request);
        };
        Box::pin(async move {
            let has_key = request.extensions().get::<SignedIn>().is_some()
                || request.extensions().get::<StepOf>().is_some()
                || is_for_bucket(&request, None);
            let response = if has_key {
                self.admit(route, request).await
            } else if has_token(request.headers(), &self.token) {
                self.pass_with_token(request).await
            } else {
                self.next.respond(request).await
            };
            if route.name == STATUS.route.name && response.status().is_success() {
                let facts = GatewayFacts {
                    keys: self.named_keys.for_status().await,
                    merges: crate::sites::merges(&self.s3_service.store).await,
                };
                return crate::status::complete_response(response, facts).await;
            }
            response
        })
    }
}

impl AccessCheck {
    /// Creates the layer. `token` is the admin token that the handlers in `next` expect.
    pub fn new(
        next: impl Respond,
        s3_service: S3Service,
        named_keys: KeyService,
        token: Secret,
    ) -> Self {
        Self {
            next: Box::new(next),
            s3_service,
            named_keys,
            token,
            tenants: Shares::new(MAX_TENANT_REQUESTS),
        }
    }

    fn route_of(&self, request: &Request) -> Option<&'static Route> {
        let path = Some(request.uri().path()).filter(|path| path.starts_with(ADMIN_PREFIX))?;
        let host = request
            .headers()
            .get(header::HOST)
            .and_then(|value| value.to_str().ok());
        let domain = self.s3_service.settings.domain.as_deref();
        if host
            .zip(domain)
            .is_some_and(|(host, domain)| address::bucket_in(host, domain).is_some())
        {
            return None;
        }
        endpoints::ALL
            .iter()
            .copied()
            .find(|route| route.path == path && route.method == request.method())
    }

    /// Passes on a request that has the admin token, and names its caller and subject for the logs.
    async fn pass_with_token(&self, request: Request) -> Response {
        mark_caller_known(request.extensions());
        let (parts, mut body) = request.into_parts();
        let uri = parts.uri.clone();
        let length = parts.headers.get(header::CONTENT_LENGTH);
        let length = length.and_then(|value| value.to_str().ok()?.parse::<usize>().ok());

        // `MAX_BODY` does not apply to requests with the admin token, so a longer body passes
        // unread.
        let mut bytes = Bytes::new();
        if length.is_some_and(|length| (1..=MAX_BODY).contains(&length)) {
            let Some(read) = short_body::read(body, MAX_BODY).await else {
                return refusal(StatusCode::BAD_REQUEST, "the body is incomplete");
            };
            body = read.clone().into();
            bytes = read;
        }

        let mut response = self.next.respond(Request::from_parts(parts, body)).await;
        response.extensions_mut().insert(CallerName::admin_token());
        add_subject(&mut response, uri.query().unwrap_or_default(), &bytes);
        response
    }

    async fn admit(&self, route: &Route, request: Request) -> Response {
        let (parts, body) = request.into_parts();
        let Some(body) = short_body::read(body, MAX_BODY).await else {
            let why = format!("the body is incomplete, or longer than {MAX_BODY} bytes");
            return refusal(StatusCode::BAD_REQUEST, &why);
        };
        let is_urgent = route.needs <= AdminPermission::Monitor || route.name == RECOVER.route.name;
        let verified = match parts.extensions.get::<StepOf>().cloned() {
            Some(StepOf(who)) => who.verify_again(is_urgent).await,
            None => AdminCaller::verify(&self.s3_service, &parts, &body, is_urgent).await,
        };
        let who = match verified {
            Ok(who) => who,
            Err(error) if error.code.status().is_server_error() => {
                return refusal(error.code.status(), &error.message);
            }
            Err(error) if error.code == Code::SignatureDoesNotMatch => {
                let response =
                    ErrorResponse::new(StatusCode::UNAUTHORIZED, error.message.to_string());
                return response
                    .with_code(AdminCode::WrongSignature)
                    .into_response();
            }
            Err(error) => return refusal(StatusCode::UNAUTHORIZED, &error.message),
        };
        // The newer metadata may have revoked this key. Let it only see the problem, and recover.
        if !is_urgent && self.named_keys.objects.is_metadata_outdated() {
            return refusal(
                StatusCode::SERVICE_UNAVAILABLE,
                admin_api::advice::OUTDATED_METADATA,
            );
        }
        mark_caller_known(&parts.extensions);
        let key = who.key.clone();
        let name = name_in_logs(&who.caller);
        let uri = parts.uri.clone();
        let mut response = self.forward(route, who, parts, body.clone()).await;
        add_subject(&mut response, uri.query().unwrap_or_default(), &body);
        if let Some(name) = name {
            response.extensions_mut().insert(name);
        }
        if let Some(id) = key {
            response.extensions_mut().insert(UsedKey(id));
        }
        response
    }

    /// Passes a request on with the admin token, if its caller has the permission.
    async fn forward(
        &self,
        route: &Route,
        who: AdminCaller,
        mut parts: Parts,
        body: Bytes,
    ) -> Response {
        let name = who.caller.name();
        if who.permission < route.needs {
            let why = format!(
                "this key of {name} may not do that: use {}",
                route.needs.holders()
            );
            let error = match route.needs {
                AdminPermission::Monitor => AdminError::Coded(AdminCode::NeedsMonitor, why),
                _ => AdminError::Refused(why),
            };
            return ErrorResponse::from(error).into_response();
        }

        if ends_own_session(route, &parts) {
            let why = "you are signed in with this key, so you would lock yourself out: sign in \
                       with the admin token, or use `kvfs keys`";
            return refusal(StatusCode::CONFLICT, why);
        }

        // Operators have no limit, because they must get through while tenants overload a server.
        let account = who.caller.account().unwrap_or_default();
        let permit =
            (who.permission == AdminPermission::None).then(|| self.tenants.try_take(account));
        if matches!(permit, Some(None)) {
            let why = "this account has too many admin requests in progress: try again";
            return refusal(StatusCode::SERVICE_UNAVAILABLE, why);
        }

        let Ok(mut bearer) = HeaderValue::from_bytes(&[b"Bearer ", self.token.expose()].concat())
        else {
            return refusal(
                StatusCode::CONFLICT,
                "the admin token does not fit into a header",
            );
        };
        bearer.set_sensitive(true);
        parts.headers.insert(header::AUTHORIZATION, bearer);
        // Remove these headers, because the caller is already authorized. With `Origin`, the
        // handlers would refuse the request as cross-site. With a form's `Content-Type`, the router
        // would mistake it for an S3 upload.
        parts.headers.remove(header::ORIGIN);
        parts.headers.remove(header::CONTENT_TYPE);

        let change = Authorship {
            who: author(&name, account, who.key.as_deref().unwrap_or_default()),
            action: action_of(route, &body),
            is_administration: route.needs >= AdminPermission::Operate,
            subject: fields(&SUBJECTS, parts.uri.query().unwrap_or_default(), &body).join(", "),
        };
        // An access key may not weaken a bucket's strict history, but coordinators see only the
        // admin token. So add `by_key=true` to the query. A client cannot override it, because a
        // second `by_key` is refused.
        if route.name == endpoints::CHANGE_HISTORY.route.name {
            let query = parts.uri.query().unwrap_or_default();
            let Ok(uri) = format!("{}?by_key=true&{query}", route.path).parse() else {
                return refusal(StatusCode::BAD_REQUEST, "the query is too long");
            };
            parts.uri = uri;
        }
        debug_assert!(
            who.permission >= route.needs,
            "only a caller with the permission gets the admin token"
        );
        debug_assert!(
            who.permission > AdminPermission::None || matches!(permit, Some(Some(_))),
            "each request of a tenant counts against its account's share"
        );
        parts.extensions.insert(who);
        let response = self
            .next
            .respond(Request::from_parts(parts, body.into()))
            .await;
        let changes = route.method != Method::GET
            && !crate::steps::only_sends_steps(route.path)
            && ![PLAN_REPAIRS.route.name, RECOVER.route.name].contains(&route.name);
        if changes && response.status().is_success() {
            self.s3_service.requests.note_change(change);
        }
        response
    }
}

/// Returns whether a session of the console asks to disable or remove its own access key. The key
/// of a session is enabled, so switching it can only disable it. Commands may do both, because
/// that is how an administrator withdraws the root key.
fn ends_own_session(route: &Route, parts: &Parts) -> bool {
    let ending = [SWITCH_ACCESS_KEY.route.name, REMOVE_ACCESS_KEY.route.name];
    let is_named = |session: &SignedIn| {
        let query = parts.uri.query().unwrap_or_default();
        fields(&["id"], query, &[]).contains(&session.id)
    };
    ending.contains(&route.name) && parts.extensions.get::<SignedIn>().is_some_and(is_named)
}

/// Returns the name of a change in the events. One endpoint both begins and cancels a drain.
fn action_of(route: &Route, body: &[u8]) -> String {
    let cancels_drain = route.name == DRAIN_NODE.route.name
        && serde_json::from_slice(body).is_ok_and(|asked: NodeDrain| !asked.drain);
    if cancels_drain {
        "keep_node".into()
    } else {
        route.name.to_lowercase()
    }
}

fn refusal(status: StatusCode, message: &str) -> Response {
    ErrorResponse::new(status, message.into()).into_response()
}

fn add_subject(response: &mut Response, query: &str, body: &[u8]) {
    let mut names = SUBJECTS.to_vec();
    if !response.status().is_success() {
        // A refused key id can be a secret that was pasted into the wrong field, so do not log it.
        names.retain(|name| !["id", "kid"].contains(name));
    }
    let values: Vec<String> = fields(&names, query, body)
        .iter()
        .map(|value| value.chars().take(MAX_FIELD).collect())
        .collect();
    if !values.is_empty() {
        response.extensions_mut().insert(Subject(values.join(", ")));
    }
}

/// Returns the values of these fields, from the query `text` or else from the JSON body.
fn fields(names: &[&str], text: &str, body: &[u8]) -> Vec<String> {
    let body: serde_json::Value = serde_json::from_slice(body).unwrap_or_default();
    let value = |name: &&str| match query::pairs(text).find(|pair| pair.0 == name.as_bytes()) {
        Some((_, value)) => Some(String::from_utf8_lossy(&value).into_owned()),
        None => body.get(name)?.as_str().map(String::from),
    };
    names.iter().filter_map(value).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn subject_is_bounded_and_has_no_secret() {
        let name = "b".repeat(MAX_FIELD);
        let body = br#"{"action": "off", "id": "misplaced", "secret": "hidden"}"#;
        let mut response = refusal(StatusCode::FORBIDDEN, "refused");
        add_subject(&mut response, &format!("bucket={name}more"), body);
        let subject = response.extensions().get::<Subject>().unwrap();
        assert_eq!(subject.0, format!("{name}, off"));
    }
}
