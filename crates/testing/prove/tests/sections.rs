//! The short form of each section is a test, named `SUITE::SECTION`.
//!
//! The tests need the binary `kvfs`, so build it too: `cargo test --workspace SUITE::`.

use std::process::ExitCode;

use harness::{Slot, logs};
use libtest_mimic::{Arguments, Trial};
use prove::report::check;
use prove::section::Tier;

fn main() -> ExitCode {
    prove::main_with(|_| {
        let arguments = Arguments::from_args();
        let mut trials = Vec::new();
        for (suite, section) in prove::sections()? {
            let name = format!("{suite}::{}", section.name);
            // A probe takes time, and nextest starts this program for each test.
            let is_wanted = arguments.filter.as_ref().is_none_or(|it| name.contains(it));
            if !is_wanted || !section.tiers.contains(&Tier::Test) {
                continue;
            }
            let is_skipped = section.missing().is_some();
            let run = move || {
                let _slot = Slot::take()?;
                let outcome = check(&section, Tier::Test);
                outcome.map_err(|error| format!("{}{error:#}", logs::keep()).into())
            };
            trials.push(Trial::test(name, run).with_ignored_flag(is_skipped));
        }
        Ok(libtest_mimic::run(&arguments, trials).exit_code())
    })
}
