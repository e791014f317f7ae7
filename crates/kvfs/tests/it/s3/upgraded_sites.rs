//! Replication between sites continues across an upgrade.

use harness::scenario;
use needs::Need;

use crate::releases::LAST_RELEASE;
use crate::scripts::{BOTO3, python};

#[test]
fn changes_that_a_release_left_pending_are_delivered() {
    let needs = [BOTO3, Need::Namespaces, Need::Program("ip")];
    scenario::run(&needs, python("upgraded_sites.py golden namespaces"));
}

#[test]
#[ignore = "soak test"]
fn sites_of_two_releases_replicate_in_both_directions_soak() {
    let needs = [BOTO3, LAST_RELEASE.need()];
    scenario::run(&needs, python("upgraded_sites.py mixed"));
}
