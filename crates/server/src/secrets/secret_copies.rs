//! Keeps copies of a generated cluster secret on further disks if the data directory is on a data
//! disk. Otherwise the failure of that one disk would lose the secret, without which the store
//! cannot be recovered.
//!
//! [`membership::disks::secret_copies`] chooses the disks.
//!
//! In any other layout, a single server has only one copy, and [`guard_first_key`] applies.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use domain::capacity::device_of;
use domain::member::{DiskId, server_of};
use domain::view::ClusterView;
use membership::disks::secret_copies::{self, Facts};
use objects::Objects;

use crate::disks::{LocalDisks, mounts};
use crate::identity::keys::Origin;
use crate::identity::{ServerIdentity, disk_labels, inspection};
use crate::process::Process;
use crate::process::environment::Platform;
use crate::secrets::{Secrets, seed};

/// Interval between attempts after a disk has failed to write or remove its copy.
const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Makes the object service refuse the first KMS key while the data disks would survive the only
/// copy of the secret that encrypts it.
pub fn guard_first_key(secrets: &Arc<Secrets>, objects: &Objects) {
    // The reference is weak, because the process owns the object service.
    let secrets = Arc::downgrade(secrets);
    objects.guard_first_key(Box::new(move || {
        let secrets = secrets.upgrade();
        Box::pin(async move {
            let Some(secrets) =
                secrets.filter(|secrets| has_only_copy(&secrets.process, &secrets.identity))
            else {
                return Ok(false);
            };
            let is_unconfirmed =
                seed::is_secret_unconfirmed(&secrets.identity, &secrets.leader).await;
            is_unconfirmed.map_err(|error| format!("{error:#}"))
        })
    }));
}

/// Returns whether the store has separate data disks, and neither they, nor the settings, nor
/// another server have the secret.
fn has_only_copy(process: &Process, identity: &ServerIdentity) -> bool {
    let disks = Vec::from_iter(identity.server_file.lock().used().cloned());
    let is_alone = process.objects.get().is_some_and(|objects| {
        let is_own = |address: &str| server_of(address).is_none_or(|name| name == identity.name);
        objects.view().nodes.iter().all(|node| is_own(&node.addr))
    });
    is_alone
        && identity.keys.given.origin != Origin::Settings
        && disks.iter().any(|disk| disk.path.is_some())
        && !secret_copies::is_on_a_disk(&identity.data_dir.path, &disks)
}

/// Tracks which disks have a copy of the secret.
pub struct SecretCopies {
    machine: Platform,
    identity: Arc<ServerIdentity>,
    local_disks: Arc<LocalDisks>,
    /// For each disk, by its slot number: the id of its device, and whether it has a copy.
    known: BTreeMap<u32, (u64, bool)>,
    /// The disks that are being drained or were removed. They must not keep a copy, because such a
    /// disk may be sold.
    leaving: Vec<u32>,
}

impl SecretCopies {
    pub fn new(
        machine: Platform,
        identity: Arc<ServerIdentity>,
        local_disks: Arc<LocalDisks>,
    ) -> Self {
        Self {
            machine,
            identity,
            local_disks,
            known: BTreeMap::new(),
            leaving: Vec::new(),
        }
    }

    /// Writes a new copy whenever a disk with a copy fails, until the future is dropped.
    pub async fn follow(mut self, objects: Objects) {
        let mut views = objects.views();
        loop {
            self.update(&views.get_and_update()).await;
            tokio::time::timeout(POLL_INTERVAL, views.changed())
                .await
                .ok();
        }
    }

    /// Stores the secret on as many further devices as the store's redundancy allows to fail, and
    /// removes all other copies.
    pub async fn update(&mut self, view: &ClusterView) {
        if view.outdated.is_some() || view.cluster_id == 0 {
            return;
        }
        let data_dir = &self.identity.data_dir.path;
        let disks = Vec::from_iter(self.identity.server_file.lock().used().cloned());
        let is_needed = secret_copies::is_on_a_disk(data_dir, &disks)
            && self.identity.keys.given.origin != Origin::Settings;
        let parity = view.store_scheme().map_or(0, |scheme| scheme.parity());
        let facts = Vec::from_iter(disks.iter().map(|disk| {
            let address = DiskId::new(&self.identity.name, disk.slot).address();
            let labels = self.local_disks.slots.facts(disk.slot).labels;
            Facts {
                disk,
                local: self.local_disks.local_node(&address),
                registered: view.nodes.iter().find(|node| node.addr == address),
                had_copy: labels.is_some_and(|labels| labels.secret.is_some()),
            }
        }));
        let plan = secret_copies::plan(&facts, is_needed, parity);
        let slots = BTreeSet::from_iter(plan.disks.iter().map(|disk| disk.slot));
        if self.known.keys().eq(&slots) && self.leaving == plan.leaving {
            return;
        }

        self.known.clear();
        self.leaving.clone_from(&plan.leaving);
        let space = inspection::on_disk(&self.machine, data_dir, |at| at.disk.space(&at.path));
        let Ok(own) = space.await else { return };
        for disk in &plan.disks {
            let holders = self.known.values().filter(|(_, has_copy)| *has_copy);
            let mut taken = Vec::from_iter(holders.map(|(device, _)| *device));
            let is_offered = plan.offers_copy(disk.slot, taken.len());
            taken.push(device_of(own.device));
            let secret = self.identity.keys.given.text.clone();
            let written = mounts::in_node_directory(&self.local_disks, disk.slot, move |node| {
                let device = device_of(node.disk.space(&node.path)?.device);
                let gets_copy = is_offered && !taken.contains(&device);
                disk_labels::write_secret(node, gets_copy.then_some(&secret))?;
                Ok((device, gets_copy))
            });
            match written.await {
                Ok(result) => drop(self.known.insert(disk.slot, result)),
                Err(error) => {
                    tracing::warn!(slot = disk.slot, %error,
                        "failed to update the file kvfs.secret on a disk, which holds a copy of \
                         the cluster secret until you confirm your own copy; check that the disk \
                         is writable");
                }
            }
        }
    }
}
