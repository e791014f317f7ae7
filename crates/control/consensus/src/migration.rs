//! Converts the metadata of format 1: the files of a coordinator, and backups.
//!
//! The functions here read old files and write new ones in another place. The caller then replaces
//! the old files. New tables are built in three passes over the old rows:
//!
//! 1. Buckets, objects, bodies (the chunk lists of objects), nodes and keys are converted one by
//!    one.
//! 2. The state machine adds the records of chunks and stripes. It derives the queue of repairs and
//!    the files of each node from them, as it does for a put.
//! 3. The file is read back from the disk and compared with the old rows. Then `meta::consistency`
//!    checks all counters, and the totals must equal the old ones.
//!
//! The result depends on the old rows alone, not on the clock or the log position. So the members
//! of a group can be converted separately: they keep their votes and log positions, and have equal
//! tables at equal positions. Commands of format 1 are not converted. The version that wrote them
//! must have applied all of them.
//!
//! The check of the counters needs memory for each object and chunk. The end-to-end tests
//! `formats::migrate` cover this module.

mod format1;
pub(crate) mod old_log;
mod rows;
mod source;

use std::io;
use std::path::Path;
use std::sync::Arc;

use domain::codec::{self, FIRST_FORMAT};
use platform::disk::{self, Disk};

use self::source::{OldBackup, OldTables, Source};
use crate::failure::Failure;
use crate::identity::{self, Identity};
use crate::log::{self, Log, durably};
use crate::record::{Applied, Kind, LogEntry, damaged};
use crate::settings::Settings;
use crate::snapshot::Writer;
use crate::tables::{self, FILE};

pub use crate::group::opening::{MIGRATING, RESTORING};
pub use rows::{Converted, Step};

/// The names in a coordinator's directory that depend on the format. The first one always exists.
pub const CONVERTED_FILES: [&str; 3] = [FILE, log::DIRECTORY, identity::FILE];

/// Converts the [`CONVERTED_FILES`] in `old`, and writes them durably to the empty directory `new`.
/// Returns `None` if they do not have format 1. Blocks.
///
/// `old` must be a copy, because opening a log and tables writes to them.
pub fn convert_directory(
    old: &Path,
    new: &Path,
    disk: &Arc<dyn Disk>,
    progress: &mut dyn FnMut(Step),
) -> io::Result<Option<Converted>> {
    let Some(source) = OldTables::open(old, disk)? else {
        return Ok(None);
    };

    let settings = Settings::new(old);
    let is_original = old_log::prefer_if_used(&old.join(log::DIRECTORY), &settings, &**disk)?;
    let old_log = log::open(&settings, disk)?;
    let new_log = log::open(&Settings::new(new), disk)?;
    let continued = continue_log(&old_log, &new_log, source.applied(), is_original);
    old_log.close();
    new_log.close();
    continued?;

    match disk::read(disk.as_ref(), &old.join(identity::FILE)) {
        Ok(bytes) => {
            let identity = codec::decode_as::<Identity>(FIRST_FORMAT, &bytes);
            let identity = identity.map_err(|error| damaged(format!("its identity: {error}")))?;
            identity.write(disk.as_ref(), new)?;
        }
        // A coordinator that belongs to no group has no identity file.
        Err(error) if error.kind() == io::ErrorKind::NotFound => {}
        Err(error) => return Err(error),
    }

    let converted = rows::convert(&source, new, disk, progress)?;
    disk.sync_dir(new)?;
    Ok(Some(converted))
}

/// Converts the backup `old`, and writes it durably to the new file `new`. Needs the empty
/// directory `scratch` for tables. Returns `None` if the backup does not have format 1. Blocks.
pub fn convert_backup(
    old: &Path,
    new: &Path,
    scratch: &Path,
    disk: &Arc<dyn Disk>,
    progress: &mut dyn FnMut(Step),
) -> io::Result<Option<Converted>> {
    let Some(source) = OldBackup::open(old, disk.as_ref())? else {
        return Ok(None);
    };
    let converted = rows::convert(&source, scratch, disk, progress)?;

    let failure = Failure::new(scratch, disk.clone());
    let database = tables::inspect(&scratch.join(FILE), 1 << 20, disk.as_ref(), &failure)?;
    let writer = Writer::new(tables::read_rows(&database)?, source.written_ms())?;
    writer.save(disk.as_ref(), new)?;
    Ok(Some(converted))
}

/// Starts the log `new` after `applied`, with the vote of `old`.
///
/// Entries after `applied` may be committed, so none may be dropped. The blank entries of elections
/// are copied, and any other entry is an error. `is_original` only selects the advice in that
/// error: it is `false` if a later version was started on the directory and has already converted
/// the log files, so that the original version can no longer read them.
fn continue_log(old: &Log, new: &Arc<Log>, applied: &Applied, is_original: bool) -> io::Result<()> {
    let next = applied.last.map_or(0, |last| last.index + 1);
    let bounds = old.bounds();
    let voted = old.vote().map_or(0, |vote| vote.term);
    if bounds.purged > applied.last || applied.last.is_some_and(|last| last.term > voted) {
        return Err(damaged(
            "its log and its tables do not belong together: put the right files back, or convert \
            and restore a backup"
                .into(),
        ));
    }

    let end = bounds.last.map_or(0, |last| last.index + 1);
    let mut rest: Vec<LogEntry> = Vec::new();
    for index in next..end {
        rest.extend(old.read(index, index + 1, 1)?);
        if rest.last().is_none_or(|entry| entry.kind != Kind::Blank) {
            let remedy = if is_original {
                "Start it with the version that wrote it, together with the other members if it \
                has a group, and wait until it is ready. Then stop the gateways, the data nodes \
                and the coordinators, in this order, with SIGTERM or ctrl-c"
            } else {
                "The version that wrote it can no longer apply them, because a later one was \
                started here and has converted the files of the log. Use a copy of the directory \
                from before that start, another member of its group, or a backup"
            };
            return Err(damaged(format!(
                "it was not stopped cleanly: its log has {} entries that are not in its tables. \
                {remedy}",
                end - next
            )));
        }
    }

    if let Some(vote) = old.vote() {
        durably(|done| new.save_vote(vote, done))?;
    }
    if let Some(last) = applied.last {
        durably(|done| new.purge(last, done))?;
    }
    durably(|done| new.append(rest, done))
}
