//! Gives each server the proof that a recovery was complete.
//!
//! The recovering server stores the id of the replica set record that has proved this, next to its
//! log. If the lost data directory returns, that id shows that it has no further change, so it can
//! be put aside (`DataDir::is_replaced_by`). In a cluster, the directory returns to another server
//! than the one that has recovered the store. That server would find two data directories, and
//! without the id it would refuse to start.

use std::path::PathBuf;
use std::sync::Arc;

use api::log_replica::{PROVEN_REPLICA_SET_FILE, ReplicaSetId};
use domain::codec;
use membership::Report;
use platform::workers::blocking;

use crate::data_dir::DataDir;
use crate::identity::ServerIdentity;
use crate::peers::network::Network;

/// Returns the proof in a data directory. An unreadable file proves nothing.
pub fn read(data_dir: &DataDir) -> Option<ReplicaSetId> {
    let bytes = blocking(|| platform::disk::read(&*data_dir.disk, &path(data_dir))).ok()?;
    codec::decode(&bytes).ok()
}

/// Waits for the leader of `generation`, which this server has joined, and stores the leader's
/// proof if it has one.
pub async fn copy_from_leader(
    identity: Arc<ServerIdentity>,
    network: Arc<Network>,
    generation: u64,
) {
    let own_report = &network.gossiper.report;
    if own_report.lock().proven_replica_set.is_some() {
        return;
    }
    let leads = |report: &Report| {
        report.leads && report.log.is_some_and(|log| log.generation == generation)
    };
    let mut rounds = network.responses.subscribe();
    let proof = loop {
        if let Some(leader) = network.reports().into_values().find(leads) {
            break leader.proven_replica_set;
        }
        // This cannot fail, because `network` owns the sender.
        rounds.changed().await.ok();
    };

    let Some(proof) = proof else { return };
    let data_dir = &identity.data_dir;
    match data_dir.write(&path(data_dir), &codec::encode(&proof)) {
        Ok(()) => own_report.lock().proven_replica_set = Some(proof),
        Err(error) => tracing::warn!(
            "failed to record that the last recovery was complete; the next start tries again: \
             {error:#}"
        ),
    }
}

fn path(data_dir: &DataDir) -> PathBuf {
    data_dir.meta().join(PROVEN_REPLICA_SET_FILE)
}
