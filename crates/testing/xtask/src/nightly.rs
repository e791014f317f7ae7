//! `cargo xtask nightly`: the tests with a new seed, rustdoc, and all soak tests.

use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use anyhow::{Context, Result};

use crate::steps::Steps;
use crate::summary::Counts;
use crate::{course, lint, needs, rustdoc, soak, test};

/// Number of random programs for the model-based test of S3. Each test has a time limit, so there
/// cannot be many more.
const MODEL_PROGRAMS: u64 = 100;

/// Runs everything, or only the soak tests that match. `KVFS_SEED` repeats an earlier run.
pub fn run(root: &Path, filters: &[&str]) -> Result<bool> {
    let seed: u64 = match std::env::var("KVFS_SEED") {
        Ok(seed) => seed.parse().context("KVFS_SEED is not a number")?,
        Err(_) => SystemTime::now().duration_since(UNIX_EPOCH)?.as_secs(),
    };
    println!("to repeat this run, set KVFS_SEED={seed}");
    let mut variables = vec![
        ("KVFS_SEED", seed.to_string()),
        ("PROPTEST_RNG_SEED", seed.to_string()),
        (
            "S3_MODEL_SEEDS",
            format!("{seed}..{}", seed + MODEL_PROGRAMS),
        ),
    ];

    let mut steps = Steps::default();
    steps.step("tools", || needs::provide(root).map(|()| Counts::default()));
    if let Err(error) = lint::install_npm_packages(root) {
        println!("   axe-core is missing, so tests may be skipped: {error:#}");
    }
    if matches!(filters, [] | ["--no-soak"]) {
        let of_tests = [test::build_variables(root), variables.clone()].concat();
        steps.step("tests", || test::tests(root, test::Part::All, &of_tests));
        steps.step("rustdoc", || {
            rustdoc::check(root).map(|()| Counts::default())
        });
        course::soak::run(root, &[], &mut steps)?;
    }
    if filters != ["--no-soak"] {
        variables.extend(needs::provide_for_soak(root)?);
        soak::add_steps(root, filters, &variables, &mut steps)?;
    }
    Ok(steps.finish())
}
