//! Detects a disk that does not respond, and moves the leadership to a member whose disk does.
//!
//! A disk can hang without an error, for example because of a frozen file system or a lost
//! connection to a storage network. Raft does not notice: the leader sends heartbeats without its
//! disk, so it stays the leader, but requests that need its tables get no response.
//!
//! So a task checks the oldest write of the log and the current apply. If one of them takes longer
//! than [`LIMIT`] and no sync ends meanwhile, the disk hangs. This member then serves no requests
//! and does not take part in the group. If it leads, it hands the leadership over. A group of one
//! can only report the fault. When the disk responds again, everything continues.
//!
//! The process does not end. It could not: a thread that waits for such a disk survives even
//! SIGKILL, and the port would still accept connections.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use openraft::async_runtime::{Instant as _, WatchReceiver};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::log::Log;
use crate::raft::leadership::quorum_timeout;
use crate::raft::machine::{Applying, Raft};

/// Time after which a write of the log or an apply counts as hanging. A slow disk needs tenths of a
/// second, and clients wait for seconds.
const LIMIT: Duration = Duration::from_millis(2_500);

/// The same while syncs end. An apply can wait for a checkpoint with two syncs, and for two more
/// if the log begins a new file.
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
    /// Number of syncs that have ended.
    pub(crate) syncs: Arc<AtomicU64>,
    /// `true` while the disk hangs.
    pub(crate) hangs: Arc<watch::Sender<bool>>,
}

impl StallCheck {
    /// Checks until the group is shut down.
    pub(crate) async fn run(self) {
        let mut handed_over = false;
        let (mut syncs, mut progressed) = (0, Instant::now());
        loop {
            tokio::time::sleep(CHECK_EVERY).await;
            let waited = self
                .log
                .commits()
                .oldest_waiting
                .max(self.applying.elapsed());
            let ended = self.syncs.load(Ordering::Relaxed);
            if std::mem::replace(&mut syncs, ended) != ended {
                progressed = Instant::now();
            }
            let hangs = waited.min(progressed.elapsed()) > LIMIT || waited > LIMIT_WITH_PROGRESS;

            let changed = self
                .hangs
                .send_if_modified(|known| std::mem::replace(known, hangs) != hangs);
            if changed && hangs {
                tracing::error!(
                    ?waited,
                    "the disk does not respond; this coordinator serves no requests until it does"
                );
            } else if changed {
                tracing::warn!("the disk responds again");
            }

            // Openraft stops its heartbeats as well. If the successor does not take over, the
            // others hold an election.
            if !hangs {
                handed_over = false;
            } else if !handed_over && let Some(to) = successor(&self.raft) {
                tracing::warn!(to, "handing the leadership over");
                handed_over = self.raft.trigger().transfer_leader(to).await.is_ok();
            }
        }
    }
}

/// Returns the voter that responds and has the longest log, if this member leads.
pub(crate) fn successor(raft: &Raft) -> Option<u64> {
    let metrics = raft.metrics();
    let now = metrics.borrow_watched();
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
}
