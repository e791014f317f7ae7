//! Connects to servers by their names.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use client::{Connector, Stream, TlsConnector};

use crate::{AddressBook, names};

const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(2);

/// Connects to the addresses of [`names`], and only to the server with that name. At any other
/// address, it accepts each server of the cluster.
pub struct ByName {
    /// Opens the connections.
    pub network: Arc<dyn Connector>,
    /// The addresses of the names.
    pub book: Arc<AddressBook>,
    /// Has the certificates. Without TLS, the receiver refuses what is meant for another server:
    /// each request to a disk or a member names it.
    pub tls: Option<TlsConnector>,
}

#[async_trait]
impl Connector for ByName {
    async fn connect(&self, address: &str) -> io::Result<Box<dyn Stream>> {
        let (place, expected) = match names::server(address) {
            None => (address.to_string(), names::ANY.to_string()),
            Some(name) => {
                let unknown = || io::Error::other(format!("the server {name} was not found yet"));
                (
                    self.book.address_of(name).ok_or_else(unknown)?,
                    names::of_server(name),
                )
            }
        };
        let stream = self.network.connect(&place).await?;
        let Some(tls) = &self.tls else {
            return Ok(stream);
        };
        let secured = tokio::time::timeout(HANDSHAKE_TIMEOUT, tls.handshake(&expected, stream));
        secured.await?.map_err(|error| {
            let message = format!(
                "{place} is another server, is no cluster port, or has another \
                 KVFS_CLUSTER_SECRET or KVFS_CLUSTER_TLS"
            );
            tracing::debug!(%error, "{message}");
            io::Error::new(error.kind(), message)
        })
    }
}
