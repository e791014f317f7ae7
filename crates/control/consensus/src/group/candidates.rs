//! Says which coordinators may get the requests of this member's own clients.
//!
//! A coordinator that was set back to a time when it was the only voter calls itself the leader, and
//! needs no majority. It withdraws once the real leader reaches it. But while the others have no
//! leader, their servers would find it in their search for one, and would serve its old state.

use tokio::time::Instant;

use crate::group::Group;
use crate::record::{StoredVote, Voters};

impl Group {
    /// Returns whether the coordinator at `address` can be the leader of this member. `reported` is
    /// the last index of that coordinator's log, with the time at which it was asked for that index.
    pub fn can_be_led_by(&self, address: &str, reported: Option<(u64, Instant)>) -> bool {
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
        reported.is_some_and(|(last, asked_at)| last >= applied && Some(asked_at) > contact)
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
