//! Remembers which records of chunks and stripes were written last, so that a run of `kvfs backup`
//! finds its changes without a scan of all records.
//!
//! The journal is only in memory, and takes at most 4 MiB. Its lists are persistent data
//! structures, so each snapshot of the tables has the journal of exactly its moment.

use domain::stripe::{ClassUnit, Unit};
use meta::{Table, keys};
use rpds::ListSync;

/// Number of writes in a full list. The journal has one full list, and one that is being filled.
const LIST_WRITES: usize = 16 << 10;

/// Each write has the log index that the tables had before its batch of entries. The lists begin
/// with their newest write.
#[derive(Clone)]
pub(super) struct Journal {
    newer: ListSync<(u64, ClassUnit)>,
    older: ListSync<(u64, ClassUnit)>,
    /// The log index after which the journal began. `None` once it has dropped a write.
    begun_after: Option<u64>,
}

impl Journal {
    /// Begins a journal for tables that have this log index.
    pub fn new(index: u64) -> Self {
        Self {
            newer: ListSync::new_sync(),
            older: ListSync::new_sync(),
            begun_after: Some(index),
        }
    }

    /// Notes that a row was written by a batch of entries that follows the log index `after`.
    pub fn note(&mut self, after: u64, table: Table, key: &[u8]) {
        let unit = match table {
            Table::Chunks => keys::parse_chunk(key).map(|(class, id)| (class, Unit::Chunk(id))),
            Table::Stripes => keys::parse_stripe(key).map(|(class, id)| (class, Unit::Stripe(id))),
            _ => None,
        };
        let Some(unit) = unit else { return };
        if self.newer.len() == LIST_WRITES {
            self.begun_after = self.begun_after.filter(|_| self.older.is_empty());
            self.older = std::mem::replace(&mut self.newer, ListSync::new_sync());
        }
        self.newer.push_front_mut((after, unit));
    }

    /// Returns at least the records that the entry `index` and later entries have written. Returns
    /// `None` if the journal does not reach back that far.
    pub fn since(&self, index: u64) -> Option<Vec<ClassUnit>> {
        let mut units = Vec::new();
        // The newest batch that began before the entry may contain it, but no earlier batch does.
        let mut first_batch = None;
        for &(after, unit) in self.newer.iter().chain(self.older.iter()) {
            if after < index && *first_batch.get_or_insert(after) != after {
                return Some(units);
            }
            units.push(unit);
        }
        let is_complete = self.begun_after.is_some_and(|begun| begun < index);
        is_complete.then_some(units)
    }
}

#[cfg(test)]
mod tests {
    use domain::{ChunkId, ClassId};

    use super::*;

    #[test]
    fn journal_returns_all_writes_since_an_entry_or_nothing() {
        let key = keys::chunk(ClassId::default(), &ChunkId::of(b"chunk"));
        let count = |journal: &Journal, index| journal.since(index).map(|units| units.len());
        let mut journal = Journal::new(10);
        for after in [10, 10, 20, 20, 30] {
            journal.note(after, Table::Chunks, &key);
            journal.note(after, Table::Objects, &key);
        }
        let found = [10, 11, 20, 21, 31].map(|index| count(&journal, index));
        assert_eq!(found, [None, Some(5), Some(5), Some(3), Some(1)]);

        // A part of the batch after entry 40 is dropped.
        for _ in 0..2 * LIST_WRITES {
            journal.note(40, Table::Chunks, &key);
        }
        journal.note(50, Table::Chunks, &key);
        let found = [11, 41, 50, 51].map(|index| count(&journal, index));
        assert_eq!(found, [None, None, None, Some(1)]);
    }
}
