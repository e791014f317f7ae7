//! `kvfs import` from real stores and from mocks.

use harness::{Scale, scenario};
use needs::Need;

use crate::scripts::{self, BENCHMARK, BOTO3, MINIO};

#[test]
#[ignore = "soak test"]
fn import_from_kvfs_survives_kills_soak() {
    scenario::run(&[BOTO3], scripts::python("import_live.py kvfs"));
}

#[test]
fn import_handles_throttling_redirects_and_stalls() {
    scenario::run(&[BOTO3], scripts::python("import_mock.py"));
}

#[test]
#[ignore = "soak test"]
fn import_from_minio_survives_kills_soak() {
    let needs = [BOTO3, Need::Program("mc"), MINIO];
    scenario::run(&needs, scripts::python("import_live.py minio"));
}

#[test]
#[ignore = "soak test"]
fn import_from_garage_survives_kills_soak() {
    let needs = [BOTO3, Need::Variable("GARAGE", "the program of Garage")];
    scenario::run(&needs, scripts::python("import_live.py garage"));
}

#[test]
#[ignore = "soak test"]
fn import_keeps_up_with_rclone_timed_soak() {
    let needs = [
        BENCHMARK,
        BOTO3,
        Need::Program("rclone"),
        Need::Program("time"),
        MINIO,
    ];
    scenario::run(&needs, scripts::benchmark("import_speed.py"));
}

#[test]
fn import_is_lazy_and_stops_when_full() {
    scenario::run(&[BOTO3], scripts::python("import_lazy.py"));
}

#[test]
fn the_commands_of_the_manual_move_a_store() {
    scenario::run(&[BOTO3], scripts::python("move_manual.py"));
}

#[test]
#[ignore = "soak test"]
fn move_pauses_for_less_than_two_minutes_timed_soak() {
    let objects = if Scale::Soak.is_small() {
        3000
    } else {
        100_000
    };
    measure_move("pause", objects);
}

#[test]
#[ignore = "soak test"]
fn move_fetches_as_fast_as_an_import_timed_soak() {
    let objects = if Scale::Soak.is_small() { 1000 } else { 20_000 };
    measure_move("fetch", objects);
}

/// Runs a measurement of a move, which checks its times only in a benchmark.
fn measure_move(what: &str, objects: usize) {
    let is_benchmark = std::env::var_os(needs::BINDING_GOALS).is_some();
    let goals = if is_benchmark { "goals" } else { "" };
    let script = format!("move_speed.py {what} {objects} {goals}");
    scenario::run(&[BOTO3, MINIO], scripts::benchmark(&script));
}

#[test]
fn copy_is_as_private_and_encrypted_as_its_source() {
    scenario::run(&[BOTO3], scripts::python("import_protections.py"));
}
