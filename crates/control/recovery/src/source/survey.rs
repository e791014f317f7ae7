//! Finds the servers and the disks that are left for a recovery. A disk belongs to a store if it
//! has a *disk header*, the file that names its node and its cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use admin_api::endpoints::responses::{DiskCondition, Mount};
use api::chunk_store::NodeIdentity;
use api::pass::PassKind;
use api::{ChunkError, ChunkStore};
use bootstrap::BackupKey;
use domain::member::{DiskId, DiskNames};
use futures_util::future::join_all;
use membership::{Profile, Report, disk_names, gossip};
use tokio::time::{Instant, timeout_at};

use crate::{BackupSource, Backups, Result};

/// Time in which a disk must respond, or make progress. Its server may have just started.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(20);

/// A disk whose oldest pending operation is older than this may be hanging, even though its node
/// still responds from memory.
const SLOW_DISK_MS: u64 = 500;

/// The servers and disks that respond.
pub struct Survey {
    /// The servers, including this one, each with the state that it reports.
    pub servers: BTreeMap<String, (Profile, Report)>,
    /// The disks that have a disk header, by their addresses.
    pub disks: BTreeMap<String, (Arc<dyn ChunkStore>, NodeIdentity)>,
    /// The addresses of the disks with a disk header that do not respond, although their servers
    /// do.
    pub unresponsive_disks: Vec<String>,
    /// All keys that may open a backup.
    pub keys: Vec<BackupKey>,
}

impl Survey {
    /// The name of the step in which a survey is taken.
    pub const STEP: &str = "asking the disks";

    /// Queries the disks of all `servers`, and reaches each through `connect`. Waits for disks that
    /// list their files, and passes their progress to `show_progress`.
    pub async fn take(
        servers: impl Fn() -> Vec<gossip::Gossip>,
        connect: impl Fn(&str) -> Arc<dyn ChunkStore>,
        keys: Vec<BackupKey>,
        show_progress: impl Fn(&str),
    ) -> Self {
        let mut survey = Self {
            servers: BTreeMap::new(),
            disks: BTreeMap::new(),
            unresponsive_disks: Vec::new(),
            keys,
        };
        // Repeat until no disk is left to query, and refresh the servers' reports each time. A
        // server can start meanwhile, and querying a disk can uncover a fault.
        loop {
            for server in servers() {
                let report = server.report.unwrap_or_default();
                survey
                    .servers
                    .insert(server.profile.name.clone(), (server.profile, report));
            }
            let addresses = survey.unasked_disks();
            if addresses.is_empty() {
                break;
            }
            let names = survey.disk_names();
            let requests: Vec<_> = addresses
                .iter()
                .map(|address| {
                    wait_until_ready(names.name_of(address), connect(address), &show_progress)
                })
                .collect();
            for (address, response) in addresses.into_iter().zip(join_all(requests).await) {
                match response {
                    Some(disk) => drop(survey.disks.insert(address, disk)),
                    None => survey.unresponsive_disks.push(address),
                }
            }
        }

        survey
    }

    /// Returns the disks of all servers, each with the name of its server.
    pub fn mounts(&self) -> impl Iterator<Item = (&String, &Mount)> {
        self.servers
            .iter()
            .flat_map(|(name, (_, report))| report.mounts.iter().map(move |mount| (name, mount)))
    }

    /// Returns the connections to all disks that respond.
    pub fn stores(&self) -> Vec<Arc<dyn ChunkStore>> {
        Vec::from_iter(self.disks.values().map(|(store, _)| store.clone()))
    }

    /// Returns the names of the disks of all servers.
    pub fn disk_names(&self) -> DiskNames {
        disk_names::of_mounts(self.mounts())
    }

    /// Returns the condition of the disk with this address, if its server runs with it.
    pub fn condition(&self, address: &str) -> Option<DiskCondition> {
        let disk = DiskId::from_address(address)?;
        let (_, report) = self.servers.get(&disk.server)?;
        let found = report.mounts.iter().find(|mount| mount.slot == disk.slot);
        found.map(|mount| mount.condition)
    }

    /// Returns whether the operator has accepted the loss of the changes that this server has.
    pub fn has_given_up_changes(&self, server: &str) -> bool {
        let found = self.servers.get(server);
        found.is_some_and(|(_, report)| report.has_given_up_changes)
    }

    fn unasked_disks(&self) -> BTreeSet<String> {
        let formatted = self.servers.iter().flat_map(|(name, (_, report))| {
            let slots = report.formatted.iter();
            slots.map(move |slot| DiskId::new(name, *slot).address())
        });
        formatted
            .filter(|disk| {
                !self.disks.contains_key(disk) && !self.unresponsive_disks.contains(disk)
            })
            .collect()
    }

    /// Marks a disk as not mounted if its path is an empty directory on the system disk, unless
    /// working disks of the store are on a system disk too. This needs the reports of all servers,
    /// because a server without its data directory and without other disks cannot know what is
    /// normal for the store.
    pub fn mark_unmounted_disks(&mut self) {
        let uses_system_disk = self
            .mounts()
            .any(|(_, mount)| mount.is_on_system_disk && mount.condition == DiskCondition::Good);
        for mount in self
            .servers
            .values_mut()
            .flat_map(|(_, report)| &mut report.mounts)
        {
            if !uses_system_disk
                && mount.is_on_system_disk
                && mount.condition == DiskCondition::Empty
                && !mount.is_replaced
            {
                mount.condition = DiskCondition::NotMounted;
            }
        }
    }

    /// Returns the backups on the disks.
    pub async fn backups(&self) -> Result<Backups<'static>> {
        let names = self.disk_names();
        let nodes = self
            .disks
            .iter()
            .map(|(address, (store, _))| BackupSource::Running {
                store: store.clone(),
                address: address.clone(),
                name: names.name_of(address),
            })
            .collect();
        Backups::find(nodes).await
    }
}

/// Waits until a disk responds without a problem twice in a row. One response is not enough,
/// because the first request only starts a check of the device.
async fn wait_until_ready(
    name: String,
    store: Arc<dyn ChunkStore>,
    show_progress: &impl Fn(&str),
) -> Option<(Arc<dyn ChunkStore>, NodeIdentity)> {
    let (mut previous_header, mut furthest_progress) = (None, None);
    let mut deadline = Instant::now() + RESPONSE_TIMEOUT;
    while Instant::now() < deadline {
        let status = timeout_at(deadline, store.status()).await.ok()?;
        let (chunks, listing) = match &status {
            Ok(status) => (status.chunks, status.progress(PassKind::Listing)),
            Err(ChunkError::Starting { progress }) => (0, Some(*progress)),
            Err(_) => (0, None),
        };
        if let Some(progress) =
            listing.filter(|progress| Some((chunks, progress.done)) > furthest_progress)
        {
            furthest_progress = Some((chunks, progress.done));
            deadline = Instant::now() + RESPONSE_TIMEOUT;
            show_progress(&format!(
                "{name} is listing its files ({} %)",
                progress.percent()
            ));
        }

        let healthy_status = status
            .ok()
            .filter(|status| listing.is_none() && status.disk_wait_ms < SLOW_DISK_MS);
        let disk_header = healthy_status.and_then(|status| status.identity);
        if let Some(disk_header) = previous_header.and(disk_header) {
            return Some((store, disk_header));
        }
        previous_header = disk_header;
        tokio::time::sleep(gossip::EVERY).await;
    }
    None
}
