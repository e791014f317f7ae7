//! Checksums of blocks, so that parts of a chunk can be verified without reading the whole chunk.
//!
//! Gateways read long chunks in parts. The metadata only contains the CRC-32C of the whole chunk.
//! So the node remembers the CRC-32C of each block of 256 KiB when it receives a chunk. From these,
//! it computes the checksums of the bytes before and after a part. Those two checksums, combined
//! with the checksum of the part, must equal the checksum in the metadata (see
//! `api::chunk_store::ChunkPart`). Example: 4 parts of a 4 MiB chunk cost 4 MiB of reads, not 16.
//!
//! The block checksums are also stored in an extended attribute of the file, its *note*. A note is
//! used only if its checksums combine to the checksum in the metadata. If the block checksums are
//! neither in memory nor in a note, the first read of a part must read the whole chunk to compute
//! them.

use std::collections::{HashMap, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use api::chunk_store::ChunkPart;
use bytes::Bytes;
use domain::{ChunkId, Crc32c};
use platform::sync::Mutex;

/// Length of a block. Gateways read parts that are aligned to block boundaries.
pub const BLOCK_BYTES: usize = 256 << 10;

/// Number of chunks whose block checksums are kept in memory. A chunk of 4 MiB needs about 200
/// bytes, so this covers 64 GiB of data with 3 MiB of memory.
const CHUNKS: usize = 1 << 14;

/// The checksums of the chunks that were verified last.
#[derive(Debug, Default)]
pub struct Blocks(Mutex<Recent>);

#[derive(Debug, Default)]
struct Recent {
    chunks: HashMap<ChunkId, Verified>,
    /// The ids of all `chunks`, oldest first.
    order: VecDeque<ChunkId>,
}

/// A chunk that was verified as a whole.
#[derive(Clone, Debug)]
pub struct Verified {
    crc: Crc32c,
    /// The length of the chunk in bytes.
    length: u32,
    blocks: Arc<[Crc32c]>,
    /// The blocks that were read before. A repeated read makes a block worth caching.
    pub read: BlockSet,
    /// The blocks that were read into the page cache.
    pub cached: BlockSet,
}

/// A set of blocks of one chunk, with a bit for each. Clones share the same set.
#[derive(Clone, Debug, Default)]
pub struct BlockSet(Arc<AtomicU64>);

impl BlockSet {
    /// Adds the blocks that overlap this byte range.
    pub fn insert(&self, bytes: &Range<u32>) {
        self.0.fetch_or(Self::bits(bytes), Ordering::Relaxed);
    }

    /// Removes the blocks that overlap this byte range.
    pub fn remove(&self, bytes: &Range<u32>) {
        self.0.fetch_and(!Self::bits(bytes), Ordering::Relaxed);
    }

    /// Returns whether the set has all blocks that overlap this byte range.
    pub fn contains(&self, bytes: &Range<u32>) -> bool {
        Self::bits(bytes) & !self.0.load(Ordering::Relaxed) == 0
    }

    fn bits(bytes: &Range<u32>) -> u64 {
        let blocks = bytes.start / BLOCK_BYTES as u32..bytes.end.div_ceil(BLOCK_BYTES as u32);
        blocks.fold(0, |bits, block| bits | 1_u64.unbounded_shl(block))
    }
}

/// A part of a verified chunk.
#[derive(Debug)]
pub struct VerifiedPart {
    /// The part, with the checksums of the other bytes.
    pub part: ChunkPart,
    /// CRC-32C that the part must have.
    pub crc: Crc32c,
    /// Length of the whole chunk in bytes.
    pub chunk_bytes: u32,
}

impl Blocks {
    /// Returns whether `bytes` match `crc`. If there are several blocks, remembers their checksums.
    pub fn verify(&self, id: ChunkId, crc: Crc32c, bytes: &[u8]) -> bool {
        if bytes.len() <= BLOCK_BYTES {
            return Crc32c::of(bytes) == crc;
        }
        let known = Verified::new(bytes);
        let is_right = known.crc == crc;
        if is_right {
            self.remember(id, known);
        }
        is_right
    }

    /// Stores the checksums of a chunk.
    pub fn remember(&self, id: ChunkId, known: Verified) {
        let mut recent = self.0.lock();
        if recent.chunks.insert(id, known).is_none() {
            recent.order.push_back(id);
        }
        if recent.order.len() > CHUNKS
            && let Some(oldest) = recent.order.pop_front()
        {
            recent.chunks.remove(&oldest);
        }
    }

    /// Returns the checksums of a chunk.
    pub fn get(&self, id: ChunkId, crc: Crc32c) -> Option<Verified> {
        let recent = self.0.lock();
        recent
            .chunks
            .get(&id)
            .filter(|known| known.crc == crc)
            .cloned()
    }
}

impl Verified {
    /// Computes the checksums of a whole chunk.
    pub fn new(bytes: &[u8]) -> Self {
        let blocks = bytes.chunks(BLOCK_BYTES).map(Crc32c::of).collect();
        let mut known = Self {
            crc: Crc32c(0),
            length: bytes.len() as u32,
            blocks,
            read: BlockSet::default(),
            cached: BlockSet::default(),
        };
        known.crc = known.join(0..known.length);
        known
    }

    /// Encodes the checksums for the extended attribute of the chunk's file.
    pub fn to_note(&self) -> Vec<u8> {
        self.blocks
            .iter()
            .flat_map(|crc| crc.0.to_le_bytes())
            .collect()
    }

    /// Decodes the checksums from the extended attribute of a file. Returns `None` unless they
    /// belong to a chunk with `crc`.
    pub fn from_note(note: &[u8], file_bytes: u64, crc: Crc32c) -> Option<Self> {
        let length = u32::try_from(file_bytes).ok()?;
        let blocks = note
            .as_chunks()
            .0
            .iter()
            .map(|bytes| Crc32c(u32::from_le_bytes(*bytes)));
        let known = Self {
            crc,
            length,
            blocks: blocks.collect(),
            read: BlockSet::default(),
            cached: BlockSet::default(),
        };
        let is_complete = known.blocks.len() == (length as usize).div_ceil(BLOCK_BYTES);
        (is_complete && known.join(0..length) == crc).then_some(known)
    }

    /// Returns the checksum of a range that begins and ends at the boundaries of blocks.
    fn join(&self, range: Range<u32>) -> Crc32c {
        let starts = range.step_by(BLOCK_BYTES);
        starts.fold(Crc32c(0), |crc, start| {
            let block = self.blocks[start as usize / BLOCK_BYTES];
            crc.join(block, (self.length - start).min(BLOCK_BYTES as u32))
        })
    }

    /// Returns the range of all blocks that overlap `part`; `None` if the chunk is shorter.
    pub fn covering(&self, part: &Range<u32>) -> Option<Range<u32>> {
        let block = BLOCK_BYTES as u32;
        let is_there = part.start <= part.end && part.end <= self.length;
        let end = part.end.div_ceil(block).saturating_mul(block);
        is_there.then(|| part.start / block * block..end.min(self.length))
    }

    /// Cuts `part` out of `bytes`, which are the blocks in `covering`. Returns `None` if the bytes
    /// do not match the known checksums. If the part consists of whole blocks, verifying it is left
    /// to the reader, which saves a pass over the bytes.
    pub fn cut(
        &self,
        bytes: &Bytes,
        covering: Range<u32>,
        part: &Range<u32>,
    ) -> Option<VerifiedPart> {
        let (first, last) = (part.start - covering.start, part.end - covering.start);
        let cut = ChunkPart::of(bytes, &(first..last))?;
        let crc = if cut.bytes.len() == bytes.len() {
            self.join(covering.clone())
        } else {
            Crc32c::of(&cut.bytes)
        };

        let before = self.join(0..covering.start).join(cut.before, first);
        let behind = self.length - covering.end;
        let after = cut.after.join(self.join(covering.end..self.length), behind);
        let all = before.join(crc, part.len() as u32);
        let is_right = all.join(after, self.length - part.end) == self.crc;
        is_right.then(|| VerifiedPart {
            part: ChunkPart {
                bytes: cut.bytes,
                before,
                after,
            },
            crc,
            chunk_bytes: self.length,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const BLOCK: u32 = BLOCK_BYTES as u32;

    fn chunk() -> Bytes {
        let bytes = (0..2 * BLOCK + 10).map(|at| (at / 1000) as u8);
        bytes.collect::<Vec<_>>().into()
    }

    #[test]
    fn parts_are_compared_with_what_was_verified() {
        let bytes = chunk();
        let (id, crc, all) = (ChunkId::of(&bytes), Crc32c::of(&bytes), bytes.len() as u32);
        let blocks = Blocks::default();
        assert!(!blocks.verify(id, Crc32c(!crc.0), &bytes));
        assert!(blocks.get(id, crc).is_none());
        assert!(blocks.verify(id, crc, &bytes));
        assert!(
            blocks.get(id, Crc32c(!crc.0)).is_none(),
            "another checksum is another chunk"
        );

        let known = blocks.get(id, crc).unwrap();
        #[rustfmt::skip]
        let cases = [
            (0..1, 0..BLOCK),
            (BLOCK - 1..BLOCK + 1, 0..2 * BLOCK),
            (BLOCK..2 * BLOCK, BLOCK..2 * BLOCK),
            (2 * BLOCK..all, 2 * BLOCK..all),
            (5..5, 0..BLOCK),
            (all..all, 2 * BLOCK..all),
            (0..all, 0..all),
        ];
        for (range, covering) in cases {
            assert_eq!(known.covering(&range), Some(covering.clone()));
            let read = bytes.slice(covering.start as usize..covering.end as usize);
            let found = known.cut(&read, covering.clone(), &range).unwrap();
            assert_eq!(Some(&found.part), ChunkPart::of(&bytes, &range).as_ref());
            assert_eq!(found.crc, Crc32c::of(&found.part.bytes), "{range:?}");
            assert_eq!(found.part.chunk_crc(all - range.end), crc, "{range:?}");

            let mut damaged = read.to_vec();
            damaged[3] ^= 1;
            let is_noticed = match known.cut(&damaged.into(), covering, &range) {
                Some(found) => found.part.chunk_crc(all - range.end) != crc,
                None => true,
            };
            assert!(is_noticed, "{range:?}");
        }
        assert_eq!(known.covering(&(0..all + 1)), None);
        assert_eq!(known.covering(&(all + 1..all + 1)), None);
    }

    #[test]
    fn note_counts_only_for_its_own_chunk() {
        let (bytes, length) = (chunk(), chunk().len() as u64);
        let (note, crc) = (Verified::new(&bytes).to_note(), Crc32c::of(&bytes));
        assert_eq!(
            Verified::from_note(&note, length, crc).unwrap().to_note(),
            note
        );
        let mut damaged = note.clone();
        damaged[5] ^= 1;
        for (note, length, crc) in [
            (&damaged[..], length, crc),
            (&note[..8], length, crc),
            (&[][..], length, crc),
            (&note[..], length - 1, crc),
            (&note[..], length + u64::from(BLOCK), crc),
            (&note[..], length, Crc32c(!crc.0)),
        ] {
            assert!(Verified::from_note(note, length, crc).is_none());
        }
    }

    #[test]
    fn old_chunks_are_forgotten() {
        let (blocks, known) = (Blocks::default(), Verified::new(b"bytes"));
        let id = |nth: usize| ChunkId::of(&nth.to_le_bytes());
        for nth in 0..=CHUNKS {
            blocks.remember(id(nth), known.clone());
            blocks.remember(id(nth), known.clone());
        }
        assert!(blocks.get(id(0), known.crc).is_none());
        assert!(blocks.get(id(1), known.crc).is_some());
    }
}
