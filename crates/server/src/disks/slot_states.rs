//! What a running server currently knows about each *slot*, the number of a disk within the server.
//!
//! The watcher of a slot updates these facts, and is the only task that opens or closes the slot's
//! disk. Other tasks read the facts and leave requests, so none of them waits for a disk.

use std::collections::BTreeMap;
use std::time::Duration;

use admin_api::endpoints::responses::DiskHold;
use api::chunk_store::NodeIdentity;
use futures_util::future::join_all;
use membership::disks::service::Hold;
use membership::disks::{Disk, DiskLabels, Drive, Inspection, Inspections};
use platform::sync::{Mutex, watch};
use tokio::sync::Notify;
use tokio::time::Instant;

/// Longest wait for a fresh look at the disks. A watcher notices within a second that a hanging
/// disk was unmounted.
const LOOK_WITHIN: Duration = Duration::from_secs(2);

/// The states of all slots that this start uses.
pub struct SlotStates {
    /// The last inspection of each disk's path. That of the data directory has only its drive.
    pub found: Mutex<Inspections>,
    /// The states, by slot.
    pub all: BTreeMap<u32, SlotState>,
}

/// The state of one slot.
#[derive(Default)]
pub struct SlotState {
    /// The facts. Take no other lock while holding this one.
    pub facts: Mutex<SlotFacts>,
    /// Makes the watcher begin its next round at once.
    pub wake: Notify,
    /// The number of rounds that the watcher has finished.
    pub rounds: watch::Sender<u64>,
}

/// The facts about one slot.
#[derive(Clone, Default)]
pub struct SlotFacts {
    /// Whether the slot has a watcher. A data node in the data directory never gets one.
    pub is_watched: bool,
    /// Whether the slot has belonged to the cluster before its path was last inspected.
    pub was_registered: bool,
    /// The file system that the path had at the start, if the data directory is on that disk.
    pub data_file_system: Option<u64>,
    /// The labels that the disk at the path had when it was inspected. `None` if it was empty then.
    pub labels: Option<DiskLabels>,
    /// The header of the last formatted disk in this slot, even if that disk is gone.
    pub last_header: Option<NodeIdentity>,
    /// Whether that disk is still at the path, as far as the server knows.
    pub is_present: bool,
    /// The newest change that, according to any disk in this slot, the metadata backup lacks.
    pub unsaved: Option<u64>,
    /// The last reason to wait for a command. It may belong to an earlier disk.
    pub hold: Option<Hold>,
    /// Since when the disk in use has been failing or read-only.
    pub failing_since: Option<Instant>,
    /// The drive of the last formatted disk in this slot, as it was when that disk was opened.
    pub last_drive: Option<Drive>,
    /// The error with which the disk has last failed, or could not be opened.
    pub error: Option<String>,
    /// Whether the last attempt to open the disk has lacked a permission.
    pub is_denied: bool,
    /// Whether this start has registered an empty directory in a slot that already had a disk.
    pub was_taken: bool,
    /// Whether the server has no file open on the disk.
    pub is_released: bool,
    /// What the watcher is asked to do in its next round.
    pub request: Option<SlotRequest>,
    /// The drive that the server has asked the leader to accept, unless that has succeeded.
    pub acceptance: Option<Acceptance>,
    /// The last drive that the leader has refused to accept, and its reason.
    pub refusal: Option<(Drive, String)>,
}

/// A request of the server that the leader accept a drive. The request names only the slot, so it
/// would format any empty directory that has a data node when it arrives.
#[derive(Clone)]
pub struct Acceptance {
    /// The drive that has met the conditions.
    pub drive: Drive,
    /// Until when a request that has failed may still take effect. `None` while it is running.
    pub ends_at: Option<Instant>,
}

/// A request to the watcher of a slot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SlotRequest {
    /// Let go of the disk if it is still failing.
    Release,
    /// Let go of the disk, because an operator has detached it.
    Detach,
    /// Open the disk again, because an operator has attached it.
    Attach { force: bool },
    /// Open a disk with a failed sync for reads, because objects depend on it.
    Read,
}

impl SlotStates {
    /// Returns the states of the `used` disks, from what the start has found.
    pub fn new<'a>(
        used: impl Iterator<Item = &'a Disk>,
        labels: &BTreeMap<u32, DiskLabels>,
        found: Inspections,
    ) -> Self {
        let state_of = |disk: &Disk| {
            let own = disk.path.as_ref().and_then(|path| found.get(path));
            let own = own.filter(|own| own.has_data_dir);
            let drive = own.and_then(|own| own.drive.as_ref());
            let mut facts = SlotFacts {
                data_file_system: drive.map(|drive| drive.directory.file_system),
                was_registered: disk.is_registered,
                hold: disk.detached.clone().map(|incarnation| Hold {
                    incarnation,
                    reason: DiskHold::Detached,
                }),
                ..SlotFacts::default()
            };
            facts.note_labels(labels.get(&disk.slot).cloned());
            let state = SlotState {
                facts: Mutex::new(facts),
                ..SlotState::default()
            };
            (disk.slot, state)
        };
        let all = used.map(state_of).collect();
        Self {
            found: Mutex::new(found),
            all,
        }
    }

    /// Returns the facts about a slot. Those of an unused slot are empty.
    pub fn facts(&self, slot: u32) -> SlotFacts {
        let state = self.all.get(&slot);
        state.map_or_else(SlotFacts::default, |state| state.facts.lock().clone())
    }

    /// Lets all watchers look at their paths now, so that a command sees a mount from a moment ago.
    pub async fn reinspect(&self) {
        let looks = join_all(self.all.values().map(SlotState::reinspect));
        // The facts about a hanging disk stay as they are.
        tokio::time::timeout(LOOK_WITHIN, looks).await.ok();
    }
}

impl SlotState {
    /// Waits until the watcher, if there is one, has finished a round that began after this call.
    pub async fn reinspect(&self) {
        if !self.facts.lock().is_watched {
            return;
        }
        let mut rounds = self.rounds.subscribe();
        // The first round that ends may have begun earlier.
        for _ in 0..2 {
            self.wake.notify_one();
            // This cannot fail, because `self` owns the sender.
            rounds.changed().await.ok();
        }
    }
}

impl SlotFacts {
    /// Returns the header of the slot's disk, if that disk is at its path.
    pub fn header(&self) -> Option<NodeIdentity> {
        self.last_header.filter(|_| self.is_present)
    }

    /// Returns whether the open data directory is on a disk that has left the path. No new disk may
    /// take its place then, or the store would seem safe with its metadata on an unmounted drive.
    pub fn has_left_data_dir(&self, found: &Inspection) -> bool {
        let both = self.data_file_system.zip(found.drive.as_ref());
        both.is_some_and(|(at_start, now)| at_start != now.directory.file_system)
    }

    /// Returns whether the leader may be about to format this slot on behalf of another drive.
    pub fn is_accepting_other_than(&self, drive: &Drive, now: Instant) -> bool {
        self.acceptance.as_ref().is_some_and(|acceptance| {
            !acceptance.drive.is_same(drive) && acceptance.ends_at.is_none_or(|end| now < end)
        })
    }

    /// Returns why the leader has refused this drive, if the server is still trying to get it
    /// accepted.
    pub fn refusal_of(&self, drive: &Drive, now: Instant) -> Option<&str> {
        let (refused, reason) = self.refusal.as_ref()?;
        let ends_at = self.acceptance.as_ref()?.ends_at;
        let is_current = refused.is_same(drive) && ends_at.is_none_or(|end| now < end);
        is_current.then_some(reason.as_str())
    }

    /// Returns why the disk at the path waits for a command, if it does.
    pub fn held_for(&self) -> Option<DiskHold> {
        let hold = self.hold.as_ref()?;
        (hold.incarnation == self.header()?.incarnation.to_string()).then_some(hold.reason)
    }

    /// Returns whether the labels of the disk say that an operator has removed it.
    pub fn is_labelled_as_removed(&self) -> bool {
        self.labels.as_ref().is_some_and(|labels| labels.is_removed)
    }

    /// Makes the disk with this incarnation wait for a command.
    pub fn add_hold(&mut self, incarnation: String, reason: DiskHold) {
        let new = Hold {
            incarnation,
            reason,
        };
        self.hold = Some(Hold::after(self.hold.take(), new));
    }

    /// Records the labels of the slot's own disk, or that no such disk is at the path.
    pub fn note_labels(&mut self, labels: Option<DiskLabels>) {
        self.is_present = labels.is_some();
        if let Some(labels) = &labels {
            self.last_header = Some(labels.disk_header);
            self.unsaved = self.unsaved.max(labels.unsaved);
        }
        self.labels = labels;
    }
}

#[cfg(test)]
mod tests {
    use platform::disk::file_systems::{DirectoryId, MountEntry};

    use super::*;

    fn drive_on(file_system: u64) -> Drive {
        Drive {
            path: "/d1".into(),
            existing: "/d1".into(),
            directory: DirectoryId {
                file_system,
                inode: 1,
            },
            mount: MountEntry {
                point: "/d1".into(),
                id: file_system,
                is_whole: true,
            },
            has_other_files: false,
            has_files_beside: false,
            has_data_dir: false,
            required_owner: None,
        }
    }

    #[test]
    fn only_the_inspected_drive_is_offered_while_its_acceptance_can_take_effect() {
        let now = Instant::now();
        let later = now + Duration::from_secs(1);
        #[rustfmt::skip]
        let table = [
            // case                        at the path  ends at      is kept out
            ("the inspected drive",        2,           None,        false),
            ("the bare mount point",       1,           None,        true),
            ("soon after a failure",       1,           Some(later), true),
            ("long after a failure",       1,           Some(now),   false),
        ];
        for (case, file_system, ends_at, expected) in table {
            let drive = drive_on(2);
            let facts = SlotFacts {
                acceptance: Some(Acceptance { drive, ends_at }),
                ..SlotFacts::default()
            };
            let is_kept_out = facts.is_accepting_other_than(&drive_on(file_system), now);
            assert_eq!(is_kept_out, expected, "{case}");
        }
        assert!(!SlotFacts::default().is_accepting_other_than(&drive_on(1), now));
    }

    #[test]
    fn a_refusal_is_reported_only_for_its_drive_and_while_it_is_recent() {
        let now = Instant::now();
        let later = now + Duration::from_secs(1);
        let facts = SlotFacts {
            acceptance: Some(Acceptance {
                drive: drive_on(2),
                ends_at: Some(later),
            }),
            refusal: Some((drive_on(2), "read-only".into())),
            ..SlotFacts::default()
        };
        assert_eq!(facts.refusal_of(&drive_on(2), now), Some("read-only"));
        assert_eq!(facts.refusal_of(&drive_on(1), now), None);
        assert_eq!(facts.refusal_of(&drive_on(2), later), None);
    }

    #[test]
    fn only_another_file_system_in_the_place_of_the_data_directory_is_kept_out() {
        let found = Inspection {
            drive: Some(drive_on(2)),
            ..Inspection::default()
        };
        for (data_file_system, expected) in [(Some(1), true), (Some(2), false), (None, false)] {
            let facts = SlotFacts {
                data_file_system,
                ..SlotFacts::default()
            };
            let has_left = facts.has_left_data_dir(&found);
            assert_eq!(has_left, expected, "{data_file_system:?}");
        }
    }
}
