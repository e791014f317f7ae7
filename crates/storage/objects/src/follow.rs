//! The background tasks of a gateway. They keep its *view* (the list of nodes and their health) up
//! to date, confirm late responses, and report damaged copies.
//!
//! A *late response* comes from a node that has stored its copy after the upload was committed. To
//! confirm it means to record that copy in the metadata. Each such change needs the gateway's
//! *lease*, its renewable permission to commit.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::Metadata;
use api::metadata::{BUSY_CLIENTS, Changed, REPORT_EVERY};
use datapath::{LateAck, Nodes};
use domain::LogPosition;
use domain::change::{Change, LateReplica};
use domain::view::ClusterView;
use platform::sync::watch;
use tokio::sync::mpsc;

use crate::lease::{LeaseKeeper, WatermarkGuard};

/// Longest time until late responses are confirmed.
const CONFIRM_EVERY: Duration = Duration::from_secs(1);

/// Largest number of responses in one command.
const CONFIRM_BATCH: usize = 512;

/// Pause after a failed request for the view.
const RETRY_EVERY: Duration = Duration::from_millis(200);

/// Keeps `sender` at the newest view. Never returns.
pub(crate) async fn watch_view(meta: Arc<dyn Metadata>, sender: watch::Sender<Arc<ClusterView>>) {
    let mut known = 0;
    loop {
        match meta.view(known).await {
            Ok(view) if view.revision != known => {
                known = view.revision;
                sender.send_replace(Arc::new(view));
            }
            Ok(_) => {}
            Err(error) => {
                tracing::debug!(%error, "the view could not be polled");
                tokio::time::sleep(RETRY_EVERY).await;
            }
        }
    }
}

/// Confirms responses that arrived after their commit, in batches. If a response is lost, the chunk
/// stays degraded.
pub(crate) async fn confirm_late(meta: Arc<dyn Metadata>, mut responses: mpsc::Receiver<LateAck>) {
    let mut batch = Vec::new();
    while responses.recv_many(&mut batch, CONFIRM_BATCH).await > 0 {
        // Collect a batch first. A node that is always late causes a response for each put, perhaps
        // thousands per second.
        let fill = async {
            while batch.len() < CONFIRM_BATCH
                && let Some(response) = responses.recv().await
            {
                batch.push(response);
            }
        };
        // If no more responses arrive, the existing ones are confirmed after this time.
        tokio::time::timeout(CONFIRM_EVERY, fill).await.ok();
        for (guard, change) in confirmations(&batch) {
            tell(&*meta, guard, change).await;
        }
        // Each response holds a guard that delays garbage collection, so drop them now.
        batch.clear();
    }
}

/// Groups late responses into one change for each lease under which their puts have run.
///
/// Confirming them with a later lease would be wrong: after the lease of a put has ended, garbage
/// collection may delete its chunks, and the metadata would record copies that no longer exist. A
/// confirmation with an ended lease is refused instead.
fn confirmations(batch: &[LateAck]) -> Vec<(&WatermarkGuard, Change)> {
    let mut leases: BTreeMap<LogPosition, (&WatermarkGuard, Vec<LateReplica>)> = BTreeMap::new();
    for late in batch {
        // Every upload puts a guard of this type into `hold`.
        let Some(guard) = late.hold.downcast_ref::<WatermarkGuard>() else {
            continue;
        };
        let of_lease = leases.entry(guard.lease());
        let (_, replicas) = of_lease.or_insert_with(|| (guard, Vec::new()));
        replicas.push(late.replica);
    }

    let change = |(guard, late)| (guard, Change::Confirm { late });
    leases.into_values().map(change).collect()
}

/// Reports damaged and missing copies to the metadata, one after another.
pub(crate) async fn report_bad(
    meta: Arc<dyn Metadata>,
    keeper: LeaseKeeper,
    mut reports: mpsc::Receiver<Change>,
) {
    while let Some(report) = reports.recv().await {
        if let Some(guard) = keeper.begin() {
            tell(&*meta, &guard, report).await;
        }
    }
}

/// Returns whether clients are busy, from the requests that have `begun` since the last report and
/// those that are `running`. They are busy with many short requests, or with several long ones. A
/// health check or a slow download must not slow down the repairs.
fn are_clients_busy(begun: u64, running: usize) -> bool {
    begun >= 20 || begun > 0 && running >= 3
}

/// Reports every second whether this gateway's clients are busy, and what it observes of nodes that
/// are silent or not up. Sends nothing if there is nothing to report.
pub(crate) async fn report_nodes(meta: Arc<dyn Metadata>, keeper: LeaseKeeper, nodes: Nodes) {
    loop {
        let (before, _) = keeper.requests();
        tokio::time::sleep(REPORT_EVERY).await;
        let mut seen = nodes.doubtful();
        let (begun, running) = keeper.requests();
        if are_clients_busy(begun - before, running) {
            seen.push(BUSY_CLIENTS);
        }
        let Some(lease) = keeper.lease().filter(|_| !seen.is_empty()) else {
            continue;
        };
        if let Err(error) = meta.report_nodes(lease, &seen).await {
            tracing::debug!(%error, "a report on nodes was lost");
        }
    }
}

/// Sends a change with the lease of `guard`.
async fn tell(meta: &dyn Metadata, guard: &WatermarkGuard, change: Change) {
    let request = guard.request();
    match meta.change(request.session(), change).await {
        Ok(Changed {
            outcome: Err(refusal),
            ..
        }) => tracing::debug!(%refusal, "a note to the metadata was refused"),
        Ok(_) => {}
        Err(error) => tracing::debug!(%error, "a note to the metadata was lost"),
    }
}

#[cfg(test)]
mod tests {
    use domain::change::ShardAt;
    use domain::stripe::Unit;
    use domain::{ChunkId, ClassId, Incarnation, NodeId};

    use super::*;

    #[test]
    fn clients_are_busy_with_many_short_or_several_long_requests() {
        for (case, begun, running, expected) in [
            ("nobody", 0, 0, false),
            ("health checks", 3, 1, false),
            ("slow downloads", 0, 8, false),
            ("large uploads", 1, 8, true),
            ("one fast client", 500, 0, true),
        ] {
            assert_eq!(are_clients_busy(begun, running), expected, "{case}");
        }
    }

    #[test]
    fn late_responses_are_confirmed_under_the_leases_of_their_puts() {
        let keeper = LeaseKeeper::new();
        let mut batch = Vec::new();
        for (lease, node) in [(1, 1), (2, 2), (2, 3)] {
            keeper.set_lease(LogPosition::new(lease, 0));
            let hold = Arc::new(keeper.begin().unwrap());
            let replica = LateReplica {
                shard: ShardAt {
                    class: ClassId(0),
                    unit: Unit::Chunk(ChunkId::of(b"chunk")),
                    index: 0,
                },
                node: NodeId(node),
                incarnation: Incarnation(7),
            };
            batch.push(LateAck { replica, hold });
        }

        let mut found = Vec::new();
        for (guard, change) in confirmations(&batch) {
            let Change::Confirm { late } = change else {
                panic!("{change:?}")
            };
            found.push((
                guard.lease().index(),
                late.iter()
                    .map(|replica| replica.node.0)
                    .collect::<Vec<_>>(),
            ));
        }

        assert_eq!(found, [(1, vec![1]), (2, vec![2, 3])]);
    }
}
