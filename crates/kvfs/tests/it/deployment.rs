//! The ways to deploy kvfs: plain servers, containers, the Helm chart and the wheel.

mod compose;

use anyhow::{Result, ensure};
use harness::scenario;
use needs::Need;
use tokio::process::Command;

use crate::scripts::{self, BOTO3};

#[test]
fn single_server_accepts_minio_variables() {
    scenario::run(&[BOTO3], scripts::python("one_server.py"));
}

#[test]
fn new_container_finds_the_store_on_its_volumes() {
    let needs = [
        Need::Mounts,
        Need::Namespaces,
        Need::Python("secrets"),
        Need::Program("pgrep"),
    ];
    scenario::run(&needs, scripts::python("container_volumes.py"));
}

#[test]
#[ignore = "soak test"]
fn dropping_root_never_prevents_a_start_soak() {
    let needs = [
        Need::Mounts,
        Need::Namespaces,
        Need::Python("secrets"),
        Need::Program("pgrep"),
        Need::Fuse,
    ];
    scenario::run(&needs, scripts::python("container_users.py"));
}

#[test]
#[ignore = "soak test"]
fn servers_join_fail_move_and_leave_under_load_soak() {
    scenario::run(&[BOTO3], scripts::python("three_servers.py"));
}

#[test]
#[ignore = "soak test"]
fn servers_join_fail_move_and_leave_across_networks_soak() {
    let needs = [BOTO3, Need::Namespaces, Need::Program("ip")];
    scenario::run(&needs, scripts::python("three_servers.py namespaces"));
}

#[test]
#[ignore = "soak test"]
fn status_names_a_slow_link_and_a_slow_disk_soak() {
    let needs = [
        BOTO3,
        Need::Namespaces,
        Need::Program("ip"),
        Need::Program("tc"),
        Need::Program("cc"),
    ];
    scenario::run(&needs, scripts::python("slow_parts.py namespaces"));
}

#[test]
#[ignore = "soak test"]
fn helm_chart_renders_its_values_soak() {
    scenario::run(&[Need::Program("helm")], scripts::python("chart.py"));
}

#[test]
#[ignore = "soak test"]
fn helm_chart_installs_working_pods_soak() {
    let needs = [
        BOTO3,
        Need::Namespaces,
        Need::Program("helm"),
        Need::Program("etcd"),
        Need::Program("kube-apiserver"),
    ];
    scenario::run(&needs, scripts::python("helm.py namespaces"));
}

#[test]
#[ignore = "soak test"]
fn helm_rollout_survives_a_failed_server_soak() {
    let needs = [
        BOTO3,
        Need::Program("helm"),
        Need::Program("etcd"),
        Need::Program("kube-apiserver"),
        Need::Program("kube-controller-manager"),
    ];
    scenario::run(&needs, scripts::python("rollout.py"));
}

#[test]
#[ignore = "soak test"]
fn wheel_works_without_root_and_rust_soak() {
    scenario::run(&[Need::Python("ensurepip")], wheel());
}

/// Packs the binary into a wheel, and installs that.
async fn wheel() -> Result<()> {
    let wheels = tempfile::tempdir()?;
    let mut cargo = Command::new("cargo");
    cargo
        .args(["xtask", "wheel"])
        .arg(harness::binary()?)
        .arg(wheels.path());
    let packed = cargo
        .current_dir(env!("CARGO_MANIFEST_DIR"))
        .output()
        .await?;
    ensure!(packed.status.success(), "cargo xtask wheel: {packed:?}");
    scripts::python(&format!("installed_wheel.py {}", wheels.path().display())).await
}
