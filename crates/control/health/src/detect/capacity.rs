//! Finds a disk that adds no usable space.
//!
//! An upload needs disks in several failure domains, which are servers by default. So once one
//! domain is large enough to hold its part of everything that the others can take, a further disk
//! there stays unused. Without a note, an operator would keep adding disks to the wrong server.

use std::collections::BTreeMap;

use admin_api::status::NodeInfo;
use domain::DiskId;
use domain::capacity::{Disk, Layout};
use domain::registry::NodeState;

use crate::facts::RedundancyFacts;
use crate::problem::Problem;

/// A disk adds no space if the store gains less than one part in this many of both the disk's size
/// and its former capacity. The prediction of the capacity is not exact.
const NEGLIGIBLE_PART: u64 = 50;

/// Returns a note if the newest disk of the largest failure domain adds no usable space.
pub(super) fn unusable_disk(nodes: &[NodeInfo], redundancy: &RedundancyFacts) -> Option<Problem> {
    let mut staying = Vec::from_iter(nodes.iter().filter(|node| node.state == NodeState::In));
    staying.sort_by_key(|node| node.id);
    let disks = staying
        .iter()
        .map(|node| Some((node.disk_id()?, node.capacity())));
    judge(&disks.collect::<Option<Vec<_>>>()?, redundancy)
}

/// Does the same for disks in the order in which they were added.
fn judge(all: &[(DiskId, Disk)], redundancy: &RedundancyFacts) -> Option<Problem> {
    // Compare empty stores, so that the result does not change while data moves to a new disk. The
    // size of a disk that is down is unknown.
    let emptied = all.iter().map(|(_, disk)| {
        Some(Disk {
            writable_bytes: Some(disk.writable_bytes?.saturating_add(disk.used_bytes)),
            ..disk.clone()
        })
    });
    let disks: Vec<Disk> = emptied.collect::<Option<_>>()?;
    let size = |disk: &Disk| disk.writable_bytes.unwrap_or(0);

    let mut domains = BTreeMap::<&str, u128>::new();
    let mut servers = BTreeMap::<(&str, &str), u128>::new();
    for ((id, _), disk) in all.iter().zip(&disks) {
        *domains.entry(&disk.domain).or_default() += u128::from(size(disk));
        *servers.entry((&disk.domain, &id.server)).or_default() += u128::from(size(disk));
    }
    let (largest, _) = domains.iter().max_by_key(|(_, bytes)| **bytes)?;
    let others = servers.iter().filter(|((domain, _), _)| domain != largest);
    let ((_, next_server), _) =
        others.min_by_key(|((domain, _), bytes)| (domains[domain], **bytes))?;

    let newest = disks.iter().rposition(|disk| disk.domain == *largest)?;
    let mut before = disks.clone();
    let added = before.remove(newest);
    // Directories on one file system share its space, which is another problem.
    if added.pool.is_some() && before.iter().any(|disk| disk.pool == added.pool) {
        return None;
    }

    let layout = |disks| Layout {
        disks,
        scheme: redundancy.scheme,
        copies: u8::try_from(redundancy.copies).unwrap_or(u8::MAX),
        quorum: redundancy.write_quorum,
    };
    let (with, without) = (layout(&disks), layout(&before));
    // A disk that allows more copies or a wider stripe was not added in vain.
    if with.protection() != without.protection() {
        return None;
    }
    let (with, without) = (with.fill(), without.fill());
    let gain = (with.usable_bytes.saturating_sub(without.usable_bytes))
        .max(with.protected_bytes.saturating_sub(without.protected_bytes));
    (gain < size(&added).min(without.usable_bytes) / NEGLIGIBLE_PART).then(|| {
        Problem::DiskAddsNoSpace {
            disk: all[newest].0.clone(),
            next_server: next_server.to_string(),
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses disks such as `a4`, which is a disk of 4 TB in server a.
    fn disks(text: &str) -> Vec<(DiskId, Disk)> {
        let disk = |(slot, word): (u32, &str)| {
            let (server, terabytes) = word.split_at(1);
            let bytes = terabytes.parse::<u64>().unwrap() * 1_000_000_000_000;
            let disk = Disk {
                domain: server.into(),
                pool: Some(slot.into()),
                weight: domain::capacity::weight(bytes),
                writable_bytes: Some(bytes),
                used_bytes: 0,
            };
            (DiskId::new(server, slot), disk)
        };
        (1..).zip(text.split(' ')).map(disk).collect()
    }

    fn note(disks: &[(DiskId, Disk)], scheme: &str) -> Option<String> {
        let redundancy = RedundancyFacts {
            scheme: scheme.parse().ok(),
            copies: 3,
            write_quorum: 2,
            ..RedundancyFacts::default()
        };
        judge(disks, &redundancy).map(|problem| match problem {
            Problem::DiskAddsNoSpace { disk, next_server } => format!("{disk} {next_server}"),
            other => panic!("{other:?}"),
        })
    }

    #[test]
    fn names_the_disk_and_the_smallest_server() {
        #[rustfmt::skip]
        let cases = [
            ("equal servers",           "a4 b4 c4",             "copies", None),
            ("a second disk",           "a4 b4 c4 a4",          "copies", Some("a:disk4 b")),
            ("the advice was followed", "a4 b4 c4 a4 b4",       "copies", None),
            ("a small server",          "a4 b4 c2 a4",          "copies", Some("a:disk4 c")),
            ("the small one grows",     "a4 b4 c2 c2",          "copies", None),
            ("a large first disk",      "a16 b4 c4",            "copies", None),
            ("enough other servers",    "a4 b4 c4 d4 e4 a4",    "copies", None),
            ("a huge new server",       "a1 b1 c1 d999",        "copies", None),
            ("a third copy",            "a4 b4 a4",             "copies", None),
            ("two of three copies",     "a4 b4 a4 b4 a4",       "copies", None),
            ("two servers",             "a4 b4 a4 a4",          "copies", Some("a:disk4 b")),
            ("one server",              "a4 a4 a4 a4",          "copies", None),
            ("equal stripes",           "a4 a4 b4 b4 c4 c4",    "4+2",    None),
            ("a seventh disk",          "a4 a4 b4 b4 c4 c4 c4", "4+2",    Some("c:disk7 a")),
        ];
        for (case, text, scheme, expected) in cases {
            assert_eq!(note(&disks(text), scheme).as_deref(), expected, "{case}");
        }
    }

    #[test]
    fn stored_data_does_not_change_the_note() {
        let mut full = disks("a4 b4 c4 a4");
        for (_, disk) in &mut full[..3] {
            disk.used_bytes = disk.writable_bytes.replace(0).unwrap();
        }
        assert_eq!(note(&full, "copies").as_deref(), Some("a:disk4 b"));
    }

    #[test]
    fn failed_and_shared_disks_are_left_to_their_warnings() {
        let mut failed = disks("a4 b4 c4 a4 b4");
        failed[4].1.writable_bytes = None;
        assert_eq!(note(&failed, "copies"), None);

        let mut shared = disks("a4 b4 c4 a4");
        shared[3].1.pool = shared[0].1.pool;
        assert_eq!(note(&shared, "copies"), None);
    }
}
