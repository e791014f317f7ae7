//! The metrics with the latency of each disk and each peer. As with `node_exporter`, the average
//! latency is the rate of the seconds divided by the rate of the requests.

use std::future::ready;
use std::sync::Arc;

use bootstrap::metrics::Value::{Counters, Seconds};
use bootstrap::metrics::{ByLabel, Metrics, Row};
use domain::member::server_of;
use objects::Objects;
use platform::latency::Access::{self, Read, Write};
use platform::latency::{IoCounters, Totals};

use crate::process::data_nodes::Disks;

/// Counters with their labels. Those with the same label are added up.
type Sample = Vec<(String, IoCounters)>;

/// Maximum number of disks, and of peers, in the metrics. Each has six time series.
const MAX_LABELS: usize = 256;

#[rustfmt::skip]
const DISKS: &[Row<Sample>] = &[
    ("kvfs_disk_reads", "Reads of chunks for clients that had to wait for this disk",
        Counters("disk", |all| by_label(all, Read, |totals| totals.requests))),
    ("kvfs_disk_read_bytes", "Bytes of the reads in kvfs_disk_reads_total",
        Counters("disk", |all| by_label(all, Read, |totals| totals.bytes))),
    ("kvfs_disk_read_seconds", "Total duration of the reads in kvfs_disk_reads_total",
        Seconds("disk", |all| by_label(all, Read, microseconds))),
    ("kvfs_disk_writes", "Writes of chunks to this disk for clients",
        Counters("disk", |all| by_label(all, Write, |totals| totals.requests))),
    ("kvfs_disk_write_bytes", "Bytes of the writes in kvfs_disk_writes_total",
        Counters("disk", |all| by_label(all, Write, |totals| totals.bytes))),
    ("kvfs_disk_write_seconds", "Total duration of the writes in kvfs_disk_writes_total",
        Seconds("disk", |all| by_label(all, Write, microseconds))),
];

#[rustfmt::skip]
const PEERS: &[Row<Sample>] = &[
    ("kvfs_peer_reads", "Reads of chunks from the disks of another server",
        Counters("peer", |all| by_label(all, Read, |totals| totals.requests))),
    ("kvfs_peer_read_bytes", "Bytes of the reads in kvfs_peer_reads_total",
        Counters("peer", |all| by_label(all, Read, |totals| totals.bytes))),
    ("kvfs_peer_read_seconds", "Total duration of the reads in kvfs_peer_reads_total",
        Seconds("peer", |all| by_label(all, Read, microseconds))),
    ("kvfs_peer_writes", "Writes of chunks to the disks of another server",
        Counters("peer", |all| by_label(all, Write, |totals| totals.requests))),
    ("kvfs_peer_write_bytes", "Bytes of the writes in kvfs_peer_writes_total",
        Counters("peer", |all| by_label(all, Write, |totals| totals.bytes))),
    ("kvfs_peer_write_seconds", "Total duration of the writes in kvfs_peer_writes_total",
        Seconds("peer", |all| by_label(all, Write, microseconds))),
];

/// Adds the metrics of the disks of this process. The label is the directory of the data node.
pub fn disks(metrics: &Metrics, disks: Arc<Disks>) {
    metrics.table(DISKS, move || {
        let labelled = disks
            .io_counters()
            .into_iter()
            .map(|(location, counters)| (location.directory.display().to_string(), counters));
        ready(labelled.collect::<Sample>())
    });
}

/// Adds the metrics of a gateway's requests to other processes. The label is the name of the
/// server, or the address of a data node that runs as a separate role.
pub fn peers(metrics: &Metrics, objects: Objects) {
    metrics.table(PEERS, move || {
        let labelled = objects
            .remote_counters()
            .into_iter()
            .map(|(address, counters)| {
                let peer = server_of(&address).unwrap_or(&address);
                (peer.to_string(), counters)
            });
        ready(labelled.collect::<Sample>())
    });
}

fn by_label(all: &[(String, IoCounters)], access: Access, number: fn(Totals) -> u64) -> ByLabel {
    let mut sums = ByLabel::new();
    for (label, counters) in all {
        if sums.len() < MAX_LABELS || sums.contains_key(label) {
            *sums.entry(label.clone()).or_default() += number(counters.of(access));
        }
    }
    sums
}

fn microseconds(totals: Totals) -> u64 {
    totals.time.as_micros() as u64
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    #[test]
    fn labels_are_added_up_and_limited() {
        let mut counters = IoCounters::default();
        counters.record(Write, 1, Duration::from_millis(3), Duration::ZERO);
        let names = (0..1000).chain([0]).map(|nth| nth.to_string());
        let all: Sample = names.map(|name| (name, counters)).collect();

        let sums = by_label(&all, Write, microseconds);
        assert_eq!((sums.len(), sums["0"], sums["1"]), (MAX_LABELS, 6000, 3000));
    }
}
