//! Detects that the histories of a leader and a member differ, because a member was set back to an
//! older copy of itself.
//!
//! **By ids.** `c` is off, and `a` and `b` commit entry 9 in term 1. Both crash. `b` returns from
//! an older disk image, and elects a leader with `c`, whose entry 9 is of term 2. Raft cannot
//! prevent this, and only `a` can notice it. Each leader has all committed entries (Raft, §5.4),
//! and terms never decrease along a log. So `a` compares the leader's entries with the last entry
//! that it has applied itself. If no log could contain both, entries were lost. `a` then saves its
//! tables, and withdraws from the group (see [`rollback`](super::regression)).
//!
//! **By contents.** Ids are not enough if the member that was set back leads. It can resume its
//! term from a snapshot of its memory, or win the same term again, and give the same ids to other
//! entries. So both sides compare [fingerprints](crate::log::fingerprint):
//!
//! - A follower checks before it appends, so it never continues a different history
//!   ([`reuses_an_id`]).
//! - A leader checks before it counts a response or returns a read index, so it neither commits nor
//!   reads with the help of a member that knows better ([`is_missing_at_leader`]).
//!
//! Before a snapshot, a leader also makes sure that neither side is a former only voter, and that
//! no difference is known (`Connection::check_history`).
//!
//! `group::withdrawal` then decides which of the two leaves.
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
//! If the leader has purged a member's entries, reused ids are overlooked, and a snapshot replaces
//! the tables of that member. A former only voter is still noticed if the other side has applied
//! the entry that named several voters.

use std::io;
use std::path::{Path, PathBuf};

use domain::{Crc32c, codec};
use platform::disk::{self, Disk, DiskFile};
use platform::sync::Mutex;

use crate::MAX_ENTRY_BYTES;
use crate::log::{Log, fingerprint};
use crate::record::{EntryId, Fingerprint, Presence, StoredVote, damaged};
use crate::tables::Store;
use crate::wire::{Append, ClusterKey, LogSummary};

const APPLIED: &str = "applied";
const TERMS: &str = "terms";

/// The number of terms that are remembered. A guess: a stable group has a few in a month.
const MAX_TERMS: usize = 1000;

/// Returns whether a request names an entry whose id belongs to a different entry in `log`.
/// Openraft would take the two entries for the same. `previous_crc` is the checksum of
/// `append.previous`.
pub(crate) fn reuses_an_id(append: &Append, previous_crc: Option<u32>, log: &Log) -> bool {
    let end = log.bounds().last.map_or(0, |last| last.index + 1);
    let mut crc = previous_crc;
    let previous = append.previous.map(|id| Fingerprint { id, crc });
    let repeated = append
        .entries()
        .iter()
        .take_while(|(id, ..)| id.index < end);
    let repeated = Vec::from_iter(repeated.map(|(id, kind, body)| {
        crc = fingerprint::checksum(crc, *id, *kind, body);
        Fingerprint { id: *id, crc }
    }));

    // The newest entry that can be compared decides, because it stands for the whole history.
    let compare = |sent: Fingerprint| Some(sent.crc? != log.fingerprint(sent.id).crc?);
    let mut newest_first = repeated.into_iter().rev().chain(previous);
    newest_first.find_map(compare).unwrap_or(false)
}

/// Returns the vote of this member, and the entries that its leader must have.
pub(crate) fn summarize(log: &Log, store: &Store) -> LogSummary {
    let applied = store.last_applied();
    let newest = log.bounds().last.filter(|last| Some(*last) > applied);
    let applied = applied.map(|id| log.fingerprint(id));
    let newest = newest.map(|id| log.fingerprint(id));
    let vote = log.vote();
    LogSummary {
        vote,
        applied,
        newest: newest.filter(|newest| Some(newest.id.term) == vote.map(|vote| vote.term)),
    }
}

/// Returns whether `log`, which belongs to the leader with the vote `ballot`, lacks an entry of a
/// member that it must have.
///
/// A leader has all entries that were committed up to its term, and all entries of its own term.
/// Its log only grows, so a delayed summary cannot make a correct leader look wrong.
pub(crate) fn is_missing_at_leader(member: &LogSummary, ballot: StoredVote, log: &Log) -> bool {
    // A member of a later term may have applied entries that this leader has never seen.
    let is_later = member.vote.is_some_and(|vote| vote.term > ballot.term);
    let applied = member.applied.filter(|_| !is_later);
    let newest = member.newest.filter(|_| member.vote == Some(ballot));

    // The newest entry that can be compared decides, because it stands for the whole history.
    let found = newest.into_iter().chain(applied);
    let mut found = found.map(|entry| log.look_for(entry));
    // Read the vote last, because a later leader may truncate this log at any moment.
    found.find(|found| *found != Presence::Unknown) == Some(Presence::Missing)
        && log.vote() == Some(ballot)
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
