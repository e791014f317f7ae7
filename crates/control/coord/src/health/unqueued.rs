//! Counts the chunks and stripes that lack a file, but are not in the repair queue yet.
//!
//! After the loss of a disk, the placement scan puts its chunks and stripes into the queue one by
//! one. Their records name the lost disk until they are repaired. So the files of that disk already
//! include what is in the queue, and the sum of both would grow as the scan advances.
//!
//! ```text
//! files on the lost disk   750   700   650
//! entries in the queue       0   300   650
//! not in the queue         750   400     0
//! ```
//!
//! The result is exact for one lost disk. A chunk or stripe with files on two lost disks counts
//! twice until the scan ends. Entries with another cause hide as many files until then.

use domain::record::TotalsRow;
use domain::repair::Rank;

/// Numbers of files, by the state of their disks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Unqueued {
    /// Files on disks that do not respond, and may return. Nothing is queued because of them.
    pub silent: u64,
    /// Files on disks that were declared lost.
    pub lost: u64,
    /// Files on disks whose place another disk has taken.
    pub replaced: u64,
}

impl Unqueued {
    /// Subtracts the incomplete chunks and stripes that are in the queue.
    pub fn without_queue_of(self, totals: &TotalsRow) -> Self {
        let incomplete = totals
            .units
            .iter()
            .filter(|(chunk_health, _)| chunk_health.rank.is_some_and(Rank::is_incomplete));
        let queued = incomplete.map(|(_, count)| count.chunks + count.stripes);
        self.without(queued.sum())
    }

    fn without(self, queued: u64) -> Self {
        let left = (self.lost + self.replaced).saturating_sub(queued);
        let lost = self.lost.min(left);
        Self {
            silent: self.silent,
            lost,
            replaced: left - lost,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn queued_units_are_not_counted_again() {
        let files = |[silent, lost, replaced]: [u64; 3]| Unqueued {
            silent,
            lost,
            replaced,
        };
        for (case, before, queued, expected) in [
            ("the scan begins", [0, 750, 0], 0, [0, 750, 0]),
            ("the scan advances", [0, 700, 0], 300, [0, 400, 0]),
            ("a replaced disk", [0, 0, 700], 300, [0, 0, 400]),
            ("both kinds", [0, 100, 700], 300, [0, 100, 400]),
            ("other entries", [0, 10, 0], 300, [0, 0, 0]),
            ("a silent disk", [750, 0, 0], 300, [750, 0, 0]),
        ] {
            assert_eq!(files(before).without(queued), files(expected), "{case}");
        }
    }
}
