//! Runs every fuzz target with a million inputs. The targets are in the files `fuzz.rs` of several
//! crates, and run with fewer inputs with the other tests.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use harness::report::number;

/// Executions of each target.
const EXECUTIONS: u64 = 1_000_000;

/// Number of tests in the modules named `fuzz`. If fewer run, the filter has missed some.
const TARGETS: usize = 40;

/// Uses the dev profile, because it checks arithmetic for overflows.
#[test]
#[ignore = "soak test"]
fn all_parsers_survive_a_million_inputs_soak() -> Result<()> {
    let cargo = std::env::var_os("CARGO").unwrap_or_else(|| "cargo".into());
    let output = Command::new(cargo)
        .args(["test", "--workspace"])
        .args(["--locked", "--lib", "--tests", "fuzz::"])
        // These are the unit tests of the fuzzing tools, which must not count as targets.
        .args(["--", "--skip", "fuzz::tests::"])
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
        passed >= TARGETS,
        "{passed} targets ran, expected {TARGETS}"
    );
    Ok(())
}
