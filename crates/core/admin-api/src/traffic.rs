//! The traffic of a gateway in the last hour, and the capacity of its cluster.

use std::collections::BTreeSet;

use domain::view::Health;
use serde::{Deserialize, Serialize};

use crate::status::NodeInfo;

/// The samples that a gateway has taken since its start, for at most an hour.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct TrafficReport {
    /// The wall clock of the gateway, in milliseconds since 1970.
    pub now_ms: u64,
    /// Oldest first.
    pub samples: Vec<TrafficSample>,
    /// The servers whose traffic is missing from the samples, because they have not responded.
    #[serde(default)]
    pub unreachable: Vec<String>,
}

/// The settings with which Prometheus can scrape the metrics of this store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct Scrape {
    /// The bearer token for `/metrics`, if that endpoint requires one. The token grants no other
    /// access.
    pub token: Option<String>,
    /// `HOST:PORT` of each server. Empty for a gateway that runs as a process of its own.
    pub targets: Vec<String>,
    /// Whether these addresses have TLS.
    pub is_tls: bool,
    /// The servers that are missing, because they have not responded.
    pub unreachable: Vec<String>,
}

/// The averages of one period.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct TrafficSample {
    /// The end of the period, on the clock of `now_ms`.
    pub time_ms: u64,
    /// The length of the period.
    pub seconds: f64,
    /// Requests for S3.
    pub s3_requests_per_s: f64,
    /// Requests for the native API.
    pub native_requests_per_s: f64,
    /// Responses with the status 4xx.
    pub client_errors_per_s: f64,
    /// Responses with the status 5xx.
    pub server_errors_per_s: f64,
    /// Bytes in the bodies of requests.
    pub received_bytes_per_s: f64,
    /// Bytes in the bodies of responses.
    pub sent_bytes_per_s: f64,
    /// The median time until a response began. `null` if there was no request.
    pub p50_seconds: Option<f64>,
    /// The 99th percentile of that time.
    pub p99_seconds: Option<f64>,
    /// The capacity at the end of the period.
    #[serde(flatten)]
    pub capacity: Capacity,
}

/// The total and used space of the disks of all data nodes. Shared space is counted once.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[cfg_attr(feature = "openapi", derive(schemars::JsonSchema))]
pub struct Capacity {
    /// Bytes that are not free. `null` if no disk's size is known.
    pub used_bytes: Option<u64>,
    /// All bytes. `null` if no disk's size is known.
    pub total_bytes: Option<u64>,
    /// The number of nodes in these sums.
    pub nodes: usize,
}

impl Capacity {
    /// Adds up the space of the nodes that are not down. Each pool of space is counted once.
    pub fn of(nodes: &[NodeInfo]) -> Self {
        let add = |sum: Option<u64>, bytes| Some(sum.unwrap_or(0).saturating_add(bytes));
        let mut capacity = Self::default();
        let mut pools = BTreeSet::new();
        for node in nodes.iter().filter(|node| node.health != Health::Down) {
            let (Some(total), Some(free)) = (node.total_bytes, node.free_bytes) else {
                continue;
            };
            capacity.nodes += 1;
            if node.pool.is_none_or(|pool| pools.insert(pool)) {
                capacity.used_bytes = add(capacity.used_bytes, total.saturating_sub(free));
                capacity.total_bytes = add(capacity.total_bytes, total);
            }
        }
        capacity
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn node(health: &str, total_bytes: Option<u64>, pool: Option<u64>) -> NodeInfo {
        let node = json!({
            "id": 1, "name": "", "addr": "", "state": "In", "health": health, "class": "",
            "domain": "", "weight": 1, "lost": false,
            "free_bytes": 10, "total_bytes": total_bytes, "pool": pool,
        });
        serde_json::from_value(node).unwrap()
    }

    #[test]
    fn capacity_counts_each_known_pool_once() {
        #[rustfmt::skip]
        let cases = [
            // case               the second node                    used and total bytes
            ("another pool",      node("Up", Some(200), Some(2)),    (280, 300)),
            ("an unknown pool",   node("Up", Some(200), None),       (280, 300)),
            ("the same pool",     node("Up", Some(100), Some(1)),    (90, 100)),
            ("an unknown size",   node("Up", None, Some(2)),         (90, 100)),
            ("a dead node",       node("Down", Some(200), Some(2)),  (90, 100)),
        ];
        for (case, second, expected) in cases {
            let sum = Capacity::of(&[node("Up", Some(100), Some(1)), second]);
            let found = sum.used_bytes.zip(sum.total_bytes);
            assert_eq!(found, Some(expected), "{case}");
        }
        assert_eq!(Capacity::of(&[]).total_bytes, None);
    }
}
