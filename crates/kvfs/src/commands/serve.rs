//! Runs a process of any role on this machine, until a signal or a failure.

use std::path::Path;
use std::process::ExitCode;

use anyhow::{Context, Result};
use bootstrap::settings::Resolved;
use bootstrap::watchdog::Watchdog;
use bootstrap::{RealDisk, shutdown};
use server::{Exit, Handle};
use tokio_util::sync::CancellationToken;
use tokio_util::task::AbortOnDropHandle;

use crate::settings::tls::Tls;
use crate::settings::{Read, Settings};
use crate::systemd;

/// Runs `dn`, `coord` or `edge`.
pub async fn role(read: Read) -> Result<ExitCode> {
    let (settings, resolved) = read?;
    for Resolved {
        name,
        value,
        origin,
        ..
    } in &resolved
    {
        tracing::info!(name, value, %origin, "setting");
    }
    settings.announce();

    let exit = run(&settings, &shutdown::on_signals()?, async |handle| {
        handle.until_ready().await;
        write_ready_file(&settings, handle.until_listening().await)
    })
    .await?;
    Ok(exit.code().into())
}

/// Runs the process until `stop`, and runs `watch` meanwhile. An error of `watch` stops the
/// process.
pub async fn run(
    settings: &Settings,
    stop: &CancellationToken,
    watch: impl AsyncFnOnce(&Handle) -> Result<()>,
) -> Result<Exit> {
    let platform = Tls::open(&settings.tls)?.platform();
    let (config, extension) = (settings.config.clone(), settings.extension.clone());
    let (handle, mut running) = server::start_with(config, platform, Some(extension));

    // Check `stop` too, because a start that is waiting for its data directory does not pass the
    // signal on to the handle.
    let is_stopping = {
        let stop = stop.clone();
        let handle = handle.clone();
        move || stop.is_cancelled() || handle.is_stopping()
    };
    let _watchdog = Watchdog::start(Box::new(is_stopping)).context("starting the watchdog")?;
    let _notices = AbortOnDropHandle::new(tokio::spawn(systemd::report_start(handle.clone())));

    let watched = tokio::select! {
        exit = &mut running => return exit,
        () = stop.cancelled() => Ok(()),
        Err(error) = watch(&handle) => Err(error),
    };
    handle.stop();
    let exit = running.await;
    watched.and(exit)
}

/// Logs the settings at the level `debug`, so that they do not clutter the terminal.
pub fn log_quietly(resolved: &[Resolved]) {
    for Resolved {
        name,
        value,
        origin,
        ..
    } in resolved
    {
        tracing::debug!(name, value, %origin, "setting");
    }
}

/// Atomically writes the address to the file of `--ready-file`, which tells a supervisor that the
/// process is ready.
pub fn write_ready_file(settings: &Settings, address: &str) -> Result<()> {
    let write = |path: &Path| {
        platform::disk::replace(&RealDisk, path, format!("{address}\n").as_bytes())
            .with_context(|| format!("writing {}", path.display()))
    };
    settings.ready_file.as_deref().map_or(Ok(()), write)
}
