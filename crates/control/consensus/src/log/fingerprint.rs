//! Fingerprints, with which members compare the contents of their logs.
//!
//! Raft takes two entries with the same term and index for equal. But a leader that was set back to
//! a snapshot has forgotten its newest entries, and gives their ids to other entries. So a
//! *fingerprint* adds a checksum to the id.
//!
//! An entry with commands contains two clocks of its leader. So its checksum identifies the entry,
//! and with it the history that the entry continues. Other entries can be equal in two histories,
//! like the empty first entry of a term. Their checksum therefore includes that of the entry before
//! them. Fingerprints are computed when they are needed, and are not stored.

use std::io;

use domain::Crc32c;

use super::Log;
use super::contents::{Contents, RequestedEntries};
use crate::record::{EntryId, Fingerprint, Kind, LogEntry, Presence};

/// The numbers of entries that are read, one attempt after the other, to find the last entry with
/// commands. A row of entries without commands is short, unless many elections follow each other.
const WINDOWS: [u64; 4] = [1, 2, 8, 64];

impl Log {
    /// Returns the fingerprint of the entry at `index`, if the log has that entry or has purged it
    /// last. An entry that cannot be read has no fingerprint.
    pub(crate) fn fingerprint_at(&self, index: u64) -> Option<Fingerprint> {
        let recent = self.state.lock().contents.in_memory(index).cloned();
        match recent {
            Some(entry) if entry.kind == Kind::Commands => Some(of_entry(None, &entry)),
            _ => search(index, |from| find(&self.state.lock().contents, from, index)),
        }
    }

    /// Returns the fingerprint of an entry. It has no checksum if the log lacks that entry.
    pub(crate) fn fingerprint(&self, id: EntryId) -> Fingerprint {
        let found = self.fingerprint_at(id.index).filter(|own| own.id == id);
        found.unwrap_or(Fingerprint { id, crc: None })
    }

    /// Looks for an entry of another log.
    pub(crate) fn look_for(&self, other: Fingerprint) -> Presence {
        let bounds = self.bounds();
        if bounds.last.is_none_or(|last| last.index < other.id.index)
            || bounds.purged.is_some_and(|at| at.contradicts(other.id))
        {
            return Presence::Missing;
        }
        let own = self.fingerprint_at(other.id.index);
        own.map_or(Presence::Unknown, |own| own.compare(other))
    }
}

/// Returns the checksum of an entry. `previous` is that of the entry before it, if it is known.
pub(crate) fn checksum(previous: Option<u32>, id: EntryId, kind: u8, body: &[u8]) -> Option<u32> {
    if kind == Kind::Commands as u8 {
        return Some(Crc32c::of(body).0);
    }
    let previous = if id.index == 0 { 0 } else { previous? };
    let (previous, term) = (previous.to_le_bytes(), id.term.to_le_bytes());
    Some(Crc32c::of(&[&previous[..], &term, &[kind], body].concat()).0)
}

/// Returns the fingerprint of the entry at `index` in a log that is being opened.
pub(super) fn in_contents(contents: &Contents, index: u64) -> Option<Fingerprint> {
    search(index, |from| find(contents, from, index))
}

/// Some consecutive entries, and the fingerprint of the last purged entry at the same moment.
type Found = io::Result<(RequestedEntries, Option<Fingerprint>)>;

fn find(contents: &Contents, from: u64, last: u64) -> Found {
    let entries = contents.find(from, last.saturating_add(1), usize::MAX)?;
    Ok((entries, contents.purged_fingerprint()))
}

/// Computes the fingerprint at `index`. Each attempt uses a single call of `find`, because a
/// truncation between two calls could mix the entries of two leaders.
fn search(index: u64, find: impl Fn(u64) -> Found) -> Option<Fingerprint> {
    let mut last = None;
    for window in WINDOWS {
        // A read error is no evidence of a difference. Openraft reports it if it needs the entry.
        let (entries, purged) = find(index.saturating_sub(window - 1)).ok()?;
        last = purged;
        for entry in entries.read().ok()? {
            last = Some(of_entry(last, &entry));
        }
        last = last.filter(|last| last.id.index == index);
        if last?.crc.is_some() {
            break;
        }
    }
    last
}

/// Returns the fingerprint of `entry`. `earlier` is used only if it is that of the previous entry.
fn of_entry(earlier: Option<Fingerprint>, entry: &LogEntry) -> Fingerprint {
    let previous = earlier.filter(|earlier| earlier.id.index + 1 == entry.at.index);
    let previous = previous.and_then(|previous| previous.crc);
    Fingerprint {
        id: entry.at,
        crc: checksum(previous, entry.at, entry.kind as u8, &entry.body),
    }
}
