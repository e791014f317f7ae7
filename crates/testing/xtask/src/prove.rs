//! `cargo xtask prove` and `cargo xtask bench`: build `kvfs` and its checks, and run them.
//!
//! Long forms and benchmarks use the release binary. Short forms use the dev binary of the tests,
//! so that CI compiles everything only once.

use std::path::{Path, PathBuf};
use std::process::Command;

use anyhow::{Context, Result, bail};
use serde_json::Value;

use crate::steps::{self, cargo, linted};
use crate::summary;

/// All suites of the package `prove`.
pub const SUITES: [&str; 13] = [
    "demos",
    "docs",
    "durability",
    "first-steps",
    "hostile-input",
    "coordinators",
    "erasure-coding",
    "faults",
    "healing",
    "s3",
    "servers",
    "speed",
    "web",
];

/// Runs a suite, or only the named sections of it. Returns whether none of them failed.
pub fn run(root: &Path, suite: &str, sections: &[&str], short: bool) -> Result<bool> {
    check(suite)?;
    let (built, tier) = if short {
        build_dev(root)?;
        (target(root)?.join("debug"), "test")
    } else {
        (build_release(root, &["--package", "prove"])?, "long")
    };

    let mut prove = program(root, &built, &[tier, suite]);
    prove.args(sections);
    let (output, success) = steps::run_and_keep(prove)?;
    Ok(summary::counts(&output, success, summary::plain)?.failed == 0)
}

/// Runs the benchmarks: all, those of a suite, or some of its sections. Adds the results to a file
/// in the target directory, next to those of earlier commits. Returns whether all goals were met.
pub fn bench(root: &Path, selection: &[&str]) -> Result<bool> {
    if let Some(suite) = selection.first() {
        check(suite)?;
    }
    let built = build_release(
        root,
        &["--package", "bench", "--features", "bench/other-codes"],
    )?;
    let mut bench = steps::command(root, built.join("bench"), selection);
    bench.env("KVFS_BIN", built.join("kvfs"));
    let (output, success) = steps::run_and_keep(bench)?;

    let describe = ["describe", "--always", "--dirty"];
    let version = steps::command(root, "git", &describe).output();
    let version = version.map(|it| it.stdout).unwrap_or_default();
    let version = String::from_utf8_lossy(&version).trim().to_owned();

    let path = target(root)?.join("bench-history.txt");
    let mut history = std::fs::read_to_string(&path).unwrap_or_default();
    for line in output.lines().filter(|line| line.contains("; goal ")) {
        history += &format!("{version} {}\n", line.trim());
    }
    std::fs::write(&path, history).with_context(|| format!("writing {}", path.display()))?;
    println!("earlier results: {}", path.display());
    Ok(summary::counts(&output, success, summary::plain)?.failed == 0)
}

/// Builds everything that the tests need: all packages and targets with the dev profile. Returns
/// the output, which contains the warnings of clippy.
pub fn build_dev(root: &Path) -> Result<String> {
    let words = ["build", "--workspace", "--all-targets", "--locked"];
    let (output, success) = steps::run_and_keep(linted(root, &words))?;
    if !success {
        bail!("it does not compile");
    }
    Ok(output)
}

/// Returns a command for the `prove` in the directory `built`, which checks the `kvfs` next to it.
pub fn program(root: &Path, built: &Path, arguments: &[&str]) -> Command {
    let mut prove = steps::command(root, built.join("prove"), arguments);
    prove.env("KVFS_BIN", built.join("kvfs"));
    prove
}

/// Builds `kvfs` and another package with the release profile, and returns their directory.
pub fn build_release(root: &Path, other: &[&str]) -> Result<PathBuf> {
    // Two builds would select different features, and compile most crates twice.
    let mut build = cargo(root, &["build", "--release", "--locked"]);
    build.args(["--package", "kvfs"]).args(other);
    steps::run(build)?;
    Ok(target(root)?.join("release"))
}

/// Fails for an unknown suite, before anything is built.
pub fn check(suite: &str) -> Result<()> {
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
