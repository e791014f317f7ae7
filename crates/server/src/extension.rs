//! Lets the caller of [`start`](crate::start) add to a server: paths, and steps of its start.
//!
//! An extension is a client inside the process. It calls S3, IAM and the admin API like any other,
//! so all rights are checked and all requests are audited.

use anyhow::Result;
use async_trait::async_trait;
use axum::extract::Request;
use axum::response::Response;
use futures_util::future::BoxFuture;

pub use crate::cluster::store::Store;
pub use crate::routing::in_memory::InMemory;
pub use crate::routing::paths::Respond;

/// An addition to a server. It must not keep the [`Store`], because that holds the disks, and a
/// server can start again in the same process.
#[async_trait]
pub trait Extension: Send + Sync {
    /// Responds to a request on the S3 port, or lets `next` respond. `store` is `None` until S3 is
    /// served.
    fn respond<'a>(
        &'a self,
        store: Option<&'a Store>,
        request: Request,
        next: &'a dyn Respond,
    ) -> BoxFuture<'a, Response>;

    /// Runs before clients and lifecycle rules reach the objects. An error ends the server.
    async fn fill(&self, store: &Store) -> Result<()>;

    /// Runs when writes work, before the server is ready. It is repeated until it succeeds.
    async fn configure(&self, store: &Store) -> Result<()>;
}
