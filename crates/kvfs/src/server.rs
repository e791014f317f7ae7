//! `kvfs server`: a gateway, a coordinator and a node for each disk. All machines run the same.
//!
//! A start has these steps, and `/readyz` names the one that it waits in:
//!
//! 1. It listens, and greets the other servers until it knows whether to create or join a cluster.
//! 2. It registers its new disks. Its coordinator starts when the leader has added it.
//! 3. It creates the root key and the buckets of the settings, and serves objects.
//!
//! The crate `servers` explains how servers find each other.

mod disks;
mod keys;
mod layout;
mod leader;
mod membership;
mod owner;
mod ports;
mod running;
mod seed;
pub mod settings;

use std::process::ExitCode;

use anyhow::Result;
use bootstrap::settings::Sources;
use bootstrap::shutdown;

use crate::wiring::exit_code;
use running::Running;

/// Runs until a signal, or until the metadata fails.
pub async fn run(sources: Sources) -> Result<ExitCode> {
    let (settings, resolved) = settings::read(sources)?;
    if settings.drops_root {
        owner::drop_root(&settings)?;
    }
    for setting in &resolved {
        let origin = &setting.origin;
        tracing::debug!(name = setting.name, value = setting.value, %origin, "setting");
    }
    let stop = shutdown::on_signals()?;
    let server = Running::listen(settings).await?;
    let outcome = tokio::select! {
        () = stop.cancelled() => Ok(ExitCode::SUCCESS),
        failed = server.run() => failed.map(|reason| {
            tracing::error!(reason, "the metadata failed; stopping");
            exit_code(false)
        }),
    };
    if server.close().await {
        return Ok(exit_code(true));
    }
    outcome
}
