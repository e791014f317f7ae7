//! `kvfs edge`: a gateway. Without the address of a coordinator it runs its own.

use std::collections::BTreeSet;
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::Result;
use api::Metadata;
use bootstrap::metrics::Metrics;
use bootstrap::server::{Server, ServerOptions, max_connections};
use bootstrap::settings::Sources;
use bootstrap::{BackupKey, shutdown};
use client::{HttpAdmin, framed_metadata};
use consensus::Group;
use coord::Coordinator;
use coord::http::{admin_router, health_router};
use edge::{Auth, UrlKeys};
use objects::Objects;

use crate::coordinator_mode::CoordinatorMode;
use crate::deferred_router::DeferredRouter;
use crate::gateway::{Gateway, Parts};
use crate::measure;
use crate::path_router::{PathRouter, admin_auth, coordinator_admin};
use crate::settings::{self, Edge};
use crate::tls::Tls;
use crate::wiring::{
    HttpNodes, Platform, exit_code, first_key, gateway_options, sealer, start_coordinator,
    write_ready_file,
};

/// Runs until a signal, or until the metadata of its own coordinator fails (exit code 74).
///
/// It listens at once and reports at `/readyz` what it waits for. Objects are served when a
/// coordinator has granted a lease and sent the URL keys.
pub async fn run(sources: Sources) -> Result<ExitCode> {
    let (settings, resolved) = settings::edge(sources)?;
    for setting in &resolved {
        let origin = &setting.origin;
        tracing::info!(name = setting.name, value = setting.value, %origin, "setting");
    }
    warn(&settings);
    let stop = shutdown::on_signals()?;
    let tls = Tls::open(&settings.common.tls)?;
    let platform = Platform::linked(tls.links.clone());
    let server = Server::bind(&settings.addr).await?.with_tls(tls.server);
    let plane = ControlPlane::open(&platform, &settings).await?;
    let connect = Arc::new(HttpNodes(
        platform.http_to_nodes(settings.common.cluster_secret.as_ref()),
    ));
    let objects = Objects::start(plane.meta.clone(), connect, settings.objects.clone());
    let keys = UrlKeys::follow(plane.meta.clone(), objects.views());
    let auth = if settings.skip_auth {
        Auth::Skip
    } else {
        Auth::UrlKey(keys.clone())
    };

    let metrics = Metrics::new();
    let parts = Parts {
        platform: &platform,
        objects: &objects,
        meta: plane.meta.clone(),
        auth,
        settings: &settings.s3,
        writes_go_to: settings.writes_go_to.clone(),
        metrics: &metrics,
        is_secret_with_data: settings.common.cluster_secret.is_none(),
    };
    let gateway = Gateway::new(parts, "no URL key is known yet");
    let common = &settings.common;
    let router = gateway.router(common.admin_token.as_ref(), &common.metrics, |front| {
        plane.with_routes(front, &settings, &platform)
    });
    let address = server.address();
    tracing::info!(%address, "gateway listens");
    let serve = async {
        plane.start_serving(&settings, &platform, &metrics).await?;
        objects.until_ready(true).await;
        if !settings.skip_auth {
            keys.until_ready().await;
        }
        gateway.serve();
        tracing::info!(%address, "gateway serves");
        write_ready_file(settings.ready_file.as_deref(), &format!("{address}\n"))?;
        Ok::<_, anyhow::Error>(plane.failed().await)
    };

    // A request may need connections to R data nodes, to one more that replaces a slow one, and to
    // the coordinator.
    let options = ServerOptions {
        max_connections: max_connections(8),
        ..gateway_options(&objects, &settings.s3)
    };

    let code = tokio::select! {
        () = server.run(router, options, stop) => ExitCode::SUCCESS,
        failed = serve => {
            tracing::error!(reason = failed?, "the metadata failed; stopping");
            exit_code(plane.is_poisoned())
        }
    };

    objects.close().await;
    plane.close().await;
    // Saving the metadata may have failed.
    Ok(if plane.is_poisoned() {
        exit_code(true)
    } else {
        code
    })
}

fn warn(settings: &Edge) {
    if settings.skip_auth {
        tracing::warn!(
            "EDGE_SKIP_AUTH is set: every user of this machine can read and write all objects"
        );
    }

    if settings.common.cluster_secret.is_none() {
        tracing::warn!(
            "no KVFS_CLUSTER_SECRET: requests to data nodes and coordinators are not signed"
        );
    }

    if settings.coord_urls.is_empty() && settings.url_secret.is_none() && !settings.skip_auth {
        tracing::warn!(
            "no EDGE_URLKEY_SECRET: if the registry has no key yet, all requests are refused"
        );
    }
}

/// Metadata and administration, in this process or over HTTP.
struct ControlPlane {
    meta: Arc<dyn Metadata>,
    location: CoordinatorLocation,
}

/// Location of the coordinator.
enum CoordinatorLocation {
    /// In other processes.
    Remote(HttpAdmin),
    /// In this process, without a group.
    Alone(Group, Coordinator),
    /// In this process, as a member of a group. The router is set once it has joined.
    Member(CoordinatorMode, DeferredRouter),
}

impl ControlPlane {
    async fn open(platform: &Platform, settings: &Edge) -> Result<Self> {
        let secret = settings.common.cluster_secret.as_ref();
        let http = platform.http_to_coords(secret);
        if !settings.coord_urls.is_empty() {
            let token = settings.common.admin_token.as_ref();
            let token = token
                .map(|token| String::from_utf8_lossy(token.expose()).into_owned())
                .unwrap_or_default();
            let admin = HttpAdmin::new(http.clone(), settings.coord_urls.clone(), token);
            let meta = Arc::new(framed_metadata(http, settings.coord_urls.clone()));
            return Ok(Self {
                meta,
                location: CoordinatorLocation::Remote(admin),
            });
        }

        match CoordinatorMode::open(
            platform,
            (&settings.data_dir, &settings.log),
            settings.member.as_ref(),
            secret,
        )
        .await?
        {
            CoordinatorMode::Alone(group) => {
                let coordinator = coordinator(platform, settings, group.clone()).await?;
                Ok(Self {
                    meta: Arc::new(coordinator.clone()),
                    location: CoordinatorLocation::Alone(group, coordinator),
                })
            }
            mode => {
                let member = settings.member.iter();
                let addresses = member
                    .flat_map(|member| member.peers.iter().chain([&member.own]))
                    .cloned();
                let addresses = addresses.collect::<BTreeSet<_>>().into_iter().collect();
                let health = mode.health();
                let why = move || {
                    health()
                        .not_ready
                        .unwrap_or_else(|| "the coordinator starts".into())
                };
                Ok(Self {
                    meta: Arc::new(framed_metadata(http, addresses)),
                    location: CoordinatorLocation::Member(mode, DeferredRouter::new(why)),
                })
            }
        }
    }

    /// Adds the paths of the coordinator to those of the gateway.
    fn with_routes(&self, front: PathRouter, settings: &Edge, platform: &Platform) -> PathRouter {
        let (auth, secret) = (
            admin_auth(&settings.common),
            settings.common.cluster_secret.clone(),
        );
        match &self.location {
            CoordinatorLocation::Remote(admin) => {
                front.with_admin(admin_router(Arc::new(admin.clone()), auth))
            }
            CoordinatorLocation::Alone(group, coordinator) => front
                .with(
                    "/v1/coord/healthz",
                    health_router(CoordinatorMode::Alone(group.clone()).health()),
                )
                .with_admin(coordinator_admin(coordinator.clone(), auth))
                .with_coordinator(self.meta.clone(), secret, platform),
            CoordinatorLocation::Member(mode, deferred) => front
                .with("/v1/coord/healthz", health_router(mode.health()))
                .with_raft(mode, secret, platform)
                .with("/v1/coord/", deferred.router())
                .with("/v1/admin/", deferred.router()),
        }
    }

    /// Starts the coordinator of a group member. This process must listen already.
    async fn start_serving(
        &self,
        settings: &Edge,
        platform: &Platform,
        metrics: &Metrics,
    ) -> Result<()> {
        let coordinator = match &self.location {
            CoordinatorLocation::Remote(_) => return Ok(()),
            CoordinatorLocation::Alone(_, coordinator) => coordinator.clone(),
            CoordinatorLocation::Member(mode, deferred) => {
                let coordinator = coordinator(platform, settings, mode.group().await?).await?;
                let (auth, secret) = (
                    admin_auth(&settings.common),
                    settings.common.cluster_secret.clone(),
                );
                deferred.set(
                    PathRouter::coordinator(coordinator.clone(), auth, secret, platform).router(),
                );
                coordinator
            }
        };

        measure::all_of_coordinator(
            metrics,
            &coordinator,
            &settings.coord,
            platform.clock.clone(),
        );
        Ok(())
    }

    fn mode(&self) -> Option<CoordinatorMode> {
        match &self.location {
            CoordinatorLocation::Remote(_) => None,
            CoordinatorLocation::Alone(group, _) => Some(CoordinatorMode::Alone(group.clone())),
            CoordinatorLocation::Member(mode, _) => Some(mode.clone()),
        }
    }

    async fn failed(&self) -> String {
        match self.mode() {
            Some(mode) => mode.failed().await,
            None => std::future::pending().await,
        }
    }

    fn is_poisoned(&self) -> bool {
        self.mode().is_some_and(|mode| mode.is_poisoned())
    }

    async fn close(&self) {
        if let Some(mode) = self.mode() {
            mode.close().await;
        }
    }
}

/// Starts the coordinator of this gateway.
async fn coordinator(platform: &Platform, settings: &Edge, group: Group) -> Result<Coordinator> {
    let nodes = Arc::new(HttpNodes(
        platform.http_to_nodes(settings.common.cluster_secret.as_ref()),
    ));
    let url_key = settings
        .url_secret
        .as_ref()
        .map(|secret| first_key(secret, &*platform.clock));
    let secret = settings.common.cluster_secret.as_ref();
    let sealer = sealer(
        platform,
        &settings.data_dir,
        secret,
        settings.common.old_secret.as_ref(),
    )?;
    let loops = coord::Settings {
        url_key,
        sealer,
        backup_key: secret.map(BackupKey::derive),
        ..settings.coord.clone()
    };

    start_coordinator(platform, group, nodes, loops).await
}
