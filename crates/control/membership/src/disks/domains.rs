//! Chooses the failure domain of each disk. The first matching row applies:
//!
//! | Case | Failure domain |
//! |---|---|
//! | the settings name a domain | that domain |
//! | an operator has set the disk's domain | it stays |
//! | the cluster has other servers | the server |
//! | the data node is in the data directory, and the server also has disks | `data_directory` |
//! | the store was created on several partitions of several devices | the device |
//! | none of these | the disk itself, which the registry stores as an empty name |
//!
//! Example: a server has two devices with three partitions each. A 4+2 stripe over the six
//! partitions would not survive the loss of either device. With one domain per device, the store
//! keeps copies on both devices instead. Once a second server joins, each server is a domain as
//! usual.

use std::collections::BTreeMap;
use std::time::Duration;

use domain::member::{DiskId, server_of};

use super::Disk;

/// The failure domain that the data nodes in a single server's data directory share. No server can
/// have this name.
const DATA_DIRECTORY: &str = "data_directory";

/// Prefix of the name of a device's domain. No server can have such a name.
const DEVICE: &str = "device_";

/// Time for which a server must be the only one before each of its disks becomes a failure domain
/// again. The delay keeps a stale view of the cluster, which lacks the other servers, from changing
/// the domains.
const ALONE_FOR: Duration = Duration::from_secs(2);

/// A data node in the registry.
#[derive(Clone, Copy, Debug)]
pub struct Registered<'a> {
    /// The address of the node.
    pub address: &'a str,
    /// The current failure domain of the node.
    pub domain: &'a str,
}

/// The server whose disks get their domains.
#[derive(Clone, Copy, Debug)]
pub struct Server<'a> {
    /// The name of the server.
    pub name: &'a str,
    /// The failure domain in its settings.
    pub setting: Option<&'a str>,
    /// The disks that it has, or had.
    pub disks: &'a [Disk],
}

impl Server<'_> {
    /// Returns the domain that all new disks share. `None` if this is the only server among the
    /// registered `nodes`, and has no setting.
    pub fn shared_domain(&self, nodes: &[Registered<'_>]) -> Option<String> {
        let mut servers = nodes.iter().filter_map(|node| server_of(node.address));
        let has_others = servers.any(|server| server != self.name);
        let domain = self.setting.or(has_others.then_some(self.name));
        domain.map(String::from)
    }

    /// Returns whether the new disks of a single server may get one failure domain per device (see
    /// [`of_devices`]). A store that was created without such domains never gets them.
    pub fn may_use_devices(&self, nodes: &[Registered<'_>], allows_shared_disk: bool) -> bool {
        let is_new = self.disks.iter().all(|disk| !disk.is_registered);
        has_device_domains(nodes) || (is_new && !allows_shared_disk)
    }

    /// Returns the new domain for a registered node of this server, if it must change. `alone_for`
    /// is the time for which the server has been the only one, or `None` if there are others.
    pub fn correction(&self, node: Registered<'_>, alone_for: Option<Duration>) -> Option<String> {
        let usual = if alone_for.is_none() {
            self.name
        } else if self.shares_data_dir(node.address) {
            DATA_DIRECTORY
        } else {
            ""
        };

        // Replace only the domains that the server itself has set, never that of an operator.
        let is_replaceable = ["", DATA_DIRECTORY].contains(&node.domain)
            || (node.domain.starts_with(DEVICE) && alone_for.is_none())
            || (node.domain == self.name && alone_for.is_some_and(|time| time > ALONE_FOR));
        let wanted = self.setting.or(is_replaceable.then_some(usual))?;
        (wanted != node.domain).then(|| wanted.into())
    }

    /// Returns whether a node is in the data directory of a server that also has real disks. Such
    /// nodes, as those of a former `kvfs up`, are all lost with that directory.
    fn shares_data_dir(&self, address: &str) -> bool {
        let used = || self.disks.iter().filter(|disk| disk.is_used);
        let slot = DiskId::from_address(address).map(|disk| disk.slot);
        used().any(|disk| disk.path.is_some())
            && used().any(|disk| disk.path.is_none() && Some(disk.slot) == slot)
    }
}

/// Returns the failure domains for the new disks of a single server, by slot. `devices` has the
/// slots on each device. A new disk takes the domain of a registered node on the same device.
pub fn of_devices(devices: &[Vec<u32>], nodes: &[Registered<'_>]) -> BTreeMap<u32, String> {
    // Device domains do not help if there is only one device, or only one disk on each device.
    let is_useless = devices.len() == 1 || devices.iter().all(|slots| slots.len() == 1);
    if is_useless && !has_device_domains(nodes) {
        return BTreeMap::new();
    }

    let mut domains = BTreeMap::new();
    for slots in devices {
        let sibling = nodes.iter().find(|node| {
            !node.domain.is_empty()
                && DiskId::from_address(node.address).is_some_and(|disk| slots.contains(&disk.slot))
        });
        let domain = sibling.map_or(format!("{DEVICE}{}", slots[0]), |node| node.domain.into());
        domains.extend(slots.iter().map(|slot| (*slot, domain.clone())));
    }
    domains
}

fn has_device_domains(nodes: &[Registered<'_>]) -> bool {
    nodes.iter().any(|node| node.domain.starts_with(DEVICE))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disks::examples::disk;

    const FIRST: &str = "1.a.kvfs:9002";

    /// Returns the first slot of the server `a`, with this domain.
    fn first(domain: &str) -> Registered<'_> {
        Registered {
            address: FIRST,
            domain,
        }
    }

    fn server<'a>(setting: Option<&'a str>, disks: &'a [Disk]) -> Server<'a> {
        Server {
            name: "a",
            setting,
            disks,
        }
    }

    #[test]
    fn new_disks_share_a_domain_in_a_cluster() {
        #[rustfmt::skip]
        let table = [
            // case                   setting       registered       domain
            ("a single server",       None,         FIRST,           None),
            ("a node of `kvfs up`",   None,         "node-1",        None),
            ("a second server",       None,         "1.b.kvfs:9002", Some("a")),
            ("a setting",             Some("rack"), FIRST,           Some("rack")),
        ];
        for (case, setting, address, expected) in table {
            let domain = "";
            let found = server(setting, &[]).shared_domain(&[Registered { address, domain }]);
            assert_eq!(found.as_deref(), expected, "{case}");
        }
    }

    #[test]
    fn a_server_corrects_only_its_own_domains() {
        #[rustfmt::skip]
        let table = [
            // case                        setting      domain      seconds alone  new domain
            ("a single server",            None,        "",         Some(9),       None),
            ("a second server joins",      None,        "",         None,          Some("a")),
            ("a device in a cluster",      None,        "device_1", None,          Some("a")),
            ("a device on one server",     None,        "device_1", Some(9),       None),
            ("a view that may be stale",   None,        "a",        Some(1),       None),
            ("the other servers are gone", None,        "a",        Some(9),       Some("")),
            ("an operator's domain",       None,        "rack",     None,          None),
            ("a setting",                  Some("row"), "rack",     None,          Some("row")),
            ("an applied setting",         Some("row"), "row",      None,          None),
        ];
        for (case, setting, domain, seconds, expected) in table {
            let alone_for = seconds.map(Duration::from_secs);
            let found = server(setting, &[]).correction(first(domain), alone_for);
            assert_eq!(found.as_deref(), expected, "{case}");
        }
    }

    #[test]
    fn nodes_in_the_data_directory_share_a_domain_beside_real_disks() {
        let mut disks = [disk(1, "x"), disk(2, "y")];
        disks[0].path = None;
        disks[0].is_used = true;
        for (has_disk, expected) in [(false, None), (true, Some(DATA_DIRECTORY))] {
            disks[1].is_used = has_disk;
            let found = server(None, &disks).correction(first(""), Some(Duration::ZERO));
            assert_eq!(found.as_deref(), expected);
        }
    }

    #[test]
    fn only_a_new_store_begins_to_use_device_domains() {
        #[rustfmt::skip]
        let table = [
            // case                        registered  domain      shared  may use
            ("a new store",                false,      "",         false,  true),
            ("shared disks are allowed",   false,      "",         true,   false),
            ("a store without them",       true,       "",         false,  false),
            ("a store with them",          true,       "device_1", true,   true),
        ];
        for (case, is_registered, domain, allows_shared, expected) in table {
            let disks = [Disk {
                is_registered,
                ..disk(1, "x")
            }];
            let found = server(None, &disks).may_use_devices(&[first(domain)], allows_shared);
            assert_eq!(found, expected, "{case}");
        }
    }

    #[test]
    fn partitions_of_one_device_share_a_domain() {
        #[rustfmt::skip]
        let table = [
            // case           slots by device            slot 1 has  domains, without `device_`
            ("one device",    vec![vec![1, 2]],          "",         ""),
            ("whole devices", vec![vec![1], vec![2]],    "",         ""),
            ("partitions",    vec![vec![1, 2], vec![3]], "",         "1 1 3"),
            ("a further one", vec![vec![1, 2]],          "device_7", "7 7"),
        ];
        for (case, devices, domain, expected) in table {
            let found = Vec::from_iter(of_devices(&devices, &[first(domain)]).into_values());
            let expected = expected.split_whitespace();
            let expected = Vec::from_iter(expected.map(|number| format!("device_{number}")));
            assert_eq!(found, expected, "{case}");
        }
    }
}
