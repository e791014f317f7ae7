//! Applies puts to the metadata of a stopped server, with the real state machine.
//!
//! Inserting random keys into a large B-tree is what makes a store slow to fill. So the rows of
//! stripes and shards are only collected, and in the end they are appended in the order of their
//! keys. Meanwhile they cannot be read, which is correct as long as all stripes are new.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use api::Disk;
use bootstrap::RealDisk;
use consensus::OfflineTables;
use domain::change::{Change, PutObject, Session};
use domain::layout::Layout;
use domain::{LogPosition, codec, level};
use meta::mem_tables::MemTables;
use meta::{Batch, Command, MAX_COMMANDS, Reply, Row, StorageError, Table, Tables, TablesMut};
use meta::{keys, query};

/// The tables whose rows are only collected, each with the position of the random id in its keys.
const COLLECTED: [(Table, usize); 2] = [(Table::Stripes, 1), (Table::Shards, 0)];

/// Number of key ranges in such a table. They are sorted one after the other.
const RANGES: usize = 1 << 12;

/// The metadata of a stopped server. All methods block.
pub struct Metadata {
    file: OfflineTables,
    rows: Rows,
    /// The log indexes that give the new objects their ids. They lie in the past, because the log
    /// must not use them again, and no existing object has them.
    indexes: Vec<u64>,
    lease: LogPosition,
    now_ms: u64,
    ticks_ms: u64,
    objects: u64,
}

/// All tables, in memory.
struct Rows {
    ordinary: MemTables,
    /// For each key range of the [`COLLECTED`] tables: the lengths, key and value of each row.
    collected: Vec<Vec<u8>>,
}

impl Metadata {
    /// Opens the tables in `dir`, for up to this many new objects.
    pub fn open(dir: &Path, objects: u64) -> Result<Self> {
        let disk: Arc<dyn Disk> = Arc::new(RealDisk);
        let mut file = OfflineTables::open(dir, &disk)?;
        let mut rows = Rows::new();
        for table in Table::ALL {
            for (key, value) in file.take(table)? {
                rows.put(table, &key, &value)?;
            }
        }

        ensure!(
            query::level(&rows)? == meta::LEVEL,
            "the server must come from the same release as the benchmark"
        );

        let bodies = rows.scan(Table::Bodies, &[], &[], usize::MAX)?;
        let bodies = bodies
            .iter()
            .filter_map(|(key, _)| keys::parse_position(key));
        let used: BTreeSet<u64> = bodies.map(LogPosition::index).collect();
        let needed = (objects as usize).div_ceil(MAX_COMMANDS);
        let free = (1..=file.index())
            .rev()
            .filter(|index| !used.contains(index));
        let mut indexes: Vec<u64> = free.take(needed).collect();
        ensure!(
            indexes.len() == needed,
            "the log is too short for {objects} objects"
        );
        indexes.reverse();

        // Let both clocks stand still, so that the state machine records no jump between them.
        let ticks_ms = query::cluster(&rows)?.context("no cluster")?.ticks_ms;
        let offset = rows.get(Table::Cluster, keys::CLOCK_OFFSET)?;
        let offset: i64 = codec::decode(&offset.context("no offset of the clock")?)?;
        let mut metadata = Self {
            file,
            rows,
            indexes,
            lease: LogPosition::default(),
            now_ms: ticks_ms.wrapping_add_signed(offset),
            ticks_ms,
            objects: 0,
        };
        let (holder, known) = (level::holder("bench"), metadata.file.index());
        match metadata
            .run(known + 1, vec![Command::OpenLease { holder, known }])?
            .pop()
        {
            Some(Reply::Lease(lease)) => metadata.lease = lease,
            other => bail!("the lease was refused: {other:?}"),
        }
        Ok(metadata)
    }

    pub fn layout(&self) -> Result<Layout> {
        Ok(query::layout(&self.rows)?)
    }

    /// Returns the number of new objects.
    pub fn objects(&self) -> u64 {
        self.objects
    }

    /// Applies puts, which must fit into the rest of the current log entry.
    pub fn apply(&mut self, puts: Vec<PutObject>) -> Result<()> {
        let (entry, slot) = (
            self.objects as usize / MAX_COMMANDS,
            self.objects as usize % MAX_COMMANDS,
        );
        // An object's id is the position of its command, so skip the positions that are taken.
        let mut commands = vec![Command::Barrier; slot];
        for put in puts {
            let session = Session {
                lease: self.lease,
                request: self.objects,
                lowest: self.objects,
            };
            let change = Change::PutObject(put);
            commands.push(Command::Change { session, change });
            self.objects += 1;
        }
        let repairs = self.rows.count(Table::Repair)?;
        for reply in &self.run(self.indexes[entry], commands)?[slot..] {
            ensure!(
                matches!(reply, Reply::Changed(Ok(_))),
                "a put was refused: {reply:?}"
            );
        }
        ensure!(
            self.rows.count(Table::Repair)? == repairs,
            "the shards are not on the disks on which they belong"
        );
        Ok(())
    }

    /// Writes all rows into the file.
    pub fn save(mut self) -> Result<()> {
        let lease = self.lease;
        self.run(self.file.index() + 1, vec![Command::CloseLease { lease }])?;
        for table in Table::ALL {
            let rows = self.rows.scan(table, &[], &[], usize::MAX)?;
            let rows = rows.iter().map(|(key, value)| (&key[..], &value[..]));
            self.file.append(table, rows.collect())?;
        }
        for (range, bytes) in self.rows.collected.into_iter().enumerate() {
            self.file
                .append(COLLECTED[range / RANGES].0, split(&bytes))?;
        }
        Ok(self.file.save()?)
    }

    fn run(&mut self, index: u64, commands: Vec<Command>) -> Result<Vec<Reply>> {
        let batch = Batch {
            now_ms: self.now_ms,
            ticks_ms: self.ticks_ms,
            expected_term: None,
            commands,
        };
        Ok(meta::apply(&mut self.rows, (1, index), &batch)?)
    }
}

impl Rows {
    fn new() -> Self {
        Self {
            ordinary: MemTables::default(),
            collected: vec![Vec::new(); COLLECTED.len() * RANGES],
        }
    }
}

impl Tables for Rows {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        self.ordinary.get(table, key)
    }

    fn scan(
        &self,
        table: Table,
        from: &[u8],
        to: &[u8],
        limit: usize,
    ) -> Result<Vec<Row>, StorageError> {
        self.ordinary.scan(table, from, to, limit)
    }

    fn count(&self, table: Table) -> Result<u64, StorageError> {
        self.ordinary.count(table)
    }
}

impl TablesMut for Rows {
    fn put(
        &mut self,
        table: Table,
        key: &[u8],
        value: &[u8],
    ) -> Result<Option<Vec<u8>>, StorageError> {
        let Some(nth) = COLLECTED.iter().position(|(other, _)| *other == table) else {
            return self.ordinary.put(table, key, value);
        };
        let id = &key[COLLECTED[nth].1..];
        let range = usize::from(u16::from_be_bytes([id[0], id[1]])) / ((1 << 16) / RANGES);
        let bytes = &mut self.collected[nth * RANGES + range];
        let [low, high] = (value.len() as u16).to_le_bytes();
        bytes.extend_from_slice(&[key.len() as u8, low, high]);
        bytes.extend_from_slice(key);
        bytes.extend_from_slice(value);
        Ok(None)
    }

    fn delete(&mut self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        self.ordinary.delete(table, key)
    }
}

/// Returns the keys and values that were collected in one key range.
fn split(mut bytes: &[u8]) -> Vec<(&[u8], &[u8])> {
    let mut rows = Vec::new();
    while let [key_length, low, high, rest @ ..] = bytes {
        let (key, rest) = rest.split_at(usize::from(*key_length));
        let (value, rest) = rest.split_at(usize::from(u16::from_le_bytes([*low, *high])));
        rows.push((key, value));
        bytes = rest;
    }
    rows
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn collected_rows_come_back_in_ascending_key_ranges() {
        let written: [(Table, &[u8], &[u8]); 4] = [
            (Table::Stripes, &[0, 0, 16], &[7; 300]),
            (Table::Stripes, &[0, 255, 255], &[8]),
            (Table::Shards, &[0, 0, 9], &[]),
            (Table::Shards, &[128, 0, 0], &[]),
        ];
        let mut rows = Rows::new();
        for &(table, key, value) in written.iter().rev() {
            rows.put(table, key, value).unwrap();
        }
        let mut found = Vec::new();
        for (range, bytes) in rows.collected.iter().enumerate() {
            for (key, value) in split(bytes) {
                found.push((COLLECTED[range / RANGES].0, key, value));
            }
        }
        assert_eq!(found, written);
    }
}
