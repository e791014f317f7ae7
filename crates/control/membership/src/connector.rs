//! Connects to servers by their names.
//!
//! While the gossip messages to a server time out, all connections to its name fail. So a link that
//! only half works becomes a full partition, which elections, leases and repairs already deal with.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use async_trait::async_trait;
use client::{Connector, Stream, TlsConnector};
use domain::member::{ANY_SERVER, server_address, server_of};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};

use crate::AddressBook;
use crate::address_book::Link;

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);

/// A connector that checks which server it has reached. For an address that contains a server's
/// name (see [`domain::member`]), it accepts only that server. For any other address, it accepts
/// every server of the cluster.
pub struct ByName {
    /// Opens the connections.
    pub network: Arc<dyn Connector>,
    /// Maps the names of servers to their network addresses.
    pub address_book: Arc<AddressBook>,
    /// The TLS connector, which verifies the server's name. Without TLS, the receiver refuses
    /// requests that are meant for another server, because each request to a disk or a member names
    /// its target.
    pub tls: Option<TlsConnector>,
}

#[async_trait]
impl Connector for ByName {
    async fn connect(&self, address: &str) -> io::Result<Box<dyn Stream>> {
        let (place, expected) = match server_of(address) {
            None => (address.to_string(), ANY_SERVER.to_string()),
            Some(name) => {
                let unknown = || io::Error::other(format!("the server {name} was not found yet"));
                (
                    self.address_book.address_of(name).ok_or_else(unknown)?,
                    server_address(name),
                )
            }
        };
        let link = server_of(address).and_then(|name| self.address_book.link(name));
        link.iter().try_for_each(check)?;
        let mut stream = self.network.connect(&place).await?;
        if let Some(link) = link {
            stream = Box::new(OnLink { stream, link });
        }
        let Some(tls) = &self.tls else {
            return Ok(stream);
        };
        let secured = tokio::time::timeout(HANDSHAKE_TIMEOUT, tls.handshake(&expected, stream));
        secured.await?.map_err(|error| {
            let message = format!(
                "{place} is another server, is not a cluster port, or has a different \
                 KVFS_CLUSTER_SECRET or KVFS_CLUSTER_TLS"
            );
            tracing::debug!(%error, "{message}");
            io::Error::new(error.kind(), message)
        })
    }
}

fn check(link: &Link) -> io::Result<()> {
    if link.is_separate_store() {
        let text = "a restored or recovered copy of the store has the address of this server";
        return Err(io::Error::new(io::ErrorKind::HostUnreachable, text));
    }
    if link.is_closed() {
        let text = "the server is timing out; if it is running, check the network and its MTU";
        return Err(io::Error::new(io::ErrorKind::HostUnreachable, text));
    }
    Ok(())
}

/// A connection that fails as soon as the gossip messages to its server keep timing out.
struct OnLink {
    stream: Box<dyn Stream>,
    link: Link,
}

impl AsyncRead for OnLink {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        out: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(context, out)
    }
}

impl AsyncWrite for OnLink {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        check(&self.link)?;
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        check(&self.link)?;
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
