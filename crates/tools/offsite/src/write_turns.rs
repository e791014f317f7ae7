//! What the backup runs of a service share with the check and the pruning that run beside them.

use platform::sync::Mutex;
use tokio::sync::{Semaphore, SemaphorePermit};

/// Lets backup runs and the writes of check records take turns, and passes on a check's progress.
pub struct WriteTurns {
    turn: Semaphore,
    read_until: Mutex<Option<u32>>,
}

impl Default for WriteTurns {
    fn default() -> Self {
        Self {
            turn: Semaphore::new(1),
            read_until: Mutex::default(),
        }
    }
}

impl WriteTurns {
    /// Waits for the caller's turn, which lasts until the result is dropped. A backup run refuses
    /// to add its point if a check record was written meanwhile, so the two must not overlap.
    pub async fn take(&self) -> SemaphorePermit<'_> {
        let permit = self.turn.acquire().await;
        permit.expect("the semaphore is never closed")
    }

    /// Notes that the check has found all packs of its slice intact that lie before `position`.
    pub fn set_progress(&self, position: u32) {
        *self.read_until.lock() = Some(position);
    }

    /// Returns the check's position, if it has advanced since the last call.
    pub fn take_progress(&self) -> Option<u32> {
        self.read_until.lock().take()
    }
}
