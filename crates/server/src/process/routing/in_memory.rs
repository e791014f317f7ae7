//! Connects a client to a router in the same process.

use std::io;

use async_trait::async_trait;
use axum::Router;
use bootstrap::server::{ServerOptions, serve_stream};
use client::{Connector, Stream};
use tokio_util::sync::CancellationToken;

/// Connects to this router, whatever the address is.
pub struct InMemory(pub Router);

#[async_trait]
impl Connector for InMemory {
    async fn connect(&self, _: &str) -> io::Result<Box<dyn Stream>> {
        let (near, far) = tokio::io::duplex(1 << 16);
        tokio::spawn(serve_stream(
            far,
            self.0.clone(),
            ServerOptions::default(),
            CancellationToken::new(),
        ));
        Ok(Box::new(near))
    }
}
