//! The data disks of a cluster, whether they belong to servers or to separate data nodes.

use std::path::PathBuf;
use std::sync::Arc;

use api::NodeDirectory;
use domain::member::DiskId;
use sim::cluster::{Cluster, home};
use sim::process_id::ProcessId;

/// A data node and the disk on which it stores chunks.
pub(crate) struct DataDisk {
    /// The address under which the metadata has registered the node.
    pub address: String,
    machine: ProcessId,
    /// The position of the disk among the disks of its machine.
    nth: usize,
    path: PathBuf,
}

/// Returns all disks. Each server must still have the disks with which it first started.
pub(crate) fn all(cluster: &Cluster) -> Vec<DataDisk> {
    let mut all = Vec::new();
    for machine in cluster.options().machines() {
        match machine {
            ProcessId::Node(number) => all.push(DataDisk {
                address: machine.address(),
                machine,
                nth: 0,
                path: home(number),
            }),
            ProcessId::Server(_) => cluster.configure(machine, |config| {
                all.extend(
                    config
                        .disks
                        .iter()
                        .enumerate()
                        .map(|(nth, mount)| DataDisk {
                            address: DiskId::new(&machine.to_string(), nth as u32 + 1).address(),
                            machine,
                            nth,
                            path: mount.join("kvfs"),
                        }),
                );
            }),
            ProcessId::Gateway(_) | ProcessId::Coordinator(_) => {}
        }
    }
    all
}

impl DataDisk {
    /// Returns the data node, or `None` while its machine is down.
    pub fn node(&self, cluster: &Cluster) -> Option<dn::Node> {
        cluster
            .handle(self.machine)?
            .nodes()
            .into_iter()
            .nth(self.nth)
    }

    /// Reads its files directly from the simulated disk.
    pub fn directory(&self, cluster: &Cluster) -> Box<dyn NodeDirectory> {
        let disk = Arc::new(cluster.power().disk(self.machine).clone());
        dn::directory::open(disk, &self.path).expect("the node has a directory")
    }
}
