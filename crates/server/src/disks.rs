//! The disks of a running server: what is at their paths, and their entries in the registry.
//!
//! Each disk has a [`watcher`], which lets go of the disk and opens the next one at its path.

pub mod attachment;
pub mod drives;
pub mod minio_drives;
pub mod mounts;
pub mod redundancy;
pub mod registration;
pub mod slot_states;
pub mod watcher;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use admin_api::endpoints::responses::Mount;
use membership::disks::{DiskLabels, LocalNode};

use crate::config::ClusterConfig;
use crate::disks::slot_states::SlotStates;
use crate::identity::ServerIdentity;
use crate::peers::network::Network;
use crate::process::data_nodes::Disks;
use crate::process::environment::Platform;

/// The disks of this server. A *slot* is the number of a disk within its server.
pub struct LocalDisks {
    settings: Arc<ClusterConfig>,
    machine: Platform,
    identity: Arc<ServerIdentity>,
    network: Arc<Network>,
    /// The data nodes of this server, and the connections to those of other servers.
    pub nodes: Arc<Disks>,
    /// What is at the path of each disk now.
    pub slots: SlotStates,
    pub at_start: DisksAtStart,
}

impl LocalDisks {
    pub fn new(
        settings: Arc<ClusterConfig>,
        machine: Platform,
        identity: Arc<ServerIdentity>,
        network: Arc<Network>,
        nodes: Arc<Disks>,
        slots: SlotStates,
        at_start: DisksAtStart,
    ) -> Self {
        Self {
            settings,
            machine,
            identity,
            network,
            nodes,
            slots,
            at_start,
        }
    }

    /// Returns the state of this server's data node with this address. Never waits for its disk.
    pub fn local_node(&self, address: &str) -> LocalNode {
        LocalNode {
            disk_header: self.nodes.disk_header(address),
            fault: self.nodes.fault(address),
        }
    }
}

/// What a server finds on its disks when it starts. It stays the same until the next start, even if
/// a disk fails or is formatted meanwhile. The module [`mounts`] has the current state.
pub struct DisksAtStart {
    /// The files that identify each formatted disk, by slot.
    pub disk_labels: BTreeMap<u32, DiskLabels>,
    /// The mount points of the disks. Their conditions ignore whether a disk is formatted, which
    /// `mounts::current` takes into account.
    pub mounts: Vec<Mount>,
    /// The disks that were whole file systems of their own. Empty unless they are MinIO's drives.
    pub dedicated_disks: Vec<PathBuf>,
}
