//! Converts logs of earlier versions, which the crate `raft-log` has written.
//!
//! The new log is written to the same directory. A marker file exists until it is complete, so that
//! the conversion begins again after a crash. Then the old files are removed.
//!
//! `raft-log` cuts off an incomplete write at the end. A damaged record before that is an error.

use std::io;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::SyncSender;

use domain::Crc32c;
use platform::disk::Disk;
use raft_log::RaftLog;
use raft_log::codeq::{Decode, Encode};

use crate::log::files::Directory;
use crate::log::{Log, durably};
use crate::record::{EntryId, Kind, LogEntry, StoredVote, damaged};
use crate::settings::Settings;

/// Name of the marker file that exists while the new log is incomplete.
const CONVERTING: &str = "converting";

/// Name of the lock file of `raft-log`.
const LOCK: &str = "LOCK";

/// Payload of the entries that are written at once.
const STEP_BYTES: usize = 4 << 20;

/// Returns whether `dir` exists and contains an old log.
pub(crate) fn is_in(dir: &Path, disk: &dyn Disk) -> bool {
    let names = disk.list(dir);
    names.is_ok_and(|names| names.iter().any(|name| is_old(name)))
}

fn is_old(name: &str) -> bool {
    name.ends_with(".wal")
}

/// Converts the log in `dir` if it is an old one. The caller has synced its files.
pub(crate) fn convert(dir: &Path, settings: &Settings, disk: &Arc<dyn Disk>) -> io::Result<()> {
    let names = disk.list(dir)?;
    if !names.iter().any(|name| is_old(name)) {
        return Ok(());
    }

    let directory = Directory {
        disk: disk.clone(),
        path: dir.to_path_buf(),
        file_bytes: 0,
        reserve_bytes: 0,
    };
    let is_begun = names.iter().any(|name| name == CONVERTING);
    let new = directory.names()?;
    // Convert only if no complete new log exists. Otherwise the old files are just removed: they
    // are leftovers, or an empty log that an earlier version has created when it was started after
    // the conversion.
    if is_begun || new.is_empty() {
        tracing::info!("converting the log, which an earlier version wrote");
        if !is_begun {
            disk.create(&dir.join(CONVERTING))?;
            disk.sync_dir(dir)?;
        }
        for file in new {
            directory.remove(&file.name)?;
        }
        copy(dir, settings, disk)?;
        directory.remove(CONVERTING)?;
        disk.sync_dir(dir)?;
    }

    for name in disk.list(dir)? {
        if is_old(&name) || name == LOCK {
            directory.remove(&name)?;
        }
    }
    disk.sync_dir(dir)
}

/// Makes the next [`convert`] replace the new log in `dir` if the old log there is in use. That
/// happens if somebody has copied the old files back next to the new ones. Returns whether the old
/// log is in use.
pub(crate) fn prefer_if_used(dir: &Path, settings: &Settings, disk: &dyn Disk) -> io::Result<bool> {
    let is_used = is_in(dir, disk) && open(dir, settings)?.log_state().vote().is_some();
    if is_used && disk.len(&dir.join(CONVERTING)).is_err() {
        disk.create(&dir.join(CONVERTING))?;
    }
    Ok(is_used)
}

fn open(dir: &Path, settings: &Settings) -> io::Result<RaftLog<Types>> {
    let mut config = raft_log::Config::new(dir.display());
    config.log_cache_capacity = Some(settings.log_cache_bytes);
    config.wal.chunk_max_size = Some(settings.log_file_bytes);
    config.wal.read_buffer_size = Some(1 << 20);
    RaftLog::open(Arc::new(config))
}

/// Writes the contents of the old log to a new one.
fn copy(dir: &Path, settings: &Settings, disk: &Arc<dyn Disk>) -> io::Result<()> {
    let old = open(dir, settings)?;
    let new = Log::open(dir, settings, disk)?;

    if let Some(vote) = old.log_state().vote() {
        durably(|done| new.save_vote(*vote, done))?;
    }
    if let Some(purged) = old.log_state().purged() {
        durably(|done| new.purge(*purged, done))?;
    }
    let (mut entries, mut bytes) = (Vec::new(), 0);
    for entry in old.read(0, u64::MAX) {
        let (at, Payload { kind, body }) = entry?;
        bytes += body.len();
        entries.push(LogEntry { at, kind, body });
        if bytes >= STEP_BYTES {
            durably(|done| new.append(std::mem::take(&mut entries), done))?;
            bytes = 0;
        }
    }
    durably(|done| new.append(entries, done))?;
    new.close();
    Ok(())
}

/// The type parameters of `raft-log`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct Types;

impl raft_log::Types for Types {
    type LogId = EntryId;
    type LogPayload = Payload;
    type Vote = StoredVote;
    type Callback = SyncSender<io::Result<()>>;
    type UserData = ();

    fn log_index(at: &EntryId) -> u64 {
        at.index
    }

    fn payload_size(payload: &Payload) -> u64 {
        payload.body.len() as u64
    }
}

/// Kind and bytes of an entry: `kind u8 | length u32 | crc32c u32 of these five | bytes`.
///
/// `raft-log` has checksums for whole records. If a record is longer than the rest of the file, it
/// counts as incomplete and is cut off. A damaged length in the middle of the file would have the
/// same effect and lose all later records. So the length has its own checksum.
#[derive(Clone, Debug)]
pub(crate) struct Payload {
    pub(crate) kind: Kind,
    pub(crate) body: bytes::Bytes,
}

impl Encode for Payload {
    fn encode<W: io::Write>(&self, mut to: W) -> io::Result<usize> {
        let length = u32::try_from(self.body.len()).map_err(io::Error::other)?;
        let head = head(self.kind as u8, length);
        to.write_all(&head)?;
        to.write_all(&self.body)?;
        Ok(head.len() + self.body.len())
    }
}

impl Decode for Payload {
    fn decode<R: io::Read>(mut from: R) -> io::Result<Self> {
        let mut found = [0; 9];
        from.read_exact(&mut found)?;
        let length = u32::from_le_bytes([found[1], found[2], found[3], found[4]]);
        if found != head(found[0], length) {
            return Err(damaged("an entry's length is damaged".into()));
        }
        let mut body = vec![0; length as usize];
        from.read_exact(&mut body)?;
        Ok(Self {
            kind: Kind::from_byte(found[0])?,
            body: body.into(),
        })
    }
}

fn head(kind: u8, length: u32) -> [u8; 9] {
    let mut head = [0; 9];
    head[0] = kind;
    head[1..5].copy_from_slice(&length.to_le_bytes());
    let Crc32c(crc) = Crc32c::of(&head[..5]);
    head[5..].copy_from_slice(&crc.to_le_bytes());
    head
}

impl Encode for EntryId {
    fn encode<W: io::Write>(&self, mut to: W) -> io::Result<usize> {
        to.write_all(&self.term.to_le_bytes())?;
        to.write_all(&self.index.to_le_bytes())?;
        Ok(16)
    }
}

impl Decode for EntryId {
    fn decode<R: io::Read>(mut from: R) -> io::Result<Self> {
        Ok(Self {
            term: number(&mut from)?,
            index: number(&mut from)?,
        })
    }
}

impl Encode for StoredVote {
    fn encode<W: io::Write>(&self, mut to: W) -> io::Result<usize> {
        to.write_all(&self.term.to_le_bytes())?;
        to.write_all(&self.node.to_le_bytes())?;
        to.write_all(&[u8::from(self.granted)])?;
        Ok(17)
    }
}

impl Decode for StoredVote {
    fn decode<R: io::Read>(mut from: R) -> io::Result<Self> {
        let (term, node) = (number(&mut from)?, number(&mut from)?);
        let mut granted = [0; 1];
        from.read_exact(&mut granted)?;
        Ok(Self {
            term,
            node,
            granted: granted[0] != 0,
        })
    }
}

fn number(from: &mut impl io::Read) -> io::Result<u64> {
    let mut bytes = [0; 8];
    from.read_exact(&mut bytes)?;
    Ok(u64::from_le_bytes(bytes))
}

#[cfg(test)]
mod tests {
    use bootstrap::RealDisk;
    use raft_log::api::raft_log_writer::RaftLogWriter;

    use super::*;
    use crate::log::Bounds;

    fn at(index: u64) -> EntryId {
        EntryId { term: 2, index }
    }

    /// Writes an old log with a vote and the entries 4 to 99. Returns these entries.
    fn write_old_log(dir: &Path, vote: StoredVote) -> Vec<LogEntry> {
        let mut config = raft_log::Config::new(dir.display());
        config.wal.chunk_max_size = Some(1000);
        let mut old = RaftLog::<Types>::open(Arc::new(config)).unwrap();
        old.save_vote(vote).unwrap();
        let entry = |index| LogEntry {
            at: at(index),
            kind: Kind::Commands,
            body: vec![index as u8; 40].into(),
        };
        let entries: Vec<_> = (0..100).map(entry).collect();
        let fields = |entry: &LogEntry| {
            let (kind, body) = (entry.kind, entry.body.clone());
            (entry.at, Payload { kind, body })
        };
        old.append(entries.iter().map(fields)).unwrap();
        old.purge(at(3)).unwrap();
        entries[4..].to_vec()
    }

    #[test]
    fn old_log_is_converted() {
        let vote = StoredVote {
            term: 2,
            granted: true,
            node: 1,
        };
        for is_interrupted in [false, true] {
            let home = tempfile::tempdir().unwrap();
            let dir = home.path().join("log");
            std::fs::create_dir(&dir).unwrap();
            let entries = write_old_log(&dir, vote);
            let disk: Arc<dyn Disk> = Arc::new(RealDisk);
            let settings = Settings::new(home.path());
            if is_interrupted {
                disk.create(&dir.join(CONVERTING)).unwrap();
                copy(&dir, &settings, &disk).unwrap();
            }

            for _ in 0..2 {
                let log = crate::log::open(&settings, &disk).unwrap();
                let bounds = Bounds {
                    purged: Some(at(3)),
                    last: Some(at(99)),
                };
                assert_eq!((log.vote(), log.bounds()), (Some(vote), bounds));
                assert_eq!(log.read(0, 200, usize::MAX).unwrap(), entries);
                log.close();
                let names = disk.list(&dir).unwrap();
                let is_new = |name: &String| name.ends_with(".log") || name == "spare";
                assert!(names.iter().all(is_new), "{names:?}");

                // An earlier version finds no log, creates one, and refuses to start.
                let config = raft_log::Config::new(dir.display());
                drop(RaftLog::<Types>::open(Arc::new(config)).unwrap());
            }
        }
    }
}
