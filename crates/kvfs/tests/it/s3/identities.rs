//! Users, roles, temporary credentials and single sign-on, with real clients.

use std::path::Path;

use anyhow::{Result, ensure};
use harness::scenario;
use needs::Need;
use tokio::process::Command;

use crate::releases::{LAST_RELEASE, RELEASE_0_3, Release};
use crate::scripts::{self, BENCHMARK, BOTO3};

#[test]
fn users_and_temporary_credentials_work() {
    scenario::run(&[BOTO3], scripts::python("identities.py"));
}

#[test]
fn key_files_give_the_right_key_or_an_error() {
    scenario::run(&[BOTO3], scripts::python("key_files.py"));
}

#[test]
fn placeholders_do_not_become_secrets() {
    let modules = ["boto3", "cryptography", "argon2", "msgpack", "xxhash"];
    scenario::run(
        &modules.map(Need::Python),
        scripts::python("placeholders.py"),
    );
}

#[test]
fn withdrawn_access_ends() {
    scenario::run(&[BOTO3], scripts::python("withdrawn_access.py"));
}

#[test]
fn certificates_of_targets_are_trusted_or_explained() {
    let needs = [BOTO3, Need::Program("openssl")];
    scenario::run(&needs, scripts::python("listed_certificates.py"));
}

#[test]
fn revoked_credentials_fail_on_every_route() {
    let needs = [BOTO3, Need::Python("cryptography")];
    scenario::run(&needs, scripts::python("ended_access.py"));
}

#[test]
#[ignore = "soak test"]
fn revoked_credentials_fail_on_every_route_soak() {
    let needs = [BOTO3, Need::Python("cryptography")];
    scenario::run(&needs, scripts::python("ended_access.py long"));
}

#[test]
#[ignore = "soak test"]
fn permissions_survive_a_rolling_upgrade_soak() {
    let needs = [BOTO3, Need::Python("cryptography"), LAST_RELEASE.need()];
    scenario::run(&needs, upgraded_access(LAST_RELEASE, "last"));
}

#[test]
#[ignore = "soak test"]
fn permissions_of_release_0_3_are_migrated_soak() {
    let needs = [BOTO3, Need::Python("cryptography"), RELEASE_0_3.need()];
    scenario::run(&needs, upgraded_access(RELEASE_0_3, "0.3"));
}

#[test]
fn user_check_agrees_with_real_requests() {
    scenario::run(&[BOTO3], scripts::python("user_check.py 10"));
}

#[test]
#[ignore = "soak test"]
fn user_check_agrees_with_real_requests_soak() {
    scenario::run(&[BOTO3], scripts::python("user_check.py 150"));
}

#[test]
fn defaults_of_common_oidc_providers_work() {
    let needs = [
        BOTO3,
        Need::Python("cryptography"),
        Need::Program("openssl"),
    ];
    scenario::run(&needs, providers());
}

#[test]
#[ignore = "soak test"]
fn opentofu_manages_users_roles_and_policies_soak() {
    scenario::run(&[Need::Conda("tofu")], opentofu());
}

#[test]
#[ignore = "soak test"]
fn ansible_manages_users_roles_and_policies_soak() {
    scenario::run(&[Need::Python("ensurepip")], ansible());
}

#[test]
#[ignore = "soak test"]
fn single_sign_on_works_with_a_real_provider_soak() {
    let needs = [BOTO3, Need::Program("npm"), Need::Program("chromedriver")];
    scenario::run(&needs, scripts::python("single_sign_on.py"));
}

#[test]
#[ignore = "soak test"]
fn single_sign_on_works_with_an_internal_provider_soak() {
    let needs = [
        BOTO3,
        Need::Program("npm"),
        Need::Program("chromedriver"),
        Need::Namespaces,
        Need::Mounts,
    ];
    scenario::run(&needs, scripts::python("internal_provider.py namespaces"));
}

#[test]
#[ignore = "soak test"]
fn single_sign_on_works_with_keycloak_and_ldap_soak() {
    let needs = [
        BOTO3,
        needs::JAVA,
        needs::MAVEN,
        needs::SLAPD,
        Need::Program("ldapmodify"),
        Need::Program("chromedriver"),
        Need::Program("aws"),
        Need::Program("curl"),
        Need::Program("jq"),
    ];
    scenario::run(&needs, keycloak());
}

#[test]
#[ignore = "soak test"]
fn users_cost_little_more_than_accounts_timed_soak() {
    scenario::run(&[BENCHMARK, BOTO3], scripts::benchmark("identity_speed.py"));
}

/// Upgrades three servers while their credentials are in use. The script knows `release` as `name`.
async fn upgraded_access(release: Release, name: &str) -> Result<()> {
    let old = release.binary()?;
    scripts::python(&format!("upgraded_access.py {} {name}", old.display())).await
}

/// Uses a mock with the rules of common OIDC providers.
async fn providers() -> Result<()> {
    let home = tempfile::tempdir()?;
    let token = [("KVFS_OIDC_TOKEN_FILE", "own-token")];
    scripts::run(
        Path::new("/usr/bin/python3"),
        "providers.py",
        home.path(),
        &token,
    )
    .await
}

/// Follows the manual's recipe for Keycloak. Maven runs here, because it needs the user's settings.
async fn keycloak() -> Result<()> {
    let home = tempfile::tempdir()?;
    let directory = home.path().display();
    let copied = Command::new("mvn")
        .args(["--batch-mode", "--quiet"])
        .arg("org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy")
        .arg("-Dartifact=org.keycloak:keycloak-quarkus-dist:26.7.3:tar.gz")
        .arg(format!("-DoutputDirectory={directory}"))
        .current_dir(home.path())
        .output()
        .await?;
    ensure!(copied.status.success(), "mvn: {copied:?}");
    let script = format!("keycloak.py {directory}");
    scripts::run(Path::new("/usr/bin/python3"), &script, home.path(), &[]).await
}

/// Manages identities with OpenTofu. Installs it from conda-forge, unless `TOFU_PLUGINS` is set.
async fn opentofu() -> Result<()> {
    let home = tempfile::tempdir()?;
    let mut script = "opentofu_users.sh".to_string();
    if std::env::var_os("TOFU_PLUGINS").is_none() {
        let prefix =
            scripts::from_conda(home.path(), &["opentofu", "terraform-provider-aws"]).await?;
        script += &format!(" {}", prefix.display());
    }
    scripts::run(Path::new("bash"), &script, home.path(), &[]).await
}

/// Manages identities with Ansible.
async fn ansible() -> Result<()> {
    let home = tempfile::tempdir()?;
    let python = scripts::python_with(home.path(), &["ansible", "boto3"]).await?;
    scripts::run(&python, "ansible_users.py", home.path(), &[]).await
}
