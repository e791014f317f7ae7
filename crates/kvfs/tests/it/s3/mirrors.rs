//! `kvfs mirror` and replication rules, to real stores and to mocks.

use harness::scenario;
use needs::Need;

use crate::scripts::{self, BOTO3, MINIO};

#[test]
#[ignore = "soak test"]
fn mirror_to_kvfs_survives_kills_soak() {
    let needs = [BOTO3, Need::Program("rclone")];
    scenario::run(&needs, scripts::python("mirror_live.py kvfs 3"));
}

#[test]
#[ignore = "soak test"]
fn mirror_to_minio_survives_kills_soak() {
    let needs = [BOTO3, Need::Program("rclone"), MINIO];
    scenario::run(&needs, scripts::python("mirror_live.py minio 15"));
}

#[test]
fn mirror_retries_and_keeps_newer_copies() {
    scenario::run(&[BOTO3], scripts::python("mirror_recovery.py"));
}

#[test]
#[ignore = "soak test"]
fn mirror_retries_and_keeps_newer_copies_soak() {
    scenario::run(&[BOTO3], scripts::python("mirror_recovery.py long"));
}

#[test]
fn unusual_objects_round_trip_through_aws_and_r2_mocks() {
    scenario::run(&[BOTO3], scripts::python("mirror_round_trip.py aws r2"));
}

#[test]
#[ignore = "soak test"]
fn unusual_objects_round_trip_through_other_stores_soak() {
    let needs = [
        BOTO3,
        MINIO,
        Need::Variable("GARAGE", "the program of Garage"),
        Need::Variable("WEED", "the program of SeaweedFS"),
    ];
    scenario::run(
        &needs,
        scripts::python("mirror_round_trip.py minio garage seaweed"),
    );
}

#[test]
fn rules_and_mirrors_cope_with_the_limits_of_other_stores() {
    scenario::run(&[BOTO3], scripts::python("foreign_targets.py"));
}

#[test]
fn replication_rules_are_set_by_commands_and_files() {
    scenario::run(
        &[BOTO3],
        scripts::python("replication_rules.py commands options"),
    );
}

#[test]
fn six_commands_pair_two_sites() {
    scenario::run(&[BOTO3], scripts::python("whole_sites.py"));
}

#[test]
fn sites_and_a_backup_use_private_cas_without_a_restart() {
    scenario::run(&[BOTO3], scripts::python("private_ca.py"));
}

#[test]
fn a_site_that_was_rolled_back_waits_for_its_operator() {
    scenario::run(&[BOTO3], scripts::python("rolled_back_site.py"));
}

#[test]
fn one_file_makes_two_sites_equal() {
    scenario::run(&[BOTO3], scripts::python("equal_sites.py"));
}

#[test]
#[ignore = "soak test"]
fn one_file_makes_a_site_equal_to_one_of_the_last_release_soak() {
    scenario::run(
        &[BOTO3, crate::releases::LAST_RELEASE.need()],
        scripts::python("equal_sites.py released"),
    );
}

#[test]
#[ignore = "soak test"]
fn replication_rules_work_with_other_clients_and_stores_soak() {
    let needs = [
        BOTO3,
        MINIO,
        Need::Variable("GARAGE", "the program of Garage"),
        Need::Program("aws"),
        Need::Program("mc"),
    ];
    scenario::run(
        &needs,
        scripts::python("replication_rules.py aws mc mc_folders minio garage"),
    );
}

#[test]
#[ignore = "soak test"]
fn replication_rules_are_set_by_opentofu_soak() {
    let plugins = Need::Variable("TOFU_PLUGINS", "a directory with the AWS provider");
    let needs = [BOTO3, Need::Program("tofu"), plugins];
    scenario::run(&needs, scripts::python("replication_rules.py tofu"));
}
