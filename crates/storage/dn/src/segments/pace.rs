//! Paces compaction while clients use the disk.
//!
//! Disks fill at the same rate, so they tend to compact at the same time. At full speed, they would
//! starve the clients together.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use api::pass::Share;
use platform::disk::prefill::{LONG_STEP, SEEK, SHORT_STEP};

use super::Segments;
use crate::error::DiskError;

/// The share of the disk's time that a paced compaction gets.
const SHARE: Share = Share::percent(10);

/// Maximum pause, so that compaction soon notices a disk that has become idle or full.
const MAX_REST: Duration = Duration::from_millis(500);

/// Compaction is not paced while all segments together are smaller than this, because it is brief.
const MIN_BYTES: u64 = 128 << 20;

/// Tells compaction how the disk is used.
pub trait Activity: Send + Sync {
    /// Returns the monotonic time if clients have used the disk recently, and otherwise `None`.
    fn now_if_used(&self) -> Option<Duration>;
}

impl Segments {
    /// Lets compaction give way to the clients that `activity` reports.
    pub fn pace_by(&self, activity: Arc<dyn Activity>) {
        self.activity.get_or_init(|| activity);
    }

    /// Returns the monotonic time if clients have used the disk recently.
    pub(super) fn now_if_used(&self) -> Option<Duration> {
        self.activity.get()?.now_if_used()
    }

    /// Returns the monotonic time if compaction is paced now, and `None` if it runs at full speed.
    pub(super) fn now_if_paced(&self) -> Option<Duration> {
        let now = self.now_if_used()?;
        let index = self.index().ok()?;
        let (written, needed) = (index.written(), index.needed());
        drop(index);
        (can_wait(written, needed) && matches!(self.space_while_full(), Ok(None))).then_some(now)
    }

    /// Pauses after a batch that began at `begun`, a result of [`Self::now_if_paced`]. Blocks, so
    /// the caller must hold no lock.
    pub(super) fn rest(&self, begun: Option<Duration>) -> Result<(), DiskError> {
        let Some((begun, now)) = begun.zip(self.now_if_paced()) else {
            return Ok(());
        };
        // The same job prepares the next segment, which cannot wait for a slow compaction.
        if self.needs_spare.swap(false, Ordering::Relaxed) {
            self.prepare_spare_paced()?;
        }
        // Simulated time stands still during a disk job, so a simulation never sleeps here.
        std::thread::sleep(SHARE.rest_after(now.saturating_sub(begun)).min(MAX_REST));
        Ok(())
    }
}

/// Returns how many bytes a compaction moves in its next batch. Puts wait while that batch is
/// written, so it is short while clients use the disk. `fastest` is the time of the fastest batch
/// that has run beside clients, which reveals a hard disk.
pub(super) fn batch_bytes(has_clients: bool, fastest: Option<Duration>) -> usize {
    let gives_way = has_clients && fastest.is_none_or(|fastest| fastest <= SEEK);
    (if gives_way { 2 * SHORT_STEP } else { LONG_STEP }) as usize
}

/// Returns whether segments with these totals may be compacted slowly. Once a third of the bytes
/// are unneeded, compaction has fallen too far behind.
fn can_wait(written: u64, needed: u64) -> bool {
    written >= MIN_BYTES && written.saturating_sub(needed) < written / 3
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_are_short_beside_clients_unless_the_disk_seeks() {
        let cases = [
            (true, None, 128),
            (true, Some(SEEK / 4), 128),
            (true, Some(4 * SEEK), 1024),
            (false, None, 1024),
        ];
        for (has_clients, fastest, kib) in cases {
            assert_eq!(batch_bytes(has_clients, fastest), kib << 10);
        }
    }

    #[test]
    fn compaction_hurries_if_it_is_brief_or_far_behind() {
        let cases = [(100, 80, false), (900, 740, true), (900, 600, false)];
        for (written_mib, needed_mib, expected) in cases {
            let found = can_wait(written_mib << 20, needed_mib << 20);
            assert_eq!(found, expected, "{needed_mib} of {written_mib} MiB");
        }
    }
}
