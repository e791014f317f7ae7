//! Random accidents and unadvised commands break none of the properties of `simtest::accidents`.

use std::ops::Range;

use simtest::notes::Counts;
use simtest::run_seed::run_accidents;

use crate::support::seeds;

#[test]
fn recoveries_are_honest_after_accidents() {
    run(seeds(10));
}

#[test]
#[ignore = "soak test"]
fn recoveries_are_honest_after_accidents_soak() {
    run(seeds(1000));
}

/// Runs all seeds even if some fail, so that one run shows each kind of fault.
fn run(seeds: Range<u64>) {
    let mut counts = Counts::default();
    let mut failed = Vec::new();
    for seed in seeds.clone() {
        match run_accidents(seed) {
            Ok(summary) => counts += summary.counts,
            Err(finding) => {
                println!("{finding}");
                failed.push(seed);
            }
        }
    }
    println!("seeds {seeds:?}: {counts:?}");
    assert!(failed.is_empty(), "these seeds have failed: {failed:?}");
    assert!(counts.recoveries > 0, "no run has needed a recovery");
}
