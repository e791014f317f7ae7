//! The rows in the file: the tables of `meta` in a read or write transaction of redb.

use std::cell::{RefCell, RefMut};
use std::io;
use std::ops::Bound;
use std::sync::{Arc, OnceLock};

use meta::{Row, StorageError, Table, Tables, TablesMut};
use platform::sync::Mutex;
use redb::{
    AccessGuard, Database, ReadOnlyTable, ReadTransaction, ReadableDatabase, ReadableTable,
    ReadableTableMetadata, TableDefinition, WriteTransaction,
};

use super::position;
use crate::record::Applied;

/// A table whose keys and values are bytes.
pub(crate) type Definition<'a> = TableDefinition<'a, &'static [u8], &'static [u8]>;
type ReadTable = ReadOnlyTable<&'static [u8], &'static [u8]>;
type WriteTable<'t> = redb::Table<'t, &'static [u8], &'static [u8]>;

/// A range of keys.
pub(super) type Keys<'k> = (Bound<&'k [u8]>, Bound<&'k [u8]>);
type Guards<'g> = (
    AccessGuard<'g, &'static [u8]>,
    AccessGuard<'g, &'static [u8]>,
);

pub(super) const TABLES: usize = Table::ALL.len();

/// Returns the position of `table` in [`Table::ALL`].
fn slot(table: Table) -> usize {
    table as usize
}

pub(super) fn storage<E: std::fmt::Display>(error: E) -> StorageError {
    StorageError(error.to_string())
}

fn owned(row: Result<Guards<'_>, redb::StorageError>) -> Result<Row, StorageError> {
    row.map(|(key, value)| (key.value().to_vec(), value.value().to_vec()))
        .map_err(storage)
}

/// The rows of a checkpoint. Beginning a transaction and opening its tables takes longer than
/// reading a row, so all snapshots share this value until the next checkpoint.
pub(super) struct SavedRows {
    pub applied: Applied,
    transaction: ReadTransaction,
    tables: [OnceLock<ReadTable>; TABLES],
    /// Keeps the database open. It must be the last field, so that it is dropped after the
    /// transaction.
    _file: Arc<Retired>,
}

/// Holds a replaced database until its last snapshot is dropped, because redb cannot read from a
/// database that was dropped.
pub(crate) type Retired = Mutex<Option<Database>>;

impl SavedRows {
    /// Returns the current rows of `database`.
    pub fn read(database: &Database, file: Arc<Retired>) -> io::Result<Self> {
        let transaction = database.begin_read().map_err(io::Error::other)?;
        Ok(Self {
            applied: position::read(&transaction)?,
            transaction,
            tables: std::array::from_fn(|_| OnceLock::new()),
            _file: file,
        })
    }

    pub fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        let Some(table) = self.table(table)? else {
            return Ok(None);
        };
        let found = table.get(key).map_err(storage)?;
        Ok(found.map(|value| value.value().to_vec()))
    }

    pub fn range<'a>(
        &'a self,
        table: Table,
        keys: Keys<'a>,
    ) -> Result<impl Iterator<Item = Result<Guards<'a>, redb::StorageError>>, StorageError> {
        let rows = self
            .table(table)?
            .map(|table| ReadableTable::range::<&[u8]>(table, keys));
        Ok(rows.transpose().map_err(storage)?.into_iter().flatten())
    }

    pub fn count(&self, table: Table) -> Result<u64, StorageError> {
        self.table(table)?
            .map_or(Ok(0), |table| table.len().map_err(storage))
    }

    /// Returns `None` if the file lacks this table. That happens if an older version has created
    /// the file, and no row was added to the table since.
    fn table(&self, table: Table) -> Result<Option<&ReadTable>, StorageError> {
        let cell = &self.tables[slot(table)];
        if let Some(open) = cell.get() {
            return Ok(Some(open));
        }
        let opened = self.transaction.open_table(Definition::new(table.name()));
        match opened {
            Ok(open) => Ok(Some(cell.get_or_init(|| open))),
            Err(redb::TableError::TableDoesNotExist(_)) => Ok(None),
            Err(error) => Err(storage(error)),
        }
    }
}

/// Returns the range of keys. An empty `to` means the end of the table. `None` if the range is
/// empty.
pub(super) fn within<'k>(from: &'k [u8], to: &'k [u8]) -> Option<Keys<'k>> {
    match to {
        [] => Some((Bound::Included(from), Bound::Unbounded)),
        _ if from < to => Some((Bound::Included(from), Bound::Excluded(to))),
        _ => None,
    }
}

/// The tables in a write transaction. Each is opened at its first use, and written when this is
/// dropped.
pub(crate) struct Writer<'t> {
    transaction: &'t WriteTransaction,
    tables: [RefCell<Option<WriteTable<'t>>>; TABLES],
}

impl<'t> Writer<'t> {
    pub(crate) fn new(transaction: &'t WriteTransaction) -> Self {
        Self {
            transaction,
            tables: std::array::from_fn(|_| RefCell::new(None)),
        }
    }

    /// Adds sorted rows at the end of a table. This is three times as fast as a put for each.
    pub(crate) fn append<'a>(
        &mut self,
        table: Table,
        rows: impl Iterator<Item = (&'a [u8], &'a [u8])>,
    ) -> Result<(), StorageError> {
        let mut open = self.table(table)?;
        let mut cursor = open
            .upper_bound_mut(Bound::<&[u8]>::Unbounded)
            .map_err(storage)?;
        for (key, value) in rows {
            cursor.insert_before(key, value).map_err(storage)?;
        }
        cursor.close().map_err(storage)
    }

    fn table(&self, table: Table) -> Result<RefMut<'_, WriteTable<'t>>, StorageError> {
        let mut cell = self.tables[slot(table)].borrow_mut();
        if cell.is_none() {
            *cell = Some(
                self.transaction
                    .open_table(Definition::new(table.name()))
                    .map_err(storage)?,
            );
        }
        RefMut::filter_map(cell, Option::as_mut)
            .map_err(|_| storage("a table that was opened is gone"))
    }
}

impl Tables for Writer<'_> {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        let open = self.table(table)?;
        let found = open.get(key).map_err(storage)?;
        Ok(found.map(|value| value.value().to_vec()))
    }

    fn scan(
        &self,
        table: Table,
        from: &[u8],
        to: &[u8],
        limit: usize,
    ) -> Result<Vec<Row>, StorageError> {
        let Some(within) = within(from, to) else {
            return Ok(Vec::new());
        };
        let open = self.table(table)?;
        open.range::<&[u8]>(within)
            .map_err(storage)?
            .take(limit)
            .map(owned)
            .collect()
    }

    fn count(&self, table: Table) -> Result<u64, StorageError> {
        self.table(table)?.len().map_err(storage)
    }
}

impl TablesMut for Writer<'_> {
    fn put(
        &mut self,
        table: Table,
        key: &[u8],
        value: &[u8],
    ) -> Result<Option<Vec<u8>>, StorageError> {
        let mut open = self.table(table)?;
        let before = open.insert(key, value).map_err(storage)?;
        Ok(before.map(|value| value.value().to_vec()))
    }

    fn delete(&mut self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        let mut open = self.table(table)?;
        let before = open.remove(key).map_err(storage)?;
        Ok(before.map(|value| value.value().to_vec()))
    }
}
