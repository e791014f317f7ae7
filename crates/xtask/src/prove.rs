//! `cargo xtask prove SUITE`: builds `kvfs` and the package `prove`, and runs a proof suite.
//!
//! Full runs use the release binary. `--quick` uses the dev binary of the tests, so that CI
//! compiles everything only once. In both cases, `KVFS_BIN` contains the path of the binary.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};
use serde_json::Value;

use crate::steps::{self, cargo, linted};
use crate::summary::{self, Counts};

/// All proof suites. The tests include their short form.
pub const SUITES: [&str; 10] = [
    "durability",
    "first-steps",
    "hostile-input",
    "coordinators",
    "erasure-coding",
    "faults",
    "healing",
    "s3",
    "speed",
    "web",
];

/// Runs a proof suite, or only the named sections of it. Returns whether all of them passed.
pub fn run(root: &Path, suite: &str, sections: &[&str], short: bool) -> Result<bool> {
    check(suite)?;
    let counts = if short {
        build_dev(root)?;
        quick(root, suite, sections)?
    } else {
        let (output, success) = full(root, suite, sections)?;
        summary::counts(&output, success, summary::plain)?
    };
    Ok(counts.failed == 0)
}

/// Builds everything that tests and short proofs need: all packages and targets with the dev
/// profile. Returns the output, which contains the warnings of clippy.
pub fn build_dev(root: &Path) -> Result<String> {
    let words = ["build", "--workspace", "--all-targets", "--locked"];
    let (output, success) = steps::run_and_keep(linted(root, &words))?;
    if !success {
        bail!("it does not compile");
    }
    Ok(output)
}

/// Runs the short form of a suite with the binaries of [`build_dev`].
pub fn quick(root: &Path, suite: &str, sections: &[&str]) -> Result<Counts> {
    let built = target(root)?.join("debug");
    let mut prove = steps::command(root, built.join("prove"), &[suite, "--quick"]);
    prove.args(sections);
    prove.env("KVFS_BIN", built.join("kvfs"));
    let (output, success) = output_of(prove)?;
    summary::counts(&output, success, summary::plain)
}

/// Runs the suite `speed` in full, and adds its ratios to a file in the target directory, next to
/// those of earlier commits. Returns whether it succeeded.
pub fn bench(root: &Path) -> Result<bool> {
    let (output, success) = full(root, "speed", &[])?;
    let describe = ["describe", "--always", "--dirty"];
    let version = steps::command(root, "git", &describe).output();
    let version = version.context("running git")?.stdout;
    let version = String::from_utf8_lossy(&version).trim().to_owned();

    let path = target(root)?.join("bench-history.txt");
    let mut history = std::fs::read_to_string(&path).unwrap_or_default();
    for line in output.lines().filter(|line| line.contains("; limit ")) {
        history += &format!("{version} {}\n", line.trim());
    }
    std::fs::write(&path, history).with_context(|| format!("writing {}", path.display()))?;
    println!("earlier results: {}", path.display());
    Ok(success)
}

fn full(root: &Path, suite: &str, sections: &[&str]) -> Result<(String, bool)> {
    // Two builds would select different features, and compile most crates twice.
    let mut build = cargo(root, &["build", "--release", "--locked"]);
    build.args(["--package", "kvfs", "--package", "prove"]);
    steps::run(build)?;

    let built = target(root)?.join("release");
    let mut prove = steps::command(root, built.join("prove"), &[suite]);
    prove.args(sections);
    prove.env("KVFS_BIN", built.join("kvfs"));
    output_of(prove)
}

fn output_of(prove: Command) -> Result<(String, bool)> {
    steps::run_and_keep(prove).context("is there a package `prove` in this workspace?")
}

/// Fails for an unknown suite, before anything is built.
fn check(suite: &str) -> Result<()> {
    if !SUITES.contains(&suite) {
        bail!(
            "unknown suite {suite:?}; expected one of {}",
            SUITES.join(", ")
        );
    }
    Ok(())
}

/// Returns cargo's target directory.
pub fn target(root: &Path) -> Result<PathBuf> {
    let output = cargo(root, &["metadata", "--no-deps", "--format-version", "1"])
        .output()
        .context("cargo metadata")?;
    let metadata: Value =
        serde_json::from_slice(&output.stdout).context("parsing the output of cargo metadata")?;
    let target = metadata["target_directory"]
        .as_str()
        .context("the output of cargo metadata has no target directory")?;
    Ok(target.into())
}
