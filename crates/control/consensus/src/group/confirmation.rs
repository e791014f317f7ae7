//! Confirms a leader for reads, with as few messages as possible.
//!
//! A linearizable read needs two facts. The first is that no later leader was elected before the
//! read began. This holds if a majority of the voters still had their votes with this leader at
//! some moment after the read began. Openraft finds that out with a heartbeat to all members,
//! through the Raft task of each. This module does it more cheaply, by checking the votes of just a
//! majority. The leader knows its own vote, a reading follower sends its vote with the request, and
//! the fastest other voters are asked for the remaining votes. With three voters, a read at any of
//! them costs one round trip. No clock is trusted.
//!
//! The second fact is the last index that any member can have seen as committed. It is the largest
//! of:
//!
//! - the index of the leader's tables, from which it serves changes and reads;
//! - the highest commit index that it has sent, up to which followers may have applied entries;
//! - the read index that openraft has confirmed once in this term, which covers earlier terms.
//!
//! The leader falls back to openraft for the first read of a term, during a change of the voters,
//! and if a member does not respond at once. Source: D. Ongaro, "Consensus: Bridging Theory and
//! Practice", 6.4.

use std::time::Duration;

use futures_util::future::join_all;

use crate::group::Group;
use crate::raft::divergence::is_missing_at_leader;
use crate::raft::metrics;
use crate::record::StoredVote;
use crate::wire::{MemberRequest, PeerResponse};

/// The id of a follower that asks for a read index, and the vote that it had after its reads began.
pub(crate) type FollowerVote = (u64, StoredVote);

impl Group {
    /// As the leader: returns the read index without openraft, if that is possible.
    pub(super) async fn confirm(&self, follower_vote: Option<FollowerVote>) -> Option<u64> {
        let inner = &self.inner;
        let (ballot, first_index) = (*inner.confirmed.lock())?;
        if inner.log.vote() != Some(ballot) || inner.sole_voter.is_closed() {
            return None;
        }
        let seen = inner
            .store
            .snapshot()
            .ok()?
            .index()
            .max(inner.followers.sent_commit_index());

        let follower_vote = follower_vote
            .filter(|(_, vote)| *vote == ballot)
            .map(|(id, _)| id);
        let request = async |(id, address)| {
            let (peer, within) = (self.peer(id, address), inner.settings.timers.heartbeat / 2);
            let agrees = match peer
                .send_request(MemberRequest::CheckedBallot, within)
                .await
            {
                Ok(PeerResponse::Summary(summary)) => {
                    summary.vote == Some(ballot)
                        && !is_missing_at_leader(&summary, ballot, &inner.log)
                }
                _ => false,
            };
            if !agrees {
                inner.followers.set_round_trip(id, None);
            }
            agrees
        };
        let responses = join_all(
            self.rest_of_majority(follower_vote)?
                .into_iter()
                .map(request),
        )
        .await;
        (!responses.contains(&false)).then_some(seen.max(first_index))
    }

    /// Returns the fastest other voters that complete a majority, with their addresses. This member
    /// and the asking follower, if one is given, already count.
    fn rest_of_majority(&self, follower_vote: Option<u64>) -> Option<Vec<(u64, String)>> {
        metrics::read(&self.inner.raft.metrics(), |now| {
            let members = now.membership_config.membership();
            let [voters] = &members.get_joint_config()[..] else {
                return None;
            };
            let others = voters
                .iter()
                .filter(|id| **id != now.id && Some(**id) != follower_vote);
            let known = voters.len() - others.clone().count();
            let needed = (voters.len() / 2 + 1).saturating_sub(known);

            let timed = |id: &u64| Some((self.inner.followers.round_trip(*id)?, *id));
            let mut others: Vec<(Duration, u64)> = others.filter_map(timed).collect();
            others.sort_unstable();
            let fastest = others.get(..needed).filter(|_| now.state.is_leader())?;
            let with_address = |(_, id): &(_, u64)| Some((*id, members.get_node(id)?.addr.clone()));
            fastest.iter().map(with_address).collect()
        })
    }
}
