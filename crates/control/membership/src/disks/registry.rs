//! Decides how a server keeps the label files on its disks consistent with the *registry*, the
//! cluster's list of data nodes.
//!
//! | The disk | Action |
//! |---|---|
//! | is empty, faulty, or not up | nothing, until it works |
//! | is missing in restored metadata, and was not removed | it is registered again |
//! | is missing in the registry for another reason | it is labelled as removed |
//! | is registered | it is labelled once, and its size is recorded |
//!
//! The label matters after a restore. A backup lacks the disks that were added after it, and also
//! those that were removed before it. Only the label tells these two kinds apart.

use admin_api::endpoints::responses::Mount;
use domain::registry::NodeState;
use domain::view::{Health, NodeView};

use super::LocalNode;

/// The facts about a disk that this start uses.
#[derive(Clone, Copy, Debug)]
pub struct Facts<'a> {
    /// The disk's data node, as this server sees it.
    pub local: LocalNode,
    /// The data node in the leader's view, or `None` if the registry lacks it.
    pub registered: Option<&'a NodeView>,
    /// The generation of the metadata.
    pub generation: u64,
    /// Whether the start has found the label that says that the disk was removed.
    pub was_removed_at_start: bool,
    /// Whether this process has labelled the disk as removed. `None` if it has not written the
    /// disk's labels yet.
    pub labelled_as_removed: Option<bool>,
}

/// The next step for a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Action {
    /// Change nothing.
    Nothing,
    /// Add the disk to the registry, because it is newer than the restored metadata.
    RegisterAgain,
    /// Write the labels of the disk.
    Label {
        /// Whether the labels say that an operator has removed the disk.
        is_removed: bool,
    },
}

/// The effect of a disk's size on its weight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Resize {
    /// The weight to record in `server.toml`, if the size has changed.
    pub record: Option<u32>,
    /// The weight to set in the registry, if the size has changed and no operator has set one.
    pub register: Option<u32>,
}

/// Returns the next step for a disk. The metadata must not be outdated.
pub fn decide(disk: Facts<'_>) -> Action {
    let Some(header) = disk.local.disk_header else {
        return Action::Nothing;
    };
    // Leave a faulty disk alone. It could not store a label that says that it was removed, so it
    // would be taken for a disk that a restore has dropped, and be registered again.
    let is_down = |node: &NodeView| node.health != Health::Up;
    if disk.local.fault.is_some() || disk.registered.is_some_and(is_down) {
        return Action::Nothing;
    }

    let is_absent = disk.registered.is_none();
    let was_removed = disk
        .labelled_as_removed
        .unwrap_or(disk.was_removed_at_start);
    if is_absent && !was_removed && header.generation < disk.generation {
        Action::RegisterAgain
    } else if disk.labelled_as_removed == Some(is_absent) {
        Action::Nothing
    } else {
        Action::Label {
            is_removed: is_absent,
        }
    }
}

/// Returns whether a directory that the server has just registered sets the weight and the failure
/// domain of its slot. `is_slot_taken` says whether the registry had a disk in that slot before.
///
/// A server that has lost `server.toml` can assign an empty directory to a slot by its position in
/// the settings. The slot's real disk may only be unmounted, so the slot keeps its weight until a
/// new disk is accepted.
pub fn sets_labels(local: LocalNode, is_slot_taken: bool) -> bool {
    !is_slot_taken || local.disk_header.is_some()
}

/// Returns whether a disk may have replaced another disk since the start, and so needs the weight
/// of its own size. `at_start` is its description from the start. `may_be_taken` says whether its
/// slot may have had a disk of which this server has no record.
pub fn may_be_replacement(at_start: &Mount, had_disk_header: bool, may_be_taken: bool) -> bool {
    !had_disk_header && (at_start.is_replaced || may_be_taken)
}

/// Compares the weight that was `recorded` for a disk's size with the weight that is `measured`
/// now, and with the weight that is `registered`.
pub fn resize(recorded: Option<u32>, measured: Option<u32>, registered: u32) -> Resize {
    // Ignore changes of up to a tenth, because the size of a ZFS dataset varies, and each new
    // weight moves chunks.
    let is_near = |weight: u32| recorded.is_some_and(|old| old.abs_diff(weight) <= old / 10);
    let record = measured.filter(|weight| !is_near(*weight));
    Resize {
        record,
        register: record.filter(|_| is_near(registered)),
    }
}

/// Returns whether `kvfs cluster replace` has given up a data node of this server. The server
/// removes such a node once it has no copies. `is_used` says whether the server has its slot.
pub fn is_given_up(node: &NodeView, is_used: bool) -> bool {
    !is_used && node.incarnation.is_none() && node.state == NodeState::Draining
}

#[cfg(test)]
mod tests {
    use Action::Nothing;

    use super::*;
    use crate::disks::examples::{local, node};

    #[test]
    fn a_restore_brings_back_only_the_disks_that_were_not_removed() {
        let [label, remove] = [false, true].map(|is_removed| Action::Label { is_removed });
        let again = Action::RegisterAgain;
        #[rustfmt::skip]
        let table = [
            // case                    drive    registry  gen. removed labelled     action
            ("a usual start",          "good",  "up",     1,   false,  None,        label),
            ("already labelled",       "good",  "up",     1,   false,  Some(false), Nothing),
            ("an empty disk",          "empty", "up",     1,   false,  None,        Nothing),
            ("a disk that is down",    "good",  "down",   1,   false,  None,        Nothing),
            ("just removed",           "good",  "absent", 1,   false,  Some(false), remove),
            ("added again",            "good",  "up",     1,   true,   Some(true),  label),
            ("newer than a restore",   "good",  "absent", 2,   false,  None,        again),
            ("removed, then restored", "good",  "absent", 2,   true,   None,        remove),
            ("the same, in one run",   "good",  "absent", 2,   false,  Some(true),  Nothing),
            ("faulty after a restore", "dead",  "absent", 2,   false,  None,        Nothing),
        ];
        for (case, drive, registry, generation, was_removed, labelled, expected) in table {
            let registered = node(1, registry);
            let facts = Facts {
                local: local(drive),
                registered: registered.as_ref(),
                generation,
                was_removed_at_start: was_removed,
                labelled_as_removed: labelled,
            };
            assert_eq!(decide(facts), expected, "{case}");
        }
    }

    #[test]
    fn an_unmounted_drive_keeps_its_weight() {
        #[rustfmt::skip]
        let table = [
            // case                          drive    taken  sets labels
            ("a new slot",                   "empty", false, true),
            ("a slot of an unmounted drive", "empty", true,  false),
            ("a drive with data",            "good",  true,  true),
        ];
        for (case, drive, is_taken, expected) in table {
            let found = sets_labels(local(drive), is_taken);
            assert_eq!(found, expected, "{case}");
        }
    }

    #[test]
    fn a_replacement_gets_its_own_weight() {
        #[rustfmt::skip]
        let table = [
            // case                             known slot  header  taken    replacement
            ("the same disk",                   true,       true,   true,    false),
            ("an empty disk in a known slot",   true,       false,  false,   true),
            ("a further disk",                  false,      false,  false,   false),
            ("a drive that may have been lost", false,      false,  true,    true),
        ];
        for (case, is_replaced, had_header, may_be_taken, expected) in table {
            let mount = Mount {
                is_replaced,
                ..Mount::default()
            };
            let found = may_be_replacement(&mount, had_header, may_be_taken);
            assert_eq!(found, expected, "{case}");
        }
    }

    #[test]
    fn the_weight_follows_the_size_unless_an_operator_has_set_it() {
        #[rustfmt::skip]
        let table = [
            // case                   recorded   measured   registered  record     register
            ("a small change",        Some(100), Some(110), 100,        None,      None),
            ("a disk has grown",      Some(100), Some(111), 100,        Some(111), Some(111)),
            ("an operator's weight",  Some(100), Some(200), 50,         Some(200), None),
            ("the first measurement", None,      Some(200), 100,        Some(200), None),
            ("an unknown size",       Some(100), None,      100,        None,      None),
        ];
        for (case, recorded, measured, registered, record, register) in table {
            let found = resize(recorded, measured, registered);
            assert_eq!(found, Resize { record, register }, "{case}");
        }
    }

    #[test]
    fn only_a_lost_and_drained_node_without_a_slot_is_given_up() {
        for (registered, is_used, expected) in [
            ("lost draining", false, true),
            ("lost draining", true, false),
            ("lost", false, false),
            ("draining", false, false),
        ] {
            let found = is_given_up(&node(1, registered).unwrap(), is_used);
            assert_eq!(found, expected, "{registered}, {is_used}");
        }
    }
}
