//! Some order of the requests explains all responses that concurrent S3 clients get.

use std::ops::Range;

use simtest::run_seed::run_s3_histories;

use crate::support::seeds;

#[test]
fn concurrent_requests_are_linearizable() {
    run(seeds(12));
}

#[test]
#[ignore = "soak test"]
fn concurrent_requests_are_linearizable_soak() {
    run(seeds(500));
}

fn run(seeds: Range<u64>) {
    let mut acknowledged = 0;
    let mut fails = |seed: &u64| match run_s3_histories(*seed) {
        Ok(summary) => {
            println!("seed {seed} holds: {} requests", summary.counts.operations);
            acknowledged += summary.counts.acknowledged;
            false
        }
        Err(finding) => {
            println!("{finding}");
            true
        }
    };
    let failed: Vec<_> = seeds.filter(&mut fails).collect();
    assert!(failed.is_empty(), "these seeds have failed: {failed:?}");
    assert!(acknowledged > 0, "no change has succeeded");
}
