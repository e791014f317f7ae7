//! The handle to a group of coordinators that agree on a log of commands.
//!
//! Each command has a *level*, a number that grows with the releases. A command is proposed only if
//! all voters know its level. Every member that takes part knows the *minimum level*, because the
//! requests of older releases are refused.

mod backups;
mod candidates;
mod checkpoints;
mod compaction;
mod comparison;
mod confirmation;
mod entries;
mod members;
pub(crate) mod opening;
mod proposals;
mod read_rounds;
mod reads;
mod retention;
mod serve;
mod sole_voter;
mod start;
mod status;
#[cfg(test)]
mod tests;
mod withdrawal;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use domain::codec;
use futures_util::future::BoxFuture;
use meta::Command;
use openraft::async_runtime::Instant as _;
use openraft::raft::TransferLeaderRequest;
use platform::clock::Clock;
use platform::disk::{self, Disk};
use platform::sync::{Mutex, watch};
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot};
use tokio::task::JoinHandle;
use tokio::time::Instant;

use crate::MAX_ENTRY_BYTES;
use crate::ballast::Ballast;
use crate::error::{ConsensusError, ProposeError};
use crate::failure::Failure;
use crate::group::checkpoints::checkpoint;
use crate::group::comparison::Comparison;
use crate::group::proposals::Proposal;
use crate::group::read_rounds::ReadRounds;
use crate::group::sole_voter::SoleVoter;
use crate::identity::Identity;
use crate::log::{Commits, Log};
use crate::raft::leadership::{Leadership, quorum_timeout};
use crate::raft::machine::Raft;
use crate::raft::metrics;
use crate::raft::regression::{Followers, RegressionCause, RegressionMarker};
use crate::raft::stall::{HANGS, successor};
use crate::raft::transfer::Receiver;
use crate::raft::transport::{Alone, Transport};
use crate::settings::Settings;
use crate::snapshot::Spools;
use crate::tables::Store;
use crate::wire::ClusterKey;

pub use candidates::ReportedLog;
pub use members::{MemberStatus, MembersError};
pub use proposals::Proposed;
pub use status::{FileSizes, Status};

/// Id of the member in a group of one.
const ALONE: u64 = 1;

/// A running group. Clones share their state. [`Group::shutdown`] ends it for all of them.
#[derive(Clone)]
pub struct Group {
    pub(crate) inner: Arc<Inner>,
}

pub(crate) struct Inner {
    pub(crate) raft: Raft,
    sole_voter: SoleVoter,
    /// The Raft vote under which this member has last been the leader, and a read index that
    /// openraft has confirmed in that term. Later reads in the same term can then be confirmed
    /// without openraft.
    confirmed: platform::sync::Mutex<Option<(crate::record::StoredVote, u64)>>,
    read_rounds: Arc<ReadRounds>,
    pub(crate) store: Arc<Store>,
    pub(crate) log: Arc<Log>,
    /// The first index of the log that this process can have written.
    first_own_index: u64,
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) failure: Failure,
    pub(crate) ballast: Ballast,
    pub(crate) settings: Settings,
    pub(crate) member: Member,
    /// `true` once the group has its first membership. Only the coordinator that initializes the
    /// group can see `false` here.
    initialized: AtomicBool,
    /// `true` while the disk of this member does not respond.
    pub(crate) hangs: Arc<watch::Sender<bool>>,
    /// While the disk hangs: the moment from which requests fail instead of waiting for it.
    pub(crate) requests_fail_at: Arc<Mutex<tokio::time::Instant>>,
    file_sizes: watch::Sender<FileSizes>,
    leadership: watch::Receiver<Leadership>,
    proposals: mpsc::Sender<Proposal>,
    /// When the leader that this member follows has last sent a request.
    leader_contact: Mutex<Option<Instant>>,
    /// The address of a member that has become the only voter after this member's last entry.
    newer_only_voter: Mutex<Option<String>>,
    /// Held while a member is added.
    pub(crate) taking_in: tokio::sync::Mutex<()>,
    pub(crate) followers: Arc<Followers>,
    pub(crate) regression: RegressionMarker,
    pub(crate) receiver: Receiver,
    comparison: Arc<Comparison>,
    spools: Arc<Spools>,
    tasks: Mutex<Vec<JoinHandle<()>>>,
    /// Locks the directory until the group is shut down.
    lock: Mutex<Option<Box<dyn Send + Sync>>>,
}

/// The id of this member, and its connection to the others.
pub(crate) struct Member {
    pub(crate) identity: Identity,
    pub(crate) transport: Arc<dyn Transport>,
}

impl Group {
    /// Opens a group of one, and recovers it if it exists.
    ///
    /// Returns when the log and the tables are open, all entries of the log are applied, and this
    /// process leads. Must be called inside a tokio runtime, which runs the group's tasks.
    pub fn open(
        settings: Settings,
        disk: Arc<dyn Disk>,
        clock: Arc<dyn Clock>,
    ) -> BoxFuture<'static, Result<Group, ConsensusError>> {
        Box::pin(async move {
            let identity = Identity {
                key: ClusterKey {
                    cluster: 0,
                    generation: 1,
                },
                node: ALONE,
                initial_members: Vec::new(),
            };

            let member = Member {
                identity,
                transport: Arc::new(Alone),
            };

            let group = Self::start(settings, member, disk, clock).await?;
            if let Err(error) = opening::lead(&group.inner.raft, ALONE).await {
                let why = group.inner.failure.get();
                let _ = group.shutdown().await;
                group.inner.failure.check_poisoned()?;
                return Err(why.map_or(error, |why| ConsensusError::Raft {
                    doing: "starting",
                    why,
                }));
            }

            group.ballast_tick().await?;
            Ok(group)
        })
    }

    /// Opens this member's part of a group, and recovers it if it exists. Returns when the log and
    /// the tables are open. There may be no leader yet.
    pub(crate) async fn open_member(
        settings: Settings,
        member: Member,
        disk: Arc<dyn Disk>,
        clock: Arc<dyn Clock>,
    ) -> Result<Group, ConsensusError> {
        let group = Self::start(settings, member, disk, clock).await?;
        let initialized = group
            .inner
            .raft
            .is_initialized()
            .await
            .map_err(ConsensusError::raft("starting"))?;
        let initialized = initialized || group.inner.member.identity.initial_members.is_empty();
        group
            .inner
            .initialized
            .store(initialized, Ordering::Release);
        group.ballast_tick().await?;
        Ok(group)
    }

    /// Proposes commands as one log entry. Returns their replies after the entry is durable,
    /// committed and applied.
    ///
    /// Concurrent proposals share syncs. If the future is dropped while the proposal waits, the
    /// proposal is dropped too. If the proposal is already in an entry, it will be executed.
    pub fn propose(&self, commands: Vec<Command>) -> BoxFuture<'_, Result<Proposed, ProposeError>> {
        Box::pin(async move { self.propose_in(None, commands).await })
    }

    /// Like [`Group::propose`], for commands that were planned while this process led in term
    /// `expected_term`. In a later term, all members refuse them, because the next leader has its
    /// own plans.
    pub fn propose_in(
        &self,
        expected_term: Option<u64>,
        commands: Vec<Command>,
    ) -> BoxFuture<'_, Result<Proposed, ProposeError>> {
        Box::pin(async move {
            if let Some(why) = self.inner.failure.get() {
                return Err(ProposeError::Failed(why));
            }
            if !self.disk_responds_in_time().await {
                return Err(ProposeError::Unavailable(HANGS.into()));
            }
            if commands.len() > meta::MAX_COMMANDS {
                return Err(ProposeError::TooMany {
                    found: commands.len(),
                    limit: meta::MAX_COMMANDS,
                });
            }

            let level = commands.iter().map(Command::level).max();
            let level = level.unwrap_or_default();
            if let Some(voter) = self.voter_below(level)
                && !self.is_in_log(level)
            {
                return Err(ProposeError::OldVoter(voter));
            }

            let bytes = codec::encode(&commands).len();
            if bytes + proposals::OVERHEAD > MAX_ENTRY_BYTES {
                return Err(ProposeError::TooLarge {
                    found: bytes + proposals::OVERHEAD,
                    limit: MAX_ENTRY_BYTES,
                });
            }

            let (reply_to, reply) = oneshot::channel();
            match self.inner.proposals.try_send(Proposal {
                expected_term,
                commands,
                bytes,
                reply_to,
            }) {
                Ok(()) => {}
                Err(TrySendError::Full(_)) => {
                    return Err(ProposeError::Unavailable(format!(
                        "{} proposals are already queued",
                        proposals::QUEUE
                    )));
                }
                Err(TrySendError::Closed(_)) => {
                    return Err(self.inner.failure.get().map_or_else(
                        || ProposeError::Unavailable("the group is shut down".into()),
                        ProposeError::Failed,
                    ));
                }
            }

            let lost = || ProposeError::OutcomeUnknown("the group is shutting down".into());
            match self.unless_it_hangs(reply).await {
                // This member may already have saved its tables, without the change.
                Some(Ok(Ok(_))) if self.inner.regression.is_withdrawing() => Err(
                    ProposeError::OutcomeUnknown("this coordinator was rolled back".into()),
                ),
                Some(reply) => reply.unwrap_or_else(|_| {
                    Err(self
                        .inner
                        .failure
                        .get()
                        .map_or_else(lost, ProposeError::Failed))
                }),
                None => Err(ProposeError::OutcomeUnknown(HANGS.into())),
            }
        })
    }

    /// Returns another voter that does not know all commands of this level.
    fn voter_below(&self, level: u32) -> Option<u64> {
        metrics::read(&self.inner.raft.metrics(), |now| {
            let sets = now.membership_config.membership().get_joint_config();
            let mut others = sets.iter().flatten().copied().filter(|id| *id != now.id);
            others.find(|id| self.level_of(*id) < level)
        })
    }

    /// Returns whether the log already has commands of this level. If so, all voters support the
    /// level, including voters that have not responded to this leader yet.
    fn is_in_log(&self, level: u32) -> bool {
        let known = self.recorded_level();
        known > meta::LOWEST_LEVEL && known >= level
    }

    /// Returns the highest command level in the log. Read errors are ignored here, because
    /// unreadable tables stop the group anyway.
    fn recorded_level(&self) -> u32 {
        let tables = self.inner.store.snapshot().ok();
        let known = tables.and_then(|tables| meta::query::level(&tables).ok());
        known.unwrap_or(meta::LOWEST_LEVEL)
    }

    /// Returns the highest level of commands that a member is known to support. The leader learns
    /// the level of another member from its first response, and assumes the minimum until then.
    pub fn level_of(&self, node: u64) -> u32 {
        if node == self.node() {
            return self.known_level();
        }
        let reported = self.inner.followers.level(node);
        reported.unwrap_or(self.required_level())
    }

    /// Returns the level that a leader records before it does any other work.
    pub fn required_level(&self) -> u32 {
        self.inner.settings.required_level()
    }

    /// Returns the highest level of commands that this member knows, as it tells the others.
    pub fn known_level(&self) -> u32 {
        self.inner.settings.level
    }

    /// Returns the last entry in the change log, the optional JSON file of applied entries. `None`
    /// if there is no such file.
    pub fn change_log_index(&self) -> Option<u64> {
        self.inner.store.change_log_index()
    }

    /// Returns statistics about the syncs of the log.
    pub fn commits(&self) -> Commits {
        self.inner.log.commits()
    }

    /// Returns the disk of the group.
    pub fn disk(&self) -> &Arc<dyn Disk> {
        &self.inner.disk
    }

    /// Returns whether the checkpoints of this member lag behind its applies, so that applies are
    /// being slowed down. Work that can wait should then propose nothing.
    pub fn has_backlog(&self) -> bool {
        self.inner.store.room_in_backlog().is_some()
    }

    /// Returns the applied index as a channel.
    pub fn applied(&self) -> watch::Receiver<u64> {
        self.inner.store.watch()
    }

    /// Returns the current leader, as far as this member knows.
    pub fn leadership(&self) -> Leadership {
        self.inner.leadership.get()
    }

    /// Returns `true` if this member leads and a majority responded within the last second. A
    /// leader that was cut off keeps its role, but cannot commit anything. A single voter is a
    /// majority by itself.
    pub fn leads_a_majority(&self) -> bool {
        metrics::read(&self.inner.raft.metrics(), |now| {
            let sole = now.membership_config.membership().voter_ids().eq([now.id]);
            let has_quorum = || {
                now.last_quorum_acked
                    .is_some_and(|acked| acked.elapsed() < quorum_timeout(&self.inner.raft))
            };
            self.leadership().mine && (sole || has_quorum())
        })
    }

    /// Returns [`Group::leadership`] as a channel.
    pub fn watch_leadership(&self) -> watch::Receiver<Leadership> {
        self.inner.leadership.clone()
    }

    /// Returns the cluster id and the generation, which changes with each restore. For a group of
    /// one, the cluster id is 0 here, and the real id is in the tables.
    pub fn key(&self) -> ClusterKey {
        self.inner.member.identity.key
    }

    /// Returns `true` for a group of one, which cannot have more members.
    pub fn is_alone(&self) -> bool {
        self.key().cluster == 0
    }

    /// Returns the id of this member.
    pub fn node(&self) -> u64 {
        self.inner.member.identity.node
    }

    /// Returns `false` only while the group is being initialized.
    pub(crate) fn is_initialized(&self) -> bool {
        self.inner.initialized.load(Ordering::Acquire)
    }

    /// Returns the members that the initializer has chosen.
    pub(crate) fn initial_members(&self) -> (ClusterKey, Vec<(u64, String)>) {
        (
            self.key(),
            self.inner.member.identity.initial_members.clone(),
        )
    }

    /// Gives the group its first members. Can be repeated safely.
    pub(crate) async fn initialize(&self, members: &[(u64, String)]) -> Result<(), ConsensusError> {
        opening::initialize(&self.inner.raft, members).await?;
        self.inner.initialized.store(true, Ordering::Release);
        Ok(())
    }

    /// Makes everything that was applied durable in the tables. Returns the last applied index.
    ///
    /// Backups and the shutdown need this. Other callers do not: an acknowledged proposal is
    /// durable in the log.
    pub fn checkpoint(&self) -> BoxFuture<'_, Result<u64, ConsensusError>> {
        Box::pin(async move {
            let done = checkpoint(&self.inner.store, &self.inner.disk).await;
            done.map_err(ConsensusError::storage("checkpointing the tables"))
        })
    }

    /// Gives the leadership to another voter, if this member leads. Call this as soon as the
    /// process gets the signal to stop. The process refuses new connections while it finishes its
    /// last requests, so if it stayed the leader, nobody could reach the leader during that time.
    pub fn hand_over(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            if let Some(to) = successor(&self.inner.raft) {
                // If the transfer fails, the others elect a leader after the shutdown.
                self.inner.raft.trigger().transfer_leader(to).await.ok();
            }
        })
    }

    /// Asks the voter `node` to take over the leadership. If it does not do so within an election
    /// timeout, there is an election, which the current leader can win again.
    pub fn hand_over_to(&self, node: u64) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            // This fails only while the group shuts down.
            self.inner.raft.trigger().transfer_leader(node).await.ok();
        })
    }

    /// As a voter that follows: starts an election as if the leader had handed over to this member.
    /// The leader loses its role in any case, but it wins the next election if this member lacks
    /// one of its entries. Returns `false`, and does nothing, if this member cannot lead.
    pub fn take_over(&self) -> BoxFuture<'_, bool> {
        Box::pin(async move {
            let is_voter = |member: &MemberStatus| member.voter && member.node == self.node();
            let can_lead = self.members().iter().any(is_voter) && self.problem().is_none();
            let of_leader = self.inner.log.vote();
            let of_leader = of_leader.filter(|vote| vote.granted && vote.node != self.node());
            let Some(vote) = of_leader.filter(|_| can_lead) else {
                return false;
            };
            let request = TransferLeaderRequest::new(vote.to_raft(), self.node(), None);
            let taken = self.inner.raft.handle_transfer_leader(request).await;
            matches!(taken, Ok(Ok(())))
        })
    }

    /// Stops the group: refuses proposals, makes a last checkpoint, and closes the files.
    pub fn shutdown(&self) -> BoxFuture<'_, Result<(), ConsensusError>> {
        Box::pin(async move {
            for task in self.inner.tasks.lock().drain(..) {
                task.abort();
            }
            self.inner.sole_voter.close();
            self.inner
                .raft
                .shutdown()
                .await
                .map_err(ConsensusError::raft("shutting down"))?;
            let last = match self.inner.failure.get() {
                None => self.checkpoint().await.map(drop),
                Some(why) => Err(ConsensusError::Raft {
                    doing: "shutting down",
                    why,
                }),
            };

            let (log, store) = (self.inner.log.clone(), self.inner.store.clone());
            let closed = disk::run(&*self.inner.disk, move || {
                log.close();
                store.close();
                Ok(())
            });

            closed
                .await
                .map_err(ConsensusError::storage("closing the log and the tables"))?;
            self.inner.lock.lock().take();
            last
        })
    }

    /// Waits until the group has stopped because storage failed, and returns the reason. The
    /// process must exit.
    pub fn failed(&self) -> BoxFuture<'_, String> {
        Box::pin(async move { self.inner.failure.wait().await })
    }

    /// Returns whether the group has stopped because its tables are damaged.
    pub fn is_damaged(&self) -> bool {
        let failure = self.inner.failure.check_poisoned();
        matches!(failure, Err(ConsensusError::Damaged { .. }))
    }

    /// Returns `true` if an operator must check the disk before the group can start again.
    pub fn is_poisoned(&self) -> bool {
        self.inner.failure.is_poisoned()
    }
}

impl std::fmt::Debug for Group {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(
            f,
            "Group in {}: {:?}",
            self.inner.settings.dir.display(),
            self.status()
        )
    }
}

impl Drop for Inner {
    /// Without [`Group::shutdown`], the disk is left as after a crash. The tasks must still end.
    fn drop(&mut self) {
        self.tasks.get_mut().drain(..).for_each(|task| task.abort());
    }
}

impl Group {
    /// Returns `true` while this member's disk does not respond. All requests are refused then. A
    /// sole voter first lets them wait for as long as a disk needs to spin up.
    pub fn hangs(&self) -> bool {
        self.inner.hangs.get()
    }

    /// Returns the reason if this member does not take part: its disk hangs, or its log no longer
    /// matches the group's because a disk was set back to an older copy.
    pub fn problem(&self) -> Option<String> {
        self.inner
            .regression
            .reason()
            .or_else(|| self.hangs().then(|| HANGS.into()))
    }

    /// Returns `true` if a regression has permanently excluded this member from the group. If the
    /// member has changes that the group has lost, they have already been saved in
    /// [`LOST_CHANGES_FILE`](crate::LOST_CHANGES_FILE).
    pub fn must_be_replaced(&self) -> bool {
        self.inner.regression.is_recorded()
    }

    /// Returns whether this member must be replaced because it has changes that the group has lost.
    pub fn has_saved_lost_changes(&self) -> bool {
        self.must_be_replaced()
            && self.inner.regression.cause() == Some(RegressionCause::LostChanges)
    }

    /// As the leader: returns whether the member `node` has withdrawn because it was set back to a
    /// time when it was the only voter. It may have used its disks without the others since then.
    pub fn was_only_voter(&self, node: u64) -> bool {
        self.inner.followers.was_only_voter(node)
    }

    /// Returns `false` if requests must fail because the disk hangs. A sole voter first waits for a
    /// disk that may be spinning up.
    pub(crate) async fn disk_responds_in_time(&self) -> bool {
        if !self.hangs() {
            return true;
        }
        let fail_at = *self.inner.requests_fail_at.lock();
        let mut hangs = self.inner.hangs.subscribe();
        let responds = hangs.wait_for(|hangs| !*hangs);
        tokio::time::Instant::now() < fail_at
            && tokio::time::timeout_at(fail_at, responds).await.is_ok()
    }

    /// Waits for `work`; returns `None` as soon as requests must fail because the disk hangs.
    pub(crate) async fn unless_it_hangs<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let mut hangs = self.inner.hangs.subscribe();
        let has_failed = async {
            while hangs.wait_for(|hangs| *hangs).await.is_ok() {
                if !self.disk_responds_in_time().await {
                    return;
                }
            }
        };
        tokio::select! {
            biased;
            done = work => Some(done),
            () = has_failed => None,
        }
    }
}
