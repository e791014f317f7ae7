//! Crashes of the files that small chunks share, and bugs that are injected into their code.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use harness::report::{at_most, number};

/// Number of crashes.
const CRASHES: u64 = 100_000;

#[test]
#[ignore = "soak test"]
fn segments_survive_crashes_soak() -> Result<()> {
    run()
}

/// Crashes random workloads before each change of the disk, and measures the space of overwrites.
fn run() -> Result<()> {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let output = Command::new(cargo)
        .args(["test", "--package", "dn", "--lib", "--locked"])
        .args(["segments::", "--", "--show-output"])
        .env("KVFS_CRASHES", CRASHES.to_string())
        .output()
        .context("running cargo test")?;
    let text = String::from_utf8_lossy(&output.stdout);
    ensure!(
        output.status.success(),
        "{text}{}",
        String::from_utf8_lossy(&output.stderr)
    );

    let before = |unit: &str| {
        let value = text.lines().find_map(|line| line.strip_suffix(unit));
        value.with_context(|| format!("the tests printed no line that ends with {unit:?}"))
    };
    let crashes: u64 = before(" crashes")?.parse()?;
    ensure!(crashes >= CRASHES, "there were only {crashes} crashes");
    number("crashes without a lost, wrong or returned chunk", crashes);

    let space: f64 = before(" times the live data")?.parse()?;
    let name = "space for each live byte, under steady overwriting";
    at_most(name, space, 1.3, "times")
}
