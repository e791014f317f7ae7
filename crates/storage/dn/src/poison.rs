//! After a failed sync, a node never accepts puts, touches or deletes again ([`platform::poison`]
//! explains why).
//!
//! Such a node is *poisoned*. It still serves reads, because each is verified. A marker file keeps
//! it poisoned across restarts. The coordinator counts the node as down, and later creates its
//! replicas again elsewhere.

use std::path::Path;

use api::ChunkError;
use platform::Disk;
use platform::poison::Marker;
use platform::sync::watch;

/// Whether a node's store is poisoned, and by which error.
#[derive(Debug)]
pub struct Poison {
    marker: Marker,
    reason: watch::Sender<Option<String>>,
}

impl Poison {
    /// Reads the marker in `directory`. An unreadable marker poisons the store as well.
    pub fn of(disk: &dyn Disk, directory: &Path) -> Self {
        let marker = Marker::of(directory);
        let reason = watch::Sender::new(marker.read(disk));
        Self { marker, reason }
    }

    /// Returns the first error, if there was one.
    pub fn reason(&self) -> Option<String> {
        self.reason.get()
    }

    /// Fails if the store is poisoned. Every function that changes the store calls this first.
    pub fn check(&self) -> Result<(), ChunkError> {
        match self.reason() {
            Some(reason) => Err(ChunkError::Poisoned { reason }),
            None => Ok(()),
        }
    }

    /// Poisons the store for `reason`, unless it is poisoned already. Returns the error for the
    /// caller.
    pub fn set(&self, disk: &dyn Disk, reason: String) -> ChunkError {
        let first = self.reason.send_if_modified(|known| {
            let first = known.is_none();
            known.get_or_insert(reason.clone());
            first
        });
        if first {
            tracing::error!(reason, marker = %self.marker.path().display(),
                "a sync failed, so this disk accepts no more writes; look for I/O errors in the \
                 kernel log, and see the status of the store for the next step");
            if let Err(error) = self.marker.leave(disk, &reason) {
                tracing::error!(%error,
                    "failed to record the disk failure, so the next start would trust data that \
                     may not be on the disk; do not restart this process until you have checked \
                     the disk and rebooted");
            }
        }
        ChunkError::Poisoned {
            reason: self.reason().unwrap_or(reason),
        }
    }

    /// Makes the store read-only until the next start. Unlike [`Self::set`], this writes no marker
    /// file.
    pub fn set_for_now(&self, reason: String) {
        tracing::error!(
            reason,
            "this disk accepts no writes until it is opened again; correct the reported cause, and \
             see the status of the store for the next step"
        );
        self.reason.send_replace(Some(reason));
    }

    /// Waits until the store is poisoned and returns the reason.
    pub fn poisoned(&self) -> impl Future<Output = String> + Send + use<> {
        let mut watching = self.reason.subscribe();
        async move {
            if let Ok(reason) = watching.wait_for(Option::is_some).await {
                return reason.clone().unwrap_or_default();
            }
            std::future::pending().await // The store is gone; nobody can poison it any more.
        }
    }
}
