//! Decides who leaves the group when the histories of a leader and a member differ.
//!
//! [`divergence`](crate::raft::divergence) notices the difference. From then on, the leader sends
//! that member no entries, and does not count it. The two compare what they have applied, and
//! [`decide`] names the one that withdraws:
//!
//! - **The member**, if the leader has committed an entry that the member lacks. This is the usual
//!   case: a former leader has resumed from a snapshot, and the others have gone on without it.
//! - **The leader**, if it has committed nothing that the member lacks, and has itself lost entries
//!   of its term. It was set back, and the member has changes that must not be given up.
//! - **An only voter**, if the other one belongs to several voters that were named later. A
//!   snapshot from before the group grew can commit anything alone, so its commits prove nothing.
//!   But if the only voter was named later, the group has shrunk, and the several voters are the
//!   snapshots.
//!
//! Such a snapshot calls itself the leader, and the others may be too few to elect one. So a member
//! without a leader also compares, and looks for that last case (see [`look_for_only_voters`]).
//!
//! A member that withdraws first saves its tables if it may have changes that the others lack (see
//! [`shared_history`]). It never takes part again under its id.

use std::io;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures_util::future::join_all;
use openraft::ReadPolicy;
use platform::disk;

use crate::group::{Group, Inner};
use crate::log::Log;
use crate::raft::peer::Peer;
use crate::raft::regression::Followers;
use crate::raft::running::spawn_uncancellable;
use crate::raft::shared_history;
use crate::record::{Fingerprint, Members, Presence, StoredVote, Voters};
use crate::tables::Store;
use crate::wire::{Append, History, MemberRequest, PeerResponse};

/// Interval between two comparisons with a member, until one of the two has withdrawn.
const COMPARE_EVERY: Duration = Duration::from_millis(200);

/// Time in which a member must respond. It may have to search its log first.
const TIMEOUT: Duration = Duration::from_secs(5);

/// A member id that is never assigned.
const NOBODY: u64 = 0;

/// What a leader knows about itself and about a member whose history differs.
#[derive(Clone, Copy, Debug)]
struct Comparison {
    leader_voters: Voters,
    member_voters: Voters,
    /// Whether the leader's voters were named later than the member's.
    has_leader_newer_voters: bool,
    /// Whether the member has the last entry that the leader has applied.
    leader_entry: Presence,
    /// Whether the leader has the last entry that the member has applied.
    member_entry: Presence,
    /// Whether the member follows this leader, and has an entry of its term that the leader lacks.
    has_leader_lost_entries: bool,
}

/// Who withdraws.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Decision {
    Member,
    Leader,
    /// The member if a majority confirms the leader without it. Otherwise the leader, if it has
    /// lost entries.
    AskMajority,
    /// Nobody yet. The leader may commit further entries, or another leader may be elected.
    Wait,
}

fn decide(found: Comparison) -> Decision {
    use Voters::{OnlyThisMember, Several};

    match (found.leader_voters, found.member_voters) {
        // After a group has shrunk, either of two only voters can be the snapshot.
        (OnlyThisMember, OnlyThisMember) => Decision::Wait,
        (OnlyThisMember, Several) if found.has_leader_newer_voters => Decision::Member,
        (OnlyThisMember, Several) => match found.member_entry {
            Presence::Present => Decision::Member,
            Presence::Missing | Presence::Unknown => Decision::Leader,
        },
        // The member's disks then show that this leader's metadata is outdated.
        (_, OnlyThisMember) if !found.has_leader_newer_voters => Decision::Wait,
        // A learner cannot replace the only voter, so it saves what that voter has lost.
        (OnlyThisMember, _) => Decision::Member,
        _ => match found.leader_entry {
            Presence::Missing => Decision::Member,
            Presence::Present if found.has_leader_lost_entries => Decision::Leader,
            // A new leader may not have applied its newest entries yet. If it yielded now, one
            // diverged member could depose each leader in turn.
            Presence::Present => Decision::Wait,
            Presence::Unknown => Decision::AskMajority,
        },
    }
}

/// Compares this member's history with each one that differs, until the group is dropped.
pub(super) async fn run(inner: Weak<Inner>, followers: Arc<Followers>) {
    loop {
        let diverged = followers.until_diverged().await;
        let Some(inner) = inner.upgrade() else {
            return;
        };
        let group = Group { inner };
        let compare = async |(node, ballot)| {
            if let Err(error) = group.compare_with(node, ballot).await {
                // If the difference still exists, the next append shows it again.
                tracing::debug!(node, %error, "the comparison of two histories has ended");
                followers.forget_divergence(node);
            }
        };
        join_all(diverged.into_iter().map(compare)).await;
        drop(group);
        tokio::time::sleep(COMPARE_EVERY).await;
    }
}

/// While this member of several voters has no leader, expels each member that was set back to a
/// time when it was the only voter. Runs until the group is dropped.
pub(super) async fn look_for_only_voters(inner: Weak<Inner>, interval: Duration) {
    loop {
        tokio::time::sleep(interval).await;
        let Some(inner) = inner.upgrade() else {
            return;
        };
        let group = Group { inner };
        if !group.has_lacked_a_leader_for(interval) {
            continue;
        }
        let mut others = group.members();
        others.retain(|other| other.node != group.node());
        let peers = others.into_iter();
        let peers = peers.map(|other| group.peer(other.node, other.address));
        // Most members fail here because they are down, which is why there is no leader.
        join_all(peers.map(|peer| group.expel_if_only_voter(peer, interval))).await;
    }
}

impl Group {
    /// Tells `peer` to withdraw if it is an only voter, and was named before this member's voters.
    /// They could not have been named without it, so it has lost that entry.
    async fn expel_if_only_voter(&self, peer: Peer, timeout: Duration) -> io::Result<()> {
        let own = self.history().await?;
        let (voters, voters_since) = (own.voters, own.voters_since);
        let response = peer.send_request(MemberRequest::Compare(own), timeout);
        let PeerResponse::Compared { history, .. } = response.await.map_err(io::Error::other)?
        else {
            return Ok(());
        };
        if (voters, history.voters) != (Voters::Several, Voters::OnlyThisMember) {
            return Ok(());
        }
        if history.voters_since > voters_since {
            *self.inner.newer_only_voter.lock() = Some(peer.address);
            return Ok(());
        }
        let shared = self.shared_index(history).await?;
        let left = peer.send_request(MemberRequest::Withdraw { shared }, TIMEOUT);
        left.await.map(drop).map_err(io::Error::other)
    }

    /// As the leader with the vote `ballot`: compares its history with that of `node`, and acts on
    /// the result. Fails once either of the two has withdrawn.
    async fn compare_with(&self, node: u64, ballot: StoredVote) -> io::Result<()> {
        let member = self.members().into_iter().find(|other| other.node == node);
        let member = member.ok_or_else(|| io::Error::other("it is no longer a member"))?;
        let peer = self.peer(node, member.address);
        let own = self.history().await?;
        let (leader_voters, voters_since) = (own.voters, own.voters_since);
        let response = peer.send_request(MemberRequest::Compare(own), TIMEOUT);
        let (other, leader_entry, shared) = match response.await.map_err(io::Error::other)? {
            PeerResponse::Compared {
                history,
                applied,
                shared,
            } => (history, applied, shared),
            other => return Err(io::Error::other(peer.confused(&other))),
        };

        let (log, summary) = (&self.inner.log, other.summary);
        let look_for = |entry: Option<Fingerprint>| {
            entry.map_or(Presence::Present, |entry| log.look_for(entry))
        };
        let last = summary.newest.or(summary.applied);
        let found = Comparison {
            leader_voters,
            member_voters: other.voters,
            has_leader_newer_voters: voters_since > other.voters_since,
            leader_entry,
            member_entry: look_for(summary.applied),
            has_leader_lost_entries: summary.vote == Some(ballot)
                && last.is_some_and(|last| last.id.term == ballot.term)
                && look_for(last) == Presence::Missing,
        };
        let shared_with_member = self.shared_index(other).await?;
        // A later leader may have truncated this log, and the results would then mean nothing.
        if log.vote() != Some(ballot) || !self.leadership().mine {
            return Err(io::Error::other("this member no longer leads"));
        }

        let decision = match decide(found) {
            Decision::AskMajority if self.is_confirmed().await => Decision::Member,
            Decision::AskMajority if found.has_leader_lost_entries => Decision::Leader,
            decision => decision,
        };
        match decision {
            Decision::Member => {
                let shared = shared_with_member;
                let left = peer.send_request(MemberRequest::Withdraw { shared }, TIMEOUT);
                left.await.map_err(io::Error::other)?;
            }
            Decision::Leader if leader_voters == Voters::OnlyThisMember => {
                self.withdraw(shared).await;
            }
            // All that this leader has applied is committed, so another voter has it too.
            Decision::Leader => drop(self.withdraw(Some(u64::MAX)).await),
            Decision::AskMajority | Decision::Wait => {}
        }
        Ok(())
    }

    /// Returns whether a majority follows this leader, and has committed an entry of its term.
    async fn is_confirmed(&self) -> bool {
        let raft = self.inner.raft.clone();
        let confirm = async move {
            raft.ensure_linearizable(ReadPolicy::ReadIndex)
                .await
                .is_ok()
        };
        let confirmed = tokio::time::timeout(TIMEOUT, spawn_uncancellable(confirm)).await;
        matches!(confirmed, Ok(Ok(true)))
    }

    /// As a member: compares its history with that of the leader.
    pub(super) async fn respond_to_comparison(&self, leader: History) -> io::Result<PeerResponse> {
        let applied = leader.summary.applied;
        Ok(PeerResponse::Compared {
            history: self.history().await?,
            applied: applied.map_or(Presence::Present, |entry| self.inner.log.look_for(entry)),
            shared: self.shared_index(leader).await?,
        })
    }

    /// As a member: obeys the leader's request to withdraw.
    pub(super) async fn respond_to_withdrawal(&self, shared: Option<u64>) -> PeerResponse {
        let applied = self.inner.store.applied().index();
        if !self.is_only_voter() && shared.is_some_and(|shared| shared < applied) {
            // The leader probably has these entries too, which the next comparison shows.
            return PeerResponse::Refused("this coordinator has applied further entries".into());
        }
        self.withdraw(shared).await
    }

    /// Withdraws this member from the group. The others have its history up to the index `shared`.
    pub(super) async fn withdraw(&self, shared: Option<u64>) -> PeerResponse {
        // Acknowledge nothing from here on, so that the tables have every acknowledged change.
        self.inner.regression.stop_acknowledging();
        self.step_down().await;

        let has_changes = if self.is_only_voter() {
            let search = move |log: &Log, store: &Store| {
                shared_history::has_change_after(shared.unwrap_or(0), log, store)
            };
            // If the log cannot be read, there may be changes.
            self.with_files(search).await.unwrap_or(true)
        } else {
            shared < Some(self.inner.store.applied().index())
        };
        let regression = &self.inner.regression;
        if has_changes {
            let store = &self.inner.store;
            regression
                .withdraw_and_save_changes(store, self.is_only_voter())
                .await
        } else {
            regression.withdraw_as_diverged().await
        }
    }

    /// Returns whether this member is the only voter, according to the entries that it has applied.
    pub(super) fn is_only_voter(&self) -> bool {
        self.inner.store.voters(self.node()) == Voters::OnlyThisMember
    }

    /// Ends this member's leadership or candidacy for good.
    async fn step_down(&self) {
        self.inner.raft.runtime_config().elect(false);
        let Some(own) = self
            .inner
            .log
            .vote()
            .filter(|vote| vote.node == self.node())
        else {
            return;
        };
        // Openraft steps down only for a later leader, so invent one. No other member sees this
        // vote, because a member that has withdrawn responds to nothing.
        let later = StoredVote {
            term: own.term + 1,
            granted: true,
            node: NOBODY,
        };
        // This fails only if openraft has stopped, and then it does not lead either.
        self.follower().append(Append::announcing(later)).await.ok();
    }

    async fn history(&self) -> io::Result<History> {
        let (me, first_own) = (self.node(), self.inner.first_own_index);
        let describe =
            move |log: &Log, store: &Store| shared_history::describe(me, first_own, log, store);
        let applied = self.inner.store.applied().index();
        let mut history = self.with_files(describe).await?;
        if history.voters == Voters::OnlyThisMember {
            // After a restart, the log may name other voters, which the tables do not know yet.
            let newest = self.inner.raft.with_raft_state(move |state| {
                let newest = state.membership_state.effective();
                let since = newest.log_id().as_ref().map_or(0, |id| id.index());
                (Members::of(newest.membership()).voters(me), since)
            });
            let (voters, since) = newest.await.map_err(io::Error::other)?;
            if since > applied {
                (history.voters, history.voters_since) = (voters, since);
            }
        }
        Ok(history)
    }

    async fn shared_index(&self, other: History) -> io::Result<Option<u64>> {
        self.with_files(move |log, store| shared_history::shared_index(&other, log, store))
            .await
    }

    /// Runs blocking work on the log and the tables.
    async fn with_files<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Log, &Store) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let (log, store) = (self.inner.log.clone(), self.inner.store.clone());
        disk::run(&*self.inner.disk, move || work(&log, &store)).await
    }
}

#[cfg(test)]
mod tests {
    use super::Decision::{AskMajority, Leader, Member, Wait};
    use super::*;
    use crate::record::Presence::{Missing, Present, Unknown};
    use crate::record::Voters::{OnlyAnother as Learner, OnlyThisMember as Alone, Several};

    #[test]
    fn the_side_without_a_majority_withdraws() {
        #[rustfmt::skip]
        let cases = [
            // case                                leader   member   newer  its entry, the member's,
            // lost
            ("a former leader has resumed",        Several, Several, false, Missing, Present, false, Member),
            ("both have committed their own",      Several, Several, false, Missing, Missing, true,  Member),
            ("the leader has resumed",             Several, Several, false, Present, Missing, true,  Leader),
            ("a new leader has applied little",    Several, Several, false, Present, Missing, false, Wait),
            ("the member has purged its log",      Several, Several, false, Unknown, Missing, true,  AskMajority),
            ("the member is from before growth",   Several, Alone,   true,  Missing, Unknown, false, Member),
            ("the leader is from before a shrink", Several, Alone,   false, Missing, Missing, false, Wait),
            ("the leader is from before growth",   Alone,   Several, false, Missing, Missing, false, Leader),
            ("the same, with a purged log",        Alone,   Several, false, Missing, Unknown, false, Leader),
            ("the member is from before a shrink", Alone,   Several, true,  Missing, Missing, false, Member),
            ("two only voters",                    Alone,   Alone,   true,  Missing, Missing, false, Wait),
            ("the first of two servers",           Alone,   Learner, false, Present, Missing, true,  Member),
        ];
        for (case, leader, member, is_newer, leader_entry, member_entry, has_lost, expected) in
            cases
        {
            let found = Comparison {
                leader_voters: leader,
                member_voters: member,
                has_leader_newer_voters: is_newer,
                leader_entry,
                member_entry,
                has_leader_lost_entries: has_lost,
            };
            assert_eq!(decide(found), expected, "{case}");
        }
    }
}
