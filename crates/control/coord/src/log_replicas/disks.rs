//! Keeps track of the disks that can take a log replica, and of the replica set record on each.
//!
//! A *log replica* is a copy of the sole voter's newest log entries on a data disk, for the case
//! that the voter's *data directory* is lost. A *replica set record* tells a recovery which disks
//! have the replicas, or that the store is in *degraded mode* and acknowledges changes without any.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use api::log_replica::{
    LogEntryFingerprint, LogReplicaContents, LogReplicaRequest, ReplicaSetId, ReplicaSetRecord,
};
use api::{ChunkError, ChunkStore, MetaError};
use domain::Incarnation;
use domain::capacity::device_of;
use domain::hold::{Evidence, HoldCause};
use domain::member::{Address, DiskNames, server_of};
use domain::registry::NodeState;
use domain::view::{Health, NodeView};
use futures_util::future::join_all;
use tokio::time::Instant;

use crate::backups::backup_body::to_meta_failure;
use crate::core::Core;

/// Time limit for each request to a disk. It allows for a slow disk, whose sync can take two
/// seconds.
pub(super) const TIMEOUT: Duration = Duration::from_secs(3);

/// Number of log replicas. With two, no response waits for one slow or dead disk.
const REPLICAS: usize = 2;

/// A disk that is up.
#[derive(Clone)]
pub(super) struct CandidateDisk {
    pub node: NodeView,
    pub location: Location,
    device: Option<u64>,
    store: Arc<dyn ChunkStore>,
    pub stored: StoredRecord,
}

/// Where a disk is, as seen from the data directory of the leader.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Location {
    /// The disk fails together with the data directory, so it gets no log replica.
    SameDevice,
    OtherDevice,
    OtherServer,
}

/// The replica set record that a disk has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum StoredRecord {
    Nothing,
    /// A record that names replica disks. A recovery would rely on them.
    Replicas(ReplicaSetId),
    /// A record of degraded mode.
    Degraded(ReplicaSetId),
}

impl StoredRecord {
    fn of(record: &ReplicaSetRecord) -> Self {
        if record.replica_disks.is_empty() {
            Self::Degraded(record.id)
        } else {
            Self::Replicas(record.id)
        }
    }
}

/// The reason why a request has failed.
#[derive(Clone)]
pub(super) struct DiskFailure {
    /// The disk that has failed. `None` if the fault was the leader's own.
    disk: Option<Address>,
    error: String,
    /// Whether the disk did not respond at all. Such a disk gets no replica set records for now,
    /// because each would wait for the timeout. A disk that only refuses log entries still gets
    /// them.
    pub is_silent: bool,
}

impl DiskFailure {
    /// Returns the error, after the name of the disk.
    pub fn describe(&self, names: &DiskNames) -> String {
        match &self.disk {
            Some(disk) => format!("{}: {}", names.name(disk), self.error),
            None => self.error.clone(),
        }
    }
}

impl From<MetaError> for DiskFailure {
    fn from(error: MetaError) -> Self {
        Self {
            disk: None,
            error: error.to_string(),
            is_silent: false,
        }
    }
}

impl CandidateDisk {
    pub async fn send(
        &self,
        request: LogReplicaRequest,
    ) -> Result<LogReplicaContents, DiskFailure> {
        let response = tokio::time::timeout(TIMEOUT, self.store.log_replica(request)).await;
        let response = response.unwrap_or_else(|_| {
            let reason = format!("it took more than {TIMEOUT:?}");
            Err(ChunkError::Unreachable { reason })
        });
        response.map_err(|error| DiskFailure {
            disk: Some(Address::decode(&self.node.addr)),
            error: error.to_string(),
            is_silent: matches!(error, ChunkError::Unreachable { .. }),
        })
    }
}

/// The disks, as a leader has found them.
#[derive(Default)]
pub(super) struct Disks {
    /// The disks that respond, and that have described their log replicas.
    pub known: BTreeMap<Incarnation, CandidateDisk>,
    /// The disks that have failed recently, and get no log replica for now.
    pub failed: BTreeMap<Incarnation, (Instant, DiskFailure)>,
    /// Whether the store may have a second device, even if that is down.
    pub has_other_device: bool,
    /// Whether the store may have a second server, even if that is down.
    pub has_other_server: bool,
    /// The address of a disk whose log replica has entries that this log lacks.
    pub disk_ahead_of_log: Option<String>,
    /// Number of disks in the store, including those that are down.
    registered_count: usize,
    /// The disks of this server that have been seen on other devices than the data directory,
    /// including those that are down.
    local_disks: Vec<Incarnation>,
    own_device: Option<u64>,
}

impl Disks {
    /// Forgets the disks that are no longer up, and asks new disks about their log replicas.
    pub async fn refresh(&mut self, core: &Core) -> Result<(), MetaError> {
        if self.own_device.is_none() {
            let space = core.group.disk_space().await.map_err(to_meta_failure)?;
            self.own_device = Some(device_of(space.device));
        }
        let new = self.update_from_view(core);
        let requests = new
            .values()
            .map(|disk| disk.send(LogReplicaRequest::Describe));
        let responses = join_all(Vec::from_iter(requests)).await;

        for ((id, mut disk), response) in new.into_iter().zip(responses) {
            match response {
                Ok(LogReplicaContents {
                    replica_set,
                    last_entry: end,
                    ..
                }) => {
                    if let Some(end) = end.filter(|end| end.generation == disk.node.generation)
                        && !is_in_log(core, end).await
                    {
                        self.disk_ahead_of_log = Some(disk.node.addr.clone());
                    }
                    disk.stored = replica_set
                        .as_ref()
                        .map_or(StoredRecord::Nothing, StoredRecord::of);
                    self.known.insert(id, disk);
                }
                Err(failure) => self.fail(id, failure),
            }
        }
        Ok(())
    }

    /// Stops all changes if a log replica is ahead of this log. Otherwise an old copy of the data
    /// directory would overwrite the newer replica.
    pub async fn fence(&self, core: &Core, term: u64) -> Result<(), MetaError> {
        let is_marked_outdated = core.view.get().outdated.is_some();
        let Some(addr) = self
            .disk_ahead_of_log
            .as_ref()
            .filter(|_| !is_marked_outdated)
        else {
            return Ok(());
        };
        tracing::error!(
            addr,
            "a log replica on a disk is newer than this metadata, so the store accepts no \
             changes; `kvfs status` shows the next step"
        );
        let cause = HoldCause::OutdatedMetadata {
            address: Address::decode(addr),
            evidence: Evidence::LogReplica,
        };
        let commands = vec![meta::hold_command(&core.read_any().await?, cause)?];
        let proposed = core.group.propose_in(Some(term), commands).await;
        proposed.map_err(|error| core.to_meta_error(error))?;
        core.refresh_view().await
    }

    pub fn fail(&mut self, id: Incarnation, failure: DiskFailure) {
        if failure.is_silent {
            self.known.remove(&id);
        }
        self.failed.insert(id, (Instant::now(), failure));
    }

    /// Returns the best disks for the log replicas, on different devices. Prefers the disks for
    /// which `has_replica` says that they already have a replica.
    pub fn choose(&self, has_replica: impl Fn(&Incarnation) -> bool) -> BTreeSet<Incarnation> {
        let mut usable = Vec::from_iter(self.on_other_devices());
        usable.retain(|(id, _)| !self.failed.contains_key(id));
        if usable
            .iter()
            .any(|(_, disk)| disk.location == Location::OtherServer)
        {
            usable.retain(|(_, disk)| disk.location == Location::OtherServer);
        }
        // The smallest disks get the fewest chunks, so their syncs wait the least.
        usable.sort_by_key(|(id, CandidateDisk { node, .. })| {
            (
                node.state != NodeState::In,
                !has_replica(id),
                node.weight,
                node.id,
            )
        });
        let mut devices = BTreeSet::new();
        usable.retain(|(_, disk)| devices.insert(disk.device));
        usable
            .into_iter()
            .take(REPLICAS)
            .map(|(id, _)| *id)
            .collect()
    }

    /// Returns whether a disk of this server that could take a record is silent, and so may be
    /// spinning up. A disk that responds with an error is awake.
    pub fn may_spin_up(&self) -> bool {
        self.local_disks.iter().any(|id| {
            let failure = self.failed.get(id);
            !self.known.contains_key(id) && failure.is_none_or(|(_, failure)| failure.is_silent)
        })
    }

    /// Returns the known disks that would survive the loss of the data directory.
    pub fn on_other_devices(&self) -> impl Iterator<Item = (&Incarnation, &CandidateDisk)> {
        self.known
            .iter()
            .filter(|(_, disk)| disk.location != Location::SameDevice)
    }

    /// Stores a record that names replica disks. Returns whether all its recipients have it.
    ///
    /// A disk on the same device as the data directory usually needs no record. But it may have an
    /// old one, from before the data directory was moved to its device. It then gets the new record
    /// too, because a recovery could otherwise trust the old one.
    pub async fn record_replicas(&mut self, record: &ReplicaSetRecord) -> bool {
        let is_needed = |disk: &CandidateDisk| {
            disk.stored != StoredRecord::Replicas(record.id)
                && (disk.location != Location::SameDevice || disk.stored != StoredRecord::Nothing)
        };
        self.send_record(record, is_needed).await
    }

    /// Stores a record of degraded mode. Returns whether a recovery would now know that the log
    /// replicas are incomplete.
    pub async fn record_degraded_mode(
        &mut self,
        record: &ReplicaSetRecord,
        is_sole_voter: bool,
    ) -> bool {
        // An absent disk may still have a record that names replica disks. The other disks then
        // need a newer record, so that a recovery does not trust the old one.
        let must_supersede_old_record = is_sole_voter && self.known.len() < self.registered_count;
        let current = StoredRecord::Degraded(record.id);
        let is_needed = |disk: &CandidateDisk| match disk.stored {
            StoredRecord::Replicas(_) => true,
            stored => must_supersede_old_record && stored != current,
        };
        self.send_record(record, is_needed).await;
        debug_assert!(
            self.known
                .values()
                .all(|disk| !matches!(disk.stored, StoredRecord::Replicas(_))),
            "no disk that responds may keep naming replica disks"
        );
        self.known.len() == self.registered_count
            || self
                .on_other_devices()
                .any(|(_, disk)| disk.stored == current)
    }

    /// Sends a record to the known disks that need it. Returns whether all of them have stored it.
    async fn send_record(
        &mut self,
        replica_set: &ReplicaSetRecord,
        is_needed: impl Fn(&CandidateDisk) -> bool,
    ) -> bool {
        let mut ids = Vec::from_iter(self.known.keys().copied());
        ids.retain(|id| is_needed(&self.known[id]));
        let send =
            |id| self.known[id].send(LogReplicaRequest::StoreReplicaSet(replica_set.clone()));
        let responses = join_all(Vec::from_iter(ids.iter().map(send))).await;
        let is_complete = responses.iter().all(Result::is_ok);

        for (id, response) in ids.into_iter().zip(responses) {
            if let Err(failure) = response {
                self.known.remove(&id);
                self.fail(id, failure);
            } else if let Some(disk) = self.known.get_mut(&id) {
                disk.stored = StoredRecord::of(replica_set);
            }
        }
        is_complete
    }

    /// Forgets the disks that are no longer up. Returns the disks that are up, and were not asked
    /// about their log replicas yet.
    fn update_from_view(&mut self, core: &Core) -> BTreeMap<Incarnation, CandidateDisk> {
        let leader = core.group.leadership().leader.unwrap_or_default().1;
        let mut up = BTreeSet::new();
        let mut new = BTreeMap::new();
        self.has_other_device = false;
        self.has_other_server = false;
        self.local_disks.clear();
        let view = core.view.get();
        self.registered_count = view.nodes.len();
        for node in &view.nodes {
            let server = node.server();
            let is_remote = server.is_some() && server != server_of(&leader);
            let device = (core.probes.lock().get(&node.id))
                .and_then(|probe| Some(device_of(probe.status.as_ref()?.device)));
            let location = if is_remote {
                Location::OtherServer
            } else if device == self.own_device {
                Location::SameDevice
            } else {
                Location::OtherDevice
            };
            self.has_other_device |= location != Location::SameDevice;
            self.has_other_server |= is_remote;
            if location == Location::OtherDevice && device.is_some() {
                self.local_disks.extend(node.incarnation);
            }

            let Some(id) = node.incarnation.filter(|_| node.health == Health::Up) else {
                continue;
            };
            up.insert(id);
            if let Some(known) = self.known.get_mut(&id) {
                known.node.clone_from(node);
                known.location = location;
            } else if !self.failed.contains_key(&id) {
                let disk = CandidateDisk {
                    node: node.clone(),
                    store: core.connect.connect(node),
                    location,
                    device,
                    stored: StoredRecord::Nothing,
                };
                new.insert(id, disk);
            }
        }
        self.known.retain(|id, _| up.contains(id));
        self.failed.retain(|id, _| up.contains(id));
        new
    }
}

async fn is_in_log(core: &Core, end: LogEntryFingerprint) -> bool {
    if end.index > core.group.status().last_log {
        return false;
    }
    // A purged entry cannot be compared, so it counts as matching.
    let entries = core.group.entries(end.index..=end.index).await;
    let mut entries = entries.iter().flatten();
    entries.all(|entry| LogEntryFingerprint::of(end.generation, entry) == end)
}
