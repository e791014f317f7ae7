//! Simulations with fixed seeds. A soak test in `durability` runs a million random operations.

use simtest::notes::Counts;
use simtest::run_seed::run_seed;

#[test]
fn acknowledged_changes_survive() {
    let mut counts = Counts::default();
    for seed in [0, 1, 4, 7] {
        match run_seed(seed, 500, None) {
            Ok(summary) => counts += summary.counts,
            Err(finding) => panic!("{finding}"),
        }
    }

    println!("{counts:?}");
    let Counts {
        operations,
        restarts,
        power_cuts,
        collected,
        ..
    } = counts;
    assert!(
        operations >= 2000 && restarts > 5 && power_cuts > 2 && collected > 100,
        "{counts:?}"
    );
}

/// Regression test for seed 308: the disk of the log failed, and the future that waited for
/// openraft to stop was dropped. The next request caused a panic in openraft instead of an error.
#[test]
fn failed_group_returns_errors_while_it_stops() {
    if let Err(finding) = run_seed(308, 2000, None) {
        panic!("{finding}");
    }
}

#[test]
fn equal_seeds_give_equal_runs() {
    for seed in 3..5 {
        let run = || run_seed(seed, 150, None).unwrap();
        assert_eq!(run(), run(), "seed {seed}");
    }
}

#[test]
#[cfg(tokio_unstable)]
fn scheduler_makes_the_same_choices_in_each_run() {
    let choices = async || {
        let mut all = Vec::new();
        for _ in 0..64 {
            all.push(tokio::select! { () = async {} => 0, () = async {} => 1 });
        }
        all
    };
    let run = || sim::cluster::on_one_thread(choices());
    assert_eq!(run(), run());
}
