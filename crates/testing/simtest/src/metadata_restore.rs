//! Restores the metadata of a cluster with one coordinator, as `kvfs meta restore` does.

use std::path::Path;
use std::time::Duration;

use futures_util::future::LocalBoxFuture;
use sim::cluster::Cluster;
use sim::process_id::ProcessId;

use crate::stopped_host;

/// Long enough for the gateways' leases to expire, and for the leader to compare the files of a
/// small store with the metadata.
const SETTLE: Duration = Duration::from_secs(15);

/// Writes a backup, cuts the power and restores the backup. Then allows deletes again, which every
/// restore suspends.
pub fn from_new_backup(cluster: &Cluster) -> LocalBoxFuture<'_, Result<(), String>> {
    Box::pin(async move {
        restore(cluster)
            .await
            .map_err(|error| format!("restoring the metadata: {error}"))
    })
}

async fn restore(cluster: &Cluster) -> Result<(), Box<dyn std::error::Error>> {
    let coordinator = || cluster.coordinator().ok_or("no coordinator runs");
    let mut backup = coordinator()?.backup().await?;
    let mut bytes = Vec::new();
    while let Some(piece) = backup.next().await? {
        bytes.extend(piece);
    }
    drop(backup);
    cluster.power_cut();

    let new = simio::sim_disk::SimDisk::new(0);
    platform::disk::replace(&new, Path::new("/backup"), &bytes)?;
    let host = stopped_host::host(&new, sim::configs::META, cluster.clock().clone());
    Box::pin(host.restore_file("/backup".into())).await?;
    cluster
        .power()
        .disk(ProcessId::Coordinator(0))
        .restore(&new);
    cluster.restart().await?;

    // waits: in simulated time, until the leader has probed the nodes.
    tokio::time::sleep(SETTLE).await;
    coordinator()?.check_inventory().await?;
    // waits: in simulated time, until the files have been compared with the metadata.
    tokio::time::sleep(SETTLE).await;
    // Force the resumption of deletes. The coordinator would otherwise refuse, because interrupted
    // uploads have left files that the metadata does not know.
    match coordinator()?.release_hold(true).await?.objects_hurt {
        0 => Ok(()),
        hurt => Err(format!("{hurt} objects lack chunks").into()),
    }
}
