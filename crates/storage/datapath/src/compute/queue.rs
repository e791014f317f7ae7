//! The queue of long jobs, and its threads. The threads start on demand, and never end.

use std::num::NonZero;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::LazyLock;
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};

use super::contention::{Contention, Times, wall_time};
use super::hash_job::{HashJob, SPEEDS, hash_slice};
use super::schedule::{Cores, Function, Schedule, Work};

/// The nice value of the threads. Beside a busy thread of normal priority, each of them gets a
/// third of the core. So small requests come first, but a busy machine does not starve uploads.
#[cfg(target_os = "linux")]
const NICE: i32 = 3;

pub(super) static QUEUE: LazyLock<Queue> = LazyLock::new(|| Queue {
    state: Mutex::default(),
    arrived: Condvar::new(),
    max_threads: std::thread::available_parallelism().map_or(1, NonZero::get),
});

pub(super) struct Queue {
    state: Mutex<State>,
    arrived: Condvar,
    max_threads: usize,
}

#[derive(Default)]
struct State {
    schedule: Schedule,
    contention: Contention,
    threads: usize,
    /// The number of threads that run a job.
    working: usize,
    /// When a thread was woken or started, if it has not looked at the jobs yet. Only one thread is
    /// woken at a time, and it wakes the next if it leaves work.
    woken_at: Option<Duration>,
}

impl Queue {
    pub fn push_function(&'static self, function: Function) {
        self.push(|schedule| schedule.add_function(function));
    }

    pub fn push_hashes(&'static self, jobs: Vec<HashJob>) {
        if !jobs.is_empty() {
            self.push(|schedule| jobs.into_iter().for_each(|job| schedule.add_hash(job)));
        }
    }

    fn push(&'static self, add: impl FnOnce(&mut Schedule)) {
        let mut state = self.state.lock();
        add(&mut state.schedule);
        self.wake_one(&mut state);
        // If the system refuses to start any thread, run the jobs on the calling thread.
        if state.threads == 0 {
            self.run_jobs(&mut state, Times::now());
        }
    }

    fn wake_one(&'static self, state: &mut State) {
        let has_work = state.schedule.has_work(state.contention.are_cores_busy);
        if state.woken_at.is_some() || !has_work {
            return;
        }
        let mut has_woken = self.arrived.notify_one();
        if !has_woken && state.threads < self.max_threads {
            let thread = std::thread::Builder::new().name("compute".into());
            has_woken = thread.spawn(|| self.serve()).is_ok();
            state.threads += usize::from(has_woken);
        }
        state.woken_at = has_woken.then(wall_time);
    }

    fn serve(&'static self) {
        // Only Linux has a nice value per thread. If the call fails, the thread keeps its normal
        // priority.
        #[cfg(target_os = "linux")]
        rustix::process::nice(NICE).ok();

        // The first thread measures the kernels, and must not hold the lock meanwhile.
        LazyLock::force(&SPEEDS);
        let mut state = self.state.lock();
        loop {
            // The time until this thread got a core counts as waiting.
            let mut since = Times::now();
            since.wall = state.woken_at.take().unwrap_or(since.wall);
            self.run_jobs(&mut state, since);
            self.arrived.wait(&mut state);
        }
    }

    /// Runs jobs until none is left for this thread.
    fn run_jobs(&'static self, state: &mut MutexGuard<'_, State>, mut since: Times) {
        loop {
            let cores = Cores {
                are_busy: state.contention.are_cores_busy,
                has_free_thread: state.working + 1 < self.max_threads,
            };
            let Some(work) = state.schedule.take(&SPEEDS, cores) else {
                return;
            };
            state.working += 1;
            self.wake_one(state);
            // After a panic, the callers find their channels closed and panic too, but this thread
            // survives to serve other jobs.
            let (ended, period) = MutexGuard::unlocked(state, || {
                let ended = match work {
                    Work::Function(function) => {
                        catch_unwind(AssertUnwindSafe(function)).ok();
                        None
                    }
                    Work::Slice(slice, mut jobs) => {
                        let left = catch_unwind(AssertUnwindSafe(move || {
                            hash_slice(slice.kernel, &mut jobs);
                            jobs.into_iter().filter_map(HashJob::next).collect()
                        }));
                        Some((slice, left.unwrap_or_default()))
                    }
                };
                (ended, since.lap())
            });
            state.working -= 1;
            state.contention.add(period);
            if let Some((slice, left)) = ended {
                state.schedule.end_slice(slice, left);
            }
            // The system would let a small request wait for the rest of this thread's time slice,
            // which is milliseconds. Offering the core costs nothing if nobody wants it, but on a
            // busy machine it gives up that time slice, so a starved thread does not offer it.
            if !state.contention.is_starved {
                MutexGuard::unlocked(state, std::thread::yield_now);
            }
        }
    }
}
