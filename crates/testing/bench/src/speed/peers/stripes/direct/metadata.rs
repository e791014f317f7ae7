//! Applies puts to the metadata of a stopped server, with the real state machine.
//!
//! Inserting random keys into a large B-tree is what makes a store slow to fill. So the rows of
//! stripes and shards are only collected, and in the end they are appended in the order of their
//! keys. Meanwhile they cannot be read, which is correct as long as all stripes are new.
//!
//! The state machine spends most of its time on stripes. So it sees only a *stand-in* for the
//! stripes of each object: the first of them, with the length of all. Its row is the template for
//! the rows of the real stripes, which then replace it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use anyhow::{Context, Result, bail, ensure};
use bootstrap::RealDisk;
use consensus::OfflineTables;
use domain::change::{Change, NewBody, PutObject, Session, WrittenStripe, WrittenUnits};
use domain::fallback::CodedExtent;
use domain::layout::Layout;
use domain::record::{HoldingRow, StripeRow, TotalsRow};
use domain::{ClassId, Incarnation, LogPosition, NodeId, codec, level};
use meta::mem_tables::MemTables;
use meta::{Batch, Command, MAX_COMMANDS, Reply, Row, StorageError, Table, Tables, TablesMut};
use meta::{keys, query};
use platform::Disk;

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
    /// The summaries of the new files on each disk, by the first byte of their ids.
    holdings: BTreeMap<(NodeId, Incarnation), Vec<HoldingRow>>,
}

/// All tables, in memory.
struct Rows {
    ordinary: MemTables,
    /// For each key range of the [`COLLECTED`] tables: the lengths, key and value of each row.
    collected: Vec<Vec<u8>>,
    /// The rows of the stand-ins that have not been replaced yet, in the order of their puts.
    stand_ins: Vec<Vec<u8>>,
}

impl Metadata {
    /// Opens the tables in `dir`, for up to this many new objects.
    pub fn open(dir: &Path, objects: u64) -> Result<Self> {
        let disk: Arc<dyn Disk> = Arc::new(RealDisk);
        let mut file = OfflineTables::open(dir, &disk)?;
        let mut rows = Rows::new();
        for table in Table::ALL {
            for (key, value) in file.take(table)? {
                rows.keep(table, &key, &value)?;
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
            holdings: BTreeMap::new(),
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
        let mut real = Vec::with_capacity(puts.len());
        for mut put in puts {
            real.push(take_stripes(&mut put)?);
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

        let stand_ins = std::mem::take(&mut self.rows.stand_ins);
        ensure!(stand_ins.len() == real.len(), "a put has no stand-in");
        let mut totals: TotalsRow = meta::totals::totals(&self.rows)?;
        for (stand_in, stripes) in stand_ins.iter().zip(&real) {
            let row: StripeRow = codec::decode(stand_in)?;
            // The state machine has counted all bytes, but only one stripe.
            let more = stripes.len() as u64 - 1;
            totals.units.entry(row.chunk_health).or_default().stripes += more;
            *totals.widths.entry(row.shards.len() as u8).or_default() += more;
            self.replace_extent(row.replicas_changed_at, stripes)?;
            self.add_stripes(row, stripes)?;
        }
        self.rows
            .keep(Table::Cluster, keys::TOTALS, &codec::encode(&totals))
    }

    /// Lists the real stripes in the row of a body, which ends with the list of its stand-in.
    fn replace_extent(&mut self, body: LogPosition, stripes: &[WrittenStripe]) -> Result<()> {
        let key = keys::position(body);
        let row = self.rows.get(Table::Bodies, &key)?.context("no body")?;
        let old = CodedExtent::Stripes(vec![stand_in_for(stripes).stripe]).encode();
        let new = CodedExtent::Stripes(stripes.iter().map(|each| each.stripe).collect()).encode();
        let head = row
            .strip_suffix(&old[..])
            .context("a body does not end with its extent")?;
        self.rows
            .keep(Table::Bodies, &key, &[head, &new[..]].concat())
    }

    /// Adds the rows of stripes and their shards. `row` is that of their stand-in.
    fn add_stripes(&mut self, mut row: StripeRow, stripes: &[WrittenStripe]) -> Result<()> {
        let (class, empty) = (ClassId::default(), codec::encode(&()));
        for written in stripes {
            let id = written.stripe.id;
            row.shard_bytes = written.shard_bytes;
            for (file, shard) in row.shards.iter_mut().zip(&written.shards) {
                let (node, incarnation) = shard.responses[0];
                (file.id, file.crc) = (shard.id, shard.crc);
                let replica = &mut file.replicas[0];
                (replica.node, replica.incarnation) = (node, incarnation);

                let key = keys::shard(node, &shard.id, class, &id);
                self.rows.keep(Table::Shards, &key, &empty)?;
                let holdings = self.holdings.entry((node, incarnation));
                let holdings = holdings.or_insert_with(|| vec![HoldingRow::default(); 256]);
                let first = usize::from(shard.id.as_bytes()[0]);
                holdings[first].add(&shard.id, u64::from(written.shard_bytes));
            }
            self.rows.keep(
                Table::Stripes,
                &keys::stripe(class, &id),
                &codec::encode(&row),
            )?;
        }
        Ok(())
    }

    /// Adds the new files to the rows that summarize the files of each disk.
    fn add_holdings(&mut self) -> Result<()> {
        for ((node, incarnation), holdings) in std::mem::take(&mut self.holdings) {
            for (first, mut row) in (0..=u8::MAX).zip(holdings) {
                let key = keys::holding(node, incarnation, first);
                if let Some(old) = self.rows.get(Table::Holdings, &key)? {
                    let old: HoldingRow = codec::decode(&old)?;
                    row.files += old.files;
                    row.bytes += old.bytes;
                    row.sum = row.sum.wrapping_add(old.sum);
                }
                if row.files > 0 {
                    self.rows
                        .keep(Table::Holdings, &key, &codec::encode(&row))?;
                }
            }
        }
        Ok(())
    }

    /// Writes all rows into the file.
    pub fn save(mut self) -> Result<()> {
        self.add_holdings()?;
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
            stand_ins: Vec::new(),
        }
    }

    /// Stores a row that belongs into the file.
    fn keep(&mut self, table: Table, key: &[u8], value: &[u8]) -> Result<()> {
        let Some(nth) = COLLECTED.iter().position(|(other, _)| *other == table) else {
            self.ordinary.put(table, key, value)?;
            return Ok(());
        };
        let id = &key[COLLECTED[nth].1..];
        let range = usize::from(u16::from_be_bytes([id[0], id[1]])) / ((1 << 16) / RANGES);
        let bytes = &mut self.collected[nth * RANGES + range];
        let [low, high] = (value.len() as u16).to_le_bytes();
        bytes.extend_from_slice(&[key.len() as u8, low, high]);
        bytes.extend_from_slice(key);
        bytes.extend_from_slice(value);
        Ok(())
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
        match table {
            Table::Stripes => self.stand_ins.push(value.to_vec()),
            // These rows describe a stand-in.
            Table::Shards | Table::Holdings => {}
            _ => return self.ordinary.put(table, key, value),
        }
        Ok(None)
    }

    fn delete(&mut self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        self.ordinary.delete(table, key)
    }
}

/// Replaces the stripes of a put with their stand-in, and returns them.
fn take_stripes(put: &mut PutObject) -> Result<Vec<WrittenStripe>> {
    let NewBody::Whole {
        units: WrittenUnits::Stripes(_, stripes),
        ..
    } = &mut put.body
    else {
        bail!("a put has no stripes");
    };
    let stand_in = stand_in_for(stripes);
    Ok(std::mem::replace(stripes, vec![stand_in]))
}

/// Returns the stand-in for stripes of equal length.
fn stand_in_for(stripes: &[WrittenStripe]) -> WrittenStripe {
    let mut stand_in = stripes[0].clone();
    stand_in.stripe.length *= stripes.len() as u32;
    stand_in.shard_bytes *= stripes.len() as u32;
    stand_in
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
            rows.keep(table, key, value).unwrap();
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
