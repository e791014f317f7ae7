//! A checksum for each block of the tables, which is compared at every read from the file.
//!
//! Redb has checksums of its own, in a Merkle tree, but compares them only if it is asked to read
//! the whole file. Without this module, one flipped bit could rename an object, and backups would
//! copy the damage. A checksum in each row would not be enough, because a damaged inner page hides
//! rows that are intact.
//!
//! So the CRC-32C of each block of 4 KiB is kept in memory, from the moment at which the block is
//! written or redb has verified it. That needs 1 MiB for each GiB of tables.
//!
//! ```text
//! tables.redb.sums    digest u64 | crc of redb's header u32 | crc of block 1 u32 | …
//! ```
//!
//! This file stores the checksums, so that the next start need not read all tables. It is updated
//! before each sync of the tables, and is never synced itself. It is trusted only if its digest is
//! correct and its CRC of redb's header matches the tables. That header has the root of the Merkle
//! tree, so it identifies all blocks in use. If the file is not trusted, redb verifies all tables,
//! and the checksums are computed from the blocks that it reads. This happens after a power
//! failure, and after an earlier release has used the tables.

use std::collections::BTreeSet;
use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};

use domain::Crc32c;
use platform::disk::{self, Disk, DiskFile};

/// Redb reads and writes whole blocks of this size, except for its header in block 0.
pub(super) const BLOCK: usize = 4096;

/// The part of block 0 that contains redb's header.
const HEADER_BYTES: usize = 512;

const DIGEST_BYTES: usize = 8;

/// Number of checksums in a *group*, which is saved with one write.
const GROUP: usize = 1024;

/// Number of bytes that a comparison with the whole file reads at once.
const READ_BYTES: usize = 1 << 20;

/// Stands for a block without a checksum.
const UNKNOWN: u32 = 0;

/// The checksums of one file of tables.
#[derive(Default)]
pub(super) struct Checksums {
    /// The checksum of each block, indexed by the block's number.
    crcs: Vec<u32>,
    /// The sum of [`digest_of`] over all blocks.
    digest: u64,
    /// Groups that have changed since they were saved.
    changed: BTreeSet<usize>,
    /// Whether all blocks in use have a checksum. Until then, the first read of a block sets its
    /// checksum.
    is_complete: bool,
    saved_in: Option<Box<dyn DiskFile>>,
}

/// Returns the path of the checksums of the tables at `tables`.
pub(super) fn path(tables: &Path) -> PathBuf {
    format!("{}.sums", tables.display()).into()
}

/// Returns the checksum of a block, which is never [`UNKNOWN`].
pub(super) fn crc_of(block: &[u8]) -> u32 {
    Crc32c::of(block).0.max(1)
}

impl Checksums {
    /// Reads the checksums at `path`. `None` unless they are intact and belong to `tables`.
    pub(super) fn load(disk: &dyn Disk, path: &Path, tables: &dyn DiskFile) -> Option<Self> {
        // After any error, the caller verifies the tables without this file.
        let bytes = disk::read(disk, path).ok()?;
        let (digest, crcs) = bytes.split_first_chunk::<DIGEST_BYTES>()?;
        let mut loaded = Self::default();
        for (block, crc) in crcs.as_chunks().0.iter().enumerate() {
            loaded.set(block, u32::from_le_bytes(*crc));
        }
        let is_intact = loaded.digest == u64::from_le_bytes(*digest);
        if !is_intact || loaded.crcs.first() != Some(&header_crc(tables).ok()?) {
            return None;
        }

        loaded.changed.clear();
        loaded.is_complete = true;
        loaded.saved_in = Some(disk.open(path).ok()?);
        Some(loaded)
    }

    /// Records that every block in use has a checksum. From now on, a block without one counts as
    /// damaged.
    pub(super) fn complete(&mut self) {
        self.is_complete = true;
    }

    /// Creates the file at `path`, to which [`Self::save`] writes from now on.
    pub(super) fn save_in(&mut self, disk: &dyn Disk, path: &Path) -> io::Result<()> {
        match disk.remove(path) {
            Err(error) if error.kind() != ErrorKind::NotFound => return Err(error),
            _ => {}
        }
        self.saved_in = Some(disk.create(path)?);
        self.changed = (0..self.crcs.len().div_ceil(GROUP)).collect();
        Ok(())
    }

    /// Writes the checksums that have changed, for the current header of `tables`.
    pub(super) fn save(&mut self, tables: &dyn DiskFile) -> io::Result<()> {
        if self.saved_in.is_some() {
            self.set(0, header_crc(tables)?);
        }
        let Some(file) = &self.saved_in else {
            return Ok(());
        };
        for group in std::mem::take(&mut self.changed) {
            let crcs = self.crcs.iter().skip(group * GROUP).take(GROUP);
            let bytes: Vec<u8> = crcs.flat_map(|crc| crc.to_le_bytes()).collect();
            let at = DIGEST_BYTES + group * GROUP * size_of::<u32>();
            file.write_at(&bytes, at as u64)?;
        }
        file.write_at(&self.digest.to_le_bytes(), 0)
    }

    /// Reads `tables` from beginning to end, and returns whether each block with a checksum matches
    /// it. Ignores the header.
    pub(super) fn agree_with(&self, tables: &dyn DiskFile) -> io::Result<bool> {
        let last = self.crcs.iter().rposition(|crc| *crc != UNKNOWN);
        let length = last.map_or(0, |last| ((last + 1) * BLOCK) as u64);
        if tables.len()? < length {
            return Ok(false);
        }
        let (mut offset, mut piece) = (BLOCK as u64, Vec::new());
        while offset < length {
            platform::workers::progress();
            piece.resize((length - offset).min(READ_BYTES as u64) as usize, 0);
            tables.read_at(&mut piece, offset)?;
            let crcs = &self.crcs[offset as usize / BLOCK..];
            let mut blocks = piece.chunks(BLOCK).zip(crcs);
            if blocks.any(|(block, crc)| *crc != UNKNOWN && *crc != crc_of(block)) {
                return Ok(false);
            }
            offset += piece.len() as u64;
        }
        Ok(true)
    }

    /// Sets the checksum of a block.
    pub(super) fn set(&mut self, block: usize, crc: u32) {
        if self.crcs.len() <= block {
            self.crcs.resize(block + 1, UNKNOWN);
        }
        let before = std::mem::replace(&mut self.crcs[block], crc);
        let others = self.digest.wrapping_sub(digest_of(block, before));
        self.digest = others.wrapping_add(digest_of(block, crc));
        self.changed.insert(block / GROUP);
    }

    /// Forgets the checksums from this block on, after the file was cut off there.
    pub(super) fn forget_from(&mut self, first: usize) {
        for block in first..self.crcs.len() {
            if self.crcs[block] != UNKNOWN {
                self.set(block, UNKNOWN);
            }
        }
    }

    /// Returns whether a block that was read with this checksum is intact.
    pub(super) fn accept(&mut self, block: usize, crc: u32) -> bool {
        let known = self.crcs.get(block).copied().unwrap_or(UNKNOWN);
        if known == UNKNOWN && !self.is_complete {
            self.set(block, crc);
            return true;
        }
        known == crc
    }
}

fn header_crc(tables: &dyn DiskFile) -> io::Result<u32> {
    let mut header = [0; HEADER_BYTES];
    tables.read_at(&mut header, 0)?;
    Ok(crc_of(&header))
}

/// Returns a block's contribution to the digest. The digest is the sum of all contributions, so it
/// can be updated without reading the other blocks.
fn digest_of(block: usize, crc: u32) -> u64 {
    /// An odd number without a pattern: 2⁶⁴ divided by the golden ratio.
    const MIX: u64 = 0x9e37_79b9_7f4a_7c15;
    if crc == UNKNOWN {
        return 0;
    }
    let mixed = ((block as u64) << 32 | u64::from(crc)).wrapping_mul(MIX);
    (mixed ^ mixed >> 32).wrapping_mul(MIX)
}

#[cfg(test)]
mod tests {
    use testkit::sim_disk::SimDisk;

    use super::*;

    #[test]
    fn reading_back_finds_each_changed_block() {
        let disk = SimDisk::new(1);
        let file = disk.create(Path::new("/tables")).unwrap();
        let mut written = Checksums::default();
        let last = READ_BYTES / BLOCK + 2;
        let write = |block: usize, byte: u8| {
            let offset = (block * BLOCK) as u64;
            file.write_at(&[byte; BLOCK], offset).unwrap();
        };
        for block in 0..=last {
            write(block, 1);
            written.set(block, crc_of(&[1; BLOCK]));
        }
        assert!(written.agree_with(&*file).unwrap());

        for block in [1, last - 2, last - 1, last] {
            write(block, 0);
            assert!(!written.agree_with(&*file).unwrap(), "block {block}");
            write(block, 1);
        }

        file.set_len((last * BLOCK) as u64).unwrap();
        assert!(!written.agree_with(&*file).unwrap());
        written.forget_from(last);
        assert!(written.agree_with(&*file).unwrap());
    }
}
