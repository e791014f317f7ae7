//! Puts a chunk or shard on one node, with retries, and measures how long that takes. Each such put
//! is part of a *write*, which sends its data to several nodes and ends once it has a quorum.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use api::chunk_store::CHUNK_TIMEOUT;
use api::{ChunkError, Stored};
use bytes::Bytes;
use domain::view::Health;
use domain::{ChunkId, Crc32c, Incarnation};
use tokio::time::{Instant, timeout_at};

use crate::nodes::{Nodes, Peer};

/// A node that needs this long for a put is marked as slow, so that later requests avoid it.
const SILENT_AFTER: Duration = Duration::from_secs(1);

/// Time during which a write without a quorum retries puts that have timed out. A put can need four
/// syncs, and a slow disk takes two seconds for each.
const SLOW_PUT_WITHIN: Duration = Duration::from_secs(12);

/// How long a put is retried while the node responds that it is busy, and the pause between two
/// attempts.
const BUSY_FOR: Duration = Duration::from_secs(5);
const BUSY_RETRY: Duration = Duration::from_millis(10);

/// Tells the puts of a write whether the write is still waiting for them. Dropping this value sets
/// the flag, which means that the write has ended.
#[derive(Default)]
pub(crate) struct WriteInterest(pub Arc<AtomicBool>);

impl Drop for WriteInterest {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Puts a chunk on one node and records the duration. `is_over` says whether the write has ended.
pub(crate) async fn put(
    nodes: &Nodes,
    peer: &Arc<Peer>,
    chunk: (ChunkId, Crc32c),
    bytes: &Bytes,
    is_over: &AtomicBool,
) -> Result<Incarnation, ChunkError> {
    let begun = Instant::now();
    let mut put = std::pin::pin!(put_with_retries(peer, chunk, bytes, is_over, begun));
    let response = match timeout_at(begun + SILENT_AFTER, put.as_mut()).await {
        Ok(response) => response,
        Err(_) => {
            nodes.mark_slow_and_probe(peer);
            tokio::select! {
                biased;
                response = put => response,
                error = abandoned(nodes, peer, is_over), if peer.store.is_local() => Err(error),
            }
        }
    };

    match response {
        Ok(stored) => {
            peer.stats.put_succeeded(bytes.len(), begun);
            Ok(stored.incarnation)
        }
        Err(error) => {
            match error {
                ChunkError::Unreachable { .. } => {
                    peer.stats.put_abandoned(bytes.len(), begun);
                    nodes.mark_slow_and_probe(peer);
                }
                ChunkError::Full { .. } => peer.stats.note_full(),
                _ => {}
            }
            Err(error)
        }
    }
}

/// Returns when the write has ended and the node is down.
///
/// A put to a disk of this process has no short timeout, so that a slow disk slows the uploads down
/// instead of ending up without its copies. The caller cancels such a put when this function
/// returns, because the puts to a hanging disk would otherwise hold all memory for uploads.
async fn abandoned(nodes: &Nodes, peer: &Peer, is_over: &AtomicBool) -> ChunkError {
    let is_down = || {
        let view = nodes.view();
        let node = view.nodes.iter().find(|node| node.addr == peer.addr);
        node.is_none_or(|node| node.health == Health::Down)
    };
    while !(is_over.load(Ordering::Relaxed) && is_down()) {
        tokio::time::sleep(SILENT_AFTER / 4).await;
    }
    let reason = "its disk is down".into();
    ChunkError::Unreachable { reason }
}

/// Puts a chunk. Repeats it for a while if the node is busy, so that short bursts cause no errors.
///
/// After a timeout, the put is repeated only while its write is still waiting. The node responds to
/// the repeated put as soon as the first put is durable. Once the write has ended, the put gives
/// up, so that a hanging node does not hold memory for long.
async fn put_with_retries(
    peer: &Peer,
    (id, crc): (ChunkId, Crc32c),
    bytes: &Bytes,
    is_over: &AtomicBool,
    begun: Instant,
) -> Result<Stored, ChunkError> {
    loop {
        let sent = Instant::now();
        match peer.store.put(id, crc, bytes.clone()).await {
            Err(ChunkError::Busy) if begun.elapsed() < BUSY_FOR => {
                tokio::time::sleep(BUSY_RETRY).await
            }
            Err(ChunkError::Unreachable { .. })
                if sent.elapsed() >= CHUNK_TIMEOUT
                    && begun.elapsed() < SLOW_PUT_WITHIN
                    && !is_over.load(Ordering::Relaxed) => {}
            response => return response,
        }
    }
}
