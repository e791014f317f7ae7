//! Sections, their numbers, and the verdict.

use std::process::ExitCode;
use std::time::Instant;

use anyhow::Result;

/// Collects what sections found.
pub struct Report {
    /// Whether the short form was asked for.
    pub quick: bool,
    /// The sections to run; empty for all.
    only: Vec<String>,
    /// The names of all sections so far, also of those that did not run.
    known: Vec<String>,
    passed: usize,
    failed: Vec<String>,
}

impl Report {
    /// A report of the sections in `only`, or of all.
    pub fn new(quick: bool, only: &[&str]) -> Self {
        Self {
            quick,
            only: only.iter().map(|name| name.to_string()).collect(),
            known: Vec::new(),
            passed: 0,
            failed: Vec::new(),
        }
    }

    /// Runs a section and prints how it went. `work` prints its numbers itself, with [`number`].
    pub fn section(&mut self, name: &str, what: &str, work: impl FnOnce(bool) -> Result<()>) {
        if !self.select(name) {
            return;
        }
        println!("== {name}: {what}");
        let begun = Instant::now();
        match work(self.quick) {
            Ok(()) => {
                self.passed += 1;
                println!("   passed in {:.1} s", begun.elapsed().as_secs_f64());
            }
            Err(error) => {
                self.failed.push(name.to_string());
                println!(
                    "   FAILED after {:.1} s: {error:#}",
                    begun.elapsed().as_secs_f64()
                );
            }
        }
    }

    /// Prints that a section cannot run here. It does not count as passed.
    pub fn not_run(&mut self, name: &str, what: &str, why: &str) {
        if self.select(name) {
            println!("== {name}: {what}\n   not run: {why}");
        }
    }

    /// Records that the section `name` exists. Returns whether it should run.
    fn select(&mut self, name: &str) -> bool {
        self.known.push(name.to_string());
        self.only.is_empty() || self.only.iter().any(|only| only == name)
    }

    /// Prints the counts and returns the exit code. An unknown section counts as failed.
    pub fn close(mut self) -> ExitCode {
        for name in self.only {
            if !self.known.contains(&name) {
                let known = self.known.join(", ");
                println!("error: unknown section {name:?}; expected one of {known}");
                self.failed.push(name);
            }
        }

        if !self.failed.is_empty() {
            println!("failed: {}", self.failed.join(", "));
        }
        println!("{} passed, {} failed", self.passed, self.failed.len());
        ExitCode::from(u8::from(!self.failed.is_empty()))
    }
}

/// Prints one number of a section.
pub fn number(name: &str, value: impl std::fmt::Display) {
    println!("   {name:<58} {value}");
}

/// Prints one number of a section next to its limit. A machine may be too slow for the limit, so a
/// miss is shown and does not fail the section.
pub fn limited(
    name: &str,
    value: impl std::fmt::Display,
    limit: impl std::fmt::Display,
    met: bool,
) {
    let verdict = if met { "met" } else { "MISSED" };
    number(name, format!("{value}; limit {limit}: {verdict}"));
}

/// Runs an async section in its own runtime.
pub fn run(section: impl Future<Output = Result<()>>) -> Result<()> {
    tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()?
        .block_on(section)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Regression test: a misspelled section ran nothing, and the proof succeeded.
    #[test]
    fn unknown_section_fails_the_proof() {
        for (asked, code) in [("small", ExitCode::SUCCESS), ("smal", ExitCode::FAILURE)] {
            let mut report = Report::new(true, &[asked]);
            report.section("small", "passes", |_| Ok(()));
            report.section("large", "must not run", |_| anyhow::bail!("it ran"));
            assert_eq!(report.close(), code, "{asked}");
        }
    }
}
