//! The state that all handlers share.

use std::sync::Arc;

use axum::http::HeaderValue;
use bootstrap::audit::Audit;
use bootstrap::metrics::{Counters, Metrics};
use objects::Objects;
use platform::Clock;

use crate::auth::Auth;

/// The state of the native (non-S3) API of a gateway.
#[derive(Clone)]
pub struct Edge {
    /// The object service.
    pub objects: Objects,
    /// Authentication of requests.
    pub auth: Auth,
    /// Clock for the expiry of signatures.
    pub clock: Arc<dyn Clock>,
    /// Counters of this gateway.
    pub counts: Counts,
    /// The audit log, if there is one.
    pub audit: Option<Audit>,
    /// If this gateway is read-only (`EDGE_ROLE=follower`), the address of the gateway that accepts
    /// writes.
    pub writes_go_to: Option<HeaderValue>,
}

/// Counters of a gateway. They have the same names as in the older Go implementation of kvfs.
#[derive(Clone, Debug, Default)]
pub struct Counts {
    puts: Counters,
    gets: Counters,
    deletes: Counters,
    quorums: Counters,
}

impl Counts {
    /// Registers the counters.
    pub fn register(metrics: &Metrics) -> Self {
        Self {
            puts: metrics.counters("kvfs_put", "Objects put, past authentication", &["mode"]),
            gets: metrics.counters("kvfs_get", "Objects found by GET", &["mode"]),
            deletes: metrics.counters(
                "kvfs_delete",
                "Deletes of objects, past authentication",
                &[],
            ),
            quorums: metrics.counters(
                "kvfs_tunable_quorum",
                "Writes with X-KVFS-W, and reads with a quorum above 1",
                &["op", "value"],
            ),
        }
    }

    pub(crate) fn put(&self, stripes: bool, write_quorum: Option<u8>) {
        self.puts.count(&[mode(stripes)]);
        if let Some(quorum) = write_quorum {
            self.quorums.count(&["write", &quorum.to_string()]);
        }
    }

    pub(crate) fn get(&self, stripes: bool, read_quorum: u8) {
        self.gets.count(&[mode(stripes)]);
        if read_quorum > 1 && !stripes {
            self.quorums.count(&["read", &read_quorum.to_string()]);
        }
    }

    pub(crate) fn delete(&self) {
        self.deletes.count(&[]);
    }
}

/// Returns the metrics label for the redundancy of an object, as in the older Go implementation.
fn mode(stripes: bool) -> &'static str {
    if stripes { "ec" } else { "replication" }
}
