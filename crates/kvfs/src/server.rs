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

use std::os::unix::process::CommandExt;
use std::process::{Command, ExitCode};

use anyhow::{Context, Result};
use bootstrap::settings::{Resolved, Sources};
use bootstrap::shutdown;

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
    // An upgrade can replace the file later, and then the system no longer knows its path.
    let program = std::env::current_exe();
    let server = tokio::select! {
        () = stop.cancelled() => return Ok(ExitCode::SUCCESS),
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
        return Ok(exit_code(true));
    }
    match end? {
        End::Restart if !stop.is_cancelled() => {
            // The process keeps its id, so that no supervisor is needed or disturbed.
            let program = program.context("finding this program; start the server again")?;
            let error = Command::new(program)
                .args(std::env::args_os().skip(1))
                .exec();
            Err(error).context("starting the server again")
        }
        End::Restart | End::Stopped => Ok(ExitCode::SUCCESS),
        End::Failed(_) => Ok(exit_code(false)),
    }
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
