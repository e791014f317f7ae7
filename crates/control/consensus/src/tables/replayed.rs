//! Applies a long log to a loaded backup, while nobody else reads the tables.
//!
//! A new stripe looks up a dozen random keys that do not exist yet. In the tables of a running
//! store, each lookup reads a page of the file, and searches a write buffer that is built for
//! concurrent readers. A replay avoids both. A [`KeyFilter`] knows most keys that the file lacks,
//! and the changes are collected in plain B-trees. They move to the write buffer in key order,
//! which is cheap, when somebody asks for the rows or the memory is used up.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io;

use meta::placements::Placements;
use meta::{Row, StorageError, Table, Tables, TablesMut};

use super::key_filter::{KeyFilter, prefix_of};
use super::rows::{TABLES, within};
use super::spare::Spare;
use super::{Snapshot, step};
use crate::record::{Applied, LogEntry, damaged};

/// Estimated memory of a changed row beyond its key and value, once it is in the write buffer.
const ROW_BYTES: usize = 144;

/// A key after its first eight bytes as a number. Pairs sort like their keys, and most comparisons
/// end at the number, without following a pointer.
type Key = (u64, Box<[u8]>);

struct Changed {
    /// `None` if the row is deleted.
    value: Option<Box<[u8]>>,
    /// Whether the older tables have a row with this key.
    hides: bool,
}

/// Temporary tables, and the changes that they lack so far. All methods block. After an error, the
/// tables must not be used.
pub(crate) struct ReplayedTables {
    older: Spare,
    /// Contains all keys of `older`.
    filter: KeyFilter,
    changes: [BTreeMap<Key, Changed>; TABLES],
    /// Added rows minus deleted ones in `changes`.
    growth: [i64; TABLES],
    /// The estimated memory of `changes`.
    bytes: usize,
    buffer_bytes: usize,
    applied: Applied,
}

impl ReplayedTables {
    /// Continues `older`, whose keys must all be in `filter`. Changed rows stay in memory until
    /// they take `buffer_bytes`.
    pub(crate) fn new(older: Spare, filter: KeyFilter, buffer_bytes: usize) -> Self {
        Self {
            applied: older.rows.applied.clone(),
            older,
            filter,
            changes: std::array::from_fn(|_| BTreeMap::new()),
            growth: [0; TABLES],
            bytes: 0,
            buffer_bytes,
        }
    }

    /// Returns the index of the last log entry that these tables contain.
    pub(crate) fn index(&self) -> u64 {
        self.applied.index()
    }

    /// Applies the next entries.
    pub(crate) fn apply(&mut self, entries: &[LogEntry]) -> io::Result<()> {
        for entry in entries {
            let (found, last) = (entry.at.index, self.index());
            if found != last + 1 {
                return Err(damaged(format!(
                    "entry {found} does not follow entry {last}"
                )));
            }
            platform::workers::progress();
            let mut applied = self.applied.clone();
            step(self, entry, &mut applied, &mut Placements::default())?;
            self.applied = applied;
            if self.bytes + self.older.rows.active.bytes() >= self.buffer_bytes {
                self.hand_over().map_err(io::Error::other)?;
                self.older.save()?;
            }
        }
        Ok(())
    }

    /// Returns the rows, which can be read until this is dropped.
    pub(crate) fn rows(&mut self) -> io::Result<Snapshot> {
        self.hand_over().map_err(io::Error::other)?;
        Ok(self.older.rows())
    }

    /// Moves the changes to the write buffer of the older tables.
    fn hand_over(&mut self) -> Result<(), StorageError> {
        let rows = &mut self.older.rows;
        for table in Table::ALL {
            for ((_, key), changed) in std::mem::take(&mut self.changes[table as usize]) {
                platform::workers::progress();
                match (changed.value, changed.hides) {
                    (None, _) => drop(rows.delete(table, &key)?),
                    (Some(value), true) => drop(rows.put(table, &key, &value)?),
                    (Some(value), false) => {
                        self.filter.add(table, &key);
                        rows.put_new(table, &key, &value)?;
                    }
                }
            }
        }
        rows.applied.clone_from(&self.applied);
        self.growth = [0; TABLES];
        self.bytes = 0;
        Ok(())
    }

    /// Writes or deletes a row, and returns its previous value.
    fn set(
        &mut self,
        table: Table,
        key: &[u8],
        value: Option<&[u8]>,
    ) -> Result<Option<Vec<u8>>, StorageError> {
        let bytes_of = |value: Option<&[u8]>| ROW_BYTES + key.len() + value.map_or(0, <[u8]>::len);
        let before = match self.changes[table as usize].entry(key_of(key)) {
            Entry::Occupied(mut entry) => {
                // Leave no tombstone if there is no older row to hide. Some tables are queues, and
                // each scan would have to skip all their tombstones.
                let before = if value.is_some() || entry.get().hides {
                    self.bytes += bytes_of(value);
                    std::mem::replace(&mut entry.get_mut().value, value.map(Box::from))
                } else {
                    entry.remove().value
                };
                self.bytes -= bytes_of(before.as_deref());
                before.map(Vec::from)
            }
            Entry::Vacant(entry) => {
                let before = older_value(&self.older, &self.filter, table, key)?;
                if value.is_some() || before.is_some() {
                    self.bytes += bytes_of(value);
                    entry.insert(Changed {
                        value: value.map(Box::from),
                        hides: before.is_some(),
                    });
                }
                before
            }
        };
        self.growth[table as usize] += i64::from(value.is_some()) - i64::from(before.is_some());
        Ok(before)
    }
}

fn key_of(key: &[u8]) -> Key {
    (prefix_of(key), key.into())
}

fn older_value(
    older: &Spare,
    filter: &KeyFilter,
    table: Table,
    key: &[u8],
) -> Result<Option<Vec<u8>>, StorageError> {
    if filter.may_have(table, key) {
        older.rows.get(table, key)
    } else {
        Ok(None)
    }
}

impl Tables for ReplayedTables {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        match self.changes[table as usize].get(&key_of(key)) {
            Some(changed) => Ok(changed.value.as_deref().map(Vec::from)),
            None => older_value(&self.older, &self.filter, table, key),
        }
    }

    fn scan(
        &self,
        table: Table,
        from: &[u8],
        to: &[u8],
        limit: usize,
    ) -> Result<Vec<Row>, StorageError> {
        let mut rows = Vec::new();
        let Some(keys) = within(from, to).filter(|_| limit > 0) else {
            return Ok(rows);
        };
        let mut changes = self.changes[table as usize]
            .range(key_of(from)..)
            .map(|((_, key), changed)| (&**key, changed.value.as_deref()))
            .take_while(|(key, _)| to.is_empty() || *key < to)
            .peekable();
        // Adds a row unless it is deleted, and returns whether more rows are wanted.
        let mut add = |key: &[u8], value: Option<&[u8]>| {
            if rows.len() < limit {
                rows.extend(value.map(|value| (key.to_vec(), value.to_vec())));
            }
            rows.len() < limit
        };

        if self.filter.may_have_between(table, from, to) {
            self.older.rows.visit(table, keys, &mut |key, value| {
                while let Some((changed, new)) = changes.next_if(|(changed, _)| *changed <= key) {
                    let wants_more = add(changed, new);
                    if changed == key || !wants_more {
                        return wants_more;
                    }
                }
                add(key, Some(value))
            })?;
        }
        for (key, value) in changes {
            if !add(key, value) {
                break;
            }
        }
        Ok(rows)
    }

    fn count(&self, table: Table) -> Result<u64, StorageError> {
        let older = self.older.rows.count(table)?;
        Ok(older.saturating_add_signed(self.growth[table as usize]))
    }
}

impl TablesMut for ReplayedTables {
    fn put(
        &mut self,
        table: Table,
        key: &[u8],
        value: &[u8],
    ) -> Result<Option<Vec<u8>>, StorageError> {
        self.set(table, key, Some(value))
    }

    fn delete(&mut self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        self.set(table, key, None)
    }
}

#[cfg(test)]
mod tests {
    use std::path::{Path, PathBuf};
    use std::sync::Arc;

    use meta::keys::after_prefix;
    use meta::mem_tables::MemTables;
    use platform::disk::Disk;
    use testkit::entropy::split_mix;
    use testkit::sim_disk::SimDisk;

    use super::*;
    use crate::failure::Failure;

    const TESTED: [Table; 3] = [Table::Shards, Table::Stripes, Table::Objects];

    /// Returns one of a few hundred keys. Some are shorter than the prefix that the filter uses,
    /// and some share that prefix.
    fn random_key(random: &mut u64) -> Vec<u8> {
        let mut seed = split_mix(random) % 40;
        let mut key = split_mix(&mut seed).to_be_bytes().to_vec();
        key.extend([(split_mix(random) % 3) as u8, 0]);
        key.truncate([3, 8, 9, 10][(split_mix(random) % 4) as usize]);
        key
    }

    fn empty() -> ReplayedTables {
        let disk: Arc<dyn Disk> = Arc::new(SimDisk::new(1));
        let failure = Failure::new(Path::new("/"), disk.clone());
        let path = PathBuf::from("/tables.new");
        let database = crate::tables::empty(&path, 1 << 20, &*disk, &failure).unwrap();
        let older = Spare::of(database).unwrap();
        ReplayedTables::new(older, KeyFilter::new(1 << 16), usize::MAX)
    }

    #[test]
    fn replayed_tables_equal_plain_maps() {
        let (mut tables, mut model) = (empty(), MemTables::default());
        let mut random = 1;
        for round in 1..=6000_u64 {
            let table = TESTED[(split_mix(&mut random) % 3) as usize];
            let key = random_key(&mut random);
            let value = round.to_le_bytes();
            let (found, expected) = if round % 5 < 2 {
                (tables.delete(table, &key), model.delete(table, &key))
            } else {
                (
                    tables.put(table, &key, &value),
                    model.put(table, &key, &value),
                )
            };
            assert_eq!(found.unwrap(), expected.unwrap());
            assert_eq!(tables.count(table).unwrap(), model.count(table).unwrap());

            let from = random_key(&mut random);
            let found = tables.get(table, &from).unwrap();
            assert_eq!(found, model.get(table, &from).unwrap());
            for to in [after_prefix(&from), random_key(&mut random), Vec::new()] {
                for limit in [0, 1, 5] {
                    let found = tables.scan(table, &from, &to, limit).unwrap();
                    assert_eq!(found, model.scan(table, &from, &to, limit).unwrap());
                }
            }

            if round % 150 == 0 {
                let rows = tables.rows().unwrap();
                let found = rows.scan(table, &[], &[], usize::MAX).unwrap();
                assert_eq!(found, model.scan(table, &[], &[], usize::MAX).unwrap());
                assert_eq!(rows.count(table).unwrap(), found.len() as u64);
            }
            if round % 600 == 0 {
                tables.older.save().unwrap();
            }
        }
    }
}
