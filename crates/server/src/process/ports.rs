//! The listeners of a server. They respond early in the start, and report what the server is
//! waiting for.

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use admin_api::endpoints::{ATTACH_DISK, LOCAL_STATUS, RECOVER, SERVER_SETTINGS};
use api::query::raw_assignments;
use api::routes::QUERY_GENERATION;
use axum::extract::{Request, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use axum::{Json, Router};
use bootstrap::bearer;
use bootstrap::respond::forward;
use domain::member::DiskId;
use membership::Report;
use platform::sync::Mutex;
use serde_json::json;

use crate::process::data_nodes::Disks;
use crate::process::routing::deferred::DeferredRouter;
use crate::process::routing::minio_health;
use crate::process::routing::paths::PathRouter;

/// The reason why a server is not ready yet. Clones share it.
#[derive(Clone, Default)]
pub struct UnreadyReason {
    text: Arc<Mutex<String>>,
    is_refused: Arc<AtomicBool>,
    waits_for_restore: Arc<AtomicBool>,
}

impl UnreadyReason {
    /// Sets the reason, and logs it if it is new.
    pub fn set(&self, reason: impl Into<String>) {
        self.change(reason.into(), false);
    }

    /// Like [`Self::set`], for a server that a running cluster does not let in.
    pub fn refuse(&self, reason: String) {
        self.change(reason, true);
    }

    /// Returns whether a running cluster has refused this server. Then even [`IS_READY`] fails,
    /// which can otherwise pass early in a start.
    pub fn is_refused(&self) -> bool {
        self.is_refused.load(Ordering::Relaxed)
    }

    /// Records that this start waits for a restore, which can take days.
    pub fn note_restore(&self) {
        self.waits_for_restore.store(true, Ordering::Relaxed);
    }

    /// Returns whether this start has waited for a restore. Then [`IS_LIVE`] passes, which can
    /// otherwise fail until the server is ready.
    pub fn waits_for_restore(&self) -> bool {
        self.waits_for_restore.load(Ordering::Relaxed)
    }

    fn change(&self, reason: String, is_refused: bool) {
        self.is_refused.store(is_refused, Ordering::Relaxed);
        if std::mem::replace(&mut *self.text.lock(), reason.clone()) != reason {
            tracing::warn!(reason, "this server is not ready yet");
        }
    }

    /// Sets a reason that is part of a normal start, and so is not logged.
    pub fn set_quietly(&self, reason: &str) {
        *self.text.lock() = reason.into();
    }

    /// Forgets the reason.
    pub fn clear(&self) {
        self.is_refused.store(false, Ordering::Relaxed);
        self.text.lock().clear();
    }

    /// Returns the reason.
    pub fn get(&self) -> String {
        Some(self.text.lock().clone())
            .filter(|reason| !reason.is_empty())
            .unwrap_or("the server is starting".into())
    }

    /// Returns a router that responds with this reason until the real router is set.
    pub fn router(&self) -> DeferredRouter {
        let waiting = self.clone();
        DeferredRouter::new(move || waiting.get())
    }
}

/// The path of MinIO's liveness check.
pub const IS_LIVE: &str = "/minio/health/live";

/// The path of MinIO's readiness check.
pub const IS_READY: &str = "/minio/health/ready";

/// The path of MinIO's check for reads.
pub const CAN_READ: &str = "/minio/health/cluster/read";

/// The routers that are set during the start.
pub struct Routers {
    /// Everything on the S3 port that has no router of its own.
    pub gateway: DeferredRouter,
    /// The health checks that pass once the server can serve reads.
    pub readable: DeferredRouter,
    /// The health checks that pass once the server can serve writes.
    pub writable: DeferredRouter,
    pub coordinator: DeferredRouter,
    pub websites: DeferredRouter,
}

impl Routers {
    pub fn new(waiting: &UnreadyReason) -> Self {
        Self {
            gateway: waiting.router(),
            readable: waiting.router(),
            writable: waiting.router(),
            coordinator: waiting.router(),
            // Visitors need not know what the server waits for.
            websites: DeferredRouter::new(|| "the server is starting".into()),
        }
    }

    /// Returns the router of the S3 port. `early` has the endpoints that need no metadata, and
    /// `maintenance` wraps the health checks.
    pub fn public(
        &self,
        early: Router,
        maintenance: impl FnOnce(Router) -> Router,
        domain: Option<&str>,
    ) -> PathRouter {
        let alive = get(|| async { Json(json!({ "status": "ok" })) });
        let health = Router::new()
            .route("/healthz", alive)
            .fallback_service(self.writable.router());
        let checks = PathRouter::new(self.readable.clone())
            .with(CAN_READ, self.readable.router())
            .with_gateway_health(&health)
            .router();
        let checks = maintenance(checks);
        let paths = minio_health::PATHS
            .map(|(path, _)| path)
            .into_iter()
            .chain([api::routes::SERVING]);
        let early = Router::new()
            .fallback(by_credential)
            .with_state((early, self.gateway.router()));
        let client_router = PathRouter::gateway(self.gateway.clone(), domain)
            .with("/healthz", health.clone())
            .with("/readyz", health)
            .with(ATTACH_DISK.route.path, early.clone())
            .with(RECOVER.route.path, early.clone())
            .with(SERVER_SETTINGS.route.path, early.clone())
            .with(LOCAL_STATUS.route.path, early);
        paths.fold(client_router, |client_router, path| {
            client_router.with(path, checks.clone())
        })
    }
}

/// Sends requests with a console session to the gateway, which alone can verify sessions and also
/// serves the early endpoints. Other requests go to the `early` router.
async fn by_credential(
    State((early, gateway)): State<(Router, Router)>,
    request: Request,
) -> Response {
    let has_session = bearer::token(request.headers()).is_some_and(web::is_session);
    let router = if has_session { gateway } else { early };
    forward(&router, request).await
}

/// Returns the router of the cluster port. The `Host` header selects a disk. Requests whose header
/// names no disk go to `rest`.
pub fn cluster(disks: Arc<Disks>, report: Arc<Mutex<Report>>, rest: Router) -> Router {
    let own = report.clone();
    let shared = disks
        .clone()
        .shared_router(move |caller| admits(&own, caller));
    Router::new()
        .route_service(api::frames::SERVER_PATH, shared)
        .fallback(by_host)
        .with_state(Arc::new(ClusterPort {
            disks,
            report,
            rest,
        }))
}

struct ClusterPort {
    disks: Arc<Disks>,
    report: Arc<Mutex<Report>>,
    rest: Router,
}

impl ClusterPort {
    fn admits(&self, request: &Request) -> bool {
        let mut pairs = raw_assignments(request.uri().query().unwrap_or_default());
        let named = pairs.find(|(name, _)| *name == QUERY_GENERATION);
        let caller = named.and_then(|(_, value)| value.parse().ok()).unwrap_or(0);
        admits(&self.report, caller)
    }
}

/// Returns whether a caller with this generation of the metadata may reach the disks. Each recovery
/// starts a later generation, and a disk accepts any later generation that contacts it. Without
/// this check, a recovered copy of the store could take over the disks before this server has
/// decided to join it.
fn admits(report: &Mutex<Report>, generation: u64) -> bool {
    let report = report.lock();
    report
        .lineage
        .as_ref()
        .is_some_and(|own| own.admits(generation))
}

async fn by_host(port: State<Arc<ClusterPort>>, request: Request) -> Response {
    let unavailable = |why| (StatusCode::SERVICE_UNAVAILABLE, why).into_response();
    let host = request
        .headers()
        .get(header::HOST)
        .and_then(|value| value.to_str().ok());
    match host
        .filter(|host| DiskId::is_address(host))
        .map(|host| port.disks.router(host))
    {
        None => forward(&port.rest, request).await,
        Some(Some(disk)) if port.admits(&request) => forward(&disk, request).await,
        Some(Some(_)) => unavailable("its server has another generation of the metadata"),
        Some(None) => unavailable("its server was started without this disk"),
    }
}

/// Returns the address at which this machine reaches a listener.
pub fn local(mut address: SocketAddr) -> String {
    if address.ip().to_canonical().is_unspecified() {
        address.set_ip(Ipv4Addr::LOCALHOST.into());
    }
    address.to_string()
}
