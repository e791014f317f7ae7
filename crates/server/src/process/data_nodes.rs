//! The data nodes of a process. A disk that is missing or hangs takes only its own node down.
//!
//! A node can be closed, and another one opened at the same address. Requests from other processes
//! look up the current node each time. Callers in this process keep their handles until
//! [`ChunkStore::is_retired`] tells them to connect again.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::pin::pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use admin_api::endpoints::responses::DiskCondition;
use anyhow::{Context, Result};
use api::ChunkStore;
use api::chunk_store::{HUNG_DISK, NodeIdentity};
use api::frames::{Recipient, SERVER_PATH};
use api::pass::Progress;
use axum::Router;
use axum::extract::Request;
use axum::http::{StatusCode, header};
use axum::response::IntoResponse;
use axum::routing::get;
use bootstrap::{Secret, peer_layer};
use client::HttpChunkStore;
use datapath::Connect;
use dn::segments::Opening;
use domain::member::{DiskId, server_of};
use domain::view::NodeView;
use platform::Disk;
use platform::latency::IoCounters;
use platform::sync::Mutex;

use crate::config::Config;
use crate::data_dir::DataDir;
use crate::process::environment::Platform;
use crate::process::routing::deferred::DeferredRouter;

/// Interval between attempts to open a disk.
const RETRY: Duration = Duration::from_secs(5);

/// A disk whose opening makes no progress for this long counts as hanging. This is longer than
/// [`HUNG_DISK`], because one step of the opening can need several hundred seeks and syncs.
const HUNG_OPENING: Duration = Duration::from_secs(30);

/// Interval between checks of the progress of a disk that is being opened.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The disks of this process, and connections to all others.
pub struct Disks {
    /// The disks of this process, by address.
    own: BTreeMap<String, Slot>,
    others: Arc<dyn Connect>,
    /// `None` if the nodes have no addresses, at which they could fetch files from each other.
    peers: Option<Arc<Peers>>,
    platform: Platform,
    secret: Option<Secret>,
    options: dn::Options,
}

/// Connects a data node to the sources of its repairs, and calls those in this process directly.
struct Peers {
    /// The disks own the nodes, so a strong reference would keep both alive forever.
    disks: Weak<Disks>,
    others: Arc<dyn Connect>,
}

/// The address and the directory of a data node.
pub struct Location {
    pub address: String,
    pub directory: PathBuf,
}

struct Slot {
    location: Location,
    open: Mutex<Option<Open>>,
    is_opening: AtomicBool,
    opening: Opening,
    /// Responds while no node is open.
    placeholder: DeferredRouter,
    problem: Arc<Mutex<Option<OpenProblem>>>,
    /// The error that had poisoned the last formatted node when it was closed.
    last_poison: Mutex<Option<String>>,
}

/// An open data node.
struct Open {
    node: dn::Node,
    router: Router,
    files: Arc<dyn Disk>,
}

/// The reason why a disk is not open, other than that opening takes time.
#[derive(Clone, PartialEq, Eq)]
enum OpenProblem {
    /// The disk is closed in this condition, for this reason.
    Closed(DiskCondition, String),
    /// The current attempt makes no progress. It continues if the disk responds again.
    Hangs,
}

impl Slot {
    fn node(&self) -> Option<dn::Node> {
        Some(self.open.lock().as_ref()?.node.clone())
    }

    /// Waits for an attempt to open the disk, and reports the disk while the attempt is stuck.
    ///
    /// A frozen file system serves reads, so it passes the startup checks, and then blocks the
    /// first write. Without this report, commands that wait for the disk would wait forever.
    async fn watch<T>(&self, attempt: impl Future<Output = T>) -> T {
        let mut attempt = pin!(attempt);
        let mut last_done = 0;
        let mut stuck_for = Duration::ZERO;
        loop {
            if let Ok(outcome) = tokio::time::timeout(POLL_INTERVAL, &mut attempt).await {
                return outcome;
            }
            stuck_for += POLL_INTERVAL;
            let done = self.opening.lock().done;
            if done != last_done {
                last_done = done;
                stuck_for = Duration::ZERO;
                self.problem
                    .lock()
                    .take_if(|problem| *problem == OpenProblem::Hangs);
            } else if stuck_for >= HUNG_OPENING && self.report(OpenProblem::Hangs) {
                let address = &self.location.address;
                tracing::error!(
                    address,
                    "a disk hangs while it is being opened, so the server cannot use it yet; look \
                     for I/O errors in the kernel log"
                );
            }
        }
    }

    /// Records a problem, and returns whether it is a new one.
    fn report(&self, problem: OpenProblem) -> bool {
        self.problem.lock().replace(problem.clone()) != Some(problem)
    }
}

impl Disks {
    /// Returns the disks that this start uses. None is open yet.
    pub fn new(
        config: &Config,
        platform: &Platform,
        locations: Vec<Location>,
        secret: Option<&Secret>,
    ) -> Arc<Self> {
        let own = locations.into_iter().map(|location| {
            let problem = Arc::new(Mutex::new(None));
            let why = problem.clone();
            let opening = Opening::default();
            let (read, clock) = (opening.clone(), platform.clock.clone());
            let begun = clock.monotonic();
            let stuck = problem.clone();
            let progress = move || {
                // Report no progress for a hanging disk. Otherwise callers would keep waiting for
                // it.
                if *stuck.lock() == Some(OpenProblem::Hangs) {
                    return None;
                }
                let elapsed_ms = clock.monotonic().saturating_sub(begun).as_millis() as u64;
                let read = *read.lock();
                (read.total > 0).then_some(Progress { elapsed_ms, ..read })
            };
            let slot = Slot {
                opening,
                location,
                open: Mutex::default(),
                last_poison: Mutex::default(),
                is_opening: AtomicBool::new(false),
                placeholder: DeferredRouter::new(move || match &*why.lock() {
                    Some(OpenProblem::Closed(_, reason)) => reason.clone(),
                    Some(OpenProblem::Hangs) => "its disk hangs".into(),
                    None => "its disk is being opened".into(),
                })
                .with_progress(progress),
                problem,
            };
            (slot.location.address.clone(), slot)
        });
        let others = platform.nodes(secret);
        Arc::new_cyclic(|disks| Self {
            own: own.collect(),
            peers: (!config.is_self_contained()).then(|| {
                Arc::new(Peers {
                    disks: disks.clone(),
                    others: others.clone(),
                })
            }),
            others,
            platform: platform.clone(),
            secret: secret.cloned(),
            options: config.nodes.clone(),
        })
    }

    /// Opens the disk with this address for the life of the process, and returns its routes.
    pub async fn open(&self, address: &str) -> Result<Router> {
        let slot = &self.own[address];
        let files = (self.platform.disk_at)(&slot.location.directory);
        self.open_node(slot, files).await
    }

    /// Opens a node at this address, which reaches its directory through `files`.
    pub async fn open_on(&self, address: &str, files: Arc<dyn Disk>) -> Result<()> {
        let slot = &self.own[address];
        slot.watch(self.open_node(slot, files)).await.map(drop)
    }

    async fn open_node(&self, slot: &Slot, files: Arc<dyn Disk>) -> Result<Router> {
        let directory = &slot.location.directory;
        let Platform { clock, entropy, .. } = self.platform.clone();
        let opened = dn::Node::open(
            files.clone(),
            clock.clone(),
            entropy,
            directory.clone(),
            dn::Options {
                opening: slot.opening.clone(),
                open_segments: self.options.open_segments / self.own.len(),
                ..self.options.clone()
            },
        );
        let mut node = opened
            .await
            .with_context(|| format!("opening {}", directory.display()))?;
        if let Some(peers) = &self.peers {
            node = node.with_peers(peers.clone());
        }

        let router = dn::http::router(node.clone(), self.secret.clone(), clock);
        let before = slot.open.lock().replace(Open {
            node,
            router: router.clone(),
            files,
        });
        assert!(before.is_none(), "two data nodes have one address");
        Ok(router)
    }

    /// Ends the node at this address, if one is open, and reports the disk in this condition. The
    /// caller must revoke the node's files.
    pub fn close(&self, address: &str, condition: DiskCondition, reason: &str) {
        let slot = &self.own[address];
        slot.report(OpenProblem::Closed(condition, reason.into()));
        *slot.opening.lock() = Progress::default();
        let Some(open) = slot.open.lock().take() else {
            return;
        };
        open.node.retire();
        if open.node.identity().is_some() {
            let poison = open.node.pulse().1;
            *slot.last_poison.lock() = poison;
        }
    }

    /// Reports the disk at this address as hanging, until it is opened or closed.
    pub fn report_hanging(&self, address: &str) {
        self.own[address].report(OpenProblem::Hangs);
    }

    /// Reports the disk at this address as being opened.
    pub fn forget_problem(&self, address: &str) {
        *self.own[address].problem.lock() = None;
    }

    /// Tries to open a disk until that succeeds. Further calls do nothing.
    pub async fn open_with_retries(&self, address: &str) {
        let slot = &self.own[address];
        if slot.is_opening.swap(true, Ordering::Relaxed) {
            return;
        }

        while let Err(error) = slot.watch(self.open(address)).await {
            *slot.opening.lock() = Progress::default();
            let problem = format!("{error:#}");
            if slot.report(OpenProblem::Closed(DiskCondition::Dead, problem.clone())) {
                tracing::error!(address, problem, "a disk cannot be opened, will retry");
            }
            tokio::time::sleep(RETRY).await;
        }
    }

    /// Returns the routes of the disk with this address.
    pub fn router(&self, address: &str) -> Option<Router> {
        let slot = self.own.get(address)?;
        let open = slot.open.lock().as_ref().map(|open| open.router.clone());
        Some(open.unwrap_or_else(|| slot.placeholder.router()))
    }

    /// Returns the directory of the open node with this address. Unlike its path, it never leads to
    /// another disk.
    pub fn directory(&self, address: &str) -> Option<DataDir> {
        let slot = self.own.get(address)?;
        Some(DataDir {
            disk: slot.open.lock().as_ref()?.files.clone(),
            path: slot.location.directory.clone(),
        })
    }

    /// Returns the route that opens a connection which all disks of this server share. Each caller
    /// sends the generation of its metadata, a number that grows with each recovery. The disks
    /// serve the caller only if `admits` accepts that number.
    pub fn shared_router(
        self: Arc<Self>,
        admits: impl Fn(u64) -> bool + Clone + Send + Sync + 'static,
    ) -> Router {
        let secret = self.secret.clone();
        let clock = self.platform.clock.clone();
        let open = move |request: Request| async move {
            // Without TLS, only the `Host` header reveals that the caller meant to reach a
            // different server.
            let host = request.headers().get(header::HOST);
            let server = host.and_then(|host| server_of(host.to_str().ok()?));
            let own = self
                .own
                .keys()
                .filter(|address| server_of(address) == server);
            let addresses: BTreeMap<_, _> = own
                .filter_map(|address| Some((DiskId::from_address(address)?.slot, address.clone())))
                .collect();
            if addresses.is_empty() {
                return StatusCode::MISDIRECTED_REQUEST.into_response();
            }

            let nonce = self.platform.entropy.u128();
            let find = move |to: Recipient| {
                let node = self.own.get(addresses.get(&to.slot)?)?.node()?;
                admits(to.generation).then(|| node.for_caller(Some(to.generation), to.directory))
            };
            dn::frames::open_for_server(request, nonce, Box::new(find)).into_response()
        };
        peer_layer::guard(Router::new().route(SERVER_PATH, get(open)), secret, clock)
    }

    /// Returns the nodes that are open.
    pub fn nodes(&self) -> Vec<dn::Node> {
        self.own.values().filter_map(Slot::node).collect()
    }

    /// Returns the location of each open node, with the totals of its reads and writes.
    pub fn io_counters(&self) -> Vec<(&Location, IoCounters)> {
        let slots = self.own.values();
        slots
            .filter_map(|slot| Some((&slot.location, slot.node()?.io_counters())))
            .collect()
    }

    /// Returns the error of a failed sync on a disk that no other disk has replaced since.
    pub fn poison(&self) -> Option<String> {
        self.own.values().find_map(|slot| {
            match slot.node().filter(|node| node.identity().is_some()) {
                Some(node) => node.pulse().1,
                None => slot.last_poison.lock().clone(),
            }
        })
    }

    /// Returns the identity that is stored on the open disk with this address.
    pub fn disk_header(&self, address: &str) -> Option<NodeIdentity> {
        self.own.get(address)?.node()?.identity()
    }

    /// Returns what is wrong with the disk at this address. Does not wait for it.
    pub fn fault(&self, address: &str) -> Option<DiskCondition> {
        let slot = self.own.get(address)?;
        let Some(node) = slot.node() else {
            return slot.problem.lock().as_ref().map(|problem| match problem {
                OpenProblem::Closed(condition, _) => *condition,
                OpenProblem::Hangs => DiskCondition::Hanging,
            });
        };
        if node.disk_wait() >= HUNG_DISK {
            Some(DiskCondition::Hanging)
        } else if node.disk_failure().is_some() {
            Some(DiskCondition::Dead)
        } else {
            node.is_read_only().then_some(DiskCondition::ReadOnly)
        }
    }

    /// Returns the error behind [`Self::fault`], or an empty text.
    pub fn failure(&self, address: &str) -> String {
        let slot = &self.own[address];
        if let Some(node) = slot.node() {
            return node.disk_failure().or(node.pulse().1).unwrap_or_default();
        }
        match &*slot.problem.lock() {
            Some(OpenProblem::Closed(_, reason)) => reason.clone(),
            Some(OpenProblem::Hangs) | None => String::new(),
        }
    }

    /// Returns a client that reads from any server's disk by address, without needing the metadata.
    pub fn client_for_address(&self, address: &str) -> Arc<dyn ChunkStore> {
        Arc::new(HttpChunkStore::new(
            self.platform.http_to_nodes(self.secret.as_ref()),
            address.to_string(),
        ))
    }

    fn local(&self, node: &NodeView) -> Option<dn::Node> {
        let own = self.own.get(&node.addr)?.node()?;
        Some(own.for_caller(Some(node.generation), node.directory()))
    }
}

impl Peers {
    fn connections(&self) -> Arc<dyn Connect> {
        match self.disks.upgrade() {
            Some(disks) => disks,
            None => self.others.clone(),
        }
    }
}

impl Connect for Peers {
    fn connect(&self, node: &NodeView) -> Arc<dyn ChunkStore> {
        self.connections().connect(node)
    }

    fn connect_in_background(&self, node: &NodeView) -> Arc<dyn ChunkStore> {
        self.connections().connect_in_background(node)
    }
}

impl Connect for Disks {
    fn connect(&self, node: &NodeView) -> Arc<dyn ChunkStore> {
        match self.local(node) {
            Some(local) => Arc::new(local),
            None => self.others.connect(node),
        }
    }

    fn connect_in_background(&self, node: &NodeView) -> Arc<dyn ChunkStore> {
        match self.local(node) {
            Some(local) => Arc::new(local.in_background()),
            None => self.others.connect_in_background(node),
        }
    }

    fn connect_for_backups(&self, node: &NodeView) -> Arc<dyn ChunkStore> {
        match self.local(node) {
            Some(local) => Arc::new(local.for_backups()),
            None => self.others.connect_for_backups(node),
        }
    }
}
