//! Marks the data disks when a metadata change does not reach the metadata backup on those disks,
//! so that a later recovery knows that it lacks the change.
//!
//! A mark is a file that names the log index of the change. Marks never have to be removed, because
//! any backup that includes that index makes them obsolete.

use std::sync::Arc;
use std::time::Duration;

use anyhow::Result;
use domain::member::DiskId;
use futures_util::future::join_all;

use crate::config::ClusterConfig;
use crate::disks::{LocalDisks, mounts};
use crate::identity::{ServerIdentity, disk_labels};
use crate::peers::calls;
use crate::peers::leader::ToLeader;
use crate::peers::network::Network;
use crate::process::{Process, STEP_TIMEOUT};

/// Interval between checks. A change without a backup is marked after one to two intervals. Its
/// backup usually follows within ten seconds.
const CHECK_INTERVAL: Duration = Duration::from_secs(20);

/// Compares the log of this server with the metadata backup on the data disks.
pub struct UnsavedChanges {
    pub process: Arc<Process>,
    pub settings: Arc<ClusterConfig>,
    pub identity: Arc<ServerIdentity>,
    pub network: Arc<Network>,
    pub leader: ToLeader,
    pub local_disks: Arc<LocalDisks>,
}

/// Marks the disks whenever a change stays without a backup, until the future is dropped.
pub async fn watch(unsaved: Arc<UnsavedChanges>) {
    let mut first = 0;
    loop {
        let last = applied(&unsaved.process);
        tokio::time::sleep(CHECK_INTERVAL).await;
        match mark_disks(&unsaved, first, last).await {
            Ok(()) => first = last + 1,
            Err(error) => tracing::debug!(%error, "the log was not searched, will retry"),
        }
    }
}

/// Backs up the last changes before a stop, and marks the disks if that fails.
pub async fn flush_backups(unsaved: &UnsavedChanges) -> Result<()> {
    let last = applied(&unsaved.process);
    let flushed = calls::flush_backups(
        &unsaved.process,
        &unsaved.settings,
        &unsaved.network,
        &unsaved.leader,
    )
    .await;
    if !matches!(flushed, Ok(true)) {
        tokio::time::timeout(STEP_TIMEOUT, mark_disks(unsaved, 0, last)).await??;
    }
    flushed.map(drop)
}

fn applied(process: &Process) -> u64 {
    process.group().map_or(0, |group| group.status().applied)
}

/// Finds the last change in the log entries `first..=last` that the backup lacks, and marks the
/// disks with its index.
async fn mark_disks(unsaved: &UnsavedChanges, first: u64, last: u64) -> Result<()> {
    let is_off = unsaved
        .process
        .coordinator_config()?
        .loops
        .node_backups_every
        .is_zero();
    // Mark nothing if this metadata is older than the disks. Outdated metadata refuses all changes,
    // so the entries in its log were never acknowledged, and losing them does no harm.
    let Some(own) = unsaved
        .leader
        .local_coordinator()
        .filter(|own| !is_off && own.outdated().is_none())
    else {
        return Ok(());
    };
    let saved = meta::backups::newest_restorable(&own.group().stale_read()?)?;
    let first = first.max(saved.map_or(0, |backup| backup.index + 1));
    let Some(change) = recovery::changes::last_change(own.group(), first..=last).await? else {
        return Ok(());
    };

    let mut disks: Vec<_> = unsaved
        .identity
        .server_file
        .lock()
        .used()
        .cloned()
        .collect();
    disks.retain(|disk| {
        let address = DiskId::new(&unsaved.identity.name, disk.slot).address();
        unsaved.local_disks.local_node(&address).works()
    });
    join_all(disks.into_iter().map(|disk| async move {
        let written = mounts::in_node_directory(&unsaved.local_disks, disk.slot, move |node| {
            disk_labels::write_unsaved(node, change.index)
        });
        if let Err(error) = written.await {
            tracing::warn!(slot = disk.slot, %error,
                "failed to record that the last changes have no metadata backup, so a recovery \
                 might not warn about their loss");
        }
    }))
    .await;
    Ok(())
}
