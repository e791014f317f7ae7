//! Writes a snapshot stream to a new file of tables, which then replaces the old file.
//!
//! ```text
//! tables.new: created, filled block by block      after a crash, the next start removes it
//!             verified, committed durably, synced, read back
//! rename to tables.redb, directory synced         after a crash, the old or the new file exists
//! the store uses the new file                     existing snapshots still use the old one
//! ```

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use meta::{Table, TablesMut};
use platform::disk::Disk;
use redb::{Database, Durability};

use super::copy::{Batch, NextBatch};
use super::format::{SnapshotError, Summary};
use super::read::{Block, Reader};
use crate::failure::Failure;
use crate::record::{Applied, damaged};
use crate::tables::spare::Spare;
use crate::tables::{self, NEW_FILE, Ready, Writer, Written};

/// Memory for pages while a file is filled. Rows arrive in order, so few pages are read again.
const FILL_CACHE_BYTES: usize = 8 << 20;

/// Fills `tables.new` from a stream. If the installer is dropped before the end, the next installer
/// removes the file. Blocks.
pub(crate) struct Installer {
    path: PathBuf,
    disk: Arc<dyn Disk>,
    failure: Failure,
    database: Database,
    written: Written,
    reader: Reader,
}

impl Installer {
    /// Creates an empty `tables.new` in `dir` and removes an existing one.
    pub(crate) fn begin(dir: &Path, disk: Arc<dyn Disk>, failure: Failure) -> io::Result<Self> {
        Self::begin_at(dir.join(NEW_FILE), FILL_CACHE_BYTES, disk, failure)
    }

    /// Like [`Self::begin`], for another file. Its name must begin with `tables.new`, so that the
    /// next start removes it after a crash.
    pub(crate) fn begin_at(
        path: PathBuf,
        cache_bytes: usize,
        disk: Arc<dyn Disk>,
        failure: Failure,
    ) -> io::Result<Self> {
        let (database, written) = Written::create(&path, cache_bytes, disk.as_ref(), &failure)?;
        Ok(Self {
            path,
            disk,
            failure,
            database,
            written,
            reader: Reader::new(),
        })
    }

    /// Writes the next bytes of the stream.
    pub(crate) fn push(&mut self, bytes: &[u8]) -> Result<(), SnapshotError> {
        self.push_observed(bytes, |_| {})
    }

    /// Like [`Self::push`], and also shows each block of rows to `observe`.
    pub(crate) fn push_observed(
        &mut self,
        bytes: &[u8],
        mut observe: impl FnMut(&Block<'_>),
    ) -> Result<(), SnapshotError> {
        let database = &self.database;
        self.reader.push(bytes, &mut |block| {
            observe(&block);
            fill(database, &[block])
        })
    }

    /// Writes the whole stream of `source`, which another thread reads meanwhile. `progress` is
    /// called with the number of rows so far.
    pub(crate) fn copy(
        &mut self,
        source: super::write::Writer,
        progress: impl Fn(u64),
    ) -> Result<(), SnapshotError> {
        let mut batch = Batch::read(source, std::mem::take(&mut self.reader))?;
        while !batch.is_last {
            let rows = batch.writer.written_rows();
            let next = NextBatch::begin(batch.writer, batch.reader, &*self.disk);
            fill_frames(&self.database, &batch.frames)?;
            progress(rows);
            batch = next.finish()?;
        }
        fill_frames(&self.database, &batch.frames)?;
        progress(batch.writer.written_rows());
        self.reader = batch.reader;
        Ok(())
    }

    /// Verifies that the stream is complete and makes the file durable.
    pub(crate) fn finish(self) -> Result<(Ready, Summary), SnapshotError> {
        self.finish_with(|summary, _| Ok(summary.header.applied.clone()))
    }

    /// Verifies that the stream is complete, and returns the tables without closing the file or
    /// dropping its cached pages. Use this for temporary tables that only this process reads. Their
    /// pages are still verified, because the page checksums stay in memory while the file is open.
    pub(crate) fn into_spare(self) -> io::Result<Spare> {
        let applied = self.reader.finish()?.header.applied;
        let transaction = self.database.begin_write().map_err(io::Error::other)?;
        tables::commit(transaction, &applied)?;
        tables::check_level(&self.database)?;
        Spare::of(self.database)
    }

    /// Like [`finish`](Self::finish), but changes the rows first. The change returns their new log
    /// position.
    pub(crate) fn finish_with(
        self,
        change: impl FnOnce(&Summary, &mut dyn TablesMut) -> io::Result<Applied>,
    ) -> Result<(Ready, Summary), SnapshotError> {
        let summary = self.reader.finish()?;
        let mut transaction = self.database.begin_write().map_err(io::Error::other)?;
        transaction
            .set_durability(Durability::None)
            .map_err(io::Error::other)?;
        let applied = change(&summary, &mut Writer::new(&transaction))?;
        transaction.commit().map_err(io::Error::other)?;
        tables::seal(self.database, &applied)?;
        let path = self.path;
        self.written.read_back(&path, self.disk.as_ref())?;
        let (found, _) = tables::open(&path, FILL_CACHE_BYTES, self.disk.as_ref(), &self.failure)?;
        let reached = tables::read_applied(&found)?;
        tables::check_level(&found)?;
        drop(found);
        if reached != applied {
            return Err(damaged(
                "the file that was just written reads differently: check the disk".into(),
            )
            .into());
        }

        // Sync again, because opening and closing the database may have written to the file.
        tables::make_durable(&path, self.disk.as_ref())?;
        Ok((Ready { path, applied }, summary))
    }
}

fn fill_frames(database: &Database, frames: &[(Table, Vec<u8>)]) -> io::Result<()> {
    let mut blocks = Vec::new();
    for (table, rows) in frames {
        blocks.push(Block {
            table: *table,
            rows,
        });
    }
    fill(database, &blocks)
}

/// Writes the rows of a few blocks in a transaction of their own, so that little memory is needed.
/// The rows become durable only when the whole stream is finished.
fn fill(database: &Database, blocks: &[Block<'_>]) -> io::Result<()> {
    let mut transaction = database.begin_write().map_err(io::Error::other)?;
    transaction
        .set_durability(Durability::None)
        .map_err(io::Error::other)?;
    for block in blocks {
        Writer::new(&transaction)
            .append(block.table, block.rows())
            .map_err(io::Error::other)?;
    }
    transaction.commit().map_err(io::Error::other)
}
