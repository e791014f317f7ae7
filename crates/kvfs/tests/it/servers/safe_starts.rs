//! The default settings of a start lose no data, and let nobody in.

use harness::scenario;
use needs::Need;

use crate::scripts::{self, BOTO3};

fn check(name: &str) {
    let needs = [BOTO3, Need::Python("msgpack"), Need::Python("xxhash")];
    scenario::run(&needs, scripts::python(&format!("safe_starts.py {name}")));
}

#[test]
fn first_kms_key_needs_a_second_copy_of_the_secret() {
    check("first_key");
}

#[test]
fn old_cluster_secret_opens_nothing() {
    check("changed_secret");
}

#[test]
fn default_root_key_is_only_for_loopback() {
    check("default_key");
}

#[test]
fn ignored_protection_stops_the_start() {
    check("ignored_protection");
}

#[test]
fn move_keeps_the_root_key_disabled() {
    check("root_access");
}

#[test]
fn admin_api_precedes_a_bucket_named_minio() {
    check("bucket_named_minio");
}

#[test]
fn new_folder_on_a_drive_of_minio_must_be_hidden() {
    check("visible_folder");
}

#[test]
fn white_space_around_variables_is_ignored() {
    check("padded_variables");
}
