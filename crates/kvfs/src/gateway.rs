//! The routes of a gateway: S3, the native API, the console and the metrics.

use std::sync::Arc;

use api::Metadata;
use axum::Router;
use bootstrap::metrics::Metrics;
use bootstrap::{Secret, access_log};
use edge::{Auth, Counts, Edge};
use http::HeaderValue;
use objects::Objects;
use s3::cluster::Cluster;
use s3::iam::oidc::Providers;

use crate::deferred_router::DeferredRouter;
use crate::path_router::{PathRouter, Respond};
use crate::s3_settings::S3;
use crate::settings::MetricsAccess;
use crate::traffic::{Api, ByteCounters, Traffic};
use crate::wiring::Platform;
use crate::{gateway_admin, measure, metrics_route, s3_front};

/// The parts that a gateway is made of.
pub struct Parts<'a> {
    pub platform: &'a Platform,
    pub objects: &'a Objects,
    pub meta: Arc<dyn Metadata>,
    pub auth: Auth,
    pub settings: &'a S3,
    /// The URL of the gateway that accepts writes, if this one refuses them.
    pub writes_go_to: Option<HeaderValue>,
    pub metrics: &'a Metrics,
    /// Whether the cluster secret is in the data directory.
    pub is_secret_with_data: bool,
}

/// A gateway. It answers requests about objects with 503 until [`Self::serve`] is called.
pub struct Gateway<'a> {
    parts: Parts<'a>,
    buckets: Arc<Cluster>,
    providers: Arc<Providers>,
    /// The native API, which also has the health checks.
    pub native: Router,
    /// The S3 API.
    pub s3: Router,
    deferred_native: DeferredRouter,
    deferred_s3: DeferredRouter,
}

impl<'a> Gateway<'a> {
    /// Creates the gateway. `waits` is the reason in refusals while its objects name none.
    pub fn new(parts: Parts<'a>, waits: &'static str) -> Self {
        let Parts {
            platform,
            objects,
            settings,
            metrics,
            ..
        } = parts;
        measure::gateway(metrics, objects);
        tokio::spawn(api::background::essential(
            "named keys",
            objects.follow_named_keys(),
        ));
        if parts.writes_go_to.is_none() {
            tokio::spawn(api::background::essential(
                "rewrites",
                objects.follow_rewrites(),
            ));
        }
        let audit = s3_front::audit_log(settings);
        let native = edge::router(Edge {
            objects: objects.clone(),
            auth: parts.auth.clone(),
            clock: platform.clock.clone(),
            counts: Counts::register(metrics),
            audit: audit.clone(),
            writes_go_to: parts.writes_go_to.clone(),
        });
        let buckets = s3_front::store(
            objects,
            parts.meta.clone(),
            settings,
            audit.clone(),
            platform,
        );
        if parts.writes_go_to.is_none() {
            s3_front::notify(&buckets, settings);
        }
        let providers = s3_front::providers(settings, platform);
        let s3 = s3_front::router(
            buckets.clone(),
            providers.clone(),
            settings,
            audit,
            platform,
        );
        let s3 = match &parts.writes_go_to {
            Some(primary) => s3_front::read_only(s3, primary.clone()),
            None => s3,
        };
        let objects = objects.clone();
        let deferred_native =
            DeferredRouter::new(move || objects.not_ready().unwrap_or_else(|| waits.into()));
        Self {
            parts,
            buckets,
            providers,
            native,
            s3,
            deferred_s3: deferred_native.twin(),
            deferred_native,
        }
    }

    /// Returns the router of the listener. `add` adds the paths of the role. Call it only once,
    /// because it registers metrics and starts to sample them.
    pub fn router(
        &self,
        admin_token: Option<&Secret>,
        metrics_access: &MetricsAccess,
        add: impl FnOnce(PathRouter) -> PathRouter,
    ) -> Router {
        let Parts {
            platform,
            settings,
            metrics,
            ..
        } = self.parts;
        let domain = settings.front.domain.as_deref();
        let traffic = Traffic::new(platform.clock.clone());
        let service = gateway_admin::Service {
            traffic: traffic.clone(),
            store: self.buckets.clone(),
            providers: self.providers.clone(),
            objects: self.parts.objects.clone(),
            is_secret_with_data: self.parts.is_secret_with_data,
        };
        let bytes = ByteCounters::register(metrics);
        let front = PathRouter::gateway(bytes.counting(Api::S3, self.deferred_s3.clone()), domain);
        let front = add(gateway_admin::add(front, service, admin_token));
        let front = front
            .with_gateway_health(&self.native)
            .with(
                "/v1/",
                bytes
                    .counting(Api::Native, self.deferred_native.clone())
                    .into_router(),
            )
            .router();
        // Without an admin token, no client could read the samples.
        if let Some(token) = admin_token {
            let sampling = traffic.sample(metrics.clone(), bytes, front.clone(), token.clone());
            tokio::spawn(api::background::essential("traffic", sampling));
        }
        let router = s3_front::with_console(
            front,
            &self.buckets,
            self.providers.clone(),
            settings,
            admin_token,
            platform,
        );
        let router = access_log::log(
            router,
            metrics.clone(),
            platform.clock.clone(),
            platform.entropy.clone(),
        );
        metrics_route::serve(metrics, router, metrics_access, domain)
    }

    /// Begins to serve objects.
    pub fn serve(&self) {
        self.deferred_native.set(self.native.clone());
        self.deferred_s3.set(self.s3.clone());
    }
}
