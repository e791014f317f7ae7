//! `kvfs backup` with real processes. The simulator tests pruning, damage, and random sets of
//! servers and disks.

use harness::scenario;
use needs::Need;

use crate::releases::{LAST_RELEASE, RELEASE_0_8};
use crate::scripts::{self, BOTO3};

#[test]
fn restored_store_has_all_properties() {
    scenario::run(&[BOTO3], scripts::python("offsite.py properties"));
}

#[test]
#[ignore = "soak test"]
fn restored_store_has_all_properties_soak() {
    let needs = [BOTO3, Need::Variable("GARAGE", "the program of Garage")];
    scenario::run(&needs, scripts::python("offsite.py properties long"));
}

#[test]
fn two_commands_roll_back_and_restore_one_server() {
    scenario::run(&[BOTO3], scripts::python("online_restores.py 1"));
}

#[test]
fn two_commands_roll_back_and_restore_three_servers() {
    scenario::run(&[BOTO3], scripts::python("online_restores.py 3"));
}

#[test]
fn rollback_of_a_running_store_keeps_revocations() {
    scenario::run(&[BOTO3], scripts::python("safe_rollbacks.py running_store"));
}

#[test]
fn rollbacks_remove_revoked_keys_of_other_kinds_and_keep_later_ones() {
    scenario::run(&[BOTO3], scripts::python("safe_rollbacks.py other_keys"));
}

#[test]
fn rollback_of_a_crashed_store_keeps_revocations() {
    scenario::run(&[BOTO3], scripts::python("safe_rollbacks.py crashed_store"));
}

#[test]
fn restores_of_a_file_and_of_an_entry_keep_revocations() {
    scenario::run(
        &[BOTO3],
        scripts::python("safe_rollbacks.py backup_file_and_entry"),
    );
}

#[test]
fn outdated_store_serves_only_its_rescue() {
    scenario::run(
        &[BOTO3],
        scripts::python("safe_rollbacks.py outdated_store"),
    );
}

#[test]
fn no_command_for_a_new_disk_gives_up_last_copies() {
    scenario::run(&[BOTO3], scripts::python("safe_rollbacks.py last_copies"));
}

#[test]
fn waiting_for_a_rule_does_not_change_it() {
    scenario::run(&[BOTO3], scripts::python("rolled_back_site.py waiting"));
}

#[test]
fn other_site_is_left_alone_until_the_last_command() {
    scenario::run(&[BOTO3], scripts::python("rolled_back_site.py online"));
}

#[test]
fn objects_are_listed_and_copied_without_a_store() {
    scenario::run(&[BOTO3], scripts::python("offsite_get.py"));
}

#[test]
fn a_site_that_was_rebuilt_from_its_newest_point_waits_for_a_decision() {
    scenario::run(&[BOTO3], scripts::python("rolled_back_site.py rebuilt"));
}

#[test]
fn objects_come_back_into_a_bucket_as_they_were() {
    scenario::run(&[BOTO3], scripts::python("offsite_into_bucket.py"));
}

#[test]
fn separate_roles_restore_a_backup_and_resume() {
    scenario::run(&[BOTO3], scripts::python("stopped_restores.py roles"));
}

#[test]
fn golden_stores_finish_their_restores() {
    scenario::run(&[BOTO3], scripts::python("stopped_restores.py golden"));
}

/// The golden servers have stored each other's addresses, so they need a network of their own.
const OWN_NETWORK: &[Need] = &[BOTO3, Need::Namespaces, Need::Program("ip")];

#[test]
fn golden_stores_finish_from_each_phase() {
    let script = scripts::python("interrupted_phases.py golden namespaces");
    scenario::run(OWN_NETWORK, script);
}

#[test]
#[ignore = "soak test"]
fn golden_stores_finish_from_each_phase_soak() {
    let script = scripts::python("interrupted_phases.py golden namespaces long");
    scenario::run(OWN_NETWORK, script);
}

#[test]
fn running_servers_roll_back_to_a_file() {
    scenario::run(&[BOTO3], scripts::python("restore_sources.py file"));
}

#[test]
#[ignore = "soak test"]
fn running_servers_roll_back_to_a_file_soak() {
    scenario::run(&[BOTO3], scripts::python("restore_sources.py file long"));
}

#[test]
fn plans_of_all_sources_have_the_same_form() {
    scenario::run(&[BOTO3], scripts::python("restore_sources.py plans"));
}

#[test]
fn stopped_coordinator_keeps_its_keys_and_its_hold() {
    scenario::run(&[BOTO3], scripts::python("restore_sources.py stopped"));
}

#[test]
#[ignore = "soak test"]
fn backup_commands_say_that_an_old_store_must_be_upgraded_soak() {
    let needs = [BOTO3, RELEASE_0_8.need()];
    scenario::run(&needs, scripts::python("offsite.py old-store"));
}

const CONTAINERS: &[Need] = &[Need::Mounts, Need::Namespaces, Need::Program("pgrep")];

#[test]
fn two_commands_roll_back_and_restore_each_image() {
    scenario::run_isolated(CONTAINERS, scripts::python("container_restores.py"));
}

#[test]
#[ignore = "soak test"]
fn two_commands_roll_back_and_restore_each_image_soak() {
    let script = scripts::python("container_restores.py long");
    scenario::run_isolated(CONTAINERS, script);
}

#[test]
fn backup_survives_mistakes_and_kills() {
    scenario::run(&[BOTO3], scripts::python("offsite.py mishaps"));
}

#[test]
#[ignore = "soak test"]
fn backup_survives_mistakes_and_kills_soak() {
    scenario::run(&[BOTO3], scripts::python("offsite.py mishaps long"));
}

#[test]
#[ignore = "soak test"]
fn running_backup_survives_an_upgrade_soak() {
    let needs = [BOTO3, LAST_RELEASE.need()];
    scenario::run(&needs, scripts::python("offsite.py upgrade"));
}

#[test]
fn backup_copes_with_faulty_targets_and_deletes_with_care() {
    // Only root has the permission to mount, and the script needs root to give files away.
    let needs = [
        BOTO3,
        Need::Python("cryptography"),
        Need::Tracing,
        Need::Mounts,
    ];
    scenario::run(&needs, scripts::python("offsite.py targets"));
}

#[test]
fn golden_target_restores_and_matches_its_description() {
    let needs = [BOTO3, Need::Python("cryptography")];
    scenario::run(&needs, scripts::python("offsite.py golden"));
}

#[test]
fn running_servers_restore_a_backup_of_an_old_level() {
    scenario::run(&[BOTO3], scripts::python("offsite.py old-level"));
}
