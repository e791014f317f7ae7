//! Runs every fuzz target with a million inputs. The targets are in the files `fuzz.rs` of several
//! crates, and run with fewer inputs with the other tests.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use harness::report::number;

/// Executions of each target.
const EXECUTIONS: u64 = 1_000_000;

/// Targets that must be there: fewer would mean that some were not found.
const TARGETS: usize = 33;

/// The same for the parsers of S3.
const S3_TARGETS: usize = 15;

#[test]
#[ignore = "soak test"]
fn all_parsers_survive_a_million_inputs_soak() -> Result<()> {
    run()
}

#[test]
#[ignore = "soak test"]
fn s3_parsers_survive_a_million_inputs_soak() -> Result<()> {
    execute(&["--package", "s3", "--package", "simtest"], S3_TARGETS)
}

/// Runs them, on the dev profile, whose arithmetic is checked.
fn run() -> Result<()> {
    execute(&["--workspace"], TARGETS)
}

fn execute(packages: &[&str], targets: usize) -> Result<()> {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let output = Command::new(cargo)
        .arg("test")
        .args(packages)
        .args(["--locked", "--lib", "--tests", "fuzz::"])
        .env("BOLERO_RANDOM_ITERATIONS", EXECUTIONS.to_string())
        .output()
        .context("running cargo test")?;
    let text = String::from_utf8_lossy(&output.stdout);
    let passed = text
        .lines()
        .filter(|line| line.starts_with("test ") && line.ends_with(" ... ok"))
        .count();
    let failed: Vec<_> = text
        .lines()
        .filter(|line| line.ends_with(" ... FAILED"))
        .collect();
    number("fuzz targets", passed + failed.len());
    number("executions of each", EXECUTIONS);
    ensure!(
        output.status.success() && failed.is_empty(),
        "{failed:?}: {}",
        String::from_utf8_lossy(&output.stderr)
    );
    ensure!(
        passed >= targets,
        "{passed} targets ran, expected {targets}"
    );
    Ok(())
}
