//! Finds out whether the compute threads have to wait for a core.
//!
//! While cores are idle, each hash is fastest on a thread of its own. On a busy machine, the same
//! hashes take less processor time together on one thread. The load of the system cannot tell these
//! cases apart in a container, so the threads compare the time that has passed with the processor
//! time that they have got.

use std::time::Duration;

use rustix::time::{ClockId, clock_gettime};

/// The amount of work after which [`Contention::are_cores_busy`] is set again. It spans several
/// time slices of the operating system's scheduler.
const WINDOW: Duration = Duration::from_millis(30);

/// The cores count as busy if the threads have waited for more than a quarter of their time. The
/// wake-ups of an idle core take less, and sharing a core with one other thread takes more.
const WAITING_PART: u32 = 4;

/// Returns the real time since some fixed moment.
pub(super) fn wall_time() -> Duration {
    read(ClockId::Monotonic)
}

fn read(clock: ClockId) -> Duration {
    Duration::try_from(clock_gettime(clock)).unwrap_or_default()
}

/// The real time and the processor time of a thread.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Times {
    pub wall: Duration,
    pub processor: Duration,
}

impl Times {
    /// Reads the clocks of this thread.
    pub fn now() -> Self {
        Self {
            wall: wall_time(),
            processor: read(ClockId::ThreadCPUTime),
        }
    }

    /// Returns the times since `self`, and sets `self` to now.
    pub fn lap(&mut self) -> Self {
        let last = std::mem::replace(self, Self::now());
        Self {
            wall: self.wall.saturating_sub(last.wall),
            processor: self.processor.saturating_sub(last.processor),
        }
    }
}

/// Whether the cores were busy in the last window, and the times of the current one.
#[derive(Debug, Default)]
pub(super) struct Contention {
    pub are_cores_busy: bool,
    /// Whether the threads have run for less than a third of their time.
    pub is_starved: bool,
    window: Times,
}

impl Contention {
    /// Records a period in which a thread has had work.
    pub fn add(&mut self, period: Times) {
        self.window.wall += period.wall;
        self.window.processor += period.processor;
        if self.window.wall >= WINDOW {
            let Times { wall, processor } = std::mem::take(&mut self.window);
            self.are_cores_busy = wall.saturating_sub(processor) > wall / WAITING_PART;
            self.is_starved = processor < wall / 3;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn state_follows_the_waits_of_a_whole_window() {
        let mut contention = Contention::default();
        // (ms of real time, ms of processor time, whether the cores are busy and the threads
        // starved afterwards)
        for (wall, processor, expected) in [
            (5, 1, [false, false]),
            (25, 25, [false, false]),
            (20, 10, [false, false]),
            (20, 10, [true, false]),
            (30, 9, [true, true]),
            (10, 10, [true, true]),
            (30, 29, [false, false]),
        ] {
            contention.add(Times {
                wall: Duration::from_millis(wall),
                processor: Duration::from_millis(processor),
            });
            let found = [contention.are_cores_busy, contention.is_starved];
            assert_eq!(found, expected, "{wall} {processor}");
        }
    }
}
