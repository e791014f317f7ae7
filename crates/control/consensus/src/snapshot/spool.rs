//! Spools a stream to a file, so that a slow reader does not keep a snapshot open.
//!
//! While a snapshot is open, the database cannot reuse freed pages, so each checkpoint makes the
//! file of the tables longer. A task therefore reads the rows ahead. Parts that the reader is not
//! ready for go to a *spool file* next to the tables. A short stream or a fast reader needs no such
//! file.
//!
//! **Speed:** reading at full speed takes a core from the clients. So a long stream does that only
//! while it has read fewer bytes than the checkpoints have written since it began. The tables then
//! grow by about the length of the stream at most. Otherwise it reads ahead a tenth of the time.
//!
//! **Space:** the *reserve* is the free space below which the coordinator refuses new rows. A spool
//! file takes at most half of the free space that exceeds twice the reserve. At that limit, the
//! task keeps its snapshot open and waits for the reader, because backups must work on a full disk.
//! The tables may grow meanwhile, so the stream fails if the free space halves and is below twice
//! the reserve.
//!
//! **Limits:** the callers run at most five streams at once: two downloads, a backup to the data
//! disks, a scheduled backup and a transfer to another member. After a crash, the next start
//! removes the spool files.

use std::collections::VecDeque;
use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use api::pass::{PassKind, Share};
use bytes::Bytes;
use domain::Crc32c;
use futures_util::future::BoxFuture;
use platform::disk::{self, Disk, DiskFile};
use tokio::sync::mpsc;
use tokio::time::Instant;

use super::{Header, Writer};
use crate::passes::{Passes, RunningPass};
use crate::progress::Progress;
use crate::settings::Settings;
use crate::tables::{NEW_FILE, Snapshot};

/// Approximate number of bytes in a part.
const PART_BYTES: usize = 1 << 20;

/// Number of parts that wait in memory.
const PARTS_AHEAD: usize = 2;

/// The spool file is synced after this many bytes. Otherwise gigabytes of unwritten pages could
/// pile up, and delay a sync of the log on the same disk.
const SYNC_BYTES: u64 = 16 << 20;

/// Interval between two checks of the free space while the reader stalls.
const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Bytes that a stream reads at full speed in any case, so that a small store never pauses.
const BYTES_WITHOUT_REST: u64 = 64 << 20;

/// The share of the time in which a long stream reads ahead while the tables change slowly.
const SHARE: Share = Share::percent(10);

/// Length of most writes to the tables.
const PAGE_BYTES: u64 = 4096;

/// A snapshot stream that may be read slowly.
#[derive(Debug)]
pub struct SpooledStream {
    header: Header,
    parts: mpsc::Receiver<io::Result<Part>>,
    pass: Arc<RunningPass>,
    has_ended: bool,
}

impl SpooledStream {
    /// Returns the header.
    pub fn header(&self) -> &Header {
        &self.header
    }

    /// Returns the next part of the stream; `None` after the last.
    pub fn next_block(&mut self) -> BoxFuture<'_, io::Result<Option<Bytes>>> {
        Box::pin(async move {
            if self.has_ended {
                return Ok(None);
            }
            let part = self.parts.recv().await;
            let part = part.ok_or_else(|| io::Error::other("the snapshot was interrupted"))??;
            self.pass.advance(part.rows);
            self.has_ended = part.bytes.is_empty();
            Ok((!self.has_ended).then_some(part.bytes))
        })
    }
}

/// Starts the spooled streams of a member, and has the settings that they share.
pub(crate) struct Spools {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    /// Free space that the spool files must leave on the disk, in bytes.
    min_free_bytes: u64,
    started: AtomicU64,
    /// Counts the writes to the file of the tables.
    table_writes: Progress,
    pub(crate) passes: Passes,
}

impl Spools {
    pub(crate) fn new(
        settings: &Settings,
        disk: Arc<dyn Disk>,
        table_writes: Progress,
    ) -> Arc<Self> {
        Arc::new(Self {
            disk,
            dir: settings.dir.clone(),
            min_free_bytes: settings.reserve_bytes.saturating_mul(2),
            started: AtomicU64::new(0),
            table_writes,
            passes: Passes::default(),
        })
    }

    /// Returns a stream of `rows` whose header has the time `now_ms`. Its progress is listed in
    /// `passes` under `kind` and `subject`.
    pub(crate) fn start(
        self: &Arc<Self>,
        rows: Snapshot,
        now_ms: u64,
        kind: PassKind,
        subject: &str,
    ) -> io::Result<SpooledStream> {
        let total = meta::passes::row_count(&rows).map_err(io::Error::other)?;
        let writer = Writer::new(rows, now_ms)?;
        let header = writer.header().clone();
        let number = self.started.fetch_add(1, Ordering::Relaxed);
        let spool = Spool {
            home: self.clone(),
            path: self.dir.join(format!("{NEW_FILE}.spool-{number}")),
            writer: Some(writer),
            file: None,
            stored: VecDeque::new(),
            end: 0,
            first_free: None,
            first_table_writes: self.table_writes.steps(),
        };
        let (sender, parts) = mpsc::channel(PARTS_AHEAD);
        tokio::spawn(async move {
            if let Err(error) = spool.run(&sender).await {
                // Sending fails only if the reader is gone, and then nobody needs the error.
                let _ = sender.send(Err(error)).await;
            }
        });
        Ok(SpooledStream {
            header,
            parts,
            pass: self.passes.begin(kind, subject, total),
            has_ended: false,
        })
    }
}

/// Some consecutive bytes of a stream. An empty part ends the stream.
#[derive(Debug, Default)]
struct Part {
    bytes: Bytes,
    rows: u64,
}

/// A part in the file.
struct StoredPart {
    offset: u64,
    length: usize,
    crc: Crc32c,
    rows: u64,
}

/// The bytes that the reader has not received yet: first the parts in the spool file, then those
/// that `writer` still has to produce.
struct Spool {
    home: Arc<Spools>,
    path: PathBuf,
    /// The source of further parts. `None` after it has returned its last block.
    writer: Option<Writer>,
    file: Option<Box<dyn DiskFile>>,
    stored: VecDeque<StoredPart>,
    /// Length of the file.
    end: u64,
    /// Free bytes when the reader first fell behind.
    first_free: Option<u64>,
    /// The number of writes to the tables when the stream began.
    first_table_writes: u64,
}

impl Spool {
    async fn run(mut self, sender: &mpsc::Sender<io::Result<Part>>) -> io::Result<()> {
        while !sender.is_closed() {
            if let Ok(permit) = sender.try_reserve() {
                let (spool, part) = self.job(Self::next_part).await?;
                self = spool;
                let is_last = part.bytes.is_empty();
                permit.send(Ok(part));
                if is_last {
                    break;
                }
            } else {
                let begun = Instant::now();
                let (spool, has_stored) = self.job(Self::store_part).await?;
                self = spool;
                let pause = if has_stored {
                    self.rest_after(begun.elapsed())
                } else {
                    LOOK_EVERY
                };
                if !pause.is_zero() {
                    // Wait for the reader, or for a timeout. The next iteration checks both the
                    // channel and the free space again.
                    let _ = tokio::time::timeout(pause, sender.reserve()).await;
                }
            }
        }
        // Drop the spool in a disk job, because removing a long file blocks.
        let disk = self.home.disk.clone();
        disk.spawn(Box::new(move || drop(self)));
        Ok(())
    }

    /// Returns the pause after a part was stored.
    fn rest_after(&self, worked: Duration) -> Duration {
        let read_bytes = self.writer.as_ref().map_or(0, Writer::written_bytes);
        let writes = self.home.table_writes.steps() - self.first_table_writes;
        rest(worked, read_bytes, writes * PAGE_BYTES)
    }

    async fn job<T: Send + 'static>(
        mut self,
        step: fn(&mut Self) -> io::Result<T>,
    ) -> io::Result<(Self, T)> {
        let disk = self.home.disk.clone();
        disk::run(&*disk, move || {
            let result = step(&mut self)?;
            Ok((self, result))
        })
        .await
    }

    fn next_part(&mut self) -> io::Result<Part> {
        let (Some(stored), Some(file)) = (self.stored.pop_front(), &self.file) else {
            return self.read_rows();
        };
        let mut bytes = vec![0; stored.length];
        file.read_at(&mut bytes, stored.offset)?;
        if Crc32c::of(&bytes) != stored.crc {
            return Err(io::Error::other(
                "the spool file is corrupt: check the disk",
            ));
        }
        Ok(Part {
            bytes: bytes.into(),
            rows: stored.rows,
        })
    }

    fn read_rows(&mut self) -> io::Result<Part> {
        let Some(writer) = &mut self.writer else {
            return Ok(Part::default());
        };
        let before = writer.written_rows();
        let mut bytes = Vec::new();
        while bytes.len() < PART_BYTES
            && let Some(block) = writer.next_block()?
        {
            bytes.extend_from_slice(&block);
        }
        let rows = writer.written_rows() - before;
        if bytes.len() < PART_BYTES {
            self.writer = None;
        }
        Ok(Part {
            bytes: bytes.into(),
            rows,
        })
    }

    /// Moves a part from the writer to the file. Returns `false` if there is no further part, or
    /// too little free space.
    fn store_part(&mut self) -> io::Result<bool> {
        let home = self.home.clone();
        let free = home.disk.space(&home.dir)?.free;
        if free
            < home
                .min_free_bytes
                .min(*self.first_free.get_or_insert(free) / 2)
        {
            let why = "the metadata disk filled up while a snapshot was read";
            return Err(io::Error::new(io::ErrorKind::StorageFull, why));
        }
        let available = free.saturating_sub(home.min_free_bytes);
        if self.writer.is_none() || available < self.end + SYNC_BYTES {
            return Ok(false);
        }

        let part = self.read_rows()?;
        let file = match self.file.take() {
            Some(file) => file,
            None => {
                let file = home.disk.create(&self.path)?;
                home.disk.make_private(&self.path);
                file
            }
        };
        let file = self.file.insert(file);
        let offset = self.end;
        file.write_at(&part.bytes, offset)?;
        self.end += part.bytes.len() as u64;
        if offset / SYNC_BYTES < self.end / SYNC_BYTES {
            file.sync_data()?;
        }
        self.stored.push_back(StoredPart {
            offset,
            length: part.bytes.len(),
            crc: Crc32c::of(&part.bytes),
            rows: part.rows,
        });
        Ok(true)
    }
}

impl Drop for Spool {
    fn drop(&mut self) {
        if self.file.is_some() {
            // If the removal fails, the next start removes the file.
            let _ = self.home.disk.remove(&self.path);
        }
    }
}

/// Returns the pause of a stream that has read `read_bytes`, while checkpoints have written
/// `changed_bytes`.
fn rest(worked: Duration, read_bytes: u64, changed_bytes: u64) -> Duration {
    if read_bytes <= changed_bytes.max(BYTES_WITHOUT_REST) {
        Duration::ZERO
    } else {
        SHARE.rest_after(worked).min(LOOK_EVERY)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_stream_hurries_only_while_the_tables_outgrow_it() {
        #[rustfmt::skip]
        let cases = [
            // case               worked_ms  read_mib  changed_mib  rest_ms
            ("a short stream",    10,        60,       0,           0),
            ("few changes",       10,        200,      100,         90),
            ("many changes",      10,        200,      300,         0),
            ("a step that hung",  9000,      200,      0,           1000),
        ];
        for (case, worked_ms, read_mib, changed_mib, rest_ms) in cases {
            let worked = Duration::from_millis(worked_ms);
            let found = rest(worked, read_mib << 20, changed_mib << 20);
            assert_eq!(found, Duration::from_millis(rest_ms), "{case}");
        }
    }
}
