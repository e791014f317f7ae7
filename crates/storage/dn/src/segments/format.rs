//! The bytes of a segment file, and how they are read after a crash.
//!
//! ```text
//! block 0       batch 16: a table without records
//! block 1       batch 17: table (id, length, CRC-32C of each chunk), the chunks, zeros
//! block 4       batch 18: …
//! ```
//!
//! A segment is an append-only file with many small chunks. They are written in *batches*, each
//! with one sync, and each batch begins with a *table* of its contents. A block has 4 KiB, because
//! disks and file systems write such blocks whole. Each batch starts at a new block, so an
//! interrupted write cannot damage an earlier batch.
//!
//! All tables of a segment contain the same random number, its salt. So a chunk that contains the
//! bytes of a batch is not mistaken for one. The first batch is empty, so a reader finds the salt
//! before the bytes of any chunk, even if a crash has torn the batch of that chunk.
//!
//! **A batch is written after the previous one was synced.** Therefore only the last batch of a
//! segment can be incomplete after a crash. An invalid block that is followed by valid batches must
//! have been damaged later, and only the chunks of its own batch are lost.

use std::cell::Cell;
use std::io::{self, Write};

use bytes::Bytes;
use domain::codec::CodecError;
use domain::{ChunkId, Crc32c};
use platform::{DiskFile, pages};
use serde::{Deserialize, Serialize};

use super::injected_bug::InjectedBug;
use crate::framed;

/// Size of a block in bytes.
pub(super) const BLOCK: u64 = 4096;

/// Maximum number of blocks that are read at once in the search for further batches.
const MAX_BLOCKS: u64 = 256;

/// The longest table of a batch in bytes.
const MAX_TABLE_BYTES: usize = 1 << 20;

/// An entry in the table of a batch: the put or the delete of one chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Record {
    /// Id of the chunk.
    pub id: ChunkId,
    /// The stored bytes. `None` if the chunk was deleted here.
    pub data: Option<Data>,
}

/// The location and the checksum of a chunk's bytes in a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Data {
    /// Position, counted from the end of the table.
    pub at: u32,
    /// Length in bytes.
    pub length: u32,
    /// Checksum of the bytes.
    pub crc: Crc32c,
}

/// The table at the beginning of a batch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Table {
    /// The salt of the segment.
    salt: u64,
    /// A sequence number over all batches of the node. If two records have the same id, the later
    /// record wins.
    pub number: u64,
    /// The records, in the order in which they are applied.
    pub records: Vec<Record>,
}

/// A batch in a segment.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Batch {
    /// The table.
    pub table: Table,
    /// Position of the batch.
    pub at: u64,
    /// Position of the end of the table.
    pub data_at: u64,
}

impl Batch {
    /// Returns the position of the next batch.
    pub fn end(&self) -> u64 {
        let data = self.table.records.iter().filter_map(|record| record.data);
        let bytes = data.map(|data| u64::from(data.at) + u64::from(data.length));
        (self.data_at + bytes.max().unwrap_or(0)).next_multiple_of(BLOCK)
    }
}

/// A change of a chunk: its new bytes with their checksum, or `None` if it is deleted.
pub(super) type Change = (ChunkId, Option<(Bytes, Crc32c)>);

/// Returns a batch for the position `at`, with its bytes. These are aligned for a direct write.
pub(super) fn encode(
    (salt, number): (u64, u64),
    changes: &[Change],
    at: u64,
) -> io::Result<(Batch, Bytes)> {
    let mut data_bytes = 0;
    let record = |(id, data): &Change| {
        let data = data.as_ref().map(|(bytes, crc)| {
            let (at, length) = (data_bytes, bytes.len() as u32);
            data_bytes += length;
            Data {
                at,
                length,
                crc: *crc,
            }
        });
        Record { id: *id, data }
    };
    let table = Table {
        salt,
        number,
        records: changes.iter().map(record).collect(),
    };

    let head = framed::encode(&table);
    let data_at = at + head.len() as u64;
    let batch = Batch { table, at, data_at };
    let bytes = pages::aligned((batch.end() - at) as usize, |mut rest| {
        rest.write_all(&head)?;
        for (data, _) in changes.iter().filter_map(|(_, data)| data.as_ref()) {
            rest.write_all(data)?;
        }
        rest.fill(0);
        Ok(())
    })?;
    Ok((batch, bytes))
}

/// Maximum number of unreadable blocks in a segment. With more, the disk has failed as a whole, and
/// each further attempt can take many seconds.
const MAX_BAD_BLOCKS: u32 = 64;

/// The batches of a segment.
pub(super) struct Scanned {
    pub batches: Vec<Batch>,
    /// `false` if a block could not be read, so that the segment may have further batches.
    pub is_complete: bool,
}

/// Reads a file, and returns zeros for blocks that cannot be read.
struct Tolerant<'a> {
    file: &'a dyn DiskFile,
    bad_blocks: Cell<u32>,
}

impl Tolerant<'_> {
    fn read_at(&self, out: &mut [u8], offset: u64) -> io::Result<()> {
        if self.file.read_at(out, offset).is_ok() {
            return Ok(());
        }
        let offsets = (offset..).step_by(BLOCK as usize);
        for (block, at) in out.chunks_mut(BLOCK as usize).zip(offsets) {
            match self.file.read_at(block, at) {
                Ok(()) => {}
                // The file has become shorter, because another process has closed the segment
                // meanwhile. That is not a bad block.
                Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => return Err(error),
                Err(error) if self.bad_blocks.get() >= MAX_BAD_BLOCKS => return Err(error),
                Err(_) => {
                    self.bad_blocks.update(|count| count + 1);
                    block.fill(0);
                }
            }
        }
        Ok(())
    }
}

/// Reads all batches of a segment. Chunks whose bytes were not written completely are left out, and
/// so are batches whose table cannot be read.
pub(super) fn scan(file: &dyn DiskFile) -> io::Result<Scanned> {
    let bad_blocks = Cell::new(0);
    let tolerant = Tolerant { file, bad_blocks };
    let (length, file) = (file.len()?, &tolerant);
    let (mut batches, mut at, mut salt) = (Vec::<Batch>::new(), 0, None);
    // Scan a partial last block too, because a truncated segment can still have intact chunks in
    // it.
    while at < length {
        let is_searching = at != batches.last().map_or(0, Batch::end);
        let batch = match read_table(file, at, length)? {
            Ok(batch) => Some(batch),
            Err(CodecError::Damaged(_)) => None,
            // During the search after an invalid block, this may be chunk data that only looks like
            // a table of another format.
            Err(_) if is_searching => None,
            Err(other_format) => return Err(io::Error::other(other_format)),
        };
        match batch.filter(|batch| salt.is_none_or(|salt| salt == batch.table.salt)) {
            Some(batch) => {
                if !InjectedBug::SaltIsIgnored.is_on() {
                    salt = Some(batch.table.salt);
                }
                at = batch.end();
                batches.push(batch);
            }
            None => at = skip_zeros(file, at + BLOCK, length)?,
        }
    }

    if let Some(last) = batches.last_mut() {
        keep_complete(file, last, length)?;
    }
    Ok(Scanned {
        batches,
        is_complete: file.bad_blocks.get() == 0,
    })
}

/// Returns whether the device has the table of this batch intact.
pub(super) fn has_table(file: &dyn DiskFile, batch: &Batch) -> io::Result<bool> {
    // Read whole blocks, as a start would. A start loses the table if any byte of its blocks is
    // unreadable.
    let mut bytes = vec![0; (batch.data_at - batch.at).next_multiple_of(BLOCK) as usize];
    file.read_uncached_at(&mut bytes, batch.at)?;
    Ok(framed::decode::<Table>(&bytes).is_ok_and(|table| table == batch.table))
}

/// Returns the position of the first block from `at` on that is not all zeros. A segment that is
/// not full ends with many zero blocks, so the reads grow in size.
fn skip_zeros(file: &Tolerant<'_>, mut at: u64, length: u64) -> io::Result<u64> {
    let (mut blocks, zeros) = (1, [0; BLOCK as usize]);
    while at < length {
        let mut bytes = vec![0; (blocks * BLOCK).min(length - at) as usize];
        file.read_at(&mut bytes, at)?;
        let mut read = bytes.chunks(BLOCK as usize);
        if let Some(found) = read.position(|block| *block != zeros[..block.len()]) {
            return Ok(at + found as u64 * BLOCK);
        }
        at += bytes.len() as u64;
        blocks = (blocks * 2).min(MAX_BLOCKS);
    }
    Ok(at)
}

/// Reads the table at `at`. The inner error says why there is none.
fn read_table(file: &Tolerant<'_>, at: u64, length: u64) -> io::Result<Result<Batch, CodecError>> {
    let mut bytes = vec![0; BLOCK.min(length - at) as usize];
    file.read_at(&mut bytes, at)?;
    let end = framed::length(&bytes).unwrap_or(0);
    if end > MAX_TABLE_BYTES || at + end as u64 > length {
        return Ok(Err(CodecError::Damaged("it is too long".into())));
    }
    if end > bytes.len() {
        bytes.resize(end, 0);
        file.read_at(&mut bytes, at)?;
    }

    let data_at = at + end as u64;
    Ok(framed::decode(&bytes).map(|table| Batch { table, at, data_at }))
}

/// Removes those chunks from the last batch whose bytes are missing or do not match their checksum,
/// as after an interrupted write.
fn keep_complete(file: &Tolerant<'_>, batch: &mut Batch, length: u64) -> io::Result<()> {
    let mut complete = Vec::with_capacity(batch.table.records.len());
    for record in &batch.table.records {
        let is_complete = match record.data {
            None => true,
            Some(data) => {
                let at = batch.data_at + u64::from(data.at);
                let mut bytes = vec![0; data.length as usize];
                at + u64::from(data.length) <= length && {
                    file.read_at(&mut bytes, at)?;
                    data.crc == Crc32c::of(&bytes) || InjectedBug::TornChunkCounts.is_on()
                }
            }
        };
        complete.extend(is_complete.then_some(*record));
    }
    batch.table.records = complete;
    Ok(())
}
