//! Binds the ports of a server, and gives each one its routes.

use std::io::ErrorKind;
use std::sync::Arc;

use ::admin::Audited;
use anyhow::Result;
use axum::Router;
use bootstrap::respond::Respond;
use bootstrap::server::Server;
use bootstrap::{audit, peer_layer};
use membership::gossip;

use crate::admin;
use crate::admin::{check, peer_calls};
use crate::config::{ClusterConfig, Config};
use crate::peers::calls;
use crate::process::Port;
use crate::process::environment::Platform;
use crate::process::ports::{self, Routers};
use crate::process::routing::paths::PathRouter;
use crate::recovery::routes;
use crate::start::extension::{ExtensionRouter, InstalledExtension};
use crate::start::landing::Landing;
use crate::start::state::State;

/// The bound ports of a server.
pub struct Sockets {
    pub public: Server,
    second: Option<Server>,
    websites: Option<Server>,
    /// An additional port without TLS for local `kvfs` commands, because a certificate is rarely
    /// valid for 127.0.0.1.
    pub plain: Option<Server>,
    pub cluster: Server,
}

/// Returns a function that adds advice to the error of a listener, whose address is in `setting`.
fn set_by(setting: &'static str) -> impl Fn(std::io::Error) -> std::io::Error {
    move |error| {
        let advice = if error.kind() == ErrorKind::AddrInUse {
            "Stop the program that uses this port, or choose another port"
        } else {
            "Choose another address"
        };
        std::io::Error::new(error.kind(), format!("{error}. {advice} with {setting}"))
    }
}

impl Sockets {
    pub async fn bind(
        machine: &Platform,
        config: &Config,
        settings: &ClusterConfig,
        is_alone: bool,
    ) -> Result<Self> {
        let listeners = &machine.listeners;
        let public = listeners
            .bind(&config.addr)
            .await
            .map_err(set_by("--addr or KVFS_ADDR"))?;
        let websites = match config
            .gateway
            .as_ref()
            .and_then(|gateway| gateway.website_addr.as_ref())
        {
            Some(address) => Some(
                listeners
                    .bind(address)
                    .await
                    .map_err(set_by("KVFS_WEBSITE_ADDR"))?,
            ),
            None => None,
        };
        let second = match &settings.second_addr {
            Some(address) => Some(
                listeners
                    .bind(address)
                    .await
                    .map_err(set_by("KVFS_UI_ADDR"))?,
            ),
            None => None,
        };
        let may_move = is_alone && settings.may_move_cluster_port;
        let cluster = match listeners.bind(&settings.cluster_addr).await {
            Err(error) if may_move && error.kind() == ErrorKind::AddrInUse => {
                tracing::warn!(
                    "another program has the cluster port, so this server takes a free one on \
                     loopback; set KVFS_CLUSTER_ADDR before other servers join"
                );
                listeners.bind("127.0.0.1:0").await
            }
            bound => bound,
        };
        let cluster = cluster.map_err(set_by("--cluster-addr or KVFS_CLUSTER_ADDR"))?;
        let plain = match machine.tls {
            Some(_) => Some(listeners.bind("127.0.0.1:0").await?),
            None => None,
        };
        Ok(Self {
            public: public.with_tls(machine.tls.clone()),
            second: second.map(|listener| listener.with_tls(machine.tls.clone())),
            websites: websites.map(|listener| listener.with_tls(machine.tls.clone())),
            plain,
            cluster,
        })
    }

    pub fn listen(
        self,
        state: &State,
        routers: &Routers,
        added: Option<Arc<InstalledExtension>>,
    ) -> Result<()> {
        let process = &state.process;
        let platform = &state.platform;
        let keys = &state.identity.keys;
        process.address.set(ports::local(self.public.address()))?;

        let audited = with_audit_log(state);
        let next = routers.public(
            audited(admin::early_router(&state.admin_api())),
            |checks| check::with_maintenance(state.network.clone(), state.leader.clone(), checks),
            state.gateway.s3_service.domain.as_deref(),
        );
        let next = routes::add(next, &state.host, &state.recovery, &audited);
        let router = match added {
            Some(added) => ExtensionRouter {
                added,
                next,
                waiting: state.process.waiting.clone(),
            }
            .into_service(),
            None => next.into_service(),
        };
        let access = state.metrics_access();
        if let Some(server) = self.second {
            let landing = Landing {
                process: process.clone(),
                rest: router.clone(),
            };
            process.listen(platform, Port::Main(access.clone()), server, landing);
        }
        if let Some(server) = self.websites {
            process.listen(platform, Port::Websites, server, routers.websites.router());
        }
        for server in [self.public].into_iter().chain(self.plain) {
            process.listen(platform, Port::Main(access.clone()), server, router.clone());
        }

        let guard =
            |router| peer_layer::guard(router, Some(keys.cluster.clone()), platform.clock.clone());
        let rest = PathRouter::new(routers.coordinator.clone())
            .with(gossip::PATH, guard(state.network.gossiper.router()))
            .with(calls::PATH, guard(peer_calls::router(state.call_handler())));
        let router = ports::cluster(
            state.local_disks.nodes.clone(),
            state.network.gossiper.report.clone(),
            rest.router(),
        );
        process.listen(platform, Port::Cluster, self.cluster, router);
        Ok(())
    }
}

/// Returns a function that adds the audit log to routes that bypass the gateway. They cannot share
/// the gateway's writer, because they also work while there is no gateway. Both writers append
/// whole lines to the same file.
fn with_audit_log(state: &State) -> impl Fn(Router) -> Router + use<> {
    let path = state.gateway.audit_log.clone();
    let log = path.map(|path| audit::open(path, state.gateway.is_audit_required));
    let clock = state.platform.clock.clone();
    move |router: Router| {
        let Some(audit) = log.clone() else {
            return router;
        };
        let audited = Audited {
            next: Respond::into_service(router),
            audit,
            clock: clock.clone(),
        };
        audited.into_router()
    }
}
