//! Places and releases holds on deletes, and marks the metadata as outdated.

use domain::hold::{Hold, HoldCause};
use domain::level::TYPED_HOLD_LEVEL;
use domain::sentences::{StoredHold, hold_sentence};

use crate::command::{Command, Reply};
use crate::machine::{CommandError, Machine};
use crate::query;
use crate::tables::{StorageError, Tables};

/// Returns the command that places a hold, in a form that all voters of these tables know.
pub fn hold_command(tables: &dyn Tables, cause: HoldCause) -> Result<Command, StorageError> {
    if query::level(tables)? >= TYPED_HOLD_LEVEL {
        return Ok(Command::PlaceHold { cause });
    }
    let is_outdated = matches!(cause, HoldCause::OutdatedMetadata { .. });
    // Only the sentences of restores and recoveries have a time, and no command places those holds.
    let reason = hold_sentence(&Hold {
        cause,
        since_ms: None,
    });
    Ok(if is_outdated {
        Command::MarkOutdated { reason }
    } else {
        Command::HoldDeletes {
            reason: Some(reason),
        }
    })
}

impl Machine<'_> {
    /// Returns `hold` in the form that the recorded level allows.
    pub(crate) fn stored_form(&self, hold: Hold) -> Result<StoredHold, CommandError> {
        Ok(StoredHold::at_level(hold, query::level(&*self.tables)?))
    }

    /// Executes [`Command::PlaceHold`].
    pub(crate) fn place_hold(&mut self, cause: &HoldCause) -> Result<Reply, CommandError> {
        let hold = self.stored_form(Hold::new(cause.clone(), self.now_ms))?;
        if matches!(cause, HoldCause::OutdatedMetadata { .. }) {
            self.mark_outdated(hold)
        } else {
            self.set_hold(Some(hold))
        }
    }

    /// Replaces the hold, or releases it. Outdated metadata keeps its hold until it is restored.
    pub(crate) fn set_hold(&mut self, hold: Option<StoredHold>) -> Result<Reply, CommandError> {
        if let (None, Some(outdated)) = (&hold, &self.cluster.outdated) {
            return Ok(Reply::Refused(outdated.to_string()));
        }
        self.cluster.hold_deletes = hold;
        self.put_cluster()?;
        Ok(Reply::Done)
    }

    /// Records that a disk was used with newer metadata. No change is accepted and nothing is
    /// deleted until the metadata is restored. An earlier hold keeps its cause.
    pub(crate) fn mark_outdated(&mut self, hold: StoredHold) -> Result<Reply, CommandError> {
        if self.cluster.outdated.is_none() {
            self.cluster.outdated = Some(hold.clone());
            self.cluster.hold_deletes.get_or_insert(hold);
            self.put_cluster()?;
        }
        Ok(Reply::Done)
    }
}
