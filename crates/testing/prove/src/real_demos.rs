//! The demos with real processes: what they answer, and what they leave behind.
//!
//! The tests run only those that the simulator cannot (see the tests of `lab`), and the one of the
//! README. The long forms run all, also with their sabotage.

use std::process::{Command, Stdio};
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use harness::{Stopwatch, binary, processes_below};
use lab::story::NOT_HERE;
use needs::Need;
use serde_json::Value;

use crate::report::within;
use crate::section::Section;

/// The demo that a new user sees first.
const FIRST: &str = "replication-survives-a-dead-node";

/// The demo that measures memory. That needs the release binary, so it is no test.
const MEMORY: &str = "memory-does-not-grow-with-object-size";

/// The demos of `kvfs server`. They wait for its default intervals, so they are no tests either.
const OF_SERVERS: [&str; 2] = ["the-disks-are-enough", "ask-before-a-server-stops"];

/// The demo that cuts links between network namespaces.
const PARTITION: &str = "a-cut-network-makes-no-second-truth";

/// The demos with a goal for their time, by the Go version's letters.
const TIMED: [&str; 5] = ["alpha", "epsilon", "zeta", "iota", "sigma"];

/// Returns a section for each demo, and a benchmark.
pub fn sections() -> Result<Vec<Section>> {
    let mut sections = vec![Section::bench("times", "five demos", |_| times())];
    for script in demos::all()? {
        let name = script.header.name.clone();
        let section = Section::long(&name, "as it is, and sabotaged", move |quick| {
            passes(&script.header.name)?;
            if !quick {
                notices_its_sabotage(&script.header.name)?;
            }
            Ok(())
        });
        let is_long = name == MEMORY || OF_SERVERS.contains(&&*name);
        let section = section.test_if(name == FIRST || NOT_HERE.contains(&&*name) && !is_long);
        sections.push(section.needs(if name == PARTITION {
            &[Need::Namespaces]
        } else {
            &[]
        }));
    }
    Ok(sections)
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
    let oracles = verdicts.iter().map(|it| &it["oracle"]);
    let always: Vec<_> = oracles.filter(|it| *it != "fsck").collect();
    let expected: &[&str] = if OF_SERVERS.contains(&name) {
        &["bodies", "logs"]
    } else {
        &["bodies", "placement", "disks", "logs"]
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
    let [report, errors] = [&output.stdout, &output.stderr].map(|it| String::from_utf8_lossy(it));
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
