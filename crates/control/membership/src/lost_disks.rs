//! The values of `kvfs cluster recover --lost`, which confirm that absent disks will not return.
//!
//! Absent disks may hold changes that no other disk has, and a disk that is not mounted looks the
//! same as a lost one. So a recovery needs the operator's word for them. A value has one of two
//! forms:
//!
//! | Value | Confirms the loss of | Advised for |
//! |---|---|---|
//! | `a` | all absent disks of the server `a` | a server that does not respond |
//! | `a:/mnt/d1` or `a:disk1` | the disk that used to be there | a server that is running |
//!
//! Neither form removes a server from the cluster.

use admin_api::endpoints::responses::{DiskCondition, Mount};
use domain::member::DiskId;

/// Returns the name of the server in a value.
pub fn server_of(value: &str) -> &str {
    value.split_once(':').map_or(value, |(server, _)| server)
}

/// Returns whether a recovery can read no disk of the store at this mount point.
pub fn lacks_disk(mount: &Mount) -> bool {
    !matches!(
        mount.condition,
        DiskCondition::Good | DiskCondition::ReadOnly
    )
}

/// Returns the value for the disk that used to be at a mount point of a running server.
pub fn value_of_mount(server: &str, mount: &Mount) -> String {
    // A printed command must work as it is, and both the shell and the flag split their input.
    let is_plain = |letter: char| letter.is_alphanumeric() || "/._-+@:".contains(letter);
    if mount.path.chars().all(is_plain) {
        format!("{server}:{}", mount.path)
    } else {
        value_of_slot(server, mount.slot)
    }
}

/// Returns the value for a registered disk. `mounts` are those of its server, or `None` if that
/// server does not respond.
pub fn value_of_disk(disk: &DiskId, mounts: Option<&[Mount]>) -> String {
    let Some(mounts) = mounts else {
        return disk.server.clone();
    };
    match mounts.iter().find(|mount| mount.slot == disk.slot) {
        Some(mount) => value_of_mount(&disk.server, mount),
        None => value_of_slot(&disk.server, disk.slot),
    }
}

/// Returns whether the values in `lost` confirm the loss of a registered disk. `mounts` are those
/// of its server.
pub fn confirms(lost: &[String], disk: &DiskId, mounts: &[Mount]) -> bool {
    let server = disk.server.as_str();
    let slot = disk.slot;
    let has = |wanted: &str| lost.iter().any(|value| value == wanted);
    let is_named = |mount: &Mount| {
        has(&format!("{server}:{}", mount.path)) || has(&value_of_slot(server, mount.slot))
    };
    let has_its_path = match mounts.iter().find(|mount| mount.slot == slot) {
        Some(mount) => is_named(mount),
        // A server that has lost its data directory no longer knows where the disk was. It can have
        // been at any path that lacks a disk now.
        None => (mounts.iter()).any(|mount| lacks_disk(mount) && is_named(mount)),
    };
    has_its_path || has(server) || has(&value_of_slot(server, slot))
}

/// Describes the disks that these values stand for, as in "the old disk at a:/mnt/d1 and the disks
/// of b".
pub fn describe(lost: &[String]) -> String {
    let values = lost.iter().map(String::as_str);
    let (disks, servers): (Vec<_>, Vec<_>) = values.partition(|value| value.contains(':'));
    let mut parts = Vec::new();
    match disks.as_slice() {
        [] => {}
        [disk] => parts.push(format!("the old disk at {disk}")),
        _ => parts.push(format!("the old disks at {}", disks.join(" and "))),
    }
    if !servers.is_empty() {
        parts.push(format!("the disks of {}", servers.join(" and ")));
    }
    parts.join(" and ")
}

fn value_of_slot(server: &str, slot: u32) -> String {
    DiskId::new(server, slot).to_string()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the mounts of a server with new disks in the slots 1 and 5, and a good one in 2.
    fn mounts() -> [Mount; 3] {
        let disks = [
            (1, "/d1", DiskCondition::Empty),
            (2, "/d2", DiskCondition::Good),
            (5, "/d 5", DiskCondition::Empty),
        ];
        disks.map(|(slot, path, condition)| Mount {
            slot,
            path: path.into(),
            condition,
            ..Mount::default()
        })
    }

    fn values(list: &str) -> Vec<String> {
        list.split_terminator(',').map(String::from).collect()
    }

    #[test]
    fn a_value_confirms_only_the_disks_that_it_names() {
        #[rustfmt::skip]
        let table = [
            // case                               --lost     runs   slot  confirmed
            ("no value",                          "",        true,  1,    false),
            ("the server",                        "a",       true,  1,    true),
            ("another server",                    "b,b:/d1", true,  1,    false),
            ("the path",                          "a:/d1",   true,  1,    true),
            ("the slot",                          "a:disk1", true,  1,    true),
            ("the path of another disk",          "a:/d1",   true,  2,    false),
            ("a disk whose path is forgotten",    "a:/d1",   true,  3,    true),
            ("the same, and a working disk",      "a:/d2",   true,  3,    false),
            ("a silent server",                   "a",       false, 1,    true),
            ("one path of a silent server",       "a:/d1",   false, 1,    false),
        ];
        let mounts = mounts();
        for (case, lost, runs, slot, expected) in table {
            let mounts: &[Mount] = if runs { &mounts } else { &[] };
            let found = confirms(&values(lost), &DiskId::new("a", slot), mounts);
            assert_eq!(found, expected, "{case}");
        }
    }

    #[test]
    fn the_advised_value_confirms_its_disk() {
        #[rustfmt::skip]
        let table = [
            // case                  runs   slot  value
            ("a running server",     true,  1,    "a:/d1"),
            ("a forgotten path",     true,  3,    "a:disk3"),
            ("a path with a space",  true,  5,    "a:disk5"),
            ("a silent server",      false, 1,    "a"),
        ];
        let mounts = mounts();
        for (case, runs, slot, expected) in table {
            let disk = DiskId::new("a", slot);
            let mounts = runs.then_some(mounts.as_slice());
            let value = value_of_disk(&disk, mounts);
            assert_eq!((&*value, server_of(&value)), (expected, "a"), "{case}");
            assert!(confirms(&[value], &disk, mounts.unwrap_or_default()));
        }
    }

    #[test]
    fn a_description_speaks_of_disks() {
        for (lost, expected) in [
            ("a,b", "the disks of a and b"),
            ("a:/d1,b:/d1", "the old disks at a:/d1 and b:/d1"),
            ("a,b:/d1", "the old disk at b:/d1 and the disks of a"),
        ] {
            assert_eq!(describe(&values(lost)), expected);
        }
    }
}
