//! The demos with real processes: what they respond, and what they leave behind.
//!
//! The tests run only the demos that the simulator cannot run (see `lab` in `simtest`), and the one
//! of the README. The soak tests run all, also with their sabotage, a deliberate fault that must
//! make a demo fail.

use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use harness::report::within;
use harness::{Scale, Stopwatch, binary, processes_below, scenario};
use lab::story::NOT_HERE;
use needs::Need;
use serde_json::Value;

/// The demo that a new user sees first.
const FIRST: &str = "replication-survives-a-dead-node";

/// The demo that measures memory. That needs the release binary, so it only has a soak test.
const MEMORY: &str = "memory-does-not-grow-with-object-size";

/// The demos that wait for the default intervals of three servers, which is too slow for CI.
const SLOW: [&str; 4] = [
    "the-disks-are-enough",
    "a-backup-outlives-its-store",
    "ask-before-a-server-stops",
    "only-what-shrinks-is-compressed",
];

/// The demo that cuts links between network namespaces.
const PARTITION: &str = "a-partition-causes-no-split-brain";

/// The demos with a goal for their time, by their short aliases.
const TIMED: [&str; 5] = ["alpha", "epsilon", "zeta", "iota", "sigma"];

macro_rules! tests {
    ($($name:ident)*) => {
        const TESTED: &[&str] = &[$(stringify!($name)),*];
        $(
            #[test]
            fn $name() {
                check(stringify!($name), Scale::Test);
            }
        )*
    };
}

tests! {
    a_bucket_goes_back_in_time
    a_feed_never_skips
    a_fork_copies_nothing
    a_mirror_continues_at_its_cursor
    backups_are_taken_by_themselves
    each_body_has_its_own_key
    events_wait_for_their_receiver
    lost_data_is_named
    metadata_come_back_from_a_backup
    nodes_come_and_go_by_command
    replication_survives_a_dead_node
    two_sites_converge
}

mod soak {
    macro_rules! soak_tests {
        ($($name:ident)*) => {
            $(
                #[test]
                #[ignore = "soak test"]
                fn $name() {
                    super::check(stringify!($name), harness::Scale::Soak);
                }
            )*
        };
    }

    harness::with_all_demos!(soak_tests);
}

#[test]
fn demos_that_cannot_be_simulated_are_tested_here() {
    for name in NOT_HERE.into_iter().chain([FIRST]) {
        let is_slow = name == MEMORY || SLOW.contains(&name);
        let test = name.replace('-', "_");
        assert!(is_slow || TESTED.contains(&test.as_str()), "{name}");
    }
}

#[test]
#[ignore = "soak test"]
fn short_demos_finish_quickly_timed_soak() {
    scenario::run(&[], async { times() });
}

fn check(test: &str, scale: Scale) {
    let name = test.replace('_', "-");
    let need = (name == PARTITION).then_some(Need::Namespaces);
    scenario::run(need.as_slice(), async {
        passes(&name)?;
        if !scale.is_small() {
            notices_its_sabotage(&name)?;
        }
        Ok(())
    });
}

fn times() -> Result<()> {
    for name in TIMED {
        let begun = Stopwatch::start();
        passes(name)?;
        within(name, begun.elapsed(), Duration::from_secs(10));
    }
    Ok(())
}

fn passes(name: &str) -> Result<()> {
    let report = demo(&[name], 0)?;
    ensure!(
        report["passed"] == true && report["failed_line"].is_null(),
        "{report:#}"
    );
    let verdicts = report["oracles"].as_array().context("no oracles")?;
    let oracles = verdicts.iter().map(|verdict| &verdict["oracle"]);
    let always: Vec<_> = oracles.filter(|oracle| *oracle != "fsck").collect();
    let script = demos::find(name)?.pop().context("no such demo")?;
    let expected: &[&str] = if script.uses("cluster") {
        &["bodies", "placement", "disks", "logs"]
    } else if script.uses("server") {
        &["bodies", "logs", "disks"]
    } else {
        &["bodies", "logs"]
    };
    ensure!(always == expected, "{report:#}");
    Ok(())
}

fn notices_its_sabotage(name: &str) -> Result<()> {
    let report = demo(&[name, "--break"], 1)?;
    let line = &report["failed_line"];
    ensure!(
        line.is_u64() && *line == report["break_line"],
        "another line fails than the script says: {report:#}"
    );
    Ok(())
}

/// Runs `kvfs demo`, which must end with `code` and leave nothing behind. Returns its report.
fn demo(arguments: &[&str], code: i32) -> Result<Value> {
    let home = tempfile::tempdir()?;
    let output = Command::new(binary()?)
        .args(["demo", "--output", "json"])
        .args(arguments)
        .current_dir(home.path())
        .env_clear()
        .env("TMPDIR", home.path())
        .stdin(Stdio::null())
        .output()?;
    let [report, errors] =
        [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes));
    ensure!(
        output.status.code() == Some(code),
        "{}: {report}{errors}",
        output.status
    );

    let files: Vec<_> = std::fs::read_dir(home.path())?.collect();
    ensure!(files.is_empty(), "{files:?} were left behind");
    ensure!(
        processes_below(home.path())? == 0,
        "processes were left behind"
    );
    Ok(serde_json::from_str(&report)?)
}
