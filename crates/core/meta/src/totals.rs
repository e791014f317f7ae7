//! The sizes of what the store contains.
//!
//! `logical` is the size of all objects, as users see it. `unique` counts each chunk once, even if
//! several objects share it, so `logical / unique` is the deduplication ratio. `stored` is the size
//! of all replicas on the nodes. A deleted object is subtracted from `logical` at once. Its chunks
//! are subtracted from `unique` and `stored` when their records are removed. A stripe counts with
//! its data shards in `unique`, and with all replicas of all shards in `stored`.
//!
//! The row of the totals also counts chunks and stripes by their health (see [`crate::units`]). It
//! changes in the same transaction as the rows that it sums up, so a full scan is only needed once,
//! by the next log entry after the row is found missing.

use domain::record::{RepairRow, TotalsRow};
use domain::stripe::Unit;

use crate::machine::{
    CommandError, Machine, contradiction, damaged_key, decode, decode_version, get,
    unit as unit_row,
};
use crate::tables::{StorageError, Table, Tables};
use crate::{keys, query};

/// Number of records to read in one scan.
const PAGE: usize = 1024;

impl Machine<'_> {
    /// Adds `by` to the total size of all objects.
    pub fn count_logical(&mut self, by: i64) -> Result<(), CommandError> {
        let total = self.totals.logical_bytes;
        // A copy of an object takes no space, so a user can make this sum overflow with many
        // copies. The sum is only a statistic, and an error here would fail other users' puts. So
        // it wraps around modulo 2⁶⁴.
        self.totals.logical_bytes = match self.shifted(total, by, "logical") {
            Err(_) if self.is_enforcing()? => total.wrapping_add_signed(by),
            shifted => shifted?,
        };
        Ok(())
    }

    /// Adds `by` to the total size of all chunks and of the data shards of all stripes.
    pub fn count_unique(&mut self, by: i64) -> Result<(), CommandError> {
        self.totals.unique_bytes = self.shifted(self.totals.unique_bytes, by, "unique")?;
        Ok(())
    }

    /// Adds `by` to the total size of all replicas.
    pub fn count_stored(&mut self, by: i64) -> Result<(), CommandError> {
        self.totals.stored_bytes = self.shifted(self.totals.stored_bytes, by, "stored")?;
        Ok(())
    }

    fn shifted(&self, total: u64, by: i64, what: &str) -> Result<u64, CommandError> {
        total
            .checked_add_signed(by)
            .ok_or_else(|| contradiction(format!("{what} bytes below zero")))
    }
}

/// Returns the totals. If their row does not exist, it reads all rows.
pub fn totals(tables: &dyn Tables) -> Result<TotalsRow, StorageError> {
    match get(tables, Table::Cluster, keys::TOTALS)? {
        Some(row) => Ok(row),
        None => count(tables),
    }
}

/// Returns whether [`count`] would have to read any version of an object.
pub(crate) fn has_versions(tables: &dyn Tables) -> Result<bool, StorageError> {
    for table in [Table::Objects, Table::History] {
        if !tables.scan(table, &[], &[], 1)?.is_empty() {
            return Ok(true);
        }
    }
    Ok(false)
}

/// Computes the totals from a scan of all rows.
pub fn count(tables: &dyn Tables) -> Result<TotalsRow, StorageError> {
    let mut totals = TotalsRow::default();
    for table in [Table::Objects, Table::History] {
        for (_, value) in tables.scan(table, &[], &[], usize::MAX)? {
            let size = decode_version(table, &value)?.object.size;
            totals.logical_bytes = totals.logical_bytes.wrapping_add(size);
        }
    }

    let mut after = None;
    loop {
        let page = query::unit_page(tables, after.as_deref(), PAGE)?;
        for ((_, unit), row) in &page.rows {
            totals.unique_bytes += row.data_bytes();
            totals.stored_bytes += u64::from(row.file_bytes) * row.replicas().count() as u64;
            if row.count == 0 {
                continue;
            }
            let count = totals.units.entry(row.chunk_health).or_default();
            match unit {
                Unit::Chunk(_) => count.chunks += 1,
                Unit::Stripe(_) => {
                    count.stripes += 1;
                    *totals.widths.entry(row.copies).or_default() += 1;
                }
            }
        }
        after = page.next;
        if after.is_none() {
            break;
        }
    }

    for (key, value) in tables.scan(Table::Repair, &[], &[], usize::MAX)? {
        let (_, class, unit) =
            keys::parse_repair(&key).ok_or_else(|| damaged_key(Table::Repair))?;
        let entry: RepairRow = decode(Table::Repair, &value)?;
        if let Some(row) = unit_row(tables, (class, unit))?
            && let Some(count) = totals.units.get_mut(&row.chunk_health)
        {
            count.copy_bytes += entry.copy_bytes;
        }
    }
    Ok(totals)
}
