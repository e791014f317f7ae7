//! Everything that a process needs from its machine. The simulator replaces each of these parts.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::Arc;

use admin_api::endpoints::responses::DiskSwap;
use api::broker::Publisher;
use api::frames::Recipient;
use api::{ChunkStore, Metadata};
use async_trait::async_trait;
use bootstrap::file_systems::{self, RealFileSystems};
use bootstrap::server::Server;
use bootstrap::tls::ServerTls;
use bootstrap::{RealDisk, Secret, SystemClock, SystemEntropy, system};
use client::{Connector, Http, HttpChunkStore, ServerLink, TcpConnector, framed_metadata};
use consensus::Transport;
use coord::HttpTransport;
use datapath::Connect;
use domain::member::{DiskId, server_address};
use domain::view::NodeView;
use platform::disk::file_systems::FileSystems;
use platform::sync::Mutex;
use platform::{Clock, Disk, Entropy};

/// The machine of a process.
#[derive(Clone)]
#[expect(missing_docs)]
pub struct Platform {
    pub disk: Arc<dyn Disk>,
    /// Returns the `Disk` for jobs that use only the file system at a given path. The simulator
    /// needs this to let one disk of a machine hang.
    pub disk_at: Arc<DiskAt>,
    pub clock: Arc<dyn Clock>,
    pub entropy: Arc<dyn Entropy>,
    pub host_name: String,
    /// The mounts, and the access to a disk that may be unmounted.
    pub file_systems: Arc<dyn FileSystems>,
    /// How the process gets to see a disk that is mounted after its start.
    pub swap: DiskSwap,
    pub listeners: Arc<dyn Listen>,
    /// The certificate of the main listener.
    pub tls: Option<Arc<ServerTls>>,
    /// Connects to data nodes.
    pub to_nodes: Arc<dyn Connector>,
    /// Connects to coordinators, and to other servers.
    pub to_coords: Arc<dyn Connector>,
    /// Connects to the targets of replication rules. `None` stands for the real network.
    pub to_sites: Option<Arc<dyn Connector>>,
    /// Sends events to message brokers. `None` stands for the real clients and the real network.
    pub publisher: Option<Arc<dyn Publisher>>,
    /// In a simulation, replaces the HTTP clients that would use the connectors above.
    pub direct: Option<DirectCalls>,
}

type DiskAt = dyn Fn(&Path) -> Arc<dyn Disk> + Send + Sync;

/// Opens listeners.
#[async_trait]
pub trait Listen: Send + Sync {
    /// Listens on `host:port` or `:port`.
    async fn bind(&self, address: &str) -> io::Result<Server>;
}

/// Reaches other processes by function calls instead of byte streams, so that a simulation can
/// drop, repeat and display each call.
#[derive(Clone)]
#[expect(missing_docs)]
pub struct DirectCalls {
    pub nodes: Arc<dyn Connect>,
    pub metadata: Arc<dyn Metadata>,
    pub raft: Arc<dyn Transport>,
}

impl Platform {
    /// Returns this machine, without TLS.
    pub fn real() -> Self {
        Self {
            disk: Arc::new(RealDisk),
            disk_at: Arc::new(|_| Arc::new(RealDisk)),
            clock: Arc::new(SystemClock::new()),
            entropy: Arc::new(SystemEntropy),
            host_name: system::host_name(),
            file_systems: Arc::new(RealFileSystems),
            swap: file_systems::swap(),
            listeners: Arc::new(Tcp),
            tls: None,
            to_nodes: Arc::new(TcpConnector),
            to_coords: Arc::new(TcpConnector),
            to_sites: None,
            publisher: None,
            direct: None,
        }
    }

    /// Returns a client for the data nodes of other processes.
    pub(crate) fn nodes(&self, secret: Option<&Secret>) -> Arc<dyn Connect> {
        match &self.direct {
            Some(direct) => direct.nodes.clone(),
            None => Arc::new(HttpNodes {
                http: self.http_to_nodes(secret),
                servers: Mutex::default(),
            }),
        }
    }

    /// Returns a metadata client for the coordinators at `addresses`.
    pub(crate) fn metadata(
        &self,
        addresses: Vec<String>,
        secret: Option<&Secret>,
    ) -> Arc<dyn Metadata> {
        match &self.direct {
            Some(direct) => direct.metadata.clone(),
            None => Arc::new(framed_metadata(self.http_to_coords(secret), addresses)),
        }
    }

    /// Returns the transport between coordinators.
    pub(crate) fn raft(&self, secret: Option<&Secret>) -> Arc<dyn Transport> {
        match &self.direct {
            Some(direct) => direct.raft.clone(),
            None => Arc::new(HttpTransport::new(self.http_to_coords(secret))),
        }
    }

    /// Returns a client for data nodes that signs with the cluster secret.
    pub(crate) fn http_to_nodes(&self, secret: Option<&Secret>) -> Http {
        Http::new(
            self.to_nodes.clone(),
            self.clock.clone(),
            secret.map(Secret::share),
        )
    }

    /// Returns a client for coordinators that signs with the cluster secret.
    pub(crate) fn http_to_coords(&self, secret: Option<&Secret>) -> Http {
        Http::new(
            self.to_coords.clone(),
            self.clock.clone(),
            secret.map(Secret::share),
        )
    }
}

struct Tcp;

#[async_trait]
impl Listen for Tcp {
    async fn bind(&self, address: &str) -> io::Result<Server> {
        Server::bind(address).await
    }
}

/// Connects to the data nodes of other processes over the network.
struct HttpNodes {
    http: Http,
    /// The shared connections to other servers, by server name.
    servers: Mutex<BTreeMap<String, Arc<ServerLink>>>,
}

impl HttpNodes {
    fn store(&self, node: &NodeView) -> HttpChunkStore {
        let store = HttpChunkStore::new(self.http.clone(), node.addr.clone())
            .for_caller(node.generation, node.directory());
        let Some(DiskId { server, slot }) = node.disk_id() else {
            return store;
        };

        let recipient = Recipient {
            slot,
            generation: node.generation,
            directory: node.directory(),
        };
        let mut servers = self.servers.lock();
        let link = servers
            .entry(server)
            .or_insert_with_key(|server| ServerLink::new(&self.http, server_address(server)));
        store.in_server(link.clone(), recipient)
    }
}

impl Connect for HttpNodes {
    fn connect(&self, node: &NodeView) -> Arc<dyn ChunkStore> {
        Arc::new(self.store(node).with_frames())
    }

    fn connect_in_background(&self, node: &NodeView) -> Arc<dyn ChunkStore> {
        Arc::new(self.store(node).in_background())
    }

    fn connect_for_backups(&self, node: &NodeView) -> Arc<dyn ChunkStore> {
        Arc::new(self.store(node).for_backups())
    }
}
