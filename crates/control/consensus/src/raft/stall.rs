//! Detects a disk that does not respond, and moves the leadership to a member whose disk does.
//!
//! A disk can hang without an error, for example because of a frozen file system or a lost
//! connection to a storage network. Raft does not notice: the leader sends heartbeats without its
//! disk, so it stays the leader, but requests that need its tables get no response.
//!
//! So a task checks the oldest write of the log and the current apply. If one of them takes longer
//! than [`LIMIT`] and no sync ends meanwhile, the disk hangs. This member then serves no requests
//! and does not take part in the group. If it leads, it hands the leadership over. A sole voter
//! can only report the fault. Its requests have nowhere else to go, so they fail only after the
//! time that a disk needs to spin up. When the disk responds again, everything continues.
//!
//! A long apply is not a fault while it makes progress. So its timer restarts whenever it accesses
//! a row. The timer also restarts whenever a checkpoint processes a row or writes, because the
//! apply may be waiting for that checkpoint. Successful lookups do not count as progress, because a
//! cache or a frozen file system still serves reads. Progress of the tables does not count for the
//! log, which can be on another device.
//!
//! The process does not exit, because exiting would not help: a thread that waits for such a disk
//! survives even SIGKILL, and the port would still accept connections.

use std::sync::Arc;
use std::time::Duration;

use openraft::async_runtime::Instant as _;
use platform::disk::SPIN_UP;
use platform::sync::{Mutex, watch};
use tokio::time::Instant;

use crate::log::Log;
use crate::progress::{DiskProgress, Progress};
use crate::raft::leadership::quorum_timeout;
use crate::raft::machine::{Applying, Raft};
use crate::raft::metrics;

/// Time after which a write of the log or an apply counts as hanging. A slow disk needs tenths of a
/// second, and clients wait for seconds.
const LIMIT: Duration = Duration::from_millis(2_500);

/// The longer limit that is used while other syncs still complete. It allows for four syncs: an
/// apply can wait for a checkpoint with two syncs, and for two more if the log begins a new file.
const LIMIT_WITH_PROGRESS: Duration = LIMIT.saturating_mul(4);

/// Interval between checks.
const CHECK_EVERY: Duration = Duration::from_millis(250);

/// The response to requests while the disk hangs.
pub(crate) const HANGS: &str = "the disk of this coordinator does not respond";

/// Checks the disk of one member.
pub(crate) struct StallCheck {
    pub(crate) raft: Raft,
    pub(crate) log: Arc<Log>,
    pub(crate) applying: Applying,
    /// Counts the rows that applies and checkpoints have processed.
    pub(crate) rows: Progress,
    pub(crate) disk: DiskProgress,
    /// `true` while the disk hangs.
    pub(crate) hangs: Arc<watch::Sender<bool>>,
    /// While the disk hangs: the moment from which requests fail instead of waiting for it.
    pub(crate) requests_fail_at: Arc<Mutex<Instant>>,
}

impl StallCheck {
    /// Checks until the group is shut down.
    pub(crate) async fn run(self) {
        let mut handed_over = false;
        let mut last_sync = LastStep::now();
        let mut last_of_tables = LastStep::now();
        loop {
            tokio::time::sleep(CHECK_EVERY).await;
            let without_sync = last_sync.age(self.disk.syncs.steps());
            let table_steps = self.rows.steps() + self.disk.table_writes.steps();
            let apply_waited = self.applying.elapsed().min(last_of_tables.age(table_steps));
            let waited = self.log.commits().oldest_waiting.max(apply_waited);
            let hangs = waited.min(without_sync) > LIMIT || waited > LIMIT_WITH_PROGRESS;

            if hangs && !self.hangs.get() {
                let mut fail_at = Instant::now();
                if is_sole_voter(&self.raft) {
                    fail_at += SPIN_UP.saturating_sub(waited);
                }
                *self.requests_fail_at.lock() = fail_at;
            }
            let changed = self
                .hangs
                .send_if_modified(|known| std::mem::replace(known, hangs) != hangs);
            if changed && hangs {
                tracing::error!(
                    ?waited,
                    "the disk does not respond; this coordinator serves no requests until it \
                     does. Check the disk of the data directory"
                );
            } else if changed {
                tracing::warn!("the disk responds again");
            }

            // When a transfer of the leadership begins, openraft stops sending heartbeats. So even
            // if the successor does not take over, the other members hold an election.
            if !hangs {
                handed_over = false;
            } else if !handed_over && let Some(to) = successor(&self.raft) {
                tracing::warn!(
                    to,
                    "handing the leadership over to another voter, because the disk of the data \
                     directory does not respond"
                );
                handed_over = self.raft.trigger().transfer_leader(to).await.is_ok();
            }
        }
    }
}

/// The moment at which a counter was last seen to change.
struct LastStep {
    steps: u64,
    seen: Instant,
}

impl LastStep {
    fn now() -> Self {
        Self {
            steps: 0,
            seen: Instant::now(),
        }
    }

    /// Returns for how long the counter has had the value `steps`.
    fn age(&mut self, steps: u64) -> Duration {
        if std::mem::replace(&mut self.steps, steps) != steps {
            self.seen = Instant::now();
        }
        self.seen.elapsed()
    }
}

fn is_sole_voter(raft: &Raft) -> bool {
    metrics::read(&raft.metrics(), |now| {
        now.membership_config.membership().voter_ids().eq([now.id])
    })
}

/// Returns the voter that responds and has the longest log, if this member leads.
pub(crate) fn successor(raft: &Raft) -> Option<u64> {
    metrics::read(&raft.metrics(), |now| {
        let (matched, heard) = (now.replication.as_ref()?, now.heartbeat.as_ref()?);
        let responds = |id: &u64| {
            let heard = heard.get(id).and_then(Option::as_ref);
            heard.is_some_and(|at| at.elapsed() < 2 * quorum_timeout(raft))
        };
        let others = now
            .membership_config
            .membership()
            .voter_ids()
            .filter(|id| *id != now.id && responds(id));
        others.max_by_key(|id| matched.get(id).cloned().flatten())
    })
}
