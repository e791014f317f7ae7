//! The simulated operator completes its tasks, and notices when one of the store's protections is
//! switched off.

use harness::Scale;
use simio::entropy::first_seed;
use simtest::operator::{SwitchedOff, Task};
use simtest::run_seed::{Finding, RunSummary, run_operator, run_rescue, run_swaps, run_task};

use crate::support::seeds;

#[test]
fn advice_leads_to_the_best_state() {
    for seed in (first_seed()..).step_by(2).take(3) {
        let summary = run_operator(seed, 2, None).unwrap_or_else(|failure| panic!("{failure}"));
        assert!(
            summary.counts.acknowledged > 16 && summary.counts.verified > 24,
            "{summary:?}"
        );
    }
}

#[test]
fn disks_are_swapped_in_running_servers() {
    all_seeds_pass(Scale::Test, run_swaps);
}

#[test]
#[ignore = "soak test"]
fn disks_are_swapped_in_running_servers_soak() {
    all_seeds_pass(Scale::Soak, run_swaps);
}

#[test]
fn advice_gives_up_no_disk_with_last_copies() {
    all_seeds_pass(Scale::Test, run_rescue);
}

#[test]
#[ignore = "soak test"]
fn advice_gives_up_no_disk_with_last_copies_soak() {
    all_seeds_pass(Scale::Soak, run_rescue);
}

#[test]
fn finds_a_roll_that_destroys_data() {
    finds(
        SwitchedOff::Readiness,
        Task::ExchangeAll,
        3,
        "the roll has destroyed data",
    );
}

#[test]
fn finds_large_puts_that_fail_without_one_server() {
    finds(
        SwitchedOff::Fallback,
        Task::Stop,
        1,
        "\"can write\" is not true",
    );
}

#[test]
fn finds_two_votes_in_one_rack() {
    finds(SwitchedOff::Votes, Task::Stop, 2, "rack1 must not fail");
}

#[test]
fn drill_does_not_disturb_the_store() {
    passes(Task::Drill, 0);
}

#[test]
fn advice_mends_the_built_in_key() {
    passes(Task::DisableBuiltInKey, 0);
    passes(Task::RemoveBuiltInKey, 1);
}

#[test]
fn full_store_keeps_its_backup() {
    passes(Task::FillStore, 5);
}

#[test]
fn full_disk_weakens_no_put() {
    passes(Task::FillDisk, 1);
}

#[test]
fn roll_stops_while_vault_is_sealed() {
    passes(Task::SealVault, 8);
}

#[test]
fn roll_of_a_wrong_master_key_stops() {
    passes(Task::MistakeKey, 8);
}

#[test]
fn recovery_completes_with_a_bad_disk() {
    passes(Task::RecoverWithBadDisk, 3);
}

#[test]
fn disk_fails_while_its_server_runs() {
    passes(Task::FailDisk, 3);
}

#[test]
fn server_with_bad_links_is_named() {
    passes(Task::FailLinks, 0);
}

#[test]
fn servers_stop_and_recover_while_disks_are_listed() {
    passes(Task::Stop, 17);
    passes(Task::RecoverWithBadDisk, 19);
}

/// Runs all seeds, so that one run shows each failure. Six seeds cover all kinds of hardware.
fn all_seeds_pass(scale: Scale, run: fn(u64) -> Result<RunSummary, Box<Finding>>) {
    let mut failed = Vec::new();
    for seed in seeds(if scale.is_small() { 6 } else { 200 }) {
        match run(seed) {
            Ok(summary) => assert!(summary.counts.acknowledged > 16, "{summary:?}"),
            Err(finding) => {
                eprintln!("{finding}");
                failed.push(seed);
            }
        }
    }
    assert!(
        failed.is_empty(),
        "the seeds {failed:?} have failed; KVFS_SEED=N KVFS_SEEDS=1 repeats one"
    );
}

/// The seed chooses the hardware.
fn passes(task: Task, seed: u64) {
    run_task(seed, task, None).unwrap_or_else(|finding| panic!("{finding}"));
}

/// Checks that the operator finds the fault. It tries the seeds with the same hardware as `first`,
/// which is known to reveal the fault soon.
fn finds(off: SwitchedOff, task: Task, first: u64, expected: &str) {
    let mut seeds = (first..).step_by(8).take(50);
    let finding = seeds
        .find_map(|seed| run_task(seed, task, Some(off)).err())
        .expect("nothing was found");
    println!("{finding}");
    assert!(finding.what.contains(expected));
}
