//! The S3 API and the console on the listener of a gateway, and the first access key.

use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use api::endpoints::{ACCESS_KEYS, PUT_ACCESS_KEY};
use api::keys::{NewAccessKey, access_key_id};
use api::{Metadata, routes};
use axum::Router;
use axum::extract::{Request, State};
use axum::http::{HeaderName, HeaderValue, Method, StatusCode, header};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::{IntoResponse, Response};
use bootstrap::Secret;
use bootstrap::audit::{self, Audit};
use client::{ExternalClient, HttpAdmin};
use objects::Objects;
use s3::cluster::{ADMIN, Cluster, Notifier};
use s3::front::Front;
use s3::iam::oidc::Providers;
use s3::iam::sign_on::ConsoleSignOn;
use web::Console;

use crate::data_dir::DataDir;
use crate::s3_settings::S3;
use crate::wiring::Platform;

/// The time for a request to an OIDC provider. A client waits meanwhile.
const PROVIDER_WITHIN: Duration = Duration::from_secs(5);

/// The time in which a webhook must respond.
const WEBHOOK_WITHIN: Duration = Duration::from_secs(10);

/// Opens the audit log of a gateway, if it has one.
pub fn audit_log(settings: &S3) -> Option<Audit> {
    let path = settings.audit_log.clone()?;
    Some(audit::open(path, settings.is_audit_required))
}

/// Returns the buckets and objects of a gateway, and starts to apply lifecycle rules.
pub fn store(
    objects: &Objects,
    meta: Arc<dyn Metadata>,
    settings: &S3,
    audit: Option<Audit>,
    platform: &Platform,
) -> Arc<Cluster> {
    let (clock, entropy) = (platform.clock.clone(), platform.entropy.clone());
    let store = Arc::new(Cluster::new(objects.clone(), meta, clock, entropy));
    let rules = Cluster::apply_rules(Arc::downgrade(&store), settings.day, audit);
    tokio::spawn(api::background::essential("lifecycle rules", rules));
    store
}

/// Starts to send the events of buckets to their webhooks.
pub fn notify(store: &Arc<Cluster>, settings: &S3) {
    let notifier = Notifier {
        store: Arc::downgrade(store),
        outside: Arc::new(ExternalClient::new(
            settings.webhook_ca.clone(),
            WEBHOOK_WITHIN,
        )),
        region: settings.front.own_region().into(),
    };
    tokio::spawn(api::background::essential("notifications", notifier.run()));
}

/// Returns a gateway's connection to OIDC providers.
pub fn providers(settings: &S3, platform: &Platform) -> Arc<Providers> {
    let outside = ExternalClient::new(settings.oidc_ca.clone(), PROVIDER_WITHIN);
    Arc::new(Providers::new(Arc::new(outside), platform.clock.clone()))
}

/// Returns the S3 API of a gateway.
pub fn router(
    store: Arc<Cluster>,
    providers: Arc<Providers>,
    settings: &S3,
    audit: Option<Audit>,
    platform: &Platform,
) -> Router {
    s3::front::router(Front {
        store,
        settings: Arc::new(settings.front.clone()),
        clock: platform.clock.clone(),
        audit,
        providers: Some(providers),
    })
}

/// Adds the console to the routes of a gateway, unless it is switched off.
pub fn with_console(
    router: Router,
    store: &Arc<Cluster>,
    providers: Arc<Providers>,
    settings: &S3,
    admin_token: Option<&Secret>,
    platform: &Platform,
) -> Router {
    if !settings.has_console {
        return router;
    }
    let token = admin_token.map(|token| String::from_utf8_lossy(token.expose()).into());
    let console = Console {
        admin_token: token,
        admin_user: ADMIN,
        root_key: settings.root_key.clone(),
        access_keys: store.access_keys(),
        sign_on: Some(Arc::new(ConsoleSignOn {
            store: store.clone(),
            providers,
        })),
        region: settings.front.own_region().into(),
        domain: settings.front.domain.clone(),
        clock: platform.clock.clone(),
    };
    web::in_front_of(router, console)
}

/// Refuses writes with the address of the gateway that accepts them.
pub fn read_only(router: Router, writes_go_to: HeaderValue) -> Router {
    router.layer(from_fn_with_state(writes_go_to, refuse_writes))
}

async fn refuse_writes(
    State(primary): State<HeaderValue>,
    request: Request,
    next: Next,
) -> Response {
    if [Method::GET, Method::HEAD, Method::OPTIONS].contains(request.method()) {
        return next.run(request).await;
    }
    let primary = [(HeaderName::from_static(routes::HEADER_PRIMARY), primary)];
    let xml = [(header::CONTENT_TYPE, "application/xml")];
    let text = "<?xml version=\"1.0\" encoding=\"UTF-8\"?>\n<Error><Code>ServiceUnavailable</Code>\
                <Message>This gateway is read-only. X-KVFS-Primary names the one that accepts \
                writes.</Message></Error>";
    (StatusCode::SERVICE_UNAVAILABLE, primary, xml, text).into_response()
}

/// Registers the access key of the data directory if it is new and there is no other key. So a key
/// that an operator has removed does not come back. Returns its secret, if the store has the key.
pub async fn add_first_key(
    admin: &HttpAdmin,
    home: &DataDir,
    secret: &Secret,
) -> Result<Option<String>> {
    let secret = String::from_utf8(secret.expose().to_vec()).context("the access key")?;
    let id = access_key_id(&secret);
    let mut keys = admin
        .fetch(&ACCESS_KEYS)
        .await
        .context("reading the access keys")?;
    if home.is_access_key_new() {
        if keys.is_empty() {
            let key = NewAccessKey {
                id: id.clone(),
                secret: secret.clone(),
                user: ADMIN.into(),
            };
            let registered = admin.send(&PUT_ACCESS_KEY, &key).await;
            keys = registered.context("registering the first access key")?;
        }
        home.mark_access_key_used()?;
    }
    Ok(keys.iter().any(|key| key.id == id).then_some(secret))
}
