//! `kvfs import` from real stores and from mocks.

use harness::scenario;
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
fn copy_is_as_private_and_encrypted_as_its_source() {
    scenario::run(&[BOTO3], scripts::python("import_protections.py"));
}
