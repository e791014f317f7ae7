//! Turns the internal addresses of disks and servers into the names that operators know.
//!
//! The metadata calls a disk `2.a.kvfs:9002`, and people call it `a:/mnt/d2`. Only its server knows
//! the path, so the disk is called `a:disk2` if that server has not been heard from.

use std::collections::BTreeMap;

use admin_api::endpoints::responses::Mount;
use admin_api::status::NodeInfo;

use crate::names;

/// Returns the name of a disk for a command that an operator will paste into a shell. A path that
/// the shell would split or interpret is replaced by the disk's number, as in `a:disk2`, which the
/// commands accept too.
pub fn argument(disk: &NodeInfo) -> String {
    match &disk.disk {
        Some(name) if is_plain(name) => name.clone(),
        _ => DiskNames::default().apply(&disk.addr),
    }
}

/// Does the same as [`argument`] for a disk as its server describes it.
pub fn of_mount(server: &str, mount: &Mount) -> String {
    if is_plain(&mount.path) {
        format!("{server}:{}", mount.path)
    } else {
        format!("{server}:disk{}", mount.slot)
    }
}

/// Returns a path as one word of a shell command.
pub fn quote(path: &str) -> String {
    if is_plain(path) {
        path.into()
    } else {
        format!("'{}'", path.replace('\'', r"'\''"))
    }
}

fn is_plain(word: &str) -> bool {
    let is_safe = |byte: u8| byte.is_ascii_alphanumeric() || b"+,-./:_".contains(&byte);
    word.bytes().all(is_safe)
}

/// The names of disks, by their addresses.
#[derive(Default)]
pub struct DiskNames(pub BTreeMap<String, String>);

impl DiskNames {
    /// Takes the names from the disks of a status.
    pub fn of_nodes(nodes: &[NodeInfo]) -> Self {
        let named = nodes
            .iter()
            .filter_map(|node| Some((node.addr.clone(), node.disk.clone()?)));
        Self(named.collect())
    }

    /// Takes the names from the mount points of servers.
    pub fn of_mounts<'a>(mounts: impl Iterator<Item = (&'a String, &'a Mount)>) -> Self {
        let named = mounts.map(|(server, mount)| {
            (
                names::of_disk(server, mount.slot),
                format!("{server}:{}", mount.path),
            )
        });
        Self(named.collect())
    }

    /// Replaces each address in a text. The addresses of processes other than `kvfs server`, such
    /// as `kvfs dn`, stay as they are.
    pub fn apply(&self, text: &str) -> String {
        let words = text.split(' ').map(|word| {
            let address = word.trim_matches(['(', ')', ',', ':', ';', '.']);
            match self.name_of(address) {
                Some(name) => word.replacen(address, &name, 1),
                None => word.to_string(),
            }
        });
        words.collect::<Vec<_>>().join(" ")
    }

    /// Returns the name of a disk or a server. Returns `None` for the address of any other process,
    /// such as `kvfs dn`.
    pub fn name_of(&self, address: &str) -> Option<String> {
        let server = names::server(address)?;
        Some(match (self.0.get(address), names::slot(address)) {
            (Some(name), _) => name.clone(),
            (None, Some(slot)) => format!("{server}:disk{slot}"),
            (None, None) => server.into(),
        })
    }
}
