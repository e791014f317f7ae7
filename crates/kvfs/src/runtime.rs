//! The runtime of a command, or of one start of a server.

use std::time::Duration;

use anyhow::{Context, Result};

/// A hanging disk must not keep the process from ending.
const END_WITHIN: Duration = Duration::from_secs(2);

/// Runs `work` in a new runtime, and then ends all tasks that it has left.
pub fn block_on<T>(work: impl Future<Output = Result<T>>) -> Result<T> {
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    // A woken task would run next, so the tasks that send frames and proposals would find only one.
    // Without that, three servers serve an eighth more puts.
    #[cfg(tokio_unstable)]
    builder.disable_lifo_slot();
    let runtime = builder
        .enable_all()
        .build()
        .context("starting the runtime")?;
    let outcome = runtime.block_on(work);
    runtime.shutdown_timeout(END_WITHIN);
    bootstrap::disk_threads::drain(END_WITHIN);
    outcome
}
