//! A server that is set back to a snapshot breaks none of the promises of `simtest::snapshots`.
//!
//! With `KVFS_LOG=info`, or another filter, a run prints its steps and the logs of all servers.

mod false_alarms;
mod only_voters;

use std::ops::Range;

use sim::cluster::on_one_thread;
use sim::process_id::ProcessId::Server;
use simtest::run_seed::{Finding, RunSummary, run_snapshot};
use simtest::site::{Shape, Site};
use simtest::snapshots::{Accident, Plan, Snapshot};

use crate::support::{SECOND, logging, pass, seeds};

#[test]
fn store_survives_random_rollbacks() {
    run_seeds(seeds(13));
}

#[test]
#[ignore = "soak test"]
fn store_survives_random_rollbacks_soak() {
    run_seeds(seeds(500));
}

#[test]
fn leader_that_resumes_from_its_memory_denies_no_object() {
    check(Plan::new(Accident::Leader, Snapshot::Memory));
}

#[test]
fn former_sole_voter_yields_to_a_leader_of_the_same_term() {
    check(before_growth());
}

#[test]
fn former_sole_voter_yields_to_a_leader_of_a_later_term() {
    for leads_again in [true, false] {
        check(Plan {
            has_election: true,
            leads_again,
            link_delay_seconds: 8,
            writes_alone: true,
            ..before_growth()
        });
    }
}

#[test]
fn former_sole_voter_saves_its_own_writes_even_after_a_restart() {
    check(Plan {
        link_delay_seconds: 8,
        writes_alone: true,
        restarts: true,
        ..before_growth()
    });
}

#[test]
fn healthy_servers_without_a_leader_send_no_requests_to_a_former_sole_voter() {
    assert!(matches!(
        Plan::of_seed(23).accident,
        Accident::BeforeGrowth { .. }
    ));
    run_seeds(23..24);
}

#[test]
fn former_sole_voter_saves_only_its_own_writes_after_the_leader_has_purged_its_log() {
    for writes_alone in [false, true] {
        check(Plan {
            age_seconds: 240,
            purges: true,
            link_delay_seconds: 4,
            writes_alone,
            restarts: writes_alone,
            ..before_growth()
        });
    }
}

#[test]
fn disks_of_a_former_sole_voter_do_not_stop_the_healthy_servers() {
    // The victim runs alone for so long that its disks overtake their regression counters.
    check(Plan {
        link_delay_seconds: 45,
        writes_alone: true,
        ..before_growth()
    });
}

#[test]
fn leader_does_not_overwrite_the_tables_of_a_former_sole_voter() {
    // The leader has never reached the victim, and has purged its log. So it tries to send its
    // tables as soon as the link is up, before the two histories are compared.
    for writes_alone in [false, true] {
        check(Plan {
            age_seconds: 3,
            has_election: true,
            leads_again: true,
            purges: true,
            link_delay_seconds: 40,
            writes_alone,
            ..before_growth()
        });
    }
}

#[test]
fn intact_follower_stays_while_the_third_server_is_off() {
    check(Plan::new(Accident::LeaderWithoutThird, Snapshot::Memory));
}

#[test]
fn second_of_two_servers_notices_a_repeated_term_after_an_election() {
    check(repeated_term(2));
}

#[test]
fn third_voter_notices_a_repeated_term_after_an_election() {
    check(repeated_term(3));
}

#[test]
fn third_voter_serves_no_other_history_after_a_purge() {
    check(Plan {
        purges: true,
        ..repeated_term(3)
    });
}

#[test]
#[should_panic(expected = "have applied different entries")]
fn simulator_notices_different_entries_under_equal_ids() {
    on_one_thread(async {
        // The copy and the original both begin the same term.
        let site = Site::start(1, Shape::of(&[1])).await.unwrap();
        site.cluster.stop(Server(0)).await;
        site.start_copy(0, 1, true);
        pass(SECOND).await;
        site.switch_on(0);
        pass(10 * SECOND).await;
    });
}

#[test]
#[should_panic(expected = "has withdrawn without a rollback")]
fn simulator_notices_a_withdrawal() {
    on_one_thread(async {
        let site = Site::start(1, Shape::of(&[1; 3])).await.unwrap();
        let follower = (0..3).find(|server| !site.leads(*server)).unwrap();
        let image = site.files(follower).image();
        pass(10 * SECOND).await;
        site.cluster.kill(Server(follower));
        site.files(follower).restore(&image);
        site.switch_on(follower);
        pass(5 * SECOND).await;
    });
}

fn before_growth() -> Plan {
    Plan::new(Accident::BeforeGrowth { servers: 1 }, Snapshot::Disks)
}

fn repeated_term(servers: usize) -> Plan {
    Plan {
        has_election: true,
        writes_alone: true,
        ..Plan::new(Accident::RepeatedTerm { servers }, Snapshot::Disks)
    }
}

fn check(plan: Plan) {
    if let Err(finding) = run(1, plan) {
        panic!("{finding}");
    }
}

/// Runs all seeds even if some fail, so that one run shows each kind of fault.
fn run_seeds(seeds: Range<u64>) {
    let findings = seeds.filter_map(|seed| run(seed, Plan::of_seed(seed)).err());
    let findings = findings.inspect(|finding| println!("{finding}"));
    let failed = Vec::from_iter(findings.map(|finding| finding.seed));
    assert!(failed.is_empty(), "these seeds have failed: {failed:?}");
}

fn run(seed: u64, plan: Plan) -> Result<RunSummary, Box<Finding>> {
    let _logging = logging();
    run_snapshot(seed, plan)
}
