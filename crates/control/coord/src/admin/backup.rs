//! Backups: streams the metadata of a running cluster.
//!
//! A backup reads the tables as of one moment, after a linearizable read. So it contains everything
//! that was acknowledged before it was requested. Commands continue meanwhile. If the client reads
//! slowly, the backup is spooled to a file on the metadata disk. To limit that space, only a few
//! backups run at a time, and a backup is dropped when its connection closes.

use admin_api::endpoints::requests::{Force, Nothing};
use admin_api::recovery::meta_admin::{BackupHistory, InventoryReport, StateHash};
use admin_api::{AdminError, endpoints};
use axum::response::Response;
use bootstrap::admin_router::render;
use bytes::Bytes;
use consensus::snapshot::{self, state_hash};
use domain::id::hex;
use futures_util::stream;
use tokio::sync::OwnedSemaphorePermit;

use super::routing::{Outcome, Routes, render_backup};
use crate::admin::hold;
use crate::backups::{node_backups, scheduled_backups};
use crate::core::BACKUPS_AT_A_TIME;
use crate::service::Coordinator;

/// Adds the routes.
pub(super) fn add_to(routes: Routes) -> Routes {
    routes
        .raw(&endpoints::BACKUP.route, backup)
        .raw(&endpoints::BACKUP_HISTORY.route, history)
        .serve(&endpoints::STATE_HASH, |coordinator, _, _| async move {
            coordinator.state_hash().await
        })
        .serve(&endpoints::HOLD, |coordinator, _, _| async move {
            coordinator.hold().await
        })
        .serve(&endpoints::AUDIT_HOLD, |coordinator, _, _| async move {
            coordinator.check_inventory().await
        })
        .serve(&endpoints::RELEASE_HOLD, release_hold)
}

async fn backup(coordinator: Coordinator, _: String, _: Bytes) -> Response {
    let segments = |backup| {
        stream::try_unfold(backup, |mut backup: Backup| async move {
            Ok(backup.next().await?.map(|segment| (segment, backup)))
        })
    };
    render_backup(coordinator.backup().await.map(segments))
}

async fn release_hold(
    coordinator: Coordinator,
    Force { force }: Force,
    _: Nothing,
) -> Outcome<InventoryReport> {
    match force.as_str() {
        "" | "0" => coordinator.release_hold(false).await,
        "1" => coordinator.release_hold(true).await,
        _ => Err(AdminError::Invalid("force must be 0 or 1".into())),
    }
}

/// Lists the scheduled backups. Without any, the response has only one field, for compatibility
/// with the older Go implementation of kvfs.
async fn history(coordinator: Coordinator, _: String, _: Bytes) -> Response {
    match coordinator.backup_history().await {
        Ok(history) if !history.enabled && history.on_nodes.is_none() => {
            render(Ok(serde_json::json!({ "enabled": false })))
        }
        history => render(history),
    }
}

impl Coordinator {
    /// Starts a backup. It contains all changes that were acknowledged before.
    pub async fn backup(&self) -> Result<Backup, AdminError> {
        let permit = self.acquire_backup_permit()?;
        let stream = self.core.group.backup(self.core.clock.wall_ms()).await;
        let stream = stream.map_err(|error| AdminError::Unavailable(error.to_string()))?;
        tracing::info!(
            index = stream.header().index(),
            "starting a metadata backup"
        );
        Ok(Backup {
            stream,
            _permit: permit,
        })
    }

    /// Returns the state of scheduled backups.
    pub async fn backup_history(&self) -> Result<BackupHistory, AdminError> {
        Ok(BackupHistory {
            on_nodes: node_backups::history(&self.core)?,
            ..scheduled_backups::history(&self.core).await?
        })
    }

    /// Returns the hold, which suspends all deletes, for example after a restore. Also returns the
    /// results of the inventory check, a comparison of the disks with the metadata that must
    /// precede the end of the hold.
    pub async fn hold(&self) -> Result<InventoryReport, AdminError> {
        hold::report(&self.core).await
    }

    /// Begins an inventory check of all nodes, unless one is running.
    pub async fn check_inventory(&self) -> Result<InventoryReport, AdminError> {
        hold::begin(&self.core).await
    }

    /// Lifts the hold on deletes. Fails until an inventory check for this hold has finished.
    /// Without `force`, it also fails if that check has found objects without their chunks, files
    /// without a record, or nodes that do not respond.
    pub async fn release_hold(&self, force: bool) -> Result<InventoryReport, AdminError> {
        hold::release(&self.core, force).await
    }

    /// Returns a hash of all metadata, including every acknowledged change. This reads all rows.
    pub async fn state_hash(&self) -> Result<StateHash, AdminError> {
        let _permit = self.acquire_backup_permit()?;
        let rows = self
            .core
            .group
            .read()
            .await
            .map_err(|error| AdminError::Unavailable(error.to_string()))?;
        let hash = platform::disk::run(&**self.core.group.disk(), move || {
            Ok((rows.index(), state_hash(&rows)?))
        })
        .await;
        let (index, hash) = hash.map_err(|error| AdminError::Unavailable(error.to_string()))?;
        Ok(StateHash {
            index,
            hash: hex(&hash),
        })
    }

    fn acquire_backup_permit(&self) -> Result<OwnedSemaphorePermit, AdminError> {
        let permit = self.core.backups.backup_permits.clone().try_acquire_owned();
        permit.map_err(|_| {
            AdminError::Conflict(format!(
                "{BACKUPS_AT_A_TIME} reads of all metadata are in progress; try again when one of \
                 them has finished"
            ))
        })
    }
}

/// A backup that is being read.
pub struct Backup {
    stream: snapshot::SpooledStream,
    _permit: OwnedSemaphorePermit,
}

impl Backup {
    /// Returns the next block of the backup, or `None` after the last block. A stream without its
    /// trailer is incomplete.
    pub async fn next(&mut self) -> Result<Option<Bytes>, AdminError> {
        let read =
            |error| AdminError::Unavailable(format!("the tables could not be read: {error}"));
        self.stream.next_block().await.map_err(read)
    }
}
