//! A compact copy of the tables, which is filled step by step while the tables are in use.
//!
//! Each step appends the next rows of the last checkpoint to the copy. Each checkpoint writes its
//! changes to the copy too, if their keys come before the next row to copy. Later keys need no such
//! write, because a step finds their new values in the file:
//!
//! ```text
//! file          a=1  b=2  c=3  d=4        copy  a=1  b=2       next row: c
//! checkpoint    a=5  d=6                  copy  a=5  b=2
//! step                                    copy  a=5  b=2  c=3  d=6
//! ```
//!
//! **Invariant:** between two steps or checkpoints, the copy and the file have the same rows before
//! the next row to copy. So a complete copy can replace the file under the write buffer. It never
//! has to catch up, and entries are applied all the time.
//!
//! **Cost:** a checkpoint writes up to twice as much while there is a copy. No snapshot stays open,
//! and the log is not needed.

use std::io;
use std::ops::Bound;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use meta::passes::RowCursor;
use meta::{Row, Table};
use platform::disk::Disk;
use redb::{Database, Durability};

use super::file::{empty, open, open_synced, read_applied, read_rows, seal};
use super::layers::{Layers, Snapshot};
use super::rows::{Retired, Writer};
use super::spare::{CACHE_BYTES, TRANSACTION_ROWS};
use super::{Store, closed, commit, write_changes};
use crate::failure::Failure;
use crate::progress::Progress;
use crate::record::Applied;

/// Bytes of rows in one step, which takes about 10 ms. A checkpoint waits for a step.
pub(crate) const STEP_BYTES: u64 = 1 << 20;

/// Bytes that a page needs to store the lengths of a key and a value.
const LENGTHS_BYTES: usize = 8;

/// Consecutive rows of one table.
pub(crate) struct Step {
    table: Table,
    rows: Vec<Row>,
    /// The length of the rows, including the lengths of their keys and values.
    pub bytes: u64,
    /// The start of the next step. `None` after the last table.
    pub next: Option<RowCursor>,
}

impl Step {
    /// Reads about [`STEP_BYTES`] of rows, starting at `from`. Blocks.
    pub(crate) fn read(tables: &Snapshot, from: &RowCursor) -> io::Result<Self> {
        let table = Table::ALL[usize::from(from.table)];
        let mut rows = Vec::new();
        let mut bytes = 0;
        let mut next = None;
        let cursor = |table: u8, key: &[u8]| RowCursor {
            table,
            key: key.to_vec(),
            ..RowCursor::default()
        };
        tables.visit(table, Bound::Included(&from.key[..]), &mut |key, value| {
            if bytes >= STEP_BYTES {
                next = Some(cursor(from.table, key));
                return false;
            }
            bytes += (LENGTHS_BYTES + key.len() + value.len()) as u64;
            rows.push((key.to_vec(), value.to_vec()));
            true
        })?;
        if next.is_none() && usize::from(from.table) + 1 < Table::ALL.len() {
            next = Some(cursor(from.table + 1, &[]));
        }
        Ok(Self {
            table,
            rows,
            bytes,
            next,
        })
    }
}

/// The copy of a compaction.
pub(super) struct CompactCopy {
    database: Database,
    path: PathBuf,
    /// The first row that has not been copied. `None` once the copy is complete.
    next: Option<RowCursor>,
    /// Why a write has failed. The copy then lacks changes, and must not be used.
    problem: Option<String>,
}

impl CompactCopy {
    /// Writes the changes of the checkpoint of `rows`. A failure only spoils the copy.
    pub(super) fn follow(&mut self, rows: &Layers, progress: &Progress) {
        if self.problem.is_none() {
            let written = self.write_checkpoint(rows, progress);
            self.problem = written.err().map(|error| error.to_string());
        }
    }

    fn write_checkpoint(&self, rows: &Layers, progress: &Progress) -> io::Result<()> {
        let is_copied = |table: Table, key: &[u8]| {
            let next = self.next.as_ref();
            next.is_none_or(|next| (table as u8, key) < (next.table, &next.key[..]))
        };
        let changes = rows.frozen.changes();
        let mut changes = changes
            .filter(|(table, (key, _))| is_copied(*table, key))
            .peekable();
        loop {
            let some = changes.by_ref().take(TRANSACTION_ROWS);
            write_changes(&self.database, some, &rows.applied, progress)?;
            if changes.peek().is_none() {
                return Ok(());
            }
        }
    }

    /// Appends the next rows of `saved`, the last checkpoint. The last step makes the copy durable.
    fn extend(&mut self, saved: &Snapshot) -> io::Result<()> {
        let Some(from) = &self.next else {
            return Ok(());
        };
        let step = Step::read(saved, from)?;
        let mut transaction = self.database.begin_write().map_err(io::Error::other)?;
        if !step.rows.is_empty() {
            let rows = step.rows.iter().map(|(key, value)| (&key[..], &value[..]));
            Writer::new(&transaction)
                .append(step.table, rows)
                .map_err(io::Error::other)?;
        }
        if step.next.is_some() {
            transaction
                .set_durability(Durability::None)
                .map_err(io::Error::other)?;
            transaction.commit().map_err(io::Error::other)?;
        } else {
            commit(transaction, saved.reflects())?;
        }
        self.next = step.next;
        Ok(())
    }
}

/// Returns the copy, unless it cannot be used.
fn usable(copy: Option<&mut CompactCopy>) -> io::Result<&mut CompactCopy> {
    let copy = copy.ok_or_else(|| io::Error::other("a snapshot has replaced the tables"))?;
    match copy.problem.clone() {
        Some(problem) => Err(io::Error::other(problem)),
        None => Ok(copy),
    }
}

/// The steps of a compaction. All of them block, and none of them delays applies.
impl Store {
    /// Begins an empty copy at `path`. A failed write on `disk` must not stop the group.
    pub(crate) fn begin_copy(&self, path: &Path, disk: &Arc<dyn Disk>) -> io::Result<()> {
        let mut file = self.file.lock();
        let file = file.as_mut().ok_or_else(closed)?;
        let failure = Failure::new(path, disk.clone());
        let created = empty(path, CACHE_BYTES, &**disk, &failure)?;
        seal(created, &Applied::default())?;
        // Open the copy as the tables are opened, so that its checksums are saved too. The switch
        // then need not read all of it.
        let (database, _) = open(path, CACHE_BYTES, &**disk, &failure)?;
        file.copy = Some(CompactCopy {
            database,
            path: path.to_owned(),
            next: Some(RowCursor::default()),
            problem: None,
        });
        Ok(())
    }

    /// Copies the next rows. Returns whether the copy is complete.
    pub(crate) fn extend_copy(&self) -> io::Result<bool> {
        let mut file = self.file.lock();
        let file = file.as_mut().ok_or_else(closed)?;
        let saved = Snapshot::of(file.rows()?);
        let copy = usable(file.copy.as_mut())?;
        copy.extend(&saved)?;
        Ok(copy.next.is_none())
    }

    /// Returns the rows of the last checkpoint, first in the file and then in the copy.
    pub(crate) fn file_and_copy(&self) -> io::Result<[Snapshot; 2]> {
        let mut file = self.file.lock();
        let file = file.as_mut().ok_or_else(closed)?;
        let copied = read_rows(&usable(file.copy.as_mut())?.database)?;
        Ok([Snapshot::of(file.rows()?), copied])
    }

    /// Closes the copy, if there is one. The caller removes its files.
    pub(crate) fn abandon_copy(&self) {
        if let Some(file) = self.file.lock().as_mut() {
            file.copy = None;
        }
    }

    /// Replaces the file by the complete copy. After a crash, either of them exists, and both have
    /// the same checkpoint. `dir` and `disk` must be the same as in [`Store::open`].
    ///
    /// Returns the old file, which is closed by whoever drops the last reference to it.
    pub(crate) fn switch_to_copy(
        &self,
        dir: &Path,
        cache_bytes: usize,
        disk: &dyn Disk,
    ) -> io::Result<Arc<Retired>> {
        let mut file = self.file.lock();
        self.failure.check()?;
        // Fail after a shutdown, because the directory may belong to another process by then.
        let file = file.as_mut().ok_or_else(closed)?;
        let copy = usable(file.copy.as_mut())?;
        if copy.next.is_some() || read_applied(&copy.database)? != self.checkpointed() {
            return Err(io::Error::other("the copy lacks rows of the tables"));
        }
        let path = copy.path.clone();
        if let Some(copy) = file.copy.take() {
            copy.database.close().map_err(io::Error::other)?;
        }

        // Keep the copy in the page cache. Every sync of it has succeeded, so the cache holds
        // nothing that the disk lacks.
        let reopen = |path: &Path| open_synced(path, cache_bytes, disk, &self.failure);
        let switched = self.rename_over(file, &path, dir, disk, reopen);
        let switched = switched.and_then(|retired| {
            let saved = Arc::new(file.rows()?);
            let _writing = self.writing.lock();
            let rows = Layers {
                saved,
                ..self.layers()?
            };
            assert!(rows.frozen.bytes() == 0, "no checkpoint may be running");
            self.publish(rows, self.unsaved());
            self.state.lock().peak_rows = 0;
            Ok(retired)
        });
        self.failure.noting("replacing the tables", switched)
    }
}
