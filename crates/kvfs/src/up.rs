//! `kvfs up`: a whole store in one process.
//!
//! Administration is served as soon as the metadata is loaded, so that `kvfs status` can explain a
//! start that waits. Objects are served when enough nodes are open and the gateway has a lease.
//! Then the store writes and reads a test object through its own listener, and reports that it is
//! ready.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::process::ExitCode;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use api::Metadata;
use api::poison::EXIT_POISONED;
use bootstrap::client_file::ClientFile;
use bootstrap::client_file::secret_text;
use bootstrap::metrics::Metrics;
use bootstrap::server::Server;
use bootstrap::settings::Sources;
use bootstrap::{BackupKey, shutdown};
use bytes::Bytes;
use client::{Native, TcpConnector};
use coord::Coordinator;
use coord::http::health_router;
use domain::urlkey::UrlKey;
use edge::{Auth, UrlKeys};
use futures_util::future::{join_all, try_join_all};
use objects::Objects;
use tokio_util::sync::CancellationToken;

use crate::coordinator_mode::CoordinatorMode;
use crate::data_dir::{DataDir, Secrets};
use crate::gateway::{Gateway, Parts};
use crate::measure;
use crate::path_router::coordinator_admin;
use crate::s3_front;
use crate::s3_settings::S3;
use crate::settings::{self, Up};
use crate::wiring::{
    HttpNodes, LocalNodes, Platform, exit_code, first_key, gateway_options, open_group, sealer,
    start_coordinator, write_ready_file,
};

/// Time between two messages about a start that waits.
const SAY_EVERY: Duration = Duration::from_secs(5);

/// Runs until ctrl-c.
pub async fn run(sources: Sources) -> Result<ExitCode> {
    let begun = Instant::now();
    let (settings, resolved) = settings::up(sources)?;
    for setting in &resolved {
        let origin = &setting.origin;
        tracing::debug!(name = setting.name, value = setting.value, %origin, "setting");
    }
    let stop = shutdown::on_signals()?;
    let platform = Platform::real();
    let home = DataDir(settings.data_dir.clone());
    if home.ports_file().exists() {
        bail!(
            "{} was made by `kvfs up --processes`; start it so, or choose another --data-dir",
            home.0.display()
        );
    }

    let secrets = home.prepare(&*platform.entropy)?;
    // Listening before anything is opened reports a used port at once.
    let server = Server::bind(&settings.addr).await?;
    let store = tokio::select! {
        store = Store::open(&platform, &home, &secrets, &settings) => store?,
        () = stop.cancelled() => bail!("stopped before the store was ready"),
    };

    let outcome = store
        .serve(&platform, &home, &secrets, &settings, server, stop, begun)
        .await;
    store.close().await;
    // A disk may have failed during the last requests, or while the metadata was saved.
    match outcome {
        Ok(_) if store.is_poisoned() => Ok(ExitCode::from(EXIT_POISONED)),
        outcome => outcome,
    }
}

/// The parts of a running store.
struct Store {
    nodes: BTreeMap<String, dn::Node>,
    coordinator: Coordinator,
    objects: Objects,
    keys: UrlKeys,
}

impl Store {
    async fn open(
        platform: &Platform,
        home: &DataDir,
        secrets: &Secrets,
        settings: &Up,
    ) -> Result<Self> {
        let count = settings.nodes.max(home.nodes());
        if count > settings.nodes {
            tracing::info!(
                count,
                "this directory has more data nodes than were asked for; all of them run"
            );
        }

        let names: Vec<_> = (1..=count).map(settings::node_name).collect();
        let options = dn::Options {
            reserve_bytes: settings.reserve_bytes,
            // In one process, the nodes share the gateway's memory, and the gateway's budget limits
            // it.
            write_budget_bytes: settings.objects.budget_bytes as u64,
            segments: settings.segments,
            ..dn::Options::default()
        };

        let open = names.iter().cloned().zip(std::iter::repeat(options)).map(
            |(name, options)| async move {
                let (disk, clock, entropy) = (
                    platform.disk.clone(),
                    platform.clock.clone(),
                    platform.entropy.clone(),
                );
                let node = dn::Node::open(disk, clock, entropy, home.node(&name), options).await;
                let node = node.with_context(|| format!("opening data node {name}"))?;
                Ok::<_, anyhow::Error>((name, node))
            },
        );
        let meta = home.meta();
        let (nodes, group) = tokio::try_join!(
            try_join_all(open),
            open_group(platform, &meta, &settings.log)
        )?;
        let nodes: BTreeMap<_, _> = nodes.into_iter().collect();
        for (name, node) in &nodes {
            warn_if_poisoned(name.clone(), node);
        }
        let others = HttpNodes(platform.http_to_nodes(Some(&secrets.cluster)));
        let connect = Arc::new(LocalNodes {
            nodes: nodes.clone(),
            others,
        });

        let loops = coord::Settings {
            nodes: names,
            url_key: Some(first_key(&secrets.url_key, &*platform.clock)),
            sealer: sealer(
                platform,
                &home.meta(),
                Some(&secrets.cluster),
                settings.old_secret.as_ref(),
            )?,
            backup_key: Some(BackupKey::derive(&secrets.cluster)),
            ..settings.coord.clone()
        };

        let coordinator = start_coordinator(platform, group, connect.clone(), loops).await?;
        let meta = Arc::new(coordinator.clone());
        let objects = Objects::start(meta.clone(), connect, settings.objects.clone());
        let keys = UrlKeys::follow(meta, objects.views());
        Ok(Self {
            nodes,
            coordinator,
            objects,
            keys,
        })
    }

    #[expect(
        clippy::too_many_arguments,
        reason = "the parts of one process, wired once"
    )]
    async fn serve(
        &self,
        platform: &Platform,
        home: &DataDir,
        secrets: &Secrets,
        settings: &Up,
        server: Server,
        stop: CancellationToken,
        begun: Instant,
    ) -> Result<ExitCode> {
        let address = server.address();
        let metrics = Metrics::new();
        let nodes: Vec<_> = self.nodes.values().cloned().collect();
        measure::nodes(&metrics, move || nodes.clone());
        measure::all_of_coordinator(
            &metrics,
            &self.coordinator,
            &settings.coord,
            platform.clock.clone(),
        );
        let meta = Arc::new(self.coordinator.clone());
        let parts = Parts {
            platform,
            objects: &self.objects,
            meta: meta.clone(),
            auth: Auth::UrlKey(self.keys.clone()),
            settings: &settings.s3,
            writes_go_to: None,
            is_secret_with_data: true,
            metrics: &metrics,
        };
        let gateway = Gateway::new(parts, "the store starts");
        let token =
            coord::http::AdminAuth::Token(String::from_utf8_lossy(secrets.admin.expose()).into());
        let health =
            health_router(CoordinatorMode::Alone(self.coordinator.group().clone()).health());
        let router = gateway.router(Some(&secrets.admin), &settings.metrics, |front| {
            front
                .with_admin(coordinator_admin(self.coordinator.clone(), token))
                .with("/v1/coord/healthz", health)
                .with_coordinator(meta, Some(secrets.cluster.clone()), platform)
        });
        let failed = self.coordinator.group().failed();
        let serving = tokio::spawn(server.run(
            router,
            gateway_options(&self.objects, &settings.s3),
            stop.clone(),
        ));

        let started = async {
            self.until_keyed(home).await;
            // The disk may be too slow at the moment.
            let client = loop {
                match self.client_file(address, home, secrets, settings).await {
                    Ok(client) => break client,
                    Err(error) => {
                        let error = format!("{error:#}");
                        tracing::error!(error, "the store's keys are not available, will retry");
                        tokio::time::sleep(SAY_EVERY).await;
                    }
                }
            };
            if let Some(reason) = self.coordinator.refusal() {
                bail!(reason);
            }
            client.write(&home.client_file())?;

            self.until_ready().await;
            gateway.serve();
            if let Some(reason) = self.coordinator.outdated() {
                println!("kvfs only serves reads and administration on http://{address}: {reason}");
                return Ok(());
            }
            // Reads and administration continue if this fails, for example while most nodes are
            // down.
            while let Err(error) = self_test(platform, &client).await {
                tracing::error!(
                    %error,
                    "self-test failed: could not write and read back a test object, will retry"
                );
                tokio::time::sleep(SAY_EVERY).await;
            }
            write_ready_file(settings.ready_file.as_deref(), &format!("{address}\n"))?;
            say_ready(&client, settings, self.nodes.len(), begun);
            Ok::<_, anyhow::Error>(())
        };

        let outcome = tokio::select! {
            () = stop.cancelled() => Ok(ExitCode::SUCCESS),
            Err(error) = started => Err(error),
            reason = failed => {
                tracing::error!(reason, "the metadata failed; stopping");
                Ok(exit_code(self.coordinator.group().is_poisoned()))
            }
        };

        stop.cancel();
        serving.await.ok();
        outcome
    }

    /// Waits until a URL key can be decrypted, and reports the reason.
    async fn until_keyed(&self, home: &DataDir) {
        let mut ready = std::pin::pin!(self.keys.until_ready());
        while tokio::time::timeout(SAY_EVERY, &mut ready).await.is_err() {
            let secrets = home.0.join("secrets");
            tracing::error!(
                secrets = %secrets.display(),
                "no URL key can be opened with these secrets: stop kvfs and put the old ones back"
            );
        }
    }

    /// Waits until the store accepts writes, and reports the reason.
    async fn until_ready(&self) {
        let mut ready = std::pin::pin!(self.objects.until_ready(true));
        while tokio::time::timeout(SAY_EVERY, &mut ready).await.is_err() {
            let reason = self
                .objects
                .not_ready()
                .unwrap_or_else(|| "data nodes are being formatted".into());
            tracing::warn!(
                reason,
                "the store is not ready yet; `kvfs status` shows its data nodes"
            );
        }
    }

    /// Returns what `kvfs` commands need to use this store. Registers the first access key.
    async fn client_file(
        &self,
        address: SocketAddr,
        home: &DataDir,
        secrets: &Secrets,
        settings: &Up,
    ) -> Result<ClientFile> {
        let key = self.primary_key().await?;
        let access_secret =
            s3_front::add_first_key(&self.coordinator, home, &secrets.access).await?;
        Ok(ClientFile {
            endpoint: address.to_string(),
            admin: None,
            secret: secret_text(&key.secret),
            kid: key.kid,
            admin_token: Some(String::from_utf8_lossy(secrets.admin.expose()).into()),
            access_secret,
            region: settings.s3.front.region.clone(),
        })
    }

    /// Returns the primary URL key.
    async fn primary_key(&self) -> Result<UrlKey> {
        let keys = self
            .coordinator
            .url_keys()
            .await
            .context("reading the URL keys")?;
        keys.into_iter()
            .find(|key| key.primary)
            .context("the registry has no primary URL key that can be opened")
    }

    fn is_poisoned(&self) -> bool {
        self.coordinator.group().is_poisoned()
            || self.nodes.values().any(|node| node.pulse().1.is_some())
    }

    async fn close(&self) {
        self.objects.close().await;
        if let Err(error) = self.coordinator.group().shutdown().await {
            tracing::warn!(%error, "failed to save the metadata during shutdown");
        }
        join_all(self.nodes.values().map(dn::Node::close)).await;
    }
}

fn warn_if_poisoned(name: String, node: &dn::Node) {
    let poisoned = node.poisoned();
    tokio::spawn(async move {
        let reason = poisoned.await;
        tracing::error!(
            node = name,
            reason,
            "a sync failed: this node serves verified reads only from now on"
        );
    });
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
            "{} bytes were put, and {} others came back",
            bytes.len(),
            found.len()
        );
    }

    native.delete(bucket, &key).await?;
    // A user may have objects in a bucket of that name.
    native.delete_bucket(bucket).await.ok();
    Ok(())
}

fn say_ready(client: &ClientFile, settings: &Up, nodes: usize, begun: Instant) {
    let copies = settings.objects.copies;
    println!(
        "kvfs is ready on http://{} after {} ms: {nodes} data nodes, {copies} copies of each \
        chunk, data in {}",
        client.endpoint,
        begun.elapsed().as_millis(),
        settings.data_dir.display()
    );
    say_next(&client.endpoint, &settings.s3);
}

/// Prints what to try next.
pub fn say_next(address: &str, settings: &S3) {
    println!(
        "next:  kvfs put README.md demo/README.md    (in this directory, from another terminal)\n\
         S3:    eval \"$(kvfs keys env)\"              (then `aws s3 mb s3://photos`, for example)"
    );
    if settings.has_console {
        println!(
            "web:   kvfs ui                              (prints a link to http://{address}/ui/)"
        );
    }
}
