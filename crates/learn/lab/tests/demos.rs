//! Each demo in the simulator, as it is and with its sabotage. `cargo xtask prove demos` runs the
//! same scripts with real processes.

use std::process::ExitCode;

use lab::Story;
use lab::story::NOT_HERE;
use libtest_mimic::{Arguments, Failed, Trial};

fn main() -> ExitCode {
    let trials = demos::all().unwrap().into_iter().map(|script| {
        let name = script.header.name;
        Trial::test(name.clone(), move || check(&name))
    });
    libtest_mimic::run(&Arguments::from_args(), trials.collect()).exit_code()
}

fn check(name: &str) -> Result<(), Failed> {
    let play = |sabotage: &str| {
        let pairs = [("story", name), ("sabotage", sabotage)].map(|(a, b)| (a.into(), b.into()));
        Story::parse(&pairs).unwrap().run().report.unwrap()
    };
    let report = play("0");
    assert_eq!(report.passed, !NOT_HERE.contains(&name), "{report:#?}");
    if report.passed {
        let report = play("1");
        assert!(report.failed_line.is_some(), "the sabotage is not noticed");
        assert_eq!(report.failed_line, report.break_line, "{report:#?}");
    }
    Ok(())
}
