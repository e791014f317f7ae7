//! The rows as readers and the state machine see them: two write buffers in memory over the file. A
//! *checkpoint* writes a buffer to the file.
//!
//! ```text
//! active    changes since the last checkpoint began      b=deleted   d=4
//! frozen    changes that this checkpoint is writing      b=2   c=3
//! saved     the file, as of the checkpoint before        a=1   c=0
//! result                                                 a=1   c=3   d=4
//! ```

use std::io;
use std::ops::Bound;
use std::sync::{Arc, OnceLock};

use domain::record::ClusterRow;
use domain::stripe::ClassUnit;
use meta::{Row, StorageError, Table, Tables, TablesMut};

use super::buffer::{Buffer, Change, merge};
use super::journal::Journal;
use super::rows::{Keys, SavedRows, storage, within};
use crate::record::Applied;

/// The tables at one moment. Later writes do not change it, and a clone costs nothing.
///
/// A snapshot keeps its write buffers in memory, and keeps the file from reusing freed pages, so
/// the file grows. Keep a snapshot only for one request or one backup.
#[derive(Clone)]
pub struct Snapshot(pub(super) Arc<Layers>);

/// The layers of a snapshot. Writes to a clone make the next snapshot.
#[derive(Clone)]
pub(super) struct Layers {
    pub active: Arc<Buffer>,
    pub frozen: Arc<Buffer>,
    pub saved: Arc<SavedRows>,
    /// The log position of all layers together.
    pub applied: Applied,
    /// The row that describes the cluster. Every request needs it, so it is decoded once.
    pub cluster: OnceLock<Option<Arc<ClusterRow>>>,
    pub journal: Journal,
}

impl Snapshot {
    /// Returns the rows of a file, without further changes.
    pub(super) fn of(saved: SavedRows) -> Self {
        Self(Arc::new(Layers {
            active: Buffer::empty(),
            frozen: Buffer::empty(),
            applied: saved.applied.clone(),
            journal: Journal::new(saved.applied.index()),
            saved: Arc::new(saved),
            cluster: OnceLock::new(),
        }))
    }

    /// Returns the log index of the tables. They contain all entries up to it, and no later ones.
    pub fn index(&self) -> u64 {
        self.0.applied.index()
    }

    /// Returns at least the chunks and stripes whose records were written by the entry `index` or
    /// later, in any order and with repetitions. Returns `None` if that is no longer known.
    pub fn units_written_since(&self, index: u64) -> Option<Vec<ClassUnit>> {
        self.0.journal.since(index)
    }

    /// Returns the row of the cluster.
    pub fn cluster(&self) -> Result<Option<&ClusterRow>, StorageError> {
        if let Some(known) = self.0.cluster.get() {
            return Ok(known.as_deref());
        }
        let row = meta::query::cluster(self)?.map(Arc::new);
        Ok(self.0.cluster.get_or_init(|| row).as_deref())
    }

    /// Returns the log position and the membership of the tables.
    pub(crate) fn reflects(&self) -> &Applied {
        &self.0.applied
    }

    /// Calls `visit` with the rows of `table` in key order, starting at `from`, until it returns
    /// `false`. Copies nothing.
    pub(crate) fn visit(
        &self,
        table: Table,
        from: Bound<&[u8]>,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> io::Result<()> {
        let visited = self.0.visit(table, (from, Bound::Unbounded), visit);
        visited.map_err(io::Error::other)
    }
}

impl Layers {
    pub(super) fn visit(
        &self,
        table: Table,
        keys: Keys<'_>,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<(), StorageError> {
        platform::workers::assert_holds_no_lock();
        platform::workers::progress();
        let frozen = self.frozen.range(table, keys);
        let mut changes = merge(self.active.range(table, keys), frozen).peekable();
        let mut goes_on = |(key, value): Change<'_>| value.is_none_or(|value| visit(key, value));

        for row in self.saved.range(table, keys)? {
            let (key, value) = row.map_err(storage)?;
            let mut is_hidden = false;
            while let Some(change) = changes.next_if(|(changed, _)| *changed <= key.value()) {
                is_hidden = change.0 == key.value();
                if !goes_on(change) {
                    return Ok(());
                }
            }
            if !is_hidden && !goes_on((key.value(), Some(value.value()))) {
                return Ok(());
            }
        }
        changes.all(goes_on);
        Ok(())
    }

    /// Adds a row whose key the tables are known to lack, without looking for it in the file.
    pub(super) fn put_new(
        &mut self,
        table: Table,
        key: &[u8],
        value: &[u8],
    ) -> Result<(), StorageError> {
        if table == Table::Cluster {
            self.cluster.take();
        }
        // Only a replay adds rows in this way. It needs no journal, which must then claim nothing.
        self.journal = Journal::new(u64::MAX);
        let active = Arc::make_mut(&mut self.active);
        active.set(table, (key, Some(value)), || Ok(None)).map(drop)
    }

    fn set(&mut self, table: Table, change: Change<'_>) -> Result<Option<Vec<u8>>, StorageError> {
        if table == Table::Cluster {
            self.cluster.take();
        }
        if change.1.is_some() {
            self.journal.note(self.applied.index(), table, change.0);
        }
        let older = || read(&[&self.frozen], &self.saved, table, change.0);
        Arc::make_mut(&mut self.active).set(table, change, older)
    }
}

/// Returns the value in the first layer that knows the key.
fn read(
    buffers: &[&Buffer],
    saved: &SavedRows,
    table: Table,
    key: &[u8],
) -> Result<Option<Vec<u8>>, StorageError> {
    match buffers.iter().find_map(|buffer| buffer.get(table, key)) {
        Some((_, changed)) => Ok(changed.map(Vec::from)),
        None => saved.get(table, key),
    }
}

impl Tables for Layers {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        // Any lookup may read from the disk, so the caller must hold no lock. Assert that before
        // the buffers are searched. Most tests never read from the disk, so they would not reach a
        // later assertion.
        platform::workers::assert_holds_no_lock();
        read(&[&self.active, &self.frozen], &self.saved, table, key)
    }

    fn scan(
        &self,
        table: Table,
        from: &[u8],
        to: &[u8],
        limit: usize,
    ) -> Result<Vec<Row>, StorageError> {
        let mut rows = Vec::new();
        if let Some(keys) = within(from, to).filter(|_| limit > 0) {
            self.visit(table, keys, &mut |key, value| {
                rows.push((key.to_vec(), value.to_vec()));
                rows.len() < limit
            })?;
        }
        Ok(rows)
    }

    fn count(&self, table: Table) -> Result<u64, StorageError> {
        let growth = self.active.growth(table) + self.frozen.growth(table);
        Ok(self.saved.count(table)?.saturating_add_signed(growth))
    }
}

impl TablesMut for Layers {
    fn put(
        &mut self,
        table: Table,
        key: &[u8],
        value: &[u8],
    ) -> Result<Option<Vec<u8>>, StorageError> {
        self.set(table, (key, Some(value)))
    }

    fn delete(&mut self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        self.set(table, (key, None))
    }
}

impl Tables for Snapshot {
    fn get(&self, table: Table, key: &[u8]) -> Result<Option<Vec<u8>>, StorageError> {
        self.0.get(table, key)
    }

    fn scan(
        &self,
        table: Table,
        from: &[u8],
        to: &[u8],
        limit: usize,
    ) -> Result<Vec<Row>, StorageError> {
        self.0.scan(table, from, to, limit)
    }

    fn count(&self, table: Table) -> Result<u64, StorageError> {
        self.0.count(table)
    }
}

impl std::fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Snapshot at {}", self.index())
    }
}
