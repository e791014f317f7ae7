//! Says which coordinators may get the requests of this member's own clients.
//!
//! A coordinator that was set back to a time when it was the only voter calls itself the leader,
//! and needs no majority. It withdraws once the real leader reaches it. But while the others have
//! no leader, their servers would find it in their search for one, and would serve its old state.

use std::time::Duration;

use tokio::time::Instant;

use crate::group::Group;
use crate::record::{StoredVote, Voters};

/// What another coordinator has said about itself.
#[derive(Clone, Copy, Debug)]
pub struct ReportedLog {
    /// The last index of its log.
    pub last_index: u64,
    /// Whether its group has several voters.
    pub has_several_voters: bool,
    /// When it was asked.
    pub asked_at: Instant,
}

impl Group {
    /// Returns whether the coordinator at `address` can be the leader of this member.
    pub fn can_be_led_by(&self, address: &str, reported: Option<ReportedLog>) -> bool {
        // A member that takes no part knows nothing better.
        if self.inner.store.voters(self.node()) != Voters::Several || self.problem().is_some() {
            return true;
        }
        let contact = *self.inner.leader_contact.lock();
        if contact.is_some_and(|at| at.elapsed() < self.inner.settings.timers.election_min) {
            let leader = self.leadership().leader;
            return leader.is_some_and(|(_, leader)| leader == address);
        }

        // A leader may be unable to reach this member, but it has all that this member has applied.
        // An older report proves nothing, because the last leader may have been set back since.
        let applied = self.inner.store.last_applied().map_or(0, |last| last.index);
        let is_current =
            |log: &ReportedLog| log.last_index >= applied && Some(log.asked_at) > contact;
        reported.filter(is_current).is_some_and(|log| {
            log.has_several_voters || self.inner.newer_only_voter.lock().as_deref() == Some(address)
        })
    }

    /// Returns whether this member belongs to several voters, and no leader has reached it lately.
    pub(super) fn has_lacked_a_leader_for(&self, time: Duration) -> bool {
        let contact = *self.inner.leader_contact.lock();
        self.inner.store.voters(self.node()) == Voters::Several
            && contact.is_none_or(|at| at.elapsed() >= time)
            && !self.leadership().mine
            && self.problem().is_none()
    }

    /// Records a request of the leader with the vote `ballot`.
    pub(super) fn note_contact(&self, ballot: StoredVote) {
        let own = self.inner.log.vote();
        let is_current = |own: StoredVote| {
            own.term < ballot.term || own.node == ballot.node && own.term == ballot.term
        };
        if own.is_none_or(is_current) {
            *self.inner.leader_contact.lock() = Some(Instant::now());
        }
    }
}
