//! Slows applies down gradually if the checkpoints cannot keep up with them.
//!
//! A full write buffer stops all applies until a checkpoint has saved it, which takes many seconds
//! in large tables. So once the buffer is half full while a checkpoint is still running, each apply
//! is followed by a pause. The pause is in proportion to the share of the remaining room that the
//! apply has taken, and to the time that the checkpoint has been late. The room then lasts however
//! long the checkpoint takes, and small entries hardly wait.

use std::time::Duration;

use tokio::time::Instant;

use crate::tables::Store;

/// The time that a checkpoint is assumed to need when it has just become late. A guess.
const FIRST_ESTIMATE: Duration = Duration::from_secs(2);

/// Maximum pause after one apply. Reads wait for applies, and fail after two seconds.
const MAX_PAUSE: Duration = Duration::from_millis(500);

/// Interval in which a pause checks whether the checkpoint has ended.
const LOOK_EVERY: Duration = Duration::from_millis(10);

/// The state of the throttle between two applies.
#[derive(Clone, Default)]
pub(super) struct Throttle {
    /// When the checkpoint became late, and the room in the buffer after the last apply.
    late: Option<(Instant, usize)>,
}

impl Throttle {
    /// Pauses after an apply, if that is necessary.
    pub(super) async fn after_apply(&mut self, store: &Store) {
        let Some(room) = store.room_in_backlog() else {
            self.late = None;
            return;
        };
        let now = Instant::now();
        let (since, before) = self.late.unwrap_or((now, room));
        self.late = Some((since, room));

        let pause = pause(now - since, before, room);
        // Timers round up to a millisecond, which is too long for a small entry.
        if pause < Duration::from_millis(1) {
            return;
        }
        while now.elapsed() < pause && store.room_in_backlog().is_some() {
            tokio::time::sleep(pause.saturating_sub(now.elapsed()).min(LOOK_EVERY)).await;
        }
    }
}

/// Returns the pause after an apply that has reduced the room from `before` to `after` bytes.
fn pause(late: Duration, before: usize, after: usize) -> Duration {
    let share = before.saturating_sub(after) as f64 / after.max(1) as f64;
    (late + FIRST_ESTIMATE).mul_f64(share).min(MAX_PAUSE)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The entries are as large as an extent of stripes, and arrive without any gap.
    #[test]
    fn pauses_make_the_buffer_outlast_a_long_checkpoint() {
        const ENTRY_BYTES: usize = 800_000;
        let mut room: usize = 32 << 20;
        let mut late = Duration::ZERO;
        while late < Duration::from_secs(8) {
            assert!(room > ENTRY_BYTES, "the buffer is full after {late:?}");
            late += pause(late, room, room - ENTRY_BYTES);
            room -= ENTRY_BYTES;
        }

        assert!(pause(late, room, room - 100) < Duration::from_millis(1));
        assert_eq!(pause(late, room, 0), MAX_PAUSE);
        assert_eq!(pause(late, room, room + 1), Duration::ZERO);
    }
}
