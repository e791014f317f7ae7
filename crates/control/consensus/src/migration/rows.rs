//! Builds new tables from old rows, and verifies them. [`super`] describes the three passes.

use std::io;
use std::path::Path;
use std::sync::Arc;

use domain::codec;
use domain::record::{TotalsRow, UnitRow};
use domain::stripe::ClassUnit;
use meta::{StorageError, Table, Tables, TablesMut, keys, query};
use platform::disk::Disk;
use redb::{Database, Durability};
use serde::Serialize;

use super::format1::{self, Successor, Totals};
use super::source::Source;
use crate::failure::Failure;
use crate::record::damaged;
use crate::tables::{self, FILE, Snapshot, Writer};

/// Memory for pages of the new tables.
const CACHE_BYTES: usize = 64 << 20;

/// Number of old rows in one transaction. If all of them have the maximum size, they need 40 MiB.
const BATCH_ROWS: usize = 1024;

/// The number of problems that an error names.
const NAMED_PROBLEMS: usize = 5;

/// What the new tables contain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[expect(missing_docs)]
pub struct Converted {
    pub buckets: u64,
    pub objects: u64,
    pub chunks: u64,
    pub stripes: u64,
    pub nodes: u64,
}

/// The progress of a conversion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Step {
    /// What is being done, such as "verifying".
    pub doing: &'static str,
    /// Number of old rows that this pass has read.
    pub rows: u64,
}

/// Writes the rows of `source` to durable and verified tables in `dir`.
pub(super) fn convert(
    source: &dyn Source,
    dir: &Path,
    disk: &Arc<dyn Disk>,
    progress: &mut dyn FnMut(Step),
) -> io::Result<Converted> {
    let (path, failure) = (dir.join(FILE), Failure::new(dir, disk.clone()));
    let database = tables::empty(&path, CACHE_BYTES, disk.as_ref(), &failure)?;
    let newest_ms = add_rows(source, &database, progress)?;
    add_units(source, &database, newest_ms, progress)?;
    tables::seal(database, source.applied())?;

    let database = tables::inspect(&path, CACHE_BYTES, disk.as_ref(), &failure)?;
    let converted = verify(source, &tables::read_rows(&database)?, progress)?;
    drop(database);
    // Sync after the database is closed, because closing it writes to the file again.
    tables::make_durable(&path, disk.as_ref())?;
    Ok(converted)
}

/// An old key, and what its row becomes.
type Batch = Vec<(Vec<u8>, Successor)>;

/// Converts all rows of `source`, and passes them to `take` in batches.
fn pass(
    source: &dyn Source,
    doing: &'static str,
    progress: &mut dyn FnMut(Step),
    take: &mut dyn FnMut(Batch) -> io::Result<()>,
) -> io::Result<()> {
    let (mut batch, mut rows) = (Batch::new(), 0);
    source.visit(&mut |table, key, value| {
        batch.push((key.to_vec(), format1::convert(table, key, value)?));
        rows += 1;
        if batch.len() == BATCH_ROWS {
            take(std::mem::take(&mut batch))?;
            progress(Step { doing, rows });
        }
        Ok(())
    })?;
    take(batch)
}

/// Changes the tables in a transaction that is not durable yet.
fn change(
    database: &Database,
    change: impl FnOnce(&mut dyn TablesMut) -> Result<(), StorageError>,
) -> io::Result<()> {
    let mut transaction = database.begin_write().map_err(io::Error::other)?;
    transaction
        .set_durability(Durability::None)
        .map_err(io::Error::other)?;
    change(&mut Writer::new(&transaction)).map_err(io::Error::other)?;
    transaction.commit().map_err(io::Error::other)
}

/// The first pass: converts all rows except the records of chunks and stripes. Returns the creation
/// time of the newest object. The second pass uses it in place of the clock, so that all members
/// get identical tables.
fn add_rows(
    source: &dyn Source,
    database: &Database,
    progress: &mut dyn FnMut(Step),
) -> io::Result<u64> {
    let (mut totals, mut newest_ms) = (TotalsRow::default(), 0);
    pass(source, "converting objects", progress, &mut |batch| {
        change(database, |tables| {
            for (key, successor) in batch {
                match successor {
                    Successor::Rows(rows) => {
                        for (table, key, value) in rows {
                            tables.put(table, &key, &value)?;
                        }
                    }
                    Successor::Object(object) => {
                        totals.logical_bytes = totals.logical_bytes.saturating_add(object.size);
                        newest_ms = newest_ms.max(object.created_ms);
                        tables.put(Table::Objects, &key, &codec::encode(&object))?;
                    }
                    Successor::Unit(..) | Successor::Totals(_) => {}
                }
            }
            Ok(())
        })
    })?;

    change(database, |tables| {
        // A member that never applied a command has no rows. Give it no row of totals either, so
        // that its tables stay empty like those of a new member.
        if tables.count(Table::Cluster)? > 0 {
            tables.put(Table::Cluster, keys::TOTALS, &codec::encode(&totals))?;
        }
        Ok(())
    })?;
    Ok(newest_ms)
}

/// The second pass: adds the records of chunks and stripes through the state machine.
fn add_units(
    source: &dyn Source,
    database: &Database,
    now_ms: u64,
    progress: &mut dyn FnMut(Step),
) -> io::Result<()> {
    pass(source, "converting chunks", progress, &mut |batch| {
        let unit = |(_, successor)| match successor {
            Successor::Unit(at, row) => Some((at, row)),
            _ => None,
        };
        let units: Vec<_> = batch.into_iter().filter_map(unit).collect();
        if units.is_empty() {
            return Ok(());
        }
        change(database, |tables| meta::add_units(tables, now_ms, units))
    })
}

/// The third pass: compares the new tables with the old rows, and checks the counters.
fn verify(
    source: &dyn Source,
    new: &Snapshot,
    progress: &mut dyn FnMut(Step),
) -> io::Result<Converted> {
    pass(source, "verifying", progress, &mut |batch| {
        for (key, successor) in batch {
            if !contains(new, &key, successor).map_err(io::Error::other)? {
                return Err(damaged(format!(
                    "the row \"{}\" differs in the new tables: check the disk",
                    key.escape_ascii()
                )));
            }
        }
        Ok(())
    })?;

    let problems = meta::consistency::check(new).map_err(io::Error::other)?;
    if !problems.is_empty() {
        return Err(damaged(format!(
            "the metadata contradicts itself in {} places; convert and restore a backup: {}",
            problems.len(),
            problems[..problems.len().min(NAMED_PROBLEMS)].join("; ")
        )));
    }

    let count = |table| new.count(table).map_err(io::Error::other);
    Ok(Converted {
        buckets: count(Table::Buckets)?,
        objects: count(Table::Objects)?,
        chunks: count(Table::Chunks)?,
        stripes: count(Table::Stripes)?,
        nodes: count(Table::Nodes)?,
    })
}

/// Returns whether the new tables contain what the old row with this key was converted to.
fn contains(new: &Snapshot, key: &[u8], successor: Successor) -> Result<bool, StorageError> {
    Ok(match successor {
        Successor::Rows(rows) => {
            for (table, key, value) in rows {
                if new.get(table, &key)? != Some(value) {
                    return Ok(false);
                }
            }
            true
        }
        Successor::Object(object) => new.get(Table::Objects, key)? == Some(codec::encode(&object)),
        Successor::Unit(at, row) => contains_unit(new, at, row)?,
        Successor::Totals(old) => {
            let totals = meta::totals::totals(new)?;
            old == Totals {
                logical_bytes: totals.logical_bytes,
                unique_bytes: totals.unique_bytes,
                stored_bytes: totals.stored_bytes,
            }
        }
    })
}

fn contains_unit(new: &Snapshot, at: ClassUnit, row: UnitRow) -> Result<bool, StorageError> {
    let found = query::unit(new, at)?;
    Ok(found.is_some_and(|found| {
        let chunk_health = found.chunk_health;
        found
            == UnitRow {
                chunk_health,
                ..row
            }
    }))
}
