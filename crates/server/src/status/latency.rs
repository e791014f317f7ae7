//! Collects the latency of this server's disks and peers for its gossip. It only reads the counters
//! of the data path, and sends no request.

use std::time::Duration;

use domain::DiskId;
use membership::latency::{INTERVAL, LatencyHistory, LatencyReport};
use objects::Objects;
use tokio::time::Instant;

use crate::process::data_nodes::Disks;

/// An operation on a disk is overdue after this long. That is half of the time after which the
/// requests of other servers time out, so these timeouts are never attributed to the network.
const OVERDUE_AFTER: Duration = Duration::from_secs(1);

/// Reads the counters at regular intervals.
pub struct LatencyCollector {
    server: String,
    history: LatencyHistory,
    report: LatencyReport,
    next_reading: Instant,
}

impl LatencyCollector {
    /// Begins the first interval of the server with this name.
    pub fn new(server: &str) -> Self {
        Self {
            server: server.into(),
            history: LatencyHistory::default(),
            report: LatencyReport::default(),
            next_reading: Instant::now() + INTERVAL,
        }
    }

    /// Returns the current report, after ending the interval if its time is up.
    pub fn collect(&mut self, disks: &Disks, objects: Option<&Objects>) -> LatencyReport {
        let now = Instant::now();
        if now >= self.next_reading {
            self.next_reading = now + INTERVAL;
            let own = disks.io_counters().into_iter();
            let own = own.filter_map(|(location, counters)| {
                Some((DiskId::from_address(&location.address)?, counters))
            });
            let remote = objects.into_iter().flat_map(Objects::remote_counters);
            let remote = remote
                .filter_map(|(address, counters)| Some((DiskId::from_address(&address)?, counters)))
                // While a disk of this server is closed, the gateway treats it as a remote one.
                .filter(|(disk, _)| disk.server != self.server);
            self.history.add(own.chain(remote).collect());
            self.report = self.history.report(&self.server);
        }

        let is_stalled = |node: &dn::Node| node.disk_wait() >= OVERDUE_AFTER;
        LatencyReport {
            has_stalled_disk: disks.nodes().iter().any(is_stalled),
            ..self.report.clone()
        }
    }
}
