//! Lets the caller of [`start_with`](crate::start_with) add HTTP routes and startup steps to a
//! server.
//!
//! An extension is a client inside the process. It calls S3, IAM and the admin API like any other,
//! so all permissions are checked and all requests are audited.

use std::sync::{Arc, OnceLock};

use anyhow::Result;
use async_trait::async_trait;
use axum::extract::Request;
use axum::response::Response;
use futures_util::future::BoxFuture;

pub use super::store::Store;
use crate::process::ports::{IS_LIVE, IS_READY, UnreadyReason};
pub use crate::process::routing::in_memory::InMemory;
use crate::process::routing::paths::PathRouter;
pub use bootstrap::respond::Respond;

/// A plug-in of a server. It must not keep the [`Store`]: the store keeps the disks open, and the
/// server may need to reopen them when it restarts in the same process.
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

    /// Returns whether [`Self::fill`] takes over another store, whose root key is already in use.
    fn takes_over_store(&self) -> bool;

    /// Lets the extension load initial data, before clients and lifecycle rules can reach any
    /// object. An error ends the server.
    async fn fill(&self, store: &Store) -> Result<()>;

    /// Runs when writes work, before the server is ready. It is repeated until it succeeds.
    async fn configure(&self, store: &Store) -> Result<()>;

    /// Returns the settings that apply to the whole store, as a text that servers can compare.
    fn shared_settings(&self) -> Option<String>;

    /// Stores the shared settings. In a cluster from a MinIO command line, this runs only when a
    /// majority of the servers has the same settings. An error becomes a warning, and the server
    /// tries again.
    async fn apply_shared_settings(&self, store: &Store) -> Result<()>;
}

/// The extension of a running server, and the store that is passed to it.
pub(super) struct InstalledExtension {
    pub extension: Arc<dyn Extension>,
    /// The store is set as soon as S3 is served.
    pub store: OnceLock<Store>,
}

impl InstalledExtension {
    pub fn takes_over_store(&self) -> bool {
        self.extension.takes_over_store()
    }
}

/// The router of the S3 port, which offers each request to the extension first.
pub(super) struct ExtensionRouter {
    pub added: Arc<InstalledExtension>,
    pub next: PathRouter,
    pub waiting: UnreadyReason,
}

impl Respond for ExtensionRouter {
    fn respond(&self, request: Request) -> BoxFuture<'_, Response> {
        // An extension may report readiness before the start has finished. Bypass the extension if
        // the cluster has refused this server, so that the readiness check fails.
        if self.waiting.is_refused() && request.uri().path() == IS_READY {
            return self.next.respond(request);
        }
        // An extension may also fail the liveness check until the start has finished. An
        // orchestrator would then kill the server again and again during a restore.
        if self.waiting.waits_for_restore() && request.uri().path() == IS_LIVE {
            return self.next.respond(request);
        }
        let InstalledExtension { extension, store } = &*self.added;
        extension.respond(store.get(), request, &self.next)
    }
}
