//! Builds programs with the reader's code, and runs the checks.
//!
//! All exercises share their compiled libraries. But Cargo detects changes by modification times,
//! so two copies with one target directory could get each other's code. Therefore this module
//! always builds in the same directory, and first copies the exercise's files there.

use std::collections::VecDeque;
use std::fs;
use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};

use super::copies::{Copies, mirror};
use crate::exercises::Exercise;
use crate::files;
use crate::steps::cargo;

/// Maximum number of lines of a report, with what the reader's code prints.
const MAX_LINES: usize = 300;

/// The result of an exercise's checks, or of a simulated demo that ran with the reader's code.
pub struct Verdict {
    pub is_passed: bool,
    pub report: String,
}

/// Builds and runs the checks of an exercise.
pub fn check(copies: &Copies, exercise: &Exercise) -> Result<Verdict> {
    let attempt = copies.attempt(exercise)?;
    let program = checks(copies, exercise)?;
    let (output, input) = std::io::pipe()?;
    let mut child = Command::new(program)
        .arg(exercise.name)
        .stdout(input.try_clone()?)
        .stderr(input)
        .spawn()?;
    let report = last_case(BufReader::new(output));
    let status = child.wait()?;
    let mut report = report?;
    if status.code().is_none() {
        report += &format!("The check has ended with {status}.\n");
    }

    let is_passed = status.success();
    if is_passed {
        copies.note_solved(exercise, &attempt)?;
    }
    Ok(Verdict { is_passed, report })
}

/// Returns the output after the last form feed, with which the checks begin each case.
fn last_case(output: impl BufRead) -> Result<String> {
    let mut lines = VecDeque::new();
    for line in output.lines() {
        let line = line?;
        if line.ends_with('\x0c') {
            lines.clear();
            continue;
        }
        if lines.len() == MAX_LINES {
            lines.pop_front();
        }
        lines.push_back(line + "\n");
    }
    Ok(lines.into_iter().collect())
}

/// Builds the checks of an exercise. Returns the path of the program.
pub fn checks(copies: &Copies, exercise: &Exercise) -> Result<PathBuf> {
    let features = ["--no-default-features", "--features", exercise.feature];
    program(copies, exercise, "course", &features)
}

/// Builds the program of `package`. Returns its path, in the copy of the exercise.
pub fn program(
    copies: &Copies,
    exercise: &Exercise,
    package: &str,
    flags: &[&str],
) -> Result<PathBuf> {
    let _lock = copies.lock()?;
    let copy = copies.path(exercise);
    let source = copies.directory.join(".build/source");
    let target = copies.directory.join(".build/target");
    mirror(&copy, &files::list(&copy)?, &source)?;

    let mut build = cargo(&source, &["build", "--package", package]);
    // Silence warnings. While the exercise's function has no body, its helpers are unused, and the
    // warnings about them would bury the result.
    build.args(["--config", "build.rustflags = ['-Awarnings']"]);
    // Build incrementally, because a reader changes one function many times.
    build.args(["--config", "profile.dev.incremental = true"]);
    build.args(["--config", "profile.dev.codegen-units = 256"]);
    // The write path asserts that it has its quorum. That panic would hide the consequence of a
    // reader's mistake, which the checks show and explain.
    let no_assertions = "profile.dev.package.datapath.debug-assertions = false";
    build.args(["--config", no_assertions]);
    build.args(flags).arg("--target-dir").arg(&target);
    let mut child = build
        .stderr(Stdio::piped())
        .spawn()
        .context("starting cargo")?;
    let messages = child.stderr.take().context("cargo has no stderr")?;
    // Rewrite the paths in the compiler's messages, so that they name the reader's copy instead of
    // the shared build directory.
    let own = copy.to_string_lossy();
    for line in BufReader::new(messages).lines() {
        let line = line?.replace("--> crates/", &format!("--> {own}/crates/"));
        eprintln!("{}", line.replace(&*source.to_string_lossy(), &own));
    }
    ensure!(
        child.wait()?.success(),
        "the build has failed; see the messages above"
    );

    // Copy the program to the exercise's directory, because the next build may be of another
    // exercise. Unlike a write, a rename can replace a program that is running.
    let program = copy.join("target").join(package);
    let unfinished = program.with_extension("new");
    fs::create_dir_all(copy.join("target"))?;
    fs::copy(target.join("debug").join(package), &unfinished)?;
    fs::rename(unfinished, &program)?;
    Ok(program)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn report_has_only_the_prints_of_the_last_case() {
        let output = "\x0c\nfirst\nunfinished\x0c\nsecond\nFAILED\n";
        assert_eq!(last_case(output.as_bytes()).unwrap(), "second\nFAILED\n");
        let endless = "again\n".repeat(1000) + "FAILED\n";
        let report = last_case(endless.as_bytes()).unwrap();
        assert!(report.lines().count() == MAX_LINES && report.ends_with("FAILED\n"));
    }
}
