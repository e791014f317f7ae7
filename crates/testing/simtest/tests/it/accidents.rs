//! Random accidents and unadvised commands break none of the properties of `simtest::accidents`.

use std::ops::Range;

use simio::entropy::first_seed;
use simtest::notes::Counts;
use simtest::run_seed::run_accidents;

#[test]
fn recoveries_are_honest_after_accidents() {
    run(first_seed()..first_seed() + 10);
}

/// `ACCIDENT_SEEDS=100..200` selects the seeds.
#[test]
#[ignore = "soak test"]
fn recoveries_are_honest_after_accidents_soak() {
    let chosen = std::env::var("ACCIDENT_SEEDS").ok().map(|text| {
        let (first, end) = text.split_once("..").expect("a range such as 100..200");
        first.parse().unwrap()..end.parse().unwrap()
    });
    run(chosen.unwrap_or(first_seed()..first_seed() + 1000));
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
