//! `cargo xtask test`: runs all checks that a change must pass, the fastest first.
//!
//! Cargo compiles a dependency again for each set of features, which depends on the selected
//! packages and targets. So all steps use the same selection: that of a plain `cargo test`, which
//! can then repeat a failure without compiling.

use std::path::Path;

use anyhow::{Result, bail};

use crate::steps::{self, Steps, cargo};
use crate::summary::{self, Counts};
use crate::{docs, lint, needs, skips, tidy};

/// Tests that run at the same time on each core. Many of them mostly wait.
const TESTS_PER_CORE: usize = 3;

/// Runs all steps. Returns whether all succeeded.
pub fn run(root: &Path) -> Result<bool> {
    let mut steps = Steps::default();
    let quiet = |work: Result<()>| work.map(|()| Counts::default());
    steps.step("tools", || quiet(needs::provide(root)));
    steps.step("format", || {
        with_component(root, "fmt", || {
            steps::run(cargo(root, &["fmt", "--all", "--check"]))
        })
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
        output = compile(root, "build")?;
        Ok(Counts::default())
    }) {
        steps.step("warnings", || {
            with_component(root, "clippy", || clippy(root, &output))
        });
        steps.step("doc tests", || doc_tests(root));
        steps.step("book", || {
            docs::check_output(root, &steps::target(root)?.join("debug"))
        });
        steps.step("tests", || tests(root, &[]));
    }

    if std::env::var("CI").is_ok_and(|value| value == "true") {
        steps.refuse_skips();
    }
    Ok(steps.finish())
}

/// Runs a check, or skips it if the toolchain lacks `cargo VERB`.
fn with_component(root: &Path, verb: &str, check: impl FnOnce() -> Result<()>) -> Result<Counts> {
    if needs::is_there(root, &["cargo", verb, "--version"]) {
        return check().map(|()| Counts::default());
    }
    println!("skipped: {verb}: needs `cargo {verb}`, a component of the toolchain");
    Ok(Counts {
        skipped: 1,
        ..Counts::default()
    })
}

/// Runs `cargo VERB` for all targets, and returns its output.
fn compile(root: &Path, verb: &str) -> Result<String> {
    let (output, success) = steps::run_and_keep(cargo(root, &[verb, "--all-targets", "--locked"]))?;
    if !success {
        bail!("`cargo {verb}` failed");
    }
    Ok(output)
}

/// Fails if clippy warns. In CI, clippy has compiled the build, whose output has the warnings.
fn clippy(root: &Path, build_output: &str) -> Result<()> {
    let wrapper = std::env::var("RUSTC_WORKSPACE_WRAPPER").unwrap_or_default();
    if wrapper.ends_with("clippy-driver") {
        no_warnings(build_output)
    } else {
        no_warnings(&compile(root, "clippy")?)
    }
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

/// Runs the tests of all crates, except for soak tests, with these variables. Then
/// prints the slowest ones, and why tests were skipped.
pub fn tests(root: &Path, variables: &[(&str, String)]) -> Result<Counts> {
    let has_nextest = needs::is_there(root, &["cargo", "nextest", "--version"]);
    let mut command = if has_nextest {
        cargo(root, &["nextest", "run", "--color", "never"])
    } else {
        println!("   with cargo-nextest, the tests take less time, and the slowest are shown");
        cargo(root, &["test", "--tests"])
    };
    let threads = std::thread::available_parallelism()?.get() * TESTS_PER_CORE;
    command.args(["--locked", "--no-fail-fast"]);
    command.args((!has_nextest).then_some("--"));
    command.args(["--test-threads", &threads.to_string()]);
    command.envs(variables.iter().cloned());
    let read = if has_nextest {
        summary::nextest
    } else {
        summary::libtest
    };
    let (counts, output) = skips::run_tests(root, command, |output, success| {
        summary::counts(output, success, read)
    })?;

    if has_nextest {
        println!("\nthe slowest tests:");
        for (seconds, name) in summary::times(&output).iter().take(10) {
            println!("{seconds:>7.1} s  {name}");
        }
    }
    if counts.failed > 0 {
        let variables: String = variables
            .iter()
            .map(|(name, value)| format!("{name}={value} "))
            .collect();
        println!("to repeat a test: {variables}cargo test NAME");
    }
    Ok(counts)
}

/// Runs the examples in the documentation, because nextest does not.
fn doc_tests(root: &Path) -> Result<Counts> {
    let (output, success) = steps::run_and_keep(cargo(root, &["test", "--doc", "--locked"]))?;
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
