//! Replaces the rows of a coordinator that does not run, so that a benchmark can build a store of
//! millions of stripes within minutes.
//!
//! The new rows are in no log entry. So the coordinator must be the only member of its group, and
//! there must be no backup of the metadata that its log continues.

use std::io;
use std::path::Path;
use std::sync::Arc;

use meta::{Row, Table, Tables};
use platform::disk::Disk;
use redb::{Database, Durability, WriteTransaction};

use super::file::{self, FILE};
use super::rows::{Definition, Writer};
use crate::failure::Failure;
use crate::record::Applied;

/// Memory for pages. Rows arrive in order, so few pages are read again.
const CACHE_BYTES: usize = 64 << 20;

/// The tables of a stopped coordinator, as of their last checkpoint. All methods block.
pub struct OfflineTables {
    database: Database,
    applied: Applied,
    _lock: Box<dyn Send + Sync>,
}

impl OfflineTables {
    /// Locks the directory `dir`, and opens its tables.
    pub fn open(dir: &Path, disk: &Arc<dyn Disk>) -> io::Result<Self> {
        let lock = disk.lock(dir)?;
        let failure = Failure::new(dir, disk.clone());
        let (database, _) = file::open(&dir.join(FILE), CACHE_BYTES, disk.as_ref(), &failure)?;
        file::check_level(&database)?;
        let applied = file::read_applied(&database)?;
        if applied.members.list().len() > 1 {
            return Err(io::Error::other("the tables belong to several members"));
        }
        Ok(Self {
            database,
            applied,
            _lock: lock,
        })
    }

    /// Returns the index of the last log entry that the tables contain.
    pub fn index(&self) -> u64 {
        self.applied.index()
    }

    /// Removes all rows of a table, and returns them.
    pub fn take(&mut self, table: Table) -> io::Result<Vec<Row>> {
        let rows = file::read_rows(&self.database)?.scan(table, &[], &[], usize::MAX);
        let rows = rows.map_err(io::Error::other)?;
        let (transaction, definition) = (self.begin()?, Definition::new(table.name()));
        transaction
            .delete_table(definition)
            .map_err(io::Error::other)?;
        transaction
            .open_table(definition)
            .map_err(io::Error::other)?;
        transaction.commit().map_err(io::Error::other)?;
        Ok(rows)
    }

    /// Sorts keys and their values, and adds them at the end of a table. Fails unless all keys are
    /// different, and above those in the table.
    pub fn append(&mut self, table: Table, mut rows: Vec<(&[u8], &[u8])>) -> io::Result<()> {
        if rows.is_empty() {
            return Ok(());
        }
        rows.sort_unstable();
        let transaction = self.begin()?;
        Writer::new(&transaction)
            .append(table, rows.into_iter())
            .map_err(io::Error::other)?;
        transaction.commit().map_err(io::Error::other)
    }

    /// Makes all changes durable.
    pub fn save(self) -> io::Result<()> {
        file::seal(self.database, &self.applied)
    }

    fn begin(&self) -> io::Result<WriteTransaction> {
        let mut transaction = self.database.begin_write().map_err(io::Error::other)?;
        transaction
            .set_durability(Durability::None)
            .map_err(io::Error::other)?;
        Ok(transaction)
    }
}

#[cfg(test)]
mod tests {
    use bootstrap::RealDisk;

    use super::*;

    #[test]
    fn rows_that_were_appended_offline_are_sorted_and_saved() {
        let home = tempfile::tempdir().unwrap();
        let dir = home.path();
        let disk: Arc<dyn Disk> = Arc::new(RealDisk);
        let failure = Failure::new(dir, disk.clone());
        file::create(dir, &dir.join(FILE), disk.as_ref(), &failure).unwrap();
        let row = |key: &'static str| (key.as_bytes(), "value".as_bytes());

        let mut tables = OfflineTables::open(dir, &disk).unwrap();
        tables.append(Table::Shards, vec![row("z")]).unwrap();
        assert_eq!(tables.take(Table::Shards).unwrap().len(), 1);
        tables
            .append(Table::Shards, vec![row("b"), row("a")])
            .unwrap();
        tables.append(Table::Shards, vec![row("c")]).unwrap();
        tables.save().unwrap();

        let mut tables = OfflineTables::open(dir, &disk).unwrap();
        let rows = tables.take(Table::Shards).unwrap();
        let keys: Vec<u8> = rows.into_iter().flat_map(|(key, _)| key).collect();
        assert_eq!(keys, b"abc");
    }
}
