//! The routes of a gateway: S3, the native API and the console.

mod read_only;
pub(crate) mod replication;

use std::sync::Arc;
use std::time::Duration;

use ::replication::Replicator;
use admin::traffic::{Api, ByteCounters, Traffic};
use admin::{AccessCheck, Audited, KeyService, Local, OtherServers, Steps};
use api::broker::Publisher;
use api::{ErrorCode, Metadata};
use axum::Router;
use axum::extract::{Request, State};
use axum::middleware::{Next, from_fn_with_state};
use axum::response::Response;
use bootstrap::admin_router::failure;
use bootstrap::respond::{Respond, Service};
use bootstrap::{Secret, audit};
use brokers::Brokers;
use client::{ExternalClient, Http, HttpAdmin};
use edge::{Auth, Counts, Edge, UrlKeys};
use iam::ADMIN;
use iam::oidc::sign_on::ConsoleSignOn;
use iam::oidc::{OwnToken, Providers};
use moving::{Network, SourceClients};
use objects::Objects;
use platform::workers::blocking;
use s3::service::S3Service;
use s3::store::{Notifier, Store};
use web::Console;

use self::read_only::read_only;
use crate::config::{GatewayConfig, MetricsAccess};
use crate::process::Process;
use crate::process::environment::Platform;
use crate::process::routing::deferred::DeferredRouter;
use crate::process::routing::in_memory::InMemory;
use crate::process::routing::metrics_route::scrape_token;
use crate::process::routing::paths::PathRouter;

/// The time in which a webhook must respond.
const WEBHOOK_WITHIN: Duration = Duration::from_secs(10);

/// The settings of a gateway's admin API. A gateway without an admin token has no admin API.
pub struct Administration {
    pub token: Secret,
    /// Whether the cluster secret is in the data directory.
    pub is_secret_with_data: bool,
    pub metrics: MetricsAccess,
    /// Access to the other servers of the cluster. `None` unless the process is a `kvfs server`.
    pub others: Option<Arc<dyn OtherServers>>,
}

/// A gateway. It responds to requests about objects with 503 until [`Self::serve`] is called.
pub struct Gateway<'a> {
    process: &'a Process,
    platform: &'a Platform,
    settings: &'a GatewayConfig,
    objects: &'a Objects,
    auth: Auth,
    pub buckets: Arc<Store>,
    sources: Arc<SourceClients>,
    audit: Option<audit::Audit>,
    providers: Arc<Providers>,
    publisher: Arc<dyn Publisher>,
    s3_service: S3Service,
    /// The diagnostics that only this gateway has, such as its recent requests and its traffic.
    pub local: Arc<Local>,
    /// The native API, which also has the health checks.
    pub native: Router,
    pub s3: Service,
    deferred_native: DeferredRouter,
    deferred_s3: DeferredRouter,
}

impl<'a> Gateway<'a> {
    /// Creates the APIs, and starts their loops.
    pub fn new(
        process: &'a Process,
        platform: &'a Platform,
        settings: &'a GatewayConfig,
        objects: &'a Objects,
        metadata: Arc<dyn Metadata>,
    ) -> Self {
        let clock = &platform.clock;
        let audit = settings
            .audit_log
            .clone()
            .map(|path| audit::open(path, settings.is_audit_required));
        let auth = if settings.skips_auth {
            Auth::Skip
        } else {
            Auth::UrlKey(UrlKeys::follow(metadata.clone(), objects.views()))
        };
        let native = edge::router(Edge {
            objects: objects.clone(),
            auth: auth.clone(),
            clock: clock.clone(),
            counts: Counts::register(&process.metrics),
            audit: audit.clone(),
            writes_go_to: settings.writes_go_to.clone(),
        });

        let buckets = Arc::new(Store::new(
            objects.clone(),
            metadata,
            clock.clone(),
            platform.entropy.clone(),
        ));
        let to_providers =
            ExternalClient::new(settings.oidc_ca.clone(), iam::oidc::PROVIDER_WITHIN)
                .with_ca_option(iam::oidc::CA_OPTION);
        // Read the token file for each use, because Kubernetes replaces the file before the token
        // expires.
        let own_token = settings
            .oidc_token
            .clone()
            .map(|path| Box::new(move || blocking(|| bootstrap::text::read(&path))) as OwnToken);
        let providers = Providers::new(Arc::new(to_providers), clock.clone());
        let providers = Arc::new(providers.with_own_token(own_token));
        let s3_service = S3Service {
            store: buckets.clone(),
            settings: Arc::new(settings.s3_service.clone()),
            clock: clock.clone(),
            audit: audit.clone(),
            providers: Some(providers.clone()),
            requests: Arc::default(),
        };
        let mut s3 = s3::service::service(s3_service.clone());
        let local = Arc::new(Local {
            requests: s3_service.requests.clone(),
            traffic: Traffic::new(clock.clone()),
            clock: clock.clone(),
            started_ms: clock.wall_ms(),
            tls: platform.tls.clone(),
            urls: process
                .address
                .get()
                .map(|address| settings.urls(address))
                .unwrap_or_default(),
            ignored: process.config.ignored.clone(),
        });

        let real_brokers = || Arc::new(Brokers::new(settings.webhook_ca.clone())) as _;
        let publisher = platform.publisher.clone().unwrap_or_else(real_brokers);
        let loops = &process.loops;
        loops.spawn("KMS keys", objects.follow_named_keys());
        if let Some(primary) = &settings.writes_go_to {
            s3 = Arc::new(read_only(s3.into_router(), primary.clone()));
        } else {
            let notifier = Notifier {
                store: Arc::downgrade(&buckets),
                outside: Arc::new(
                    ExternalClient::new(settings.webhook_ca.clone(), WEBHOOK_WITHIN)
                        .with_ca_option(iam::targets::CA_OPTION),
                ),
                publisher: publisher.clone(),
                region: settings.s3_service.own_region().into(),
            };
            loops.spawn("notifications", notifier.run());
            loops.spawn("rewrites", objects.follow_rewrites());
        }

        let deferred_native = until_serving(objects.clone(), auth.clone());
        Self {
            process,
            platform,
            settings,
            objects,
            auth,
            sources: source_clients(platform, settings, objects, &buckets),
            buckets,
            audit,
            providers,
            publisher,
            s3_service,
            local,
            native,
            s3,
            deferred_s3: deferred_native.twin(),
            deferred_native,
        }
    }

    /// Returns the router of the listener. `add` adds the paths that are specific to this kind of
    /// process. Call this method only once, because it registers metrics and starts to sample them.
    pub fn router(
        &self,
        administration: Option<Administration>,
        add: impl FnOnce(PathRouter) -> PathRouter,
    ) -> Service {
        let bytes = ByteCounters::register(&self.process.metrics);
        let s3 = bytes.counting(Api::S3, self.deferred_s3.clone());
        let native = bytes.counting(Api::Native, self.deferred_native.clone());

        // The first match wins, so the longer paths come first.
        let routes = add(PathRouter::gateway(
            s3,
            self.settings.s3_service.domain.as_deref(),
        ))
        .with_gateway_health(&self.native)
        .with("/v1/", native.into_router());
        let console = self.console(administration.as_ref().map(|admin| &admin.token));
        let routes = match administration {
            Some(administration) => self.administered(routes, administration, bytes),
            None => routes.into_service(),
        };

        let next = if self.settings.has_console {
            web::in_front_of(routes, console)
        } else {
            routes
        };
        self.audited(next)
    }

    fn audited(&self, next: Service) -> Service {
        let Some(audit) = self.audit.clone() else {
            return next;
        };
        let clock = self.platform.clock.clone();
        Audited { next, audit, clock }.into_service()
    }

    /// Adds the admin endpoints of a gateway, and starts the loops behind them.
    fn administered(
        &self,
        routes: PathRouter,
        with: Administration,
        bytes: ByteCounters,
    ) -> Service {
        let token = with.token;
        let named_keys = KeyService {
            objects: self.objects.clone(),
            is_secret_with_data: with.is_secret_with_data,
        };
        let protected = |next: PathRouter| {
            AccessCheck::new(
                next,
                self.s3_service.clone(),
                named_keys.clone(),
                token.clone(),
            )
            .into_service()
        };
        let inner = protected(routes.clone()).into_router();
        let clock = self.platform.clock.clone();
        let own_token = token.clone();
        let connect = move |router| {
            let http = Http::new(Arc::new(InMemory(router)), clock.clone(), None);
            HttpAdmin::new(http, vec!["localhost:9000".into()], own_token.expose_text())
        };
        let admin = connect(inner.clone());

        let Process { loops, metrics, .. } = self.process;
        let traffic = self.local.traffic.clone();
        loops.spawn(
            "traffic",
            traffic.sample(metrics.clone(), bytes, inner, token.clone()),
        );
        loops.spawn(
            "authors",
            admin::record_authors(self.s3_service.requests.clone(), admin.clone()),
        );

        let settings = self.settings.clone();
        let context = admin::Context {
            objects: self.objects.clone(),
            sources: self.sources.clone(),
            providers: self.providers.clone(),
            publisher: self.publisher.clone(),
            named_keys: named_keys.clone(),
            s3_service: self.s3_service.clone(),
            local: self.local.clone(),
            others: with.others,
            admin,
            steps: Steps {
                service: self.audited(protected(routes.clone())),
                connect: Box::new(connect),
            },
            serves_metrics: with.metrics.is_served,
            scrape_token: with.metrics.token.as_ref().map(scrape_token),
            public_url: settings.public_url.clone(),
            tolerance_of_minio: settings.tolerance_of_minio,
            website_url: Box::new(move |bucket| settings.website_url(bucket)),
        };
        let (paths, own) = admin::router(context, &token);
        let own = own.layer(from_fn_with_state(
            self.objects.clone(),
            refuse_below_minimum_level,
        ));
        let add = |routes: PathRouter, path| routes.with_first(path, own.clone());
        protected(paths.into_iter().fold(routes, add))
    }

    /// Returns the router of the listener for websites.
    pub fn websites(&self) -> Router {
        s3::website::router(
            self.s3_service.clone(),
            self.settings.website_domain.clone(),
        )
    }

    /// Waits until the native API can check signatures.
    pub async fn until_keyed(&self) {
        if let Auth::UrlKey(keys) = &self.auth {
            keys.until_ready().await;
        }
    }

    /// Begins to serve objects, to apply lifecycle and replication rules, and to work on moves.
    pub fn serve(&self) {
        let store = Arc::downgrade(&self.buckets);
        let rules = Store::apply_rules(store, self.settings.day, self.audit.clone());
        self.process.loops.spawn("lifecycle rules", rules);
        let replicator = Replicator {
            store: Arc::downgrade(&self.buckets),
            clock: self.platform.clock.clone(),
            entropy: self.platform.entropy.clone(),
            source_connector: replication::local_source_connector(&self.s3_service),
            to_sites: self.platform.to_sites.clone(),
            ca: self.settings.webhook_ca.clone(),
        };
        let replication = if self.settings.writes_go_to.is_none() {
            replicator.run()
        } else {
            replicator.run_without_rules()
        };
        self.process.loops.spawn("replication", replication);
        if self.settings.writes_go_to.is_none() {
            let moves = moving::run(self.objects.clone(), self.sources.clone());
            self.process.loops.spawn("moves", moves);
        }
        self.deferred_native.set(self.native.clone());
        self.deferred_s3.set(self.s3.clone());
    }

    fn console(&self, admin_token: Option<&Secret>) -> Console {
        Console {
            admin_token: admin_token.map(|token| token.expose_text().into()),
            admin_user: ADMIN,
            root_key: self.settings.root_key.clone(),
            public_url: self.settings.public_url.clone(),
            allows_plain_http: self.settings.allows_plain_sign_in,
            access_keys: self.buckets.access_keys(),
            sign_on: Some(Arc::new(ConsoleSignOn {
                store: self.buckets.clone(),
                providers: self.providers.clone(),
            })),
            region: self.settings.s3_service.own_region().into(),
            domain: self.settings.s3_service.domain.clone(),
            clock: self.platform.clock.clone(),
        }
    }
}

/// Lets `objects` read from the sources of moves, and returns their clients.
fn source_clients(
    platform: &Platform,
    settings: &GatewayConfig,
    objects: &Objects,
    buckets: &Arc<Store>,
) -> Arc<SourceClients> {
    let network = Network {
        clock: platform.clock.clone(),
        entropy: platform.entropy.clone(),
        to_sites: platform.to_sites.clone(),
        ca: settings.webhook_ca.clone(),
    };
    SourceClients::register(buckets, objects, network)
}

/// Refuses changes while the store is below the minimum level, because a separate gateway opens its
/// admin API at once. Reads pass, so that they can explain the wait.
async fn refuse_below_minimum_level(
    State(objects): State<Objects>,
    request: Request,
    next: Next,
) -> Response {
    match objects.level_problem() {
        Some(reason) if !request.method().is_safe() => failure(ErrorCode::Unavailable, &reason),
        _ => next.run(request).await,
    }
}

/// Returns a router that responds with 503 and the reason why the gateway is not ready, until the
/// real router is set.
fn until_serving(objects: Objects, auth: Auth) -> DeferredRouter {
    DeferredRouter::new(move || {
        objects
            .not_ready()
            .unwrap_or_else(|| auth.not_ready().unwrap_or("the store is starting").into())
    })
}
