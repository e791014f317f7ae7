//! Chunk health: how complete a chunk or stripe is, and how urgent its repair is. Chunks and
//! stripes are both called *units*, and their replicas and shards are their *files*.

use serde::{Deserialize, Serialize};

use crate::Crc32c;

/// How urgent the work on a chunk or stripe is.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Rank {
    /// The unit cannot be read right now.
    Unreadable,
    /// A file is missing, and the next failure can destroy the unit.
    Critical,
    /// A file is missing, but the unit survives the next failure.
    Reduced,
    /// Nothing is missing, but a file is on the wrong node or is not needed.
    Misplaced,
    /// A file is missing, and no node can take it.
    Waiting,
}

impl Rank {
    /// All ranks, most urgent first.
    pub const ALL: [Rank; 5] = [
        Rank::Unreadable,
        Rank::Critical,
        Rank::Reduced,
        Rank::Misplaced,
        Rank::Waiting,
    ];

    /// Returns whether a replica or shard is missing.
    pub fn is_incomplete(self) -> bool {
        self != Rank::Misplaced
    }
}

/// The health of a chunk or stripe, as of its last repair plan.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
#[serde(from = "StoredChunkHealth", into = "StoredChunkHealth")]
pub struct ChunkHealth {
    /// The unit's urgency in the repair queue. `None` if there is nothing to do.
    pub rank: Option<Rank>,
    /// The unit's *margin*: the number of failure domains that must fail before it cannot be read.
    /// This is a lower bound, and 0 if the unit cannot be read now.
    pub margin: u8,
    /// How the files are spread over failure domains. `None` if no domain has more than one file,
    /// and in stores before the feature level [`SPREAD_LEVEL`](crate::level::SPREAD_LEVEL). With
    /// `None`, `margin` also counts as the number of disks that must fail.
    pub spread: Option<Spread>,
}

/// The spread of a unit's files over failure domains. Many units have the same value, so the state
/// machine can keep one counter for each value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Spread {
    /// Number of disks that must fail before the unit cannot be read.
    pub disks: u8,
    /// Maximum number of the unit's files in any domain that is not in `crowded`.
    pub per_domain: u8,
    /// A Bloom filter of the *crowded* domains: those that hold more files than the unit can afford
    /// to lose. A stored record uses the number that the unit can afford to lose when it is
    /// complete, even if files are missing.
    pub crowded: u64,
}

/// The stored form of `ChunkHealth`. Releases up to feature level 15 stored an optional rank and a
/// margin. The first two variants have the same encoding, so those records still decode.
#[derive(Serialize, Deserialize)]
enum StoredChunkHealth {
    Settled(u8),
    Queued(Rank, u8),
    Spread(Option<Rank>, u8, Spread),
}

impl ChunkHealth {
    /// Returns a lower bound of the number of disks that must fail before it cannot be read.
    pub fn disk_margin(&self) -> usize {
        self.spread
            .map_or(self.margin, |spread| spread.disks)
            .into()
    }

    /// Returns whether the unit waits for a repair, and the loss of any further file would destroy
    /// it. That is less common than the rank `Critical`, which also applies if only the loss of a
    /// whole failure domain would.
    ///
    /// The records still count the files on `silent_disks`, which do not respond but have not been
    /// declared lost. Each of them is assumed to have a file of the unit.
    pub fn has_lost_all_redundancy(&self, silent_disks: usize) -> bool {
        matches!(self.rank, Some(Rank::Critical | Rank::Reduced))
            && self.disk_margin() <= 1 + silent_disks
    }

    /// Returns an upper bound for the unit's files in `domain`. The loss of this domain lowers the
    /// margin in disks by at most that number.
    pub fn max_files_in(&self, domain: &str) -> usize {
        let Some(spread) = self.spread else { return 1 };
        if Spread::bits(domain) & !spread.crowded == 0 {
            usize::MAX
        } else {
            spread.per_domain.into()
        }
    }
}

impl Spread {
    /// Returns the three bits of a domain in `crowded`. They are stored, so this function must
    /// never change.
    pub fn bits(domain: &str) -> u64 {
        let Crc32c(hash) = Crc32c::of(domain.as_bytes());
        (0..3).fold(0, |bits, nth| bits | 1 << ((hash >> (8 * nth)) % 64))
    }
}

impl From<ChunkHealth> for StoredChunkHealth {
    fn from(chunk_health: ChunkHealth) -> Self {
        match (chunk_health.rank, chunk_health.spread) {
            (None, None) => Self::Settled(chunk_health.margin),
            (Some(rank), None) => Self::Queued(rank, chunk_health.margin),
            (rank, Some(spread)) => Self::Spread(rank, chunk_health.margin, spread),
        }
    }
}

impl From<StoredChunkHealth> for ChunkHealth {
    fn from(stored: StoredChunkHealth) -> Self {
        let (rank, margin, spread) = match stored {
            StoredChunkHealth::Settled(margin) => (None, margin, None),
            StoredChunkHealth::Queued(rank, margin) => (Some(rank), margin, None),
            StoredChunkHealth::Spread(rank, margin, spread) => (rank, margin, Some(spread)),
        };
        Self {
            rank,
            margin,
            spread,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn silent_disks_count_against_the_redundancy_of_a_queued_unit() {
        #[rustfmt::skip]
        let cases = [
            // case                     rank                   margin  silent  exposed
            ("the last copy",           Some(Rank::Critical),  1,      0,      true),
            ("a spare copy",            Some(Rank::Reduced),   2,      0,      false),
            ("the spare may be silent", Some(Rank::Reduced),   2,      1,      true),
            ("two spare shards",        Some(Rank::Reduced),   3,      1,      false),
            ("only a move",             Some(Rank::Misplaced), 2,      1,      false),
            ("nothing to do",           None,                  1,      1,      false),
        ];
        for (case, rank, margin, silent, is_exposed) in cases {
            let health = ChunkHealth {
                rank,
                margin,
                spread: None,
            };
            assert_eq!(health.has_lost_all_redundancy(silent), is_exposed, "{case}");
        }
    }
}
