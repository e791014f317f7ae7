//! The recent latency of a server's disks and peers, as the server reports it in its gossip.
//!
//! A server reads the counters of its data path every [`INTERVAL`], and reports the last
//! [`INTERVALS`] differences as one [`Summary`] for each disk, peer and kind of request. All
//! figures come from the requests of clients, so an idle store reports nothing.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use domain::DiskId;
use platform::latency::{Access, IoCounters, Totals};
use serde::{Deserialize, Serialize};

/// The time between two readings of the counters.
pub const INTERVAL: Duration = Duration::from_secs(15);

/// The number of intervals in a report. A delay that begins at the end of the first interval has
/// lasted a minute at the end of the last one.
pub const INTERVALS: usize = 5;

/// What one server has measured.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct LatencyReport {
    /// The requests that its own disks have served, by slot. Their times exclude the network.
    pub disks: BTreeMap<u32, Summaries>,
    /// The requests that it has sent to the disks of other servers, by server. Their times include
    /// the network and those disks.
    pub peers: BTreeMap<String, Summaries>,
    /// Whether an operation on one of its disks is overdue. `disks` counts only finished requests,
    /// so it does not show a disk that hangs.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub has_stalled_disk: bool,
}

/// The requests to one disk or peer. A kind of request that has not occurred is `None`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
#[expect(missing_docs)]
pub struct Summaries {
    #[serde(skip_serializing_if = "Option::is_none")]
    pub reads: Option<Summary>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub writes: Option<Summary>,
}

/// The requests of one kind to one disk or peer. Times are in microseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Summary {
    /// Number of requests.
    pub requests: u64,
    /// Their total size.
    pub bytes: u64,
    /// Their average latency.
    pub mean_us: u64,
    /// The average latency in the fastest interval, which a short stall does not raise. It is 0 if
    /// an interval had no request.
    pub sustained_us: u64,
    /// A lower bound for the time during which at least one of the requests was unfinished.
    pub busy_us: u64,
}

impl Summaries {
    /// Returns the summary of one kind of request.
    pub fn of(&self, access: Access) -> Option<Summary> {
        match access {
            Access::Read => self.reads,
            Access::Write => self.writes,
        }
    }
}

/// The readings from which a server computes its report.
#[derive(Default)]
pub struct LatencyHistory {
    /// The last reading of each disk's counters.
    last: BTreeMap<DiskId, IoCounters>,
    /// The requests to each disk in the last intervals, oldest first.
    intervals: VecDeque<BTreeMap<DiskId, IoCounters>>,
}

impl LatencyHistory {
    /// Ends an interval. `reading` has the counters of the server's own data nodes, and those that
    /// its gateway keeps for the disks of other servers.
    pub fn add(&mut self, reading: BTreeMap<DiskId, IoCounters>) {
        let interval = reading.iter().map(|(disk, now)| {
            let before = self.last.get(disk).copied().unwrap_or_default();
            let added = IoCounters {
                reads: now.reads.since(before.reads),
                writes: now.writes.since(before.writes),
            };
            (disk.clone(), added)
        });
        let interval = interval.collect();
        if self.intervals.len() == INTERVALS {
            self.intervals.pop_front();
        }
        self.intervals.push_back(interval);
        self.last = reading;
    }

    /// Returns the report of the server with the name `own`.
    pub fn report(&self, own: &str) -> LatencyReport {
        let mut report = LatencyReport::default();
        for disk in self.last.keys() {
            if disk.server == own {
                let summaries = self.summarize(|other| other == disk);
                report.disks.extend(summaries.map(|all| (disk.slot, all)));
            } else if !report.peers.contains_key(&disk.server) {
                let summaries = self.summarize(|other| other.server == disk.server);
                let entry = summaries.map(|all| (disk.server.clone(), all));
                report.peers.extend(entry);
            }
        }
        report
    }

    /// Summarizes the requests to the disks that are `included`, if there were any.
    fn summarize(&self, included: impl Fn(&DiskId) -> bool) -> Option<Summaries> {
        let of_kind = |access| {
            let intervals = self.intervals.iter().map(|interval| {
                let disks = interval.iter().filter(|(disk, _)| included(disk));
                disks.fold(Totals::default(), |sum, (_, counters)| {
                    let totals = counters.of(access);
                    Totals {
                        // The disks of a server can be busy at the same time.
                        busy_time: sum.busy_time.max(totals.busy_time),
                        ..sum.plus(totals)
                    }
                })
            });
            summary_of(&intervals.collect::<Vec<_>>())
        };
        let summaries = Summaries {
            reads: of_kind(Access::Read),
            writes: of_kind(Access::Write),
        };
        (summaries != Summaries::default()).then_some(summaries)
    }
}

fn summary_of(intervals: &[Totals]) -> Option<Summary> {
    let mean_us = |totals: &Totals| (totals.time.as_micros() as u64).checked_div(totals.requests);
    let all = intervals.iter().copied().reduce(Totals::plus)?;
    let means = intervals.iter().map(|totals| mean_us(totals).unwrap_or(0));
    let sustained_us = means.min().filter(|_| intervals.len() == INTERVALS);
    Some(Summary {
        requests: all.requests,
        bytes: all.bytes,
        mean_us: mean_us(&all)?,
        sustained_us: sustained_us.unwrap_or(0),
        busy_us: all.busy_time.as_micros() as u64,
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Report;

    /// Returns the report of server `a` after an interval for each entry of `times_ms`. In it, each
    /// disk gets one write that takes this long, or none for 0.
    fn report_after(times_ms: &[u64]) -> LatencyReport {
        let disks = [("a", 1), ("b", 1), ("b", 2)].map(|(server, slot)| DiskId::new(server, slot));
        let mut history = LatencyHistory::default();
        let mut counters = IoCounters::default();
        for time in times_ms.iter().copied().map(Duration::from_millis) {
            if !time.is_zero() {
                counters.record(Access::Write, 1000, time, INTERVAL);
            }
            history.add(disks.clone().map(|disk| (disk, counters)).into());
        }
        history.report("a")
    }

    #[test]
    fn latency_is_sustained_only_if_every_interval_has_it() {
        let table: [(&[u64], u64); 6] = [
            (&[90, 90, 90, 90], 0),
            (&[90, 80, 90, 90, 90], 80),
            (&[1, 1, 90, 90, 90, 90, 90], 90),
            (&[1, 1, 9000, 1, 1], 1),
            (&[90, 90, 90, 90, 90, 2], 2),
            (&[90, 90, 90, 90, 90, 0], 0),
        ];
        for (times_ms, expected_ms) in table {
            let writes = report_after(times_ms).disks[&1].writes.unwrap();
            assert_eq!(writes.sustained_us, expected_ms * 1000, "{times_ms:?}");
        }
    }

    #[test]
    fn disks_of_a_peer_are_added_up() {
        let writes = Summary {
            requests: 10,
            bytes: 10_000,
            mean_us: 30_000,
            sustained_us: 10_000,
            busy_us: 150_000,
        };
        let expected = Summaries {
            reads: None,
            writes: Some(writes),
        };
        let peers = report_after(&[10, 20, 30, 40, 50]).peers;
        assert_eq!(peers, [("b".to_string(), expected)].into());
    }

    #[test]
    fn idle_server_reports_nothing() {
        assert_eq!(report_after(&[90, 0, 0, 0, 0, 0]), LatencyReport::default());
    }

    #[test]
    fn gossip_may_lack_the_latency() {
        let latency = Some(report_after(&[90]));
        let report = Report {
            latency: latency.clone(),
            ..Report::default()
        };
        let read = |json: &str| serde_json::from_str::<Report>(json).unwrap().latency;
        assert_eq!(read(&serde_json::to_string(&report).unwrap()), latency);
        assert_eq!(read(r#"{"leads": true}"#), None);
    }
}
