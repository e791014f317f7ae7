//! Handles the messages of other members.

use std::sync::atomic::Ordering;

use openraft::raft::TransferLeaderRequest;

use crate::error::ReadError;
use crate::group::Group;
use crate::raft::divergence::{contradicts, reuses_an_id};
use crate::raft::peer::Peer;
use crate::raft::slow_syncs::{ELECTING, Follower, awaits_election};
use crate::raft::stall::HANGS;
use crate::record::{EntryId, StoredVote};
use crate::wire::{MemberRequest, PeerResponse};

impl Group {
    /// Handles a message of member `from`.
    pub(crate) async fn respond_to(&self, from: u64, request: MemberRequest) -> PeerResponse {
        if let Some(why) = self.inner.failure.get() {
            return PeerResponse::Refused(format!("storage failed here: {why}"));
        }
        if let Some(why) = self.inner.rolled_back.why() {
            return PeerResponse::RolledBack(why);
        }
        if self.hangs() {
            return PeerResponse::Refused(HANGS.into());
        }
        let group = self.clone();
        // A sender that disconnects must not interrupt the installation of a snapshot.
        let result =
            crate::raft::running::spawn_uncancellable(
                async move { group.take_up(from, request).await },
            )
            .await;
        result.unwrap_or_else(|lost| PeerResponse::Refused(lost.to_string()))
    }

    async fn take_up(&self, from: u64, ask: MemberRequest) -> PeerResponse {
        let raft = &self.inner.raft;
        let refused = |why: &dyn std::fmt::Display| PeerResponse::Refused(why.to_string());
        let index = |found: Result<u64, ReadError>| {
            found.map_or_else(|error| refused(&error), PeerResponse::ReadIndex)
        };
        match ask {
            MemberRequest::Append(append)
                if self.has_diverged(append.ballot, append.named())
                    || reuses_an_id(&append, &self.inner.log) =>
            {
                self.withdraw().await
            }
            MemberRequest::TermStarts { ballot, starts } => {
                if self.has_diverged(ballot, starts.into_iter()) {
                    self.withdraw().await
                } else {
                    PeerResponse::Member
                }
            }
            MemberRequest::Append(append) => {
                let follower = Follower {
                    raft,
                    log: &self.inner.log,
                    followers: &self.inner.followers,
                    me: self.inner.member.identity.node,
                    heartbeat: self.inner.settings.timers.heartbeat,
                };
                let level = self.inner.settings.level;
                match follower.append(append).await {
                    Ok(appended) => PeerResponse::Append { appended, level },
                    Err(why) => PeerResponse::Refused(why),
                }
            }
            MemberRequest::Vote(candidacy) => {
                match raft.vote(candidacy.to_raft(self.inner.log.vote())).await {
                    Ok(response) => PeerResponse::vote(&response),
                    Err(error) => refused(&error),
                }
            }
            MemberRequest::PreVote(candidacy) => match raft.pre_vote(candidacy.to_raft(None)).await
            {
                Ok(_) if awaits_election(&self.inner.log) => refused(&ELECTING),
                Ok(response) => PeerResponse::vote(&response),
                Err(error) => refused(&error),
            },
            MemberRequest::TransferLeader { ballot, to, last } => {
                let request =
                    TransferLeaderRequest::new(ballot.to_raft(), to, last.map(EntryId::to_raft));
                match raft.handle_transfer_leader(request).await {
                    Ok(Ok(())) => PeerResponse::Transferred,
                    Ok(Err(error)) => refused(&error),
                    Err(error) => refused(&error),
                }
            }
            MemberRequest::RolledBack(had) => {
                let inner = &self.inner;
                let reply = inner.rolled_back.told(had, inner.log.as_ref()).await;
                raft.runtime_config()
                    .elect(inner.rolled_back.why().is_none());
                reply
            }
            MemberRequest::Report { agreed } => {
                PeerResponse::Report(self.inner.comparison.report(agreed).await)
            }
            MemberRequest::Replicated(index) => {
                self.inner.log.replicated.store(index, Ordering::Relaxed);
                PeerResponse::Member
            }
            MemberRequest::Ballot => PeerResponse::Ballot(self.inner.log.vote()),
            MemberRequest::ReadIndex => index(self.read_index(None).await),
            MemberRequest::ReadIndexWith(vote) => index(self.read_index(Some((from, vote))).await),
            MemberRequest::Snapshot {
                ballot,
                transfer,
                offset,
                bytes,
                last,
            } => {
                let part = crate::raft::transfer::Part {
                    from,
                    transfer,
                    offset,
                    bytes,
                    last,
                };
                match self.inner.receiver.take_in(raft, ballot, part).await {
                    Ok(ballot) => PeerResponse::Snapshot { ballot },
                    Err(why) => PeerResponse::Refused(why),
                }
            }
        }
    }

    /// Returns whether the leader with the vote `ballot` lacks an entry that this member has
    /// applied, which means that the group has lost committed changes. `entries` are ids from that
    /// leader's log (see [`divergence`](crate::raft::divergence)).
    fn has_diverged(&self, ballot: StoredVote, mut entries: impl Iterator<Item = EntryId>) -> bool {
        // Read the vote after the applied entry, so that the vote is at least as new as the term
        // that committed the entry.
        let Some((applied, vote)) = self.inner.store.last_shared().zip(self.inner.log.vote())
        else {
            return false;
        };
        // A leader of an earlier term may legitimately lack committed entries.
        if ballot.term < vote.term {
            return false;
        }

        // If a member has lost its stored vote, it can vote twice, and a term can have two leaders
        // whose different entries have the same ids. This member then leaves the group only if it
        // has just returned: it does not lead, and has acknowledged nothing to its own leader since
        // its start. If active members left too, the two sides could stop each other.
        let is_second_leader = applied.term == ballot.term
            && vote.node != ballot.node
            && !self.leadership().mine
            && self
                .inner
                .followers
                .acknowledged(self.node(), vote)
                .is_none();
        is_second_leader || entries.any(|entry| contradicts(applied, entry))
    }

    async fn withdraw(&self) -> PeerResponse {
        self.inner.raft.runtime_config().elect(false);
        self.inner.rolled_back.diverged(&self.inner.store).await
    }

    /// Returns a connection to another member.
    pub(crate) fn peer(&self, id: u64, address: String) -> Peer {
        let member = &self.inner.member;
        Peer {
            transport: member.transport.clone(),
            followers: self.inner.followers.clone(),
            key: member.identity.key,
            me: member.identity.node,
            id,
            address,
        }
    }
}
