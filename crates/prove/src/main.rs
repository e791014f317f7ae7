//! Checks of the real binary: `prove test|long|bench [SUITE [SECTION…]]`.
//!
//! Each section starts real processes or a simulated cluster, causes faults, compares the result
//! with what was acknowledged, and prints its measurements. [`section`] explains the three tiers.
//! The last line contains the numbers of passed, failed and skipped sections.

mod content;
mod coordinators;
mod durability;
mod erasure_coding;
mod faults;
mod files;
mod first_steps;
mod healing;
mod hostile_input;
mod mount;
mod namespace;
mod report;
mod s3;
mod s3_load;
mod section;
mod servers;
mod speed;
mod web;

use std::process::ExitCode;

use anyhow::{Result, bail, ensure};

use report::Report;
use section::{Section, Tier};

fn main() -> ExitCode {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let words: Vec<&str> = arguments.iter().map(String::as_str).collect();
    bootstrap::system::raise_file_limit();
    let done = |outcome: Result<()>| outcome.map(|()| ExitCode::SUCCESS);
    let outcome = match words.as_slice() {
        ["test", selection @ ..] => run(Tier::Test, selection),
        ["long", selection @ ..] => run(Tier::Long, selection),
        ["bench", selection @ ..] => run(Tier::Bench, selection),
        ["list"] => done(list()),
        ["skipped"] => done(skipped()),

        // Some sections start this program again.
        ["hold", ..] => done(report::run(hostile_input::helper(&arguments[1..]))),
        ["bare-server"] => done(report::run(speed::serve())),
        ["inside", "partitions", rest @ ..] => done(coordinators::inside(rest == ["--quick"])),
        ["inside", "slow_names", rest @ ..] => done(faults::inside(rest == ["--quick"])),
        _ => Err(anyhow::anyhow!(
            "usage: prove test|long|bench [SUITE [SECTION…]]"
        )),
    };

    outcome.unwrap_or_else(|error| {
        eprintln!("error: {error:#}");
        ExitCode::from(2)
    })
}

fn run(tier: Tier, selection: &[&str]) -> Result<ExitCode> {
    let mut report = Report::new(tier);
    for (suite, section) in select(tier, selection)? {
        report.run(suite, &section);
    }
    Ok(report.close())
}

/// Prints a line for each test: its suite, its name, and `skip` if it cannot run here.
fn list() -> Result<()> {
    for (suite, section) in select(Tier::Test, &[])? {
        let mark = section.missing().map_or("", |_| " skip");
        println!("{suite} {}{mark}", section.name);
    }
    Ok(())
}

/// Prints the tests that cannot run here, with the reason.
fn skipped() -> Result<()> {
    for (suite, section) in select(Tier::Test, &[])? {
        if let Some(why) = section.missing() {
            println!("skipped: {suite}::{}: {why}", section.name);
        }
    }
    Ok(())
}

/// Returns the sections of a tier with their suites: all, those of the suite that `selection`
/// begins with, or those that it names after the suite. Fails for a name that selects nothing.
fn select(tier: Tier, selection: &[&str]) -> Result<Vec<(&'static str, Section)>> {
    let suites = [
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
    let mut selected = Vec::new();
    for (suite, sections) in suites {
        let of_tier = sections.into_iter().filter(|one| one.tiers.contains(&tier));
        selected.extend(of_tier.map(|section| (suite, section)));
    }
    let [suite, names @ ..] = selection else {
        return Ok(selected);
    };

    selected.retain(|(of, _)| of == suite);
    ensure!(!selected.is_empty(), "this tier has no suite {suite:?}");
    let known: Vec<_> = selected.iter().map(|(_, section)| section.name).collect();
    if let Some(name) = names.iter().find(|name| !known.contains(name)) {
        let known = known.join(", ");
        bail!("this tier of {suite} has no section {name:?}; expected one of {known}");
    }
    selected.retain(|(_, section)| names.is_empty() || names.contains(&section.name));
    Ok(selected)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_that_selects_nothing_is_an_error() {
        let count = |tier, selection| select(tier, selection).ok().map(|found| found.len());
        assert_eq!(count(Tier::Bench, &["speed", "small"]), Some(1));
        assert_eq!(count(Tier::Bench, &["speed", "small", "smal"]), None);
        assert_eq!(count(Tier::Test, &["speed", "small"]), None);
        assert_eq!(count(Tier::Long, &["sped"]), None);
    }
}
