//! Settings of the Go version that have no effect here. A warning says so.
//!
//! Some are not needed, because their purpose is always fulfilled. Others ask for features that do
//! not exist here.

use bootstrap::settings::Reader;

/// Each variable, with an explanation.
const IGNORED: &[(&str, &str)] = &[
    (
        "COORD_TRANSACTIONAL_RAFT",
        "every commit waits for the log of a majority",
    ),
    (
        "EDGE_TRANSACTIONAL_RAFT",
        "every commit waits for the log of a majority",
    ),
    (
        "EDGE_STRICT_REPL",
        "every commit waits for the log of a majority",
    ),
    (
        "COORD_WAL_BATCH_INTERVAL",
        "commits that wait at the same time share a sync without waiting for a timer",
    ),
    (
        "EDGE_WAL_BATCH_INTERVAL",
        "commits that wait at the same time share a sync without waiting for a timer",
    ),
    (
        "EDGE_DNS_RESET",
        "nodes are added and removed with `kvfs node`",
    ),
    (
        "EDGE_AUTO",
        "garbage collection, repairs and moves always run; see `kvfs repair pause`",
    ),
    ("EDGE_HEARTBEAT_INTERVAL", "nodes are probed every second"),
    (
        "EDGE_HEARTBEAT_FAIL_THRESHOLD",
        "two missed probes make a node suspect, five seconds of them down",
    ),
    (
        "EDGE_CHUNKER_POOL_CAP_BYTES",
        "EDGE_BODY_BUDGET bounds the bytes of all bodies",
    ),
    (
        "EDGE_COORD_URLKEY_POLL_INTERVAL",
        "gateways follow the registry's keys by themselves",
    ),
    (
        "EDGE_FOLLOWER_PULL_INTERVAL",
        "gateways keep no metadata to pull",
    ),
    (
        "EDGE_S3_ACCESS_KEY",
        "access keys are managed with `kvfs keys`",
    ),
];

/// Logs a warning for each of these settings that is set.
pub fn warn(role: &str, reader: &mut Reader) {
    let prefix = format!("{role}_");
    for (name, instead) in IGNORED.iter().filter(|(name, _)| name.starts_with(&prefix)) {
        if reader.optional_unlisted(name).is_some() {
            tracing::warn!(name, "this setting does nothing here: {instead}");
        }
    }
}
