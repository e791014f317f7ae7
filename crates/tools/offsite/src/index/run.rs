//! A *run*: a temporary file with entries of the index, sorted by their ids.
//!
//! The first bits of an id choose a *bucket*. A table in memory says where each bucket begins, so a
//! lookup takes one read.
//!
//! A pass over all entries verifies a checksum of each block. Pruning makes such a pass before it
//! gives up a pack, so a damaged temporary file cannot make a needed chunk look like garbage.

use std::io;
use std::ops::Range;

use domain::{ChunkId, Crc32c};
use platform::disk::DiskFile;

use super::{ChunkLocation, Entry};

/// The id, and four numbers.
const ENTRY_BYTES: usize = 48;

/// Number of entries in one sequential read or write.
const BLOCK_ENTRIES: usize = 2048;

/// Minimum of the average number of entries in a bucket.
const MIN_BUCKET_ENTRIES: usize = 16;

/// Limits the table of the buckets to 4 MiB. Beyond 32 million entries, the buckets grow instead.
const MAX_BUCKET_BITS: u32 = 20;

pub struct Run {
    file: Box<dyn DiskFile>,
    bucket_bits: u32,
    /// The position of the first entry of each bucket, and then the number of all entries.
    bucket_starts: Vec<u32>,
    /// The checksum of each block.
    checksums: Vec<u32>,
}

/// A run that is being written.
pub struct RunWriter {
    run: Run,
    block: Vec<u8>,
    count: u32,
}

impl Run {
    pub fn count(&self) -> usize {
        self.bucket_starts.last().map_or(0, |count| *count as usize)
    }

    /// Appends the entries with this id to `found`.
    pub fn find(&self, id: &ChunkId, found: &mut Vec<Entry>) -> io::Result<()> {
        let bucket = self.bucket(id);
        let bytes = self
            .read(self.bucket_starts[bucket] as usize..self.bucket_starts[bucket + 1] as usize)?;
        let entries = bytes.as_chunks::<ENTRY_BYTES>().0.iter();
        let matching = entries.filter(|entry| entry.first_chunk::<32>() == Some(id.as_bytes()));
        found.extend(matching.map(decode));
        Ok(())
    }

    pub fn entries(&self) -> impl Iterator<Item = io::Result<Entry>> {
        (0..self.count())
            .step_by(BLOCK_ENTRIES)
            .flat_map(move |start| match self.read_block(start) {
                Ok(bytes) => {
                    let entries = bytes.as_chunks::<ENTRY_BYTES>().0.iter();
                    Vec::from_iter(entries.map(|entry| Ok(decode(entry))))
                }
                Err(error) => vec![Err(error)],
            })
    }

    fn bucket(&self, id: &ChunkId) -> usize {
        let [a, b, c, d, ..] = *id.as_bytes();
        (u64::from(u32::from_be_bytes([a, b, c, d])) >> (32 - self.bucket_bits)) as usize
    }

    /// Reads the block that begins with the entry `start`.
    fn read_block(&self, start: usize) -> io::Result<Vec<u8>> {
        let bytes = self.read(start..self.count().min(start + BLOCK_ENTRIES))?;
        if Crc32c::of(&bytes).0 != self.checksums[start / BLOCK_ENTRIES] {
            return Err(io::Error::other("a temporary file is damaged"));
        }
        Ok(bytes)
    }

    fn read(&self, entries: Range<usize>) -> io::Result<Vec<u8>> {
        let mut bytes = vec![0; entries.len() * ENTRY_BYTES];
        if !bytes.is_empty() {
            let offset = (entries.start * ENTRY_BYTES) as u64;
            self.file.read_at(&mut bytes, offset)?;
        }
        Ok(bytes)
    }
}

impl RunWriter {
    /// Begins a run of `expected` entries in an empty file.
    pub fn new(file: Box<dyn DiskFile>, expected: usize) -> Self {
        let bucket_bits = (expected / MIN_BUCKET_ENTRIES)
            .max(1)
            .ilog2()
            .min(MAX_BUCKET_BITS);
        let bucket_starts = Vec::with_capacity((1 << bucket_bits) + 1);
        Self {
            run: Run {
                file,
                bucket_bits,
                bucket_starts,
                checksums: Vec::new(),
            },
            block: Vec::with_capacity(BLOCK_ENTRIES * ENTRY_BYTES),
            count: 0,
        }
    }

    pub fn push(&mut self, entry: &Entry) -> io::Result<()> {
        let buckets = self.run.bucket(&entry.id) + 1;
        assert!(
            buckets >= self.run.bucket_starts.len(),
            "entries must be sorted"
        );
        self.run.bucket_starts.resize(buckets, self.count);

        let location = entry.location;
        self.block.extend_from_slice(entry.id.as_bytes());
        for number in [
            entry.serial,
            location.pack,
            location.offset,
            location.length,
        ] {
            self.block.extend_from_slice(&number.to_le_bytes());
        }
        self.count += 1;
        if self.block.len() == BLOCK_ENTRIES * ENTRY_BYTES {
            self.write_block()?;
        }
        Ok(())
    }

    pub fn finish(mut self) -> io::Result<Run> {
        if !self.block.is_empty() {
            self.write_block()?;
        }
        self.run
            .bucket_starts
            .resize((1 << self.run.bucket_bits) + 1, self.count);
        Ok(self.run)
    }

    fn write_block(&mut self) -> io::Result<()> {
        let offset = self.count as usize * ENTRY_BYTES - self.block.len();
        self.run.file.write_at(&self.block, offset as u64)?;
        self.run.checksums.push(Crc32c::of(&self.block).0);
        self.block.clear();
        Ok(())
    }
}

fn decode(entry: &[u8; ENTRY_BYTES]) -> Entry {
    let id = *entry.first_chunk().expect("an entry begins with an id");
    let words = entry.as_chunks::<4>().0;
    let [serial, pack, offset, length] =
        [8, 9, 10, 11].map(|nth: usize| u32::from_le_bytes(words[nth]));
    Entry {
        id: ChunkId::from_bytes(id),
        serial,
        location: ChunkLocation {
            pack,
            offset,
            length,
        },
    }
}

#[cfg(test)]
mod tests {
    use platform::Disk;
    use simio::sim_disk::SimDisk;

    use super::*;

    #[test]
    fn pass_over_a_damaged_temporary_index_fails() {
        let mut ids = Vec::from_iter((0..3000_u32).map(|nth| ChunkId::of(&nth.to_le_bytes())));
        ids.sort_unstable();
        let disk = SimDisk::new(0);
        let mut writer = RunWriter::new(disk.create("/run".as_ref()).unwrap(), ids.len());
        for (serial, id) in (0..).zip(ids) {
            let location = ChunkLocation {
                pack: 0,
                offset: 0,
                length: 0,
            };
            writer
                .push(&Entry {
                    id,
                    serial,
                    location,
                })
                .unwrap();
        }
        let run = writer.finish().unwrap();
        assert_eq!(run.entries().flatten().count(), 3000);

        // Change the last byte of the second block.
        run.file
            .write_at(&[1], 3000 * ENTRY_BYTES as u64 - 1)
            .unwrap();
        assert_eq!(run.entries().flatten().count(), BLOCK_ENTRIES);
        assert!(run.entries().any(|entry| entry.is_err()));
    }
}
