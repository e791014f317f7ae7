//! Builds programs with the reader's code, and runs the checks.
//!
//! All exercises share their compiled libraries. But Cargo notices changes by the times of files,
//! so two copies with one target directory would get each other's code. So it always builds the
//! same directory, which first gets the files of the copy.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::PathBuf;
use std::process::{Command, Stdio};

use anyhow::{Context, Result, ensure};

use super::copies::{Copies, mirror};
use crate::exercises::Exercise;
use crate::files;
use crate::steps::cargo;

/// The result of the checks or of a story.
pub struct Verdict {
    pub is_passed: bool,
    pub report: String,
}

/// Builds and runs the checks of an exercise.
pub fn check(copies: &Copies, exercise: &Exercise) -> Result<Verdict> {
    let attempt = copies.attempt(exercise)?;
    let output = Command::new(checks(copies, exercise)?)
        .arg(exercise.name)
        .stderr(Stdio::inherit())
        .output()?;
    let mut report = String::from_utf8_lossy(&output.stdout).into_owned();
    if output.status.code().is_none() {
        report += &format!("The next check has ended with {}.\n", output.status);
    }

    let is_passed = output.status.success();
    if is_passed {
        copies.note_solved(exercise, &attempt)?;
    }
    Ok(Verdict { is_passed, report })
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
    // Without the function, its helpers are unused. These warnings would hide the result.
    build.args(["--config", "build.rustflags = ['-Awarnings']"]);
    build.args(flags).arg("--target-dir").arg(&target);
    let mut child = build
        .stderr(Stdio::piped())
        .spawn()
        .context("starting cargo")?;
    let messages = child.stderr.take().context("cargo has no stderr")?;
    // Messages must name the files that the reader edits.
    let own = copy.to_string_lossy();
    for line in BufReader::new(messages).lines() {
        let line = line?.replace("--> crates/", &format!("--> {own}/crates/"));
        eprintln!("{}", line.replace(&*source.to_string_lossy(), &own));
    }
    ensure!(
        child.wait()?.success(),
        "the build has failed; see the messages above"
    );

    // The next build may be of another exercise. A rename also replaces a program that runs.
    let program = copy.join("target").join(package);
    let unfinished = program.with_extension("new");
    fs::create_dir_all(copy.join("target"))?;
    fs::copy(target.join("debug").join(package), &unfinished)?;
    fs::rename(unfinished, &program)?;
    Ok(program)
}
