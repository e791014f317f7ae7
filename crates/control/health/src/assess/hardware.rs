//! Decides which disks are up, and finds out why data can be at risk even though no copy is
//! missing.

use std::collections::BTreeSet;

use admin_api::status::{ClusterStatus, NodeInfo};
use domain::capacity::device_of;
use domain::view::Health;

/// The reason why one failure can lose data, even if no copy is missing.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Weakness {
    /// Copies of the same data are on one physical device.
    SharedDevice,
    /// Some data is stored with only one copy.
    SingleCopy,
    /// The loss of any of these servers can make objects unreadable. After a repair on full disks,
    /// for example, one server can have more shards of a stripe than the stripe may lose.
    NeededServers(Vec<String>),
}

pub(super) fn weakness(status: &ClusterStatus) -> Option<Weakness> {
    if disks_may_fail(status) == Some(0) {
        return Some(match shared_devices(status) {
            Some(_) => Weakness::SharedDevice,
            None => Weakness::SingleCopy,
        });
    }
    let needed = status
        .losses
        .iter()
        .filter(|loss| !loss.is_domain && !loss.failure_forecast.has_all_data);
    let names: Vec<_> = needed.map(|loss| loss.name.clone()).collect();
    (status.servers.len() > 1 && !names.is_empty()).then_some(Weakness::NeededServers(names))
}

/// Returns how many disks may fail together. For an empty store, this is the number that would
/// apply to its first object.
pub(crate) fn disks_may_fail(status: &ClusterStatus) -> Option<u32> {
    let is_empty = status.data.chunks + status.data.stripes == 0;
    let planned = status.space.as_ref().filter(|_| is_empty);
    status
        .data
        .disks_may_fail
        .or(planned.map(|space| space.disks_may_fail))
}

/// Returns whether a disk works. The state of its server is checked too, because the leader's
/// probes of the disk can lag a few seconds behind.
pub(crate) fn is_up(status: &ClusterStatus, node: &NodeInfo) -> bool {
    let owner = node.disk.as_ref().and_then(|name| name.split(':').next());
    let is_server_down = status
        .servers
        .iter()
        .any(|server| !server.is_up && Some(server.name.as_str()) == owner);
    node.health != Health::Down && !node.lost && !is_server_down
}

/// Returns the number of physical devices, if some of the disks that are up share one.
pub(crate) fn shared_devices(status: &ClusterStatus) -> Option<usize> {
    let up = status.nodes.iter().filter(|node| is_up(status, node));
    let devices: Vec<_> = up.filter_map(|node| node.pool).map(device_of).collect();
    let distinct = BTreeSet::from_iter(&devices).len();
    (distinct < devices.len()).then_some(distinct)
}
