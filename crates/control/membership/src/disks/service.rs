//! Decides whether a running server uses what it finds at the path of a disk.
//!
//! The first matching row applies:
//!
//! | The path | [`Verdict`] |
//! |---|---|
//! | cannot be read | `Unreadable` |
//! | has the label of another server or slot, or the disk header of another cluster | `Foreign` |
//! | has no directory, and none may be created | `Absent` |
//! | has no disk header | `Vacant` |
//! | has a disk that waits for a command | `Held` |
//! | is none of these | `Use` |
//!
//! A [`Hold`] belongs to one disk, and not to its path. So a new disk needs no command merely
//! because the old one was detached.
//!
//! After a failed sync, the page cache can hold data that the disk lacks, so no check proves
//! anything until the disk has been unmounted. Even then, only an operator returns it.

use std::time::Duration;

use admin_api::endpoints::responses::{DiskCondition, DiskHold};

use super::{Disk, Inspection};

/// A disk that fails within this time after its return waits for a command. A loose cable would
/// otherwise interrupt requests again and again. The value is a guess.
const PROBATION: Duration = Duration::from_secs(24 * 3600);

/// The reason why one disk waits for a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Hold {
    /// The incarnation in the disk's header, an id from its formatting.
    pub incarnation: String,
    /// The reason.
    pub reason: DiskHold,
}

/// Why a server looks at a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Occasion {
    /// The server starts.
    Start,
    /// The server watches the path.
    Watch,
    /// Objects depend on a disk that has failed to sync, and an operator wants to read them.
    Read,
    /// An operator has attached the disk.
    Attach {
        /// Whether the operator vouches for an empty page cache.
        force: bool,
    },
}

/// The facts about a path.
#[derive(Clone, Copy, Debug)]
pub struct Facts<'a> {
    /// The name of this server.
    pub server: &'a str,
    /// The id of its cluster, once it is known.
    pub cluster: Option<&'a str>,
    /// The record of the slot.
    pub disk: &'a Disk,
    /// What is at the path now.
    pub found: &'a Inspection,
    /// The last hold in this slot, which may belong to another disk than the one that was found.
    pub hold: Option<&'a Hold>,
    /// Why the server looks.
    pub occasion: Occasion,
}

/// What to do with a path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// Try again later.
    Unreadable(DiskCondition),
    /// Leave the disk untouched.
    Foreign,
    /// Wait for the directory.
    Absent,
    /// Offer the directory to the leader, and write nothing until the leader formats it.
    Vacant,
    /// Leave the disk untouched until an operator attaches it.
    Held(DiskHold),
    /// Open the disk. The leader then checks its identity and its files.
    Use,
}

/// Returns what to do with a path whose disk is not in use.
pub fn decide(facts: Facts<'_>) -> Verdict {
    let Facts { disk, found, .. } = facts;
    if let Some(fault) = found.fault {
        return Verdict::Unreadable(fault);
    }
    let is_other = |(server, slot): &(String, u32)| server != facts.server || *slot != disk.slot;
    if found.label.as_ref().is_some_and(is_other) {
        return Verdict::Foreign;
    }
    let Some(labels) = &found.disk_labels else {
        return if found.has_place_for(disk) {
            Verdict::Vacant
        } else {
            Verdict::Absent
        };
    };
    if facts.cluster.is_some_and(|own| own != labels.cluster()) {
        return Verdict::Foreign;
    }

    let incarnation = labels.disk_header.incarnation.to_string();
    let hold = facts.hold.filter(|hold| hold.incarnation == incarnation);
    let mut reason = hold.map(|hold| hold.reason);
    // A start opens a disk with the marker of a failed sync, which then only serves reads.
    let serves_reads = facts.occasion == Occasion::Start && reason.is_none();
    if found.has_failed_sync && !serves_reads && reason != Some(DiskHold::Remounted) {
        reason = Some(DiskHold::FailedSync);
    }
    match (reason, facts.occasion) {
        // Only the marker keeps the data node from accepting writes.
        (Some(DiskHold::FailedSync), Occasion::Read) if found.has_failed_sync => Verdict::Use,
        (None, _) | (_, Occasion::Attach { force: true }) => Verdict::Use,
        (Some(reason), Occasion::Attach { .. }) if reason != DiskHold::FailedSync => Verdict::Use,
        (Some(reason), _) => Verdict::Held(reason),
    }
}

/// Returns whether a disk that has just failed waits for a command. `since_return` is the time
/// since it has last returned by itself, if it has.
pub fn has_failed_again(since_return: Option<Duration>) -> bool {
    since_return.is_some_and(|time| time < PROBATION)
}

impl Hold {
    /// Returns the hold that applies after a further reason for a hold. For the same disk, nothing
    /// but a new failed sync replaces the memory of a failed sync.
    pub fn after(before: Option<Self>, new: Self) -> Self {
        let remains = |before: &Self| {
            before.incarnation == new.incarnation
                && matches!(before.reason, DiskHold::FailedSync | DiskHold::Remounted)
                && new.reason != DiskHold::FailedSync
        };
        before.filter(remains).unwrap_or(new)
    }

    /// Records that the disk's path has had another mount.
    pub fn note_unmount(&mut self) {
        if self.reason == DiskHold::FailedSync {
            self.reason = DiskHold::Remounted;
        }
    }
}

#[cfg(test)]
mod tests {
    use DiskHold::{Detached, FailedAgain, FailedSync, Remounted};
    use Occasion::{Read, Start, Watch};
    use Verdict::{Absent, Foreign, Held, Unreadable, Use, Vacant};
    use domain::Incarnation;

    use super::*;
    use crate::disks::examples::{disk, drive, inspections};

    const ATTACH: Occasion = Occasion::Attach { force: false };
    const FORCE: Occasion = Occasion::Attach { force: true };

    /// Returns an example inspection, whose disk header has the cluster 1 and the incarnation 1.
    fn found(kind: &str) -> Inspection {
        let all = inspections(&format!("x={kind}"));
        all.into_values().next().unwrap()
    }

    fn hold(incarnation: u64, reason: DiskHold) -> Hold {
        Hold {
            incarnation: Incarnation(incarnation).to_string(),
            reason,
        }
    }

    fn watching<'a>(disk: &'a Disk, found: &'a Inspection) -> Facts<'a> {
        Facts {
            server: "a",
            cluster: None,
            disk,
            found,
            hold: None,
            occasion: Watch,
        }
    }

    #[test]
    fn only_the_disk_of_this_slot_is_opened_even_by_force() {
        let dead = Unreadable(DiskCondition::Dead);
        #[rustfmt::skip]
        let table = [
            // case                   found   cluster  verdict
            ("its own disk",          "a1",   1,       Use),
            ("another slot",          "a2",   1,       Foreign),
            ("another server",        "b1",   1,       Foreign),
            ("another cluster",       "a1",   2,       Foreign),
            ("a new disk",            "new",  1,       Vacant),
            ("the bare mount point",  "bare", 1,       Vacant),
            ("no directory",          "gone", 1,       Absent),
            ("a dead disk",           "dead", 1,       dead),
        ];
        for (case, kind, cluster, expected) in table {
            let cluster = format!("{cluster:032x}");
            for occasion in [Start, Watch, FORCE] {
                let verdict = decide(Facts {
                    cluster: Some(&cluster),
                    occasion,
                    ..watching(&disk(1, "x"), &found(kind))
                });
                assert_eq!(verdict, expected, "{case}, {occasion:?}");
            }
        }
    }

    #[test]
    fn a_missing_directory_is_only_created_on_its_own_file_system() {
        #[rustfmt::skip]
        let table = [
            // case                         recorded         mounted     other files  verdict
            ("a new disk",                  Some("/mnt/d1"), "/mnt/d1",  false,       Vacant),
            ("a used disk",                 Some("/mnt/d1"), "/mnt/d1",  true,        Vacant),
            ("only the parent is mounted",  Some("/mnt/d1"), "/mnt",     false,       Absent),
            ("no record, and a new disk",   None,            "/mnt/d1",  false,       Vacant),
            ("no record, and a used disk",  None,            "/mnt/d1",  true,        Absent),
            ("no record, and no disk",      None,            "/mnt",     false,       Absent),
        ];
        for (case, recorded, mounted, has_other_files, expected) in table {
            let disk = Disk {
                mount_point: recorded.map(Into::into),
                ..disk(1, "/mnt/d1/minio")
            };
            let mut drive = drive("/mnt/d1/minio", mounted, 1);
            drive.has_other_files = has_other_files;
            let found = Inspection {
                drive: Some(drive),
                ..found("gone")
            };
            assert_eq!(decide(watching(&disk, &found)), expected, "{case}");
        }
    }

    #[test]
    fn a_held_disk_needs_a_command_and_a_failed_sync_an_unmount_too() {
        let of_other_disk = Some(hold(2, FailedSync));
        let own = |reason| Some(hold(1, reason));
        #[rustfmt::skip]
        let table = [
            // case                       hold              marker  occasion  verdict
            ("detached",                  own(Detached),    false,  Watch,    Held(Detached)),
            ("detached, at a start",      own(Detached),    false,  Start,    Held(Detached)),
            ("attached",                  own(Detached),    false,  ATTACH,   Use),
            ("failed twice",              own(FailedAgain), false,  Watch,    Held(FailedAgain)),
            ("failed twice, attached",    own(FailedAgain), false,  ATTACH,   Use),
            ("the hold of another disk",  of_other_disk,    false,  Watch,    Use),
            ("an unwritten marker",       own(FailedSync),  false,  Watch,    Held(FailedSync)),
            ("still mounted",             own(FailedSync),  true,   ATTACH,   Held(FailedSync)),
            ("still mounted, by force",   own(FailedSync),  true,   FORCE,    Use),
            ("for reads",                 own(FailedSync),  true,   Read,     Use),
            ("for reads, no marker",      own(FailedSync),  false,  Read,     Held(FailedSync)),
            ("mounted again",             own(Remounted),   true,   Watch,    Held(Remounted)),
            ("mounted again, attached",   own(Remounted),   true,   ATTACH,   Use),
            ("a marker, at a start",      None,             true,   Start,    Use),
            ("a marker, later",           None,             true,   Watch,    Held(FailedSync)),
            ("a marker, and detached",    own(Detached),    true,   ATTACH,   Held(FailedSync)),
        ];
        for (case, hold, has_failed_sync, occasion, expected) in table {
            let found = Inspection {
                has_failed_sync,
                ..found("a1")
            };
            let verdict = decide(Facts {
                hold: hold.as_ref(),
                occasion,
                ..watching(&disk(1, "x"), &found)
            });
            assert_eq!(verdict, expected, "{case}");
        }
    }

    #[test]
    fn no_other_hold_hides_a_failed_sync() {
        #[rustfmt::skip]
        let table = [
            // before             new                   after
            (hold(1, FailedSync), hold(1, Detached),    FailedSync),
            (hold(1, Remounted),  hold(1, FailedAgain), Remounted),
            (hold(1, Remounted),  hold(1, FailedSync),  FailedSync),
            (hold(1, Detached),   hold(1, FailedSync),  FailedSync),
            (hold(2, FailedSync), hold(1, Detached),    Detached),
        ];
        for (before, new, expected) in table {
            let case = format!("{before:?}, {new:?}");
            assert_eq!(Hold::after(Some(before), new), hold(1, expected), "{case}");
        }
    }

    #[test]
    fn only_a_failure_soon_after_a_return_needs_a_command() {
        assert!(!has_failed_again(None));
        assert!(has_failed_again(Some(PROBATION / 2)));
        assert!(!has_failed_again(Some(PROBATION)));
    }
}
