//! Reports of gateways about data nodes. A gateway uses the nodes, so it knows better than a probe
//! whether they can be used.
//!
//! Only the leader keeps the reports, in memory. A report is valid for [`SEEN_FOR`]. A gateway that
//! has not used a node does not report it.

use std::collections::BTreeMap;
use std::time::Duration;

use api::metadata::{MAX_SEEN, SEEN_FOR, Seen};
use domain::{LogPosition, NodeId};
use platform::sync::Mutex;

/// Maximum number of gateways whose reports are kept.
const MAX_REPORTERS: usize = 1024;

/// The last report of each gateway, which is identified by the id of its lease.
#[derive(Debug, Default)]
pub(crate) struct GatewayReports(Mutex<BTreeMap<LogPosition, GatewayReport>>);

#[derive(Debug)]
struct GatewayReport {
    /// Monotonic time of its arrival.
    at: Duration,
    seen: BTreeMap<NodeId, Seen>,
}

impl GatewayReports {
    /// Records a report that arrived at `now`. It replaces the last one of this gateway.
    pub fn note(&self, gateway: LogPosition, seen: &[(NodeId, Seen)], now: Duration) {
        let mut reports = self.0.lock();
        reports.retain(|_, report| now.saturating_sub(report.at) <= SEEN_FOR);
        if reports.len() < MAX_REPORTERS || reports.contains_key(&gateway) {
            let seen = seen.iter().take(MAX_SEEN).copied().collect();
            reports.insert(gateway, GatewayReport { at: now, seen });
        }
    }

    /// Returns whether a gateway can reach the node.
    pub fn reached(&self, node: NodeId, now: Duration) -> bool {
        self.count(node, now, Seen::Answers) > 0
    }

    /// Returns the number of gateways that currently report the observation `seen` for the node.
    pub fn count(&self, node: NodeId, now: Duration, seen: Seen) -> usize {
        let reports = self.0.lock();
        let live = reports
            .values()
            .filter(|report| now.saturating_sub(report.at) <= SEEN_FOR);
        live.filter(|report| report.seen.get(&node) == Some(&seen))
            .count()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_report_counts_for_a_while_and_replaces_the_one_before() {
        let gateway_reports = GatewayReports::default();
        let (first, second) = (LogPosition::new(1, 0), LogPosition::new(2, 0));
        let second_s = Duration::from_secs;
        let counts = |node, now| {
            let count = |seen| gateway_reports.count(NodeId(node), second_s(now), seen);
            (count(Seen::Answers), count(Seen::Silent))
        };

        gateway_reports.note(
            first,
            &[(NodeId(1), Seen::Answers), (NodeId(2), Seen::Silent)],
            second_s(10),
        );
        gateway_reports.note(second, &[(NodeId(1), Seen::Silent)], second_s(11));
        assert_eq!(
            (counts(1, 11), counts(2, 11), counts(3, 11)),
            ((1, 1), (0, 1), (0, 0))
        );
        assert!(
            gateway_reports.reached(NodeId(1), second_s(13))
                && !gateway_reports.reached(NodeId(2), second_s(13))
        );
        assert_eq!(counts(1, 14), (0, 1), "the first report is old");
        gateway_reports.note(second, &[], second_s(14));
        assert_eq!(counts(1, 14), (0, 0), "it has no opinion any more");
        for gateway in 0..2000 {
            gateway_reports.note(
                LogPosition(gateway),
                &[(NodeId(1), Seen::Answers)],
                second_s(100),
            );
        }

        assert_eq!(counts(1, 100), (MAX_REPORTERS, 0));
    }
}
