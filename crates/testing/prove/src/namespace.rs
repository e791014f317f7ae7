//! Runs a section with a network and mounts of its own, by starting this program again.

use std::process::Command;

use anyhow::{Context, Result, ensure};

/// Runs `prove inside NAME` in new namespaces.
pub fn run_inside(name: &str, quick: bool) -> Result<()> {
    let outer = demos::net::outer()?;
    let status = Command::new(outer[0])
        .args(&outer[1..])
        .arg("--mount")
        .arg(std::env::current_exe()?)
        .args(["inside", name])
        .args(quick.then_some("--quick"))
        .status()
        .context("making a network namespace")?;
    ensure!(
        status.success(),
        "inside its network namespace it ended with {status}"
    );
    Ok(())
}
