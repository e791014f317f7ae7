//! Keeps the worker threads of the runtime from blocking, and shows a watchdog what they do.
//!
//! One blocked worker can stop a whole process: the other workers may be asleep, and then none of
//! them polls the sockets and timers. So a task never waits for a file on its worker. It awaits
//! [`disk::run`](crate::disk::run), or calls [`blocking`] where it cannot await.

use std::cell::{Cell, OnceCell};
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::Notify;

use crate::sync::{Mutex, RwLock, RwLockReadGuard};

/// Number of threads that a runtime must have besides its workers. Each task in [`blocking`]
/// occupies one.
pub const SPARE_THREADS: usize = 512;

/// [`admit`] waits while this many tasks are in `blocking`. That many concurrent operations fill
/// the queue of an SSD, so more would gain nothing.
const MAX_ADMITTED: usize = SPARE_THREADS / 4;

static BLOCKED: AtomicUsize = AtomicUsize::new(0);
static UNBLOCKED: Notify = Notify::const_new();
static IDENTIFY: OnceLock<fn() -> Option<PathBuf>> = OnceLock::new();
static THREADS: Mutex<Vec<Weak<Mutex<Activity>>>> = Mutex::new(Vec::new());

/// A worker that `mark_worker` has marked holds this lock while it polls a task. So in the checked
/// lock order, it comes before every lock that a task takes.
static OUTERMOST: RwLock<()> = RwLock::new(());

thread_local! {
    static POLL: Cell<Option<RwLockReadGuard<'static, ()>>> = const { Cell::new(None) };
    static IS_WORKER: Cell<bool> = const { Cell::new(false) };
    static ACTIVITY: OnceCell<Arc<Mutex<Activity>>> = const { OnceCell::new() };
}

/// The current work of one thread.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Activity {
    /// An id that is unique among all threads that this process ever had.
    pub thread: usize,
    /// The directory of the thread in `/proc`.
    pub directory: Option<PathBuf>,
    /// The [`watched`] task that it is polling.
    pub task: Option<&'static str>,
    /// Rises with each poll, and with each sign of [`progress`].
    pub steps: u64,
    /// Whether the thread is in [`blocking`].
    pub waits_for_disk: bool,
}

/// Runs `work`, which may wait for a disk. On a worker, the other tasks first move to a spare
/// thread, so that they keep running. The caller must hold no lock.
pub fn blocking<T>(work: impl FnOnce() -> T) -> T {
    let mut work = Some(work);
    let mut result = None;
    run_blocking(&mut || result = work.take().map(|work| work()));
    result.expect("the work has run")
}

/// Waits while many tasks are in [`blocking`]. Call it before each request that may call
/// [`blocking`], so that the runtime does not run out of spare threads.
pub async fn admit() {
    while BLOCKED.load(Ordering::Relaxed) >= MAX_ADMITTED {
        UNBLOCKED.notified().await;
        if BLOCKED.load(Ordering::Relaxed) < MAX_ADMITTED {
            // Pass the wakeup on. This request may never block, and would then wake no other
            // waiter.
            return UNBLOCKED.notify_one();
        }
    }
}

/// Returns whether the spare threads are nearly used up. Work that cannot wait for [`admit`] should
/// then be refused.
pub fn are_threads_scarce() -> bool {
    BLOCKED.load(Ordering::Relaxed) >= SPARE_THREADS - MAX_ADMITTED
}

/// Marks or unmarks this thread as a worker that is polling a task of a server. Only test builds
/// call it.
pub fn mark_worker(is_worker: bool) {
    IS_WORKER.set(is_worker);
    POLL.set(None);
    if is_worker {
        POLL.set(Some(OUTERMOST.read()));
    }
}

/// With debug assertions, panics if a marked worker holds a lock. If that worker then waited for a
/// disk, other workers would block on the lock.
#[inline]
pub fn assert_holds_no_lock() {
    if cfg!(debug_assertions) && IS_WORKER.get() {
        // Take the outermost lock again. If another lock is held, the check of the lock order
        // panics.
        mark_worker(true);
    }
}

/// With debug assertions, panics if this thread is a worker that [`mark_worker`] has marked,
/// because a worker must not block.
#[inline]
pub fn assert_may_block() {
    debug_assert!(
        !IS_WORKER.get(),
        "file access on a worker of the runtime: use `disk::run` or `workers::blocking`"
    );
}

/// Runs `work`, and shows `name` in [`activities`] during each poll.
pub fn watched<F: Future>(name: &'static str, work: F) -> impl Future<Output = F::Output> {
    let mut work = Box::pin(work);
    std::future::poll_fn(move |context| {
        let _polling = Polling::begin(name);
        work.as_mut().poll(context)
    })
}

/// Tells the watchdog that a long poll of a future, such as one that scans all rows, is still
/// making progress.
pub fn progress() {
    record(|_| ());
}

/// Starts to record activities. `identify` returns [`Activity::directory`] for its thread.
pub fn observe(identify: fn() -> Option<PathBuf>) {
    IDENTIFY.get_or_init(|| identify);
}

/// Returns the threads that have polled a [`watched`] task since [`observe`], and still exist.
pub fn activities() -> Vec<Activity> {
    let mut threads = THREADS.lock();
    threads.retain(|thread| thread.strong_count() > 0);
    let alive = threads.iter().filter_map(Weak::upgrade);
    alive.map(|thread| thread.lock().clone()).collect()
}

fn run_blocking(work: &mut dyn FnMut()) {
    assert_holds_no_lock();
    let _blocked = Blocked::begin();
    let has_threads = |runtime: Handle| runtime.runtime_flavor() == RuntimeFlavor::MultiThread;
    if Handle::try_current().is_ok_and(has_threads) {
        tokio::task::block_in_place(work);
    } else {
        work();
    }
}

/// Applies `change` to this thread's `Activity`, and counts that as progress. Returns `None` if the
/// thread's activity is not being recorded.
fn record<T>(change: impl FnOnce(&mut Activity) -> T) -> Option<T> {
    ACTIVITY.with(|own| {
        let mut activity = own.get()?.lock();
        activity.steps += 1;
        Some(change(&mut activity))
    })
}

fn register(directory: Option<PathBuf>) -> Arc<Mutex<Activity>> {
    static NEXT: AtomicUsize = AtomicUsize::new(0);
    let activity = Arc::new(Mutex::new(Activity {
        thread: NEXT.fetch_add(1, Ordering::Relaxed),
        directory,
        ..Activity::default()
    }));
    THREADS.lock().push(Arc::downgrade(&activity));
    activity
}

/// Restores the name of the enclosing task, also after a panic.
struct Polling(Option<&'static str>);

impl Polling {
    fn begin(name: &'static str) -> Self {
        if let Some(identify) = IDENTIFY.get() {
            ACTIVITY.with(|own| _ = own.get_or_init(|| register(identify())));
        }
        Self(record(|activity| activity.task.replace(name)).flatten())
    }
}

impl Drop for Polling {
    fn drop(&mut self) {
        record(|activity| activity.task = self.0);
    }
}

/// Restores the state from before [`blocking`], also after a panic.
struct Blocked {
    was_worker: bool,
    was_waiting: bool,
    /// Whether the caller is a task of the runtime. Only tasks count in `BLOCKED`, because the
    /// dedicated disk threads take no spare thread.
    is_task: bool,
}

impl Blocked {
    fn begin() -> Self {
        let is_task = tokio::task::try_id().is_some();
        BLOCKED.fetch_add(is_task.into(), Ordering::Relaxed);
        let was_waiting = record(|own| std::mem::replace(&mut own.waits_for_disk, true));
        Self {
            was_worker: IS_WORKER.replace(false),
            was_waiting: was_waiting == Some(true),
            is_task,
        }
    }
}

impl Drop for Blocked {
    fn drop(&mut self) {
        IS_WORKER.set(self.was_worker);
        record(|own| own.waits_for_disk = self.was_waiting);
        if self.is_task && BLOCKED.fetch_sub(1, Ordering::Relaxed) == MAX_ADMITTED {
            UNBLOCKED.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::task::JoinSet;

    use super::*;

    #[test]
    fn timers_run_while_more_tasks_than_threads_wait_for_a_disk() {
        static DISK: OnceLock<()> = OnceLock::new();
        let mut runtime = tokio::runtime::Builder::new_multi_thread();
        runtime.worker_threads(2).enable_time();
        let runtime = runtime.max_blocking_threads(SPARE_THREADS).build().unwrap();

        let (begun, beginnings) = std::sync::mpsc::channel();
        let mut lookups = JoinSet::new();
        for _ in 0..2 * SPARE_THREADS {
            let begun = begun.clone();
            let lookup = async move {
                // waits: the timer is what is tested
                tokio::time::sleep(Duration::from_millis(1)).await;
                begun.send(()).unwrap();
                admit().await;
                blocking(|| DISK.wait());
            };
            lookups.spawn_on(lookup, runtime.handle());
        }
        let has_begun = |_| beginnings.recv_timeout(Duration::from_secs(120)).is_ok();
        let have_all_begun = (0..lookups.len()).all(has_begun);

        DISK.set(()).unwrap();
        runtime.block_on(lookups.join_all());
        assert!(have_all_begun);
    }
}
