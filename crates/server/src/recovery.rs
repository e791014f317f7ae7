//! Replaces the metadata of a store after a loss, a rollback or a regression.
//!
//! [`rebuild`] takes the new metadata from the disks or from a surviving coordinator, and `restore`
//! from an upload. Both begin a new [`generation`], which the other servers then follow.

mod carry_over;
mod discovery;
pub mod generation;
pub mod next_metadata;
mod phases;
pub mod promise;
pub mod proof;
pub mod rebuild;
pub mod regression;
mod restore;
pub mod restore_plan;
pub mod routes;
pub mod saved_changes;
mod situation;
mod start_time;
mod switch;
pub mod unsaved;

use std::sync::Arc;

use crate::config::ClusterConfig;
use crate::disks::LocalDisks;
use crate::identity::ServerIdentity;
use crate::peers::leader::ToLeader;
use crate::peers::network::Network;
use crate::process::Process;
use crate::process::environment::Platform;

/// The parts of a server that a recovery or a restore works with.
pub struct RecoveryHost {
    pub process: Arc<Process>,
    pub settings: Arc<ClusterConfig>,
    pub platform: Platform,
    pub identity: Arc<ServerIdentity>,
    pub network: Arc<Network>,
    pub leader: ToLeader,
    pub local_disks: Arc<LocalDisks>,
}
