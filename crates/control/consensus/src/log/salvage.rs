//! Reads what is left of a damaged log, for a recovery.
//!
//! Most of a log was applied to the tables long ago, so damage there loses nothing. The log
//! consists of *frames*, one for each sync. If a frame is missing among the entries that were not
//! applied yet, reading ends at that gap. The missing frame may have truncated and replaced earlier
//! entries, so the entries after the gap may not continue those before it.

use std::io;
use std::path::Path;
use std::sync::Arc;

use platform::disk::{self, Disk};

use super::files::Directory;
use super::frame::{self, Operation, after};
use crate::record::LogEntry;

/// Returns the entries of the log in `dir` that follow entry `applied` without a gap, and the
/// highest index in any intact frame.
pub(crate) fn entries_after(
    disk: &Arc<dyn Disk>,
    dir: &Path,
    applied: u64,
) -> io::Result<(Vec<LogEntry>, u64)> {
    let directory = Directory {
        disk: disk.clone(),
        path: dir.to_path_buf(),
        file_bytes: 0,
        reserve_bytes: 0,
    };
    let (mut entries, mut next_frame) = (Vec::new(), 0);
    let (mut seen, mut has_gap) = (0, false);
    for name in directory.names()? {
        let bytes = disk::read(disk.as_ref(), &dir.join(&name.name))?;
        for (number, operations) in frame::intact(&bytes, name.salt) {
            has_gap |= number != next_frame && !entries.is_empty();
            next_frame = number + 1;
            for operation in operations {
                if let Operation::Append(appended) = &operation {
                    seen = seen.max(appended.last().map_or(0, |(at, ..)| at.index));
                }
                if !has_gap {
                    apply(&mut entries, applied, operation);
                }
            }
        }
    }
    Ok((entries, seen))
}

fn apply(entries: &mut Vec<LogEntry>, applied: u64, operation: Operation) {
    match operation {
        Operation::Append(appended) => {
            for (at, kind, body) in appended {
                if at.index == applied + 1 + entries.len() as u64 {
                    entries.push(LogEntry { at, kind, body });
                }
            }
        }
        Operation::TruncateAfter(last) => entries.retain(|entry| entry.at.index < after(last)),
        Operation::Vote(_) | Operation::Purge(..) => {}
    }
}
