//! Converts commands to log entries, and results of openraft to results of this crate.

use std::sync::Arc;

use meta::{Batch, Command};
use openraft::errors::{ClientWriteError, Fatal, RaftError};
use platform::clock::Clock;
use platform::sync::watch;

use crate::error::ProposeError;
use crate::failure::Failure;
use crate::group::proposals::{Proposed, Write};
use crate::raft::leadership::{Leadership, Ticks};
use crate::raft::machine::Raft;
use crate::raft::running::spawn_uncancellable;
use crate::tables::Store;
use crate::types::{Commands, TypeConfig};

/// Everything that is needed to write an entry.
pub(crate) struct Entries {
    pub(crate) raft: Raft,
    pub(crate) store: Arc<Store>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) ticks: Arc<Ticks>,
    pub(crate) failure: Failure,
    pub(crate) leadership: watch::Receiver<Leadership>,
}

impl Write for Entries {
    async fn write(
        &self,
        expected_term: Option<u64>,
        commands: Vec<Command>,
    ) -> Result<Proposed, ProposeError> {
        let payload = Commands(self.batch(expected_term, commands)?.encode().into());
        let raft = self.raft.clone();
        let asked = spawn_uncancellable(async move { raft.client_write(payload).await }).await;
        match asked.map_err(|lost| ProposeError::OutcomeUnknown(lost.to_string()))? {
            Ok(written) => Ok(Proposed {
                index: written.log_id.index(),
                term: written.log_id.committed_leader_id().term,
                replies: written.data.0,
            }),
            Err(error) => Err(self.not_proposed(error)),
        }
    }
}

impl Entries {
    /// Creates the payload of an entry: the commands, and the leader's wall clock and monotonic
    /// time.
    fn batch(
        &self,
        expected_term: Option<u64>,
        commands: Vec<Command>,
    ) -> Result<Batch, ProposeError> {
        let term = self.leadership.get().term;
        let ticks_ms = self
            .ticks
            .now(term, &self.store, self.clock.as_ref())
            .map_err(|error| {
                let shut = || ProposeError::Unavailable(error.to_string());
                self.failure.get().map_or_else(shut, ProposeError::Failed)
            })?;
        Ok(Batch {
            now_ms: self.clock.wall_ms(),
            ticks_ms,
            expected_term,
            commands,
        })
    }

    fn not_proposed(
        &self,
        error: RaftError<TypeConfig, ClientWriteError<TypeConfig>>,
    ) -> ProposeError {
        match error {
            RaftError::APIError(ClientWriteError::LogEntryDiscarded(_)) => {
                ProposeError::OutcomeUnknown(error.to_string())
            }
            RaftError::APIError(refused) => ProposeError::Unavailable(refused.to_string()),
            RaftError::Fatal(Fatal::Stopped) if self.failure.get().is_none() => {
                ProposeError::OutcomeUnknown("the group is shutting down".into())
            }
            RaftError::Fatal(fatal) => {
                ProposeError::Failed(self.failure.get().unwrap_or_else(|| fatal.to_string()))
            }
        }
    }
}
