//! The runtime of a command, or of one start of a server.

use anyhow::{Context, Result};

/// Each disk limits its own jobs, and a thread starts only when one needs it. This is enough for
/// 250 slow disks, so that they never make the log or the tables wait for a thread.
const BLOCKING_THREADS: usize = 4096;

/// Runs `work` in a new runtime, and then ends all tasks that it has left.
pub fn block_on<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .max_blocking_threads(BLOCKING_THREADS)
        .enable_all()
        .build()
        .context("starting the runtime")?;
    let outcome = runtime.block_on(work);
    // A hanging disk must not keep the process from ending.
    runtime.shutdown_timeout(std::time::Duration::from_secs(2));
    outcome
}
