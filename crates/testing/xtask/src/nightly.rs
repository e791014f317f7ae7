//! `cargo xtask nightly`: the tests with a new seed, and then all long forms.

use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result};

use crate::steps::{self, Steps};
use crate::summary::{self, Counts};
use crate::{course, needs, prove, test};

/// Programs of the model of S3. Each test has a time limit, so they cannot be many more.
const MODEL_PROGRAMS: u64 = 100;

/// Runs the tests and all suites, or only these suites. `KVFS_SEED` repeats an earlier run.
pub fn run(root: &Path, suites: &[&str]) -> Result<bool> {
    suites.iter().try_for_each(|suite| prove::check(suite))?;
    let seed: u64 = match std::env::var("KVFS_SEED") {
        Ok(seed) => seed.parse().context("KVFS_SEED is not a number")?,
        Err(_) => SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs(),
    };
    println!("to repeat this run, set KVFS_SEED={seed}");
    let variables = [
        ("KVFS_SEED", seed.to_string()),
        ("PROPTEST_RNG_SEED", seed.to_string()),
        (
            "S3_MODEL_SEEDS",
            format!("{seed}..{}", seed + MODEL_PROGRAMS),
        ),
    ];

    let mut steps = Steps::default();
    steps.step("tools", || needs::provide(root).map(|()| Counts::default()));
    if suites.is_empty() {
        steps.step("tests", || test::tests(root, &variables));
        course::long_form::run(root, &[], &mut steps)?;
    }
    let built = prove::build_release(root, &["--package", "prove"])?;
    for suite in if suites.is_empty() {
        &prove::SUITES
    } else {
        suites
    } {
        steps.step(suite, || {
            let mut long = prove::program(root, &built, &["long", suite]);
            long.envs(variables.clone());
            let (output, success) = steps::run_and_keep(long)?;
            summary::counts(&output, success, summary::plain)
        });
    }
    Ok(steps.finish())
}
