//! Changes the metadata: proposes commands to the group, and waits until they may be acknowledged.
//!
//! Every change of a request or a loop passes through here. If this coordinator is the only voter,
//! the change of a user also waits for a replica of the log on a data disk (see
//! `log_replica_gate`).

use std::sync::atomic::Ordering;
use std::time::Duration;

use admin_api::AdminError;
use api::MetaError;
use consensus::ProposeError;
use meta::{Command, Reply};
use tokio::sync::Semaphore;

use super::{Core, refusals};

/// Maximum number of proposals with removals that are queued at a time. A put waits for those
/// before it, and each can take 50 ms in large tables.
const QUEUED_REMOVALS: usize = 4;

/// Interval in which a removal checks whether the checkpoints have caught up.
const BACKLOG_EVERY: Duration = Duration::from_millis(50);

/// The turns of [`Core::propose_removals`].
pub(crate) struct RemovalTurns(Semaphore);

impl Default for RemovalTurns {
    fn default() -> Self {
        Self(Semaphore::new(QUEUED_REMOVALS))
    }
}

impl Core {
    /// Proposes one command that stays valid even if it is committed in a later term.
    pub async fn propose(&self, command: Command) -> Result<(u64, Reply), MetaError> {
        self.one(None, command).await
    }

    /// Proposes one command, which is refused if it ends up in a later term than the current one.
    pub async fn propose_in_term(&self, command: Command) -> Result<(u64, Reply), MetaError> {
        self.one(Some(self.term()?), command).await
    }

    /// Proposes several commands in one log entry. They are refused if the entry ends up in a later
    /// term than the current one.
    pub async fn propose_all_in_term(
        &self,
        commands: Vec<Command>,
    ) -> Result<Vec<Reply>, MetaError> {
        let proposed = self.all(Some(self.term()?), commands).await?;
        Ok(proposed.replies)
    }

    /// Like [`Self::propose_all_in_term`], for commands that remove many records in the background.
    /// They change random pages faster than checkpoints can write them. So they wait while the
    /// checkpoints lag behind, which leaves the rest of the write buffer to the clients.
    pub async fn propose_removals(&self, commands: Vec<Command>) -> Result<Vec<Reply>, MetaError> {
        // Take the term first, because the commands were planned in it.
        let term = self.term()?;
        let _turn = self.removals.0.acquire().await.expect("it is never closed");
        while self.group.has_backlog() {
            self.term()?;
            tokio::time::sleep(BACKLOG_EVERY).await;
        }
        Ok(self.all(Some(term), commands).await?.replies)
    }

    /// Proposes an administrative command. A refusal becomes an error for the operator.
    pub async fn decide(&self, command: Command) -> Result<Reply, AdminError> {
        let is_promise = self.has_begun_term();
        let (index, reply) = self.propose(command).await?;
        if is_promise && !reply.is_refusal() {
            self.log_replicas.wait_for_replica(index).await?;
        }
        match reply {
            Reply::Refused(reason) => Err(AdminError::Conflict(reason)),
            Reply::Blocked(blocker) => Err(refusals::to_admin_error(&blocker, &self.disk_names())),
            Reply::NoSuch(reason) => Err(AdminError::NotFound(reason)),
            reply => Ok(reply),
        }
    }

    async fn all(
        &self,
        expected_term: Option<u64>,
        commands: Vec<Command>,
    ) -> Result<consensus::Proposed, MetaError> {
        // Note the time of this change. The counters that detect a regression of the metadata
        // advance slowly in an idle store, and must now return to their full rate. This includes a
        // routine `Change`, because it can record files on the data nodes, and a regression would
        // lose those records.
        if commands
            .iter()
            .any(|command| !command.is_routine() || matches!(command, Command::Change { .. }))
        {
            *self.changed_at.lock() = self.clock.monotonic();
        }
        // Only the changes of users wait for a log replica. Heartbeats, leases and repairs promise
        // nothing to users, and must not wait for a data disk.
        let is_promise = commands.iter().any(Command::is_user_change) && self.has_begun_term();
        let is_put = commands
            .iter()
            .filter_map(Command::change)
            .any(|change| change.body().is_some());
        let proposed = self.group.propose_in(expected_term, commands).await;
        let proposed = proposed.map_err(|error| self.to_meta_error(error))?;
        if is_promise && !matches!(&proposed.replies[..], [reply] if reply.is_refusal()) {
            self.last_user_change
                .fetch_max(proposed.index, Ordering::Relaxed);
            self.log_replicas
                .wait_for_replica_of_change(proposed.index, is_put)
                .await?;
        }
        Ok(proposed)
    }

    async fn one(
        &self,
        expected_term: Option<u64>,
        command: Command,
    ) -> Result<(u64, Reply), MetaError> {
        let mut proposed = self.all(expected_term, vec![command]).await?;
        let reply = proposed.replies.pop().ok_or_else(|| MetaError::Failed {
            reason: "a command had no reply".into(),
        });
        Ok((proposed.index, reply?))
    }

    /// Converts the error of a proposal.
    pub fn to_meta_error(&self, error: ProposeError) -> MetaError {
        let reason = error.to_string();
        match error {
            ProposeError::Unavailable(_) if self.group.is_alone() => {
                MetaError::Unavailable { reason }
            }
            ProposeError::OldVoter(_) => MetaError::Unavailable { reason },
            ProposeError::Unavailable(_) => MetaError::NotLeader {
                leader: self.other_leader(),
            },
            ProposeError::OutcomeUnknown(_) => MetaError::OutcomeUnknown { reason },
            ProposeError::TooLarge { .. }
            | ProposeError::TooMany { .. }
            | ProposeError::Failed(_) => MetaError::Failed { reason },
        }
    }
}
