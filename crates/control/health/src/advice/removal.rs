//! Says which protection a store gives up when servers or disks are removed for good.

use std::collections::BTreeSet;

use admin_api::status::NodeInfo;

/// Describes what the removal of the disks for which `leaves` is true would cost, if the store
/// becomes too small for three voters or three copies.
pub fn cost(nodes: &[NodeInfo], leaves: impl Fn(&NodeInfo) -> bool) -> Option<String> {
    let staying: Vec<_> = nodes.iter().filter(|node| !leaves(node)).collect();
    let before: BTreeSet<_> = nodes.iter().map(|node| node.server()).collect();
    let after: BTreeSet<_> = staying.iter().map(|node| node.server()).collect();

    let of_servers = match after.len() {
        _ if after == before => None,
        1 => Some("one server is left, so its loss destroys all data"),
        2 => Some(
            "two servers are left and only one of them votes, so the store stops whenever the \
             voter is down",
        ),
        _ => None,
    };
    let of_disks = match staying.len() {
        _ if staying.len() == nodes.len() => None,
        1 => return Some("one disk is left, so its failure destroys all data".into()),
        2 => {
            Some("two disks are left, so objects have only two copies, and uploads need both disks")
        }
        _ => None,
    };
    let costs: Vec<_> = of_servers.into_iter().chain(of_disks).collect();
    (!costs.is_empty()).then(|| costs.join("; also, "))
}
