//! Ends a frozen process, so that its supervisor starts it again.
//!
//! A frozen runtime cannot report itself, so a plain thread looks at [`workers::activities`] once a
//! second. The process is frozen if a single poll of an async task lasts for a minute, or if no
//! timer runs for as long.
//!
//! A restart would not help in these cases, so they do not count:
//!
//! | Case | Why the watchdog does not count it |
//! |---|---|
//! | the process is paused | each check counts as one second, however late it comes |
//! | the machine is overloaded | for a runnable thread, only its processor time counts |
//! | a task waits for a quorum or a disk job | the task's poll has returned |
//! | a poll waits for a disk | all counts are reset, because other tasks may wait for that poll |
//!
//! Limits: a deadlock between async tasks goes unnoticed, because it looks like a wait for a
//! quorum. Without `/proc`, as on macOS, the state of a thread is unknown, so the whole duration of
//! a poll counts.

use std::collections::BTreeMap;
use std::io;
use std::path::Path;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::Duration;

use platform::workers::{self, Activity};
use tokio_util::task::AbortOnDropHandle;

const LOOK_EVERY: Duration = Duration::from_secs(1);

/// Time without progress after which the process exits. A poll usually takes microseconds, but the
/// margin is large because a false alarm fails running requests.
const FROZEN_AFTER: Duration = Duration::from_secs(60);

/// Time without progress after which the log names the stuck task. That happens early, because a
/// liveness probe may kill the process before the watchdog does.
const WARN_AFTER: Duration = Duration::from_secs(10);

/// The deadline of a shutdown, which includes the wait for running requests.
const STOP_WITHIN: Duration = Duration::from_secs(60);

/// The unit of processor times in `/proc` (`USER_HZ`).
const TICK_MS: u64 = 10;

/// The task name that the log shows when the runtime's timers have stopped.
const TIMERS: &str = "timers";

/// Watches the current runtime until it is dropped.
pub struct Watchdog {
    _thread: mpsc::Sender<()>,
    _timer: AbortOnDropHandle<()>,
}

impl Watchdog {
    /// Starts the watchdog thread. It also ends the process if `is_stopping` has returned `true`
    /// for a minute, because the shutdown then hangs.
    pub fn start(is_stopping: Box<dyn Fn() -> bool + Send>) -> io::Result<Self> {
        Self::start_with_pause(LOOK_EVERY, is_stopping)
    }

    fn start_with_pause(
        pause: Duration,
        is_stopping: Box<dyn Fn() -> bool + Send>,
    ) -> io::Result<Self> {
        workers::observe(crate::os::thread_directory);
        let (thread, dropped) = mpsc::channel();
        let watch = move || {
            let mut delays = Delays::default();
            let mut stopping = Duration::ZERO;
            while dropped.recv_timeout(pause) == Err(RecvTimeoutError::Timeout) {
                delays.look(workers::activities(), ThreadState::read);
                delays.report();
                if is_stopping() {
                    stopping += LOOK_EVERY;
                }
                if stopping >= STOP_WITHIN {
                    tracing::error!(deadline = ?STOP_WITHIN,
                        "the shutdown did not end in time; exiting without waiting for it");
                    exit();
                }
            }
        };
        std::thread::Builder::new()
            .name("watchdog".into())
            .spawn(watch)?;

        // This task wakes up periodically, so some thread shows progress as long as timers work.
        let timer = tokio::spawn(workers::watched(TIMERS, async move {
            loop {
                tokio::time::sleep(pause).await;
            }
        }));
        Ok(Self {
            _thread: thread,
            _timer: AbortOnDropHandle::new(timer),
        })
    }
}

/// Ends the process without a shutdown. That is as safe as a power failure.
pub fn exit() -> ! {
    crate::log_queue::flush();
    std::process::exit(platform::poison::abrupt_exit_code().into())
}

/// How long each thread, and the whole runtime, has made no progress.
#[derive(Default)]
struct Delays {
    threads: BTreeMap<usize, Delay>,
    of_timers: Duration,
    has_warned: bool,
}

#[derive(Default)]
struct Delay {
    activity: Activity,
    state: ThreadState,
    counted: Duration,
}

impl Delays {
    fn look(&mut self, activities: Vec<Activity>, state_of: impl Fn(&Path) -> Option<ThreadState>) {
        let mut earlier = std::mem::take(&mut self.threads);
        let mut is_alive = false;
        for activity in activities {
            let mut delay = earlier.remove(&activity.thread).unwrap_or_default();
            if delay.activity != activity {
                is_alive = true;
                delay = Delay {
                    activity,
                    ..Delay::default()
                };
            } else if activity.waits_for_disk {
                delay.state = ThreadState::WaitsForDisk;
            } else if activity.task.is_some() {
                let state = activity.directory.as_deref().and_then(&state_of);
                delay.count(state.unwrap_or_default());
                // A long poll can hold up the timers. It is already counted for its own thread, so
                // do not also count it as a stall of the runtime.
                is_alive = true;
            }
            self.threads.insert(delay.activity.thread, delay);
        }

        let waits = |delay: &Delay| delay.state == ThreadState::WaitsForDisk;
        let is_excused = self.threads.values().any(waits);
        if is_excused {
            for delay in self.threads.values_mut() {
                delay.counted = Duration::ZERO;
            }
        }
        self.of_timers = if is_alive || is_excused {
            Duration::ZERO
        } else {
            self.of_timers + LOOK_EVERY
        };
    }

    /// Returns the tasks that have been stuck for `limit`, each once.
    fn stuck_for(&self, limit: Duration) -> Vec<&'static str> {
        let late = self.threads.values().filter(|delay| delay.counted >= limit);
        let mut tasks: Vec<_> = late.filter_map(|delay| delay.activity.task).collect();
        if self.of_timers >= limit {
            tasks.push(TIMERS);
        }
        tasks.sort_unstable();
        tasks.dedup();
        tasks
    }

    fn report(&mut self) {
        let tasks = self.stuck_for(WARN_AFTER).join(", ");
        if !self.stuck_for(FROZEN_AFTER).is_empty() {
            tracing::error!(tasks, "the process is frozen, which is a bug; exiting");
            exit();
        }
        if !tasks.is_empty() && !self.has_warned {
            tracing::warn!(tasks, since = ?WARN_AFTER, "a task is stuck");
        }
        self.has_warned = !tasks.is_empty();
    }
}

impl Delay {
    fn count(&mut self, state: ThreadState) {
        self.counted += match (self.state, state) {
            (ThreadState::Runnable(before), ThreadState::Runnable(now)) => {
                now.saturating_sub(before)
            }
            (_, ThreadState::Sleeps) => LOOK_EVERY,
            _ => Duration::ZERO,
        };
        self.state = state;
    }
}

/// The state of a thread in the kernel's scheduler.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum ThreadState {
    /// The thread sleeps, for example while it waits for a lock.
    #[default]
    Sleeps,
    /// The thread runs or waits for a core, and has used this much processor time.
    Runnable(Duration),
    /// The thread waits for disk I/O, which includes swapping.
    WaitsForDisk,
}

impl ThreadState {
    /// Reads a thread's state, user time and system time, which are the fields 3, 14 and 15 of
    /// proc_pid_stat(5).
    fn read(directory: &Path) -> Option<Self> {
        let text = std::fs::read_to_string(directory.join("stat")).ok()?;
        let fields: Vec<_> = text.rsplit_once(") ")?.1.split(' ').collect();
        let ticks = |at: usize| fields.get(at)?.parse::<u64>().ok();
        Some(match fields[0] {
            "S" => Self::Sleeps,
            "D" => Self::WaitsForDisk,
            _ => Self::Runnable(Duration::from_millis((ticks(11)? + ticks(12)?) * TICK_MS)),
        })
    }
}

#[cfg(test)]
mod tests;
