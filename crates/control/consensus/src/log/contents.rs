//! The in-memory state of the log: its newest entries, and the file positions of the older entries.
//! The files consist of *frames*, each of which has all operations that were written with one sync.

use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::ops::Range;

use super::files::FramePosition;
use super::frame::{Operation, after};
use crate::record::{EntryId, Fingerprint, LogEntry, StoredVote, damaged};

/// The result of a lookup of a range of entries, in the order of the log.
pub(crate) struct RequestedEntries {
    /// The older entries, which must be read from the files: their frames and their indexes.
    pub(crate) stored: Vec<(FramePosition, Range<u64>)>,
    /// The newer entries, which were still in memory.
    pub(crate) recent: Vec<LogEntry>,
}

impl RequestedEntries {
    /// Reads the older entries from the files, and returns all entries.
    pub(crate) fn read(self) -> io::Result<Vec<LogEntry>> {
        let mut entries = Vec::new();
        for (place, indexes) in self.stored {
            entries.extend(platform::workers::blocking(|| place.read(indexes))?);
        }
        entries.extend(self.recent);
        Ok(entries)
    }
}

/// The state of the log after all operations so far.
#[derive(Default)]
pub(crate) struct Contents {
    pub(crate) vote: Option<StoredVote>,
    pub(crate) purged: Option<EntryId>,
    /// The checksum of the last purged entry. The log of a member that was absent often ends at
    /// that entry, because the purge has waited for that member.
    purged_crc: Option<u32>,
    /// The last entry, or the last purged one if there are no others.
    pub(crate) last: Option<EntryId>,
    /// The newest entries, without a gap. Includes all entries that are not in a file yet.
    recent: VecDeque<LogEntry>,
    /// Total payload of `recent`, in bytes.
    recent_bytes: usize,
    /// The positions of the written frames, by the index of their first entry. To find an entry,
    /// take the frame with the highest first index that is not above the entry's index.
    places: BTreeMap<u64, FramePosition>,
    /// The last index of a gap that was found between the entries in the files. The entries before
    /// the gap are forgotten. Unless a later purge covers this index, the log is damaged.
    missing: Option<u64>,
}

impl Contents {
    /// Applies an operation to the entries in memory.
    pub(crate) fn apply(&mut self, operation: &Operation) -> io::Result<()> {
        match operation {
            Operation::Vote(vote) => self.vote = Some(*vote),
            Operation::Append(entries) => {
                for (at, kind, body) in entries {
                    let next = self.last.map_or(at.index, |last| last.index + 1);
                    if at.index < next {
                        return Err(damaged(format!(
                            "entry {} was found where entry {next} was expected",
                            at.index
                        )));
                    }
                    if at.index > next {
                        self.forget_entries();
                        self.missing = Some(at.index - 1);
                    }
                    self.recent_bytes += body.len();
                    self.recent.push_back(LogEntry {
                        at: *at,
                        kind: *kind,
                        body: body.clone(),
                    });
                    self.last = Some(*at);
                }
            }
            Operation::TruncateAfter(last) => {
                let from = after(*last);
                // A gap among the truncated entries does not matter, so only the part of the gap up
                // to `last` must still be covered by a purge.
                self.missing = self.missing.min(last.map(|last| last.index));
                if self.last.is_some_and(|end| end.index >= from) {
                    self.last = (*last).max(self.purged);
                }
                while let Some(newest) = self.recent.pop_back_if(|newest| newest.at.index >= from) {
                    self.recent_bytes -= newest.body.len();
                }
            }
            Operation::Purge(upto, vote) => {
                if self.purged < Some(*upto) {
                    self.purged = Some(*upto);
                    self.purged_crc = None;
                }
                self.vote = vote.or(self.vote);
                if self.last.is_none_or(|last| last.index <= upto.index) {
                    self.last = self.purged;
                }
                while let Some(oldest) = self
                    .recent
                    .pop_front_if(|oldest| oldest.at.index <= upto.index)
                {
                    self.recent_bytes -= oldest.body.len();
                }
            }
        }
        Ok(())
    }

    /// Keeps the fingerprint of an entry, if that entry has just been purged last.
    pub(crate) fn remember_purged(&mut self, entry: Option<Fingerprint>) {
        if let Some(entry) = entry.filter(|entry| Some(entry.id) == self.purged) {
            self.purged_crc = entry.crc;
        }
    }

    /// Returns the fingerprint of the last purged entry.
    pub(crate) fn purged_fingerprint(&self) -> Option<Fingerprint> {
        let crc = self.purged_crc;
        self.purged.map(|id| Fingerprint { id, crc })
    }

    /// Returns the entry at `index`, unless it would have to be read from a file.
    pub(crate) fn in_memory(&self, index: u64) -> Option<&LogEntry> {
        let offset = index.checked_sub(self.recent.front()?.at.index)?;
        self.recent.get(usize::try_from(offset).ok()?)
    }

    /// Fails if entries are missing that were not purged.
    pub(crate) fn check_complete(&self) -> io::Result<()> {
        match self.missing {
            Some(missing) if self.purged.is_none_or(|purged| purged.index < missing) => {
                Err(damaged(format!(
                    "entries up to {missing} are missing and were never purged"
                )))
            }
            _ => Ok(()),
        }
    }

    /// Records that a frame with this operation is durable. Must be called in the order of the
    /// frames.
    pub(crate) fn note_written(&mut self, operation: &Operation, place: &FramePosition) {
        match operation {
            Operation::Vote(_) => {}
            Operation::Append(entries) => {
                if let Some((first, ..)) = entries.first() {
                    self.places.insert(first.index, place.clone());
                }
            }
            Operation::TruncateAfter(last) => drop(self.places.split_off(&after(*last))),
            Operation::Purge(upto, _) => {
                let mut older = self.places.range(..=upto.index + 1);
                if let Some(first) = older.next_back().map(|(first, _)| *first) {
                    self.places = self.places.split_off(&first);
                }
                if self.last == self.purged {
                    self.places.clear();
                }
            }
        }
    }

    /// Evicts the oldest entries from memory until the remaining payload is at most `bytes`. Keeps
    /// all entries from the index `unwritten` on, because they are not in a file yet.
    pub(crate) fn shrink(&mut self, bytes: usize, unwritten: u64) {
        while self.recent_bytes > bytes
            && let Some(oldest) = self
                .recent
                .pop_front_if(|oldest| oldest.at.index < unwritten)
        {
            self.recent_bytes -= oldest.body.len();
        }
    }

    /// Returns the entries with these indexes. Stops when they exceed `bytes`, but returns at least
    /// one.
    pub(crate) fn find(&self, from: u64, to: u64, bytes: usize) -> io::Result<RequestedEntries> {
        let to = to.min(after(self.last));
        let in_memory = self.recent.front().map_or(to, |oldest| oldest.at.index);
        let first = self.places.keys().next().copied().unwrap_or(in_memory);
        let mut next = from.max(after(self.purged)).max(first.min(in_memory));
        let (mut stored, mut size) = (Vec::new(), 0);
        while next < to.min(in_memory) && size <= bytes {
            let place = self.places.range(..=next).next_back();
            let (_, place) = place.ok_or_else(|| {
                damaged(format!("entry {next} of the log is in none of its files"))
            })?;
            let mut later = self.places.range(next + 1..);
            let end = later.next().map_or(to, |(first, _)| *first);
            let end = end.min(to).min(in_memory);
            size += place.bytes();
            stored.push((place.clone(), next..end));
            next = end;
        }

        let mut recent = Vec::new();
        let known = next.saturating_sub(in_memory) as usize;
        for entry in self.recent.iter().skip(known) {
            if size > bytes || entry.at.index >= to {
                break;
            }
            size += entry.body.len();
            recent.push(entry.clone());
        }
        Ok(RequestedEntries { stored, recent })
    }

    fn forget_entries(&mut self) {
        self.recent.clear();
        self.recent_bytes = 0;
        self.places.clear();
    }
}
