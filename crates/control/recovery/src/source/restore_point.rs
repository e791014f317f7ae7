//! What a restore needs from a backup. The crate `offsite` implements these traits for a backup
//! *target*, the directory or bucket at another site, and [`crate::BackupFile`] for a file.

use std::sync::Arc;

use admin_api::recovery::offsite::SpaceNeeded;
use admin_api::recovery::restore::RestorePoint;
use anyhow::Result;
use async_trait::async_trait;
use client::backups::StoreClient;
use platform::Disk;
use serde::Serialize;

use crate::source::candidate::Candidate;

/// A backup, and the operator's choice of one of its restore points. It is read only by the
/// command, so that its keys and credentials never reach a server.
#[async_trait(?Send)]
pub trait RestoreSource {
    /// Identifies the backup, however the operator has spelled its location.
    fn id(&self) -> String;

    /// Returns the id of the store from which the backup was made, in hex.
    fn cluster_id(&self) -> String;

    /// Reads the metadata of the chosen restore point. Fails if the backup lacks the data of some
    /// objects, unless `accepts_loss` is set.
    ///
    /// It is not called for a restore that has already committed, because a time such as `2h ago`
    /// may name another point by now.
    async fn load(&self, accepts_loss: bool) -> Result<LoadedPoint>;

    /// Returns the data of the objects, or `None` if the backup is a file with only metadata.
    fn data(&self) -> Option<&dyn DataSource>;
}

/// The chunks of a backup.
#[async_trait(?Send)]
pub trait DataSource {
    /// Returns the id of the store from which the backup was made, in hex.
    fn cluster_id(&self) -> String;

    /// Sends the store each chunk and stripe that its disks lack and that the backup has, and
    /// counts them in `report`. Can be repeated.
    async fn send_missing(&self, store: &StoreClient, report: &mut DataRestoreReport)
    -> Result<()>;
}

/// The metadata of a restore point, and what the backup has of its data.
pub struct LoadedPoint {
    /// The name and the time of the point.
    pub point: RestorePoint,
    /// The metadata.
    pub candidate: Candidate,
    /// The file system of the candidate.
    pub disk: Arc<dyn Disk>,
    /// Number of objects and versions of which the backup lacks a chunk.
    pub lost_objects: u64,
    /// The first of their names.
    pub lost_names: Vec<String>,
    /// The bytes of all chunks in the backup that the point uses, without copies and parity.
    pub data_bytes: u64,
    /// The space that those chunks take on the disks of a store.
    pub space: SpaceNeeded,
}

/// The result of a *data restore*, which copies the missing chunks from a backup into a store.
#[derive(Clone, Debug, Default, Serialize)]
pub struct DataRestoreReport {
    /// Number of chunks and stripes that were sent.
    #[serde(rename = "sent")]
    pub sent_units: u64,
    /// Their bytes.
    pub bytes: u64,
    /// Number of chunks and stripes that neither the disks nor the target have.
    #[serde(rename = "lacking")]
    pub missing_units: u64,
    /// Whether any object needs the lacking chunks and stripes. If not, they belong to old backups
    /// of the metadata.
    pub has_lost_objects: bool,
    /// The disks that are down or lost. They may include disks that were removed after the restore
    /// point, because the restored metadata still lists them.
    pub disks_down: Vec<String>,
    /// Why the store still blocks all deletes on its disks, if it does. A restore sets such a
    /// *hold*.
    pub hold: Option<String>,
    /// Whether notifications and lifecycle rules are paused since a restore.
    pub is_paused: bool,
    /// Whether the store was waiting for its data after a restore of its metadata.
    pub completes_restore: bool,
    /// The store's description of that restore, which names the time of its restore point.
    pub restore: Option<String>,
}
