//! Decides whether a server accepts a replacement drive without an operator's command. This is
//! called a *refill*. A *slot* is the number of a disk within its server.
//!
//! The server then does what `kvfs disk replace` does, but under stricter conditions, because
//! nobody has confirmed that the drive is new. It checks them in the order of their cost:
//!
//! | Step | Condition | Otherwise |
//! |---|---|---|
//! | [`is_out_of_service`] | a slot is unused, but its drive has no fault | nothing is to do |
//! | [`classify`] | no recovery or restore is in progress | the registry may be outdated |
//! | [`classify`] | the slot is not being drained | an operator wants it to be empty |
//! | [`classify`] | the drive is empty, and the leader sees that too | it may have foreign data |
//! | [`super::new_drive`] | it is a new file system in the old one's place | it may be no drive |
//! | [`has_all_data`] | every object is readable without the old drive | objects would be lost |
//!
//! A refill happens without an operator, so the old drive does not count as given up. If it returns
//! to its place, the server accepts it again ([`is_former_drive`]), and the leader verifies and
//! uses its files.

use std::path::{Path, PathBuf};

use admin_api::endpoints::responses::{DiskCondition, DiskSwap, Mount};
use admin_api::status::WrongDirectory;
use admin_api::status::servers::Check;
use domain::NodeId;
use domain::registry::NodeState;
use domain::view::{Health, NodeView};

use super::LocalNode;
use crate::rows::Refill;

/// A registered slot, as its server and the leader see it.
#[derive(Clone, Copy, Debug)]
pub struct Slot {
    /// The condition of the drive, according to its server.
    pub condition: DiskCondition,
    /// The state of the data node in the registry.
    pub state: NodeState,
    /// What the leader finds instead of the registered directory, if that differs.
    pub directory: Option<WrongDirectory>,
    /// Whether the metadata is outdated, or deletes are on hold, as after a recovery or a restore.
    pub is_store_recovering: bool,
}

/// A drive that may be accepted in its slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Candidate {
    /// The drive is empty. Accept it if it is certain to be new, and the store [`has_all_data`].
    Empty,
    /// The drive has a disk header that the registry does not expect. Accept it if it
    /// [`is_former_drive`].
    Formatted,
}

/// Returns whether the cluster does not use a slot, although its server sees no fault there.
pub fn is_out_of_service(node: &NodeView, local: LocalNode) -> bool {
    (node.health != Health::Up || node.incarnation.is_none()) && local.fault.is_none()
}

/// Returns the kind of drive in a slot, or `None` if the slot must be left as it is.
pub fn classify(slot: Slot) -> Option<Candidate> {
    if slot.is_store_recovering || slot.state != NodeState::In {
        return None;
    }
    match (slot.condition, slot.directory?) {
        (DiskCondition::Good, _) => Some(Candidate::Formatted),
        (DiskCondition::Empty, WrongDirectory::Empty | WrongDirectory::New) => {
            Some(Candidate::Empty)
        }
        _ => None,
    }
}

/// Returns whether the disks that are up are certain to have every object. `check` is the leader's
/// forecast for the case that no further server stops.
pub fn has_all_data(check: &Check) -> bool {
    check.failure_forecast.has_all_data && check.pending.is_none()
}

/// Returns whether the drive in the slot of `node` is one that an earlier refill has replaced.
///
/// Returns `false` for a drive with the incarnation (the id from its formatting) that the refill
/// has accepted. If the leader refuses that drive, it is a rolled-back copy of the new drive. Also
/// returns `false` if the slot was never refilled, and an operator must then decide about its disk.
/// The same holds if the refill is outdated: `last` is the incarnation that the slot has had last,
/// if that is known, and it differs after `kvfs disk replace`.
pub fn is_former_drive(
    node: NodeId,
    local: LocalNode,
    refill: &Refill,
    last: Option<&str>,
) -> bool {
    match (local.disk_header, &refill.accepted_incarnation) {
        (Some(header), Some(accepted)) => {
            header.node == node
                && header.incarnation.to_string() != *accepted
                && last.is_none_or(|last| last == accepted)
        }
        _ => false,
    }
}

/// Returns whether a directory without a disk header may be a mount point whose drive is still to
/// be mounted, and whether the server must then restart. It must if the drive may bring another
/// data directory or a slot, or if the server does not watch the path yet.
pub fn awaits_mount(mount: &Mount, dedicated_at_start: &[PathBuf], is_watched: bool) -> bool {
    let needs_restart = !is_watched || mount.swap == DiskSwap::DataDirectory;
    needs_restart && !mount.condition.is_faulty() && !is_among(mount, dedicated_at_start)
}

/// Returns whether the path of `mount` is one of `disks`.
pub fn is_among(mount: &Mount, disks: &[PathBuf]) -> bool {
    disks.iter().any(|disk| disk == Path::new(&mount.path))
}

#[cfg(test)]
mod tests {
    use DiskCondition::{Dead, Empty, Good, NotMounted};
    use NodeState::{Draining, In};
    use domain::Incarnation;

    use super::*;
    use crate::disks::examples::{local, node};

    #[test]
    fn only_an_unused_slot_without_a_fault_is_examined() {
        #[rustfmt::skip]
        let table = [
            // case                   leader sees  server sees  examined
            ("a working disk",        "up",        "good",      false),
            ("a new drive",           "down",      "empty",     true),
            ("a given-up disk",       "lost",      "good",      true),
            ("a failed drive",        "down",      "dead",      false),
        ];
        for (case, registered, own, expected) in table {
            let found = is_out_of_service(&node(1, registered).unwrap(), local(own));
            assert_eq!(found, expected, "{case}");
        }
    }

    #[test]
    fn a_candidate_needs_the_server_and_the_leader_to_agree() {
        let [empty, new, other] = [
            WrongDirectory::Empty,
            WrongDirectory::New,
            WrongDirectory::Other,
        ]
        .map(Some);
        let [is_empty, is_formatted] = [Candidate::Empty, Candidate::Formatted].map(Some);
        #[rustfmt::skip]
        let table = [
            // case                     condition   state     leader  recovering  candidate
            ("a new drive",             Empty,      In,       empty,  false,      is_empty),
            ("after the repair delay",  Empty,      In,       new,    false,      is_empty),
            ("a drive with data",       Good,       In,       other,  false,      is_formatted),
            ("the registered drive",    Good,       In,       None,   false,      None),
            ("not probed yet",          Empty,      In,       None,   false,      None),
            ("the leader sees data",    Empty,      In,       other,  false,      None),
            ("a bare mount point",      NotMounted, In,       empty,  false,      None),
            ("a failed drive",          Dead,       In,       empty,  false,      None),
            ("a drained slot",          Empty,      Draining, empty,  false,      None),
            ("during a recovery",       Empty,      In,       empty,  true,       None),
            ("data, during a recovery", Good,       In,       other,  true,       None),
        ];
        for (case, condition, state, directory, is_store_recovering, expected) in table {
            let slot = Slot {
                condition,
                state,
                directory,
                is_store_recovering,
            };
            assert_eq!(classify(slot), expected, "{case}");
        }
    }

    #[test]
    fn a_late_mount_restarts_only_a_server_that_cannot_take_it_otherwise() {
        use DiskSwap::{DataDirectory, Live};
        #[rustfmt::skip]
        let table = [
            // case                   condition  at start  swap           watched  restarts
            ("mounted all the time",  Empty,     "x",      DataDirectory, true,    false),
            ("the data directory",    Empty,     "y",      DataDirectory, true,    true),
            ("a path without a slot", Empty,     "y",      Live,          false,   true),
            ("a watched path",        Empty,     "y",      Live,          true,    false),
            ("a failed drive",        Dead,      "y",      Live,          false,   false),
        ];
        for (case, condition, at_start, swap, is_watched, expected) in table {
            let mount = Mount {
                path: "x".into(),
                condition,
                swap,
                ..Mount::default()
            };
            let found = awaits_mount(&mount, &[at_start.into()], is_watched);
            assert_eq!(found, expected, "{case}");
        }
    }

    #[test]
    fn an_uncertain_forecast_does_not_give_up_the_old_drive() {
        for (is_complete, is_pending, expected) in [
            (true, false, true),
            (true, true, false),
            (false, false, false),
        ] {
            let mut check = Check {
                pending: is_pending.then(|| "a disk is being checked".into()),
                ..Check::default()
            };
            check.failure_forecast.has_all_data = is_complete;
            assert_eq!(has_all_data(&check), expected, "{check:?}");
        }
    }

    #[test]
    fn only_the_drive_that_a_refill_has_replaced_is_taken_back() {
        #[rustfmt::skip]
        let table = [
            // case                             node  drive    accepted  last     taken back
            ("the old drive",                   1,    "good",  Some(2),  Some(2), true),
            ("without a record of the slot",    1,    "good",  Some(2),  None,    true),
            ("accepted by hand, then given up", 1,    "good",  Some(2),  Some(1), false),
            ("after a replacement by hand",     1,    "good",  Some(2),  Some(3), false),
            ("a rolled-back copy of the new",   1,    "good",  Some(1),  Some(1), false),
            ("the drive of another slot",       2,    "good",  Some(2),  Some(2), false),
            ("a slot that was never refilled",  1,    "good",  None,     Some(2), false),
            ("an empty drive",                  1,    "empty", Some(2),  Some(2), false),
        ];
        for (case, id, drive, accepted, last, expected) in table {
            let last = last.map(|number| Incarnation(number).to_string());
            let refill = Refill {
                accepted_incarnation: accepted.map(|number| Incarnation(number).to_string()),
            };
            let found = is_former_drive(NodeId(id), local(drive), &refill, last.as_deref());
            assert_eq!(found, expected, "{case}");
        }
    }
}
