//! Lets the nodes read replicas, and finds those that are absent or damaged.

use api::ChunkError;
use domain::NodeId;
use domain::change::BadCopy;
use domain::layout::Layout;
use domain::record::{Replica, UnitRow};

use crate::core::Core;

/// The result of reading the replicas of a chunk or stripe.
#[derive(Debug, Default)]
pub(crate) struct Verified {
    /// Replicas that are absent or damaged.
    pub bad: Vec<BadCopy>,
    /// Number of replicas that could not be read, because their nodes did not respond.
    pub unread: u64,
}

/// Reads the replicas that count, among those for which `which` is true, by index and node. The
/// nodes read their devices, because the page cache can hide damage.
pub(crate) async fn verify(
    core: &Core,
    row: &UnitRow,
    layout: &Layout,
    which: impl Fn(u8, NodeId) -> bool,
) -> Verified {
    let mut verified = Verified::default();
    for (shard, id, replica) in row.replicas() {
        if !layout.counts(replica) || !which(shard, replica.node) {
            continue;
        }
        let Some(store) = core.background_store(replica.node) else {
            verified.unread += 1;
            continue;
        };
        match store.verify(id, true).await {
            Ok(()) => {}
            Err(error) => match bad_copy(shard, replica, &error) {
                Some(bad) => verified.bad.push(bad),
                None => {
                    tracing::debug!(node = %replica.node, chunk = %id, %error, "a file was not \
                    verified");
                    verified.unread += 1;
                }
            },
        }
    }
    verified
}

/// Returns the report about a replica, if `error` shows that it is absent or damaged.
fn bad_copy(shard: u8, replica: &Replica, error: &ChunkError) -> Option<BadCopy> {
    let cause = datapath::cause_of(error)?;
    Some(BadCopy {
        shard,
        node: replica.node,
        incarnation: replica.incarnation,
        cause,
    })
}
