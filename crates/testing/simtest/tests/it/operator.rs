//! The simulated operator passes, and finds faults whose fixes are switched off.

use simio::entropy::first_seed;
use simtest::operator::SwitchedOff;
use simtest::run_seed::run_operator;

#[test]
fn advice_leads_to_the_best_state() {
    for seed in (first_seed()..).step_by(2).take(3) {
        let summary = run_operator(seed, 2, None).unwrap_or_else(|it| panic!("{it}"));
        assert!(
            summary.counts.acknowledged > 16 && summary.counts.verified > 24,
            "{summary:?}"
        );
    }
}

#[test]
fn finds_a_roll_that_destroys_data() {
    finds(SwitchedOff::Readiness, 131, "the roll has destroyed data");
}

#[test]
fn finds_large_puts_that_fail_without_one_server() {
    finds(SwitchedOff::Fallback, 17, "\"can write\" is not true");
}

#[test]
fn finds_two_votes_in_one_rack() {
    finds(SwitchedOff::Votes, 2, "rack1 must not fail");
}

/// Tries the seeds that have the hardware of `first`, which is known to find it soon.
fn finds(off: SwitchedOff, first: u64, expected: &str) {
    let mut seeds = (first..).step_by(8).take(50);
    let finding = seeds
        .find_map(|seed| run_operator(seed, 2, Some(off)).err())
        .expect("nothing was found");
    println!("{finding}");
    assert!(finding.what.contains(expected));
}
