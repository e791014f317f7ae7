//! Connections that carry bytes through the simulated network, for the production clients.
//!
//! HTTP and the binary protocols of the data nodes run over them as over TCP: bytes arrive in
//! order, even after their sender has cancelled the request. They wait while the network is cut, a
//! process is paused, or a test holds them back. A connection breaks when one of its processes
//! ends.
//!
//! Limits: the recording of a simulation does not show these connections.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use async_trait::async_trait;
use bootstrap::server::{Server, Socket};
use client::{Connector, Stream};
use futures_util::{StreamExt, stream};
use platform::sync::Mutex;
use server::Listen;
use tokio::io::{
    AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream, ReadBuf, copy_bidirectional,
    duplex, split,
};
use tokio::sync::mpsc;

use crate::network::{Channel, Message, Network};
use crate::power::Process;
use crate::process_id::ProcessId;

/// Buffer size of a connection in bytes.
const PIPE_BYTES: usize = 64 << 10;

/// Maximum number of connections that wait for a listener to accept them, as for a real listener.
const BACKLOG: usize = 4096;

/// The address of clients outside of the cluster.
const OUTSIDE: IpAddr = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1));

/// Returns the connector with which a machine reaches a host outside of the cluster.
type Host = dyn Fn(ProcessId) -> Arc<dyn Connector> + Send + Sync;

/// The addresses that accept connections.
#[derive(Default)]
pub(crate) struct Ports {
    /// The listeners of all machines, each under the name and under the IP address of its machine.
    listeners: Mutex<BTreeMap<String, Port>>,
    pub hosts: Mutex<BTreeMap<String, Arc<Host>>>,
}

#[derive(Clone)]
struct Port {
    machine: ProcessId,
    process: Arc<Process>,
    backlog: mpsc::Sender<(Box<dyn Socket>, SocketAddr)>,
}

impl Ports {
    /// Returns the client's end of a new connection, and the machine at its other end.
    fn open(&self, address: &str, client: IpAddr) -> io::Result<(DuplexStream, ProcessId)> {
        let refused = ErrorKind::ConnectionRefused;
        let ports = self.listeners.lock();
        let port = ports
            .get(address)
            .filter(|port| !port.process.is_over())
            .ok_or(refused)?;

        let (client_end, socket) = duplex(PIPE_BYTES);
        let socket = FencedSocket {
            socket,
            process: port.process.clone(),
        };
        port.backlog
            .try_send((Box::new(socket), (client, 0).into()))
            .map_err(|_| refused)?;
        Ok((client_end, port.machine))
    }
}

/// Connects directly, bypassing the simulated network.
#[async_trait]
impl Connector for Ports {
    async fn connect(&self, address: &str) -> io::Result<Box<dyn Stream>> {
        Ok(Box::new(self.open(address, OUTSIDE)?.0))
    }
}

/// Opens the listeners and the connections of one process.
pub(crate) struct Streams {
    pub from: ProcessId,
    pub process: Arc<Process>,
    pub network: Arc<Network>,
    pub ports: Arc<Ports>,
}

#[async_trait]
impl Listen for Streams {
    async fn bind(&self, address: &str) -> io::Result<Server> {
        let number = address
            .rsplit(':')
            .next()
            .and_then(|port| port.parse().ok());
        let address = SocketAddr::new(self.from.ip(), number.ok_or(ErrorKind::InvalidInput)?);
        let (backlog, mut connections) = mpsc::channel(BACKLOG);
        let port = Port {
            machine: self.from,
            process: self.process.clone(),
            backlog,
        };

        let mut ports = self.ports.listeners.lock();
        ports.insert(format!("{}:{}", self.from, address.port()), port.clone());
        ports.insert(address.to_string(), port);
        let connections = stream::poll_fn(move |context| connections.poll_recv(context));
        Ok(Server::new(address, connections.boxed()))
    }
}

#[async_trait]
impl Connector for Streams {
    async fn connect(&self, address: &str) -> io::Result<Box<dyn Stream>> {
        if self.process.is_over() {
            return Err(ErrorKind::ConnectionRefused.into());
        }

        *self
            .network
            .connections
            .lock()
            .entry(self.from)
            .or_default() += 1;
        let (client_end, mut near) = duplex(PIPE_BYTES);
        let host = self.ports.hosts.lock().get(address).cloned();
        if let Some(host) = host {
            let connector = host(self.from);
            let mut far = connector.connect(address).await?;
            self.process.spawn(async move {
                // After an error, dropping both ends breaks the connection.
                copy_bidirectional(&mut near, &mut far).await.ok();
            });
            return Ok(Box::new(client_end));
        }

        let (far, to) = self.ports.open(address, self.from.ip())?;
        let link = Link {
            network: self.network.clone(),
            from: self.from,
            to,
        };
        self.process.spawn(link.relay(near, far));
        Ok(Box::new(client_end))
    }
}

/// The route from a client to a server.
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
            is_response: false,
        };
        let response = Message {
            from: self.to,
            to: self.from,
            is_response: true,
            ..request
        };

        let (from_client, to_client) = split(client);
        let (from_server, to_server) = split(server);
        // After an error, dropping both ends breaks the connection.
        tokio::try_join!(
            self.forward(request, first.as_slice().chain(from_client), to_server),
            self.forward(response, from_server, to_client)
        )
        .ok();
    }

    async fn forward(
        &self,
        message: Message,
        mut reader: impl AsyncRead + Unpin,
        mut writer: impl AsyncWrite + Unpin,
    ) -> io::Result<()> {
        let mut bytes = Vec::with_capacity(PIPE_BYTES);
        while let Ok(1..) = reader.read_buf(&mut bytes).await {
            if !self.network.flow(message, bytes.len()).await {
                return Err(ErrorKind::ConnectionReset.into());
            }
            if writer.write_all(&bytes).await.is_err() {
                return Ok(());
            }
            bytes.clear();
        }
        // The receiver may have closed its end already.
        writer.shutdown().await.ok();
        Ok(())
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

/// The server's end of a connection. Writes fail once the server's process has ended, because its
/// tasks can run a moment longer and a dead process must not respond.
struct FencedSocket {
    socket: DuplexStream,
    process: Arc<Process>,
}

impl AsyncRead for FencedSocket {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_read(context, out)
    }
}

impl AsyncWrite for FencedSocket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        if self.process.is_over() {
            return Poll::Ready(Err(ErrorKind::BrokenPipe.into()));
        }
        Pin::new(&mut self.socket).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.socket).poll_shutdown(context)
    }
}
