//! SDKs, applications and reverse proxies that people use with S3.

use std::path::Path;

use anyhow::{Result, ensure};
use harness::{Scale, scenario};
use needs::Need;
use tokio::process::Command;

use crate::scripts::{self, BOTO3};

#[test]
#[ignore = "soak test"]
fn each_botocore_member_works_or_is_refused_soak() {
    scenario::run(&[BOTO3], members(Scale::Soak));
}

#[test]
#[ignore = "soak test"]
fn common_runtime_and_all_checksums_work_soak() {
    scenario::run(&[Need::Python("ensurepip")], common_runtime());
}

#[test]
#[ignore = "soak test"]
fn applications_for_minio_and_aws_work_soak() {
    let needs = [
        Need::Program("mc"),
        Need::Program("tofu"),
        Need::Program("npm"),
        Need::Variable("TOFU_PLUGINS", "a directory with the AWS provider"),
    ];
    scenario::run(&needs, applications());
}

#[test]
#[ignore = "soak test"]
fn browser_uploads_through_reverse_proxies_soak() {
    let needs = [
        Need::Program("nginx"),
        Need::Program("traefik"),
        Need::Program("caddy"),
        Need::Program("chromium"),
    ];
    scenario::run(&needs, proxies());
}

/// Compares the store with the model of S3 in botocore: Debian's, or else the newest.
async fn members(scale: Scale) -> Result<()> {
    let home = tempfile::tempdir()?;
    let python = if scale.is_small() {
        "/usr/bin/python3".into()
    } else {
        scripts::python_with(home.path(), &["boto3"]).await?
    };
    scripts::run(&python, "members.py", home.path(), &[]).await
}

/// Reads objects with the AWS Common Runtime, and uses each checksum of the newest botocore.
async fn common_runtime() -> Result<()> {
    let home = tempfile::tempdir()?;
    let python = scripts::python_with(home.path(), &["boto3", "awscrt"]).await?;
    scripts::run(&python, "common_runtime.py", home.path(), &[]).await
}

/// Runs the programs that people bring from MinIO and AWS.
async fn applications() -> Result<()> {
    let home = tempfile::tempdir()?;
    let python = scripts::python_with(home.path(), &["django", "django-storages[s3]"]).await?;
    let mut npm = Command::new("npm");
    npm.args(["install", "--ignore-scripts", "--no-audit", "--no-fund"]);
    npm.args(["--no-update-notifier", "--prefix"])
        .arg(home.path());
    npm.args(["minio", "@aws-sdk/client-s3", "@aws-sdk/lib-storage"]);
    let installed = npm.arg("@aws-sdk/s3-request-presigner").output().await?;
    ensure!(installed.status.success(), "npm: {installed:?}");

    for (program, script) in [
        (Path::new("bash"), "mc.sh"),
        (Path::new("bash"), "opentofu.sh"),
        (Path::new("node"), "javascript.mjs"),
        (&python, "django_static.py"),
    ] {
        scripts::run(program, script, home.path(), &[]).await?;
    }
    Ok(())
}

/// Uploads from a browser through the proxies of the manual.
async fn proxies() -> Result<()> {
    let home = tempfile::tempdir()?;
    let python = scripts::python_with(home.path(), &["boto3"]).await?;
    let trusted = [("KVFS_TRUSTED_PROXIES", "127.0.0.1")];
    scripts::run(&python, "proxies.py", home.path(), &trusted).await
}
