//! Handles the messages of other members.

use std::sync::atomic::Ordering;

use domain::level::UPGRADE_RULE;
use openraft::raft::TransferLeaderRequest;

use crate::group::Group;
use crate::raft::divergence::{is_missing_at_leader, reuses_an_id, summarize};
use crate::raft::peer::Peer;
use crate::raft::slow_syncs::{ELECTING, Follower, awaits_election};
use crate::raft::stall::HANGS;
use crate::record::{EntryId, Fingerprint, Members, Presence, StoredVote, Voters};
use crate::wire::{Append, CheckedAppend, LogSummary, MemberRequest, PeerResponse};

impl Group {
    /// Handles a message of member `from`.
    pub(crate) async fn respond_to(&self, from: u64, request: MemberRequest) -> PeerResponse {
        match self.respond_unless_stopped(from, request).await {
            PeerResponse::Regressed(why) if self.is_only_voter() => {
                PeerResponse::OnlyVoterRegressed(why)
            }
            response => response,
        }
    }

    async fn respond_unless_stopped(&self, from: u64, request: MemberRequest) -> PeerResponse {
        if let Some(why) = self.inner.failure.get() {
            return PeerResponse::Refused(format!("storage failed here: {why}"));
        }
        if let Some(why) = self.inner.regression.reason() {
            return PeerResponse::Regressed(why);
        }
        if self.inner.regression.is_withdrawing() {
            return PeerResponse::Refused("this coordinator is leaving the group".into());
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
        match ask {
            MemberRequest::CheckedAppend(checked) => {
                let response = self.append_checked(checked).await;
                response.unwrap_or_else(PeerResponse::Refused)
            }
            // A sender of these requests can neither lead this member nor read with its help. So
            // every member that takes part in the group knows the minimum level.
            MemberRequest::Append(_)
            | MemberRequest::Ballot
            | MemberRequest::ReadIndex
            | MemberRequest::ReadIndexWith(_) => PeerResponse::Refused(format!(
                "coordinator {from} runs a release from before 0.9, and must be upgraded. \
                 {UPGRADE_RULE}"
            )),
            MemberRequest::TermStarts { ballot, starts } => {
                if self.has_diverged(ballot, starts.into_iter()) {
                    self.withdraw(None).await
                } else {
                    PeerResponse::Member
                }
            }
            MemberRequest::Compare(leader) => {
                let response = self.respond_to_comparison(leader).await;
                response.unwrap_or_else(|error| refused(&error))
            }
            MemberRequest::Withdraw { shared } => self.respond_to_withdrawal(shared).await,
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
            MemberRequest::Regressed(had) => {
                let inner = &self.inner;
                let reply = inner
                    .regression
                    .on_regression_notice(had, inner.log.as_ref())
                    .await;
                raft.runtime_config()
                    .elect(inner.regression.reason().is_none());
                reply
            }
            MemberRequest::Report { agreed } => {
                PeerResponse::Report(self.inner.comparison.report(agreed).await)
            }
            MemberRequest::Replicated(index) => {
                self.inner.log.replicated.store(index, Ordering::Relaxed);
                PeerResponse::Member
            }
            MemberRequest::CheckedBallot => PeerResponse::Summary(self.summary()),
            MemberRequest::CheckedReadIndex(summary) => self.check_reader(from, summary).await,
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

    /// Appends a leader's entries, unless its history differs from this member's.
    async fn append_checked(&self, checked: CheckedAppend) -> Result<PeerResponse, String> {
        let ballot = checked.append.ballot;
        if let Some(refusal) = self.check_leader(&checked).await? {
            return Ok(refusal);
        }
        // Until openraft has the new leader's vote, the former leader can still add entries, even
        // if that leader is this member. So announce the new leader, and check again.
        if self.inner.log.vote() < Some(ballot) && checked.append.last().is_some() {
            self.follower().append(Append::announcing(ballot)).await?;
            if let Some(refusal) = self.check_leader(&checked).await? {
                return Ok(refusal);
            }
        }

        self.note_contact(ballot);
        let appended = self.follower().append(checked.append).await?;
        Ok(PeerResponse::CheckedAppend {
            appended,
            level: self.inner.settings.level,
            summary: self.summary(),
        })
    }

    /// Returns the response to a leader whose history differs from this member's.
    async fn check_leader(&self, checked: &CheckedAppend) -> Result<Option<PeerResponse>, String> {
        let (append, log) = (&checked.append, &self.inner.log);
        let voters = self.inner.store.voters(self.node());
        if voters == Voters::OnlyThisMember && self.excludes_other_leader(append).await? {
            return Ok(Some(PeerResponse::Diverged));
        }

        if self.has_diverged(append.ballot, append.named()) {
            // An only voter may be a snapshot from before the group grew. A comparison must then
            // decide, so that such a voter expels nobody, and saves only changes of its own.
            let must_compare = voters == Voters::OnlyThisMember
                || (checked.voters, voters) == (Voters::OnlyThisMember, Voters::Several);
            if must_compare {
                return Ok(Some(PeerResponse::Diverged));
            }
            return Ok(Some(self.withdraw(None).await));
        }

        // Openraft refuses a leader of an earlier term, which then steps down.
        let is_current = log.vote().is_none_or(|own| own.term <= append.ballot.term);
        let differs = is_current && reuses_an_id(append, checked.previous_crc, log);
        Ok(differs.then_some(PeerResponse::Diverged))
    }

    /// Returns whether this member is the only voter, and the request shows an election or a commit
    /// without it. Neither can happen, unless one of the two was set back.
    async fn excludes_other_leader(&self, append: &Append) -> Result<bool, String> {
        // Ask openraft, because the log may have further voters that the tables do not know yet.
        let me = self.node();
        let state = self.inner.raft.with_raft_state(move |state| {
            let members = Members::of(state.membership_state.effective().membership());
            (members.voters(me), StoredVote::of(state.vote_ref()))
        });
        let (voters, vote) = state.await.map_err(|error| error.to_string())?;

        let leads = vote.granted && vote.node == me;
        let log = &self.inner.log;
        let lacks = |id| log.look_for(Fingerprint { id, crc: None }) == Presence::Missing;
        let is_impossible =
            leads && vote.term <= append.ballot.term || append.commit.is_some_and(lacks);
        Ok(voters == Voters::OnlyThisMember && is_impossible)
    }

    /// As the leader: returns a read index, unless the history of member `from` differs.
    async fn check_reader(&self, from: u64, summary: LogSummary) -> PeerResponse {
        let log = &self.inner.log;
        let is_own = |vote: &StoredVote| vote.granted && vote.node == self.node();
        match log.vote().filter(is_own) {
            None => PeerResponse::Refused("this coordinator is not the leader".into()),
            Some(ballot) if is_missing_at_leader(&summary, ballot, log) => {
                // After a restart, the stored vote is still that of a leader, but the log may have
                // lost entries that it had not synced.
                if self.leadership().mine {
                    self.inner.followers.note_divergence(from, ballot);
                }
                PeerResponse::Diverged
            }
            Some(_) => match self.read_index(summary.vote.map(|vote| (from, vote))).await {
                Ok(index) => PeerResponse::ReadIndex(index),
                Err(error) => PeerResponse::Refused(error.to_string()),
            },
        }
    }

    fn summary(&self) -> LogSummary {
        summarize(&self.inner.log, &self.inner.store)
    }

    pub(super) fn follower(&self) -> Follower<'_> {
        Follower {
            raft: &self.inner.raft,
            log: &self.inner.log,
            followers: &self.inner.followers,
            me: self.node(),
            heartbeat: self.inner.settings.timers.heartbeat,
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
        is_second_leader || entries.any(|entry| applied.contradicts(entry))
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
