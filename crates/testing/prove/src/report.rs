//! Runs sections, prints their numbers, and counts the results.

use std::cell::RefCell;
use std::fmt::Display;
use std::process::ExitCode;

use anyhow::{Result, ensure};
use harness::Stopwatch;

use crate::section::{Section, Tier};

thread_local! {
    /// The goals of the section that runs on this thread.
    static GOALS: RefCell<Option<Goals>> = const { RefCell::new(None) };
}

/// The goals that a section has stated so far.
#[derive(Default)]
struct Goals {
    /// Only benchmarks compare measurements with goals.
    are_checked: bool,
    stated: usize,
    missed: Vec<String>,
}

/// The results of the sections so far.
pub struct Report {
    tier: Tier,
    passed: usize,
    failed: Vec<String>,
    skipped: usize,
}

impl Report {
    /// Returns an empty report for sections of this tier.
    pub fn new(tier: Tier) -> Self {
        Self {
            tier,
            passed: 0,
            failed: Vec::new(),
            skipped: 0,
        }
    }

    /// Runs a section and prints its result. The section prints its numbers itself.
    pub fn run(&mut self, suite: &str, section: &Section) {
        let name = format!("{suite} {}", section.name);
        println!("== {name}: {}", section.what);
        if let Some(why) = section.missing() {
            self.skipped += 1;
            println!("   skipped: {why}");
            return;
        }

        let begun = Stopwatch::start();
        let outcome = check(section, self.tier);
        let seconds = begun.elapsed().as_secs_f64();
        match outcome {
            Ok(()) => {
                self.passed += 1;
                println!("   passed in {seconds:.1} s");
            }
            Err(error) => {
                self.failed.push(name);
                print!("{}", harness::logs::keep());
                println!("   FAILED after {seconds:.1} s: {error:#}");
            }
        }
    }

    /// Prints the counts and returns the exit code.
    pub fn close(self) -> ExitCode {
        if !self.failed.is_empty() {
            println!("failed: {}", self.failed.join(", "));
        }
        let failed = self.failed.len();
        println!(
            "{} passed, {failed} failed, {} skipped",
            self.passed, self.skipped
        );
        ExitCode::from(u8::from(failed > 0))
    }
}

/// Runs a section in the form that a tier has.
pub fn check(section: &Section, tier: Tier) -> Result<()> {
    harness::logs::forget();
    GOALS.set(Some(Goals {
        are_checked: tier == Tier::Bench,
        ..Goals::default()
    }));
    (section.work)(tier == Tier::Test)?;

    let goals = GOALS.take().unwrap_or_default();
    ensure!(
        goals.stated == 0 || section.tiers.contains(&Tier::Bench),
        "no benchmark checks its goals: declare the section `with_goals`"
    );
    ensure!(
        goals.stated > 0 || !goals.are_checked,
        "it is a benchmark, but states no goal"
    );
    ensure!(
        goals.missed.is_empty(),
        "missed: {}",
        goals.missed.join("; ")
    );
    Ok(())
}

/// Prints one number of a section.
pub fn number(name: &str, value: impl Display) {
    println!("   {name:<58} {value}");
}

/// Prints a number that does not depend on the speed of the machine, and fails if it is above
/// `most`.
pub fn at_most<T: Display + PartialOrd>(name: &str, value: T, most: T, unit: &str) -> Result<()> {
    number(name, format!("{value:.3} {unit}; at most {most}"));
    ensure!(
        value <= most,
        "{name}: {value:.3} {unit}, expected at most {most}"
    );
    Ok(())
}

/// Prints a rate or a time. A benchmark that misses the goal continues, and fails at its end. The
/// other tiers only print the value, because they share the machine with other work.
///
/// # Panics
/// If it is called from a spawned task, where its result would be lost.
pub fn goal(name: &str, value: impl Display, goal: impl Display, met: bool) {
    GOALS.with_borrow_mut(|goals| {
        let goals = goals
            .as_mut()
            .expect("a goal is stated on the thread of its section");
        goals.stated += 1;
        if !goals.are_checked {
            return number(name, value);
        }

        let verdict = if met { "met" } else { "FAILED" };
        number(name, format!("{value}; goal {goal}: {verdict}"));
        if !met {
            goals.missed.push(name.trim().to_string());
        }
    });
}

/// States the [`goal`] that something takes at most `most`.
pub fn within(name: &str, took: std::time::Duration, most: std::time::Duration) {
    goal(
        name,
        format!("{took:.2?}"),
        format!("at most {most:.2?}"),
        took <= most,
    );
}

/// Returns the processor time that a process has used, in steps of 10 ms.
pub fn processor_time(process: u32) -> Result<std::time::Duration> {
    let stat = std::fs::read_to_string(format!("/proc/{process}/stat"))?;
    // The name of the program is in parentheses and can contain spaces.
    let (_, fields) = stat.rsplit_once(") ").unwrap_or_default();
    let ticks = fields.split(' ').skip(11).take(2);
    let ticks: u64 = ticks.map(str::parse::<u64>).sum::<Result<_, _>>()?;
    Ok(std::time::Duration::from_millis(10 * ticks))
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

    type Work = fn(bool) -> Result<()>;
    use needs::Need;

    #[test]
    fn result_depends_on_tier_goals_and_needs() {
        let met: Work = |_| {
            run(async {
                goal("rate", 2, 1, true);
                Ok(())
            })
        };
        let missed: Work = |_| {
            run(async {
                goal("rate", 0, 1, false);
                Ok(())
            })
        };
        let large: Work = |_| at_most("memory", 2, 1, "MiB");
        let test = |work: Work| Section::test("a", "b", work);
        let absent = &[Need::Program("no-such-program-as-this")];

        #[rustfmt::skip]
        let cases = [
            // case                 tier         section                    passed, failed, skipped
            ("goal met",            Tier::Bench, test(met).with_goals(),          (1, 0, 0)),
            ("goal missed",         Tier::Bench, test(missed).with_goals(),       (0, 1, 0)),
            ("slow in a test",      Tier::Test,  test(missed).with_goals(),       (1, 0, 0)),
            ("goal is not checked", Tier::Test,  test(met),                       (0, 1, 0)),
            ("no goal",             Tier::Bench, test(|_| Ok(())).with_goals(),   (0, 1, 0)),
            ("limit exceeded",      Tier::Test,  test(large),                     (0, 1, 0)),
            ("program is missing",  Tier::Test,  test(large).needs(absent),       (0, 0, 1)),
        ];
        for (case, tier, section, expected) in cases {
            let mut report = Report::new(tier);
            report.run("suite", &section);
            let counts = (report.passed, report.failed.len(), report.skipped);
            assert_eq!(counts, expected, "{case}");
            assert_eq!(report.close(), ExitCode::from(expected.1 as u8), "{case}");
        }
    }
}
