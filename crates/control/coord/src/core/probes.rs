//! The results of the leader's periodic probes of one data node, and the health that follows from
//! them.
//!
//! The node keeps its chunks in a *directory*, whose *disk header* says which node and store it
//! belongs to. A probe is good only if the node responds with its own directory.

use std::time::Duration;

use admin_api::status::WrongDirectory;
use api::NodeStatus;
use api::pass::{PassKind, Progress};
use domain::Incarnation;
use domain::view::Health;
use health::{Deployment, DiskProblem};

/// A probe without a response after this long is a miss.
pub(crate) const PROBE_TIMEOUT: Duration = Duration::from_secs(1);

/// Missed probes in a row after which a node is suspect.
pub(crate) const SUSPECT_MISSES: u32 = 2;

/// Time without a response after which a node is down.
pub(crate) const DOWN_AFTER: Duration = Duration::from_secs(5);

/// The results of one node's probes.
#[derive(Clone, Debug, Default)]
pub(crate) struct Probe {
    /// Number of all probes.
    pub probes: u64,
    /// Number of probes in a row without a good response.
    pub misses: u32,
    /// Monotonic time of the last good response, or of the first probe.
    pub last_good: Option<Duration>,
    /// Monotonic time of the first good response after the node was last down.
    pub returned: Option<Duration>,
    /// Wall clock of the last good response, in milliseconds.
    pub seen_ms: Option<u64>,
    /// Duration of the last good response.
    pub latency: Duration,
    /// The problem of the last probe, if it had one.
    pub problem: Option<DiskProblem>,
    /// If the node responded to the last probe with a directory that is not its own, says what is
    /// wrong with that directory.
    pub directory: Option<WrongDirectory>,
    /// The cluster id of the last directory that has responded, if that belongs to another cluster.
    pub other_cluster: Option<u128>,
    /// The last status that the node returned.
    pub status: Option<NodeStatus>,
    /// The health that follows from the probes. `None` before the first probe.
    pub health: Option<Health>,
    /// Monotonic time at which the node's regression counter was last advanced. That counter
    /// reveals a disk that was set back to an older copy.
    pub counter_advanced_at: Option<Duration>,
    /// Whether a task is writing the node's disk header right now. That write can hang on a slow
    /// disk, so this flag keeps later probes from starting more such tasks.
    pub is_writing_header: bool,
    /// The failure domain in the node's settings.
    pub domain: Option<String>,
    /// Identifies the run of the node that has reported `domain`: the id of its directory, and its
    /// boot counter, which grows with each start.
    pub domain_of: Option<(Incarnation, u64)>,
    /// A node that starts must first read its segments (files with many small chunks). This is the
    /// furthest progress that it has reported since its last good response, and the time of that
    /// report.
    pub opening: Option<(Progress, Duration)>,
    /// If the node has announced its stop, its boot counter and the time of the announcement.
    pub stopped: Option<(u64, Duration)>,
}

impl Probe {
    /// Describes the problem of the last probe of the node at `addr`, for logs and diagnostics.
    pub fn describe_problem(&self, addr: &str) -> Option<String> {
        Some(self.problem.as_ref()?.describe(addr, &Deployment::Roles))
    }

    /// Returns the monotonic time at which the node last responded well or made progress with its
    /// start. If it stays silent for long enough after that, its replicas are rebuilt elsewhere.
    pub fn silent_since(&self) -> Option<Duration> {
        self.last_good.max(self.opening.map(|(_, at)| at))
    }

    /// Records that the node is reading its segments. Only new progress counts, so a node that
    /// hangs, or crashes again and again, cannot postpone its repair.
    pub fn record_opening(&mut self, progress: Progress, now: Duration) {
        if self
            .opening
            .is_none_or(|(best, _)| progress.done > best.done)
        {
            self.opening = Some((progress, now));
        }
    }

    /// Returns the kind and the progress of the scan that the node is running over its files.
    pub fn pass(&self) -> Option<(PassKind, Progress)> {
        match self.health? {
            Health::Up => self.status.as_ref()?.pass,
            _ => None,
        }
    }

    /// Returns the progress of the node's running scan, if that is of this kind.
    pub fn progress(&self, kind: PassKind) -> Option<Progress> {
        self.pass().and(self.status.as_ref()?.progress(kind))
    }

    /// Records that the node's server stops. The node is down until it responds again.
    pub fn record_stop(&mut self, boot: u64, now: Duration) {
        self.stopped = Some((boot, now));
        self.problem = Some(DiskProblem::Other("its server has stopped".into()));
        self.health = Some(Health::Down);
    }

    /// Records a good response at `now` (monotonic) and `wall_ms`, which took `latency`.
    pub fn record_response(
        &mut self,
        status: NodeStatus,
        now: Duration,
        wall_ms: u64,
        latency: Duration,
    ) {
        // Ignore a response that was sent before the node announced its stop, but has arrived after
        // the announcement.
        if let (Some((boot, at)), Some(disk_header)) = (self.stopped, status.identity)
            && disk_header.boot == boot
            && now < at + 2 * PROBE_TIMEOUT
        {
            return;
        }
        *self = Self {
            probes: self.probes + 1,
            misses: 0,
            last_good: Some(now),
            returned: (self.health == Some(Health::Down))
                .then_some(now)
                .or(self.returned),
            seen_ms: Some(wall_ms),
            latency,
            problem: None,
            directory: None,
            other_cluster: None,
            status: Some(status),
            health: Some(Health::Up),
            counter_advanced_at: self.counter_advanced_at,
            is_writing_header: self.is_writing_header,
            domain: self.domain.take(),
            domain_of: self.domain_of,
            opening: None,
            stopped: None,
        };
    }

    /// Records a probe without a good response. Returns whether the node's health changed. A node
    /// that a gateway can reach is not down.
    pub fn missed(&mut self, problem: String, now: Duration, reached: bool) -> bool {
        self.probes += 1;
        self.misses += 1;
        self.directory = None;
        let silent = now.saturating_sub(*self.last_good.get_or_insert(now));
        let health = match self.misses {
            _ if self.stopped.is_some() => Health::Down,
            _ if silent >= DOWN_AFTER && !reached => Health::Down,
            misses if misses >= SUSPECT_MISSES => Health::Suspect,
            _ => self.health.unwrap_or(Health::Suspect),
        };
        self.problem = Some(DiskProblem::Other(if reached {
            format!("{problem}; a gateway reaches it")
        } else {
            problem
        }));
        self.health.replace(health) != Some(health)
    }

    /// Records that the node has responded, but reports that its disk has failed. Returns whether
    /// the node's health changed. Reports of gateways that reach the node are ignored here, because
    /// those reads may come from the page cache.
    pub fn failed(&mut self, problem: String, now: Duration) -> bool {
        self.misses = self.misses.max(SUSPECT_MISSES - 1);
        self.missed(problem, now, false)
    }

    /// Records that the node's address has responded with a directory that is not the node's own.
    /// Returns whether the node's health changed. The node counts as down even if gateways reach
    /// the address.
    pub fn impersonated(
        &mut self,
        problem: DiskProblem,
        directory: Option<WrongDirectory>,
        now: Duration,
    ) -> bool {
        self.last_good.get_or_insert(now);
        self.probes += 1;
        self.misses += 1;
        self.problem = Some(problem);
        self.directory = directory;
        self.health.replace(Health::Down) != Some(Health::Down)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn status() -> NodeStatus {
        NodeStatus {
            identity: None,
            free_bytes: 0,
            total_bytes: 0,
            reserve_bytes: 0,
            free_inodes: 0,
            reserve_inodes: 0,
            chunks: 0,
            poisoned: None,
            disk_wait_ms: 0,
            device: 0,
            pass: None,
        }
    }

    #[test]
    fn two_misses_make_suspect_five_seconds_down_unless_a_gateway_reaches_it() {
        use Health::{Down, Suspect, Up};
        // Each row has the time in seconds, whether a gateway reaches the node (`None` for a good
        // response), and the resulting health.
        let table = [
            (0, None, Up),
            (1, Some(false), Up),
            (2, Some(false), Suspect),
            (4, Some(true), Suspect),
            (5, Some(true), Suspect),
            (60, Some(true), Suspect),
            (61, Some(false), Down),
            (62, Some(true), Suspect),
            (63, None, Up),
            (67, Some(false), Up),
            (68, Some(false), Down),
        ];
        let mut probe = Probe::default();
        for (second, missed, health) in table {
            let now = Duration::from_secs(second);
            match missed {
                None => probe.record_response(status(), now, second * 1000, Duration::ZERO),
                Some(reached) => drop(probe.missed("silence".into(), now, reached)),
            }
            assert_eq!(probe.health, Some(health), "at {second} s");
        }

        assert_eq!(
            (probe.probes, probe.misses, probe.seen_ms),
            (11, 2, Some(63_000))
        );
        probe.record_response(status(), Duration::from_secs(69), 69_000, Duration::ZERO);
        assert_eq!((probe.misses, probe.problem), (0, None));
    }

    #[test]
    fn only_progress_of_a_start_postpones_the_loss() {
        let mut probe = Probe::default();
        probe.record_response(status(), Duration::ZERO, 0, Duration::ZERO);
        for (second, done, since) in [(10, 1, 10), (900, 7, 900), (950, 7, 900), (999, 2, 900)] {
            let progress = Progress {
                done,
                ..Progress::default()
            };
            probe.record_opening(progress, Duration::from_secs(second));
            assert_eq!(probe.silent_since(), Some(Duration::from_secs(since)));
        }
    }

    #[test]
    fn new_node_gets_the_same_grace_period() {
        let mut probe = Probe::default();
        let mut at = |second| {
            probe.missed("silence".into(), Duration::from_secs(second), false);
            probe.health
        };
        assert_eq!(
            [at(100), at(101), at(104), at(105)].map(Option::unwrap),
            [
                Health::Suspect,
                Health::Suspect,
                Health::Suspect,
                Health::Down
            ]
        );
    }
}
