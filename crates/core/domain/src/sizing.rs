//! Estimates the size of a store's metadata, the SSD space that it needs, and the memory for the
//! data nodes' indexes of their files.
//!
//! The metadata grows with the stored bytes as well as with the objects: a terabyte in 4+2 needs as
//! much metadata as 400,000 small objects. Each server stores all metadata, so more servers add no
//! capacity for it. The row sizes below were measured in full metadata backups of objects with
//! short names. Long names, tags and the change histories of buckets add to them.

pub mod limits;

use crate::Scheme;

/// Bytes of metadata for an object or version, without its chunks.
const OBJECT_BYTES: u64 = 129;
/// Bytes of metadata for a chunk with three copies, and the reference to it.
const CHUNK_BYTES: u64 = 135;
/// Bytes of metadata for a stripe without its shards. 4+2 takes 857 bytes with them, and 12+4 takes
/// 2,136.
const STRIPE_BYTES: u64 = 89;
const SHARD_BYTES: u64 = 128;

/// The size of the database file relative to its rows. A compacted file is twice as long as its
/// rows, and can double again before the next compaction.
const FILE_FACTOR: u64 = 4;
/// The temporary tables of a restore test relative to the backup with its log. A new file is twice
/// as long as its rows, and the replay of the log leaves unused pages in it.
const RESTORE_FACTOR: u64 = 3;
/// The SSD space relative to the rows. The largest need beside the database file is that of a
/// restore test, whose backup has a log of up to half its length. A compaction or a received Raft
/// snapshot needs less, namely a compacted copy.
const SSD_FACTOR: u64 = FILE_FACTOR + (RESTORE_FACTOR * 3).div_ceil(2);

/// Bytes of memory in a disk's index for each copy of a chunk and each shard.
const INDEX_BYTES: u64 = 100;
/// Memory for the buffers and caches of a server with small indexes.
const MIN_CACHE_BYTES: u64 = 1 << 30;

/// The default length of a chunk.
const CHUNK_LENGTH: u64 = 4 << 20;
/// The assumed payload of a stripe. Most clients upload parts of this length, and a stripe never
/// spans two parts.
const PART_LENGTH: u64 = 8 << 20;

/// Minimum size of the metadata for a forecast. In a smaller store, the mix of objects says little
/// about the future. The value is a guess.
const TELLING_BYTES: u64 = 256 << 20;
/// A forecast goes no further than this multiple of the current size.
const MAX_GROWTH: f64 = 4.0;

/// The objects of a planned store.
#[derive(Clone, Copy, Debug)]
pub struct Contents {
    /// Objects and versions that are one replicated chunk.
    pub small_objects: u64,
    /// All other objects and versions.
    pub large_objects: u64,
    /// The total size of the large objects, without redundancy.
    pub large_bytes: u64,
    /// The erasure code of the large objects, or `None` for copies.
    pub scheme: Option<Scheme>,
    /// Copies of each chunk if there is no `scheme`. With a scheme, chunks get M + 1 copies.
    pub copies: u8,
}

/// Numbers of rows. Old versions count as objects.
#[derive(Clone, Copy, Debug, Default)]
#[expect(missing_docs)]
pub struct Rows {
    pub objects: u64,
    pub chunks: u64,
    pub stripes: u64,
    pub shards: u64,
}

/// The contents and the free resources of one server.
#[derive(Clone, Copy, Debug, Default)]
pub struct Resources {
    /// Chunks and shards on its disks.
    pub files: u64,
    /// Their bytes.
    pub stored_bytes: u64,
    /// The free space for further chunks and shards.
    pub free_bytes: u64,
    /// The free space for further metadata. `None` if the metadata shares a file system with
    /// chunks.
    pub free_ssd_bytes: Option<u64>,
    /// The memory of its machine or container, if that is known.
    pub memory_bytes: Option<u64>,
}

/// What a server lacks when the store has grown with its current mix of objects.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Shortfall {
    /// Further bytes of SSD for its metadata.
    pub ssd_bytes: u64,
    /// Further memory, so that the indexes take at most half.
    pub memory_bytes: u64,
}

/// Returns the free space for the restore test of a metadata backup that has this length, together
/// with its log.
pub fn restore_test_bytes(backup_bytes: u64) -> u64 {
    backup_bytes.saturating_mul(RESTORE_FACTOR)
}

impl Contents {
    /// Estimates the numbers of rows. The last chunk or stripe of a large object is half full on
    /// average.
    pub fn rows(&self) -> Rows {
        let pieces = |length: u64| {
            (self.large_bytes / length + self.large_objects / 2).max(self.large_objects)
        };
        let mut rows = Rows {
            objects: self.small_objects + self.large_objects,
            chunks: self.small_objects,
            ..Rows::default()
        };
        match self.scheme {
            None => rows.chunks += pieces(CHUNK_LENGTH),
            Some(scheme) => {
                rows.stripes = pieces(PART_LENGTH);
                rows.shards = rows.stripes * scheme.shards() as u64;
            }
        }
        rows
    }

    /// Returns the memory for the index of each of `disks` equal disks.
    pub fn index_bytes(&self, disks: u64) -> u64 {
        let rows = self.rows();
        let copies = self.scheme.map_or(self.copies, Scheme::small_copies);
        (rows.chunks * u64::from(copies) + rows.shards) / disks.max(1) * INDEX_BYTES
    }

    /// Returns the memory for a server that stores the fraction `share` of all files. Its indexes
    /// may take at most half of that memory.
    pub fn memory_bytes(&self, share: f64) -> u64 {
        let indexes = (self.index_bytes(1) as f64 * share) as u64;
        indexes + indexes.max(MIN_CACHE_BYTES)
    }
}

impl Rows {
    /// Returns the length of a full backup.
    pub fn metadata_bytes(&self) -> u64 {
        self.objects * OBJECT_BYTES
            + self.chunks * CHUNK_BYTES
            + self.stripes * STRIPE_BYTES
            + self.shards * SHARD_BYTES
    }

    /// Returns the space for the tables in each server.
    pub fn ssd_bytes(&self) -> u64 {
        self.metadata_bytes() * SSD_FACTOR
    }

    /// Returns whether the store is large enough for a forecast.
    pub fn allows_forecast(&self) -> bool {
        self.metadata_bytes() >= TELLING_BYTES
    }

    /// Returns what the server will lack when its disks are full, or when the store has four times
    /// its current size, whichever comes first.
    pub fn shortfall(&self, server: &Resources) -> Shortfall {
        if !self.allows_forecast() || server.stored_bytes == 0 {
            return Shortfall::default();
        }
        let growth = (1.0 + server.free_bytes as f64 / server.stored_bytes as f64).min(MAX_GROWTH);
        let grown = |bytes: u64| (bytes as f64 * growth) as u64;
        let lacks = |needed: u64, has: Option<u64>| has.map_or(0, |has| needed.saturating_sub(has));
        let further = grown(self.ssd_bytes()) - self.metadata_bytes() * FILE_FACTOR;
        Shortfall {
            ssd_bytes: lacks(further, server.free_ssd_bytes),
            memory_bytes: lacks(2 * grown(server.files * INDEX_BYTES), server.memory_bytes),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MILLION: u64 = 1_000_000;
    const GB: u64 = 1000 * MILLION;

    #[test]
    fn examples_of_the_manual_match() {
        let page = include_str!("../../../../docs/internals/cluster.md");
        for (servers, disks, scheme, small, large, terabytes) in [
            (1, 3, None, 1, 1, 16),
            (3, 8, Some("4+2"), 20, 2, 256),
            (12, 12, Some("4+2"), 60, 10, 1536),
        ] {
            let contents = Contents {
                small_objects: small * MILLION,
                large_objects: large * MILLION,
                large_bytes: terabytes * 1000 * GB,
                scheme: scheme.map(|text: &str| text.parse().unwrap()),
                copies: 3,
            };
            let rows = contents.rows();
            let index = contents.index_bytes(servers * disks) * disks;
            let [metadata, ssd, index] =
                [rows.metadata_bytes(), rows.ssd_bytes(), index].map(|bytes| bytes.div_ceil(GB));
            let line = format!(
                "{servers} × {disks} | {} | {small} million | {large} million, {terabytes} TB | \
                 {metadata} GB | {ssd} GB | {index} GB |",
                scheme.unwrap_or("three copies")
            );
            assert!(page.contains(&line), "{line}");
        }
    }

    #[test]
    fn planned_ssd_has_space_for_a_restore_test() {
        let rows = Rows {
            stripes: 10 * MILLION,
            shards: 60 * MILLION,
            ..Rows::default()
        };
        let full = rows.metadata_bytes();
        let free = rows.ssd_bytes() - FILE_FACTOR * full;
        assert!(free >= restore_test_bytes(full + full / 2));
    }

    #[test]
    fn shortfall_follows_the_room_on_the_disks() {
        #[rustfmt::skip]
        let cases = [
            // case                 million chunks, free TB, SSD, memory, lacking GB
            ("enough",              100, 400,     Some(189), 40, (0, 0)),
            ("both are short",      100, 400,     Some(181), 32, (8, 8)),
            ("the disks are full",  100, 0,       Some(100), 32, (0, 0)),
            ("almost empty disks",  100, 400_000, Some(432), 80, (0, 0)),
            ("one file system",     100, 400,     None,      40, (0, 0)),
            ("a small store",       1,   400,     Some(0),   0,  (0, 0)),
        ];
        for (case, millions, free, ssd, memory, (lacks_ssd, lacks_memory)) in cases {
            let chunks = millions * MILLION;
            let rows = Rows {
                chunks,
                ..Rows::default()
            };
            let found = rows.shortfall(&Resources {
                files: chunks,
                stored_bytes: chunks * 4 * MILLION,
                free_bytes: free * 1000 * GB,
                free_ssd_bytes: ssd.map(|free: u64| free * GB),
                memory_bytes: Some(memory * GB),
            });
            assert_eq!(found.ssd_bytes, lacks_ssd * GB, "{case}");
            assert_eq!(found.memory_bytes, lacks_memory * GB, "{case}");
        }
    }
}
