//! The record of the first storage failure. It stops the group.
//!
//! After a failed write or `fsync` the state of the disk is unknown ([`platform::poison`]). So
//! nothing is retried. The failure is recorded here, the log and the tables refuse all further
//! writes, and the process exits. Only the first reason is kept, because later ones follow from it.
//! A failed write also leaves a *poison marker*, a file that tells the next process not to trust
//! the disk. There is no marker if the disk was full or if too many files were open: these errors
//! say nothing about the disk's contents.
//!
//! Damaged tables stop the group as well. They leave a marker file of their own. Otherwise a
//! restarted process would serve the tables until it happened to read the damaged part again.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};

use platform::disk::Disk;
use platform::poison::Marker;
use platform::sync::watch;
use platform::workers::blocking;

use crate::error::ConsensusError;

/// Name of the marker for damaged tables.
const DAMAGED: &str = "damaged";

/// Why a call was refused before it reached the disk.
///
/// No [`io::ErrorKind`] can express this, because a file system may return any of them.
#[derive(Clone, Debug, thiserror::Error)]
pub(crate) enum NotAttempted {
    #[error("storage failed before: {0}")]
    FailedBefore(String),
    #[error("the log is closed")]
    LogClosed,
}

impl NotAttempted {
    /// Returns the refusal inside `error`, or `None` for any other error.
    pub(crate) fn of(error: &io::Error) -> Option<&Self> {
        error.get_ref()?.downcast_ref()
    }
}

/// The first storage failure of a group. Clones share their state.
#[derive(Clone)]
pub(crate) struct Failure(Arc<Shared>);

struct Shared {
    first: watch::Sender<Option<String>>,
    marker: Marker,
    marked: AtomicBool,
    /// The first damage that this process has found.
    damage: OnceLock<String>,
    directory: PathBuf,
    disk: Arc<dyn Disk>,
}

impl Failure {
    /// Creates the record for the group in `directory`.
    pub(crate) fn new(directory: &Path, disk: Arc<dyn Disk>) -> Self {
        let (first, marked) = (watch::Sender::new(None), AtomicBool::new(false));
        Self(Arc::new(Shared {
            first,
            marker: Marker::of(directory),
            marked,
            damage: OnceLock::new(),
            directory: directory.to_owned(),
            disk,
        }))
    }

    /// Fails if an earlier process has left the poison marker.
    pub(crate) fn check_marker(&self) -> Result<(), ConsensusError> {
        match blocking(|| self.0.marker.read(self.0.disk.as_ref())) {
            Some(reason) => Err(ConsensusError::Poisoned {
                reason,
                marker: self.0.marker.path().to_owned(),
            }),
            None => Ok(()),
        }
    }

    /// Fails if an earlier process has found damage.
    pub(crate) fn check_damage_marker(&self) -> Result<(), ConsensusError> {
        let reason =
            blocking(|| Marker::named(&self.0.directory, DAMAGED).read(self.0.disk.as_ref()));
        reason.map_or(Ok(()), |reason| Err(self.damage_error(reason)))
    }

    /// Records that the tables must not be used, and leaves the marker.
    pub(crate) fn note_damage(&self, reason: &str) {
        // Ignore damage that is found after another failure. Writes were refused since then, which
        // alone can make the file look damaged.
        if self.get().is_some() || self.0.damage.set(reason.into()).is_err() {
            return;
        }
        let marker = Marker::named(&self.0.directory, DAMAGED);
        if let Err(error) = blocking(|| marker.leave(self.0.disk.as_ref(), reason)) {
            tracing::error!(%error,
                "failed to mark the tables as damaged, so the next start may not notice the \
                 damage; check the disk of the data directory before you restart");
        }
        self.note(self.damage_error(reason.into()).to_string());
    }

    fn damage_error(&self, reason: String) -> ConsensusError {
        let dir = self.0.directory.clone();
        ConsensusError::Damaged { reason, dir }
    }

    /// Fails if this process had a failure that an operator must check, even if its marker could
    /// not be written.
    pub(crate) fn check_poisoned(&self) -> Result<(), ConsensusError> {
        if let Some(reason) = self.0.damage.get() {
            return Err(self.damage_error(reason.clone()));
        }
        match (self.is_poisoned(), self.get()) {
            (true, reason) => Err(ConsensusError::Poisoned {
                reason: reason.unwrap_or_default(),
                marker: self.0.marker.path().to_owned(),
            }),
            _ => Ok(()),
        }
    }

    /// Records a failure, unless there was one before.
    pub(crate) fn note(&self, why: impl Into<String>) {
        let why = why.into();
        self.0.first.send_if_modified(|first| {
            if first.is_some() {
                return false;
            }
            tracing::error!(%why,
                "the storage of the metadata has failed, so this process must exit; check the \
                 disk of the data directory");
            *first = Some(why);
            true
        });
    }

    /// Records the error in `result`, if there is one, and returns `result`.
    pub(crate) fn noting<T>(&self, doing: &str, result: io::Result<T>) -> io::Result<T> {
        result.inspect_err(|error| self.note(format!("{doing}: {error}")))
    }

    /// Records the error of a write and leaves the marker. There is no marker if the disk was full,
    /// too many files were open, or the log was closed.
    pub(crate) fn noting_write<T>(&self, doing: &str, result: io::Result<T>) -> io::Result<T> {
        match &result {
            Err(error) if !platform::disk::is_shortage(error) => self.noting_sync(doing, result),
            _ => self.noting(doing, result),
        }
    }

    /// Records the error of a sync and leaves the marker, even if something else failed before.
    /// Ignores errors that only follow from an earlier failure.
    pub(crate) fn noting_sync<T>(&self, doing: &str, result: io::Result<T>) -> io::Result<T> {
        let own = result
            .as_ref()
            .is_err_and(|error| NotAttempted::of(error).is_none());
        // Set the flags before the failure is reported. The report makes the process exit, and the
        // flags select the exit code that forbids a restart. The marker file is written afterwards.
        let mark = own && !self.0.marked.swap(true, Ordering::AcqRel);
        if mark {
            platform::poison::forbid_restart();
        }
        let result = self.noting(doing, result);
        if let Err(error) = &result
            && mark
            && let Err(marking) = blocking(|| {
                self.0
                    .marker
                    .leave(self.0.disk.as_ref(), &format!("{doing}: {error}"))
            })
        {
            tracing::error!(%marking,
                "failed to record the disk failure, so the next start would trust data that may \
                 not be on the disk; do not restart this process until you have checked the disk \
                 and rebooted");
        }

        result
    }

    /// Returns `true` if an operator must check the disk before the group can start again.
    pub(crate) fn is_poisoned(&self) -> bool {
        self.0.marked.load(Ordering::Acquire) || self.0.damage.get().is_some()
    }

    /// Returns the first failure.
    pub(crate) fn get(&self) -> Option<String> {
        self.0.first.get()
    }

    /// Fails with [`NotAttempted`] after the first failure. Every write calls this first.
    pub(crate) fn check(&self) -> io::Result<()> {
        match self.get() {
            None => Ok(()),
            Some(why) => Err(io::Error::other(NotAttempted::FailedBefore(why))),
        }
    }

    /// Waits for the first failure and returns its reason.
    pub(crate) async fn wait(&self) -> String {
        let mut seen = self.0.first.subscribe();
        loop {
            if let Some(why) = seen.get_and_update() {
                return why;
            }
            // `self` owns the sender, so this only waits for a change.
            if seen.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::ErrorKind;

    use testkit::sim_disk::SimDisk;

    use super::*;

    fn failed(kinds: &[(bool, ErrorKind)]) -> (bool, bool) {
        let disk = SimDisk::new(1);
        let failure = Failure::new(Path::new("/"), Arc::new(disk.clone()));
        for (sync, kind) in kinds {
            let result = Err::<(), _>(io::Error::from(*kind));
            let noted = if *sync {
                failure.noting_sync("syncing", result)
            } else {
                failure.noting_write("writing", result)
            };
            assert!(noted.is_err() && failure.get().is_some());
        }

        (
            failure.is_poisoned(),
            Marker::of(Path::new("/")).read(&disk).is_some(),
        )
    }

    #[test]
    fn too_many_open_files_leave_no_marker() {
        let disk = SimDisk::new(1);
        let failure = Failure::new(Path::new("/"), Arc::new(disk.clone()));
        for errno in [23, 24] {
            assert!(
                failure
                    .noting_write("opening", Err::<(), _>(io::Error::from_raw_os_error(errno)))
                    .is_err()
            );
        }
        assert!(failure.get().is_some() && !failure.is_poisoned());
        assert_eq!(Marker::of(Path::new("/")).read(&disk), None);
    }

    #[test]
    fn refusals_after_a_full_disk_leave_no_marker() {
        let failure = Failure::new(Path::new("/"), Arc::new(SimDisk::new(1)));
        failure.note("the disk is full");
        assert!(failure.noting_write("writing", failure.check()).is_err());
        assert!(failure.noting_sync("syncing", failure.check()).is_err());
        assert!(!failure.is_poisoned());
    }

    #[test]
    fn what_leaves_the_marker() {
        use ErrorKind::{NotConnected, Other, QuotaExceeded, StorageFull};
        type Failures = &'static [(bool, ErrorKind)];
        let table: [(&str, Failures, bool); 7] = [
            ("a full disk", &[(false, StorageFull)], false),
            ("a full share of one", &[(false, QuotaExceeded)], false),
            ("a failed write", &[(false, Other)], true),
            ("a failed sync", &[(true, Other)], true),
            (
                "a sync for which there is no room",
                &[(true, StorageFull)],
                true,
            ),
            ("a lost FUSE mount", &[(true, NotConnected)], true),
            (
                "a failed sync behind a full disk",
                &[(false, StorageFull), (true, Other)],
                true,
            ),
        ];
        for (case, kinds, marked) in table {
            assert_eq!(failed(kinds), (marked, marked), "{case}");
        }
    }
}
