//! Starts a scenario of the console. The scenarios are in `scripts/console`.
//!
//! Each runs in a network of its own, so its servers can have addresses that are not loopback. Its
//! processes end with it.

use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use harness::{Scale, binary, scenario};
use needs::Need;

/// The requirements of all scenarios.
const NEEDS: &[Need] = &[
    Need::Program("aws"),
    Need::Program("node"),
    Need::Program("chromium"),
    Need::Namespaces,
    Need::Axe,
];

#[test]
fn daily_tasks_work_with_the_keyboard() {
    scenario::run(NEEDS, async { run("tasks", Scale::Test) });
}

#[test]
#[ignore = "soak test"]
fn daily_tasks_work_with_the_keyboard_soak() {
    scenario::run(NEEDS, async { run("tasks", Scale::Soak) });
}

#[test]
#[ignore = "soak test"]
fn daily_tasks_work_on_three_servers_soak() {
    scenario::run(NEEDS, async { run("tasks-three", Scale::Soak) });
}

#[test]
fn uploads_sessions_and_restores_work() {
    scenario::run(NEEDS, async { run("files", Scale::Test) });
}

#[test]
#[ignore = "soak test"]
fn uploads_sessions_and_restores_work_soak() {
    scenario::run(NEEDS, async { run("files", Scale::Soak) });
}

#[test]
fn restores_keep_newer_writes_and_their_undo() {
    scenario::run(NEEDS, async { run("undo", Scale::Test) });
}

#[test]
fn links_show_their_files_and_files_behave_as_in_a_file_manager() {
    scenario::run(NEEDS, async { run("file-manager", Scale::Test) });
}

#[test]
fn folders_are_sorted_and_searched_by_tag() {
    scenario::run(NEEDS, async { run("search", Scale::Test) });
}

#[test]
fn servers_and_bucket_settings_are_managed() {
    scenario::run(NEEDS, async { run("servers", Scale::Test) });
}

#[test]
#[ignore = "soak test"]
fn servers_and_bucket_settings_are_managed_soak() {
    scenario::run(NEEDS, async { run("servers", Scale::Soak) });
}

#[test]
fn figures_and_the_list_of_requests_are_right() {
    scenario::run(NEEDS, async { run("figures", Scale::Test) });
}

#[test]
fn lab_shows_what_its_stories_tell() {
    scenario::run(NEEDS, async { run("lab", Scale::Test) });
}

#[test]
#[ignore = "soak test"]
fn lab_shows_what_its_stories_tell_soak() {
    scenario::run(NEEDS, async { run("lab", Scale::Soak) });
}

#[test]
fn saving_a_setting_changes_nothing_else() {
    scenario::run(NEEDS, async { run("settings", Scale::Test) });
}

#[test]
fn access_is_given_and_withdrawn() {
    scenario::run(NEEDS, async { run("access", Scale::Test) });
}

#[test]
fn disks_are_drained_and_removed() {
    scenario::run(NEEDS, async { run("disks", Scale::Test) });
}

#[test]
#[ignore = "soak test"]
fn disks_are_drained_and_removed_soak() {
    scenario::run(NEEDS, async { run("disks", Scale::Soak) });
}

#[test]
fn pages_are_accessible() {
    scenario::run(NEEDS, async { run("console", Scale::Test) });
}

#[test]
#[ignore = "soak test"]
fn pages_are_accessible_soak() {
    scenario::run(NEEDS, async { run("console", Scale::Soak) });
}

#[test]
#[ignore = "soak test"]
fn console_agrees_with_the_status_command_soak() {
    scenario::run(NEEDS, async { run("verdicts", Scale::Soak) });
}

#[test]
#[ignore = "soak test"]
fn large_buckets_and_multipart_uploads_work_soak() {
    scenario::run(NEEDS, async { run("large", Scale::Soak) });
}

#[test]
#[ignore = "soak test"]
fn crowded_pages_are_accessible_soak() {
    scenario::run(NEEDS, async { run("crowded", Scale::Soak) });
}

#[test]
fn console_works_behind_nginx() {
    let needs = [NEEDS, &[Need::Program("nginx")]].concat();
    scenario::run(&needs, async { run("nginx", Scale::Test) });
}

#[test]
#[ignore = "soak test"]
fn console_works_behind_nginx_soak() {
    let needs = [NEEDS, &[Need::Program("nginx")]].concat();
    scenario::run(&needs, async { run("nginx", Scale::Soak) });
}

/// Runs a scenario of `console/main.mjs`.
fn run(scenario: &str, scale: Scale) -> Result<()> {
    let script = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/scripts/console/main.mjs");
    let status = Command::new("unshare")
        .args(["--map-root-user", "--net", "--pid", "--fork"])
        .args(["--kill-child", "--mount-proc", "node"])
        .arg(script)
        .args([scenario, if scale.is_small() { "short" } else { "long" }])
        .env("KVFS", binary()?)
        .env("AXE", needs::axe().context("axe-core is not installed")?)
        .status()
        .context("starting unshare")?;
    ensure!(status.success(), "{scenario} has failed: {status}");
    Ok(())
}
