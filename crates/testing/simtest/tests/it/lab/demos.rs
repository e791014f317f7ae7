//! Runs each demo in the simulator, normally and with the deliberate fault that must make it fail.
//! `cargo xtask soak real_demos` runs the same scripts with real processes.

use lab::Story;
use lab::story::NOT_HERE;

use super::endings::assert_picture_matches_text;

macro_rules! tests {
    ($($name:ident)*) => {
        $(
            #[test]
            fn $name() {
                check(&stringify!($name).replace('_', "-"));
            }
        )*
    };
}

harness::with_all_demos!(tests);

fn check(name: &str) {
    let play = |sabotage: &str| {
        let pairs = [("story", name), ("sabotage", sabotage)].map(|(a, b)| (a.into(), b.into()));
        Story::parse(&pairs).unwrap().run()
    };
    let recording = play("0");
    let report = recording.report.as_ref().unwrap();
    assert_eq!(report.passed, !NOT_HERE.contains(&name), "{report:#?}");
    if report.passed {
        assert_picture_matches_text(&recording);

        let report = play("1").report.unwrap();
        assert!(report.failed_line.is_some(), "the sabotage is not noticed");
        assert_eq!(report.failed_line, report.break_line, "{report:#?}");
    }
}

#[test]
fn each_demo_has_one_title() {
    let titles = include_str!("../../../../../learn/lab/page/titles.js");
    for script in demos::all().unwrap() {
        let entry = format!("'{}': '", script.header.name);
        assert_eq!(titles.matches(&entry).count(), 1, "{entry}");
    }
}
