//! Starts the roles whose settings list the addresses of their peers: `kvfs dn`, `coord`, `edge`
//! and `up`.
//!
//! The end-to-end tests `roles` cover this module.

use std::collections::BTreeSet;
use std::sync::Arc;

use anyhow::{Context, Result};
use api::Metadata;
use axum::Router;
use bootstrap::admin_router::AdminAuth;
use bootstrap::respond::{Respond, Service};
use bootstrap::seal::Sealer;
use bootstrap::{Secret, secrets};
use client::HttpAdmin;
use coord::Coordinator;
use coord::http::{HealthCheck, forwarding_router, health_router};
use futures_util::future::try_join_all;

use crate::config::FixedPeers;
use crate::process::coordinator_mode::CoordinatorMode;
use crate::process::data_nodes::{Disks, Location};
use crate::process::environment::Platform;
use crate::process::gateway::{Administration, Gateway};
use crate::process::routing::deferred::DeferredRouter;
use crate::process::routing::paths::PathRouter;
use crate::process::{
    CoordinatorKeys, Exit, Port, Process, Ready, coordinator_routes, with_group_routes,
};

/// Starts all parts, and runs until the metadata fails.
pub async fn run(process: &Arc<Process>, platform: &Platform, peers: &FixedPeers) -> Result<Exit> {
    let config = &process.config;
    // Bind first, so that a port in use is reported at once, and not after a long replay of the
    // log.
    let server = platform.listeners.bind(&config.addr).await?;
    let address = server.address();

    let start = Start::open(process, platform, peers).await?;
    let gateway = start.gateway().await?;

    // Serve now, without waiting for the Raft group, because the coordinators form their group
    // through this listener.
    let router = start.router(gateway.as_ref());
    process.listen(
        platform,
        Port::Main(config.metrics.clone()),
        server.with_tls(platform.tls.clone()),
        router,
    );
    process.address.set(address.to_string())?;
    tracing::info!(%address, "listening");
    if let Some(mode) = process.mode.get() {
        start.coordinator(mode).await?;
    }

    let become_ready = async {
        // Wait for the data nodes. Otherwise the first objects would lack copies, because some
        // nodes are still being formatted.
        if let Some(objects) = process.objects.get() {
            objects.until_ready(true).await;
        }
        if let Some(gateway) = &gateway {
            gateway.until_keyed().await;
            gateway.serve();
        }
        tracing::info!(%address, "serving");
        process.ready.set(Ready::default())
    };
    tokio::select! {
        exit = process.until_failed() => Ok(exit),
        Err(error) = become_ready => Err(error.into()),
    }
}

/// A process whose files are open.
struct Start<'a> {
    process: &'a Arc<Process>,
    platform: &'a Platform,
    peers: &'a FixedPeers,
    secret: Option<&'a Secret>,
    disks: Arc<Disks>,
    node_routers: Vec<Router>,
    coordinator_router: DeferredRouter,
}

impl<'a> Start<'a> {
    async fn open(
        process: &'a Arc<Process>,
        platform: &'a Platform,
        peers: &'a FixedPeers,
    ) -> Result<Self> {
        let config = &process.config;
        let secret = config.secrets.cluster.as_ref();

        // In the metadata of `kvfs up`, the address of each node is the name of its directory.
        let locations: Vec<_> = config
            .disks
            .iter()
            .map(|path| Location {
                address: path
                    .file_name()
                    .unwrap_or_default()
                    .to_string_lossy()
                    .into(),
                directory: path.clone(),
            })
            .collect();
        let names: Vec<_> = locations
            .iter()
            .map(|location| location.address.clone())
            .collect();
        let disks = process.add_disks(platform, locations, secret);

        let nodes = try_join_all(names.iter().map(|name| disks.open(name)));
        let metadata = async {
            if config.coordinator.is_some() {
                process
                    .open_metadata(platform, peers.member.as_ref(), secret)
                    .await?;
            }
            Ok(())
        };
        let (node_routers, ()) = tokio::try_join!(nodes, metadata)?;

        let health = process.mode.get().map(CoordinatorMode::health);
        let coordinator_router = DeferredRouter::new(move || {
            let problem = health.as_ref().and_then(|health| health().not_ready);
            problem.unwrap_or_else(|| "the coordinator is starting".into())
        });
        Ok(Self {
            process,
            platform,
            peers,
            secret,
            disks,
            node_routers,
            coordinator_router,
        })
    }

    /// Starts the object service and its APIs, if this process is configured to have them.
    async fn gateway(&self) -> Result<Option<Gateway<'a>>> {
        let config = &self.process.config;
        if config.objects.is_none() {
            return Ok(None);
        }

        let metadata: Arc<dyn Metadata> = match (self.process.mode.get(), &self.peers.member) {
            (None, _) => self
                .platform
                .metadata(self.peers.coordinators.clone(), self.secret),
            (Some(mode), None) => Arc::new(self.coordinator(mode).await?.clone()),
            (Some(_), Some(member)) => {
                let all: BTreeSet<_> = member.peers.iter().chain([&member.own]).cloned().collect();
                self.platform.metadata(Vec::from_iter(all), self.secret)
            }
        };
        let objects = self
            .process
            .start_objects(metadata.clone(), self.disks.clone(), None)?;
        Ok(config
            .gateway
            .as_ref()
            .map(|settings| Gateway::new(self.process, self.platform, settings, objects, metadata)))
    }

    /// Returns the coordinator. The first call waits until this process has joined the Raft group,
    /// and then starts the coordinator.
    async fn coordinator(&self, mode: &CoordinatorMode) -> Result<&'a Coordinator> {
        if let Some(running) = self.process.coordinator.get() {
            return Ok(running);
        }

        let group = mode.group().await?;
        let keys = CoordinatorKeys {
            sealer: self.sealer(&group)?,
            cluster: self.secret,
            first_url_key: self.process.config.secrets.url_key.as_ref(),
        };
        let coordinator = self
            .process
            .start_coordinator(self.platform, group, self.disks.clone(), keys)
            .await?;
        self.coordinator_router.set(coordinator_routes(
            self.platform,
            coordinator,
            self.admin_auth(),
            self.secret,
        ));
        Ok(coordinator)
    }

    /// Returns the router of this process's outermost part: the gateway, or else the coordinator,
    /// or else the data node.
    fn router(&self, gateway: Option<&Gateway<'_>>) -> Service {
        let config = &self.process.config;
        match (gateway, self.process.mode.get()) {
            (Some(gateway), _) => {
                let is_secret_with_data = self.secret.is_none() || config.is_self_contained();
                let administration =
                    config
                        .secrets
                        .admin_token
                        .clone()
                        .map(|token| Administration {
                            token,
                            is_secret_with_data,
                            metrics: config.metrics.clone(),
                            others: None,
                        });
                gateway.router(administration, |client_router| {
                    self.with_coordinator(client_router)
                })
            }
            (None, Some(mode)) => {
                let health = health_router(self.health(mode));
                let client_router = PathRouter::new(self.coordinator_router.clone())
                    .with("/healthz", health.clone())
                    .with("/readyz", health);
                with_group_routes(client_router, self.platform, mode, self.secret).into_service()
            }
            (None, None) => Arc::new(self.node_routers.first().cloned().unwrap_or_default()),
        }
    }

    /// Adds the paths of the coordinator to those of a gateway.
    fn with_coordinator(&self, client_router: PathRouter) -> PathRouter {
        let Some(mode) = self.process.mode.get() else {
            let token = self
                .process
                .config
                .secrets
                .admin_token
                .as_ref()
                .map(Secret::expose_text);
            let http = self.platform.http_to_coords(self.secret);
            let admin = HttpAdmin::new(
                http,
                self.peers.coordinators.clone(),
                token.unwrap_or_default(),
            );
            return client_router.with_admin(forwarding_router(admin, self.admin_auth()));
        };

        let own = self.coordinator_router.router();
        let client_router = with_group_routes(client_router, self.platform, mode, self.secret)
            .with_admin(own.clone());
        match self.secret {
            Some(_) => client_router.with("/v1/coord/", own),
            // Without a cluster secret, do not expose the coordinator's routes. Otherwise every
            // client of this gateway could change the metadata.
            None => client_router,
        }
    }

    /// Returns the group's health check, extended so that it also fails if the metadata is
    /// outdated, or does not belong to the data nodes.
    fn health(&self, mode: &CoordinatorMode) -> HealthCheck {
        let of_group = mode.health();
        let process = self.process.clone();
        Arc::new(move || {
            let mut health = of_group();
            let problem = |coordinator: &Coordinator| {
                coordinator.refusal().or_else(|| coordinator.outdated())
            };
            health.not_ready = health
                .not_ready
                .or_else(|| problem(process.coordinator.get()?));
            health
        })
    }

    fn admin_auth(&self) -> AdminAuth {
        let secrets = &self.process.config.secrets;
        match &secrets.admin_token {
            Some(token) => token.into(),
            None if secrets.is_admin_open => AdminAuth::Insecure,
            None => AdminAuth::Closed,
        }
    }

    /// Returns the sealer that encrypts secrets in the metadata. It uses the cluster secret, or the
    /// file `cluster.key` if there is no cluster secret. A file from an earlier start is still used
    /// for decryption.
    fn sealer(&self, group: &consensus::Group) -> Result<Sealer> {
        let path = group.dir().join(consensus::KEY_FILE);
        let has_file = self.secret.is_none() || self.platform.disk.exists(&path);
        let file = has_file.then(|| secrets::read_or_generate(&path, &*self.platform.entropy));
        let file = file
            .transpose()
            .with_context(|| format!("the key in {}", path.display()))?;

        let all = self
            .secret
            .into_iter()
            .chain(&file)
            .chain(&self.process.config.secrets.old);
        Ok(Sealer::new(all.map(Secret::expose)))
    }
}
