//! Gives code inside a server's process, such as the MinIO compatibility layer, access to the
//! store's APIs.

use std::sync::Arc;
use std::time::Duration;

use admin_api::endpoints::SWITCH_ACCESS_KEY;
use admin_api::endpoints::requests::AccessKeySwitch;
use anyhow::{Context, Result};
use axum::Router;
use axum::extract::Request;
use axum::middleware::map_request;
use bootstrap::proxies::ForwardedTls;
use client::{Connector, Http, HttpAdmin, S3};
use domain::sigv4::AccessKey;
use http::Extensions;
use iam::Identities;
use objects::Objects;

use crate::config::GatewayConfig;
use crate::peers::calls;
use crate::process::routing::in_memory::InMemory;
use crate::process::routing::metrics_route;
use crate::secrets::{root_key, seed};
use crate::start::state::State;

/// The address in the requests of these clients. No connection goes there.
const ADDRESS: &str = "127.0.0.1:9000";

/// Polling interval while the store cannot write.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Limits the wait for a log replica, which is a copy of the recent Raft log on a data disk. If no
/// disk can take one, the store must still start, and `kvfs status` then shows a warning.
const LOG_REPLICA_WITHIN: Duration = Duration::from_secs(30);

/// The APIs of a server, for callers in the same process. They already work before the server
/// accepts other clients.
#[derive(Clone)]
pub struct Store {
    pub(super) state: Arc<State>,
    pub(super) objects: Objects,
    pub(super) buckets: Arc<s3::store::Store>,
    pub(super) s3: Router,
    /// The router with the admin API.
    pub(super) client_router: Router,
}

impl Store {
    /// Returns the buckets and the identities, without a check of any permission.
    pub fn buckets(&self) -> &s3::store::Store {
        &self.buckets
    }

    /// Returns the settings of the gateway.
    pub fn settings(&self) -> &GatewayConfig {
        &self.state.gateway
    }

    /// Returns the memory for the bodies of requests, in bytes.
    pub fn body_budget_bytes(&self) -> usize {
        let objects = self.state.process.config.objects.as_ref();
        objects.map_or(0, |objects| objects.budget_bytes)
    }

    /// Returns whether the server has been ready at any time since its start.
    pub fn was_ready(&self) -> bool {
        self.state.process.ready.initialized()
    }

    /// Returns a key of the account `admin`.
    pub async fn own_key(&self) -> Result<AccessKey> {
        seed::admin_key(&self.state.gateway, &self.state.leader).await?.context(
            "the account admin has no access key: set KVFS_ROOT_USER and a new KVFS_ROOT_PASSWORD",
        )
    }

    /// Disables the root key. Returns its id, unless the store has no enabled root key.
    pub async fn disable_root_key(&self) -> Result<Option<String>> {
        let Some(key) = root_key::current(&self.state.leader).await? else {
            return Ok(None);
        };
        let switch = AccessKeySwitch {
            id: key.id,
            enabled: false,
        };
        self.admin().query(&SWITCH_ACCESS_KEY, &switch).await?;
        // Let this gateway refuse the key at once.
        self.buckets.fresh_directory().await?;
        Ok(Some(switch.id))
    }

    /// Returns a connector to S3 and IAM. `origin` has the HTTP extensions of a client's request.
    /// If it is given, policy conditions are evaluated for that client's connection.
    pub fn connector(&self, origin: Option<&Extensions>) -> Arc<dyn Connector> {
        let origin = origin.cloned().unwrap_or_else(|| {
            // These requests never leave the process, so policies that require TLS treat them as
            // secure.
            let mut own = Extensions::new();
            own.insert(ForwardedTls(true));
            own
        });
        let add = move |mut request: Request| {
            request.extensions_mut().extend(origin.clone());
            std::future::ready(request)
        };
        Arc::new(InMemory(self.s3.clone().layer(map_request(add))))
    }

    /// Returns a client on [`Self::connector`].
    pub fn s3(&self, key: AccessKey, origin: Option<&Extensions>) -> S3 {
        let clock = self.state.platform.clock.clone();
        S3::new(self.connector(origin), clock, ADDRESS, key).signing_headers()
    }

    /// Returns a client for the admin API, with the admin token.
    pub fn admin(&self) -> HttpAdmin {
        let connector = Arc::new(InMemory(self.client_router.clone()));
        let http = Http::new(connector, self.state.platform.clock.clone(), None);
        let token = self.state.identity.keys.admin.expose_text();
        HttpAdmin::new(http, vec![ADDRESS.into()], token)
    }

    /// Returns a router for `/metrics`. It demands the token, unless `is_public`.
    pub fn metrics(&self, is_public: bool) -> Router {
        let mut access = self.state.metrics_access();
        access.token.take_if(|_| is_public);
        metrics_route::serve(&self.state.process.metrics, Router::new(), &access, None).router()
    }

    /// Returns the disks and their health, as the leader has last reported them.
    pub fn view(&self) -> Arc<domain::view::ClusterView> {
        self.objects.view()
    }

    /// Returns whether the store accepts writes through this server.
    pub fn is_writable(&self) -> bool {
        self.objects.not_ready().is_none()
    }

    /// Waits until the store accepts writes.
    pub async fn until_writable(&self) {
        while let Some(reason) = self.objects.not_ready() {
            self.wait_for(reason);
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Waits until the disks alone are enough to recover all changes so far.
    ///
    /// The backup on the disks has those changes, but only a log replica lets a recovery prove that
    /// no later change is missing. Without that proof, the store would not recover by itself.
    pub async fn until_backed_up(&self) {
        while let Err(error) = calls::flush_once(&self.state.network, &self.state.leader).await {
            self.wait_for(format!("backing up the metadata: {error:#}"));
            tokio::time::sleep(10 * POLL_INTERVAL).await;
        }
        if let Some(own) = self.state.leader.local_coordinator() {
            let waited =
                tokio::time::timeout(LOG_REPLICA_WITHIN, own.until_log_replica_exists()).await;
            if waited.is_err() {
                tracing::warn!(
                    "no disk has a replica of the metadata log yet; keep the source of the copied \
                     objects until `kvfs status` no longer warns of that"
                );
            }
        }
    }

    /// Stops the server as a signal does. The shutdown drops the startup future that makes this
    /// call, so the call never returns.
    pub async fn stop<T>(&self) -> T {
        self.state.process.stop.cancel();
        std::future::pending().await
    }

    /// Logs why the server is not ready, and lets its health checks say so.
    pub fn wait_for(&self, reason: impl Into<String>) {
        self.state.process.waiting.set(reason);
    }

    /// Logs a warning once, and shows it in `kvfs status` until the server stops.
    pub fn warn(&self, text: String) {
        let mut warnings = self.state.warnings.settings.lock();
        if !warnings.contains(&text) {
            tracing::warn!("{text}");
            warnings.push(text);
        }
    }

    /// Returns the text that [`Self::set_mark`] has recorded under this name, if any.
    pub async fn mark(&self, name: &str) -> Result<Option<String>> {
        seed::mark(&self.state.leader, name).await
    }

    /// Records in the metadata that the one-time step `name` is done. A later call with the same
    /// name does not change the text.
    pub async fn set_mark(&self, name: &str, text: &str) -> Result<()> {
        seed::set_mark(&self.state.leader, name, text).await
    }
}
