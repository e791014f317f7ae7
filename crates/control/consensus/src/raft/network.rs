//! The network, as openraft uses it.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use openraft::errors::{RPCError, ReplicationClosed, StreamingError};
use openraft::network::{Backoff, RPCOption};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};
use openraft::{RaftNetworkFactory, RaftNetworkV2};
use tokio::time::Instant;

use crate::log::Log;
use crate::raft::divergence;
use crate::raft::machine::{Snapshot, SnapshotSource};
use crate::raft::peer::Peer;
use crate::raft::regression::{Followers, SentAppend};
use crate::raft::shared_history;
use crate::raft::slow_syncs;
use crate::raft::transfer::{self, Sender};
use crate::raft::transport::{Transport, Unreachable};
use crate::record::{EntryId, Fingerprint, StoredVote, Voters};
use crate::tables::Store;
use crate::types::{Node, TypeConfig, Vote};
use crate::wire::{
    Append, Appended, CheckedAppend, ClusterKey, LogSummary, MemberRequest, PeerResponse,
    VoteMessage,
};

/// Time after which a member that did not respond is asked again. It is short, so that a restarted
/// member follows at once.
const RETRY: Duration = Duration::from_millis(100);

/// Creates a [`Connection`] to each other member.
pub(crate) struct Network {
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) sender: Arc<Sender>,
    pub(crate) log: Arc<Log>,
    pub(crate) store: Arc<Store>,
    pub(crate) followers: Arc<Followers>,
    pub(crate) key: ClusterKey,
    pub(crate) me: u64,
}

/// Sends the leader's entries and snapshots to a member.
pub(crate) struct Connection {
    peer: Peer,
    sender: Arc<Sender>,
    log: Arc<Log>,
    store: Arc<Store>,
    /// The entry before those that were sent last, and the member's last summary that was checked.
    /// Heartbeats repeat both, and for a member that lags, each would need a read from the disk.
    previous: Option<Fingerprint>,
    checked: Option<LogSummary>,
    /// Timeout for sending entries, which grows while the member's syncs are slow (see
    /// [`slow_syncs`]). Openraft's own timeout applies if it is longer.
    timeout: Duration,
}

impl RaftNetworkFactory<TypeConfig> for Network {
    type Network = Connection;

    async fn new_client(&mut self, target: u64, node: &Node) -> Connection {
        let peer = Peer {
            transport: self.transport.clone(),
            followers: self.followers.clone(),
            key: self.key,
            me: self.me,
            id: target,
            address: node.addr.clone(),
        };
        Connection {
            peer,
            sender: self.sender.clone(),
            log: self.log.clone(),
            store: self.store.clone(),
            previous: None,
            checked: None,
            timeout: Duration::ZERO,
        }
    }
}

impl Connection {
    /// Sends entries or a heartbeat. The timeout is `ttl`, or longer for entries to a member with
    /// slow syncs.
    async fn send(&mut self, append: Append, ttl: Duration) -> Result<PeerResponse, Unreachable> {
        self.peer.followers.record_sent_commit_index(append.commit);
        let is_heartbeat = append.is_empty();
        if self.previous.map(|known| known.id) != append.previous {
            self.previous = append.previous.map(|id| self.log.fingerprint(id));
        }
        let request = MemberRequest::CheckedAppend(CheckedAppend {
            append,
            previous_crc: self.previous.and_then(|previous| previous.crc),
            voters: self.store.voters(self.peer.me),
        });

        if is_heartbeat {
            let begun = Instant::now();
            let response = self.peer.send_request(request, ttl).await;
            let took = response.is_ok().then(|| begun.elapsed());
            self.peer.followers.set_round_trip(self.peer.id, took);
            return response;
        }
        let responses = |peer: &Peer| peer.followers.responses(peer.id);
        let (begun, before) = (Instant::now(), responses(&self.peer));
        let timeout = self.timeout.max(ttl);
        let response = self.peer.send_request(request, timeout).await;

        let is_alive = response.is_ok() || responses(&self.peer) > before;
        let needed = slow_syncs::next_timeout(begun.elapsed(), is_alive);
        // Lower the timeout gradually, because one fast sync does not mean that the next sync is
        // fast.
        self.timeout = needed.max(self.timeout / 2);
        response
    }

    /// Sends a request as [`Self::send`] does, and returns the response and the member's level.
    /// Fails if the member's history differs, so that openraft does not count the response.
    async fn append(
        &mut self,
        append: Append,
        ttl: Duration,
    ) -> Result<(Appended, u32), Unreachable> {
        let (node, ballot) = (self.peer.id, append.ballot);
        // Send no heartbeats either. They would keep the member from electing a better leader.
        if !self.peer.followers.has_diverged(node, ballot) {
            match self.send(append, ttl).await? {
                PeerResponse::CheckedAppend {
                    appended,
                    level,
                    summary,
                } => {
                    if self.checked == Some(summary)
                        || !divergence::is_missing_at_leader(&summary, ballot, &self.log)
                    {
                        self.checked = Some(summary);
                        return Ok((appended, level));
                    }
                }
                PeerResponse::Diverged => {}
                other => return Err(self.peer.confused(&other)),
            }
            self.peer.followers.note_divergence(node, ballot);
        }
        self.peer.followers.set_round_trip(node, None);
        Err(self.diverged())
    }

    fn diverged(&self) -> Unreachable {
        Unreachable {
            to: self.peer.address.clone(),
            why: "its log differs from this leader's".into(),
        }
    }

    /// Fails unless the member responds, and no difference between the two histories is found. The
    /// messages of a snapshot transfer have no such check. Without this one, a snapshot could
    /// replace a history that must first be compared, and perhaps saved.
    async fn check_history(&mut self, ballot: StoredVote) -> Result<(), Unreachable> {
        // An only voter refuses a leader that has committed an entry which it lacks. The heartbeat
        // names no previous entry, so no member accepts an unchecked entry because of it.
        let mut heartbeat = Append::announcing(ballot);
        heartbeat.commit = self.store.last_applied();
        self.append(heartbeat, transfer::PART_TIMEOUT).await?;

        if self.is_former_only_voter().await? {
            self.peer.followers.note_divergence(self.peer.id, ballot);
            return Err(self.diverged());
        }
        Ok(())
    }

    /// Returns whether this leader is the only voter, although the member belongs to several voters
    /// that were not named earlier. This leader was then set back to a time before the group grew.
    /// A heartbeat does not show that once this leader has purged the member's position.
    async fn is_former_only_voter(&self) -> Result<bool, Unreachable> {
        let own = shared_history::describe_briefly(self.peer.me, &self.log, &self.store);
        if own.voters != Voters::OnlyThisMember {
            return Ok(false);
        }
        let own_since = own.voters_since;
        let request = MemberRequest::Compare(own);
        let response = self.peer.send_request(request, transfer::PART_TIMEOUT);
        match response.await? {
            PeerResponse::Compared { history, .. } => {
                Ok(history.voters == Voters::Several && history.voters_since >= own_since)
            }
            other => Err(self.peer.confused(&other)),
        }
    }

    async fn candidacy(
        &self,
        request: MemberRequest,
        timeout: Duration,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        match self
            .peer
            .send_request(request, timeout)
            .await
            .map_err(unreachable)?
        {
            PeerResponse::Vote {
                ballot,
                granted,
                last,
            } => Ok(VoteResponse::new(
                ballot.to_raft(),
                last.map(EntryId::to_raft),
                granted,
            )),
            other => Err(unreachable(self.peer.confused(&other))),
        }
    }
}

fn unreachable(error: Unreachable) -> RPCError<TypeConfig> {
    RPCError::Unreachable(openraft::errors::Unreachable::new(&error))
}

impl RaftNetworkV2<TypeConfig> for Connection {
    type SnapshotData = SnapshotSource;

    async fn append_entries(
        &mut self,
        request: AppendEntriesRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<AppendResult<TypeConfig>, RPCError<TypeConfig>> {
        let append = Append::of(request);
        let sent = append.previous..=append.last();
        let asked = SentAppend::of(&append);
        // Note now what the member has acknowledged so far. A delayed response may lack entries
        // that were acknowledged after this request, and that must not look like a regression.
        let before = self
            .peer
            .followers
            .acknowledged(self.peer.id, asked.ballot());
        let response = self.append(append, option.hard_ttl()).await;
        let (appended, level) = response.map_err(unreachable)?;
        self.peer.followers.set_level(self.peer.id, level);
        if let Some(had) = before.filter(|_| asked.contradicts(&appended, before)) {
            let told = self
                .peer
                .send_request(MemberRequest::Regressed(had), option.hard_ttl())
                .await
                .map_err(unreachable)?;
            return Err(unreachable(self.peer.confused(&told)));
        }

        let upto = asked.acknowledged(&appended);
        self.peer
            .followers
            .note_response(self.peer.id, asked.ballot(), upto);
        appended
            .to_raft(sent)
            .ok_or_else(|| unreachable(self.peer.confused(&appended)))
    }

    async fn transfer_leader(
        &mut self,
        request: TransferLeaderRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<TransferLeaderResponse<TypeConfig>, RPCError<TypeConfig>> {
        let ask = MemberRequest::TransferLeader {
            ballot: StoredVote::of(request.from_leader()),
            to: *request.to_node_id(),
            last: request.last_log_id().map(EntryId::of),
        };
        match self
            .peer
            .send_request(ask, option.hard_ttl())
            .await
            .map_err(unreachable)?
        {
            PeerResponse::Transferred => Ok(Ok(())),
            other => Err(unreachable(self.peer.confused(&other))),
        }
    }

    async fn vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        let request = MemberRequest::Vote(VoteMessage::of(&request));
        let timeout = option.hard_ttl().max(slow_syncs::MAX_TIMEOUT);
        self.candidacy(request, timeout).await
    }

    /// Sends the pre-vote request to the member. Openraft's default implementation would grant
    /// every pre-vote without asking.
    async fn pre_vote(
        &mut self,
        request: VoteRequest<TypeConfig>,
        option: RPCOption,
    ) -> Result<VoteResponse<TypeConfig>, RPCError<TypeConfig>> {
        if slow_syncs::awaits_election(&self.log) {
            return Err(unreachable(Unreachable {
                to: self.peer.address.clone(),
                why: slow_syncs::ELECTING.into(),
            }));
        }
        self.candidacy(
            MemberRequest::PreVote(VoteMessage::of(&request)),
            option.hard_ttl(),
        )
        .await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        _: Snapshot,
        cancel: impl Future<Output = ReplicationClosed> + Send + 'static,
        _: RPCOption,
    ) -> Result<SnapshotResponse<TypeConfig>, StreamingError<TypeConfig>> {
        let (sender, peer) = (self.sender.clone(), self.peer.clone());
        let check_history = self.check_history(StoredVote::of(&vote));
        tokio::select! {
            biased;
            closed = cancel => Err(StreamingError::Closed(closed)),
            sent = transfer::send(&sender, &peer, vote, check_history) => sent,
        }
    }

    fn backoff(&self) -> Option<Backoff> {
        Some(Backoff::new(std::iter::repeat(RETRY)))
    }
}
