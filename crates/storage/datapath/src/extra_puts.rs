//! Limits the puts that writes start beside silent ones, so that an overload does not feed itself.
//!
//! Each write has a few extra puts, and all writes of a gateway share [`GATEWAY_LIMIT`]. A node
//! that is down is not merely slow, so it is replaced without these limits, once for each
//! copy or shard. No limit depends on the number of nodes.
//!
//! Source: the hedging policy of gRPC, which limits both a call and its channel.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::Instant;

/// Extra puts of one chunk. Two replace the copies that one of three servers has of up to six.
pub(crate) const WRITE_LIMIT: usize = 2;

/// Extra puts of all unfinished writes. A guess. One that helps ends its write in milliseconds.
pub(crate) const GATEWAY_LIMIT: usize = 64;

/// An older write asks no further node. Otherwise it would wait for the timeout of each in turn.
const START_WITHIN: Duration = Duration::from_secs(30);

/// The extra puts of one write.
pub(crate) struct ExtraPuts {
    gateway: Arc<Semaphore>,
    permits: Vec<OwnedSemaphorePermit>,
    limit: usize,
    /// Number of puts in place of nodes that are down.
    replaced: usize,
    begun: Instant,
}

impl ExtraPuts {
    pub fn new(gateway: Arc<Semaphore>, limit: usize) -> Self {
        Self {
            gateway,
            permits: Vec::new(),
            limit,
            replaced: 0,
            begun: Instant::now(),
        }
    }

    /// Returns whether it is too late for any further put, even in place of a failed one.
    pub fn is_expired(&self) -> bool {
        self.begun.elapsed() > START_WITHIN
    }

    /// Returns `true` if another put is allowed, and counts it. `down` copies or shards wait for
    /// nodes that are down.
    pub fn take(&mut self, down: usize) -> bool {
        if self.replaced < down {
            self.replaced += 1;
            return true;
        }
        if self.permits.len() < self.limit
            && let Ok(permit) = self.gateway.clone().try_acquire_owned()
        {
            self.permits.push(permit);
            return true;
        }
        false
    }
}
