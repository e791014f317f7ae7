//! Replication between sites continues across an upgrade.

use harness::scenario;

use crate::releases::LAST_RELEASE;
use crate::scripts::{BOTO3, python};

#[test]
#[ignore = "soak test"]
fn sites_of_two_releases_replicate_in_both_directions_soak() {
    let needs = [BOTO3, LAST_RELEASE.need()];
    scenario::run(&needs, python("upgraded_sites.py mixed"));
}
