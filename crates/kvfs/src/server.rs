//! `kvfs server`: a gateway, a coordinator and a node for each disk. All machines run the same.
//!
//! A start has these steps, and `/readyz` names the one that it waits in:
//!
//! 1. It compares its settings with its directory, its disks and its cluster, and writes nothing if
//!    they disagree ([`preflight`]).
//! 2. It listens, and greets the other servers until it knows whether to create or join a cluster.
//!    If the metadata are lost, it waits for a [`recovery`].
//! 3. It registers its new disks. Its coordinator starts when the leader has added it.
//! 4. It creates the root key and the buckets of the settings, and serves objects ([`serving`]).
//! 5. It catches up, until it does its [`part`].
//!
//! The crate `servers` explains how servers find each other.

mod admin;
mod buckets;
mod calls;
mod disks;
mod keys;
mod layout;
mod leader;
mod links;
mod marks;
mod membership;
mod next_metadata;
pub mod owner;
mod part;
mod places;
mod ports;
mod preflight;
mod recovery;
mod report;
mod running;
mod seed;
mod serving;
pub mod settings;
mod state;

use std::process::ExitCode;

use anyhow::Result;
use bootstrap::settings::{Resolved, Sources};
use bootstrap::shutdown;
use tokio_util::sync::CancellationToken;

use crate::settings::Read;
use crate::wiring::exit_code;
use running::{End, Running};
use settings::Settings;

/// Reads the settings with their secrets, and then gives up root. Call it before any thread starts,
/// because that thread would stay root.
pub fn prepare(sources: Sources) -> Read<Settings> {
    let (mut settings, resolved) = settings::read(sources)?;
    if settings.drops_root {
        owner::drop_root(&mut settings)?;
    }
    owner::check_access(&settings)?;
    settings
        .warnings
        .extend(owner::check_modes(&settings.data_dir));
    Ok((settings, resolved))
}

/// Runs with the result of [`prepare`] until a signal, or until the metadata fails.
pub async fn run((settings, resolved): (Settings, Vec<Resolved>)) -> Result<ExitCode> {
    announce(&settings);
    for setting in &resolved {
        let origin = &setting.origin;
        tracing::debug!(name = setting.name, value = setting.value, %origin, "setting");
    }
    let stop = shutdown::on_signals()?;
    loop {
        // A recovery ends with a new start in this process, which may no longer be able to read its
        // secrets. Each start has its own runtime, so that no task of the last one holds a disk.
        let once = || crate::runtime::block_on(run_once(settings.clone(), &stop));
        if let Some(code) = tokio::task::block_in_place(once)? {
            return Ok(code);
        }
    }
}

/// Starts and stops the server. Returns `None` if it must start again.
async fn run_once(settings: Settings, stop: &CancellationToken) -> Result<Option<ExitCode>> {
    let server = tokio::select! {
        () = stop.cancelled() => return Ok(Some(ExitCode::SUCCESS)),
        server = Running::listen(settings) => server?,
    };
    let end = tokio::select! {
        () = stop.cancelled() => Ok(End::Stopped),
        end = server.run() => end,
    };
    if let Ok(End::Failed(reason)) = &end {
        tracing::error!(reason, "the metadata failed; stopping");
    }
    if server.close(matches!(end, Ok(End::Stopped))).await {
        return Ok(Some(exit_code(true)));
    }
    Ok(match end? {
        End::Restart => None,
        End::Stopped => Some(ExitCode::SUCCESS),
        End::Failed(_) => Some(exit_code(false)),
    })
}

/// Logs the notices and the warnings.
pub fn announce(settings: &Settings) {
    for notice in &settings.notices {
        tracing::info!("{notice}");
    }
    for warning in &settings.warnings {
        tracing::warn!("{warning}");
    }
}
