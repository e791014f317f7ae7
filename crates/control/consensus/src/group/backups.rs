//! Reads the tables and the log for backups.

use std::io;
use std::ops::RangeInclusive;

use api::pass::PassKind;
use domain::backup::LoggedEntry;
use futures_util::future::BoxFuture;
use platform::disk;

use crate::error::ReadError;
use crate::group::Group;
use crate::log::holds::LogHold;
use crate::record::{Kind, LogEntry};
use crate::{MAX_ENTRY_BYTES, snapshot};

impl Group {
    /// Returns all tables as a snapshot stream. It contains all proposals that were acknowledged
    /// before this call.
    ///
    /// Its header contains the time `now_ms`.
    pub fn backup(&self, now_ms: u64) -> BoxFuture<'_, Result<snapshot::SpooledStream, ReadError>> {
        Box::pin(async move {
            self.read().await?;
            self.spooled_backup(now_ms)
                .map_err(|error| ReadError::Failed(error.to_string()))
        })
    }

    /// Returns a backup of this member's tables. It needs no leader, so it may lack the newest
    /// changes. The rows are spooled to a file, so that a slow reader does not keep a snapshot of
    /// the tables open.
    pub fn spooled_backup(&self, now_ms: u64) -> io::Result<snapshot::SpooledStream> {
        let rows = self.inner.store.snapshot()?;
        self.inner.spools.start(rows, now_ms, PassKind::Backup, "")
    }

    /// Like [`Self::spooled_backup`], but reads directly from the tables. Until the writer is
    /// dropped, the tables cannot reuse freed pages, so their file may grow.
    pub fn local_backup(&self, now_ms: u64) -> io::Result<snapshot::Writer> {
        snapshot::Writer::new(self.inner.store.snapshot()?, now_ms)
    }

    /// Returns the index of the oldest entry that the log still has.
    pub fn first_entry(&self) -> u64 {
        self.inner.log.first_index()
    }

    /// Returns a guard that keeps all entries of the log from being purged.
    pub fn hold_log(&self) -> LogHold {
        self.inner.log.holds.hold()
    }

    /// Returns the applied entries from index `from` on, with at most [`MAX_ENTRY_BYTES`] in all.
    /// Fails if entry `from` has been purged.
    pub fn applied_entries(&self, from: u64) -> BoxFuture<'_, io::Result<Vec<LoggedEntry>>> {
        self.entries(from..=self.inner.store.applied().index())
    }

    /// Returns the term and the index of the last entry in the log.
    pub fn end_of_log(&self) -> (u64, u64) {
        let bounds = self.inner.log.bounds();
        bounds
            .last
            .or(bounds.purged)
            .map_or((0, 0), |log_id| (log_id.term, log_id.index))
    }

    /// Does the same as [`Self::applied_entries`] for entries that need not be committed.
    pub fn entries(
        &self,
        indexes: RangeInclusive<u64>,
    ) -> BoxFuture<'_, io::Result<Vec<LoggedEntry>>> {
        let log = self.inner.log.clone();
        let (from, to) = indexes.into_inner();
        let read = move || {
            let entries = log.read(from, to + 1, MAX_ENTRY_BYTES)?;
            if from <= to && entries.first().is_none_or(|first| first.at.index != from) {
                return Err(io::Error::other(format!("the log has no entry {from}")));
            }
            let mut bytes = 0;
            let fits = |entry: &LogEntry| {
                // Count 24 bytes for the entry's term, index and length, which is their maximum.
                bytes += entry.body.len() + 24;
                entry.at.index == from || bytes <= MAX_ENTRY_BYTES
            };
            let to_logged_entry = |entry: LogEntry| LoggedEntry {
                term: entry.at.term,
                index: entry.at.index,
                commands: match entry.kind {
                    Kind::Commands => entry.body.into(),
                    Kind::Blank | Kind::Members => Vec::new(),
                },
            };
            Ok(entries
                .into_iter()
                .take_while(fits)
                .map(to_logged_entry)
                .collect())
        };
        Box::pin(disk::run(&*self.inner.disk, read))
    }
}
