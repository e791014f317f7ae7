//! `kvfs server`.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use admin_api::endpoints::{ACCESS_KEYS, STATUS};
use admin_api::status::space::SpaceReport;
use anyhow::{Context, Result};
use bootstrap::settings::{Resolved, Sources};
use bootstrap::shutdown;
use domain::view::Health;
use server::data_dir::DataDir;
use server::{Exit, Handle, Peers};
use tokio_util::task::AbortOnDropHandle;

use super::{first_mounts, lost_drive, owner, restore, serve};
use crate::runtime;
use crate::settings::start_check::Content;
use crate::settings::tls::Tls;
use crate::settings::{self, Read, Settings};

/// Interval at which a starting server polls the usable space for its banner, and the number of
/// polls.
const ASK_EVERY: Duration = Duration::from_millis(500);
const ATTEMPTS: usize = 20;

/// Reads the settings with their secrets, and then gives up root. Call it before any thread starts,
/// because that thread would stay root.
pub fn prepare(sources: Sources, settings_file: Option<&Path>) -> Read {
    let read = settings::server::read(sources)?;
    first_mounts::check(&read.0)?;
    prepare_process(read, settings_file)
}

/// Does the part of [`prepare`] that follows the reading of the settings.
pub(super) fn prepare_process(
    (mut settings, resolved): (Settings, Vec<Resolved>),
    settings_file: Option<&Path>,
) -> Read {
    if let Some(path) = settings_file {
        settings.inputs.add("--config", path, Content::Settings);
    }
    restore::ensure_not_missed(&settings)?;
    if settings.drops_root {
        owner::drop_root(&mut settings)?;
    }
    owner::check_access(&settings)?;

    let config = &mut settings.config;
    config.warnings.extend(owner::check_modes(&config.data_dir));
    Ok((settings, resolved))
}

/// Runs with the result of [`prepare`] until a signal, or until the metadata fails.
pub fn run(prepared: Read) -> Result<ExitCode> {
    let (mut settings, resolved) = prepared?;
    settings.config.secrets.start_check = Some(Arc::new(settings.inputs.clone()));
    settings.announce();
    if !settings.is_minio {
        warn_about_folders(&settings);
    }
    serve::log_quietly(&resolved);

    if let Peers::Gossip(cluster) = &mut settings.config.peers {
        cluster.refills_drives = settings.is_minio;
    }
    lost_drive::retire_former(&settings);
    lost_drive::recover(&settings);

    let stop = shutdown::on_signals()?;
    if let Some(cluster) = &settings.listed_cluster {
        let forming = async {
            let _notices = AbortOnDropHandle::new(tokio::spawn(crate::systemd::extend_start()));
            let platform = Tls::open(&settings.tls)?.platform();
            let run = minio::forming::run(cluster, &mut settings.config, &platform);
            stop.run_until_cancelled(run).await.transpose()
        };
        if tokio::task::block_in_place(|| runtime::block_on(forming))?.is_none() {
            return Ok(ExitCode::SUCCESS);
        }
    }
    loop {
        // A recovery ends with a restart inside this process. The settings are reused, because
        // after dropping root the process may no longer be able to read its secrets. Each start has
        // its own runtime, so that no task of the previous start keeps a disk open.
        let once = serve::run(&settings, &stop, async |handle| {
            say_ready(&settings, handle).await
        });
        match tokio::task::block_in_place(|| runtime::serve(once))? {
            Exit::Restart => {}
            exit => return Ok(exit.code().into()),
        }
    }
}

async fn say_ready(settings: &Settings, handle: &Handle) -> Result<()> {
    let begun = Instant::now();
    let ready = handle.until_ready().await;
    let address = handle.until_listening().await;
    serve::write_ready_file(settings, address)?;

    let gateway = settings
        .config
        .gateway
        .as_ref()
        .context("a server has a gateway")?;
    let scheme = if gateway.s3_service.is_tls {
        "https"
    } else {
        "http"
    };
    let url = format!("{scheme}://{address}");
    if settings.only_logs {
        tracing::info!("{}", minio::launch::ready_line(&url));
        if let Some(space) = settled_space(handle).await {
            tracing::info!(
                usable_bytes = space.usable_bytes,
                redundancy = %space.redundancy,
                disks_may_fail = space.disks_may_fail,
                "measured the usable capacity of the store"
            );
        }
        return Ok(());
    }
    // Show the root key's id only if the store has that key. Under the name `minio`, the id may be
    // a default that this store has never had.
    let mut root_key = gateway.root_key.as_ref();
    if settings.is_minio
        && let Some(admin) = handle.admin()
        && let Ok(keys) = admin.fetch(&ACCESS_KEYS).await
    {
        root_key = root_key.filter(|id| keys.iter().any(|key| key.id == **id && key.is_enabled));
    }

    let took = begun.elapsed().as_millis();
    println!(
        "kvfs is ready on {url} after {took} ms, as the server {}",
        ready.name
    );
    match root_key {
        Some(id) => println!("S3:       the access key is {id}"),
        None => println!("S3:       `kvfs keys env` prints an access key"),
    }
    match &gateway.public_url {
        Some(public) => println!("address:  {public}"),
        None if gateway.hosts.is_empty() => {}
        None => println!("address:  {}", gateway.urls(address).join("  ")),
    }
    if gateway.has_console {
        println!(
            "console:  {}/ui/",
            gateway.public_url.as_ref().unwrap_or(&url)
        );
    }
    if handle
        .objects()
        .is_some_and(|objects| objects.view().nodes.len() == 1)
    {
        println!("data:     unprotected: one disk. Add a disk or a server for more copies");
    }
    if let Some(advice) = ready.secret_advice {
        println!("secret:   {advice}");
    }
    if settings.is_minio {
        let line = format!("{}\n", minio::launch::ready_line(&url));
        std::io::Write::write_all(&mut bootstrap::log_queue::Stderr, line.as_bytes())?;
    }
    if let Some(space) = settled_space(handle).await {
        // Ignore a write error, because a script may have closed the pipe after the first lines.
        cli::output::space(&mut std::io::stdout(), "space:", &space).ok();
    }
    Ok(())
}

/// Returns the usable space once all disks are up, and the set of disks is the same in two polls in
/// a row. Returns `None` if that takes too long.
async fn settled_space(handle: &Handle) -> Option<SpaceReport> {
    let admin = handle.admin()?;
    let mut last_epoch = None;
    for _ in 0..ATTEMPTS {
        if let Ok(status) = admin.fetch(&STATUS).await
            && last_epoch.replace(status.epoch) == Some(status.epoch)
            && status.nodes.iter().all(|node| node.health == Health::Up)
            && status.space.is_some()
        {
            return status.space;
        }
        tokio::time::sleep(ASK_EVERY).await;
    }
    None
}

/// Warns a new store about directories on its disks that MinIO would have treated as buckets.
fn warn_about_folders(settings: &Settings) {
    let config = &settings.config;
    let Peers::Gossip(cluster) = &config.peers else {
        return;
    };
    if DataDir::real(&config.data_dir).server_file().exists() {
        return;
    }
    let disks: BTreeSet<_> = settings
        .responding_disks
        .iter()
        .chain([&config.data_dir])
        .collect();
    for folder in disks
        .into_iter()
        .flat_map(|disk| minio::folders::find(disk))
    {
        if folder.blocker.is_none() && cluster.buckets.iter().all(|bucket| bucket.0 != folder.name)
        {
            tracing::warn!(
                "the directory {} does not become a bucket; name it in KVFS_BUCKETS",
                folder.path.display()
            );
        }
    }
}
