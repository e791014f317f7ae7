//! Looks in the log for changes that a backup or a recovery lacks.

use std::io;
use std::ops::RangeInclusive;

use consensus::Group;
use meta::{Batch, Command};

/// Entries that are read at once.
const PAGE_ENTRIES: u64 = 256;

/// The index and the time of a log entry.
#[derive(Clone, Copy, Debug)]
pub struct EntryTime {
    /// Its index.
    pub index: u64,
    /// The wall clock of its leader, in milliseconds.
    pub wall_ms: u64,
}

/// Returns the last entry in `range` with a change that a user would miss, if the log still has it.
pub async fn last_change(
    group: &Group,
    range: RangeInclusive<u64>,
) -> io::Result<Option<EntryTime>> {
    last_entry_where(group, range, has_user_change).await
}

/// Returns the last change by a user that this server has accepted. If `has_regressed`, the server
/// has found that the disks have seen newer metadata, and has refused all later changes. Those are
/// in the log too, so the search ends at the entry that marked the metadata as outdated.
pub(crate) async fn last_accepted_change(
    group: &Group,
    has_regressed: bool,
) -> io::Result<Option<EntryTime>> {
    let mut end = group.status().applied;
    if has_regressed {
        let marks_outdated = |batch: &Batch| batch.commands.iter().any(Command::marks_outdated);
        end = last_entry_where(group, 0..=end, marks_outdated)
            .await?
            .map_or(0, |mark| mark.index);
    }
    last_change(group, 0..=end).await
}

/// Returns the last entry with any command.
pub async fn last_entry(group: &Group) -> io::Result<Option<EntryTime>> {
    last_entry_where(group, 0..=group.end_of_log().1, |_| true).await
}

/// Returns `false` if the log proves that no user has changed anything after `cutoff_ms`.
pub async fn has_changed_after(group: &Group, cutoff_ms: u64) -> io::Result<bool> {
    let ends_search = |batch: &Batch| batch.now_ms <= cutoff_ms || has_user_change(batch);
    let last_match = last_entry_where(group, 0..=group.end_of_log().1, ends_search).await?;
    Ok(last_match.is_none_or(|entry| entry.wall_ms > cutoff_ms))
}

fn has_user_change(batch: &Batch) -> bool {
    batch.commands.iter().any(Command::is_user_change)
}

async fn last_entry_where(
    group: &Group,
    range: RangeInclusive<u64>,
    predicate: impl Fn(&Batch) -> bool,
) -> io::Result<Option<EntryTime>> {
    let first = group.first_entry().max(*range.start()).max(1);
    let mut end = *range.end();
    let mut last_match = None;
    while last_match.is_none() && end >= first {
        let start = end.saturating_sub(PAGE_ENTRIES).max(first);
        let mut next = start;
        // A page may need several reads, because each read is limited in bytes.
        while next <= end {
            for entry in group.entries(next..=end).await? {
                next = entry.index + 1;
                if entry.commands.is_empty() {
                    continue;
                }
                let batch = Batch::decode(&entry.commands).map_err(io::Error::other)?;
                if predicate(&batch) {
                    last_match = Some(EntryTime {
                        index: entry.index,
                        wall_ms: batch.now_ms,
                    });
                }
            }
        }
        end = start - 1;
    }
    Ok(last_match)
}
