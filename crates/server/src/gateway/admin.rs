//! The endpoints of the admin API that a gateway serves, because coordinators neither decode the
//! settings of buckets and identities, nor have master keys, nor see the requests of clients.
//!
//! `kvfs keys create` warns with the rights of a name, because a new user gets those of an earlier
//! one with the same name. The ACLs of single objects are not searched.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use api::admin::ClusterStatus;
use api::caller::AdminRight;
use api::endpoints::responses::{Failure, Rights};
use api::endpoints::{ACCOUNTS, PUT_TARGET, REMOVE_ACCOUNT, REMOVE_TARGET, TARGETS};
use api::endpoints::{CHANGE_NAMED_KEYS, ISSUERS, NAMED_KEYS, PUT_ISSUER, REMOVE_ISSUER, RIGHTS};
use api::kms::{NamedKeyInfo, NamedKeys, Root};
use axum::body::Bytes;
use axum::extract::{RawQuery, Request, State};
use axum::http::StatusCode;
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use axum::routing::{delete, get, post};
use axum::{Json, Router};
use bootstrap::Secret;
use objects::encryption::{Keyring, NamedKey};
use objects::{ObjectError, Objects};
use s3::cluster::Cluster;
use s3::front::AdminCaller;
use s3::iam::oidc::Providers;
use s3::iam::{accounts, issuers, targets};
use s3::wire::query;

use crate::gateway::traffic::Traffic;
use crate::routing::bearer;
use crate::routing::paths::PathRouter;

/// All paths of the administration give this response, so it does not show which of them exist.
const NO_TOKEN: &str = "the admin token is missing or wrong: send `Authorization: Bearer TOKEN`";

/// The longest time for which the keys delay a status.
const KEYS_WITHIN: Duration = Duration::from_secs(2);

/// What the endpoints use.
#[derive(Clone)]
pub struct Service {
    pub store: Arc<Cluster>,
    pub providers: Arc<Providers>,
    pub objects: Objects,
    pub traffic: Traffic,
    /// Whether the cluster secret is in the data directory.
    pub is_secret_with_data: bool,
}

/// Adds the paths to a gateway that has an admin token.
pub fn add(front: PathRouter, service: Service, token: Secret) -> PathRouter {
    let history = service.traffic.router();
    let router = Router::new()
        .route(RIGHTS.route.path, get(rights))
        .route(ACCOUNTS.route.path, get(list_accounts))
        .route(REMOVE_ACCOUNT.route.path, delete(remove_account))
        .route(NAMED_KEYS.route.path, get(named_keys))
        .route(CHANGE_NAMED_KEYS.route.path, post(change_named_keys))
        .route(ISSUERS.route.path, get(list_issuers))
        .route(PUT_ISSUER.route.path, post(put_issuer))
        .route(REMOVE_ISSUER.route.path, delete(remove_issuer))
        .route(TARGETS.route.path, get(list_targets))
        .route(PUT_TARGET.route.path, post(put_target))
        .route(REMOVE_TARGET.route.path, delete(remove_target))
        .with_state(service)
        .merge(history)
        .layer(from_fn_with_state(token, admin_only));
    front
        .with_first(api::endpoints::TRAFFIC.route.path, router.clone())
        .with_first(RIGHTS.route.path, router.clone())
        .with_first(ACCOUNTS.route.path, router.clone())
        .with_first(ISSUERS.route.path, router.clone())
        .with_first(TARGETS.route.path, router.clone())
        .with_first(NAMED_KEYS.route.path, router)
}

pub async fn admin_only(State(token): State<Secret>, request: Request, next: Next) -> Response {
    if !bearer::has_token(request.headers(), &token) {
        return refusal(StatusCode::UNAUTHORIZED, NO_TOKEN);
    }
    next.run(request).await
}

async fn rights(State(service): State<Service>, RawQuery(query): RawQuery) -> Response {
    let Some(user) = parameter(query, "user") else {
        return refusal(StatusCode::BAD_REQUEST, "expected ?user=NAME");
    };

    match service.store.buckets_naming(&user).await {
        Ok(buckets) => Json(Rights { buckets }).into_response(),
        Err(error) => refusal(error.code.status(), &error.message),
    }
}

async fn list_accounts(State(service): State<Service>) -> Response {
    show(accounts::list(&*service.store).await)
}

async fn remove_account(State(service): State<Service>, RawQuery(query): RawQuery) -> Response {
    match parameter(query, "user") {
        Some(name) => show(accounts::remove(&*service.store, &name).await),
        None => refusal(StatusCode::BAD_REQUEST, "expected ?user=NAME"),
    }
}

async fn named_keys(State(service): State<Service>) -> Response {
    service.show(service.objects.keyring(true).await)
}

async fn change_named_keys(State(service): State<Service>, body: Bytes) -> Response {
    let change = match serde_json::from_slice(&body) {
        Ok(change) => change,
        Err(error) => return wrong_body(CHANGE_NAMED_KEYS.route.example, &error),
    };
    let changed = service.objects.change_keys(&change).await;
    if changed.is_ok() {
        tracing::info!(?change, "the named keys were changed");
    }
    service.show(changed)
}

async fn list_issuers(State(service): State<Service>) -> Response {
    show(issuers::list(&*service.store).await)
}

async fn put_issuer(State(service): State<Service>, body: Bytes) -> Response {
    match serde_json::from_slice(&body) {
        Ok(new) => show(issuers::put(&*service.store, &service.providers, &new).await),
        Err(error) => wrong_body(PUT_ISSUER.route.example, &error),
    }
}

async fn remove_issuer(State(service): State<Service>, RawQuery(query): RawQuery) -> Response {
    match parameter(query, "url") {
        Some(url) => show(issuers::remove(&*service.store, &url).await),
        None => refusal(StatusCode::BAD_REQUEST, "expected ?url=URL"),
    }
}

async fn list_targets(State(service): State<Service>, request: Request) -> Response {
    // A request without a caller has the admin token.
    let who = request.extensions().get::<AdminCaller>();
    let is_root = who.is_none_or(|it| it.right == AdminRight::Root);
    let mut all = targets::list(&*service.store).await;
    if !is_root {
        for target in all.iter_mut().flatten() {
            target.url = origin(&target.url);
        }
    }
    show(all)
}

/// Returns a URL without its path and query, in which many webhooks have their secret.
fn origin(url: &str) -> String {
    let parts: Vec<_> = url.split(['/', '?', '#']).take(3).collect();
    parts.join("/")
}

async fn put_target(State(service): State<Service>, body: Bytes) -> Response {
    match serde_json::from_slice(&body) {
        Ok(new) => show(targets::put(&*service.store, &new).await),
        Err(error) => wrong_body(PUT_TARGET.route.example, &error),
    }
}

async fn remove_target(State(service): State<Service>, RawQuery(query): RawQuery) -> Response {
    match parameter(query, "name") {
        Some(name) => show(targets::remove(&*service.store, &name).await),
        None => refusal(StatusCode::BAD_REQUEST, "expected ?name=NAME"),
    }
}

fn show(list: s3::wire::error::Result<impl serde::Serialize>) -> Response {
    match list {
        Ok(list) => Json(list).into_response(),
        Err(error) => refusal(error.code.status(), &error.message),
    }
}

fn parameter(query: Option<String>, name: &str) -> Option<String> {
    let (_, value) = query::raw_pairs(query.as_deref()?).find(|(found, _)| *found == name)?;
    String::from_utf8(query::decode(value)).ok()
}

pub fn wrong_body(example: &str, error: &serde_json::Error) -> Response {
    let message = format!("expected a JSON body like {example}: {error}");
    refusal(StatusCode::BAD_REQUEST, &message)
}

impl Service {
    /// Adds the keys that this gateway cannot open to a response with the status.
    pub async fn with_locked_keys(&self, response: Response) -> Response {
        let keyring = tokio::time::timeout(KEYS_WITHIN, self.objects.keyring(false)).await;
        // Without them, the status still has the verdict of the coordinators.
        let keys = keyring.ok().and_then(Result::ok).map(|it| self.named(&it));
        let Some(keys) = keys.filter(|it| it.keys.iter().any(|key| key.problem.is_some())) else {
            return response;
        };
        let body = axum::body::to_bytes(response.into_body(), usize::MAX).await;
        match serde_json::from_slice::<ClusterStatus>(&body.unwrap_or_default()) {
            Ok(mut status) => {
                status.add_locked_keys(&keys);
                Json(status).into_response()
            }
            Err(error) => refusal(StatusCode::BAD_GATEWAY, &format!("invalid status: {error}")),
        }
    }

    fn named(&self, keyring: &Keyring) -> NamedKeys {
        let settings = self.objects.settings().keys.as_ref();
        NamedKeys {
            keys: keyring.keys.iter().filter_map(info).collect(),
            has_master_key: settings.is_some_and(|it| it.root() == Root::File),
            is_secret_with_data: self.is_secret_with_data,
        }
    }

    fn show(&self, keyring: Result<Arc<Keyring>, ObjectError>) -> Response {
        match keyring {
            Ok(keyring) => Json(self.named(&keyring)).into_response(),
            // 403 would mean that the token is wrong.
            Err(error @ ObjectError::Key(_)) => refusal(StatusCode::CONFLICT, &error.to_string()),
            Err(error) => refusal(error.code().response().0, &error.to_string()),
        }
    }
}

fn info((name, key): (&String, &NamedKey)) -> Option<NamedKeyInfo> {
    let (version, newest) = key.versions.last_key_value()?;
    let roots: BTreeSet<_> = key.versions.values().map(|it| it.root).collect();
    Some(NamedKeyInfo {
        name: name.clone(),
        is_enabled: !key.is_disabled,
        version: *version,
        created_at: domain::timestamp::rfc3339(newest.created_ms),
        roots: roots.into_iter().collect(),
        problem: key
            .versions
            .values()
            .find_map(|it| it.problem())
            .map(Into::into),
    })
}

pub fn refusal(status: StatusCode, message: &str) -> Response {
    let error = message.into();
    (status, Json(Failure { error })).into_response()
}
