//! The memory that a command needs.

use std::time::Duration;

use anyhow::{Context, Result, ensure};
use tokio::process::Command;

use super::stores::kib_of;

/// Interval at which the peak memory is read. It cannot be read after the process has ended.
const INTERVAL: Duration = Duration::from_millis(5);

/// Runs a command that must succeed, and returns its peak memory in MiB.
pub async fn peak_mib(command: &mut Command) -> Result<u64> {
    let mut child = command.spawn()?;
    let status_file = format!("/proc/{}/status", child.id().context("it has ended")?);
    let mut mib = 0;
    let ended = loop {
        if let Ok(ended) = tokio::time::timeout(INTERVAL, child.wait()).await {
            break ended?;
        }
        let text = std::fs::read_to_string(&status_file).unwrap_or_default();
        mib = kib_of(&text, "VmHWM:").map_or(mib, |kib| kib as u64 >> 10);
    };
    ensure!(ended.success(), "it ended with {ended}, and had {mib} MiB");
    ensure!(mib > 0, "it ended before its memory could be read");
    Ok(mib)
}
