//! Connections that carry bytes through the simulated network, for the production clients.
//!
//! HTTP, frames and bulk connections run over them as over TCP: bytes arrive in order, and also
//! after their sender has given up the request. They wait while the network is cut, a process is
//! paused, or a test holds them. A connection breaks when one of its processes ends.
//!
//! Limits: these connections have no random delays or losses, and are not recorded.

use std::io;
use std::sync::{Arc, Weak};

use api::ChunkStore;
use async_trait::async_trait;
use bootstrap::server::{ServerOptions, serve_stream};
use client::{Connector, Http, HttpChunkStore, Stream};
use datapath::Connect;
use domain::view::NodeView;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream, duplex, split};
use tokio_util::sync::CancellationToken;

use crate::directory::{Directory, PIPE_BYTES};
use crate::network::{Channel, Message, Network};
use crate::power::Process;
use crate::process_id::ProcessId;

/// Opens the connections of one process.
pub(crate) struct Streams {
    pub from: ProcessId,
    pub process: Arc<Process>,
    pub network: Arc<Network>,
    pub directory: Weak<Directory>,
}

#[async_trait]
impl Connector for Streams {
    async fn connect(&self, address: &str) -> io::Result<Box<dyn Stream>> {
        let refused = io::ErrorKind::ConnectionRefused;
        let directory = self.directory.upgrade().ok_or(refused)?;
        let to = directory.process_at(address).ok_or(refused)?;
        let listener = match (self.from, to) {
            (ProcessId::Coordinator(_), ProcessId::Coordinator(nth)) => directory
                .formation(nth)
                .map(|(formation, process)| (coord::http::raft_router(formation), process))
                .map(|(router, process)| (directory.guard(router), process)),
            _ => directory.listener(address),
        };
        let (router, server) = listener.ok_or(refused)?;
        if server.is_over() || self.process.is_over() {
            return Err(refused.into());
        }

        let (client_end, near) = duplex(PIPE_BYTES);
        let (far, server_end) = duplex(PIPE_BYTES);
        let options = ServerOptions::default();
        spawn_in(
            server,
            serve_stream(server_end, router, options, CancellationToken::new()),
        );
        let link = Link {
            network: self.network.clone(),
            from: self.from,
            to,
        };
        spawn_in(self.process.clone(), link.relay(near, far));
        Ok(Box::new(client_end))
    }
}

/// The production clients for data nodes.
pub(crate) struct RemoteNodes(pub Http);

impl Connect for RemoteNodes {
    fn connect(&self, node: &NodeView) -> Arc<dyn ChunkStore> {
        Arc::new(self.store(node).with_frames())
    }

    fn connect_in_background(&self, node: &NodeView) -> Arc<dyn ChunkStore> {
        Arc::new(self.store(node).in_background())
    }
}

impl RemoteNodes {
    fn store(&self, node: &NodeView) -> HttpChunkStore {
        HttpChunkStore::new(self.0.clone(), node.addr.clone())
            .for_caller(node.generation, node.directory())
    }
}

/// Runs a task that ends with its process.
fn spawn_in(process: Arc<Process>, task: impl Future<Output = ()> + Send + 'static) {
    tokio::spawn(async move {
        tokio::select! {
            biased;
            () = process.ended() => {}
            () = task => {}
        }
    });
}

/// The way from a client to a server.
struct Link {
    network: Arc<Network>,
    from: ProcessId,
    to: ProcessId,
}

impl Link {
    /// Carries bytes in both directions, until both have ended.
    async fn relay(self, mut client: DuplexStream, server: DuplexStream) {
        let mut first = Vec::with_capacity(PIPE_BYTES);
        if client.read_buf(&mut first).await.is_err() {
            return;
        }
        let request = Message {
            from: self.from,
            to: self.to,
            channel: channel_of(&first),
        };
        let response = Message {
            from: self.to,
            to: self.from,
            ..request
        };

        let (from_client, to_client) = split(client);
        let (from_server, to_server) = split(server);
        tokio::join!(
            self.forward(request, first.as_slice().chain(from_client), to_server),
            self.forward(response, from_server, to_client),
        );
    }

    async fn forward(
        &self,
        message: Message,
        mut reader: impl AsyncRead + Unpin,
        mut writer: impl AsyncWrite + Unpin,
    ) {
        let mut bytes = Vec::with_capacity(PIPE_BYTES);
        while let Ok(1..) = reader.read_buf(&mut bytes).await {
            self.network.flow(message).await;
            if writer.write_all(&bytes).await.is_err() {
                return;
            }
            bytes.clear();
        }
        // The receiver may have closed its end already.
        writer.shutdown().await.ok();
    }
}

/// Returns the protocol that the first request of a connection asks for.
fn channel_of(request: &[u8]) -> Channel {
    let request = String::from_utf8_lossy(request);
    let mut head = request.lines().take_while(|line| !line.is_empty());
    match head.find_map(|line| line.strip_prefix("upgrade: ")) {
        Some(api::frames::PROTOCOL) => Channel::Frames,
        Some(api::bulk::PROTOCOL) => Channel::Bulk,
        _ => Channel::Http,
    }
}
