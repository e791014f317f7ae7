//! Checks of the real binary, in sections.
//!
//! Each section starts real processes or a simulated cluster, causes faults, compares the result
//! with what was acknowledged, and prints its measurements. [`section`] explains the three tiers.
//! The test runner lists the short forms. The programs `prove` and `bench` run the other tiers.

#![expect(
    clippy::too_many_lines,
    reason = "scenarios and tables are read from top to bottom"
)]

pub mod content;
pub mod coordinators;
mod durability;
pub mod erasure_coding;
mod faults;
mod files;
mod first_steps;
mod healing;
mod hostile_input;
mod mount;
mod namespace;
mod pages;
mod real_demos;
pub mod report;
mod s3;
mod s3_load;
pub mod section;
mod servers;
pub mod speed;
mod web;
mod workload;

use std::process::ExitCode;

use anyhow::{Result, bail, ensure};

use report::Report;
use section::{Section, Tier};

/// Sections, each with the name of its suite.
pub type Sections = Vec<(&'static str, Section)>;

/// Runs the sections of a tier that `selection` names. The last line contains the numbers of
/// passed, failed and skipped ones.
pub fn run(sections: Sections, tier: Tier, selection: &[&str]) -> Result<ExitCode> {
    let mut report = Report::new(tier);
    for (suite, section) in select(sections, tier, selection)? {
        report.run(suite, &section);
    }
    Ok(report.close())
}

/// The `main` of a program that runs sections. Calls `usual` with the arguments, unless a section
/// has started the program again for a part of its work.
pub fn main_with(usual: impl FnOnce(&[&str]) -> Result<ExitCode>) -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    bootstrap::system::raise_file_limit();
    let done = |outcome: Result<()>| outcome.map(|()| ExitCode::SUCCESS);
    let outcome = match words.as_slice() {
        ["hold", _, ..] => done(report::run(hostile_input::helper(&arguments[1..]))),
        ["inside", "slow_names", rest @ ..] => done(faults::inside(rest == ["--quick"])),
        ["inside", "predictions", rest @ ..] => done(report::run(servers::predictions::inside(
            rest == ["--quick"],
        ))),
        ["inside", "drill", ..] => done(report::run(servers::gray::drill())),
        ["inside", "hanging_at_start", ..] => done(report::run(servers::gray::hanging_disk())),
        ["inside", name, rest @ ..] => done(coordinators::inside(name, rest == ["--quick"])),
        words => usual(words),
    };
    outcome.unwrap_or_else(|error| {
        eprintln!("{}error: {error:#}", harness::logs::keep());
        ExitCode::from(2)
    })
}

/// Returns all sections.
pub fn sections() -> Result<Sections> {
    let suites = [
        ("demos", real_demos::sections()?),
        ("docs", pages::sections()?),
        ("durability", durability::sections()),
        ("first-steps", first_steps::sections()),
        ("hostile-input", hostile_input::sections()),
        ("coordinators", coordinators::sections()),
        ("erasure-coding", erasure_coding::sections()),
        ("faults", faults::sections()),
        ("healing", healing::sections()),
        ("s3", s3::sections()),
        ("servers", servers::sections()),
        ("speed", speed::sections()),
        ("web", web::sections()),
    ];
    let mut all = Vec::new();
    for (suite, sections) in suites {
        all.extend(sections.into_iter().map(|section| (suite, section)));
    }
    Ok(all)
}

/// Returns the sections of a tier: all, those of the suite that `selection` begins with, or those
/// that it names after the suite. Fails for a name that selects nothing.
fn select(mut selected: Sections, tier: Tier, selection: &[&str]) -> Result<Sections> {
    // By its name, a long section can run in its short form too.
    let also = if tier == Tier::Test && selection.len() > 1 {
        Tier::Long
    } else {
        tier
    };
    selected.retain(|(_, it)| it.tiers.contains(&tier) || it.tiers.contains(&also));
    let [suite, names @ ..] = selection else {
        return Ok(selected);
    };

    selected.retain(|(of, _)| of == suite);
    ensure!(!selected.is_empty(), "this tier has no suite {suite:?}");
    let known: Vec<_> = selected.iter().map(|(_, section)| &*section.name).collect();
    if let Some(name) = names.iter().find(|name| !known.contains(name)) {
        let known = known.join(", ");
        bail!("this tier of {suite} has no section {name:?}; expected one of {known}");
    }
    selected.retain(|(_, section)| names.is_empty() || names.contains(&&*section.name));
    Ok(selected)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_that_selects_nothing_is_an_error() {
        let count = |tier, selection| {
            select(sections().unwrap(), tier, selection)
                .ok()
                .map(|found| found.len())
        };
        assert_eq!(count(Tier::Bench, &["speed", "many"]), Some(1));
        assert_eq!(count(Tier::Bench, &["speed", "many", "man"]), None);
        assert_eq!(count(Tier::Test, &["speed", "many"]), Some(1));
        assert_eq!(count(Tier::Test, &["demos", "times"]), None);
        assert_eq!(count(Tier::Long, &["sped"]), None);
    }
}
