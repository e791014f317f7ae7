//! Starts a scenario of the console. The scenarios are in the directory `console`.
//!
//! Each runs in a network of its own, so its servers can have addresses that are not loopback. Its
//! processes end with it.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use harness::binary;
use needs::Need;

/// The requirements of all scenarios.
pub const NEEDS: &[Need] = &[
    Need::Program("node"),
    Need::Program("chromium"),
    Need::Namespaces,
    Need::Axe,
];

/// Runs a scenario of `console/main.mjs`.
pub fn run(scenario: &str, quick: bool) -> Result<()> {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("src/web/console/main.mjs");
    let status = Command::new("unshare")
        .args(["--map-root-user", "--net", "--pid", "--fork"])
        .args(["--kill-child", "--mount-proc", "node"])
        .arg(script)
        .args([scenario, if quick { "short" } else { "long" }])
        .env("KVFS", binary()?)
        .env("AXE", needs::axe().context("axe-core is not installed")?)
        .status()
        .context("starting unshare")?;
    ensure!(status.success(), "{scenario} has failed: {status}");
    Ok(())
}
