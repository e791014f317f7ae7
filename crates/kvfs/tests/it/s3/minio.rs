//! kvfs as a replacement for MinIO.

use anyhow::Result;
use harness::scenario;
use needs::Need;

use crate::scripts::{self, BOTO3, MINIO};

/// The needs of a script that writes MinIO's files itself.
const WRITER: [Need; 3] = [BOTO3, Need::Python("msgpack"), Need::Python("xxhash")];

#[test]
#[ignore = "soak test"]
fn responses_differ_only_as_documented_soak() {
    scenario::run(&[MINIO], differences());
}

#[test]
fn five_setups_work_with_only_the_image_changed() {
    let needs = [
        Need::Mounts,
        Need::Namespaces,
        BOTO3,
        Need::Program("pgrep"),
        Need::Program("curl"),
    ];
    scenario::run(&needs, scripts::python("minio_setups.py ci"));
}

#[test]
#[ignore = "soak test"]
fn all_setups_work_on_both_stores_soak() {
    let needs = [
        Need::Mounts,
        Need::Namespaces,
        BOTO3,
        Need::Program("pgrep"),
        Need::Program("curl"),
        Need::Program("openssl"),
        MINIO,
    ];
    scenario::run(&needs, scripts::python("minio_setups.py all"));
}

#[test]
fn admin_calls_require_their_permissions() {
    let needs = [BOTO3, Need::Python("cryptography"), Need::Python("argon2")];
    scenario::run(&needs, scripts::python("minio_guards.py"));
}

#[test]
fn settings_for_brokers_become_targets_or_warnings() {
    let ciphers = [Need::Python("cryptography"), Need::Python("argon2")];
    let needs = [&WRITER[..], &ciphers].concat();
    scenario::run(&needs, scripts::python("minio_notify.py"));
}

#[test]
fn minio_habits_work_or_are_explained() {
    scenario::run(
        &[BOTO3, Need::Namespaces],
        scripts::python("minio_habits.py"),
    );
}

#[test]
#[ignore = "soak test"]
fn console_works_on_a_second_port_soak() {
    let needs = [BOTO3, Need::Program("chromedriver")];
    scenario::run(&needs, scripts::python("minio_console.py"));
}

#[test]
#[ignore = "soak test"]
fn admin_clients_grant_equal_permissions_soak() {
    let needs = [Need::Python("ensurepip"), MINIO];
    scenario::run(&needs, minio_admin());
}

#[test]
#[ignore = "soak test"]
fn policy_actions_decide_the_same_requests_soak() {
    scenario::run(&[BOTO3, MINIO], scripts::python("minio_actions.py"));
}

#[test]
fn unknown_proxy_admits_no_outsider() {
    let needs = [BOTO3, Need::Program("nginx")];
    scenario::run(&needs, scripts::python("unknown_proxy.py"));
}

#[test]
fn volume_is_copied_completely_or_the_start_fails() {
    scenario::run(&WRITER, scripts::python("minio_first_start.py"));
}

#[test]
#[ignore = "soak test"]
fn no_way_out_of_minio_widens_permissions_soak() {
    scenario::run(&[BOTO3, MINIO], scripts::python("minio_rights.py"));
}

#[test]
fn import_keeps_the_limits_of_minio() {
    scenario::run(&WRITER, scripts::python("minio_import.py"));
}

#[test]
fn unmounted_drives_get_no_new_store() {
    let needs = [BOTO3, Need::Mounts, Need::Namespaces];
    scenario::run(&needs, scripts::python("minio_mounts.py"));
}

#[test]
fn new_store_survives_as_many_drives_as_minio() {
    let needs = [BOTO3, Need::Mounts, Need::Namespaces];
    scenario::run(&needs, scripts::python("minio_parity.py"));
}

#[test]
fn prepared_or_resumed_move_ends_like_a_new_one() {
    scenario::run(&WRITER, scripts::python("minio_prepare.py moves"));
}

#[test]
fn move_keeps_the_parity_and_leaves_minio_room() {
    let needs = Vec::from_iter(WRITER.into_iter().chain([Need::Mounts, Need::Namespaces]));
    scenario::run(&needs, scripts::python("minio_prepare.py space"));
}

#[test]
#[ignore = "soak test"]
fn prepare_beside_minio_survives_kills_soak() {
    let script = scripts::python("minio_real_prepare.py kills");
    scenario::run(&[BOTO3, MINIO], script);
}

#[test]
#[ignore = "soak test"]
fn full_drives_move_if_the_check_says_so_soak() {
    let needs = [Need::Mounts, Need::Namespaces, BOTO3, MINIO];
    scenario::run(&needs, scripts::python("minio_real_prepare.py space"));
}

#[test]
#[ignore = "soak test"]
fn prepare_cuts_the_pause_to_a_fifth_timed_soak() {
    let script = scripts::benchmark("minio_real_prepare.py pause");
    scenario::run(&[BOTO3, MINIO, scripts::BENCHMARK], script);
}

#[test]
fn drives_are_read_by_quorum() {
    scenario::run(&WRITER, scripts::python("minio_drives.py"));
}

#[test]
#[ignore = "soak test"]
fn drives_of_the_newest_minio_are_equal_soak() {
    scenario::run(
        &[BOTO3, MINIO],
        scripts::python("minio_real_drives.py layouts MINIO"),
    );
}

#[test]
#[ignore = "soak test"]
fn drives_of_the_oldest_minio_are_equal_soak() {
    let oldest = Need::Variable("MINIO_OLDEST", "the server of MinIO from August 2023");
    scenario::run(
        &[BOTO3, MINIO, oldest],
        scripts::python("minio_real_drives.py layouts MINIO_OLDEST"),
    );
}

#[test]
#[ignore = "soak test"]
fn drives_of_a_killed_minio_are_copied_soak() {
    scenario::run(
        &[BOTO3, MINIO],
        scripts::python("minio_real_drives.py kills MINIO"),
    );
}

#[test]
#[ignore = "soak test"]
fn first_start_has_bounded_memory_soak() {
    scenario::run(&WRITER, scripts::python("minio_many.py memory 500000"));
}

#[test]
#[ignore = "soak test"]
fn first_start_keeps_up_with_the_last_release_timed_soak() {
    let last = crate::releases::LAST_RELEASE.need();
    let needs = Vec::from_iter(WRITER.into_iter().chain([last, scripts::BENCHMARK]));
    scenario::run(&needs, scripts::benchmark("minio_many.py speed 50000"));
}

#[test]
#[ignore = "soak test"]
fn copy_of_a_real_volume_survives_kills_soak() {
    let needs = [
        Need::Mounts,
        Need::Namespaces,
        BOTO3,
        Need::Program("curl"),
        MINIO,
    ];
    scenario::run(&needs, scripts::python("minio_volume.py 20000"));
}

/// Sends the same requests to the store and to MinIO.
async fn differences() -> Result<()> {
    let home = tempfile::tempdir()?;
    let python = scripts::python_with(home.path(), &["boto3"]).await?;
    scripts::run(&python, "differences.py", home.path(), &[]).await
}

/// Uses MinIO's clients for its admin API, with both stores.
async fn minio_admin() -> Result<()> {
    let home = tempfile::tempdir()?;
    let python = scripts::python_with(home.path(), &["boto3", "minio"]).await?;
    scripts::run(&python, "minio_admin.py", home.path(), &[]).await
}

#[test]
fn settings_of_the_operator_give_one_store_with_logins_and_metrics() {
    let needs = [
        BOTO3,
        Need::Python("cryptography"),
        Need::Program("openssl"),
        Need::Namespaces,
        Need::Mounts,
    ];
    scenario::run(&needs, scripts::python("minio_operator.py namespaces"));
}

#[test]
fn a_copy_that_root_prepares_belongs_to_the_user_of_minio() {
    let needs = Vec::from_iter(WRITER.into_iter().chain([Need::Mounts, Need::Namespaces]));
    scenario::run(&needs, scripts::python("minio_owner.py"));
}

#[test]
#[ignore = "soak test"]
fn the_printed_steps_move_a_full_cluster_soak() {
    let needs = [BOTO3, MINIO, Need::Namespaces, Need::Mounts];
    scenario::run(&needs, scripts::python("minio_side_by_side.py namespaces"));
}

#[test]
fn urls_as_drives_form_a_cluster() {
    let needs = [BOTO3, Need::Namespaces, Need::Mounts];
    scenario::run(&needs, scripts::python("minio_cluster.py urls namespaces"));
}

#[test]
fn two_servers_survive_the_first_drive_of_their_voter() {
    let needs = [BOTO3, Need::Namespaces, Need::Mounts];
    scenario::run(&needs, scripts::python("minio_cluster.py pair namespaces"));
}

#[test]
fn settings_of_bitnami_form_a_cluster() {
    let needs = [BOTO3, Need::Namespaces, Need::Mounts];
    scenario::run(
        &needs,
        scripts::python("minio_cluster.py bitnami namespaces"),
    );
}
