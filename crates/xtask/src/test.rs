//! `cargo xtask test`: runs all checks that a change must pass, the fastest first.
//!
//! Cargo compiles a dependency again for each set of features, which depends on the selected
//! packages and targets. So all steps use the same selection: the whole workspace with all targets
//! and the dev profile.

use std::path::Path;

use anyhow::{Result, bail};

use crate::steps::{self, Steps, cargo, linted};
use crate::summary::{self, Counts};
use crate::{docs, lint, needs, prove, tidy};

/// Tests that run at the same time, beyond one for each core. Many of them mostly wait.
const WAITING_TESTS: usize = 3;

/// Runs all steps. Returns whether all succeeded.
pub fn run(root: &Path) -> Result<bool> {
    let mut steps = Steps::default();
    let quiet = |work: Result<()>| work.map(|()| Counts::default());
    if !steps.step("tools", || quiet(needs::provide(root))) {
        return Ok(steps.finish());
    }

    steps.step("format", || {
        quiet(steps::run(cargo(root, &["fmt", "--all", "--check"])))
    });
    steps.step("tidy", || {
        if tidy::run(root)? {
            Ok(Counts::default())
        } else {
            bail!("found violations, see the list above")
        }
    });
    steps.step("linters", || lint::run(root));

    let mut output = String::new();
    if steps.step("build", || {
        output = prove::build_dev(root)?;
        Ok(Counts::default())
    }) {
        steps.step("warnings", || quiet(no_warnings(&output)));
        steps.step("doc tests", || doc_tests(root));
        steps.step("book", || {
            docs::check_output(root, &prove::target(root)?.join("debug"))
        });
        steps.step("tests", || tests(root));
    }

    Ok(steps.finish())
}

/// Fails if the output of cargo contains a warning. Cargo also repeats those of earlier builds.
fn no_warnings(output: &str) -> Result<()> {
    let count = output
        .lines()
        .filter(|line| line.starts_with("warning: "))
        .count();
    if count > 0 {
        bail!("{count} warnings, see the output of the build");
    }
    Ok(())
}

/// Runs the tests of all crates, including the short forms of `prove`. Then prints why tests were
/// skipped.
fn tests(root: &Path) -> Result<Counts> {
    let has_nextest = needs::is_there(root, &["cargo", "nextest", "--version"]);
    let mut command = if has_nextest {
        let threads = std::thread::available_parallelism()?.get() + WAITING_TESTS;
        linted(
            root,
            &["nextest", "run", "--test-threads", &threads.to_string()],
        )
    } else {
        println!("   cargo-nextest is not installed; with it, the tests take less time");
        linted(root, &["test", "--lib", "--bins", "--tests"])
    };
    command.args(["--workspace", "--locked", "--no-fail-fast"]);

    let (output, success) = steps::run_and_keep(command)?;

    let built = prove::target(root)?.join("debug");
    steps::run(prove::program(root, &built, &["skipped"]))?;
    let read = if has_nextest {
        summary::nextest
    } else {
        summary::libtest
    };
    summary::counts(&output, success, read)
}

/// Runs the examples in the documentation, because nextest does not.
fn doc_tests(root: &Path) -> Result<Counts> {
    let (output, success) =
        steps::run_and_keep(linted(root, &["test", "--workspace", "--doc", "--locked"]))?;
    summary::counts(&output, success, summary::libtest)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn warnings_in_the_output_of_a_build_are_found() {
        assert!(no_warnings("   Compiling a v0.1.0\n    Finished `dev` profile\n").is_ok());
        assert!(no_warnings("   Compiling a v0.1.0\nwarning: unused import: `b`\n").is_err());
    }
}
