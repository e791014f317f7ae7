//! Keeps a generated cluster secret on further disks, if the data directory lies on a disk.
//!
//! One disk then opens everything anyway, and its loss would lock all users out (ADR 150).

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use domain::capacity::device_of;
use domain::view::{ClusterView, Health};
use membership::names;
use objects::Objects;

use super::keys::Origin;
use super::state::State;
use super::{disk_labels, inspection};

/// A disk that fails is noticed after this long, too.
const LOOK_EVERY: Duration = Duration::from_secs(5);

/// The disks that this start has updated, by slot: the device, and whether it has a copy.
#[derive(Default)]
pub struct SecretCopies(BTreeMap<u32, (u64, bool)>);

impl SecretCopies {
    /// Replaces the copies on disks that fail, until it is dropped.
    pub async fn follow(mut self, state: Arc<State>, objects: Objects) {
        loop {
            tokio::time::sleep(LOOK_EVERY).await;
            self.update(&state, &objects.view()).await;
        }
    }

    /// Gives a copy to as many further devices as may fail, and removes all others.
    pub async fn update(&mut self, state: &State, view: &ClusterView) {
        if view.outdated.is_some() {
            return;
        }
        let data_dir = &state.data_dir.path;
        let mut disks = Vec::from_iter(state.layout.lock().used().cloned());
        let mut paths = disks.iter().filter_map(|disk| disk.path.as_ref());
        let is_on_disk = paths.any(|path| data_dir.starts_with(path) || path.starts_with(data_dir));
        let is_needed = is_on_disk && state.keys.given.origin != Origin::Settings;
        let wanted = view
            .store_scheme()
            .map_or(0, |scheme| scheme.parity())
            .max(2);

        let had_copy = |slot| {
            let labels = state.disk_labels.get(&slot);
            labels.is_some_and(|labels| labels.secret.is_some())
        };
        disks.retain(|disk| {
            let address = names::of_disk(&state.name, disk.slot);
            let node = view.nodes.iter().find(|node| node.addr == address);
            let is_up = node.is_some_and(|node| node.health == Health::Up);
            is_up && disk.path.is_some() && (is_needed || had_copy(disk.slot))
        });
        disks.sort_by_key(|disk| !had_copy(disk.slot));
        let slots = Vec::from_iter(disks.iter().map(|disk| disk.slot));
        if self.0.len() == slots.len() && slots.iter().all(|slot| self.0.contains_key(slot)) {
            return;
        }

        self.0.clear();
        let space = inspection::on_disk(&state.machine, data_dir, |at| at.disk.space(&at.path));
        let Ok(own) = space.await else { return };
        for disk in disks {
            let holders = self.0.values().filter(|(_, has_copy)| *has_copy);
            let mut taken = Vec::from_iter(holders.map(|(device, _)| *device));
            let is_open = is_needed && taken.len() < wanted;
            taken.push(device_of(own.device));
            let secret = state.keys.given.text.clone();
            let directory = disk.directory(&state.data_dir);
            let written = inspection::on_disk(&state.machine, &directory, move |node| {
                let device = device_of(node.disk.space(&node.path)?.device);
                let gets_copy = is_open && !taken.contains(&device);
                disk_labels::write_secret(node, gets_copy.then_some(&secret))?;
                Ok((device, gets_copy))
            });
            match written.await {
                Ok(result) => drop(self.0.insert(disk.slot, result)),
                Err(error) => {
                    tracing::warn!(slot = disk.slot, %error, "failed to update kvfs.secret");
                }
            }
        }
    }
}
