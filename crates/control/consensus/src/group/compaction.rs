//! Gives the free pages of the tables back to the file system, after large deletes.
//!
//! Redb reuses free pages, but can only shrink its file while no transaction is open. So each
//! member copies its rows into a new file (see [`crate::tables::copy`]), reads that file back from
//! the disk and compares it, and then switches to it. Entries are applied during all these steps.
//!
//! A long file alone is no reason for this. A file doubles when it grows, checkpoints need room for
//! a second version of each changed page, and a backup keeps pages from being reused. A growing
//! store fills that room by itself, and a compacted file would soon be as long again.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use api::pass::Share;
use meta::passes::{RowCursor, row_count};
use platform::disk::{self, Disk};
use tokio::time::Instant;

use crate::settings::Settings;
use crate::snapshot::range_hash;
use crate::tables::copy::{STEP_BYTES, Step};
use crate::tables::preload::preload;
use crate::tables::{FILE, NEW_FILE, Store, make_durable, spare};

/// Ratio of file size to row bytes above which the file is compacted after deletes. A ratio of
/// three is normal: a growing file is up to twice as long as its used pages, and these pages are
/// two thirds full.
const FACTOR: u64 = 4;
/// The ratio that applies if no large deletes are known.
const FACTOR_WITHOUT_DELETES: u64 = 2 * FACTOR;
/// Typical size of a row in a store of small objects. It serves as the average until the real
/// average has been measured.
const USUAL_ROW_BYTES: u64 = 80;
/// The share of the time in which a compaction works. Checkpoints cost more until it ends, so it
/// should not be much slower.
const SHARE: Share = Share::percent(30);
/// Maximum pause after a step. A longer step has mostly waited for a checkpoint.
const MAX_REST: Duration = Duration::from_millis(100);
/// Interval between checks of whether a snapshot still uses the old file.
const CLOSE_EVERY: Duration = Duration::from_millis(100);
/// Pause after a failure, such as a disk without space for the copy.
const RETRY: Duration = Duration::from_secs(600);

/// The state of the task.
#[derive(Clone)]
pub(crate) struct Compaction {
    pub(crate) store: Arc<Store>,
    /// The disk without the wrapper that stops the group after a failed write. A failure to write
    /// the copy must not stop the group.
    pub(crate) disk: Arc<dyn Disk>,
    pub(crate) tracked: Arc<dyn Disk>,
    pub(crate) settings: Settings,
}

/// The sizes that decide about a compaction.
#[derive(Clone, Copy)]
struct Sizes {
    file_bytes: u64,
    /// Free space on the disk.
    free_bytes: u64,
    rows: u64,
    /// The largest number of rows since the file was opened or copied.
    peak_rows: u64,
}

impl Sizes {
    /// Returns the ratio of file size to row bytes above which a compaction is worthwhile, or
    /// `None` if it is not at any ratio. `earlier_rows` is the number of rows at the last check.
    /// `was_long_at_start` says whether the length of the file at the start is already too much for
    /// these rows, which is the only trace of deletes before a restart.
    fn factor(self, earlier_rows: Option<u64>, was_long_at_start: bool) -> Option<u64> {
        if self.free_bytes < self.file_bytes {
            // The file could not double again, so any gain is needed now.
            Some(FACTOR)
        } else if earlier_rows.is_some_and(|earlier| self.rows < earlier - earlier / 10) {
            // Wait for the end of the deletes, instead of copying rows that are about to go.
            None
        } else if was_long_at_start || self.rows <= self.peak_rows / 3 * 2 {
            Some(FACTOR)
        } else {
            let is_steady =
                earlier_rows.is_some_and(|earlier| self.rows <= earlier + earlier / 100);
            is_steady.then_some(FACTOR_WITHOUT_DELETES)
        }
    }
}

/// What the last checks have found.
struct Known {
    rows: Option<u64>,
    /// The average length of a row.
    row_bytes: u64,
    /// The length of the file at the start, or 0 after a compaction.
    start_bytes: u64,
    /// The number of rows at the start, or before the last compaction. Deletes count from there,
    /// because those during a compaction leave free pages in the copy too.
    first_rows: u64,
}

impl Compaction {
    /// Replaces the file whenever that is due, until it is dropped.
    pub(crate) async fn run(self) {
        // If the sizes cannot be read, the first check reports that.
        let start = self.job(Self::sizes).await.ok();
        let mut known = Known {
            rows: None,
            row_bytes: USUAL_ROW_BYTES,
            start_bytes: start.map_or(0, |sizes| sizes.file_bytes),
            first_rows: start.map_or(0, |sizes| sizes.rows),
        };
        loop {
            tokio::time::sleep(self.settings.compact_every).await;
            if let Err(error) = self.once(&mut known).await {
                tracing::warn!(%error,
                    "failed to compact the metadata file, so it keeps its size for now, will \
                     retry");
                let removed = self.job(|this| {
                    this.store.abandon_copy();
                    spare::remove(&*this.disk, &this.path());
                    Ok(())
                });
                // The job fails only during a shutdown, and the next start removes the copy.
                let _ = removed.await;
                tokio::time::sleep(RETRY).await;
            }
        }
    }

    fn path(&self) -> PathBuf {
        self.settings.dir.join(format!("{NEW_FILE}.compact"))
    }

    /// Compacts the file if that is due.
    async fn once(&self, known: &mut Known) -> io::Result<()> {
        let mut sizes = self.job(Self::sizes).await?;
        sizes.peak_rows = sizes.peak_rows.max(known.first_rows);
        let (estimate, slack) = (
            sizes.rows * known.row_bytes,
            self.settings.compact_above_bytes,
        );
        let was_long_at_start = known.start_bytes > estimate * FACTOR + slack;
        let Some(factor) = sizes.factor(known.rows.replace(sizes.rows), was_long_at_start) else {
            return Ok(());
        };
        let before = sizes.file_bytes;
        let is_due = |bytes: u64| before > bytes * factor + slack;
        if !is_due(estimate) {
            return Ok(());
        }

        // The estimate may be far too low, so measure the rows before compacting.
        let bytes = self.measure().await?;
        known.row_bytes = bytes.div_ceil(sizes.rows.max(1));
        if !is_due(bytes) {
            return Ok(());
        }
        if sizes.free_bytes < 2 * bytes + self.settings.reserve_bytes {
            return Err(io::Error::other(
                "the disk has too little free space for a compacted copy",
            ));
        }

        // The copy takes its rows from the last checkpoint. Without a new one, it would get the
        // rows whose deletes are still in the write buffer, and could be as long as the file.
        self.job(|this| this.store.checkpoint()).await?;
        self.job(|this| this.store.begin_copy(&this.path(), &this.disk))
            .await?;
        while !self.paced(|this| this.store.extend_copy()).await? {}
        self.verify().await?;
        self.switch(before).await?;
        known.start_bytes = 0;
        known.first_rows = sizes.rows;
        Ok(())
    }

    fn sizes(&self) -> io::Result<Sizes> {
        Ok(Sizes {
            file_bytes: self.disk.len(&self.settings.dir.join(FILE))?,
            free_bytes: self.disk.space(&self.settings.dir)?.free,
            rows: row_count(&self.store.snapshot()?).map_err(io::Error::other)?,
            peak_rows: self.store.peak_rows(),
        })
    }

    /// Returns the length of all rows. Each step has its own snapshot.
    async fn measure(&self) -> io::Result<u64> {
        let mut bytes = 0;
        let mut next = Some(RowCursor::default());
        while let Some(from) = next {
            let read = self.paced(move |this| Step::read(&this.store.snapshot()?, &from));
            let step = read.await?;
            bytes += step.bytes;
            next = step.next;
        }
        Ok(bytes)
    }

    /// Reads the complete copy back from the disk, and compares its rows with those of the file.
    /// That also leaves the copy in the page cache, where requests find it after the switch.
    async fn verify(&self) -> io::Result<()> {
        self.job(|this| make_durable(&this.path(), &*this.disk))
            .await?;
        // A failed preload can be ignored, because the comparison reads every page that is in use.
        let _ = preload(&self.disk, self.path(), self.settings.preload_bytes).await;

        let mut next = Some(RowCursor::default());
        while let Some(from) = next {
            let compared = self.paced(move |this| {
                let [file, copy] = this.store.file_and_copy()?;
                let expected = range_hash(&file, &from, STEP_BYTES)?;
                if range_hash(&copy, &from, STEP_BYTES)? != expected {
                    return Err(io::Error::other("the copy differs from the tables"));
                }
                Ok(expected.1)
            });
            next = compared.await?;
        }
        Ok(())
    }

    /// Switches to the copy, and closes the old file, which has `before` bytes.
    async fn switch(&self, before: u64) -> io::Result<()> {
        let switched = self.job(|this| {
            let dir = &this.settings.dir;
            let cache_bytes = this.settings.table_cache_bytes;
            this.store.switch_to_copy(dir, cache_bytes, &*this.tracked)
        });
        let old = switched.await?;
        let after = self.job(Self::sizes).await?.file_bytes;
        tracing::info!(before, after, "compacted the file of the tables");

        // Freeing gigabytes of a file takes seconds. Keep the last reference here, so that no
        // request or apply has to do that when it drops its snapshot.
        while Arc::strong_count(&old) > 1 {
            tokio::time::sleep(CLOSE_EVERY).await;
        }
        let closed = self.job(move |_| {
            drop(old);
            Ok(())
        });
        closed.await
    }

    /// Runs one step as a disk job, and then pauses.
    async fn paced<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let begun = Instant::now();
        let result = self.job(work).await?;
        tokio::time::sleep(SHARE.rest_after(begun.elapsed()).min(MAX_REST)).await;
        Ok(result)
    }

    async fn job<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Self) -> io::Result<T> + Send + 'static,
    ) -> io::Result<T> {
        let this = self.clone();
        disk::run(&*self.disk, move || work(&this)).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compaction_needs_deletes_or_a_steady_store_or_a_full_disk() {
        #[rustfmt::skip]
        let cases = [
            // case                           earlier     rows  peak  free  long   factor
            ("the store is filling",          Some(900),  1000, 1000, 100,  false, None),
            ("the first check",               None,       1000, 1000, 100,  false, None),
            ("nothing was deleted",           Some(1000), 1005, 1005, 100,  false, Some(8)),
            ("deletes are running",           Some(500),  400,  1000, 100,  false, None),
            ("the deletes have ended",        Some(260),  250,  1000, 100,  false, Some(4)),
            ("puts follow the deletes",       Some(250),  400,  1000, 100,  false, Some(4)),
            ("deletes before a restart",      None,       250,  250,  100,  true,  Some(4)),
            ("puts follow that restart",      Some(250),  300,  300,  100,  true,  Some(4)),
            ("deletes follow that restart",   Some(250),  200,  250,  100,  true,  None),
            ("the file cannot double again",  Some(500),  400,  1000, 9,    false, Some(4)),
        ];
        for (case, earlier, rows, peak_rows, free_bytes, was_long, factor) in cases {
            let sizes = Sizes {
                file_bytes: 10,
                free_bytes,
                rows,
                peak_rows,
            };
            assert_eq!(sizes.factor(earlier, was_long), factor, "{case}");
        }
    }
}
