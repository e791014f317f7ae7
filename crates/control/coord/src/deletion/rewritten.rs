//! Keeps the old copies of an object that was rewritten with another redundancy, until the metadata
//! backup on the data disks contains that rewrite.
//!
//! If that backup fails on full disks, garbage is deleted without waiting for it. A restore of the
//! stale backup then usually lacks only the data of objects that clients have deleted anyway. But
//! an object that was rewritten, or converted from copies to stripes, still exists, and the backup
//! knows only its old copies. Deleting those copies would make it unreadable after a restore. So
//! deletes stop at the first log entry with a rewrite that the backup lacks.

use api::MetaError;
use domain::change::rewrite::{Rewrite, RewriteStep};
use domain::change::{Change, FeedChange};
use meta::{Command, backups, rewrites};

use crate::backups::log_backups;
use crate::core::Core;

/// Searches the log entries after the newest backup for a rewrite. Each call continues where the
/// last one has stopped.
#[derive(Default)]
pub(super) struct UnsavedRewrites {
    next: u64,
}

impl UnsavedRewrites {
    /// Returns the log index of the first rewrite that the backup lacks, or the end of the log if
    /// there is none.
    pub async fn limit(&mut self, core: &Core) -> Result<u64, MetaError> {
        let tables = core.read().await?;
        let last = tables.index();
        let Some(backup) = backups::newest_restorable(&tables)? else {
            return Ok(last + 1);
        };
        self.next = self.next.max(backup.index + 1);
        let oldest = core.group.first_entry();
        if self.next < oldest && !rewrites::all(&tables)?.is_empty() {
            // This leader's log lacks some of the entries since the backup, and any of them could
            // be a rewrite.
            return Ok(self.next);
        }
        drop(tables);

        let found = log_backups::find_entry_with_command(
            core,
            self.next.max(oldest),
            last,
            replaces_copies,
        )
        .await?;
        self.next = found.unwrap_or(last + 1);
        Ok(self.next)
    }
}

fn replaces_copies(command: &Command) -> bool {
    let Command::Change { change, .. } = command else {
        return false;
    };
    match change {
        Change::Rewrite(Rewrite { step, .. }) | Change::Feed(FeedChange::Rewrite { step, .. }) => {
            matches!(step, RewriteStep::Swap { .. })
        }
        other => matches!(other, Change::Convert { .. }),
    }
}
