//! Linearizable reads: each sees all changes that were acknowledged before it began, at any member.

use std::time::Duration;

use futures_util::FutureExt;
use futures_util::future::BoxFuture;
use openraft::ReadPolicy;
use openraft::errors::LinearizableReadError;
use openraft::errors::{Fatal, RaftError};
use platform::workers;
use tokio::time::Instant;

use crate::error::ReadError;
use crate::group::Group;
use crate::group::confirmation::FollowerVote;
use crate::group::sole_voter::SoleVoter;
use crate::raft::divergence;
use crate::raft::stall::HANGS;
use crate::tables::Snapshot;
use crate::wire::{MemberRequest, PeerResponse};

/// Time in which a follower must get a read index from the leader, and time in which a member must
/// apply all entries up to it.
const READ_WITHIN: Duration = Duration::from_secs(2);

impl Group {
    /// Returns the tables with all proposals that were acknowledged before this call, by any
    /// member.
    ///
    /// The leader asks a majority whether it still leads. A follower asks the leader. Both get the
    /// index of the last committed entry, and wait until their own tables contain it. Concurrent
    /// reads share these questions (see [`read_rounds`](super::read_rounds)). The only voter need
    /// not ask (see [`sole_voter`](super::sole_voter)).
    pub fn read(&self) -> BoxFuture<'_, Result<Snapshot, ReadError>> {
        Box::pin(async move {
            let inner = &self.inner;
            let responds = self.disk_responds_in_time().await;
            let may_skip = inner.failure.get().is_none() && responds;
            if !(may_skip && inner.sole_voter.is_current(&inner.raft)) {
                match self.unless_it_hangs(self.catch_up()).await {
                    Some(caught_up) => caught_up?,
                    None => return Err(ReadError::Unavailable(HANGS.into())),
                }
            }
            // Wait until the runtime admits more blocking work. The caller's lookups block a thread
            // if their pages are not in memory, and too many at once would leave no threads for
            // other requests.
            if workers::admit().now_or_never().is_none() {
                let admitted = self.unless_it_hangs(workers::admit()).await;
                admitted.ok_or_else(|| ReadError::Unavailable(HANGS.into()))?;
            }
            self.stale_read()
        })
    }

    /// Returns the tables of this member, which may be outdated.
    pub fn stale_read(&self) -> Result<Snapshot, ReadError> {
        if workers::are_threads_scarce() {
            return Err(ReadError::Unavailable(HANGS.into()));
        }
        self.inner
            .store
            .snapshot()
            .map_err(|error| ReadError::Failed(error.to_string()))
    }

    /// Waits until the tables of this member contain all entries that were committed before this
    /// call.
    async fn catch_up(&self) -> Result<(), ReadError> {
        let group = self.clone();
        let find = move || group.clone().find_read_index();
        let index = self.inner.read_rounds.next(find).await?;

        let mut applied = self.applied();
        let caught_up = applied.wait_for(|applied| *applied >= index);
        tokio::select! {
            biased;
            caught_up = tokio::time::timeout(READ_WITHIN, caught_up) => match caught_up {
                Ok(Ok(_)) => Ok(()),
                Ok(Err(_)) => Err(ReadError::Unavailable("the group is shut down".into())),
                Err(_) => Err(ReadError::Unavailable(format!(
                    "this member has not applied entry {index} yet"
                ))),
            },
            why = self.inner.failure.wait() => Err(ReadError::Failed(why)),
        }
    }

    /// Returns the index of the last entry that is committed now. Asks the leader, or a majority if
    /// this member leads.
    async fn find_read_index(self) -> Result<u64, ReadError> {
        let deadline = Instant::now() + READ_WITHIN;
        let mut leadership = self.watch_leadership();
        loop {
            let known = leadership.get_and_update();
            let (leader, address) = match known.leader {
                Some(other) if !known.mine && other.0 != self.node() => other,
                _ => return self.read_index(None).await,
            };
            let has_new_leader =
                leadership.wait_for(|now| now.leader.is_some() && now.term != known.term);
            tokio::select! {
                biased;
                index = self.ask_leader(leader, address, deadline) => return index,
                // The leader has changed, so ask the new one. The former leader may never respond,
                // and later reads are queued behind this request.
                Ok(_) = has_new_leader => {}
            }
        }
    }

    /// As a follower: returns the read index of the leader.
    async fn ask_leader(
        &self,
        leader: u64,
        address: String,
        deadline: Instant,
    ) -> Result<u64, ReadError> {
        if let Some(why) = self.inner.failure.get() {
            return Err(ReadError::Failed(why));
        }
        let peer = self.peer(leader, address);
        let left = || deadline.saturating_duration_since(Instant::now());
        // A member that was excluded after a regression of a disk must not serve reads: its vote
        // may be old, and its tables may differ from the leader's.
        if let Some(why) = self.inner.regression.reason() {
            return Err(ReadError::Unavailable(why));
        }
        let summary = divergence::summarize(&self.inner.log, &self.inner.store);
        let ask = || peer.send_request(MemberRequest::CheckedReadIndex(summary), left());
        let mut response = ask().await;
        // The connection may have broken since its last use.
        if response.is_err() && !left().is_zero() {
            response = ask().await;
        }
        match response.map_err(|error| ReadError::Unavailable(error.to_string()))? {
            PeerResponse::ReadIndex(index) => Ok(index),
            PeerResponse::Diverged => Err(ReadError::Unavailable(
                "the log of this coordinator differs from the leader's".into(),
            )),
            other => Err(ReadError::Unavailable(format!(
                "the leader sent an unexpected response: {other:?}"
            ))),
        }
    }

    /// As the leader: returns the index that the tables must have reached for reads that began
    /// before this call. A majority confirms it (see [`confirmation`](super::confirmation)).
    ///
    /// Call this in a task that is never cancelled: see
    /// [`spawn_uncancellable`](crate::raft::running::spawn_uncancellable).
    pub(crate) async fn read_index(
        &self,
        follower_vote: Option<FollowerVote>,
    ) -> Result<u64, ReadError> {
        if let Some(why) = self.inner.failure.get() {
            return Err(ReadError::Failed(why));
        }
        let (raft, ballot) = (&self.inner.raft, self.inner.log.vote());
        let sole_term = SoleVoter::term(raft);
        if sole_term.is_none()
            && let Some(index) = self.confirm(follower_vote).await
        {
            return Ok(index);
        }
        let asked = match sole_term {
            // Later reads of the only voter skip the confirmation, and rely on the tables being up
            // to date. So this first read must wait until the tables contain all entries of earlier
            // terms.
            Some(term) => {
                let confirmed = raft.ensure_linearizable(ReadPolicy::ReadIndex).await;
                confirmed.inspect(|_| self.inner.sole_voter.confirmed(term))
            }
            None => {
                let confirmed = raft.get_read_log_id(ReadPolicy::ReadIndex).await;
                confirmed.map(|(index, _)| index)
            }
        };
        match asked {
            Ok(at) => {
                // Votes only increase. So if the vote is unchanged since before the call, it is the
                // vote that openraft has confirmed.
                if let Some(ballot) = ballot.filter(|ballot| self.inner.log.vote() == Some(*ballot))
                {
                    *self.inner.confirmed.lock() = Some((ballot, at.index()));
                }
                Ok(at.index())
            }
            Err(RaftError::APIError(error)) => {
                let why = match error {
                    LinearizableReadError::ForwardToLeader(_) => {
                        "this coordinator is not the leader"
                    }
                    LinearizableReadError::QuorumNotEnough(_) => "most voters do not respond",
                };
                Err(ReadError::Unavailable(why.into()))
            }
            Err(RaftError::Fatal(Fatal::Stopped)) => {
                Err(ReadError::Unavailable("the group is shut down".into()))
            }
            Err(RaftError::Fatal(fatal)) => {
                let recorded = self.inner.failure.get();
                Err(ReadError::Failed(
                    recorded.unwrap_or_else(|| fatal.to_string()),
                ))
            }
        }
    }
}
