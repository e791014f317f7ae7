//! Server-side encryption, with real clients.

use harness::scenario;
use needs::Need;

use crate::scripts::{self, BOTO3};

#[test]
fn encrypted_objects_leave_no_plaintext_and_can_be_recovered() {
    let needs = [BOTO3, Need::Python("cryptography")];
    scenario::run(&needs, scripts::python("encryption.py"));
}

#[test]
#[ignore = "soak test"]
fn clients_that_request_encryption_work_soak() {
    let needs = [
        BOTO3,
        Need::Program("tofu"),
        Need::Program("docker-registry"),
        Need::Program("rclone"),
    ];
    scenario::run(&needs, scripts::python("encrypting_clients.py"));
}
