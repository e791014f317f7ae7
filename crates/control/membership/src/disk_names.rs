//! Collects the names of disks, and writes them as arguments of commands.

use admin_api::endpoints::responses::Mount;
use admin_api::status::NodeInfo;
use domain::member::{Address, DiskId, DiskNames};

/// Takes the names from the disks of a status.
pub fn of_nodes(nodes: &[NodeInfo]) -> DiskNames {
    nodes
        .iter()
        .filter_map(|node| node.disk_id().zip(node.disk.clone()))
        .collect()
}

/// Takes the names from the mount points of servers.
pub fn of_mounts<'a>(mounts: impl Iterator<Item = (&'a String, &'a Mount)>) -> DiskNames {
    let named = mounts.map(|(server, mount)| {
        let disk = DiskId::new(server, mount.slot);
        let name = disk.name_at(&mount.path);
        (disk, name)
    });
    named.collect()
}

/// Returns the name of a disk for a command that an operator will paste into a shell. A path that
/// the shell would split or interpret is replaced by the disk's number, as in `a:disk2`, which the
/// commands accept too.
pub fn argument(disk: &NodeInfo) -> String {
    match &disk.disk {
        Some(name) if is_plain(name) => name.clone(),
        _ => Address::decode(&disk.addr).to_string(),
    }
}

/// Does the same as [`argument`] for a disk as its server describes it.
pub fn of_mount(server: &str, mount: &Mount) -> String {
    let disk = DiskId::new(server, mount.slot);
    if is_plain(&mount.path) {
        disk.name_at(&mount.path)
    } else {
        disk.to_string()
    }
}

fn is_plain(word: &str) -> bool {
    bootstrap::shell::quote(word) == word
}
