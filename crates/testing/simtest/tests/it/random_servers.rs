//! `kvfs server` with S3 clients, under random faults.

use sim::injected_bug::InjectedBug;
use simio::entropy::first_seed;
use simtest::run_seed::{RunSummary, run_servers};

fn run(servers: usize, faults: u64) -> RunSummary {
    let seed = first_seed() + servers as u64;
    let summary =
        run_servers(seed, servers, faults, None).unwrap_or_else(|failure| panic!("{failure}"));
    println!("{summary:?}");
    assert!(summary.counts.acknowledged > 3 * faults, "{summary:?}");
    summary
}

#[test]
fn one_server_keeps_what_it_has_acknowledged() {
    run(1, 12);
}

#[test]
fn three_servers_keep_what_they_have_acknowledged() {
    run(3, 8);
}

#[test]
fn five_servers_keep_what_they_have_acknowledged() {
    run(5, 4);
}

#[test]
#[cfg(tokio_unstable)]
fn equal_seeds_give_equal_traces() {
    assert_eq!(run(3, 3), run(3, 3));
}

#[test]
fn finds_a_server_that_does_not_sync() {
    let finding = run_servers(1, 1, 12, Some(InjectedBug::NodesForgetSyncs)).unwrap_err();
    println!("{finding}");
}
