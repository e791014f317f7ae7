//! Chooses the packs that pruning deletes or rewrites. The function is pure.
//!
//! A *pack* is a file with many chunks in a backup. Its chunks become garbage when no restore point
//! needs them, and a *rewrite* copies the remaining ones into a new pack.

use crate::format::{MAX_PACKS_PER_LIST, PACK_BYTES};

/// Packs below this size count as small. Each backup run usually adds two of them: its last data
/// pack, and the pack with its chunk lists.
const SMALL_PACK_BYTES: u64 = PACK_BYTES / 16;

/// Small packs are joined when there are this many.
const MIN_SMALL_PACKS_TO_MERGE: usize = 64;

/// Less garbage than one block of a disk is never worth an urgent rewrite.
const MIN_GARBAGE_BYTES: u64 = 4096;

/// How much of a pack the restore points need.
#[derive(Clone, Copy, Debug)]
pub struct PackUsage {
    pub size: u64,
    /// The bytes of the needed chunks whose best copy is in this pack. A chunk can be in several
    /// packs, and its best copy is the newest one in a usable pack.
    pub needed_bytes: u64,
    pub condition: PackCondition,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum PackCondition {
    Usable,
    /// No restore point was added after this pack, so an unfinished backup run may still need it.
    Pending,
    Damaged,
    MarkedForDeletion,
}

/// The chosen packs, as positions in the list of packs.
#[derive(Debug, Default)]
pub struct CompactionPlan {
    /// The packs that can be marked for deletion without copying anything.
    pub unneeded: Vec<usize>,
    /// The packs whose needed chunks must be copied before they can be deleted. The pack with the
    /// fewest needed bytes comes first, so that a nearly full target makes progress.
    pub rewrites: Vec<usize>,
}

/// Chooses the packs to delete or rewrite. Usually, a pack is rewritten when half of it is garbage,
/// so each copied byte frees at least one other byte. If `is_urgent` is set, a tenth is enough, and
/// the packs of unfinished backup runs are included.
pub fn plan_compaction(packs: &[PackUsage], is_urgent: bool) -> CompactionPlan {
    let is_small =
        |pack: &PackUsage| pack.condition == PackCondition::Usable && pack.size < SMALL_PACK_BYTES;
    let merges_small_packs =
        packs.iter().filter(|pack| is_small(pack)).count() >= MIN_SMALL_PACKS_TO_MERGE;
    let is_obsolete = |pack: &PackUsage| {
        let garbage = pack.size.saturating_sub(pack.needed_bytes);
        match pack.condition {
            PackCondition::Damaged => true,
            PackCondition::MarkedForDeletion => pack.needed_bytes > 0,
            PackCondition::Pending if !is_urgent => false,
            _ if garbage > pack.needed_bytes => true,
            _ if is_urgent => garbage >= MIN_GARBAGE_BYTES.max(pack.size / 10),
            _ => merges_small_packs && is_small(pack),
        }
    };

    let mut obsolete = Vec::from_iter((0..packs.len()).filter(|nth| is_obsolete(&packs[*nth])));
    obsolete.sort_by_key(|nth| packs[*nth].needed_bytes);
    obsolete.truncate(MAX_PACKS_PER_LIST);
    let (unneeded, rewrites) = obsolete
        .into_iter()
        .partition(|nth| packs[*nth].needed_bytes == 0);
    CompactionPlan { unneeded, rewrites }
}

#[cfg(test)]
mod tests {
    use super::PackCondition::{Damaged, MarkedForDeletion, Pending, Usable};
    use super::*;

    fn pack(size_mib: u64, needed_mib: u64, condition: PackCondition) -> PackUsage {
        PackUsage {
            size: size_mib << 20,
            needed_bytes: needed_mib << 20,
            condition,
        }
    }

    #[test]
    fn garbage_decides_the_fate_of_a_pack() {
        #[rustfmt::skip]
        let cases = [
            // MiB of 30  condition          usually    if urgent
            (30,          Usable,             "stays",   "stays"),
            (28,          Usable,             "stays",   "stays"),
            (15,          Usable,             "stays",   "rewrite"),
            (14,          Usable,             "rewrite", "rewrite"),
            (0,           Usable,             "goes",    "goes"),
            (0,           Pending,           "stays",   "goes"),
            (30,          Pending,           "stays",   "stays"),
            (30,          Damaged,           "rewrite", "rewrite"),
            (0,           Damaged,           "goes",    "goes"),
            (1,           MarkedForDeletion, "rewrite", "rewrite"),
            (0,           MarkedForDeletion, "stays",   "stays"),
        ];
        for (needed, condition, usually, if_urgent) in cases {
            let fates = [false, true].map(|is_urgent| {
                let plan = plan_compaction(&[pack(30, needed, condition)], is_urgent);
                ["stays", "goes", "rewrite"][plan.unneeded.len() + 2 * plan.rewrites.len()]
            });
            assert_eq!(fates, [usually, if_urgent], "{needed} MiB, {condition:?}");
        }
    }

    #[test]
    fn cheap_rewrites_come_first() {
        let plan = plan_compaction(
            &[12, 0, 1, 30, 5].map(|needed| pack(30, needed, Usable)),
            false,
        );
        assert_eq!((plan.unneeded, plan.rewrites), (vec![1], vec![2, 4, 0]));
    }

    #[test]
    fn many_small_packs_are_joined_unless_space_is_short() {
        for (count, is_urgent, joined) in [(63, false, 0), (64, false, 64), (64, true, 0)] {
            let packs = vec![pack(1, 1, Usable); count];
            assert_eq!(plan_compaction(&packs, is_urgent).rewrites.len(), joined);
        }
    }
}
