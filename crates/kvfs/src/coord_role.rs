//! `kvfs coord`: a coordinator, alone or in a group.

use std::process::ExitCode;
use std::sync::{Arc, OnceLock};

use anyhow::Result;
use bootstrap::BackupKey;
use bootstrap::metrics::Metrics;
use bootstrap::server::{Server, ServerOptions};
use bootstrap::settings::Sources;
use bootstrap::{access_log, shutdown};
use coord::Coordinator;
use coord::http::AskHealth;

use crate::coordinator_mode::CoordinatorMode;
use crate::deferred_router::DeferredRouter;
use crate::measure;
use crate::metrics_route;
use crate::path_router::{PathRouter, admin_auth};
use crate::settings::{self, Coord};
use crate::tls::Tls;
use crate::wiring::{
    HttpNodes, Platform, exit_code, first_key, sealer, start_coordinator, write_ready_file,
};

/// Runs until a signal, or until the metadata fails (exit code 74).
pub async fn run(sources: Sources) -> Result<ExitCode> {
    let (settings, resolved) = settings::coord(sources)?;
    for setting in &resolved {
        let origin = &setting.origin;
        tracing::info!(name = setting.name, value = setting.value, %origin, "setting");
    }
    let common = &settings.common;
    if common.cluster_secret.is_none() {
        tracing::warn!(
            "no KVFS_CLUSTER_SECRET: every user of this machine can change the metadata"
        );
    }

    let stop = shutdown::on_signals()?;
    let tls = Tls::open(&common.tls)?;
    let platform = Platform::linked(tls.links.clone());
    let server = Server::bind(&settings.addr).await?.with_tls(tls.server);
    let secret = common.cluster_secret.as_ref();
    let mode = CoordinatorMode::open(
        &platform,
        (&settings.data_dir, &settings.log),
        settings.member.as_ref(),
        secret,
    )
    .await?;
    let coordinator = Arc::new(OnceLock::new());
    let health = with_outdated(mode.health(), coordinator.clone());
    let deferred = DeferredRouter::new({
        let health = health.clone();
        move || {
            health()
                .not_ready
                .unwrap_or_else(|| "the coordinator starts".into())
        }
    });

    let metrics = Metrics::new();
    let front = PathRouter::new(deferred.router())
        .with_health(health)
        .with_raft(&mode, secret.cloned(), &platform);
    let router = access_log::log(
        front.router(),
        metrics.clone(),
        platform.clock.clone(),
        platform.entropy.clone(),
    );
    let router = metrics_route::serve(&metrics, router, &common.metrics, None);
    let address = server.address();
    tracing::info!(%address, "coordinator listens");
    let serve = async {
        let started = start_serving(&settings, &platform, &mode, &metrics, &deferred).await?;
        coordinator.get_or_init(|| started);
        write_ready_file(settings.ready_file.as_deref(), &format!("{address}\n"))?;
        Ok::<_, anyhow::Error>(mode.failed().await)
    };

    let hand_over = async {
        stop.cancelled().await;
        if let Some(group) = mode.present() {
            group.hand_over().await;
        }
    };
    let run = server.run(router, ServerOptions::default(), stop.clone());
    let code = tokio::select! {
        _ = futures_util::future::join(run, hand_over) => ExitCode::SUCCESS,
        failed = serve => {
            tracing::error!(reason = failed?, "the metadata failed; stopping");
            exit_code(mode.is_poisoned())
        }
    };

    mode.close().await;
    // Saving the metadata may have failed.
    Ok(if mode.is_poisoned() {
        exit_code(true)
    } else {
        code
    })
}

/// Adds to `health` that the metadata is outdated, or is not that of the nodes.
fn with_outdated(health: AskHealth, coordinator: Arc<OnceLock<Coordinator>>) -> AskHealth {
    Arc::new(move || {
        let mut now = health();
        let problem = |it: &Coordinator| it.refusal().or_else(|| it.outdated());
        now.not_ready = now.not_ready.or_else(|| problem(coordinator.get()?));
        now
    })
}

/// Waits until this coordinator is a member, then starts to serve.
async fn start_serving(
    settings: &Coord,
    platform: &Platform,
    mode: &CoordinatorMode,
    metrics: &Metrics,
    deferred: &DeferredRouter,
) -> Result<Coordinator> {
    let group = mode.group().await?;
    let common = &settings.common;
    let connect = Arc::new(HttpNodes(
        platform.http_to_nodes(common.cluster_secret.as_ref()),
    ));
    let url_key = settings
        .url_secret
        .as_ref()
        .map(|secret| first_key(secret, &*platform.clock));
    let sealer = sealer(
        platform,
        &settings.data_dir,
        common.cluster_secret.as_ref(),
        common.old_secret.as_ref(),
    )?;
    let loops = coord::Settings {
        url_key,
        sealer,
        backup_key: common.cluster_secret.as_ref().map(BackupKey::derive),
        ..settings.coord.clone()
    };

    let coordinator = start_coordinator(platform, group, connect, loops).await?;
    measure::all_of_coordinator(
        metrics,
        &coordinator,
        &settings.coord,
        platform.clock.clone(),
    );
    let front = PathRouter::coordinator(
        coordinator.clone(),
        admin_auth(common),
        common.cluster_secret.clone(),
        platform,
    );
    deferred.set(front.router());
    Ok(coordinator)
}
