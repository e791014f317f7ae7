//! After a failed sync, a store accepts no writes until an operator has intervened.
//!
//! After a failed `fsync` the kernel may mark the pages as clean and forget the error. A second
//! `fsync` then succeeds although the bytes are only in memory. So retrying proves nothing, and
//! neither does a new process, which would read the same memory. Therefore a store leaves a
//! [`Marker`] after a failed sync, and the process ends with [`EXIT_POISONED`]. Its supervisor must
//! not restart it. An operator must check the disk, clear the system's cache (by a reboot or by
//! unmounting), and remove the marker.
//!
//! Source: Rebello et al., "Can Applications Recover from fsync Failures?", USENIX ATC 2020.

use std::io::{self, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};

use crate::disk::{self, Disk};

/// Exit code of a process after a failed sync: `EX_IOERR` of sysexits.h. Use
/// `RestartPreventExitStatus=74` with systemd.
pub const EXIT_POISONED: u8 = 74;

/// Exit code of a process that stopped because of its disk and can be started again, for example
/// after the disk was full: `EX_TEMPFAIL`.
pub const EXIT_TRY_AGAIN: u8 = 75;

static MAY_RESTART: AtomicBool = AtomicBool::new(true);

/// Makes [`abrupt_exit_code`] return [`EXIT_POISONED`]. Call it before writing the marker in the
/// metadata's directory. That write can hang, and if the process is then ended without the marker,
/// only the exit code prevents its restart.
pub fn forbid_restart() {
    MAY_RESTART.store(false, Ordering::SeqCst);
}

/// Returns the exit code of a process that ends without a shutdown. Takes no lock.
pub fn abrupt_exit_code() -> u8 {
    if MAY_RESTART.load(Ordering::SeqCst) {
        EXIT_TRY_AGAIN
    } else {
        EXIT_POISONED
    }
}

/// A file in a store's directory with the reason why the store must not be used. Example:
/// `poisoned` contains the first error.
#[derive(Clone, Debug)]
pub struct Marker(PathBuf);

impl Marker {
    /// Returns the marker `name` of the store in `directory`.
    pub fn named(directory: &Path, name: &str) -> Self {
        Self(directory.join(name))
    }

    /// Returns the marker `poisoned` of the store in `directory`.
    pub fn of(directory: &Path) -> Self {
        Self::named(directory, "poisoned")
    }

    /// Returns the path of the marker.
    pub fn path(&self) -> &Path {
        &self.0
    }

    /// Returns the contents of the marker, if it exists. A marker that cannot be read counts as
    /// existing.
    pub fn read(&self, disk: &dyn Disk) -> Option<String> {
        match disk::read(disk, &self.0) {
            Ok(text) => Some(String::from_utf8_lossy(&text).trim().to_owned()),
            Err(error) if error.kind() == ErrorKind::NotFound => None,
            Err(error) => Some(format!(
                "the file that records the failure cannot be read: {error}"
            )),
        }
    }

    /// Writes the marker durably. If this fails, the supervisor must keep the process from starting
    /// again.
    pub fn leave(&self, disk: &dyn Disk, reason: &str) -> io::Result<()> {
        disk::replace(disk, &self.0, reason.as_bytes())
    }
}
