//! Creates connections: over TCP or TLS, or in memory for simulations.

use std::io;
use std::time::Duration;

use async_trait::async_trait;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio::time::{Instant, timeout_at};

use crate::names::NAMES;

/// A connection.
pub trait Stream: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Stream for T {}

/// Creates connections.
#[async_trait]
pub trait Connector: Send + Sync + 'static {
    /// Connects to `address`, which is `host:port`.
    async fn connect(&self, address: &str) -> io::Result<Box<dyn Stream>>;
}

/// Timeout for creating a TCP connection.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(1);

/// Creates TCP connections without Nagle's algorithm.
#[derive(Clone, Copy, Debug, Default)]
pub struct TcpConnector;

#[async_trait]
impl Connector for TcpConnector {
    async fn connect(&self, address: &str) -> io::Result<Box<dyn Stream>> {
        let late =
            |what: &str| io::Error::new(io::ErrorKind::TimedOut, format!("{what} within 1 s"));
        let deadline = Instant::now() + CONNECT_TIMEOUT;
        let found = timeout_at(deadline, NAMES.resolve(address)).await;
        let found = found.map_err(|_| late("the host name was not resolved"))??;
        let connected = timeout_at(deadline, TcpStream::connect(&found[..])).await;
        let stream = connected.map_err(|_| late("no connection"))??;
        stream.set_nodelay(true)?;
        Ok(Box::new(stream))
    }
}
