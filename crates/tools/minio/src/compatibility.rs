//! Plugs MinIO's APIs, and the migration from MinIO's drives, into a server.

use std::sync::atomic::Ordering;

use admin_api::endpoints::{CHANGE_NAMED_KEYS, NAMED_KEYS};
use anyhow::{Context, Result, bail};
use api::key_change::KeyChange;
use async_trait::async_trait;
use axum::extract::Request;
use axum::response::{IntoResponse, Response};
use futures_util::future::BoxFuture;
use http::StatusCode;
use iam::Identities;
use iam::oidc::declared_logins::Login;
use s3_wire::address::bucket_in;
use server::extension::{Extension, Respond, Store};

use crate::admin::{self, Cipher};
use crate::first_start::{self, FirstStart, NoVolume};
use crate::folders::Folders;
use crate::notify::{BrokerVariables, Declared};
use crate::{metrics, openid};

/// The id and the secret of MinIO's default root key.
pub(crate) const DEFAULT_KEY: &str = "minioadmin";

const LIVE: &str = "/minio/health/live";

/// Returns whether this is a health check that must succeed while a cluster is still starting.
/// Swarm and Kubernetes may publish a server's DNS name only after the check passes, and the
/// servers need those names to find each other.
pub(crate) fn is_early_check(path: &str) -> bool {
    [LIVE, "/minio/health/ready"].contains(&path)
}

/// The server plug-in. Its default value, which `kvfs server` uses, only serves MinIO's admin API.
pub struct Compatibility {
    cipher: Cipher,
    /// `None` unless the binary runs under the name `minio`.
    in_place: Option<InPlace>,
}

/// The extra work of a server that runs as a replacement for MinIO.
pub(crate) struct InPlace {
    pub first_start: Option<FirstStart>,
    /// The startup check that applies if there are no drives of MinIO to import.
    pub no_volume: NoVolume,
    pub folders: Folders,
    pub named_key: Option<String>,
    pub webhooks: Vec<Declared>,
    pub brokers: BrokerVariables,
    pub logins: Vec<Login>,
    pub discoveries: openid::Discoveries,
    pub has_public_metrics: bool,
    /// Whether the command line lists several servers.
    pub is_distributed: bool,
    /// Warnings for the log about defaults of an earlier release that this store still uses.
    pub old_defaults: Vec<&'static str>,
}

impl Default for Compatibility {
    fn default() -> Self {
        Self::new(None)
    }
}

impl Compatibility {
    pub(crate) fn new(in_place: Option<InPlace>) -> Self {
        Self {
            cipher: Cipher::default(),
            in_place,
        }
    }

    async fn administer(
        &self,
        store: Option<&Store>,
        request: Request,
        next: &dyn Respond,
    ) -> Response {
        if let Some(store) = store {
            let host = request
                .headers()
                .get("host")
                .and_then(|value| value.to_str().ok());
            let names = host.zip(store.settings().s3_service.domain.as_deref());
            let is_subdomain =
                names.is_some_and(|(host, domain)| bucket_in(host, domain).is_some());
            if is_subdomain {
                return next.respond(request).await;
            }
        }
        admin::respond(store, &self.cipher, self.in_place.is_some(), request).await
    }
}

impl InPlace {
    async fn respond(
        &self,
        store: Option<&Store>,
        request: Request,
        next: &dyn Respond,
    ) -> Response {
        let path = request.uri().path();
        if self.is_distributed && is_early_check(path) && !store.is_some_and(Store::was_ready) {
            return "the server is starting\n".into_response();
        }
        // Many setups use the liveness check for readiness, so it fails during a start. But it
        // passes during the import, because the orchestrator would otherwise kill the server in the
        // middle of a long copy.
        if path == LIVE && !store.is_some_and(Store::was_ready) {
            if let Some(first) = &self.first_start
                && first.has_begun.load(Ordering::Relaxed)
            {
                return "the server is copying MinIO's volume\n".into_response();
            }
            return (StatusCode::SERVICE_UNAVAILABLE, "the server is starting\n").into_response();
        }
        let Some(store) = store else {
            return next.respond(request).await;
        };
        if let Some(first) = &self.first_start {
            first.report_writes(store);
        }
        if metrics::PATHS.iter().any(|prefix| path.starts_with(prefix)) {
            // Box this large future, because it would otherwise enlarge the future of every S3
            // request.
            return Box::pin(metrics::respond(store, self.has_public_metrics, request)).await;
        }
        self.folders.respond(store, request, next).await
    }

    async fn create_named_key(&self, store: &Store) -> Result<()> {
        let Some(name) = self.named_key.clone() else {
            return Ok(());
        };
        let admin = store.admin();
        if admin
            .fetch(&NAMED_KEYS)
            .await?
            .keys
            .iter()
            .all(|key| key.name != name)
        {
            let created = admin
                .send(&CHANGE_NAMED_KEYS, &KeyChange::Create { name })
                .await;
            created.context("creating the key of MINIO_KMS_SECRET_KEY")?;
        }
        Ok(())
    }

    /// Creates the KMS key and the targets that MinIO's variables describe, so that buckets can
    /// refer to them.
    async fn apply_variables(&self, store: &Store) -> Result<()> {
        self.create_named_key(store).await?;
        for webhook in &self.webhooks {
            let applied = webhook.apply(&store.admin()).await;
            applied.with_context(|| format!("MINIO_NOTIFY_WEBHOOK_ENDPOINT_{}", webhook.id))?;
        }
        self.brokers.try_to_apply(store).await;
        Ok(())
    }
}

#[async_trait]
impl Extension for Compatibility {
    fn respond<'a>(
        &'a self,
        store: Option<&'a Store>,
        request: Request,
        next: &'a dyn Respond,
    ) -> BoxFuture<'a, Response> {
        if admin::is_call(request.uri().path()) {
            return Box::pin(self.administer(store, request, next));
        }
        match &self.in_place {
            Some(in_place) => Box::pin(in_place.respond(store, request, next)),
            None => next.respond(request),
        }
    }

    fn takes_over_store(&self) -> bool {
        self.in_place
            .as_ref()
            .is_some_and(|in_place| in_place.first_start.is_some())
    }

    async fn fill(&self, store: &Store) -> Result<()> {
        let Some(in_place) = &self.in_place else {
            return first_start::check_plain_start(store).await;
        };
        for warning in &in_place.old_defaults {
            tracing::warn!("{warning}");
        }
        in_place.brokers.log_unused();
        match &in_place.first_start {
            Some(first) if first.only_prepares => {
                first.run(store, in_place.create_named_key(store)).await
            }
            Some(first) => first.run(store, in_place.apply_variables(store)).await,
            None => in_place.no_volume.check(store).await,
        }
    }

    fn shared_settings(&self) -> Option<String> {
        // The text must not change between releases, or servers would outvote each other during
        // a rolling upgrade. So each server applies its own brokers, as it does its webhooks.
        serde_json::to_string(&self.in_place.as_ref()?.logins).ok()
    }

    async fn apply_shared_settings(&self, store: &Store) -> Result<()> {
        let Some(in_place) = &self.in_place else {
            return Ok(());
        };
        let brokers = in_place.brokers.finish(store).await;
        let logins = openid::apply(store, &in_place.logins, &in_place.discoveries).await;
        match (logins, brokers) {
            (Err(logins), Err(brokers)) => bail!("{logins:#}; {brokers:#}"),
            (logins, brokers) => logins.and(brokers),
        }
    }

    async fn configure(&self, store: &Store) -> Result<()> {
        let Some(in_place) = &self.in_place else {
            return Ok(());
        };
        in_place.apply_variables(store).await?;
        in_place.folders.adopt_all(store).await;

        store.buckets().fresh_directory().await?;
        let key = store.buckets().access_key(DEFAULT_KEY);
        if key.is_some_and(|key| key.secret == DEFAULT_KEY.as_bytes()) {
            store.warn(format!(
                "everybody knows the root key {DEFAULT_KEY} with the password {DEFAULT_KEY}; set \
                 MINIO_ROOT_USER and MINIO_ROOT_PASSWORD to values of your own"
            ));
        }
        Ok(())
    }
}
