//! `kvfs up`: a whole store in one process.
//!
//! The admin API is served as soon as the metadata is loaded, so that `kvfs status` can explain
//! what a start is waiting for. Objects are served when enough data nodes are open and the gateway
//! may commit changes. Then the store writes and reads a test object through its own listener, and
//! reports that it is ready.

use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use api::Metadata;
use bootstrap::client_file::{ClientFile, secret_text};
use bootstrap::settings::Sources;
use bootstrap::{SystemClock, SystemEntropy, shutdown};
use bytes::Bytes;
use client::{Http, HttpAdmin, Native, TcpConnector};
use coord::Coordinator;
use server::data_dir::{DataDir, GeneratedSecrets, add_first_key};
use server::{Config, Handle, Platform};

use super::config;
use crate::commands::serve;
use crate::settings::Settings;

/// Interval between the messages that say what the start is still waiting for.
const SAY_EVERY: Duration = Duration::from_secs(5);

/// Runs until ctrl-c.
pub async fn run(sources: Sources) -> Result<ExitCode> {
    let (mut settings, resolved) = config::up(sources)?;
    serve::log_quietly(&resolved);
    let stop = shutdown::on_signals()?;

    let data_dir = DataDir::real(&settings.config.data_dir);
    ensure!(
        !data_dir.ports_file().exists(),
        "{} was made by `kvfs up --processes`; start it that way, or choose another --data-dir",
        data_dir.path.display()
    );
    let secrets = data_dir.prepare(&SystemEntropy)?;
    settings.config.secrets.cluster = Some(secrets.cluster.clone());
    settings.config.secrets.admin_token = Some(secrets.admin.clone());
    settings.config.secrets.url_key = Some(secrets.url_key.clone());

    let up = Up {
        settings,
        data_dir,
        secrets,
    };
    let exit = serve::run(&up.settings, &stop, async |handle| up.watch(handle).await).await?;
    Ok(exit.code().into())
}

struct Up {
    settings: Settings,
    data_dir: DataDir,
    secrets: GeneratedSecrets,
}

impl Up {
    /// Writes the client file, from which `kvfs` commands get the address and credentials. Then
    /// tests the store, and reports that it is ready.
    async fn watch(&self, handle: &Handle) -> Result<()> {
        let begun = Instant::now();
        let address = handle.until_listening().await;
        let coordinator = handle
            .coordinator()
            .context("the store has no coordinator")?;
        let objects = handle.objects().context("the store has no gateway")?;

        let client = loop {
            if let Some(reason) = coordinator.refusal() {
                bail!(reason);
            }
            match self.client_file(&coordinator, address).await {
                Ok(client) => break client,
                // Reading the keys can time out on a slow disk, so retry.
                Err(error) => {
                    let error = format!("{error:#}");
                    tracing::error!(error, "the store's keys are not available, will retry");
                    tokio::time::sleep(SAY_EVERY).await;
                }
            }
        };
        client.write(&self.data_dir.client_file())?;

        while tokio::time::timeout(SAY_EVERY, handle.until_ready())
            .await
            .is_err()
        {
            let reason = objects
                .not_ready()
                .unwrap_or_else(|| "data nodes are being formatted".into());
            tracing::warn!(
                reason,
                "the store is not ready yet; `kvfs status` shows its data nodes"
            );
        }
        if let Some(reason) = coordinator.outdated() {
            println!("kvfs only serves reads and administration on http://{address}: {reason}");
            return Ok(());
        }

        // Keep retrying instead of exiting, for example while most nodes are down. Reads and
        // administration work meanwhile.
        while let Err(error) = self_test(&Platform::real(), &client).await {
            tracing::error!(
                %error,
                "self-test failed: could not write and read back a test object, will retry"
            );
            tokio::time::sleep(SAY_EVERY).await;
        }

        serve::write_ready_file(&self.settings, address)?;
        println!(
            "kvfs is ready on http://{address} after {} ms: {} data nodes, {} copies of each \
             chunk, data in {}",
            begun.elapsed().as_millis(),
            handle.nodes().len(),
            objects.settings().copies,
            self.data_dir.path.display()
        );
        say_next(address, &self.settings.config);
        Ok(())
    }

    /// Returns what `kvfs` commands need to use this store. Registers the first access key.
    async fn client_file(&self, coordinator: &Coordinator, address: &str) -> Result<ClientFile> {
        let keys = coordinator
            .url_keys()
            .await
            .context("reading the URL keys")?;
        let Some(key) = keys.into_iter().find(|key| key.primary) else {
            bail!(
                "no URL key can be decrypted with the current secrets: stop kvfs, and put the \
                 previous secrets back into {}",
                self.data_dir.secrets().display()
            );
        };

        let http = Http::new(Arc::new(TcpConnector), Arc::new(SystemClock::new()), None);
        let admin = HttpAdmin::new(http, vec![address.into()], self.secrets.admin.expose_text());
        Ok(ClientFile {
            endpoint: address.into(),
            admin: None,
            secret: secret_text(&key.secret),
            kid: key.kid,
            admin_token: Some(self.secrets.admin.expose_text()),
            access_secret: add_first_key(&admin, &self.data_dir, &self.secrets.access).await?,
            region: region(&self.settings.config),
        })
    }
}

/// Returns the region that clients must sign with.
pub fn region(config: &Config) -> Option<String> {
    config.gateway.as_ref()?.s3_service.region.clone()
}

/// Writes, reads and removes an object through the store's own listener.
pub async fn self_test(platform: &Platform, client: &ClientFile) -> Result<()> {
    let (clock, secret) = (platform.clock.clone(), client.secret_bytes()?);
    let native = Native::new(
        Arc::new(TcpConnector),
        clock,
        &client.endpoint,
        &client.kid,
        &secret,
    );
    let bucket = domain::names::SELF_CHECK_BUCKET;
    let key = format!("{:016x}", platform.entropy.u64()).into_bytes();
    let bytes = Bytes::from(key.clone());
    let body = futures_util::stream::iter([Ok::<_, std::io::Error>(bytes.clone())]);
    native
        .put(
            bucket,
            &key,
            Some(bytes.len() as u64),
            http::HeaderMap::new(),
            body,
        )
        .await?;
    let mut download = native.get(bucket, &key, http::HeaderMap::new()).await?;
    let mut found = Vec::new();
    while let Some(piece) = download.next().await? {
        found.extend_from_slice(&piece);
    }
    if found != bytes {
        bail!(
            "the test wrote {} bytes, but read back {} bytes that differ",
            bytes.len(),
            found.len()
        );
    }

    native.delete(bucket, &key).await?;
    // Ignore a failure. The bucket cannot be deleted if a user has stored objects in it.
    native.delete_bucket(bucket).await.ok();
    Ok(())
}

/// Prints what to try next.
pub fn say_next(address: &str, config: &Config) {
    println!(
        "next:  kvfs put README.md demo/README.md    (in this directory, from another terminal)\n\
         S3:    eval \"$(kvfs keys env)\"              (then `aws s3 mb s3://photos`, for example)"
    );
    if config
        .gateway
        .as_ref()
        .is_some_and(|gateway| gateway.has_console)
    {
        println!(
            "web:   kvfs ui                              (prints a link to http://{address}/ui/)"
        );
    }
}
