//! Disks with real file systems are swapped in running servers, while clients keep writing.

use harness::scenario;
use needs::Need;

use crate::scripts::{BOTO3, python};

const NEEDS: &[Need] = &[BOTO3, Need::Mounts, Need::Fuse, Need::Namespaces];

#[test]
fn failed_disk_is_swapped_without_a_restart() {
    scenario::run(NEEDS, python("disk_swaps.py one fails"));
}

#[test]
fn disk_that_returns_under_another_name_gets_that_device() {
    scenario::run(NEEDS, python("disk_swaps.py one changes_its_device"));
}

#[test]
fn check_repairs_a_new_disk_onto_which_the_old_one_was_copied() {
    scenario::run(NEEDS, python("disk_swaps.py one is_copied_over"));
}

#[test]
fn status_prints_chown_for_disks_with_files_of_root() {
    scenario::run(&[BOTO3, Need::Mounts], python("disk_owner.py"));
}

#[test]
fn hanging_drive_is_swapped_in_the_layout_of_minio() {
    scenario::run(NEEDS, python("disk_swaps.py minio hangs"));
}

#[test]
#[ignore = "soak test"]
fn disks_are_swapped_on_one_server_soak() {
    scenario::run(NEEDS, python("disk_swaps.py one"));
}

#[test]
#[ignore = "soak test"]
fn disks_are_swapped_in_a_cluster_soak() {
    scenario::run(NEEDS, python("disk_swaps.py cluster"));
}

#[test]
#[ignore = "soak test"]
fn disks_are_swapped_in_the_layout_of_minio_soak() {
    scenario::run(NEEDS, python("disk_swaps.py minio"));
}

#[test]
#[ignore = "soak test"]
fn disks_are_swapped_in_a_cluster_of_minio_soak() {
    let script = "disk_swaps.py minio_cluster namespaces all_fail_in_turn hangs";
    scenario::run(NEEDS, python(script));
}

#[test]
#[ignore = "soak test"]
fn disks_are_swapped_in_the_sandbox_of_systemd_soak() {
    let needs = [
        BOTO3,
        Need::Mounts,
        Need::Namespaces,
        Need::File("/lib/systemd/systemd", "systemd"),
    ];
    scenario::run(&needs, python("systemd_swap.py"));
}
