//! Keeps the keys and credentials of a server in agreement with those of its store.

pub mod credentials;
pub mod master_keys;
pub mod root_key;
pub mod secret_copies;
pub mod seed;

use std::sync::Arc;

use crate::config::{ClusterConfig, GatewayConfig};
use crate::identity::ServerIdentity;
use crate::peers::leader::ToLeader;
use crate::peers::network::Network;
use crate::process::Process;
use crate::process::environment::Platform;
use crate::process::warnings::Warnings;

/// What the registration and the rotation of keys work on.
pub struct Secrets {
    pub process: Arc<Process>,
    pub settings: Arc<ClusterConfig>,
    pub gateway: Arc<GatewayConfig>,
    pub platform: Platform,
    pub identity: Arc<ServerIdentity>,
    pub network: Arc<Network>,
    pub leader: ToLeader,
    pub warnings: Arc<Warnings>,
    /// Whether the server takes over the data of MinIO, and with it the root key.
    pub takes_over_store: bool,
}
