//! The data nodes of a server. A disk that is missing or hangs takes only its own node down.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use api::ChunkStore;
use api::chunk_store::NodeIdentity;
use axum::Router;
use bootstrap::Secret;
use client::HttpChunkStore;
use datapath::Connect;
use domain::view::NodeView;
use parking_lot::Mutex;
use servers::names;

use super::layout::Layout;
use crate::data_dir::DataDir;
use crate::deferred_router::DeferredRouter;
use crate::wiring::{HttpNodes, Platform};

/// Time between two attempts to open a disk.
const RETRY: Duration = Duration::from_secs(5);

/// The disks of this server, and connections to all others.
pub struct Disks {
    /// By address.
    own: BTreeMap<String, Slot>,
    others: HttpNodes,
    platform: Platform,
    secret: Secret,
    options: dn::Options,
}

struct Slot {
    directory: PathBuf,
    mount_point: PathBuf,
    node: OnceLock<dn::Node>,
    is_opening: AtomicBool,
    router: DeferredRouter,
    /// Why it is not open.
    problem: Arc<Mutex<String>>,
}

impl Disks {
    /// Returns the disks that this start uses. None is open yet.
    pub fn new(
        platform: &Platform,
        (home, layout): (&DataDir, &Layout),
        secret: &Secret,
        options: &dn::Options,
    ) -> Self {
        let used = layout.used();
        let own: BTreeMap<_, _> = used
            .map(|disk| {
                let problem = Arc::new(Mutex::new("its disk is being opened".to_string()));
                let why = problem.clone();
                let slot = Slot {
                    directory: disk.directory(home),
                    mount_point: disk.path.clone().unwrap_or(home.0.clone()),
                    node: OnceLock::new(),
                    is_opening: AtomicBool::new(false),
                    router: DeferredRouter::new(move || why.lock().clone()),
                    problem,
                };
                (names::of_disk(&layout.name, disk.slot), slot)
            })
            .collect();
        Self {
            options: options.clone(),
            own,
            others: HttpNodes(platform.http_to_nodes(Some(secret))),
            platform: platform.clone(),
            secret: secret.clone(),
        }
    }

    /// Opens the disk with this address. Tries until that succeeds. Further calls do nothing.
    pub async fn open(self: Arc<Self>, address: String) {
        let Some(slot) = self.own.get(&address) else {
            return;
        };
        if slot.is_opening.swap(true, Ordering::Relaxed) {
            return;
        }
        let Platform {
            disk,
            clock,
            entropy,
            ..
        } = self.platform.clone();
        loop {
            let problem = if slot.mount_point.is_dir() {
                let (directory, options) = (slot.directory.clone(), self.options.clone());
                match dn::Node::open(
                    disk.clone(),
                    clock.clone(),
                    entropy.clone(),
                    directory,
                    options,
                )
                .await
                {
                    Ok(node) => {
                        let node = node.with_peers(Arc::new(HttpNodes(self.others.0.clone())));
                        slot.router.set(dn::http::router(
                            node.clone(),
                            Some(self.secret.clone()),
                            clock,
                        ));
                        slot.node.get_or_init(|| node);
                        return;
                    }
                    Err(error) => format!("{:#}", anyhow::Error::from(error)),
                }
            } else {
                format!("{} does not exist", slot.mount_point.display())
            };
            if std::mem::replace(&mut *slot.problem.lock(), problem.clone()) != problem {
                tracing::error!(address, problem, "a disk cannot be opened, will retry");
            }
            tokio::time::sleep(RETRY).await;
        }
    }

    /// Returns the routes of the disk with this address.
    pub fn router(&self, address: &str) -> Option<Router> {
        Some(self.own.get(address)?.router.router())
    }

    /// Returns the nodes that are open.
    pub fn nodes(&self) -> Vec<dn::Node> {
        self.own
            .values()
            .filter_map(|it| it.node.get().cloned())
            .collect()
    }

    /// Returns the stamp of the open disk with this address.
    pub fn stamp(&self, address: &str) -> Option<NodeIdentity> {
        self.own.get(address)?.node.get()?.identity()
    }

    /// Returns a disk of any server for reads, without the metadata.
    pub fn unregistered(&self, address: &str) -> Arc<dyn ChunkStore> {
        Arc::new(HttpChunkStore::new(
            self.others.0.clone(),
            address.to_string(),
        ))
    }

    fn local(&self, node: &NodeView) -> Option<dn::Node> {
        let own = self.own.get(&node.addr)?.node.get()?;
        Some(own.for_caller(Some(node.generation), node.directory()))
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
}
