//! Creates the real implementations of all interfaces, and connections to nodes.

use std::collections::BTreeMap;
use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;

use anyhow::{Context, Result};
use api::poison::{EXIT_POISONED, EXIT_TRY_AGAIN};
use api::{ChunkStore, Clock, Disk};
use bootstrap::client_file::FIRST_KID;
use bootstrap::paced::Slowest;
use bootstrap::server::ServerOptions;
use bootstrap::{RealDisk, Secret, SystemClock, SystemEntropy, secrets};
use client::{Connector, Http, HttpChunkStore};
use consensus::Group;
use coord::Coordinator;
use coord::seal::Sealer;
use datapath::Connect;
use domain::urlkey::UrlKey;
use domain::view::NodeView;
use objects::Objects;

use crate::s3_settings::S3;
use crate::settings::GroupLog;
use crate::tls::Links;

/// The real implementations of the interfaces.
#[derive(Clone)]
pub struct Platform {
    /// The file system.
    pub disk: Arc<dyn Disk>,
    /// The time.
    pub clock: Arc<dyn Clock>,
    /// Randomness.
    pub entropy: Arc<dyn api::Entropy>,
    /// Connects to data nodes.
    pub to_nodes: Arc<dyn Connector>,
    /// Connects to coordinators.
    pub to_coords: Arc<dyn Connector>,
}

impl Platform {
    /// Returns the implementations for this machine.
    pub fn real() -> Self {
        Self::linked(Links::default())
    }

    /// Returns the implementations for this machine, with these connections.
    pub fn linked(links: Links) -> Self {
        Self {
            disk: Arc::new(RealDisk),
            clock: Arc::new(SystemClock::new()),
            entropy: Arc::new(SystemEntropy),
            to_nodes: links.nodes.connector(),
            to_coords: links.coords.connector(),
        }
    }

    /// Returns a client for data nodes that signs with the cluster secret.
    pub fn http_to_nodes(&self, secret: Option<&Secret>) -> Http {
        Http::new(
            self.to_nodes.clone(),
            self.clock.clone(),
            secret.map(Secret::share),
        )
    }

    /// Returns a client for coordinators that signs with the cluster secret.
    pub fn http_to_coords(&self, secret: Option<&Secret>) -> Http {
        Http::new(
            self.to_coords.clone(),
            self.clock.clone(),
            secret.map(Secret::share),
        )
    }
}

/// Nodes in this process, by name. All others are reached over HTTP.
pub struct LocalNodes {
    /// The nodes in this process.
    pub nodes: BTreeMap<String, dn::Node>,
    /// Connections to the others.
    pub others: HttpNodes,
}

impl Connect for LocalNodes {
    fn connect(&self, node: &NodeView) -> Arc<dyn ChunkStore> {
        match self.nodes.get(&node.name) {
            Some(local) => Arc::new(local.for_caller(Some(node.generation), node.directory())),
            None => self.others.connect(node),
        }
    }

    fn connect_in_background(&self, node: &NodeView) -> Arc<dyn ChunkStore> {
        let local = self.nodes.get(&node.name);
        let caller = local.map(|it| it.for_caller(Some(node.generation), node.directory()));
        match caller {
            Some(local) => Arc::new(local.in_background()),
            None => self.others.connect_in_background(node),
        }
    }
}

/// Nodes behind HTTP, by address.
pub struct HttpNodes(pub Http);

impl HttpNodes {
    fn store(&self, node: &NodeView) -> HttpChunkStore {
        HttpChunkStore::new(self.0.clone(), node.addr.clone())
            .for_caller(node.generation, node.directory())
    }
}

impl Connect for HttpNodes {
    fn connect(&self, node: &NodeView) -> Arc<dyn ChunkStore> {
        Arc::new(self.store(node).with_frames())
    }

    fn connect_in_background(&self, node: &NodeView) -> Arc<dyn ChunkStore> {
        Arc::new(self.store(node).in_background())
    }
}

/// Returns the settings of the group in `dir`.
pub fn group_settings(dir: &Path, log: &GroupLog) -> consensus::Settings {
    consensus::Settings {
        audit_log: log.audit.clone(),
        log_keep: log.keep,
        table_cache_bytes: log.table_cache_bytes,
        ..consensus::Settings::new(dir)
    }
}

/// Opens the group of one in `dir`.
pub async fn open_group(platform: &Platform, dir: &Path, log: &GroupLog) -> Result<Group> {
    let settings = group_settings(dir, log);
    Group::open(settings, platform.disk.clone(), platform.clock.clone())
        .await
        .with_context(|| format!("opening the metadata in {}", dir.display()))
}

/// Returns the limits of a gateway's listener. Clients that hold memory of the body budget must be
/// faster while others wait for it.
pub fn gateway_options(objects: &Objects, settings: &S3) -> ServerOptions {
    let objects = objects.clone();
    public_options(Slowest::new(move || objects.slowest()), settings)
}

/// Returns the limits of a listener for other people's programs.
pub fn public_options(slowest: Slowest, settings: &S3) -> ServerOptions {
    ServerOptions {
        slowest,
        idle_timeout: settings.idle_timeout,
        proxies: settings.proxies.clone(),
        is_public: true,
        ..ServerOptions::default()
    }
}

/// Returns the exit code after a failure of the metadata: 74 if an operator must check the disk, 75
/// if a restart may help.
pub fn exit_code(poisoned: bool) -> ExitCode {
    ExitCode::from(if poisoned {
        EXIT_POISONED
    } else {
        EXIT_TRY_AGAIN
    })
}

/// Starts a coordinator with a group.
pub async fn start_coordinator(
    platform: &Platform,
    group: Group,
    connect: Arc<dyn Connect>,
    settings: coord::Settings,
) -> Result<Coordinator> {
    Coordinator::start(
        group,
        connect,
        platform.clock.clone(),
        platform.entropy.clone(),
        settings,
    )
    .await
    .context("starting the coordinator")
}

/// Returns the sealer that encrypts secrets in the metadata. It uses the cluster secret, or
/// `cluster.key` in `dir` if there is none.
///
/// If an earlier start without a cluster secret has created that file, it can still be used for
/// decryption, like the `old` secret.
pub fn sealer(
    platform: &Platform,
    dir: &Path,
    secret: Option<&Secret>,
    old: Option<&Secret>,
) -> Result<Sealer> {
    let path = dir.join("cluster.key");
    let file = match secret {
        None => Some(secrets::read_or_draw(&path, &*platform.entropy)),
        Some(_) => match secrets::read(&path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => None,
            found => Some(found),
        },
    };
    let file = file
        .transpose()
        .with_context(|| format!("the key in {}", path.display()))?;
    Ok(Sealer::new(
        secret
            .into_iter()
            .chain(&file)
            .chain(old)
            .map(Secret::expose),
    ))
}

/// Returns the first URL key for an empty registry.
pub fn first_key(secret: &Secret, clock: &dyn Clock) -> UrlKey {
    UrlKey {
        kid: FIRST_KID.into(),
        secret: secret.expose().to_vec(),
        primary: true,
        created_ms: clock.wall_ms(),
    }
}

/// Writes `text` to the ready file in one step.
pub fn write_ready_file(path: Option<&Path>, text: &str) -> Result<()> {
    let Some(path) = path else { return Ok(()) };
    api::disk::replace(&RealDisk, path, text.as_bytes())
        .with_context(|| format!("writing {}", path.display()))
}
