//! Keeps a group working while the syncs of its followers take longer than a heartbeat.
//!
//! Openraft's timeout for each request of the leader is one heartbeat interval. And a follower
//! responds to a heartbeat only when all entries before it are synced. So with slow disks, no entry
//! would be acknowledged in time, and the leader could not confirm that it leads. Two rules prevent
//! this:
//!
//! - **If openraft is slow to respond to a heartbeat, the follower responds without it.** A
//!   successful response promises two things. First, the follower has voted for no later leader.
//!   That holds if the last vote passed to its log is for this leader, because each vote is passed
//!   to the log before it is granted. Second, the follower has the entry that the heartbeat names.
//!   That holds if it has acknowledged that entry to this leader before.
//! - **The leader waits longer for entries**, as long as the follower responds to heartbeats.
//!
//! An election needs three syncs in a row before the first heartbeat: the candidate's vote, a
//! voter's, and the winner's. Two more rules let it take longer than the election timeout:
//!
//! - **A candidate waits for votes** for up to [`MAX_TIMEOUT`].
//! - **A member that has saved a vote lets that election end.** For three times as long as its
//!   sync took, it neither requests nor grants a pre-vote. On a fast disk, this pause is over long
//!   before the election timeout.

use std::time::Duration;

use crate::log::Log;
use crate::raft::machine::Raft;
use crate::raft::regression::{Followers, SentAppend};
use crate::wire::{Append, Appended};

/// Maximum timeout for sending entries. They can wait for two syncs on the follower, and a sync
/// that takes longer than half of this counts as a hang.
pub(crate) const MAX_TIMEOUT: Duration = Duration::from_secs(5);

/// The error message of a pre-vote that is refused because [`awaits_election`] returns `true`.
pub(crate) const ELECTING: &str = "the last election may still wait for slow disks";

/// The parts of a member that respond to its leader.
pub(crate) struct Follower<'a> {
    pub(crate) raft: &'a Raft,
    pub(crate) log: &'a Log,
    /// Contains what this member has acknowledged, under its own id.
    pub(crate) followers: &'a Followers,
    pub(crate) me: u64,
    pub(crate) heartbeat: Duration,
}

impl Follower<'_> {
    /// Gives a request to openraft, and returns the response.
    pub(crate) async fn append(&self, append: Append) -> Result<Appended, String> {
        let (asked, is_heartbeat) = (SentAppend::of(&append), append.is_empty());
        let (ballot, previous) = (append.ballot, append.previous);
        let last = append.last();
        let request = append.into_raft().map_err(|error| error.to_string())?;
        let raft = self.raft.clone();
        // Spawn the call, so that openraft sees the request even if this function responds first.
        // Each request restarts openraft's election timer.
        let response = tokio::spawn(async move { raft.append_entries(request).await });

        let is_known = async {
            tokio::time::sleep(self.heartbeat / 4).await;
            let acknowledged = self.followers.acknowledged(self.me, ballot);
            acknowledged.is_some() && previous <= acknowledged && self.log.vote() == Some(ballot)
        };
        let response = tokio::select! {
            biased;
            response = response => response.map_err(|error| error.to_string())?,
            true = is_known, if is_heartbeat => return Ok(Appended::All),
        };

        let appended = Appended::of(&response.map_err(|error| error.to_string())?, last);
        let upto = asked.acknowledged(&appended);
        self.followers.note_response(self.me, ballot, upto);
        Ok(appended)
    }
}

/// Returns the timeout for the next entries, after a request that has taken `took`. `is_alive` says
/// whether the follower has responded to that request, or to a heartbeat in the meantime.
pub(crate) fn next_timeout(took: Duration, is_alive: bool) -> Duration {
    if is_alive {
        (took * 3).min(MAX_TIMEOUT)
    } else {
        Duration::ZERO
    }
}

/// Returns whether the election in which this member has last voted needs more time.
pub(crate) fn awaits_election(log: &Log) -> bool {
    log.vote_sync
        .lock()
        .is_some_and(|(ended, took)| ended.elapsed() < (took * 3).min(MAX_TIMEOUT))
}
