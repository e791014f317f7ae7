//! Detects that the group has lost entries which this member has applied.
//!
//! Example: `c` is off, and `a` and `b` commit entry 9 in term 1. Both crash. `b` returns from an
//! older disk image, and elects a leader with `c`, whose entry 9 is of term 2. Raft cannot prevent
//! this, and only `a` can notice it.
//!
//! Each leader has all committed entries (Raft, §5.4), and terms never decrease along a log. So
//! this member compares the leader's entries with the last entry that it has applied itself. If no
//! log could contain both, such as entry 9 of term 1 and entry 9 of term 2, entries were lost. The
//! member then saves its tables, and withdraws from the group (see [`rollback`](super::rollback)).
//!
//! Ids are not enough if the leader itself was rolled back. It has forgotten its election, so it
//! can win the same term again with the vote of a member that was off, and give the same ids to
//! other entries. A new leader sends each follower its whole term, so the follower also compares
//! the contents of the entries that it already has (see [`reuses_an_id`]).
//!
//! Two small files keep the evidence for comparing ids. If one is missing or damaged, the member
//! still works, but may overlook a loss.
//!
//! | File | Contents | Needed because |
//! |---|---|---|
//! | `applied` | the last applied entry, unsynced | a crash sets the tables back to a checkpoint |
//! | `terms` | the first entry of each purged term | a snapshot does not show its history |
//!
//! Limit: after a power failure, a member may not know what it applied since its last checkpoint.
//! Reused ids are overlooked if another term has begun, or if either side has purged the entries.

use std::io;
use std::path::{Path, PathBuf};

use api::disk::{self, Disk, DiskFile};
use api::sync::Mutex;
use domain::{Crc32c, codec};

use crate::MAX_ENTRY_BYTES;
use crate::log::Log;
use crate::record::{EntryId, Kind, LogEntry, damaged};
use crate::tables::Store;
use crate::wire::{Append, ClusterKey};

const APPLIED: &str = "applied";
const TERMS: &str = "terms";

/// The number of terms that are remembered. A guess: a stable group has a few in a month.
const MAX_TERMS: usize = 1000;

/// Returns whether no log can contain both entries.
pub(crate) fn contradicts(one: EntryId, other: EntryId) -> bool {
    one.term != other.term && one.term.cmp(&other.term) != one.index.cmp(&other.index)
}

/// Returns whether this member's leader sends an entry of its term whose id belongs to a different
/// entry in `log`. Openraft would skip that entry as a duplicate.
///
/// The log is read only if the request repeats entries, which is rare. Entries that cannot be read
/// are no evidence.
pub(crate) fn reuses_an_id(append: &Append, log: &Log) -> bool {
    let sent = append.entries();
    let mut ids = sent.iter().map(|(at, ..)| *at);
    let Some(first) = ids.find(|at| at.term == append.ballot.term) else {
        return false;
    };
    if log.bounds().last < Some(first) || log.vote() != Some(append.ballot) {
        return false;
    }

    let differs = |own: &LogEntry| {
        let found = sent.binary_search_by_key(&own.at, |(at, ..)| *at);
        found.is_ok_and(|nth| {
            let (_, kind, body) = &sent[nth];
            // Only commands are stored as they were sent. Each member encodes a membership itself.
            *kind != own.kind as u8 || (own.kind == Kind::Commands && *body != own.body)
        })
    };
    let end = append.last().unwrap_or(first).index.saturating_add(1);
    let mut next = first.index;
    while next < end {
        let own = log.read(next, end, MAX_ENTRY_BYTES).unwrap_or_default();
        if own.iter().any(differs) {
            return true;
        }
        next = own.last().map_or(end, |last| last.at.index + 1);
    }
    false
}

/// The files `applied` and `terms` of a member. All functions block.
pub(crate) struct Evidence {
    dir: PathBuf,
    key: ClusterKey,
    applied: Mutex<Option<Box<dyn DiskFile>>>,
}

impl Evidence {
    pub(crate) fn new(dir: &Path, key: ClusterKey) -> Self {
        Self {
            dir: dir.to_owned(),
            key,
            applied: Mutex::default(),
        }
    }

    /// Writes the id of the last applied entry to the file `applied`, if the group has other
    /// members.
    pub(crate) fn note_applied(&self, store: &Store, disk: &dyn Disk) {
        let Some(last) = store.last_shared() else {
            return;
        };
        let mut file = self.applied.lock();
        // Errors can be ignored: an older position is still valid evidence, and a bad disk is
        // reported when a write to the log fails.
        if file.is_none() {
            let path = self.dir.join(APPLIED);
            *file = disk.open(&path).or_else(|_| disk.create(&path)).ok();
        }
        if let Some(file) = &*file {
            file.write_at(&self.encode(&[last]), 0).ok();
        }
    }

    /// Applies again the entries that were applied before a crash, but had not reached a checkpoint
    /// of the tables.
    pub(crate) fn replay(&self, log: &Log, store: &Store, disk: &dyn Disk) -> io::Result<()> {
        let Some(last) = self.read(disk, APPLIED).pop() else {
            return Ok(());
        };
        // Replay only if the log has the recorded entry. It may be missing, because an entry can be
        // applied before this member's own log has synced it.
        if last.index <= store.applied().index() || entry_at(log, last.index).ok() != Some(last) {
            return Ok(());
        }
        loop {
            let next = store.applied().last.map_or(0, |last| last.index + 1);
            let entries = log.read(next, last.index + 1, MAX_ENTRY_BYTES)?;
            if entries.is_empty() {
                return store.checkpoint().map(drop);
            }
            store.apply(&entries)?;
        }
    }

    /// Records the terms that begin in the entries up to `upto`, before these are purged.
    pub(crate) fn note_terms(&self, log: &Log, upto: u64, disk: &dyn Disk) -> io::Result<()> {
        let mut known = log.bounds().purged.map_or_else(|| entry_at(log, 0), Ok)?;
        let last = entry_at(log, upto)?;
        if known.term == last.term {
            return Ok(());
        }

        let mut starts = self.term_starts(disk);
        starts.retain(|start| *start <= known);
        while known.term < last.term {
            // Bisect for the first entry of a later term.
            let mut later = last;
            while known.index + 1 < later.index {
                let middle = entry_at(log, known.index.midpoint(later.index))?;
                if middle.term == known.term {
                    known = middle;
                } else {
                    later = middle;
                }
            }
            starts.push(later);
            known = later;
        }
        let newest = &starts[starts.len().saturating_sub(MAX_TERMS)..];
        disk::replace(disk, &self.dir.join(TERMS), &self.encode(newest))
    }

    /// Returns the ids of the purged entries that were the first of their term.
    pub(crate) fn term_starts(&self, disk: &dyn Disk) -> Vec<EntryId> {
        self.read(disk, TERMS)
    }

    /// Encodes `entries` as a checksum, a length and a record. The length is needed because
    /// `applied` is overwritten in place, so the end of a longer, earlier record may follow.
    fn encode(&self, entries: &[EntryId]) -> Vec<u8> {
        let record = codec::encode(&(self.key, entries));
        let head = [Crc32c::of(&record).0, record.len() as u32].map(u32::to_le_bytes);
        [head.as_flattened(), &record].concat()
    }

    /// Returns no entries for a file that is missing, damaged, or from before a restore.
    fn read(&self, disk: &dyn Disk, name: &str) -> Vec<EntryId> {
        let decode = |bytes: Vec<u8>| {
            let (crc, rest) = bytes.split_first_chunk()?;
            let (length, rest) = rest.split_first_chunk()?;
            let record = rest.get(..u32::from_le_bytes(*length) as usize)?;
            let (key, entries): (ClusterKey, Vec<EntryId>) = codec::decode(record).ok()?;
            (Crc32c::of(record).0 == u32::from_le_bytes(*crc) && key == self.key).then_some(entries)
        };
        disk::read(disk, &self.dir.join(name))
            .ok()
            .and_then(decode)
            .unwrap_or_default()
    }
}

fn entry_at(log: &Log, index: u64) -> io::Result<EntryId> {
    let found = log.read(index, index + 1, 0)?.first().map(|entry| entry.at);
    found.ok_or_else(|| damaged(format!("the log has no entry {index}")))
}
