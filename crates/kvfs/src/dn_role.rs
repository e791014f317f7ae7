//! `kvfs dn`: a data node.

use std::process::ExitCode;

use anyhow::{Context, Result};
use api::poison::EXIT_POISONED;
use bootstrap::metrics::Metrics;
use bootstrap::server::{Server, ServerOptions};
use bootstrap::settings::Sources;
use bootstrap::{access_log, shutdown};

use crate::metrics_route;
use crate::tls::Tls;
use crate::wiring::{HttpNodes, Platform, write_ready_file};
use crate::{measure, settings};

/// Runs until a signal. Exits with 74 if a sync failed; then an operator must check the disk before
/// a restart.
pub async fn run(sources: Sources) -> Result<ExitCode> {
    let (settings, resolved) = settings::dn(sources)?;
    for setting in &resolved {
        let origin = &setting.origin;
        tracing::info!(name = setting.name, value = setting.value, %origin, "setting");
    }
    if settings.common.cluster_secret.is_none() {
        tracing::warn!(
            "no KVFS_CLUSTER_SECRET: every user of this machine can read, write and delete chunks"
        );
    }

    let stop = shutdown::on_signals()?;
    let tls = Tls::open(&settings.common.tls)?;
    let platform = Platform::linked(tls.links.clone());
    let server = Server::bind(&settings.addr).await?.with_tls(tls.server);
    let (disk, clock, entropy) = (
        platform.disk.clone(),
        platform.clock.clone(),
        platform.entropy.clone(),
    );
    let node = dn::Node::open(
        disk,
        clock,
        entropy,
        settings.data_dir.clone(),
        settings.options.clone(),
    )
    .await
    .with_context(|| format!("opening {}", settings.data_dir.display()))?;
    let peers = platform.http_to_nodes(settings.common.cluster_secret.as_ref());
    let node = node.with_peers(std::sync::Arc::new(HttpNodes(peers)));
    let router = dn::http::router(
        node.clone(),
        settings.common.cluster_secret.clone(),
        platform.clock.clone(),
    );
    let metrics = Metrics::new();
    let measured = node.clone();
    measure::nodes(&metrics, move || vec![measured.clone()]);
    let router = metrics_route::serve(
        &metrics,
        access_log::log(
            router,
            metrics.clone(),
            platform.clock.clone(),
            platform.entropy.clone(),
        ),
        &settings.common.metrics,
        None,
    );
    let address = server.address();
    tracing::info!(id = settings.id, %address, "data node serves");
    write_ready_file(settings.ready_file.as_deref(), &format!("{address}\n"))?;
    server.run(router, ServerOptions::default(), stop).await;
    node.close().await;

    match node.pulse().1 {
        None => Ok(ExitCode::SUCCESS),
        Some(reason) => {
            tracing::error!(reason, "a sync failed while this node ran");
            Ok(ExitCode::from(EXIT_POISONED))
        }
    }
}
