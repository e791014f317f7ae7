//! Makes each device a failure domain, in a new store whose only server has several partitions.
//!
//! Example: two devices with three partitions each. 4+2 would survive the loss of neither. As two
//! domains they get copies, on both. With a second server, each server is a domain as usual.

use std::collections::BTreeMap;

use api::admin::NodeInfo;
use domain::capacity::device_of;
use membership::names;

use super::inspection;
use super::layout::Layout;
use super::state::State;

/// The beginning of such a domain. No server has this name.
pub const PREFIX: &str = "device_";

/// Returns the domains for the new disks of a single server, by their slots. `nodes` are the
/// registered ones. A store that has begun without these domains gets none.
pub async fn of_slots(state: &State, layout: &Layout, nodes: &[NodeInfo]) -> BTreeMap<u32, String> {
    let is_new = layout.disks.iter().all(|disk| !disk.is_registered);
    let has_some = nodes.iter().any(|node| node.domain.starts_with(PREFIX));
    if !has_some && (!is_new || state.settings.allows_shared_disk) {
        return BTreeMap::new();
    }

    let mut devices = BTreeMap::<u64, Vec<u32>>::new();
    for disk in layout.used() {
        let path = disk.path.as_ref().unwrap_or(&state.data_dir.path);
        let space = inspection::on_disk(&state.machine, path, |at| at.disk.space(&at.path));
        if let Ok(space) = space.await {
            devices
                .entry(device_of(space.device))
                .or_default()
                .push(disk.slot);
        }
    }
    // On one device, no placement helps.
    if !has_some && (devices.len() == 1 || devices.values().all(|slots| slots.len() == 1)) {
        return BTreeMap::new();
    }

    let mut domains = BTreeMap::new();
    for slots in devices.into_values() {
        let sibling = nodes.iter().find(|node| {
            !node.domain.is_empty()
                && names::slot(&node.addr).is_some_and(|slot| slots.contains(&slot))
        });
        let domain = sibling.map_or(format!("{PREFIX}{}", slots[0]), |node| node.domain.clone());
        domains.extend(slots.into_iter().map(|slot| (slot, domain.clone())));
    }
    domains
}
