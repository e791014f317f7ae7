//! Applies a change log again, to check which state it leads to. The change log is an optional file
//! with one line of JSON for each applied entry.

use std::io;
use std::path::Path;
use std::sync::Arc;

use platform::disk::Disk;

use crate::error::FileError;
use crate::failure::Failure;
use crate::record::damaged;
use crate::snapshot::{Installer, state_hash};
use crate::tables::change_log::{Head, Line};
use crate::tables::{FILE, Store};

/// Number of bytes that a replay reads at once.
const READ_BYTES: usize = 1 << 20;

/// Maximum length of a line. An entry has up to 4 MiB, and JSON needs up to four characters for
/// each byte.
const MAX_LINE_BYTES: usize = 5 * crate::MAX_ENTRY_BYTES;

/// Number of entries that a replay applies in one transaction.
const REPLAY_ENTRIES: usize = 256;

/// The result of a replay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplayReport {
    /// Index of the last applied entry.
    pub index: u64,
    /// Number of applied entries from the change log.
    pub entries: u64,
    /// Hash of the resulting state.
    pub hash: [u8; 32],
}

/// Applies the change log `log` to empty tables, or to the backup `from`, in the empty directory
/// `scratch`. Blocks.
///
/// Fails at the first line that is invalid or does not follow the previous one.
pub fn replay(
    log: &Path,
    from: Option<&Path>,
    scratch: &Path,
    disk: &Arc<dyn Disk>,
) -> io::Result<ReplayReport> {
    let failure = Failure::new(scratch, disk.clone());
    if let Some(backup) = from {
        let mut installer = Installer::begin(scratch, disk.clone(), failure.clone())?;
        for_each_block(disk.as_ref(), backup, &mut |block| {
            installer.push(block).map_err(io::Error::from)
        })?;
        let (installed_tables, _) = installer.finish()?;
        disk.rename(&installed_tables.path, &scratch.join(FILE))?;
    }

    let store = Store::open(scratch, None, 64 << 20, disk.as_ref(), failure)?;
    let mut entries = 0;
    let mut batch = Vec::new();
    let mut next_index = match store.applied().index() {
        0 => None,
        index => Some(index + 1),
    };

    for_each_line(disk.as_ref(), log, &mut |number, text| {
        let invalid = |error| damaged(format!("line {number}: {error}"));
        // Parse only the index at first. Lines that the backup already covers are skipped, and may
        // contain commands in the old format 1, which would not parse.
        let line: Head = serde_json::from_slice(text).map_err(invalid)?;
        let expected_index = next_index.unwrap_or(if entries == 0 && batch.is_empty() {
            expected_first_index(line.seq)
        } else {
            line.seq
        });
        if line.seq < expected_index {
            return Ok(());
        }
        if line.seq > expected_index {
            return Err(damaged(format!(
                "line {number} is entry {}, and entry {expected_index} comes next: entries are \
                missing; begin with a backup of entry {} (--from)",
                line.seq,
                line.seq - 1
            )));
        }
        next_index = Some(line.seq + 1);
        let line: Line =
            serde_json::from_slice(text).map_err(|error| FileError::UnknownCommands {
                line: number,
                reason: error.to_string(),
            })?;
        batch.push(line.into_stored());
        if batch.len() >= REPLAY_ENTRIES {
            entries += batch.len() as u64;
            store.apply(&std::mem::take(&mut batch))?;
        }
        Ok(())
    })?;
    entries += batch.len() as u64;
    if !batch.is_empty() {
        store.apply(&batch)?;
    }
    Ok(ReplayReport {
        index: store.applied().index(),
        entries,
        hash: state_hash(&store.snapshot()?)?,
    })
}

/// Returns the index with which a complete change log must begin, if its first line has the index
/// `seq`. Both 0 and 1 are accepted, because openraft's log indexes begin at 0.
fn expected_first_index(seq: u64) -> u64 {
    seq.min(1)
}

/// Calls a function with each line of a file and its number. Ignores an incomplete last line.
fn for_each_line(
    disk: &dyn Disk,
    path: &Path,
    visit: &mut dyn FnMut(u64, &[u8]) -> io::Result<()>,
) -> io::Result<()> {
    let (mut pending_bytes, mut number) = (Vec::new(), 0);
    for_each_block(disk, path, &mut |block| {
        pending_bytes.extend_from_slice(block);
        let mut line_start = 0;
        while let Some(size) = pending_bytes[line_start..]
            .iter()
            .position(|byte| *byte == b'\n')
        {
            number += 1;
            visit(number, &pending_bytes[line_start..line_start + size])?;
            line_start += size + 1;
        }
        pending_bytes.drain(..line_start);
        if pending_bytes.len() > MAX_LINE_BYTES {
            Err(damaged(format!(
                "line {} is longer than any entry",
                number + 1
            )))
        } else {
            Ok(())
        }
    })
}

/// Reads a file block by block.
fn for_each_block(
    disk: &dyn Disk,
    path: &Path,
    visit: &mut dyn FnMut(&[u8]) -> io::Result<()>,
) -> io::Result<()> {
    let file = disk.open(path)?;
    let (length, mut offset, mut block) = (file.len()?, 0, Vec::new());
    while offset < length {
        block.resize(READ_BYTES.min((length - offset) as usize), 0);
        file.read_at(&mut block, offset)?;
        visit(&block)?;
        offset += block.len() as u64;
    }
    Ok(())
}
