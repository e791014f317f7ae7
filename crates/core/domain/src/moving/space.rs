//! The space that a fetch may use on drives that it shares with other files, such as those of its
//! source.
//!
//! The source needs free space until it is switched off. So the fetch leaves each drive half of the
//! space that was writable at the first import, but never more than the other files take. That
//! space shrinks in proportion to those files. So a move that fits in the end also fits on the way,
//! even if the copies take more space than their originals.
//!
//! Clients of either store can use up the other half, and freeing gives back only what was fetched.
//! So the operator can halve the space that is left free, by allowing the freeing once more.

use serde::{Deserialize, Serialize};

use crate::NodeId;

/// The space on the drive of one data node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DiskSpace {
    /// The node.
    pub node: NodeId,
    /// Identifies its file system. Nodes with the same value share their free space.
    pub pool: u64,
    /// The free bytes above the reserve.
    pub writable_bytes: u64,
    /// The bytes of all files in the file system.
    pub used_bytes: u64,
    /// The bytes that the metadata records on the node.
    pub own_bytes: u64,
}

impl DiskSpace {
    /// Returns the bytes in the file system that belong to no node among `all`, which includes this
    /// one.
    pub fn other_bytes(&self, all: &[Self]) -> u64 {
        let sharing = all.iter().filter(|other| other.pool == self.pool);
        let own: u64 = sharing.map(|other| other.own_bytes).sum();
        self.used_bytes.saturating_sub(own)
    }
}

/// The space on all drives that respond.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FetchSpace {
    /// The current space.
    pub disks: Vec<DiskSpace>,
    /// The writable bytes of each node when the first move began, unless they were halved since.
    pub initial: Vec<(NodeId, u64)>,
}

impl FetchSpace {
    /// Returns the bytes that fetches may still write to the file system of `disk`. A node that has
    /// joined after the first import keeps only its reserve.
    pub fn usable_bytes(&self, disk: &DiskSpace) -> u64 {
        let initial = self.initial.iter().find(|(node, _)| *node == disk.node);
        let initial = initial.map_or(0, |(_, bytes)| *bytes);
        let capacity = disk.used_bytes.saturating_add(disk.writable_bytes);
        let used_at_first = capacity.saturating_sub(initial).max(1);
        let other = disk.other_bytes(&self.disks);

        let remaining = u128::from(other.min(used_at_first));
        let part_of_half = (u128::from(initial / 2) * remaining).div_ceil(used_at_first.into());
        let kept = other.min(part_of_half as u64);
        disk.writable_bytes.saturating_sub(kept)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fetch_leaves_space_only_while_other_files_need_it() {
        #[rustfmt::skip]
        let cases = [
            // case                        initial  writable  used  own  usable
            ("beside a full source",       200,     200,      800,  0,   100),
            ("half of the space is used",  200,     100,      900,  100, 0),
            ("clients have written more",  200,     40,       960,  160, 0),
            ("the source is partly freed", 200,     400,      600,  100, 337),
            ("the copies are larger",      200,     80,       920,  720, 55),
            ("few other files",            990,     990,      10,   0,   980),
            ("the source is empty",        200,     150,      850,  850, 150),
            ("a drive of its own",         1000,    300,      700,  700, 300),
        ];
        for (case, initial, writable_bytes, used_bytes, own_bytes, usable) in cases {
            let disk = DiskSpace {
                node: NodeId(1),
                pool: 9,
                writable_bytes,
                used_bytes,
                own_bytes,
            };
            let space = FetchSpace {
                disks: vec![disk],
                initial: vec![(disk.node, initial)],
            };
            assert_eq!(space.usable_bytes(&disk), usable, "{case}");
        }
    }

    #[test]
    fn nodes_in_one_file_system_are_not_other_files_to_each_other() {
        let disk = |node, pool| DiskSpace {
            node: NodeId(node),
            pool,
            writable_bytes: 0,
            used_bytes: 100,
            own_bytes: 30,
        };
        let all = [disk(1, 7), disk(2, 7), disk(3, 8)];
        assert_eq!(all.map(|disk| disk.other_bytes(&all)), [40, 40, 70]);
    }
}
