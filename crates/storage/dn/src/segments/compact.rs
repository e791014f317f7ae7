//! Frees the space of deleted chunks in segments, the append-only files that small chunks share.
//!
//! A segment has one *record* for each put or delete of a chunk, and a record is *live* while a
//! restart would still need it. Compaction appends the live records of a segment again, as part of
//! the next batches of writes. Then it removes the segment. A crash in between leaves both copies,
//! which does no harm, because the later copy wins.

use std::collections::HashMap;
use std::io;

use bytes::Bytes;
use domain::{ChunkId, Crc32c};
use platform::DiskFile;

use super::format::{Batch, Change, Record};
use super::index::Index;
use super::injected_bug::InjectedBug;
use super::pace::batch_bytes;
use super::queue::MAX_CHANGES;
use super::{Segments, index_path, path, read_batches, remove};
use crate::error::DiskError;

impl Segments {
    /// Compacts one segment after another, until the share of dead bytes is small enough. A paced
    /// compaction returns after one segment, so that other maintenance gets its turn.
    pub(super) fn compact_all(&self) -> Result<(), DiskError> {
        loop {
            let available = self.space_while_full().map_err(DiskError::Io)?;
            let index = self.index().map_err(DiskError::Io)?;
            let next =
                available.map_or_else(|| index.to_compact(), |available| index.emptiest(available));
            drop(index);
            let Some(segment) = next else {
                return Ok(());
            };
            match self.compact(segment) {
                // The segment's file has disappeared. That must not stop other compactions.
                Err(DiskError::Io(error)) if error.kind() == io::ErrorKind::NotFound => {
                    self.index().map_err(DiskError::Io)?.keep(segment);
                }
                compacted => compacted?,
            }
            self.refill_ballast().map_err(DiskError::Io)?;
            if self.now_if_paced().is_some() {
                return Ok(());
            }
        }
    }

    /// Rewrites the live records of a segment, and removes the segment.
    fn compact(&self, segment: u32) -> Result<(), DiskError> {
        let scanned = read_batches(&*self.disk, &self.dir, segment).map_err(DiskError::Io)?;
        let batches = scanned.batches;
        let victim = Victim::new(segment, &batches);
        let path = path(&self.dir, segment);
        let file = self.disk.open(&path).map_err(DiskError::Io)?;
        let (mut moves, mut bytes) = (Vec::new(), 0);
        let mut begun = self.now_if_paced();
        let mut fastest = None;
        let mut limit = batch_bytes(self.now_if_used().is_some(), fastest);
        for (batch, record) in victim.records() {
            if !victim.needs(&*self.index().map_err(DiskError::Io)?, batch, record) {
                continue;
            }
            let data = record.data.map(|data| {
                let at = batch.data_at + u64::from(data.at);
                read_intact(&*file, at, data.length, data.crc).map(|bytes| (bytes, data.crc))
            });
            // Skip an unreadable chunk instead of failing, so that other segments are still
            // compacted. The chunk's segment is then kept.
            let Ok(data) = data.transpose() else {
                continue;
            };
            bytes += record.data.map_or(0, |data| data.length as usize);
            moves.push((batch, record, (record.id, data)));
            if moves.len() == MAX_CHANGES || bytes > limit {
                let before = self.now_if_used();
                self.write_again(&victim, std::mem::take(&mut moves))?;
                let after = self.now_if_used();
                let took = before.zip(after).map(|(from, to)| to.saturating_sub(from));
                fastest = fastest.into_iter().chain(took).min();
                limit = batch_bytes(after.is_some(), fastest);
                bytes = 0;
                self.rest(begun)?;
                begun = self.now_if_paced();
            }
        }
        self.write_again(&victim, moves)?;
        drop(file);

        if !scanned.is_complete || self.index().map_err(DiskError::Io)?.has_chunks(segment) {
            self.index().map_err(DiskError::Io)?.keep(segment);
            tracing::warn!(
                segment,
                "segment has damaged tables or unreadable chunks, will compact it after a restart"
            );
            return Ok(());
        }
        // `has_chunks` relies on a counter, and ignores delete records. So look up each record.
        if platform::invariant!(
            !self.has_live_record(&victim)?,
            "segment {segment} must have no live record when it is removed"
        )
        .is_err()
        {
            self.index().map_err(DiskError::Io)?.keep(segment);
            return Ok(());
        }
        // Remove the index file first. If it outlived its segment, it would be mistaken for the
        // index of a later segment with the same number.
        remove(&*self.disk, &index_path(&self.dir, segment)).map_err(DiskError::Io)?;
        let names = self.disk.open_dir(&self.dir).map_err(DiskError::Io)?;
        remove(&*self.disk, &path).map_err(DiskError::Io)?;
        // Closing the last handle frees the file's blocks, which takes a while. So drop the handle
        // outside the lock.
        let closed = self.files.lock().remove(&segment);
        drop(closed);
        // Sync the removal. If the segment reappeared after a crash, it could resurrect chunks
        // whose delete records have been dropped.
        if !InjectedBug::RemovalIsNotSynced.is_on() {
            names.sync().map_err(DiskError::Sync)?;
        }
        self.index()
            .map_err(DiskError::Io)?
            .forget(segment, &batches);
        Ok(())
    }

    /// Returns whether a restart would still need a record of `victim`. The index is locked for one
    /// record at a time, so that reads and writes do not wait.
    fn has_live_record(&self, victim: &Victim<'_>) -> Result<bool, DiskError> {
        for (batch, record) in victim.records() {
            if victim.needs(&*self.index().map_err(DiskError::Io)?, batch, record) {
                return Ok(true);
            }
        }
        Ok(false)
    }

    /// Appends those of `moves` that are still live. They are checked again under the writer's
    /// lock, because a put or delete may have superseded them since they were read.
    fn write_again(&self, victim: &Victim<'_>, moves: Vec<Move<'_>>) -> Result<(), DiskError> {
        let mut writer = self.writer.lock();
        let changes: Vec<Change> = {
            let index = self.index().map_err(DiskError::Io)?;
            let moves = moves.into_iter();
            moves
                .filter(|(batch, record, _)| victim.needs(&index, batch, record))
                .map(|(_, _, change)| change)
                .collect()
        };
        if changes.is_empty() {
            return Ok(());
        }
        self.write_batch(&mut writer, &changes)
    }
}

/// Reads and verifies a chunk. A read can return wrong bytes although the segment is intact, and
/// those bytes must not replace the good copy.
fn read_intact(file: &dyn DiskFile, at: u64, length: u32, crc: Crc32c) -> io::Result<Bytes> {
    let mut bytes = vec![0; length as usize];
    file.read_at(&mut bytes, at)?;
    if Crc32c::of(&bytes) != crc {
        file.read_uncached_at(&mut bytes, at)?;
        if Crc32c::of(&bytes) != crc {
            return Err(io::ErrorKind::InvalidData.into());
        }
    }
    Ok(bytes.into())
}

/// A record, and the change that writes it again.
type Move<'a> = (&'a Batch, &'a Record, Change);

/// The segment that is compacted.
struct Victim<'a> {
    segment: u32,
    batches: &'a [Batch],
    /// For each chunk, the number of its data records in this segment. Delete records are not
    /// counted.
    copies: HashMap<ChunkId, u32>,
}

impl<'a> Victim<'a> {
    fn new(segment: u32, batches: &'a [Batch]) -> Self {
        let mut victim = Self {
            segment,
            batches,
            copies: HashMap::new(),
        };
        for (_, record) in victim.records().filter(|(_, record)| record.data.is_some()) {
            *victim.copies.entry(record.id).or_default() += 1;
        }
        victim
    }

    fn records(&self) -> impl Iterator<Item = (&'a Batch, &'a Record)> + use<'a> {
        let batches = self.batches.iter();
        batches.flat_map(|batch| {
            batch
                .table
                .records
                .iter()
                .map(move |record| (batch, record))
        })
    }

    fn needs(&self, index: &Index, batch: &Batch, record: &Record) -> bool {
        if InjectedBug::DeletesAreForgotten.is_on() && record.data.is_none() {
            return false;
        }
        let copies = self.copies.get(&record.id).copied().unwrap_or(0);
        index.needs(self.segment, batch, record, copies)
    }
}
