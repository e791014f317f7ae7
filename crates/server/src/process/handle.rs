//! A running process, as its caller sees it.

use std::sync::Arc;

use api::Metadata;
use consensus::{Formation, Group};
use coord::Coordinator;
use objects::Objects;

use crate::process::coordinator_mode::CoordinatorMode;
use crate::process::{Process, Ready};

/// Watches and stops a process. The accessor of each part returns `None` until that part has
/// started.
#[derive(Clone)]
pub struct Handle(pub(crate) Arc<Process>);

impl Handle {
    /// Waits until the process accepts connections, and returns its address.
    pub async fn until_listening(&self) -> &str {
        self.0.address.wait().await
    }

    /// Waits until the process serves. Never returns if the start fails.
    pub async fn until_ready(&self) -> &Ready {
        self.0.ready.wait().await
    }

    /// Starts a graceful shutdown.
    pub fn stop(&self) {
        self.0.stop.cancel();
    }

    /// Returns whether a shutdown has begun, for any reason.
    pub fn is_stopping(&self) -> bool {
        self.0.stop.is_cancelled()
    }

    /// Returns the data nodes that are open.
    pub fn nodes(&self) -> Vec<dn::Node> {
        self.0.nodes()
    }

    /// Returns the [`Formation`], through which a coordinator creates or joins a Raft group of
    /// several members. It is available before the coordinator has joined.
    pub fn formation(&self) -> Option<Formation> {
        match self.0.mode.get()? {
            CoordinatorMode::Alone(_) => None,
            CoordinatorMode::Member(formation) => Some(formation.clone()),
        }
    }

    /// Returns the consensus group.
    pub fn group(&self) -> Option<Group> {
        self.0.group()
    }

    /// Returns the coordinator.
    pub fn coordinator(&self) -> Option<Coordinator> {
        self.0.coordinator.get().cloned()
    }

    /// Returns a client for the leader's admin API. Only a `kvfs server` that is ready has one.
    pub fn admin(&self) -> Option<client::HttpAdmin> {
        self.0.admin.get().cloned()
    }

    /// Returns the object service.
    pub fn objects(&self) -> Option<Objects> {
        self.0.objects.get().cloned()
    }

    /// Returns the metadata client that the object service uses.
    pub fn metadata(&self) -> Option<Arc<dyn Metadata>> {
        self.0.metadata.get().cloned()
    }
}
