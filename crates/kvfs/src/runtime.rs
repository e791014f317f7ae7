//! The runtime of a command, or of one start of a server.

use std::time::Duration;

use anyhow::{Context, Result};
use tokio::runtime::Builder;

/// Time to wait for the remaining tasks at the end, so that a hanging disk cannot keep the process
/// from exiting.
const END_WITHIN: Duration = Duration::from_secs(2);

/// Runs `work` in a new runtime, and then ends all tasks that it has left.
pub fn block_on<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    run(Builder::new_multi_thread(), work)
}

/// Does the same as [`block_on`] for a server. In test builds, a task panics if it accesses a file
/// directly, because that would block a worker thread.
pub fn serve<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    let mut builder = Builder::new_multi_thread();
    builder.thread_name("worker");
    #[cfg(all(debug_assertions, tokio_unstable))]
    builder
        .on_before_task_poll(|_| platform::workers::mark_worker(true))
        .on_after_task_poll(|_| platform::workers::mark_worker(false));
    run(builder, work)
}

fn run<T>(mut builder: Builder, work: impl Future<Output = Result<T>>) -> Result<T> {
    // Disable tokio's LIFO slot. With the slot, a woken task runs next, so the tasks that batch
    // messages to data nodes and Raft proposals would find only one item to batch. Without it,
    // three servers serve an eighth more puts. A build without `tokio_unstable` cannot disable the
    // slot, so `TEST_LIFO_SLOT` lets the stress test cover that case too.
    #[cfg(tokio_unstable)]
    if !cfg!(debug_assertions) || std::env::var_os("TEST_LIFO_SLOT").is_none() {
        builder.disable_lifo_slot();
    }
    let runtime = builder
        .max_blocking_threads(platform::workers::SPARE_THREADS)
        .enable_all()
        .build()
        .context("starting the runtime")?;
    let outcome = runtime.block_on(work);
    runtime.shutdown_timeout(END_WITHIN);
    bootstrap::disk_threads::drain(END_WITHIN);
    outcome
}

#[cfg(all(test, debug_assertions, tokio_unstable))]
mod tests {
    use bootstrap::RealDisk;
    use platform::Disk;

    use super::*;

    #[test]
    fn wait_for_a_disk_under_a_lock_panics() -> Result<()> {
        serve(async {
            let task = tokio::spawn(async {
                let lock = platform::sync::Mutex::new(());
                let _held = lock.lock();
                platform::workers::blocking(|| ());
            });
            assert!(task.await.is_err_and(|error| error.is_panic()));
            Ok(())
        })
    }

    #[test]
    fn file_access_panics_only_on_a_worker() -> Result<()> {
        let list = || RealDisk.list("/".as_ref());
        serve(async {
            let direct = tokio::spawn(async move { list() }).await;
            assert!(direct.is_err_and(|error| error.is_panic()));
            tokio::spawn(async move { platform::workers::blocking(list) }).await??;
            tokio::spawn(platform::disk::run(&RealDisk, list)).await??;
            Ok(())
        })
    }
}
