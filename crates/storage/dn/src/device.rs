//! What the node knows about its device: whether it works, and which copies on it are damaged.
//!
//! Long after a device has failed, the kernel still returns free space, names, lengths and cached
//! bytes from memory. So only real I/O shows whether the device works. While a caller polls its
//! status, the node reads and verifies its *disk header*, the small file that identifies the node.
//! It does so with the page cache bypassed, by default once a second.
//!
//! If that read fails, or any other operation has failed since the last check, the node writes the
//! disk header again. It also writes a test file like the last file that it could not write, and
//! reads both back. If this fails too, the disk has failed: the status is an error until a later
//! check succeeds, and the coordinator counts the node as down.
//!
//! A single bad sector passes this check, so it only costs the chunks in it.

use std::collections::HashSet;
use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use domain::ChunkId;
use platform::sync::Mutex;

/// The shortest interval between two checks, and between two errors in the log.
const EVERY: Duration = Duration::from_secs(1);

/// Maximum number of damaged copies that are remembered, which take 2 MiB. Further damaged copies
/// are detected again when they are next read from the device.
const MAX_DAMAGED: usize = 1 << 16;

/// The state of a device.
#[derive(Default)]
pub(crate) struct Device {
    /// Whether an operation has failed since the last check.
    is_suspect: AtomicBool,
    /// The error of the last check.
    failure: Mutex<Option<String>>,
    /// Monotonic time at which the next check may begin. While a check runs, it is `Duration::MAX`,
    /// which keeps a second check from starting.
    due: Mutex<Duration>,
    /// Until this monotonic time, checks of a device without errors do not read the disk header.
    /// This implements read intervals of more than a second.
    rests_until: Mutex<Duration>,
    /// Monotonic time at which an error was last logged.
    logged: Mutex<Option<Duration>>,
    damaged: Mutex<HashSet<ChunkId>>,
}

impl Device {
    /// Logs a failed operation, and makes the next check include a write test.
    pub fn note(&self, error: &io::Error, now: Duration) {
        self.is_suspect.store(true, Ordering::Relaxed);
        let mut logged = self.logged.lock();
        if logged.is_none_or(|logged| now.saturating_sub(logged) >= EVERY) {
            *logged = Some(now);
            tracing::warn!(%error, "an operation on the disk failed");
        }
    }

    /// Returns whether a check is due. If so, the caller must call [`Self::check`].
    pub fn begin_check(&self, now: Duration) -> bool {
        let mut due = self.due.lock();
        let is_due = now >= *due;
        if is_due {
            *due = Duration::MAX;
        }
        is_due
    }

    /// Checks the device with `read`, and after any error also with `write`. `begun` is the time of
    /// [`Self::begin_check`]. A device without errors is read only once per `every`.
    pub fn check(
        &self,
        begun: Duration,
        every: Duration,
        read: impl Fn() -> io::Result<()>,
        write: impl Fn() -> io::Result<()>,
    ) {
        let is_suspect = self.is_suspect.swap(false, Ordering::Relaxed) || self.failure().is_some();
        let is_due = begun >= *self.rests_until.lock();
        if is_due {
            *self.rests_until.lock() = begun + every.saturating_sub(EVERY);
        }
        let checked = if is_suspect || (is_due && read().is_err()) {
            write().and_then(|()| read())
        } else {
            Ok(())
        };

        let error = checked
            .err()
            .filter(|error| !platform::disk::is_shortage(error));
        let before = std::mem::replace(
            &mut *self.failure.lock(),
            error.as_ref().map(ToString::to_string),
        );
        match (before, error) {
            (None, Some(error)) => {
                tracing::error!(%error,
                    "the disk of this node has failed; look for I/O errors in the kernel log, and \
                     see the status of the store for the next step")
            }
            (Some(_), None) => tracing::warn!("the disk of this node works again"),
            _ => {}
        }
        // The leader polls the status once a second. Making the next check due after half that time
        // ensures that each poll starts one.
        *self.due.lock() = begun + EVERY / 2;
    }

    /// Returns the error of the last check, if it failed.
    pub fn failure(&self) -> Option<String> {
        self.failure.lock().clone()
    }

    /// Records that the copy of a chunk is damaged, even if a later read should succeed.
    pub fn distrust(&self, id: ChunkId) {
        let mut damaged = self.damaged.lock();
        if damaged.len() < MAX_DAMAGED {
            damaged.insert(id);
        }
    }

    /// Records that the copy of a chunk was written again or removed.
    pub fn forget(&self, id: &ChunkId) {
        self.damaged.lock().remove(id);
    }

    /// Returns whether the copy of a chunk was found damaged.
    pub fn is_damaged(&self, id: &ChunkId) -> bool {
        self.damaged.lock().contains(id)
    }
}
