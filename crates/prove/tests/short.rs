//! Shows the short form of each section to the test runner as a test, named `SUITE::SECTION`.
//!
//! The tests need the binary `kvfs`, so build it too: `cargo nextest run --workspace SUITE::`.

use std::process::{Command, ExitCode};

use libtest_mimic::{Arguments, Failed, Trial};

fn main() -> ExitCode {
    let list = prove(&["list"]).expect("prove lists its tests");
    let trials = list.lines().map(|line| {
        let words: Vec<_> = line.split(' ').map(String::from).collect();
        let is_skipped = words.len() > 2;
        let name = format!("{}::{}", words[0], words[1]);
        let run = move || prove(&["test", &words[0], &words[1]]).map(|text| print!("{text}"));
        Trial::test(name, run).with_ignored_flag(is_skipped)
    });
    libtest_mimic::run(&Arguments::from_args(), trials.collect()).exit_code()
}

/// Runs `prove` in the root of the repository, and returns its output.
fn prove(arguments: &[&str]) -> Result<String, Failed> {
    let output = Command::new(env!("CARGO_BIN_EXE_prove"))
        .args(arguments)
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."))
        .output()?;
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    if output.status.success() {
        Ok(text)
    } else {
        Err(text.into())
    }
}
